//! Unix sockets that stay reachable after their file is removed.
//!
//! Linux finds a listening socket by the inode of its file. A process that keeps an `O_PATH` descriptor of that file
//! *pins* the inode, and `/proc/PID/fd/N` then leads to the socket even after the file is unlinked or its file system is
//! detached. Only processes of the same user and group, and root, may follow that link.

use std::{
    fs::{self, File, Permissions},
    io,
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::{
            fs::{FileTypeExt, MetadataExt, PermissionsExt},
            net::UnixListener,
        },
    },
    path::{Path, PathBuf},
    time::SystemTime,
};

use rustix::fs::{Mode, OFlags};

pub use crate::peer::peer_pid;

/// A descriptor that keeps a socket file's inode reachable through `/proc`.
#[derive(Debug)]
pub struct SocketPin(File);

impl SocketPin {
    /// Pins the socket file at `path`, following links.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    /// Returns a path that connects to the socket for as long as this pin exists.
    #[must_use]
    pub fn proc_path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()).into()
    }

    /// Returns whether `path` leads to the pinned socket.
    #[must_use]
    pub fn is_at(&self, path: &Path) -> bool {
        is_same_file(&self.0, path)
    }
}

impl From<OwnedFd> for SocketPin {
    fn from(fd: OwnedFd) -> Self {
        Self(fd.into())
    }
}

impl AsFd for SocketPin {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Returns whether `path` leads to the open `file`.
#[must_use]
pub fn is_same_file(file: &File, path: &Path) -> bool {
    matches!((file.metadata(), path.metadata()), (Ok(a), Ok(b)) if (a.dev(), a.ino()) == (b.dev(), b.ino()))
}

/// A pinned socket file. Dropping it removes the file, unless another socket has taken the path.
#[derive(Debug)]
pub struct SocketGuard {
    path: PathBuf,
    pin: SocketPin,
}

impl SocketGuard {
    /// Takes charge of a socket file that the caller has just bound.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn new(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            pin: SocketPin::open(path)?,
        })
    }

    /// Returns a path that connects to the socket even after its file is removed.
    #[must_use]
    pub fn proc_path(&self) -> PathBuf {
        self.pin.proc_path()
    }
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        if self.pin.is_at(&self.path) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Binds a non-blocking, pinned socket with mode 0600, and creates its directory if needed.
///
/// # Errors
/// As [`UnixListener::bind`].
pub fn bind(path: &Path) -> io::Result<(UnixListener, SocketGuard)> {
    if let Some(dir) = path.parent() {
        crate::private::create_dir_all(dir)?;
    }
    let listener = UnixListener::bind(path)?;
    let guard = SocketGuard::new(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    Ok((listener, guard))
}

/// A socket file `NAME.sock` that some process has pinned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinnedSocket {
    /// The last component of the directory that the file is or was in.
    pub directory: String,
    /// The file's name without `.sock`.
    pub name: String,
    /// The path to connect to.
    pub proc_path: PathBuf,
    /// When the socket was bound.
    pub bound_at: SystemTime,
}

/// Lists the sockets of this user that a process has pinned.
///
/// # Errors
/// `PermissionDenied` when the process runs as another user or group, `NotFound` when it has exited.
pub fn pinned_by(pid: u32) -> io::Result<Vec<PinnedSocket>> {
    let uid = rustix::process::geteuid().as_raw();
    let pinned = |proc_path: PathBuf, target: &Path| {
        let file = target.file_name()?.to_str()?;
        let name = file.trim_end_matches(" (deleted)").strip_suffix(".sock")?;
        let meta = proc_path
            .metadata()
            .ok()
            .filter(|m| m.file_type().is_socket() && m.uid() == uid)?;
        Some(PinnedSocket {
            directory: target.parent()?.file_name()?.to_string_lossy().into_owned(),
            name: name.to_owned(),
            proc_path,
            bound_at: meta.modified().ok()?,
        })
    };
    let mut sockets = Vec::new();
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))?.flatten() {
        match fs::read_link(entry.path()) {
            Ok(target) => sockets.extend(pinned(entry.path(), &target)),
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => return Err(e),
            Err(_closed_meanwhile) => {}
        }
    }
    Ok(sockets)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_socket_is_found_after_its_directory_is_removed() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().join("vm/removed.sock");
        let (listener, guard) = bind(&path).unwrap();
        fs::remove_dir_all(tmp.path().join("vm")).unwrap();
        let pinned = pinned_by(std::process::id()).unwrap();
        let found = pinned.iter().find(|s| s.name == "removed").unwrap();
        assert_eq!(found.directory, "vm");
        let _client = UnixStream::connect(&found.proc_path).unwrap();
        listener.accept().unwrap();

        let successor = bind(&path).unwrap();
        drop(guard);
        assert!(path.exists(), "the successor's file stays");
        drop(successor);
        assert!(!path.exists());
    }
}
