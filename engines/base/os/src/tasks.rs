//! The limits on processes and threads, which the kernel counts together as tasks.
//!
//! The figures are estimates: a container does not see the limits of the cgroups above it, and others start tasks too.
//! Callers use them to leave room for the user's commands, and must still cope with a thread that is refused.

use std::{fmt, fs, os::unix::fs::MetadataExt, path::Path};

use rustix::process::{Resource, getrlimit, getuid};

use crate::process::{Field, Stat, pids};

/// With this many tasks left, every engine of the default layout gets its threads.
const ENOUGH: u64 = 24;

/// A limit on tasks that is nearly reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskShortage {
    /// The number of processes and threads that can still start.
    pub spare: u64,
    limit: &'static str,
}

impl fmt::Display for TaskShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.spare {
            0 => write!(f, "{} allows no more processes or threads", self.limit),
            1 => write!(f, "{} allows only one more process or thread", self.limit),
            spare => write!(f, "{} allows only {spare} more processes or threads", self.limit),
        }
    }
}

/// Returns the tightest limit, if so few tasks are left that optional threads should not be started.
#[must_use]
pub fn shortage() -> Option<TaskShortage> {
    fewer_than(ENOUGH)
}

/// Returns the tightest limit, if fewer than `needed` tasks can still start.
#[must_use]
pub fn fewer_than(needed: u64) -> Option<TaskShortage> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = [
        (spare_of_user(needed), "`ulimit -u`"),
        (
            spare_of_cgroup(Path::new("/sys/fs/cgroup"), &groups),
            "the cgroup's pids.max",
        ),
    ];
    let known = limits
        .into_iter()
        .filter_map(|(spare, limit)| Some(TaskShortage { spare: spare?, limit }));
    known
        .filter(|limit| limit.spare < needed)
        .min_by_key(|limit| limit.spare)
}

/// Returns the tasks that `RLIMIT_NPROC` leaves, unless there are certainly `needed` of them.
fn spare_of_user(needed: u64) -> Option<u64> {
    let user = getuid();
    let limit = getrlimit(Resource::Nproc).current.filter(|_| !user.is_root())?;
    // Counting the user's tasks reads every process, and the machine's total usually settles the question.
    if machine_tasks().is_some_and(|total| limit.saturating_sub(total) >= needed) {
        return None;
    }
    let is_own = |pid: &u32| fs::metadata(format!("/proc/{pid}")).is_ok_and(|process| process.uid() == user.as_raw());
    let threads = pids()
        .filter(is_own)
        .filter_map(|pid| Stat::read(pid)?.get::<u64>(Field::Threads));
    Some(limit.saturating_sub(threads.sum()))
}

fn machine_tasks() -> Option<u64> {
    let load = fs::read_to_string("/proc/loadavg").ok()?;
    load.split_once('/')?.1.split(' ').next()?.parse().ok()
}

/// Returns the fewest tasks that a cgroup or one of its ancestors leaves. `groups` is the text of `/proc/PID/cgroup`.
fn spare_of_cgroup(root: &Path, groups: &str) -> Option<u64> {
    let member_of = |controller: &str| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        })
    };
    // Version 1 has a hierarchy for each controller. The single one of version 2 names none.
    let (base, group) = match member_of("pids") {
        Some(group) => (root.join("pids"), group),
        None => (root.to_owned(), member_of("")?),
    };
    let spare_of = |group: &Path| {
        let read = |file: &str| {
            fs::read_to_string(base.join(group).join(file))
                .ok()?
                .trim()
                .parse::<u64>()
                .ok()
        };
        Some(read("pids.max")?.saturating_sub(read("pids.current")?))
    };
    Path::new(group).ancestors().filter_map(spare_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_ancestor_limits_a_cgroup() {
        let root = tempfile::tempdir().unwrap();
        for (group, max, current) in [
            ("user", "100", "97"),
            ("user/login", "50", "10"),
            ("free", "max", "10"),
            ("pids/old", "4", "9"),
        ] {
            let dir = root.path().join(group);
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("pids.max"), format!("{max}\n")).unwrap();
            fs::write(dir.join("pids.current"), format!("{current}\n")).unwrap();
        }
        let spare = |groups| spare_of_cgroup(root.path(), groups);
        assert_eq!(spare("0::/user/login\n"), Some(3));
        assert_eq!(spare("0::/free\n"), None);
        assert_eq!(spare("7:cpu,cpuacct:/user\n5:pids:/old\n0::/user\n"), Some(0));
        assert_eq!(spare(""), None);
    }
}
