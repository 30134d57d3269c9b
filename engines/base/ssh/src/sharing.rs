//! The sockets of shared connections.

use std::{
    fs::DirBuilder,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use sha2::{Digest, Sha256};

/// With the value `off`, every ssh that qd runs has a connection of its own.
const SHARING_VARIABLE: &str = "QD_SSH_SHARING";
const NAME_DIGITS: usize = 20;
/// A socket's path has at most 107 bytes, and ssh first binds it with a suffix of 17.
const MAX_DIR_BYTES: usize = 107 - 17 - 1 - NAME_DIGITS;

/// Creates a directory if needed, and returns whether only this user can use it.
fn is_private(dir: &Path) -> bool {
    let _checked_below = DirBuilder::new().mode(0o700).create(dir);
    let uid = rustix::process::geteuid().as_raw();
    (dir.symlink_metadata()).is_ok_and(|info| info.is_dir() && info.uid() == uid && info.mode() & 0o777 == 0o700)
}

/// Returns a private directory whose path is short enough for sockets, and creates it if needed.
pub fn socket_dir() -> Option<PathBuf> {
    let temporary = PathBuf::from(format!("/tmp/quarterdeck-{}", rustix::process::geteuid().as_raw()));
    let runtime = qd_os::xdg::runtime_dir().map(|dir| dir.join("quarterdeck"));
    runtime.into_iter().chain([temporary]).find_map(|parent| {
        let dir = parent.join("ssh");
        // ssh would expand these characters.
        let is_usable = (dir.to_str()).is_some_and(|text| text.len() <= MAX_DIR_BYTES && !text.contains(['%', '$']));
        (is_usable && is_private(&parent) && is_private(&dir)).then_some(dir)
    })
}

/// Returns the socket for a host whose whole configuration is `config`.
///
/// ssh's `%C` is not enough: one address can be two machines, behind two proxies or in two network namespaces.
pub(crate) fn socket_path(config: &str) -> Option<PathBuf> {
    if std::env::var_os(SHARING_VARIABLE).is_some_and(|value| value == "off") {
        return None;
    }
    let network = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
    let digest = Sha256::digest(format!("{}\n{config}", network.display()));
    Some(socket_dir()?.join(&hex::encode(digest)[..NAME_DIGITS]))
}

/// Returns whether a connection listens at a socket.
pub(crate) fn is_listening(path: &Path) -> bool {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with};
    // A blocking socket would wait for a stopped ssh.
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None);
    let connected = socket.and_then(|socket| connect(socket, &SocketAddrUnix::new(path)?));
    matches!(connected, Ok(()) | Err(rustix::io::Errno::AGAIN))
}
