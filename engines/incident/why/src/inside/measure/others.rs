//! The other processes that hold a service's locks, read its pipes, or compete with it.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, Instant},
};

use qd_inspect::{ProcessDir, fields::value};
use qd_os::process::{Field, to_pid};
use rustix::thread::{CpuSet, sched_getaffinity};

use super::procfs::{self, Descriptors, TICKS_PER_SECOND};
use crate::{
    inside::observation::{Observation, OtherProcess},
    scene::Scene,
};

const MAX_PROCESSES: usize = 2000;
const MAX_DESCRIPTORS: usize = 10_000;
const INDEX_MAX_AGE: Duration = Duration::from_secs(1);
/// The byte that an SQLite writer locks while it waits for readers, as `fdinfo` shows it with the reserved byte.
const SQLITE_PENDING_RANGE: &str = " 1073741824 1073741825";

pub(super) fn describe(scene: &Scene, pid: u32) -> Option<OtherProcess> {
    let (stat, known) = (ProcessDir::new(pid).stat()?, scene.sample.process_by_pid(pid));
    Some(OtherProcess {
        pid,
        name: known.map_or(&*stat.name, |it| it.info.display_name()).to_owned(),
        service: known.map(|it| scene.name_of(it)).unwrap_or_default(),
        command: procfs::command(pid),
        is_stopped: matches!(stat.state, 'T' | 't'),
    })
}

pub(super) fn allowed_cpus(pid: u32) -> Vec<usize> {
    let set = sched_getaffinity(to_pid(pid)).unwrap_or_default();
    (0..CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).collect()
}

fn fdinfo(pid: u32, fd: u32) -> String {
    ProcessDir::new(pid).text(&format!("fdinfo/{fd}"))
}

fn attributes(pid: u32, fd: u32) -> Option<rustix::fs::Statx> {
    ProcessDir::new(pid).attributes(&format!("fd/{fd}"))
}

/// Returns whether the text of an `fdinfo` file is that of a descriptor that was opened for reading.
pub(super) fn is_readable(fdinfo: &str) -> bool {
    // The flags are octal, and their last digit is the access mode.
    value(fdinfo, "flags").is_some_and(|flags| flags % 10 != 1)
}

/// The pids and descriptors of the machine's open files, by file name, since directories differ between containers.
///
/// `/proc/locks` is not used: it omits or misattributes a lock whose first owner has exited, as `flock(1)` does.
#[derive(Default)]
pub(super) struct OpenFileIndex {
    openers: HashMap<String, Vec<(u32, u32)>>,
    read_at: Option<Instant>,
}

impl OpenFileIndex {
    /// Returns the other processes that have the same file open, with their `fdinfo`.
    fn sharers(&mut self, pid: u32, fd: u32, path: &str) -> impl Iterator<Item = (u32, String)> {
        let name = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
        if self.read_at.is_none_or(|it| it.elapsed() > INDEX_MAX_AGE) {
            self.openers.clear();
            let pids = qd_inspect::pids().into_iter().rev().take(MAX_PROCESSES);
            let all = pids.flat_map(|pid| Descriptors::read(pid).targets.into_iter().map(move |it| (pid, it)));
            for (pid, (fd, target)) in all.take(MAX_DESCRIPTORS) {
                self.openers.entry(name(&target)).or_default().push((pid, fd));
            }
            self.read_at = Some(Instant::now());
        }
        let identity = |pid, fd| attributes(pid, fd).map(|it| (it.stx_dev_major, it.stx_dev_minor, it.stx_ino));
        let (own, all) = (
            identity(pid, fd),
            self.openers.get(&name(path)).into_iter().flatten().rev(),
        );
        all.filter(move |it| it.0 != pid && own.is_some() && identity(it.0, it.1) == own)
            .map(|it| (it.0, fdinfo(it.0, it.1)))
    }

    pub(super) fn pipe_reader(&mut self, pid: u32, fd: u32, path: &str) -> Option<u32> {
        attributes(pid, fd).filter(|it| rustix::fs::FileType::from_raw_mode(it.stx_mode.into()).is_fifo())?;
        Some(self.sharers(pid, fd, path).find(|it| is_readable(&it.1))?.0)
    }

    /// Returns the holder of a lock on which a process blocks.
    pub(super) fn lock_holder(&mut self, pid: u32, fd: u32, path: &str) -> Option<u32> {
        let holders = self.sharers(pid, fd, path).filter(|it| it.1.contains("lock:"));
        Some(holders.min_by_key(|it| !it.1.contains(" WRITE "))?.0)
    }

    /// Returns the holder of a lock that a sleeping process may be retrying.
    pub(super) fn polled_lock_holder(&mut self, pid: u32, fd: u32, path: &str) -> Option<u32> {
        let own = fdinfo(pid, fd);
        if own.contains(SQLITE_PENDING_RANGE) {
            return self.lock_holder(pid, fd, path);
        }
        if own.contains(" WRITE ") || path.ends_with(".pid") || path.ends_with(".log") {
            return None;
        }
        Some(self.sharers(pid, fd, path).find(|it| it.1.contains(" WRITE "))?.0)
    }
}

pub(super) fn disk_bytes(io: &str) -> u64 {
    ["read_bytes", "write_bytes"]
        .iter()
        .filter_map(|key| value(io, key))
        .sum()
}

/// The CPU ticks and disk bytes of each process, including those of its reaped children.
pub(super) struct Usage {
    counters: BTreeMap<u32, (u32, [u64; 2])>,
    read_at: Instant,
}

impl Usage {
    pub(super) fn read() -> Self {
        let counters = |pid| {
            let stat = ProcessDir::new(pid).stat()?;
            let children = stat.get::<u64>(Field::ChildrenUserTime)? + stat.get::<u64>(Field::ChildrenSystemTime)?;
            let bytes = disk_bytes(&ProcessDir::new(pid).text("io"));
            Some((pid, (stat.get(Field::Parent)?, [stat.cpu_ticks()? + children, bytes])))
        };
        let pids = qd_inspect::pids().into_iter().rev().take(MAX_PROCESSES);
        Self {
            counters: pids.filter_map(counters).collect(),
            read_at: Instant::now(),
        }
    }

    /// Finds the services that have used most of `cpus` and of the disks since this was read.
    pub(super) fn find_competitors(&self, scene: &Scene, cpus: &[usize], seen: &mut Observation) {
        let now = Self::read();
        let top = |counter: usize, is_relevant: &dyn Fn(u32) -> bool| {
            let mut before = BTreeMap::<u32, u64>::new();
            for (pid, (parent, values)) in &self.counters {
                // A parent inherits all that an ended child had used before.
                *before
                    .entry(if now.counters.contains_key(pid) { *pid } else { *parent })
                    .or_default() += values[counter];
            }
            let mut services = BTreeMap::<String, Vec<(u64, u32)>>::new();
            for (&pid, (_, values)) in &now.counters {
                let used = values[counter].saturating_sub(before.get(&pid).copied().unwrap_or(0));
                let line = std::iter::successors(Some(pid), |it| Some(now.counters.get(it)?.0));
                if used > 0
                    && let Some(known) = line.take(8).find_map(|it| scene.sample.process_by_pid(it))
                    && !known.info.is_kernel_thread
                    && known.id.pid != std::process::id()
                    && !seen.threads.iter().any(|it| it.pid == known.id.pid)
                    && is_relevant(pid)
                {
                    services.entry(scene.name_of(known)).or_default().push((used, pid));
                }
            }
            let total = |members: &[(u64, u32)]| members.iter().map(|it| it.0).sum::<u64>();
            let (service, members) = services.into_iter().max_by_key(|it| total(&it.1))?;
            let process = OtherProcess {
                service,
                ..describe(scene, members.iter().max()?.1)?
            };
            Some((
                process,
                total(&members) as f64 / (now.read_at - self.read_at).as_secs_f64(),
            ))
        };
        let ticks = top(0, &|pid| allowed_cpus(pid).iter().any(|it| cpus.contains(it)));
        seen.disk_competitor = top(1, &|_| true);
        seen.cpu_competitor = ticks.map(|(process, rate)| (process, rate / TICKS_PER_SECOND));
    }
}
