//! File access for the session's thread, which must not block on a hung mount. Every access runs on another thread.
//!
//! A small operation goes through [`with_path`], which fails after a short wait, and a larger one through [`run`]. A write
//! that may be slow on a healthy disk goes through [`finish`]. The result of a [`Worker`] can also be taken later.

mod worker;

use std::{
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use qd_os::{blocking, remote::RemoteMount};
pub(crate) use worker::{Stall, Worker};

/// The longest wait for a write on a file system that responds. A background write that lasts longer is reported.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the file system of an unfinished write is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// The cause in every message about a file system that hangs.
pub(crate) const TIMED_OUT: &str = "timed out: the file system does not respond";

/// Whether any operation has timed out. Until then, following links would only cost time.
static HAS_TIMED_OUT: AtomicBool = AtomicBool::new(false);

/// Returns the network or FUSE mount that `path` leads to, or else `path`. Otherwise each file of a home directory that is
/// linked to a hung mount would have a timeout of its own.
fn mount_or_path(path: &Path) -> PathBuf {
    if !HAS_TIMED_OUT.load(Ordering::Relaxed) {
        return path.to_owned();
    }
    let owned = path.to_owned();
    let mount = blocking::run(path, move || Ok(RemoteMount::containing(&owned)));
    let mount = mount.ok().flatten();
    mount.as_ref().map_or(path, RemoteMount::point).to_owned()
}

/// Runs a small operation on `path`. Fails with [`io::ErrorKind::TimedOut`] if its file system does not respond.
pub(crate) fn with_path<T: Send + 'static>(
    path: impl AsRef<Path>,
    call: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let owned = path.as_ref().to_owned();
    let result = blocking::run(mount_or_path(path.as_ref()), move || call(&owned));
    if result
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::TimedOut)
    {
        HAS_TIMED_OUT.store(true, Ordering::Relaxed);
    }
    result
}

/// Fails if the file system of `path` does not respond now.
pub(crate) fn check_responds(path: &Path) -> io::Result<()> {
    with_path(path, |path| {
        blocking::await_file_system(path);
        Ok(())
    })
}

/// Returns whether a file exists. Fails only if its file system does not respond.
pub(crate) fn exists(path: impl AsRef<Path>) -> io::Result<bool> {
    with_path(path, |path| Ok(path.exists()))
}

pub(crate) fn read_text(path: impl AsRef<Path>, max_bytes: usize) -> io::Result<String> {
    with_path(path, move |path| qd_os::input::read_text(path, max_bytes))
}

/// Returns the sorted paths in a directory, or none if it cannot be read. Fails only if its file system does not respond.
pub(crate) fn list(dir: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
    with_path(dir, |dir| {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
        paths.sort();
        Ok(paths)
    })
}

/// Runs `call`, which uses `path` and may take a while on a busy machine. Fails if it stalls, and it then continues alone.
pub(crate) fn run<T: Send + 'static>(path: &Path, call: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    // This fails at once for a mount on which a thread is blocked already.
    check_responds(path)?;
    let worker = Worker::start(&[path.to_owned()], call, || ())?;
    worker.wait().unwrap_or_else(|_| Err(timed_out()))
}

/// Runs `call`, which uses `path`, and waits for it as [`await_write`] does. After a timeout it continues alone.
pub(crate) fn finish<T: Send + 'static>(path: &Path, call: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let worker = Worker::start(&[path.to_owned()], call, || ())?;
    await_write(path, |timeout| worker.wait_for(timeout))?
}

/// Waits for another thread's write to `path` for as long as its file system responds, up to [`WRITE_TIMEOUT`]. `wait`
/// returns the outcome, or `None` after the time that it is given.
pub(crate) fn await_write<T>(path: &Path, mut wait: impl FnMut(Duration) -> Option<T>) -> io::Result<T> {
    let deadline = Instant::now() + WRITE_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(outcome) = wait(CHECK_INTERVAL) {
            return Ok(outcome);
        }
        check_responds(path)?;
    }
    Err(timed_out())
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, TIMED_OUT)
}
