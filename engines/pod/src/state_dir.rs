//! The runner's directory, with one subdirectory for each pod.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use qd_os::lock::LockGuard;

/// The name of the pods' directory, with the version of its format.
const PODS: &str = "pods-v1";

/// `remove_dir_all` recurses, and a guest chooses how deep its directories are.
const REMOVAL_STACK_BYTES: usize = 256 << 20;

/// Runs file operations off the runtime's threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Deletes a directory and its contents. What cannot be deleted is left for the next `Prune`.
pub(crate) async fn remove(dir: PathBuf) {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("qd-pod-remove".to_owned())
        .stack_size(REMOVAL_STACK_BYTES);
    let _detached = thread.spawn(move || sender.send(fs::remove_dir_all(dir)));
    let _left_behind = receiver.await;
}

pub(crate) struct StateDir {
    pub(crate) pods: PathBuf,
    _lock: Option<LockGuard>,
    _temporary: Option<tempfile::TempDir>,
}

impl StateDir {
    /// Creates and locks a persistent directory, or creates a temporary one.
    pub(crate) fn open(dir: Option<&Path>) -> io::Result<Self> {
        let Some(dir) = dir else {
            let dir = tempfile::Builder::new()
                .prefix("qd-pods-")
                .permissions(Permissions::from_mode(0o700))
                .tempdir()?;
            return Ok(Self {
                pods: dir.path().to_owned(),
                _lock: None,
                _temporary: Some(dir),
            });
        };
        let pods = std::path::absolute(dir)?.join(PODS);
        qd_os::private::create_dir_all(&pods)?;
        let lock = fs::File::open(&pods)?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => io::Error::other("already in use by another runner"),
            fs::TryLockError::Error(error) => error,
        })?;
        Ok(Self {
            pods,
            _lock: Some(LockGuard(lock)),
            _temporary: None,
        })
    }
}
