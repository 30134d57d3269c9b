//! Detects an isolate that runs far past its CPU limit, and answers its requests from another thread.
//!
//! QuickJS calls the interrupt handler once in 10,000 calls or branches, which takes minutes if each runs a slow
//! built-in function. A thread cannot be stopped from outside, so it is abandoned: it runs on until that call, without
//! its clients and its storage. The watchdog never touches QuickJS, only the [`Monitor`].
//!
//! WebAssembly has no interrupt handler. The watchdog stops it as soon as it sees that the limit has passed.

use std::{
    cell::RefCell,
    fs::File,
    os::unix::fs::FileExt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};
use qd_os::process::Stat;
use rustix::{param::clock_ticks_per_second, process::Pid};

use super::inbox::Replies;
use crate::wasm::Interrupter;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The CPU time past the limit in which an isolate may still stop by itself, which gives the error a stack.
const GRACE_TIME: Duration = Duration::from_millis(500);
const LOWEST_PRIORITY: i32 = 19;

/// The state that an isolate's thread shares with its watchdog. No lock is held while JavaScript runs.
#[derive(Default)]
pub(super) struct Monitor {
    replies: Mutex<Replies>,
    /// The thread's ID and its `stat` file.
    thread: OnceLock<(Pid, File)>,
    state: Mutex<ThreadState>,
    changed: Condvar,
    /// Changes only while `state` is locked and has a deadline.
    abandoned: tokio::sync::watch::Sender<bool>,
    /// Used only while `state` is locked and has a deadline.
    interrupter: Arc<Interrupter>,
}

#[derive(Default)]
struct ThreadState {
    /// The thread's CPU time at which the running turn exceeds its limit.
    deadline: Option<Duration>,
    is_watchdog_idle: bool,
    has_exited: bool,
}

thread_local! {
    static MONITOR: RefCell<Arc<Monitor>> = RefCell::default();
}

/// Reports the thread's exit when it is dropped.
pub(super) struct ExitGuard(Arc<Monitor>);

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.state.lock().has_exited = true;
        self.0.changed.notify_one();
    }
}

impl Monitor {
    /// Makes the calling thread the monitored one. Without `/proc` it is never abandoned.
    pub(super) fn attach(self: Arc<Self>) -> ExitGuard {
        if let Ok(stat) = File::open("/proc/thread-self/stat") {
            self.thread.get_or_init(|| (rustix::thread::gettid(), stat));
        }
        MONITOR.set(self.clone());
        ExitGuard(self)
    }

    /// Blocks until the thread has to be abandoned, and takes its requests. Returns `None` if it exits first.
    pub(super) fn wait_until_stuck(&self) -> Option<Replies> {
        let mut state = self.state.lock();
        while !state.has_exited {
            if let Some((deadline, (id, stat))) = state.deadline.zip(self.thread.get())
                && let Some(excess) = cpu_time(stat).and_then(|used| used.checked_sub(deadline))
            {
                self.interrupter.interrupt();
                if excess > GRACE_TIME {
                    self.abandoned.send_replace(true);
                    // On Linux this applies to one thread, which cannot exit while the lock is held.
                    let _ = rustix::process::setpriority_process(Some(*id), LOWEST_PRIORITY);
                    return Some(std::mem::take(&mut self.replies.lock()));
                }
            }
            state.is_watchdog_idle = state.deadline.is_none();
            self.changed
                .wait_while(&mut state, |state| state.is_watchdog_idle && !state.has_exited);
            self.changed
                .wait_while_for(&mut state, |state| !state.has_exited, POLL_INTERVAL);
        }
        None
    }
}

/// Returns the CPU time in user and kernel mode from a thread's `stat` file.
fn cpu_time(stat: &File) -> Option<Duration> {
    let mut buffer = [0; 1024];
    let length = stat.read_at(&mut buffer, 0).ok()?;
    let ticks = Stat::parse(&buffer[..length])?.cpu_ticks()?;
    Some(Duration::from_millis(ticks * 1000 / clock_ticks_per_second()))
}

/// Sets this thread's deadline. While it has none, the result of [`is_abandoned`] cannot change.
pub(super) fn set_deadline(deadline: Option<Duration>) {
    MONITOR.with_borrow(|monitor| {
        let mut state = monitor.state.lock();
        state.deadline = deadline;
        if deadline.is_some() && std::mem::take(&mut state.is_watchdog_idle) {
            monitor.changed.notify_one();
        }
    });
}

pub(super) fn with_replies<T>(work: impl FnOnce(&mut Replies) -> T) -> T {
    MONITOR.with_borrow(|monitor| work(&mut monitor.replies.lock()))
}

pub(super) fn is_abandoned() -> bool {
    MONITOR.with_borrow(|monitor| *monitor.abandoned.borrow())
}

/// Returns whether the watchdog can read this thread's CPU time, without which it stops nothing.
pub(crate) fn is_monitored() -> bool {
    MONITOR.with_borrow(|monitor| monitor.thread.get().is_some())
}

/// Returns the means by which the watchdog stops this thread's WebAssembly.
pub(crate) fn interrupter() -> Arc<Interrupter> {
    MONITOR.with_borrow(|monitor| Arc::clone(&monitor.interrupter))
}

pub(super) fn has_interrupted_wasm() -> bool {
    MONITOR.with_borrow(|monitor| monitor.interrupter.has_interrupted())
}

/// Returns a future that completes if the calling thread is abandoned, for the host's end of a stream.
pub(crate) fn abandoned() -> impl Future<Output = ()> {
    let sender = MONITOR.with_borrow(|monitor| monitor.abandoned.clone());
    async move { drop(sender.subscribe().wait_for(|is_abandoned| *is_abandoned).await) }
}
