//! Totals keys by prefix, as `du` does for directories.

use std::cmp::Reverse;

use crate::Entry;

/// The number of prefixes that are kept.
const MAX_PREFIXES: usize = 1000;

/// The live keys below a prefix, or a single key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PrefixUsage {
    /// The prefix with its final delimiter, or the key.
    pub prefix: Vec<u8>,
    /// The number of keys.
    pub keys: u64,
    /// The length of the keys and their latest values.
    pub bytes: u64,
    /// The writes to these keys since their creation, if the store counts them.
    pub writes: Option<u64>,
}

/// Totals of the largest prefixes. Its memory does not grow with the number of keys.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    delimiter: u8,
    depth: usize,
    total: PrefixUsage,
    /// The prefixes of the latest key, shortest first.
    open: Vec<PrefixUsage>,
    closed: Vec<PrefixUsage>,
    /// The size that a prefix must exceed to be among the largest.
    min_bytes: u64,
}

impl Usage {
    /// The number of prefixes that [`Usage::largest`] returns at most.
    pub const MAX_ROWS: usize = MAX_PREFIXES;

    /// Creates totals for up to `depth` levels below `prefix`.
    pub fn new(prefix: Vec<u8>, delimiter: u8, depth: usize) -> Self {
        let total = PrefixUsage {
            prefix,
            ..PrefixUsage::default()
        };
        Self {
            delimiter,
            depth,
            total,
            ..Self::default()
        }
    }

    /// Counts a key. Keys must arrive in ascending order.
    pub fn add(&mut self, entry: &Entry) {
        let (key, mut end, mut level) = (&entry.key, self.total.prefix.len(), 0);
        while level < self.depth && end < key.len() {
            // A leading delimiter is no level of its own.
            let next = key[end + 1..].iter().position(|byte| *byte == self.delimiter);
            end = next.map_or(key.len(), |offset| end + offset + 2);
            if self.open.get(level).is_none_or(|open| open.prefix != key[..end]) {
                self.close(level);
                self.open.push(PrefixUsage {
                    prefix: key[..end].to_vec(),
                    ..PrefixUsage::default()
                });
            }
            level += 1;
        }
        self.close(level);
        for sum in self.open.iter_mut().chain([&mut self.total]) {
            sum.keys += 1;
            sum.bytes += key.len() as u64 + entry.size.unwrap_or(entry.value.len() as u64);
            sum.writes = entry
                .version
                .map(|writes| writes.saturating_add(sum.writes.unwrap_or(0)));
        }
    }

    fn close(&mut self, level: usize) {
        let min_bytes = self.min_bytes;
        self.closed
            .extend(self.open.drain(level..).filter(|sum| sum.bytes > min_bytes));
        if self.closed.len() >= 2 * MAX_PREFIXES {
            keep_largest(&mut self.closed);
            self.min_bytes = self.closed.last().map_or(0, |sum| sum.bytes);
        }
    }

    /// Returns the total of all counted keys.
    pub fn total(&self) -> &PrefixUsage {
        &self.total
    }

    /// Returns up to 1,000 prefixes, largest first. A single key below the first level is listed only if it has a
    /// twentieth of all bytes or writes.
    pub fn largest(&self) -> Vec<PrefixUsage> {
        let is_notable = |sum: &&PrefixUsage| {
            let is_first_level = !sum.prefix[self.total.prefix.len() + 1..].contains(&self.delimiter);
            let is_large =
                sum.bytes > self.total.bytes / 20 || sum.writes > self.total.writes.map(|all| (all / 20).max(1));
            sum.prefix.ends_with(&[self.delimiter]) || is_first_level || is_large
        };
        let mut all = Vec::from_iter(self.closed.iter().chain(&self.open).filter(is_notable).cloned());
        keep_largest(&mut all);
        all
    }
}

fn keep_largest(sums: &mut Vec<PrefixUsage>) {
    sums.sort_by_key(|sum| (Reverse(sum.bytes), sum.prefix.len()));
    sums.truncate(MAX_PREFIXES);
}
