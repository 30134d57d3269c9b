//! Group commit: collects log writes, and spaces out their syncs under load.
//!
//! A sync costs about the same for one entry as for dozens, and blocks the Raft thread. So after a commit that several
//! entries shared, the next one waits for a time in proportion to the disk's latency. A lone writer never waits.
//! Nothing is acknowledged before its sync, because the node holds those messages until it gets the sequence number.

use std::time::{Duration, Instant};

use qd_kv_model::LogWrite;

use crate::multi_raft::Work;

/// A commit with this many bytes of entries is not delayed.
const FULL_BYTES: usize = 256 << 10;
/// The delay grows from nothing to its full length between these average numbers of entries per commit.
const LIGHT_LOAD: f32 = 3.0;
const HEAVY_LOAD: f32 = 7.0;
/// The full delay, as a multiple of the average commit's latency, and its upper limit.
const DELAY_FACTOR: f32 = 1.5;
const MAX_DELAY: Duration = Duration::from_millis(4);

/// The writes that wait for the next commit.
#[derive(Debug, Default)]
pub(crate) struct GroupCommit {
    writes: Vec<LogWrite>,
    /// The sequence number of the latest collected work.
    seq: Option<u64>,
    bytes: usize,
    /// The earliest time of the next commit.
    not_before: Option<Instant>,
    /// Moving averages of the recent commits' latency and number of entries.
    latency: Duration,
    entries: f32,
}

impl GroupCommit {
    /// Returns the time until which commits are delayed, if it is in the future.
    pub(crate) fn delayed_until(&self, now: Instant) -> Option<Instant> {
        self.not_before.filter(|time| *time > now)
    }

    pub(crate) const fn has_work(&self) -> bool {
        self.seq.is_some()
    }

    /// Makes the next commit due at once.
    pub(crate) const fn expedite(&mut self) {
        self.not_before = None;
    }

    /// Takes the writes of `work`. Only appends can be delayed.
    pub(crate) fn add(&mut self, work: &mut Work) {
        let mut is_urgent = !work.installs.is_empty();
        for write in &work.writes {
            match write {
                LogWrite::Append(_, entries) => self.bytes += entries.iter().map(|e| e.data.len()).sum::<usize>(),
                _ => is_urgent = true,
            }
        }
        if is_urgent || self.bytes >= FULL_BYTES {
            self.expedite();
        }
        self.writes.append(&mut work.writes);
        self.seq = work.seq.or(self.seq);
    }

    /// Returns the collected writes and their sequence number, if the commit is due.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<(u64, Vec<LogWrite>)> {
        if !self.writes.is_empty() && self.delayed_until(now).is_some() {
            return None;
        }
        self.bytes = 0;
        Some((self.seq.take()?, std::mem::take(&mut self.writes)))
    }

    /// Records a commit that has just finished.
    pub(crate) fn committed(&mut self, entries: u64, latency: Duration, now: Instant) {
        self.latency = (self.latency * 7 + latency) / 8;
        self.entries = (self.entries * 3.0 + entries as f32) / 4.0;
        let load = ((self.entries - LIGHT_LOAD) / (HEAVY_LOAD - LIGHT_LOAD)).clamp(0.0, 1.0);
        let delay = self.latency.mul_f32(load * DELAY_FACTOR);
        self.not_before = Some(now + delay.min(MAX_DELAY));
    }
}

#[cfg(test)]
mod tests {
    use qd_kv_model::{HardState, LogEntry};

    use super::*;

    fn append(bytes: usize) -> LogWrite {
        let entry = LogEntry {
            data: vec![0; bytes],
            ..LogEntry::default()
        };
        LogWrite::Append(1, vec![entry])
    }

    fn add(group: &mut GroupCommit, seq: u64, write: LogWrite) {
        group.add(&mut Work {
            seq: Some(seq),
            writes: vec![write],
            ..Work::default()
        });
    }

    fn after_commits(entries: u64, latency: Duration, now: Instant) -> GroupCommit {
        let mut group = GroupCommit::default();
        (0..200).for_each(|_| group.committed(entries, latency, now));
        group
    }

    #[test]
    fn delay_follows_the_load_and_the_disk() {
        let now = Instant::now();
        let delay = |entries, micros| {
            let until = after_commits(entries, Duration::from_micros(micros), now).delayed_until(now);
            until.map_or(0, |until| ((until - now).as_nanos() + 500) / 1000)
        };
        assert_eq!(delay(1, 100), 0);
        assert_eq!(delay(5, 100), 75);
        assert_eq!(delay(30, 100), 150);
        assert_eq!(delay(30, 50_000), 4000);
    }

    #[test]
    fn delayed_appends_share_one_commit_in_order() {
        let now = Instant::now();
        let mut group = after_commits(30, MAX_DELAY, now);
        for seq in [1, 2] {
            add(&mut group, seq, append(seq as usize));
            assert_eq!(group.take_due(now), None);
        }
        assert_eq!(group.take_due(now + MAX_DELAY), Some((2, vec![append(1), append(2)])));
        assert!(!group.has_work());
    }

    #[test]
    fn votes_and_full_commits_are_not_delayed() {
        let now = Instant::now();
        for urgent in [LogWrite::State(1, HardState::default()), append(FULL_BYTES - 1)] {
            let mut group = after_commits(30, MAX_DELAY, now);
            add(&mut group, 1, append(1));
            add(&mut group, 2, urgent.clone());
            assert_eq!(group.take_due(now), Some((2, vec![append(1), urgent])));
        }
    }
}
