//! Exits without the proc connector: polls the namespace's last pid, and holds a pidfd for each new process.

use std::{
    collections::VecDeque,
    io,
    os::fd::{AsRawFd, OwnedFd},
    time::{Duration, Instant},
};

use qd_inspect::kernel::{self, last_pid};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{PidfdFlags, pidfd_open},
};

use crate::events::{
    exits::{Exit, ExitSender, ExitWatcher, SiblingCounter},
    inspect::{Inspection, inspect},
};

/// The first kernel that keeps the exit status for a pidfd.
const MIN_KERNEL: (u32, u32) = (6, 15);
/// `_IOWR(0xFF, 11, struct pidfd_info)` for the first version of the struct.
const PIDFD_GET_INFO: u32 = 0xC040_FF0B;
const PIDFD_INFO_EXIT: u64 = 1 << 3;

const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// The interval for [`BUSY_TIME`] after a process has started.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const BUSY_TIME: Duration = Duration::from_millis(2500);
/// The most pids that one poll examines, and the most descriptors that are held.
const MAX_NEW_PIDS: u32 = 8;
const MAX_WATCHED: usize = 64;
const MAX_INSPECTIONS_PER_SECOND: u32 = 200;
/// A process is read again at these ages, since a wrapper or a fork may have run another program meanwhile.
const REINSPECTION_AGES: [Duration; 3] = [
    Duration::from_millis(8),
    Duration::from_millis(80),
    Duration::from_millis(400),
];

/// `struct pidfd_info`.
#[repr(C)]
#[derive(Default)]
struct PidfdInfo {
    mask: u64,
    cgroup_id: u64,
    ids: [u32; 11],
    exit_code: i32,
}

struct Watched {
    pidfd: OwnedFd,
    inspection: Inspection,
    found: Instant,
    /// The age of the process when it was found.
    initial_age: Duration,
    reinspections: usize,
    /// Whether the inspection shows the program that it runs, and not a fork that is about to run another.
    is_identified: bool,
    sibling_index: u32,
}

/// Starts the thread, if the kernel is recent enough.
pub(crate) fn start() -> io::Result<ExitWatcher> {
    let release = kernel::table("sys/kernel/osrelease")?;
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let version = numbers
        .next()
        .and_then(Result::ok)
        .zip(numbers.next().and_then(Result::ok));
    let last = last_pid().filter(|_| version >= Some(MIN_KERNEL));
    let last = last.ok_or(io::ErrorKind::Unsupported)?;
    // A seccomp filter may refuse the call.
    pidfd_open(rustix::process::getpid(), PidfdFlags::empty())?;
    ExitWatcher::spawn(move |sender| run(last, &sender))
}

/// Returns the status of a process that its parent has waited for.
fn exit_status(pidfd: &OwnedFd) -> Option<i32> {
    let mut info = PidfdInfo {
        mask: PIDFD_INFO_EXIT,
        ..PidfdInfo::default()
    };
    // SAFETY: the request encodes the size of `info`, and the kernel writes no more than that.
    #[allow(unsafe_code)]
    let result = unsafe { libc::ioctl(pidfd.as_raw_fd(), PIDFD_GET_INFO as _, &raw mut info) };
    (result == 0 && info.mask & PIDFD_INFO_EXIT != 0).then_some(info.exit_code)
}

fn run(mut last: u32, sender: &ExitSender) {
    let mut watched = VecDeque::new();
    let mut siblings = SiblingCounter::default();
    let (mut busy_until, mut budget_start) = (Instant::now(), Instant::now());
    let mut inspections = 0;
    loop {
        let now = Instant::now();
        if now - budget_start >= Duration::from_secs(1) {
            (budget_start, inspections) = (now, 0);
        }
        let newest = last_pid().unwrap_or(last);
        if newest != last {
            busy_until = now + BUSY_TIME;
        }
        // After a wrap-around the newest pid is the lower one.
        let first = if newest >= last { last + 1 } else { 1 };
        for pid in first.max(newest.saturating_sub(MAX_NEW_PIDS - 1))..=newest {
            if inspections < MAX_INSPECTIONS_PER_SECOND
                && let Some(process) = watch(pid, &mut siblings)
            {
                inspections += 1;
                if watched.len() >= MAX_WATCHED {
                    watched.pop_front();
                }
                watched.push_back(process);
            }
        }
        last = newest;
        collect(&mut watched, sender);
        let interval = if now < busy_until { BUSY_INTERVAL } else { IDLE_INTERVAL };
        if !sender.wait(None, Some(interval)) {
            return;
        }
    }
}

/// Opens a pidfd, which fails for a thread, and reads the process.
fn watch(pid: u32, siblings: &mut SiblingCounter) -> Option<Watched> {
    let pidfd = pidfd_open(qd_os::process::to_pid(pid)?, PidfdFlags::empty()).ok()?;
    let inspection = inspect(pid).filter(|inspection| !inspection.process.info.is_kernel_thread)?;
    let uptime = Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::Boottime)).ok()?;
    Some(Watched {
        pidfd,
        found: Instant::now(),
        initial_age: uptime.saturating_sub(inspection.process.id.since_boot()),
        reinspections: 0,
        is_identified: !inspection.is_fork && !inspection.is_in_transition,
        sibling_index: siblings.next(inspection.process.ppid),
        inspection,
    })
}

/// Sends the failures among the processes that have ended, children before their parents.
fn collect(watched: &mut VecDeque<Watched>, sender: &ExitSender) {
    if watched.is_empty() {
        return;
    }
    let mut fds: Vec<_> = watched.iter().map(|it| PollFd::new(&it.pidfd, PollFlags::IN)).collect();
    if poll(&mut fds, Some(&Timespec::default())).is_err() {
        return;
    }
    let has_ended: Vec<_> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
    for (index, has_ended) in has_ended.into_iter().enumerate().rev() {
        let process = &mut watched[index];
        let (id, ppid) = (process.inspection.process.id, process.inspection.process.ppid);
        let status = has_ended.then(|| exit_status(&process.pidfd)).flatten();
        let Some(status) = status else {
            let is_due = |age: &Duration| process.found.elapsed() >= *age;
            if REINSPECTION_AGES.get(process.reinspections).is_some_and(is_due) {
                process.reinspections += 1;
                let is_usable = |it: &Inspection| it.process.id == id && it.process.info.command.is_some();
                if let Some(inspection) = inspect(id.pid).filter(is_usable) {
                    (process.inspection, process.is_identified) = (inspection, true);
                }
            }
            continue;
        };
        if let Some(process) = watched.remove(index).filter(|_| status != 0) {
            sender.send(Exit {
                at: Instant::now(),
                pid: id.pid,
                ppid: Some(ppid),
                status,
                lifetime: Some(process.initial_age + process.found.elapsed()),
                sibling_index: Some(process.sibling_index),
                is_fork: process.is_identified && process.inspection.is_fork,
                inspection: process.is_identified.then_some(process.inspection),
            });
        }
    }
}
