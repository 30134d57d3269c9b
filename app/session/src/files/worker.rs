//! A call on a thread of its own, for which the session waits only while that thread makes progress.
//!
//! Unlike [`qd_os::blocking::BlockingCall`], it tells a busy machine from a hung mount, and counts against no shared limit.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        mpsc::{self, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use qd_os::{
    blocking::{check_responds, remote_mount},
    mount_table,
    process::Stat,
};

/// The interval at which the thread's state is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// How long the thread may sleep before the network and FUSE mounts are checked.
const REMOTE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long it may sleep if they all respond.
const LOCAL_TIMEOUT: Duration = Duration::from_millis(2500);
/// The longest wait for a thread that keeps running.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// As much as the main thread has.
const STACK_BYTES: usize = 8 << 20;

/// The reason why the session has stopped waiting for a [`Worker`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    /// It sleeps, and this mount does not respond.
    HungMount(PathBuf),
    /// It sleeps, although every network and FUSE mount responds.
    Blocked,
    /// It is still running.
    Busy,
}

/// A call on a thread of its own. If this is dropped first, the result is dropped on that thread.
pub(crate) struct Worker<T> {
    result: mpsc::Receiver<T>,
    thread_id: Arc<OnceLock<u32>>,
}

/// Returns the first network or FUSE mount that does not respond.
fn find_hung_mount() -> Option<PathBuf> {
    let mounts = mount_table::read().into_iter();
    // A check would make the automounter mount it.
    let checked = mounts.filter(|mount| mount.is_remote() && mount.kind != "autofs");
    checked
        .map(|mount| mount.point)
        .find(|point| check_responds(point).is_err())
}

impl<T: Send + 'static> Worker<T> {
    /// Starts `call`, and runs `finished` once its result can be taken. If the system refuses a thread, `call` runs on
    /// this one, unless one of the `paths` that it is known to use is on a network or FUSE mount.
    pub(crate) fn start(
        paths: &[PathBuf],
        call: impl FnOnce() -> T + Send + 'static,
        finished: impl FnOnce() + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, result) = mpsc::channel();
        let thread_id = Arc::new(OnceLock::new());
        // The call stays here until a thread takes it, because a thread that is refused would drop it.
        let pending = Arc::new(Mutex::new(Some((call, sender, finished))));
        let run = move || {
            let taken = pending.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some((call, sender, finished)) = taken
                && sender.send(call()).is_ok()
            {
                finished();
            }
        };
        let (run_on_thread, own_id) = (run.clone(), Arc::clone(&thread_id));
        let builder = std::thread::Builder::new().name("qd-worker".into());
        let spawned = builder.stack_size(STACK_BYTES).spawn(move || {
            own_id.get_or_init(|| rustix::thread::gettid().as_raw_nonzero().get().cast_unsigned());
            run_on_thread();
        });
        match spawned {
            Ok(_detached) => {}
            Err(error) if paths.iter().any(|path| remote_mount(path).is_some()) => return Err(error),
            Err(_) => run(),
        }
        Ok(Self { result, thread_id })
    }

    /// Takes the result if it arrives within `timeout`. It is an error if the call has panicked.
    pub(crate) fn wait_for(&self, timeout: Duration) -> Option<io::Result<T>> {
        match self.result.recv_timeout(timeout) {
            Ok(value) => Some(Ok(value)),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Err(io::Error::other("the file operation panicked"))),
        }
    }

    /// Waits for the result while the thread uses a CPU or waits for one, and only briefly while it sleeps.
    pub(crate) fn wait(&self) -> Result<io::Result<T>, Stall> {
        let started = Instant::now();
        let mut last_runnable = started;
        let mut has_checked_mounts = false;
        loop {
            if let Some(result) = self.wait_for(SAMPLE_INTERVAL) {
                return Ok(result);
            }
            if self.is_runnable() {
                last_runnable = Instant::now();
            }
            let asleep = last_runnable.elapsed();
            let stall = if asleep >= REMOTE_TIMEOUT && !std::mem::replace(&mut has_checked_mounts, true) {
                find_hung_mount().map(Stall::HungMount)
            } else if asleep >= LOCAL_TIMEOUT {
                Some(Stall::Blocked)
            } else {
                (started.elapsed() >= BUSY_TIMEOUT).then_some(Stall::Busy)
            };
            if let Some(stall) = stall {
                return self.wait_for(Duration::ZERO).ok_or(stall);
            }
        }
    }

    fn is_runnable(&self) -> bool {
        // A thread that has no ID yet is waiting for a CPU.
        let id = self.thread_id.get();
        id.is_none_or(|id| Stat::read(*id).is_some_and(|stat| stat.state == 'R'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_of_a_blocked_call_can_be_taken_later() {
        let (release, released) = mpsc::channel();
        let (finished, has_finished) = mpsc::channel();
        let worker = Worker::start(
            &[],
            move || released.recv().unwrap(),
            move || finished.send(()).unwrap(),
        )
        .unwrap();
        assert!(worker.wait().is_err());
        release.send(7).unwrap();
        has_finished.recv().unwrap();
        assert_eq!(worker.wait_for(Duration::ZERO).unwrap().unwrap(), 7);
    }

    #[test]
    fn a_busy_call_is_awaited_for_longer_than_a_blocked_one() {
        let until = Instant::now() + LOCAL_TIMEOUT + REMOTE_TIMEOUT;
        let spin = move || {
            while Instant::now() < until {
                std::thread::yield_now();
            }
        };
        assert!(matches!(Worker::start(&[], spin, || ()).unwrap().wait(), Ok(Ok(()))));
    }

    #[test]
    fn a_panic_is_an_error() {
        let worker = Worker::<()>::start(&[], || panic!("broken"), || ()).unwrap();
        assert!(worker.wait_for(Duration::from_secs(60)).unwrap().is_err());
    }
}
