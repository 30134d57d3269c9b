//! The holders of file locks, and the processes that want them.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use qd_host_model::evidence::{ErrorClass, FileLock};
use qd_inspect::{ProcessDir, kernel};

use crate::{files::descriptors, worker::Input};

/// Reading /proc/locks briefly stops all locking on the machine.
const IDLE_INTERVAL: Duration = Duration::from_secs(4);
const CONTENDED_INTERVAL: Duration = Duration::from_millis(1900);
const MAX_LOCKS: usize = 32;
/// The newest processes that are searched for a lock that was inherited.
const MAX_SEARCHED: usize = 200;

/// A lock's file as `MAJOR:MINOR:INODE`, and the pid that took it.
type LockKey = (String, Option<u32>);

#[derive(Debug, Default, PartialEq)]
struct Listed {
    is_exclusive: bool,
    waiters: Vec<u32>,
}

/// Parses /proc/locks, where the blocked requests follow their lock.
fn parse(text: &str) -> BTreeMap<LockKey, Listed> {
    let (mut locks, mut current) = (BTreeMap::<_, Listed>::new(), None);
    for line in text.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, "->", _, _, _, pid, ..] => {
                if let Some(lock) = current.as_ref().and_then(|key| locks.get_mut(key)) {
                    lock.waiters.extend(pid.parse::<u32>());
                }
            }
            [_, "FLOCK" | "POSIX" | "OFDLCK", _, mode, pid, file, ..] => {
                let key = current.insert((file.to_owned(), pid.parse().ok()));
                locks.entry(key.clone()).or_default().is_exclusive |= mode == "WRITE";
            }
            _ => current = None,
        }
    }
    locks
}

/// Returns the descriptor and path under which a process has a lock's file open.
fn find_open(pid: u32, file: &str) -> Option<(u32, String)> {
    let inode: u64 = file.rsplit(':').next()?.parse().ok()?;
    descriptors(pid).ok()?.into_iter().find(|(fd, target)| {
        let attributes = || ProcessDir::new(pid).attributes(&format!("fd/{fd}"));
        target.starts_with('/') && attributes().is_some_and(|info| info.stx_ino == inode)
    })
}

fn describe(input: &Input, (file, taker): &LockKey, waiters: &[u32]) -> FileLock {
    // flock(1) takes the lock on a descriptor of its shell, and exits.
    let holder = taker
        .filter(|pid| input.sample.process_by_pid(*pid).is_some())
        .or_else(|| {
            let mut others: Vec<_> = input.processes().map(|it| (it.id.start_ticks, it.id.pid)).collect();
            others.sort_unstable();
            let mut newest = others[others.len().saturating_sub(MAX_SEARCHED)..]
                .iter()
                .map(|(_, pid)| *pid);
            newest.find(|pid| {
                find_open(*pid, file)
                    .is_some_and(|(fd, _)| ProcessDir::new(*pid).text(&format!("fdinfo/{fd}")).contains("lock:"))
            })
        });
    let open = holder
        .iter()
        .chain(waiters)
        .take(3)
        .find_map(|pid| find_open(*pid, file));
    FileLock {
        path: open.map_or_else(|| format!("inode {file}"), |(_, path)| path),
        holder,
        ..FileLock::default()
    }
}

#[derive(Default)]
pub(super) struct Locks {
    /// With the uptime at which each was first seen.
    known: HashMap<LockKey, (Duration, FileLock)>,
    read_at: Duration,
}

impl Locks {
    pub(super) fn collect(&mut self, input: &Input) -> Vec<FileLock> {
        let has_errors = input.errors().any(|(_, error)| error.class == ErrorClass::Locked);
        let interval = if self.known.is_empty() && !has_errors {
            IDLE_INTERVAL
        } else {
            CONTENDED_INTERVAL
        };
        if input.sample.uptime.abs_diff(self.read_at) >= interval {
            self.read_at = input.sample.uptime;
            self.read(input, has_errors);
        }
        let all = self.known.values().map(|(_, lock)| lock);
        let mut locks: Vec<_> = all
            .filter(|it| !it.waiters.is_empty() || !it.contenders.is_empty())
            .cloned()
            .collect();
        locks.sort_by(|a, b| a.path.cmp(&b.path));
        locks
    }

    fn read(&mut self, input: &Input, has_errors: bool) {
        let mut listed = Vec::from_iter(parse(&kernel::table("locks").unwrap_or_default()));
        listed.retain(|(_, lock)| !lock.waiters.is_empty() || has_errors && lock.is_exclusive);
        listed.sort_by_key(|(_, lock)| lock.waiters.is_empty());
        let mut earlier = std::mem::take(&mut self.known);
        for (key, Listed { waiters, .. }) in listed.into_iter().take(MAX_LOCKS) {
            let (since, mut lock) = earlier
                .remove(&key)
                .unwrap_or_else(|| (self.read_at, describe(input, &key, &waiters)));
            (lock.waiters, lock.duration) = (waiters, self.read_at.saturating_sub(since));
            lock.contenders
                .retain(|pid| input.errors().any(|(log, _)| log.pids.contains(pid)));
            for (log, error) in input
                .errors()
                .filter(|(_, error)| error.class == ErrorClass::Locked)
                .take(4)
            {
                let is_new = |pid: &&u32| Some(**pid) != lock.holder && !lock.contenders.contains(pid);
                let uses = |pid: &&u32| error.path.as_ref() == Some(&lock.path) || find_open(**pid, &key.0).is_some();
                let contender = log.pids.iter().take(4).filter(is_new).find(uses);
                lock.contenders.extend(contender);
            }
            self.known.insert(key, (since, lock));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_requests_belong_to_the_lock_before_them() {
        let locks = parse(
            "1: FLOCK  ADVISORY  WRITE 7 fe:00:12 0 EOF\n1: -> FLOCK  ADVISORY  WRITE 8 fe:00:12 0 EOF\n\
             1:  -> FLOCK  ADVISORY  READ 9 fe:00:12 0 EOF\n2: OFDLCK ADVISORY  READ -1 fe:00:13 0 EOF\n",
        );
        assert_eq!(locks[&("fe:00:12".to_owned(), Some(7))].waiters, [8, 9]);
        assert_eq!(locks[&("fe:00:13".to_owned(), None)], Listed::default());
    }
}
