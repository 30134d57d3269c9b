//! File system calls for a thread that must not block. On a hung network or FUSE mount, even `stat` never returns.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    time::Duration,
};

/// The limit on unfinished calls. A blocked thread cannot be cancelled.
const MAX_CALLS: usize = 64;
const TIMEOUT: Duration = Duration::from_millis(300);
/// Added to [`TIMEOUT`] if no mount can hang, so that a busy machine is not mistaken for a hung mount.
const LOCAL_GRACE: Duration = Duration::from_secs(2);
/// Prefixes of the file system types that depend on a server or daemon.
const REMOTE_TYPES: [&str; 9] = ["9p", "afs", "ceph", "cifs", "fuse", "lustre", "nfs", "smb", "virtiofs"];

static CALLS: AtomicUsize = AtomicUsize::new(0);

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

    /// Waits briefly for the result.
    #[must_use]
    pub fn wait(&self) -> Option<T> {
        let longer = || self.0.recv_timeout(LOCAL_GRACE).ok();
        self.0.recv_timeout(TIMEOUT).ok().or_else(|| {
            let mounts = std::fs::read("/proc/self/mounts").unwrap_or_default();
            if has_remote_mount(&String::from_utf8_lossy(&mounts)) {
                None
            } else {
                longer()
            }
        })
    }
}

fn has_remote_mount(mounts: &str) -> bool {
    let mut types = mounts.lines().filter_map(|line| line.split(' ').nth(2));
    // These two only control FUSE and the NFS server.
    types.any(|kind| !["fusectl", "nfsd"].contains(&kind) && REMOTE_TYPES.iter().any(|prefix| kind.starts_with(prefix)))
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "timed out: the file system does not respond")
}

/// Blocks until the file system of `path`, or of its nearest existing ancestor, responds.
pub fn await_file_system(path: &Path) {
    // Unlike `stat`, `statfs` is never answered from a cache.
    let _found = path.ancestors().any(|path| rustix::fs::statfs(path).is_ok());
}

/// Checks that using `path` is unlikely to block. Fails with [`io::ErrorKind::TimedOut`] if its file system does not
/// respond. A missing file is no error.
pub fn check_responds(path: impl Into<PathBuf>) -> io::Result<()> {
    let path = path.into();
    match BlockingCall::start(move || await_file_system(&path), drop) {
        Ok(call) => call.wait().ok_or_else(timed_out),
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
        // A lack of threads is no evidence against the file system.
        Err(_) => Ok(()),
    }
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
    fn only_mounts_with_a_server_can_hang() {
        let local = "/dev/vda / ext4 rw 0 0\nfusectl /sys/fs/fuse/connections fusectl rw 0 0\n";
        assert!(!has_remote_mount(local));
        for kind in ["nfs4", "fuse.sshfs", "cifs"] {
            assert!(has_remote_mount(&format!("{local}a:/b /mnt/a\\040b {kind} rw 0 0\n")));
        }
    }
}
