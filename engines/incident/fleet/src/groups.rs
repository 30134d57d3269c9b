//! Adds up the counts and patterns of several hosts.

use std::collections::{BTreeMap, HashMap};

use qd_fleet_collector::protocol::LogGroup;

/// The most bytes of distinct values that are kept. The entries of further groups are only counted.
const MAX_BYTES: usize = 64 << 20;
/// About what a group or a host's count takes besides its text.
const OVERHEAD_BYTES: usize = 64;

/// Entries with the same values or pattern, across hosts.
#[derive(Debug, Clone)]
pub struct Group {
    /// The sum of all hosts.
    pub total: LogGroup,
    /// The count of each host, by its index.
    pub counts: BTreeMap<usize, u64>,
}

/// The groups of a fleet.
#[derive(Debug, Default)]
pub struct GroupCounter {
    groups: HashMap<Vec<String>, Group>,
    bytes: usize,
    omitted: u64,
}

impl GroupCounter {
    /// Adds a group of the host with this index.
    pub fn add(&mut self, host: usize, group: LogGroup) {
        let count = group.count;
        let counts = if let Some(known) = self.groups.get_mut(&group.values) {
            let total = &mut known.total;
            (total.count, total.level) = (total.count.saturating_add(count), total.level.max(group.level));
            (total.first, total.last) = (
                total.first.into_iter().chain(group.first).min(),
                total.last.max(group.last),
            );
            // Only some hosts may know that a word is secret.
            if total.secrets.is_empty() {
                total.secrets = group.secrets;
            }
            &mut known.counts
        } else if self.bytes < MAX_BYTES {
            self.bytes += group.filter.len()
                + group
                    .values
                    .iter()
                    .map(|value| 2 * value.len() + OVERHEAD_BYTES)
                    .sum::<usize>();
            let (key, counts) = (group.values.clone(), BTreeMap::new());
            &mut self.groups.entry(key).or_insert(Group { total: group, counts }).counts
        } else {
            self.omitted = self.omitted.saturating_add(count);
            return;
        };
        self.bytes += OVERHEAD_BYTES;
        let own = counts.entry(host).or_default();
        *own = own.saturating_add(count);
    }

    /// Returns the number of entries that are in no group, because there were too many.
    pub fn omitted(&self) -> u64 {
        self.omitted
    }

    /// Returns the groups, the largest first.
    pub fn sorted(&self) -> Vec<&Group> {
        let mut all = Vec::from_iter(self.groups.values());
        all.sort_by(|a, b| (b.total.count, &a.total.values).cmp(&(a.total.count, &b.total.values)));
        all
    }
}
