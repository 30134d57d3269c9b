//! The thread that collects exits, and their transfer to a sample.

use std::{
    collections::HashMap,
    io,
    os::fd::OwnedFd,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_host_model::{Process, ProcessExit, Sample};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    pipe::{PipeFlags, pipe_with},
};

use crate::events::{by_pid, inspect::Inspection};

/// The most exits in one sample, and the most of one parent. History stores them all.
const MAX_EXITS: usize = 96;
const MAX_EXITS_PER_PARENT: usize = 16;
/// A process that ran this long was sampled after it was last inspected.
const SAMPLED_LIFETIME: Duration = Duration::from_millis(1500);
/// The most entries in each of a thread's maps of processes.
pub(crate) const MAX_TRACKED: usize = 4096;

/// A process that failed.
#[derive(Debug)]
pub(crate) struct Exit {
    pub(crate) at: Instant,
    pub(crate) pid: u32,
    pub(crate) ppid: Option<u32>,
    /// The status in the format of `waitpid`.
    pub(crate) status: i32,
    pub(crate) lifetime: Option<Duration>,
    pub(crate) sibling_index: Option<u32>,
    pub(crate) is_fork: bool,
    /// The process, or for a fork possibly the ancestor that it is a copy of.
    pub(crate) inspection: Option<Inspection>,
}

#[derive(Debug, Default)]
struct Queue {
    exits: Vec<Exit>,
    omitted: u64,
    overruns: u64,
}

/// The thread's end of the queue.
#[derive(Debug)]
pub(crate) struct ExitSender {
    queue: Arc<Mutex<Queue>>,
    /// A pipe that is closed when the watcher is dropped.
    stop: OwnedFd,
}

impl ExitSender {
    pub(crate) fn send(&self, exit: Exit) {
        let mut queue = self.queue.lock();
        let siblings = queue.exits.iter().filter(|queued| queued.ppid == exit.ppid);
        if queue.exits.len() >= MAX_EXITS || siblings.count() >= MAX_EXITS_PER_PARENT {
            queue.omitted += 1;
        } else {
            queue.exits.push(exit);
        }
    }

    pub(crate) fn count_overrun(&self) {
        self.queue.lock().overruns += 1;
    }

    /// Waits until a descriptor is readable or the timeout expires. Returns false when the thread must stop.
    pub(crate) fn wait(&self, readable: Option<&OwnedFd>, timeout: Option<Duration>) -> bool {
        let mut fds = [&self.stop, readable.unwrap_or(&self.stop)].map(|fd| PollFd::new(fd, PollFlags::IN));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        matches!(poll(&mut fds, timeout.as_ref()), Ok(_) | Err(rustix::io::Errno::INTR)) && fds[0].revents().is_empty()
    }
}

/// Numbers the children of each parent.
#[derive(Debug, Default)]
pub(crate) struct SiblingCounter(HashMap<u32, u32>);

impl SiblingCounter {
    pub(crate) fn next(&mut self, parent: u32) -> u32 {
        if self.0.len() >= MAX_TRACKED {
            // Most parents have a few children and end.
            self.0.retain(|_, count| *count > 8);
            if self.0.len() >= MAX_TRACKED / 2 {
                self.0.clear();
            }
        }
        let count = self.0.entry(parent).or_default();
        *count = count.wrapping_add(1);
        *count
    }
}

/// A running thread. It is not joined, because it can be blocked on a command line.
#[derive(Debug)]
pub(crate) struct ExitWatcher {
    queue: Arc<Mutex<Queue>>,
    thread: JoinHandle<()>,
    _stop: OwnedFd,
}

impl ExitWatcher {
    pub(crate) fn spawn(run: impl FnOnce(ExitSender) + Send + 'static) -> io::Result<Self> {
        let (stop, stop_writer) = pipe_with(PipeFlags::CLOEXEC)?;
        let queue = Arc::<Mutex<Queue>>::default();
        let sender = ExitSender {
            queue: Arc::clone(&queue),
            stop,
        };
        let thread = std::thread::Builder::new()
            .name("host-exits".to_owned())
            .spawn(move || {
                request_short_slice();
                run(sender);
            })?;
        Ok(Self {
            queue,
            thread,
            _stop: stop_writer,
        })
    }

    pub(crate) fn is_running(&self) -> bool {
        !self.thread.is_finished()
    }

    /// Moves the queued exits into a sample. `earlier` has the processes of the previous one.
    pub(crate) fn complete(&self, sample: &mut Sample, earlier: &[Arc<Process>]) {
        let queue = std::mem::take(&mut *self.queue.lock());
        let now = Instant::now();
        sample.exits = queue
            .exits
            .into_iter()
            .map(|exit| resolve(exit, now, sample, earlier))
            .collect();
        if queue.omitted > 0 {
            let count = queue.omitted;
            sample
                .notices
                .push(format!("{count} more processes failed than one sample lists."));
        }
        if queue.overruns > 0 {
            let count = queue.overruns;
            sample
                .notices
                .push(format!("Process events were lost in a burst (overruns: {count})."));
        }
    }
}

/// Combines an exit with what the samples know of the process.
fn resolve(exit: Exit, now: Instant, sample: &Sample, earlier: &[Arc<Process>]) -> ProcessExit {
    let ago = now.saturating_duration_since(exit.at);
    let ended = sample.uptime.saturating_sub(ago);
    let started = exit.lifetime.map(|lifetime| ended.saturating_sub(lifetime));
    let find = |pid| {
        by_pid(&sample.processes, pid)
            .filter(|it| it.state != 'Z')
            .or(by_pid(earlier, pid))
    };
    let inspected = exit.inspection.map(|inspection| inspection.process);
    let is_sample_newer = exit.lifetime.is_none_or(|lifetime| lifetime >= SAMPLED_LIFETIME);
    let has_final_name = |process: &Process| match &inspected {
        Some(inspected) => inspected.info.name == process.info.name,
        None => find(process.ppid).is_some_and(|parent| parent.info.name != process.info.name),
    };
    // A sampled process can be an earlier user of the pid, or this one before it ran another program.
    let sampled = find(exit.pid).filter(|process| {
        started.is_none_or(|started| process.id.since_boot().abs_diff(started) < Duration::from_secs(2))
            && (is_sample_newer || exit.is_fork || has_final_name(process))
    });
    let copy = |original: &Arc<Process>| {
        let mut process = Process {
            ppid: exit.ppid?,
            info: Arc::clone(&original.info),
            state: 'Z',
            ..Process::default()
        };
        process.id.pid = exit.pid;
        process.id.start_ticks = u64::try_from(started?.as_millis() / 10).ok()?;
        Some(Arc::new(process))
    };
    let process = match (sampled, &inspected) {
        (Some(sampled), _) => Some(Arc::clone(sampled)),
        (None, Some(own)) if own.id.pid == exit.pid => Some(Arc::clone(own)),
        (None, ancestor) if exit.is_fork => ancestor.as_ref().or_else(|| find(exit.ppid?)).and_then(copy),
        (None, _) => None,
    };
    let signal = exit.status & 0x7f;
    ProcessExit {
        time: sample.time.before(ago),
        pid: exit.pid,
        ppid: exit.ppid.or(process.as_ref().map(|process| process.ppid)),
        name: process.as_ref().map(|process| process.info.name.clone()),
        code: (signal == 0).then_some(exit.status >> 8 & 0xff),
        signal: (signal != 0).then_some(signal),
        lifetime: exit
            .lifetime
            .or_else(|| Some(ended.saturating_sub(process.as_ref()?.id.since_boot()))),
        sibling_index: exit.sibling_index,
        is_fork: exit.is_fork,
        process,
    }
}

/// Asks the scheduler to run this thread as soon as it wakes, so that it can read a process that lives for a
/// millisecond on a busy machine. The thread gets no more CPU time. Kernels before 6.12 ignore the request.
fn request_short_slice() {
    const SCHED_FLAG_KEEP_POLICY: u64 = 0x08;
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: 0,
        sched_flags: SCHED_FLAG_KEEP_POLICY,
        sched_nice: rustix::process::getpriority_process(None).unwrap_or(0),
        sched_priority: 0,
        sched_runtime: 100_000,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel only reads `attributes`, whose `size` field is its size.
    #[allow(unsafe_code)]
    unsafe {
        libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0);
    }
}
