//! The usual sockets of the runtimes of Kubernetes.

use std::path::{Path, PathBuf};

use super::UNIMPLEMENTED;
use crate::Error;

/// The socket of a containerd that may belong to Docker or to Kubernetes.
pub(crate) const CONTAINERD: &str = "run/containerd/containerd.sock";
/// The standard sockets below the root, each with the command that starts its server. RKE2 uses the path of k3s.
pub(crate) const STANDARD: [(&str, &str); 5] = [
    (CONTAINERD, "systemctl start containerd"),
    ("run/k3s/containerd/containerd.sock", "systemctl start k3s"),
    ("run/k0s/containerd.sock", "k0s start"),
    ("var/snap/microk8s/common/run/containerd.sock", "microk8s start"),
    ("run/crio/crio.sock", "systemctl start crio"),
];
/// Directories that show that a kubelet has run here.
pub(crate) const KUBELET_DIRS: [&str; 2] = ["var/log/pods", "var/lib/kubelet"];

/// The failures of an endpoint that are not reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tolerance {
    None,
    /// It was discovered, so it may be a containerd without the CRI.
    MissingCri,
    /// It is probably Docker's containerd, which the members of Docker's group cannot use.
    AnyFailure,
}

impl Tolerance {
    pub(crate) fn ignores(self, error: &Error) -> bool {
        let lacks_cri = matches!(
            error,
            Error::Rejected {
                status: UNIMPLEMENTED,
                ..
            }
        );
        self == Self::AnyFailure || self == Self::MissingCri && lacks_cri
    }
}

/// Returns whether a socket has the name that containerd or CRI-O gives theirs.
pub(crate) fn has_runtime_name(socket: &Path) -> bool {
    socket.ends_with("containerd.sock") || socket.ends_with("crio.sock")
}

pub(crate) fn start_command(socket: &Path) -> String {
    let known = STANDARD.iter().find(|(path, _)| socket.ends_with(path));
    format!("{}{}", qd_root::sudo_prefix(), known.unwrap_or(&STANDARD[0]).1)
}

/// Parses an endpoint as crictl takes it: `unix:///PATH` or `/PATH`.
pub(crate) fn parse(text: &str) -> Option<PathBuf> {
    let path = text.strip_prefix("unix://").unwrap_or(text);
    (path.starts_with('/') && !path.contains(|c: char| c.is_control() || c == ',')).then(|| path.into())
}

/// Returns the `runtime-endpoint` in the text of crictl's configuration.
pub(crate) fn from_crictl_config(config: &str) -> Option<PathBuf> {
    let value = config.lines().find_map(|line| line.strip_prefix("runtime-endpoint:"))?;
    parse(value.split(" #").next()?.trim().trim_matches(['"', '\'']))
}
