//! Finds what runs on this machine from processes, sockets and files. Nothing here opens a connection, but all of it
//! can block, so call it on a worker thread.

use std::path::PathBuf;

#[cfg(feature = "host")]
use qd_host_discovery::{Service, ServiceKind};
use qd_mux::PaneSpec;

/// Returns the directory that stands for the machine in tests. Only files below it and processes that work in it count.
fn test_root() -> Option<PathBuf> {
    std::env::var_os("QD_TEST_MACHINE").map(PathBuf::from)
}

/// Returns the location of a system file, given without its leading slash.
fn system_path(path: &str) -> PathBuf {
    test_root().unwrap_or_else(|| "/".into()).join(path)
}

/// Returns the machine's services, without this session's own.
#[cfg(feature = "host")]
pub(crate) fn services() -> Vec<Service> {
    let mut sampler = qd_host_sampler::Sampler::new(qd_host_sampler::SamplerConfig {
        systemctl: None,
        ..qd_host_sampler::SamplerConfig::default()
    });
    sampler.list_all_sockets();
    // Commands and the owners of sockets are read in the background, and may miss the first sample.
    sampler.sample();
    sampler.wait_for_workers(std::time::Duration::from_secs(10));
    let mut services = qd_host_discovery::services(&sampler.sample());
    let root = test_root();
    services.retain(|service| {
        let pid = service.process.map(|id| id.pid);
        let is_below = |root: &PathBuf| {
            pid.and_then(crate::process_cwd)
                .is_some_and(|cwd| cwd.starts_with(root))
        };
        pid != Some(std::process::id()) && root.as_ref().is_none_or(is_below)
    });
    services
}

/// Returns the options that point a pane at what this machine has for it, or `None` if it has nothing.
///
/// A `container` pane needs a daemon's socket or a local container, a `kube` pane a kubeconfig, and a `kv` pane an etcd.
#[must_use]
pub fn detect_options(spec: &PaneSpec) -> Option<Vec<(String, String)>> {
    match spec.kind.as_str() {
        #[cfg(feature = "container")]
        "container" => has_containers().then(Vec::new),
        #[cfg(feature = "kube")]
        "kube" => kube_options(),
        #[cfg(all(feature = "host", feature = "kv"))]
        "kv" => etcd_options(),
        _ => None,
    }
}

#[cfg(feature = "container")]
fn has_containers() -> bool {
    use qd_container_local::Store;

    let user_dir = qd_os::xdg::runtime_dir();
    let dirs = [system_path("run"), system_path("var/run")].into_iter().chain(user_dir);
    let mut sockets = dirs.flat_map(|dir| [dir.join("docker.sock"), dir.join("podman/podman.sock")]);
    // The list starts with `auto` unless a variable or a Docker context names a daemon.
    let is_named = || qd_container::configured_endpoints(None).is_ok_and(|list| !list.starts_with("auto"));
    let has_local = |dir: PathBuf| Store::new(dir).list().is_ok_and(|all| !all.is_empty());
    sockets.any(|socket| socket.exists()) || is_named() || Store::default_dir().is_some_and(has_local)
}

#[cfg(feature = "kube")]
fn kube_options() -> Option<Vec<(String, String)>> {
    /// The kubeconfig files that kubeadm, k3s and RKE2 write on a control plane node.
    const NODE_FILES: [&str; 3] = [
        "etc/kubernetes/admin.conf",
        "etc/rancher/k3s/k3s.yaml",
        "etc/rancher/rke2/rke2.yaml",
    ];
    let has_context = |kubeconfig: Option<PathBuf>| {
        let config = qd_kube_client::ClientConfig {
            kubeconfig,
            ..qd_kube_client::ClientConfig::default()
        };
        config.contexts().is_ok_and(|names| !names.is_empty())
    };
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        && system_path("var/run/secrets/kubernetes.io/serviceaccount/token").exists();
    if is_in_pod || has_context(None) {
        return Some(Vec::new());
    }
    let file = NODE_FILES
        .map(system_path)
        .into_iter()
        .find(|file| has_context(Some(file.clone())))?;
    Some(vec![("kubeconfig".to_owned(), file.to_str()?.to_owned())])
}

#[cfg(all(feature = "host", feature = "kv"))]
fn etcd_options() -> Option<Vec<(String, String)>> {
    // Most machines have no etcd, and reading the names costs far less than a sample.
    let is_etcd =
        |entry: std::fs::DirEntry| std::fs::read(entry.path().join("comm")).is_ok_and(|name| name == b"etcd\n");
    std::fs::read_dir("/proc").ok()?.flatten().any(is_etcd).then_some(())?;
    let servers = services()
        .into_iter()
        .filter(|service| service.kind == ServiceKind::Etcd);
    let endpoints = Vec::from_iter(servers.filter_map(|service| service.endpoint));
    let first = endpoints.first()?;
    let mut options = vec![("etcd".to_owned(), first.clone())];
    // The user has to pick one of several, or to name the certificates.
    if endpoints.len() > 1 || first.starts_with("https:") {
        options.push((crate::choice::CHOOSE.to_owned(), "true".to_owned()));
    }
    Some(options)
}

/// Returns the name of each stored image that this machine can boot.
#[cfg(feature = "container")]
pub(crate) fn images() -> Vec<String> {
    use qd_image::{Platform, Store};

    // Opening a store would create it.
    let dir = Some(Store::default_dir()).filter(|dir| dir.is_dir());
    let images = dir.and_then(|dir| Store::open(&dir).ok()?.list().ok());
    let host = Platform::host();
    let images = images.into_iter().flatten();
    let native = images.filter(|image| image.platform.as_ref().is_some_and(|platform| host.matches(platform)));
    native.map(|image| image.name).collect()
}
