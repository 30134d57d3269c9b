//! The runner's directory, with one subdirectory for each pod.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use qd_os::lock::LockGuard;

/// The name of the pods' directory, with the version of its format.
const PODS: &str = "pods-v1";

const TEMPORARY_PREFIX: &str = "qd-pods-";

/// The file that marks a temporary directory. It is created under the lock, so an unlocked one is abandoned.
const TEMPORARY_MARKER: &str = ".temporary";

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
    on_removal_thread(move || drop(fs::remove_dir_all(dir))).await;
}

/// Deletes this user's temporary directories whose runners were killed, since they may hold Secrets.
pub(crate) async fn remove_abandoned(parent: PathBuf) {
    let remove = |entry: fs::DirEntry| {
        entry.file_name().to_str()?.strip_prefix(TEMPORARY_PREFIX)?;
        let (path, metadata) = (entry.path(), entry.metadata().ok()?);
        let is_own = metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw();
        (is_own && path.join(TEMPORARY_MARKER).is_file()).then_some(())?;
        let _lock = lock(&path).ok()?;
        fs::remove_dir_all(path).ok()
    };
    on_removal_thread(move || {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            remove(entry);
        }
    })
    .await;
}

async fn on_removal_thread(work: impl FnOnce() + Send + 'static) {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("qd-pod-remove".to_owned())
        .stack_size(REMOVAL_STACK_BYTES);
    let _detached = thread.spawn(move || {
        work();
        sender.send(())
    });
    let _left_behind = receiver.await;
}

fn lock(dir: &Path) -> io::Result<LockGuard> {
    let file = fs::File::open(dir)?;
    file.try_lock().map_err(|error| match error {
        fs::TryLockError::WouldBlock => io::Error::other("already in use by another runner"),
        fs::TryLockError::Error(error) => error,
    })?;
    Ok(LockGuard(file))
}

pub(crate) struct StateDir {
    pub(crate) pods: PathBuf,
    _lock: Option<LockGuard>,
    _temporary: Option<tempfile::TempDir>,
}

impl StateDir {
    /// Creates and locks a persistent or a temporary directory.
    pub(crate) fn open(dir: Option<&Path>) -> io::Result<Self> {
        let Some(dir) = dir else {
            let dir = tempfile::Builder::new()
                .prefix(TEMPORARY_PREFIX)
                .permissions(Permissions::from_mode(0o700))
                .tempdir()?;
            let lock = lock(dir.path()).ok();
            if lock.is_some() {
                fs::File::create(dir.path().join(TEMPORARY_MARKER))?;
            }
            return Ok(Self {
                pods: dir.path().to_owned(),
                _lock: lock,
                _temporary: Some(dir),
            });
        };
        let pods = std::path::absolute(dir)?.join(PODS);
        qd_os::private::create_dir_all(&pods)?;
        Ok(Self {
            _lock: Some(lock(&pods)?),
            pods,
            _temporary: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_marked_and_unlocked_directories_are_abandoned() {
        let parent = tempfile::tempdir().unwrap();
        let dirs = ["qd-pods-killed", "qd-pods-active", "qd-pods-backup"].map(|name| parent.path().join(name));
        for (dir, file) in dirs.iter().zip([TEMPORARY_MARKER, TEMPORARY_MARKER, "notes"]) {
            fs::create_dir(dir).unwrap();
            fs::write(dir.join(file), "").unwrap();
        }
        let _active = lock(&dirs[1]).unwrap();
        remove_abandoned(parent.path().to_owned()).await;
        assert_eq!(dirs.map(|dir| dir.exists()), [false, true, true]);
    }
}
