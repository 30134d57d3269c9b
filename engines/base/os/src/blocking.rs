//! File system calls for a thread that must not block. On a hung network or FUSE mount, even `stat` never returns.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::Duration,
};

use crate::mount_table::{self, MountEntry};

/// The limit on unfinished calls. A blocked thread cannot be cancelled.
const MAX_CALLS: usize = 64;
const TIMEOUT: Duration = Duration::from_millis(300);
/// Added to [`TIMEOUT`] for paths on local file systems, so that a busy machine is not mistaken for a hung mount.
const LOCAL_GRACE: Duration = Duration::from_secs(2);

static CALLS: AtomicUsize = AtomicUsize::new(0);
/// The mount points whose call has timed out, so that each blocks only one thread.
static HUNG_MOUNTS: Mutex<Vec<(PathBuf, BlockingCall<()>)>> = Mutex::new(Vec::new());

struct CallGuard;

impl Drop for CallGuard {
    fn drop(&mut self) {
        CALLS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A call on its own thread. Dropping it discards the result.
#[derive(Debug)]
pub struct BlockingCall<T>(mpsc::Receiver<T>);

impl<T: Clone + Send + 'static> BlockingCall<T> {
    /// Starts `call`, and runs `finished` once its result can be taken. Fails with [`io::ErrorKind::TimedOut`] while too
    /// many earlier calls are blocked, and otherwise if the system refuses a thread.
    pub fn start(
        call: impl FnOnce() -> T + Send + 'static,
        finished: impl FnOnce(T) + Send + 'static,
    ) -> io::Result<Self> {
        let (earlier, guard) = (CALLS.fetch_add(1, Ordering::Relaxed), CallGuard);
        if earlier >= MAX_CALLS {
            return Err(timed_out());
        }
        let (sender, result) = mpsc::channel();
        std::thread::Builder::new().name("qd-blocking".into()).spawn(move || {
            let _guard = guard;
            let value = call();
            if sender.send(value.clone()).is_ok() {
                finished(value);
            }
        })?;
        Ok(Self(result))
    }

    /// Takes the result if the call has returned.
    #[must_use]
    pub fn try_take(&self) -> Option<T> {
        self.0.try_recv().ok()
    }

    /// Waits briefly for the result of a call that uses these paths.
    #[must_use]
    pub fn wait(&self, paths: &[PathBuf]) -> Option<T> {
        self.0.recv_timeout(TIMEOUT).ok().or_else(|| {
            let is_local = paths.iter().all(|path| remote_mount(path).is_none());
            is_local.then(|| self.0.recv_timeout(LOCAL_GRACE).ok()).flatten()
        })
    }
}

impl BlockingCall<()> {
    /// Returns false once the call has returned or panicked.
    fn is_running(&self) -> bool {
        self.0.try_recv() == Err(mpsc::TryRecvError::Empty)
    }
}

/// Returns the mount point of the network or FUSE file system that contains `path`. Symbolic links are not followed.
#[must_use]
pub fn remote_mount(path: &Path) -> Option<PathBuf> {
    find_remote_mount(&mount_table::read(), &std::path::absolute(path).ok()?)
}

fn find_remote_mount(mounts: &[MountEntry], path: &Path) -> Option<PathBuf> {
    let mount = mount_table::innermost(mounts, |mount| &mount.point, path)?;
    mount.is_remote().then(|| mount.point.clone())
}

pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "timed out: the file system does not respond")
}

/// Blocks until the file system of `path`, or of its nearest existing ancestor, responds.
pub fn await_file_system(path: &Path) {
    // Unlike `stat`, `statfs` is never answered from a cache.
    let _found = path.ancestors().any(|path| rustix::fs::statfs(path).is_ok());
}

/// Runs `call`, which uses `path`, on another thread, and waits briefly for its result.
///
/// Fails with [`io::ErrorKind::TimedOut`] if it has not returned by then. The call may still finish later, and its
/// result is then dropped on that thread. Until it does, further calls for the same mount fail at once and never run.
pub fn run<T: Send + 'static>(
    path: impl Into<PathBuf>,
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let path = path.into();
    let hung_mounts = || HUNG_MOUNTS.lock().unwrap_or_else(PoisonError::into_inner);
    hung_mounts().retain(|(_, call)| call.is_running());
    if hung_mounts().iter().any(|(point, _)| path.starts_with(point)) {
        return Err(timed_out());
    }
    // The call stays here until a thread takes it, because a thread that is refused would drop it.
    let pending = Arc::new(Mutex::new(Some(call)));
    let run_pending = move || {
        let call = pending.lock().unwrap_or_else(PoisonError::into_inner).take();
        call.map(|call| call())
    };
    let (sender, result) = mpsc::channel();
    let run_on_thread = run_pending.clone();
    let thread = match BlockingCall::start(move || drop(sender.send(run_on_thread())), drop) {
        Ok(thread) => thread,
        Err(error) if remote_mount(&path).is_some() => return Err(error),
        // A lack of threads is no evidence against a local file system.
        Err(error) => return run_pending().unwrap_or(Err(error)),
    };
    if thread.wait(std::slice::from_ref(&path)).is_none() && thread.is_running() {
        hung_mounts().push((remote_mount(&path).unwrap_or(path), thread));
        return Err(timed_out());
    }
    let result = result.try_recv().ok().flatten();
    result.unwrap_or_else(|| Err(io::Error::other("the file operation panicked")))
}

/// Checks that the file system of `path` responds now, and fails with [`io::ErrorKind::TimedOut`] if not. A missing
/// file is no error. It may hang before the next call, so a thread that must not block uses [`run`] instead.
pub fn check_responds(path: impl Into<PathBuf>) -> io::Result<()> {
    let path = path.into();
    run(path.clone(), move || {
        await_file_system(&path);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_arrives_after_the_call_returns() {
        let (release, released) = mpsc::channel();
        let (notify, notified) = mpsc::channel();
        let call = BlockingCall::start(move || released.recv().unwrap(), move |n: u8| notify.send(n).unwrap()).unwrap();
        assert_eq!(call.try_take(), None);
        release.send(7).unwrap();
        assert_eq!(notified.recv().unwrap(), 7);
        assert_eq!(call.try_take(), Some(7));
    }

    #[test]
    fn a_blocked_call_times_out_and_later_ones_do_not_run() {
        let (release, released) = mpsc::channel::<()>();
        let blocked = run("/blocked/share", move || Ok(released.recv()));
        assert_eq!(blocked.unwrap_err().kind(), io::ErrorKind::TimedOut);
        let refused = run("/blocked/share/file", || Ok(1));
        assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(run("/elsewhere", || Ok(2)).unwrap(), 2);

        drop(release);
        let deadline = std::time::Instant::now() + Duration::from_secs(30);
        while run("/blocked/share/file", || Ok(())).is_err() {
            assert!(std::time::Instant::now() < deadline, "the path stays refused");
            std::thread::yield_now();
        }
    }

    #[test]
    fn only_mounts_with_a_server_can_hang() {
        for kind in ["nfs4", "fuse.sshfs", "cifs"] {
            let mounts = mount_table::parse(&format!(
                "1 0 8:0 / / rw - ext4 /dev/vda rw\n\
                 2 1 0:50 / /a\\040b rw - {kind} a:/b rw\n\
                 3 2 0:51 / /a\\040b/tmp rw - tmpfs none rw\n"
            ));
            let find = |path| find_remote_mount(&mounts, Path::new(path));
            assert_eq!(find("/a b/logs/x"), Some("/a b".into()));
            assert_eq!((find("/a bc"), find("/a b/tmp/x")), (None, None));
        }
    }
}
