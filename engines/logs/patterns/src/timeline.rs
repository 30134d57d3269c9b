//! Counts events over any length of time in a few hundred buckets at most. Recent buckets are the narrowest.

use std::ops::RangeInclusive;

/// A bucket is at most as wide as its age divided by this, or [`MIN_WIDTH_NANOS`].
const AGE_PER_WIDTH: u64 = 8;
const MIN_WIDTH_NANOS: u64 = 100_000_000;
/// Fewer buckets are never merged.
const MIN_BUCKETS: usize = 64;

#[derive(Debug, Clone)]
struct Bucket {
    first: i64,
    last: i64,
    count: u64,
}

/// Event times in nanoseconds. They may arrive in any order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Timeline(Vec<Bucket>);

impl Timeline {
    pub(crate) fn add(&mut self, at: i64, count: u64) {
        if let Some(bucket) = self.0.last_mut()
            && at >= bucket.first
            && at.abs_diff(bucket.first) < MIN_WIDTH_NANOS
        {
            (bucket.last, bucket.count) = (bucket.last.max(at), bucket.count + count);
            return;
        }
        if self.0.len() >= self.0.capacity().max(MIN_BUCKETS) {
            self.compact();
        }
        self.0.push(Bucket {
            first: at,
            last: at,
            count,
        });
    }

    fn compact(&mut self) {
        let end = self.last().unwrap_or_default();
        self.0.sort_unstable_by_key(|bucket| bucket.first);
        self.0.dedup_by(|next, bucket| {
            let last = bucket.last.max(next.last);
            let fits = last.abs_diff(bucket.first) <= (end.abs_diff(last) / AGE_PER_WIDTH).max(MIN_WIDTH_NANOS);
            if fits {
                (bucket.last, bucket.count) = (last, bucket.count + next.count);
            }
            fits
        });
        self.0.reserve_exact(self.0.len() / 2);
    }

    pub(crate) fn first(&self) -> Option<i64> {
        self.0.iter().map(|bucket| bucket.first).min()
    }

    pub(crate) fn last(&self) -> Option<i64> {
        self.0.iter().map(|bucket| bucket.last).max()
    }

    /// Estimates the number of events in a range. The counts of adjacent ranges add up exactly.
    pub(crate) fn count(&self, range: &RangeInclusive<i64>) -> u64 {
        self.count_until(*range.end())
            .saturating_sub(self.count_until(range.start().saturating_sub(1)))
    }

    fn count_until(&self, at: i64) -> u64 {
        let part = |bucket: &Bucket| {
            if bucket.last <= at {
                return bucket.count;
            }
            let share = at.abs_diff(bucket.first) as f64 / bucket.last.abs_diff(bucket.first) as f64;
            1 + ((bucket.count - 1) as f64 * share) as u64
        };
        self.0.iter().filter(|bucket| bucket.first <= at).map(part).sum()
    }
}
