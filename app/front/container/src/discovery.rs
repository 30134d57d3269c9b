//! Finds container engines and stored images on this machine.

use std::path::PathBuf;

use qd_docker::{DOCKER_SOCKET, PODMAN_SOCKET};
use qd_mux::PaneSpec;
use qd_pane::choice::{Detector, Launch, Target, TargetFinder, system_path};

pub(crate) const DETECTOR: Detector = Detector::new("container", || has_containers().then(Vec::new));
pub(crate) const IMAGES: TargetFinder = TargetFinder::new("vm", |_| images().iter().map(|name| image(name)).collect());

/// Returns whether there is a daemon's socket or a local container.
fn has_containers() -> bool {
    use qd_container::daemonless::Store;

    let user_dir = qd_os::xdg::runtime_dir();
    let dirs = [system_path("run"), system_path("var/run")].into_iter().chain(user_dir);
    let sockets = dirs.flat_map(|dir| [dir.join(DOCKER_SOCKET), dir.join(PODMAN_SOCKET)]);
    let mut sockets = sockets.chain(qd_container::cri_socket_paths().map(system_path));
    // The list starts with `auto` unless a variable or a Docker context names a daemon.
    let is_named = || {
        qd_container::configured_endpoints(None).is_ok_and(|list| !list.starts_with("auto") || list.contains(",cri://"))
    };
    let has_local =
        |dir: PathBuf| qd_os::mounts::responds(&dir) && Store::new(dir).list().is_ok_and(|all| !all.is_empty());
    sockets.any(|socket| socket.exists()) || is_named() || Store::default_dir().is_some_and(has_local)
}

/// Returns the name of each stored image that this machine can boot.
fn images() -> Vec<String> {
    use qd_image::{Platform, Store};

    // Opening a store would create it.
    let dir = Some(Store::default_dir()).filter(|dir| dir.is_dir());
    let images = dir.and_then(|dir| Store::open(&dir).ok()?.list().ok());
    let host = Platform::host();
    let images = images.into_iter().flatten();
    let native = images.filter(|image| image.platform.as_ref().is_some_and(|platform| host.matches(platform)));
    native.map(|image| image.name).collect()
}

fn image(reference: &str) -> Target {
    let name = reference.rsplit('/').next().unwrap_or(reference);
    let image = format!("--image={reference}");
    let words = ["vm", "run", "--headless", "--pull=never", &image].map(str::to_owned);
    let spec = PaneSpec {
        name: Some(format!("vm \u{25b8} {name}")),
        ..PaneSpec::command(std::iter::once(qd_pane::executable()).chain(words).collect())
    };
    let launch = Launch::Pane(Box::new(spec));
    Target::new(name, reference, "boot it with this host's kernel", launch)
}
