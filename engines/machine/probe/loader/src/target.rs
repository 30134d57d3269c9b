//! The selection of processes, and the user-space half of following a process tree.

use std::{
    collections::{HashMap, HashSet},
    fmt, fs,
    os::fd::OwnedFd,
    path::PathBuf,
};

use aya::maps::MapData;
use qd_os::process::{Field, Stat};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, pidfd_open, test_kill_process},
};

use crate::LoadError;

/// Children that appear while `/proc` is read are found by reading it again, at most this often.
const MAX_SCANS: usize = 5;

/// The processes to trace. They must meet every condition that is set, so the default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    /// A process with its existing and future descendants. The probe's own ID selects the children that it starts.
    pub pid: Option<u32>,
    /// The start time of `pid` in clock ticks since boot. Another process with that ID is refused.
    pub started: Option<u64>,
    /// A real user ID.
    pub uid: Option<u32>,
    /// A cgroup with its descendants: a directory, or a path as in `/proc/PID/cgroup`.
    pub cgroup: Option<PathBuf>,
    /// The process that displays the events, whose own activity would feed back. Ignored if it equals `pid`.
    pub excluded_pid: Option<u32>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let process = |pid| match Stat::read(pid) {
            _ if pid == std::process::id() => "the command".to_owned(),
            Some(stat) => format!("pid {pid} ({})", stat.name),
            None => format!("pid {pid}"),
        };
        let parts = [
            self.pid.map(process),
            self.uid.map(|uid| format!("uid {uid}")),
            self.cgroup.as_ref().map(|path| format!("cgroup {}", path.display())),
        ];
        let text = parts.into_iter().flatten().collect::<Vec<_>>().join(", ");
        f.write_str(if text.is_empty() { "all processes" } else { &text })
    }
}

/// Returns a process's start time in clock ticks since boot.
pub fn start_ticks(pid: u32) -> Option<u64> {
    Stat::read(pid)?.get(Field::StartTime)
}

/// Returns the ID of a process's parent, which is 0 for the first process of a pid namespace.
pub fn parent_pid(pid: u32) -> Option<u32> {
    Stat::read(pid)?.get(Field::Parent)
}

/// Returns the IDs of a process's children, by reading all of `/proc`.
pub fn child_pids(pid: u32) -> Vec<u32> {
    children_by_parent().remove(&pid).unwrap_or_default()
}

fn to_pid(pid: u32) -> Result<Pid, Errno> {
    qd_os::process::to_pid(pid).ok_or(Errno::SRCH)
}

fn open_pidfd(pid: u32) -> Result<OwnedFd, Errno> {
    pidfd_open(to_pid(pid)?, PidfdFlags::empty())
}

/// Returns true for a zombie too.
fn has_exited(pidfd: &OwnedFd) -> bool {
    poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&Timespec::default())) == Ok(1)
}

/// Opens a running process, and checks that it is the one that started at `started`.
pub(crate) fn open_process(pid: u32, started: Option<u64>) -> Result<OwnedFd, LoadError> {
    let refuse = |reason: &str| Err(LoadError::Target(format!("cannot trace process {pid}: {reason}")));
    if fs::read_link("/proc/self").ok() != Some(std::process::id().to_string().into()) {
        return refuse("/proc belongs to another pid namespace");
    }
    let pidfd = match open_pidfd(pid) {
        Ok(pidfd) => pidfd,
        Err(Errno::SRCH) => return refuse("not found"),
        Err(Errno::INVAL | Errno::NOENT) => return refuse("it is a thread; use the ID of its process"),
        Err(error) => return refuse(&error.to_string()),
    };
    if started.is_some() && started != start_ticks(pid) {
        return refuse("it has exited, and another process has its ID now");
    }
    if has_exited(&pidfd) {
        return refuse("it has exited");
    }
    Ok(pidfd)
}

/// A process and its descendants. `follow_fork` in `probe.h` adds new ones.
pub(crate) struct ProcessTree {
    pub(crate) root: u32,
    pidfd: OwnedFd,
    members: aya::maps::HashMap<MapData, u32, u8>,
}

impl ProcessTree {
    /// Adds the process and its existing descendants. `follow_fork` must be attached already.
    pub(crate) fn new(
        root: u32,
        pidfd: OwnedFd,
        members: aya::maps::HashMap<MapData, u32, u8>,
    ) -> Result<Self, LoadError> {
        let mut tree = Self { root, pidfd, members };
        tree.add(root)?;
        if root == std::process::id() {
            return Ok(tree);
        }
        for _ in 0..MAX_SCANS {
            let (mut children, mut pending) = (children_by_parent(), tree.pids());
            let known: HashSet<u32> = pending.iter().copied().collect();
            let mut is_complete = true;
            while let Some(parent) = pending.pop() {
                for child in children.remove(&parent).unwrap_or_default() {
                    if !known.contains(&child) {
                        tree.add(child)?;
                        pending.push(child);
                        is_complete = false;
                    }
                }
            }
            if is_complete {
                break;
            }
        }
        Ok(tree)
    }

    fn add(&mut self, pid: u32) -> Result<(), LoadError> {
        let added = self.members.insert(&pid, &1, 0);
        added.map_err(|error| LoadError::failed(format!("add process {pid} to the filter"), &error))
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.keys().flatten().collect()
    }

    /// Frees the entries of processes that no longer exist.
    pub(crate) fn prune(&mut self) {
        for pid in self.pids() {
            if to_pid(pid).and_then(test_kill_process) == Err(Errno::SRCH) {
                let _already_removed = self.members.remove(&pid);
            }
        }
    }

    /// Returns whether the process and all its descendants have exited.
    pub(crate) fn has_exited(&self) -> bool {
        let own = std::process::id();
        if self.root != own && !has_exited(&self.pidfd) {
            return false;
        }
        let is_gone = |pid: &u32| match open_pidfd(*pid) {
            Ok(pidfd) => *pid == own || has_exited(&pidfd),
            Err(error) => matches!(error, Errno::SRCH | Errno::INVAL | Errno::NOENT),
        };
        // A process may have forked between the listing and its exit.
        let pids = self.pids();
        pids.iter().all(is_gone) && pids == self.pids()
    }
}

fn children_by_parent() -> HashMap<u32, Vec<u32>> {
    let mut children = HashMap::<u32, Vec<u32>>::new();
    for pid in qd_os::process::pids() {
        if let Some(parent) = parent_pid(pid) {
            children.entry(parent).or_default().push(pid);
        }
    }
    children
}
