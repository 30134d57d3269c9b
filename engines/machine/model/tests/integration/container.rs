//! Container IDs in the paths of cgroups.

use qd_host_model::container_id;

#[test]
fn the_cgroups_of_common_runtimes_are_recognised() {
    let id = "0123456789abcdef".repeat(4);
    for (path, is_container) in [
        ("/docker/ID", true),
        ("/system.slice/docker-ID.scope", true),
        ("/system.slice/docker-ID.scope/system.slice/cron.service", true),
        ("/machine.slice/libpod-ID.scope/container", true),
        ("/system.slice/web.service/libpod-payload-ID", true),
        ("/kubepods.slice/kubepods-pod1_2.slice/cri-containerd-ID.scope", true),
        (
            "/system.slice/containerd.service/kubepods-pod1_2.slice:cri-containerd:ID",
            true,
        ),
        ("/kubepods/burstable/pod1-2/crio-ID", true),
        ("/qd-ID", true),
        ("/machine.slice/libpod-conmon-ID.scope", false),
        ("/machine.slice/machine-libpod_pod_ID.slice", false),
        ("/system.slice/docker-compose.service", false),
    ] {
        let found = container_id(&path.replace("ID", &id)).map(str::to_owned);
        assert_eq!(found, is_container.then(|| id.clone()), "{path}");
    }
}
