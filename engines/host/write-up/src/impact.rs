//! Derives the share and the number of a service's failed requests from the counts of overlapping minutes.

use std::collections::{BTreeMap, VecDeque};

use qd_core::Timestamp;
use qd_diagnosis::{Detail, Entity, Requests, Window};
use qd_host_model::evidence::ERROR_WINDOW;

/// A service becomes a victim some seconds after its first failures, whose counts must still be known then.
const MAX_RECENT_COUNTS: usize = 32;
/// Fewer failures are counted together with the successes from before them.
const MIN_SERIES: u64 = 5;

/// The requests of one service in about a minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Count {
    from: Timestamp,
    to: Timestamp,
    succeeded: u64,
    failed: u64,
}

/// The latest counts with failures of each service, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RequestHistory(BTreeMap<Entity, VecDeque<Count>>);

impl RequestHistory {
    pub(crate) fn add(&mut self, window: &Window) {
        let mut services = BTreeMap::<&Entity, Count>::new();
        for fact in window.facts.iter().filter(|fact| fact.until.is_none()) {
            let Detail::Serves(Requests { succeeded, failed, .. }) = &fact.detail else {
                continue;
            };
            // Each log of a service is counted at a time of its own.
            let from = fact.since.before(ERROR_WINDOW);
            let total = services.entry(&fact.entity).or_insert(Count {
                from,
                to: fact.since,
                succeeded: 0,
                failed: 0,
            });
            if *failed > 0 && total.failed == 0 {
                (total.from, total.to) = (from, fact.since);
            } else if *failed > 0 {
                (total.from, total.to) = (total.from.min(from), total.to.max(fact.since));
            }
            total.succeeded = total.succeeded.saturating_add(*succeeded);
            total.failed = total.failed.saturating_add(*failed);
        }
        for (entity, count) in services.into_iter().filter(|(_, count)| count.failed > 0) {
            let counts = self.0.entry(entity.clone()).or_default();
            if counts.back().is_none_or(|last| last.to < count.to) {
                counts.push_back(count);
                counts.drain(..counts.len().saturating_sub(MAX_RECENT_COUNTS));
            }
        }
    }

    pub(crate) fn counts(&self, service: &Entity) -> impl Iterator<Item = &Count> {
        self.0.get(service).into_iter().flatten()
    }
}

/// The counts of one service during an outage.
#[derive(Debug, Default)]
pub(crate) struct FailedRequests {
    /// Oldest first. Each has the most failures that it and earlier counts without overlap add up to.
    counts: Vec<(Count, u64)>,
}

impl FailedRequests {
    /// Adds the new counts that were taken after `since`.
    pub(crate) fn extend<'a>(&mut self, counts: impl Iterator<Item = &'a Count>, since: Timestamp) {
        for count in counts.filter(|count| count.to >= since) {
            if self.counts.last().is_some_and(|(last, _)| last.to >= count.to) {
                continue;
            }
            let disjoint = self.counts.iter().rfind(|(earlier, _)| earlier.to <= count.from);
            let sum = count.failed.saturating_add(disjoint.map_or(0, |(_, sum)| *sum));
            let best = sum.max(self.minimum());
            self.counts.push((*count, best));
        }
    }

    /// Returns a lower bound of the failures. Those between two counts, and before the first, are missing.
    pub(crate) fn minimum(&self) -> u64 {
        self.counts.last().map_or(0, |(_, sum)| *sum)
    }

    /// Returns the share that failed up to `end`, in percent. It is 100 only without any success.
    pub(crate) fn percent(&self, end: Timestamp) -> Option<u64> {
        let counts = self.counts.iter().map(|(count, _)| count);
        let during = counts.filter(|count| count.to <= end && count.failed >= MIN_SERIES);
        let (failed, succeeded) = during.fold((0.0, 0.0), |(failed, succeeded), count| {
            (failed + count.failed as f64, succeeded + count.succeeded as f64)
        });
        let highest = if succeeded > 0.0 { 99 } else { 100 };
        (failed > 0.0).then(|| ((100.0 * failed / (failed + succeeded)).round() as u64).clamp(1, highest))
    }
}
