//! The process of one run of journalctl.

use std::{
    io,
    process::{Child, ExitStatus},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_os::process::signal_group;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};

/// The time between the end of the output and the exit. journalctl closes its output first, so an earlier signal could
/// make it look failed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A handle with which another thread ends a reader's journalctl at once, for example because qd is about to exit.
#[derive(Debug, Clone, Default)]
pub struct StopHandle {
    /// The process group. Its leader is reaped only after this is cleared, so the ID is never another's.
    group: Arc<Mutex<Option<Pid>>>,
}

impl StopHandle {
    /// Terminates the current run, unless the root helper has started it.
    pub fn stop(&self) {
        let mut group = self.group.lock();
        // The passive diagnosis does not count an exit by SIGTERM as a failure.
        if let Some(group) = group.take() {
            signal_group(group, Signal::TERM);
        }
    }
}

/// A child that leads a process group, and ends with this value.
#[derive(Debug)]
pub(super) struct ChildGuard {
    child: Child,
    stop: StopHandle,
    status: Option<ExitStatus>,
}

impl ChildGuard {
    pub(super) fn new(child: Child, stop: StopHandle) -> Self {
        *stop.group.lock() = Some(Pid::from_child(&child));
        Self {
            child,
            stop,
            status: None,
        }
    }

    /// Returns whether it exits in time, without reaping it.
    fn exits_within(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        while matches!(waitid(WaitId::Pid(Pid::from_child(&self.child)), options), Ok(None)) {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
        true
    }

    /// Waits up to `timeout` for the exit, and then ends what remains of the group.
    fn end(&mut self, timeout: Duration) -> io::Result<ExitStatus> {
        if let Some(status) = self.status {
            return Ok(status);
        }
        self.exits_within(timeout);
        self.stop.stop();
        if !self.exits_within(STOP_TIMEOUT) {
            signal_group(Pid::from_child(&self.child), Signal::KILL);
        }
        Ok(*self.status.insert(self.child.wait()?))
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _status = self.end(Duration::ZERO);
    }
}

/// A process that this one or the root helper has started. The helper terminates and reaps its own child.
#[derive(Debug)]
pub(super) enum Process {
    Own(ChildGuard),
    Root(qd_root::RootChild),
}

impl Process {
    /// Waits for the exit that follows the end of the output.
    pub(super) fn wait(&mut self) -> io::Result<ExitStatus> {
        match self {
            Self::Own(child) => child.end(EXIT_TIMEOUT),
            Self::Root(child) => child.wait(),
        }
    }
}
