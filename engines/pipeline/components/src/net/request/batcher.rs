//! Batches events into requests.

use std::{
    collections::{HashMap, VecDeque},
    hash::Hash,
};

use qd_pipeline_config::common::BatchSettings;
use qd_pipeline_model::{Delivery, Finalizers};
use tokio::time::Instant;

/// Beyond this many open partitions, the oldest is flushed.
const MAX_OPEN: usize = 10_000;
/// Beyond this many bytes in all open partitions, the oldest is flushed. A single batch may be configured larger.
const MAX_OPEN_BYTES: usize = 64 * 1024 * 1024;

/// The events of one request.
pub(crate) struct Partition<K, E> {
    pub(crate) key: K,
    pub(crate) entries: Vec<E>,
    pub(crate) finalizers: Finalizers,
    /// Their size before compression.
    pub(crate) bytes: usize,
    opened: u64,
    /// The batch whose finalizers were added last.
    seen: u64,
}

/// Collects events by key until a size limit or the timeout is reached.
pub(crate) struct Batcher<K, E> {
    settings: BatchSettings,
    open: HashMap<K, Partition<K, E>>,
    /// The flush deadline of each partition. Entries of partitions that closed earlier are skipped by sequence number.
    deadlines: VecDeque<(Instant, K, u64)>,
    full: VecDeque<Partition<K, E>>,
    /// The keys of partitions that got events for which a sender is waiting.
    awaited: Vec<K>,
    open_bytes: usize,
    finalizers: Finalizers,
    batch: u64,
    opened: u64,
}

impl<K: Clone + Eq + Hash, E> Batcher<K, E> {
    pub(crate) fn new(settings: BatchSettings) -> Batcher<K, E> {
        Batcher {
            settings,
            open: HashMap::new(),
            deadlines: VecDeque::new(),
            full: VecDeque::new(),
            awaited: Vec::new(),
            open_bytes: 0,
            finalizers: Finalizers::none(),
            batch: 0,
            opened: 0,
        }
    }

    /// Sets the finalizers of the events that are added next.
    pub(crate) fn begin(&mut self, finalizers: Finalizers) {
        self.batch += 1;
        self.finalizers = finalizers;
    }

    /// Ends the input batch and releases its finalizers, so that only the added events hold them.
    pub(crate) fn end(&mut self) {
        self.finalizers = Finalizers::none();
    }

    /// Adds an event whose encoded size is `bytes`.
    pub(crate) fn add(&mut self, key: &K, entry: E, bytes: usize) {
        if let Some(part) = self.open.get(key)
            && part.bytes.saturating_add(bytes) > self.settings.max_bytes
        {
            self.close(key);
        }
        if !self.open.contains_key(key) {
            self.opened += 1;
            let part = Partition {
                key: key.clone(),
                entries: Vec::new(),
                finalizers: Finalizers::none(),
                bytes: 0,
                opened: self.opened,
                seen: 0,
            };
            self.open.insert(key.clone(), part);
            self.deadlines
                .push_back((Instant::now() + self.settings.timeout, key.clone(), self.opened));
        }
        if let Some(part) = self.open.get_mut(key) {
            part.entries.push(entry);
            part.bytes = part.bytes.saturating_add(bytes);
            self.open_bytes = self.open_bytes.saturating_add(bytes);
            if part.seen != self.batch {
                part.seen = self.batch;
                part.finalizers.merge(self.finalizers.clone());
                if self.finalizers.is_awaited() {
                    self.awaited.push(key.clone());
                }
            }
            if part.entries.len() >= self.settings.max_events || part.bytes >= self.settings.max_bytes {
                self.close(key);
            }
        }
        // With `max_bytes` configured, one batch may exceed the total limit. Otherwise the limit applies to it too.
        let alone = usize::from(self.settings.max_bytes != usize::MAX);
        while self.open.len() > MAX_OPEN || (self.open_bytes > MAX_OPEN_BYTES && self.open.len() > alone) {
            self.close_oldest();
        }
    }

    fn close(&mut self, key: &K) {
        if let Some(part) = self.open.remove(key) {
            self.open_bytes = self.open_bytes.saturating_sub(part.bytes);
            self.full.push_back(part);
        }
    }

    fn close_oldest(&mut self) {
        while let Some((_, key, opened)) = self.deadlines.pop_front() {
            if self.open.get(&key).is_some_and(|p| p.opened == opened) {
                return self.close(&key);
            }
        }
    }

    /// Returns the deadline of the oldest partition.
    pub(crate) fn deadline(&mut self) -> Option<Instant> {
        while let Some((at, key, opened)) = self.deadlines.front() {
            if self.open.get(key).is_some_and(|p| p.opened == *opened) {
                return Some(*at);
            }
            self.deadlines.pop_front();
        }
        None
    }

    /// Closes the partitions whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) {
        while self.deadline().is_some_and(|at| at <= now) {
            self.close_oldest();
        }
    }

    /// Returns whether events for which a sender is waiting were added since [`Batcher::flush_awaited`].
    pub(crate) fn is_awaited(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Closes the partitions for which a sender is waiting.
    pub(crate) fn flush_awaited(&mut self) {
        for key in std::mem::take(&mut self.awaited) {
            self.close(&key);
        }
    }

    /// Closes all partitions.
    pub(crate) fn flush(&mut self) {
        while !self.open.is_empty() {
            self.close_oldest();
        }
    }

    /// Takes the next closed partition.
    pub(crate) fn pop(&mut self) -> Option<Partition<K, E>> {
        self.full.pop_front()
    }
}

impl<K, E> Drop for Batcher<K, E> {
    /// Reports the remaining events as undelivered.
    fn drop(&mut self) {
        for part in self.open.values().chain(&self.full) {
            part.finalizers.report(Delivery::Errored);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn batcher(max_events: usize, max_bytes: usize) -> Batcher<&'static str, u32> {
        Batcher::new(BatchSettings {
            max_events,
            max_bytes,
            timeout: Duration::from_secs(1),
        })
    }

    fn popped(b: &mut Batcher<&'static str, u32>) -> Vec<(&'static str, Vec<u32>)> {
        std::iter::from_fn(|| b.pop()).map(|p| (p.key, p.entries)).collect()
    }

    #[test]
    fn it_closes_by_events_and_by_bytes_and_never_exceeds_either() {
        let mut b = batcher(2, 10);
        b.begin(Finalizers::none());
        b.add(&"a", 1, 4);
        b.add(&"b", 2, 4);
        b.add(&"a", 3, 4);
        assert_eq!(popped(&mut b), [("a", vec![1, 3])]);
        b.add(&"b", 4, 7);
        assert_eq!(popped(&mut b), [("b", vec![2])]);
        b.add(&"c", 5, 100);
        assert_eq!(popped(&mut b), [("c", vec![5])]);
        b.flush();
        assert_eq!(popped(&mut b), [("b", vec![4])]);
    }

    #[test]
    fn it_closes_by_age_of_the_first_event() {
        let mut b = batcher(100, 100);
        b.begin(Finalizers::none());
        b.add(&"a", 1, 1);
        b.add(&"b", 2, 1);
        let at = b.deadline().unwrap();
        b.expire(at - Duration::from_millis(1));
        assert!(popped(&mut b).is_empty());
        b.expire(at + Duration::from_secs(1));
        assert_eq!(popped(&mut b), [("a", vec![1]), ("b", vec![2])]);
        assert_eq!(b.deadline(), None);
    }

    #[test]
    fn only_partitions_with_a_waiting_sender_close_early() {
        let mut batcher = batcher(100, 100);
        batcher.begin(Finalizers::none());
        batcher.add(&"a", 1, 1);
        batcher.add(&"b", 2, 1);
        assert!(!batcher.is_awaited());
        batcher.begin(Finalizers::one(qd_pipeline_model::Token::new(|_| {}).awaited(true)));
        batcher.add(&"b", 3, 1);
        batcher.flush_awaited();
        assert_eq!(popped(&mut batcher), [("b", vec![2, 3])]);
    }

    #[test]
    fn many_keys_do_not_fill_the_memory() {
        let mut b: Batcher<u32, u32> = Batcher::new(BatchSettings {
            max_events: 100,
            max_bytes: 100,
            timeout: Duration::from_secs(1),
        });
        b.begin(Finalizers::none());
        for i in 0..=u32::try_from(MAX_OPEN).unwrap() {
            b.add(&i, i, 1);
        }
        assert_eq!(b.pop().map(|p| p.key), Some(0));
        assert!(b.pop().is_none());
    }
}
