//! Gives equal lines distinct timestamps.
//!
//! Loki keeps only one of a stream's entries that have the same timestamp and line: the ingester skips a repetition of
//! the previous entry (`pkg/ingester/stream.go`), and chunks and queries merge the others. So a repeated line moves on
//! by a nanosecond, and later lines of that timestamp move with it, which keeps their order. This happens before
//! batching, so a retry has the same timestamps and Loki still discards it.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, Hash, Hasher, RandomState},
};

use super::push::Entry;

/// The number of latest entries that are always remembered. Up to twice as many are.
const MAX_ENTRIES: usize = 200_000;

#[derive(Default)]
struct Generation {
    /// The hashes of stream, line and assigned timestamp. A collision only costs a nanosecond.
    entries: HashSet<u64>,
    /// The latest timestamp assigned in place of an original one, by the hash of stream and original.
    shifted: HashMap<u64, i64>,
}

/// The entries that a sink has recently sent.
#[derive(Default)]
pub(super) struct RepeatTracker {
    hasher: RandomState,
    current: Generation,
    previous: Generation,
}

impl RepeatTracker {
    /// Records an entry, and returns a timestamp at which its stream does not have its line yet.
    pub(super) fn distinct_time(&mut self, tenant: Option<&str>, entry: &Entry) -> i64 {
        if self.current.entries.len() >= MAX_ENTRIES {
            self.previous = std::mem::take(&mut self.current);
        }
        let stream = self.stream_hash(tenant, entry);
        // Lines that differ only in invalid UTF-8 are sent as the same text.
        let line = self.hasher.hash_one((stream, String::from_utf8_lossy(&entry.line)));
        let original = self.hasher.hash_one((stream, entry.time));
        let shifted = self
            .current
            .shifted
            .get(&original)
            .or_else(|| self.previous.shifted.get(&original));
        let mut time = shifted.copied().unwrap_or(entry.time);
        loop {
            let hash = self.hasher.hash_one((line, time));
            let is_new = !self.previous.entries.contains(&hash) && self.current.entries.insert(hash);
            if is_new || time == i64::MAX {
                break;
            }
            time += 1;
        }
        if time != entry.time {
            self.current.shifted.insert(original, time);
        }
        time
    }

    fn stream_hash(&self, tenant: Option<&str>, entry: &Entry) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        tenant.hash(&mut hasher);
        // Loki ignores a label whose value is empty.
        for label in entry.labels.iter().filter(|(_, value)| !value.is_empty()) {
            label.hash(&mut hasher);
        }
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(app: &str, time: i64, line: &'static str) -> Entry {
        Entry {
            labels: vec![("app".to_owned(), app.to_owned())],
            time,
            line: line.into(),
            metadata: Vec::new(),
        }
    }

    #[test]
    fn only_repetitions_shift_the_time_and_the_order_stays() {
        let mut tracker = RepeatTracker::default();
        for (app, time, line, expected) in [
            ("a", 100, "x", 100),
            ("a", 100, "y", 100),
            ("b", 100, "x", 100),
            ("a", 100, "x", 101),
            ("a", 100, "z", 101),
            ("a", 200, "x", 200),
            ("a", 100, "x", 102),
            ("a", 101, "x", 103),
        ] {
            assert_eq!(tracker.distinct_time(None, &entry(app, time, line)), expected);
        }
        assert_eq!(tracker.distinct_time(Some("other"), &entry("a", 100, "x")), 100);
    }

    #[test]
    fn a_run_longer_than_the_memory_stays_distinct() {
        let (mut tracker, repeated) = (RepeatTracker::default(), entry("a", 0, "x"));
        for expected in 0..(2 * MAX_ENTRIES + 10) as i64 {
            assert_eq!(tracker.distinct_time(None, &repeated), expected);
        }
        assert!(tracker.current.entries.len() + tracker.previous.entries.len() <= 2 * MAX_ENTRIES);
    }
}
