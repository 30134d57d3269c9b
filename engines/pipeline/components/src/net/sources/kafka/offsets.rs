//! Decides which offsets may be committed: those up to which every event has been delivered.

use std::collections::{HashMap, VecDeque};

use krafka::consumer::TopicPartition;

/// The progress of one assigned partition.
struct Progress {
    /// Everything before this offset has been delivered.
    delivered: i64,
    committed: Option<i64>,
    /// The batches that follow, in order: their ID, the offset after them, and whether they have been delivered.
    pending: VecDeque<(u64, i64, bool)>,
    /// A batch was not delivered, so `delivered` stays where it is.
    is_held: bool,
}

#[derive(Default)]
pub(super) struct Offsets {
    partitions: HashMap<TopicPartition, Progress>,
    next_batch: u64,
}

impl Offsets {
    /// Tracks a partition from `offset` on, unless it is tracked already.
    ///
    /// That offset is committed too. Otherwise a group that starts at the end would skip what arrives during a stop.
    pub(super) fn start_at(&mut self, partition: &TopicPartition, offset: i64) {
        self.partitions.entry(partition.clone()).or_insert_with(|| Progress {
            delivered: offset,
            committed: None,
            pending: VecDeque::new(),
            is_held: false,
        });
    }

    /// Records that the offsets `first..end` were read, and returns the batch's ID.
    pub(super) fn read(&mut self, partition: &TopicPartition, first: i64, end: i64) -> u64 {
        self.next_batch += 1;
        self.start_at(partition, first);
        if let Some(progress) = self.partitions.get_mut(partition).filter(|progress| !progress.is_held) {
            progress.pending.push_back((self.next_batch, end, false));
        }
        self.next_batch
    }

    /// Records the outcome of a batch. One from an earlier assignment of the partition is ignored.
    pub(super) fn finish(&mut self, partition: &TopicPartition, batch: u64, is_delivered: bool) {
        let Some(progress) = self.partitions.get_mut(partition) else {
            return;
        };
        let Ok(index) = progress.pending.binary_search_by_key(&batch, |entry| entry.0) else {
            return;
        };
        if !is_delivered {
            progress.pending.truncate(index);
            progress.is_held = true;
        } else if let Some(entry) = progress.pending.get_mut(index) {
            entry.2 = true;
        }
        while let Some((_, end, _)) = progress.pending.pop_front_if(|entry| entry.2) {
            progress.delivered = end;
        }
    }

    /// Whether any of the partitions that `is_wanted` selects has batches in flight.
    pub(super) fn has_pending(&self, is_wanted: impl Fn(&TopicPartition) -> bool) -> bool {
        self.partitions
            .iter()
            .any(|(partition, progress)| !progress.pending.is_empty() && is_wanted(partition))
    }

    pub(super) fn uncommitted(&self) -> Vec<(TopicPartition, i64)> {
        let changed = self
            .partitions
            .iter()
            .filter(|(_, progress)| progress.committed != Some(progress.delivered));
        changed
            .map(|(partition, progress)| (partition.clone(), progress.delivered))
            .collect()
    }

    pub(super) fn committed(&mut self, partition: &TopicPartition, offset: i64) {
        if let Some(progress) = self.partitions.get_mut(partition) {
            progress.committed = Some(offset);
        }
    }

    /// Forgets partitions that are no longer assigned.
    pub(super) fn remove(&mut self, partitions: &[TopicPartition]) {
        self.partitions.retain(|partition, _| !partitions.contains(partition));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_never_passes_a_batch_that_was_not_delivered() {
        let (partition, mut offsets) = (TopicPartition::new("t", 0), Offsets::default());
        let next = |offsets: &Offsets| offsets.uncommitted().first().map(|entry| entry.1);
        let [a, b, c, d] = [10, 20, 30, 40].map(|first| offsets.read(&partition, first, first + 10));
        offsets.finish(&partition, b, true);
        assert_eq!(next(&offsets), Some(10));
        offsets.finish(&partition, c, false);
        offsets.finish(&partition, d, true);
        offsets.finish(&partition, a, true);
        let later = offsets.read(&partition, 50, 60);
        offsets.finish(&partition, later, true);
        assert_eq!(next(&offsets), Some(30));
        assert!(!offsets.has_pending(|_| true));
        offsets.committed(&partition, 30);
        assert_eq!(next(&offsets), None);
    }

    #[test]
    fn a_batch_of_an_earlier_assignment_is_ignored() {
        let (partition, mut offsets) = (TopicPartition::new("t", 0), Offsets::default());
        let old = offsets.read(&partition, 0, 10);
        offsets.remove(std::slice::from_ref(&partition));
        offsets.read(&partition, 0, 10);
        offsets.finish(&partition, old, true);
        assert_eq!(offsets.uncommitted(), [(partition, 0)]);
    }
}
