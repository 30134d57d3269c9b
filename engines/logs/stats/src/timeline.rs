//! Summaries by time, in round buckets that widen with the time span.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::summary::{Sample, Summary};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// The widths in seconds. Each divides the next, so buckets can be joined.
const WIDTHS: [i64; 18] = [
    1,
    5,
    10,
    30,
    60,
    300,
    600,
    1800,
    HOUR,
    3 * HOUR,
    6 * HOUR,
    12 * HOUR,
    DAY,
    7 * DAY,
    28 * DAY,
    364 * DAY,
    3640 * DAY,
    36400 * DAY,
];
/// Further round widths for reports.
const SHOWN_WIDTHS: [i64; 7] = [2, 15, 120, 900, 2 * HOUR, 2 * DAY, 14 * DAY];
const MAX_BUCKETS: i64 = 240;
/// The number of distinct values that a bucket counts exactly.
const MAX_EXACT_VALUES: usize = 1000;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Timeline {
    /// The index into [`WIDTHS`].
    step: usize,
    /// By their starts, in local seconds.
    #[serde(with = "crate::stats::pairs")]
    buckets: BTreeMap<i64, Summary>,
}

fn floor(second: i64, width: i64) -> i64 {
    second.saturating_sub(second.rem_euclid(width))
}

fn merge_into(to: &mut BTreeMap<i64, Summary>, from: &BTreeMap<i64, Summary>, width: i64) {
    for (start, summary) in from {
        let bucket = to.entry(floor(*start, width)).or_default();
        bucket.merge(summary);
        bucket.round_above(MAX_EXACT_VALUES);
    }
}

impl Timeline {
    fn width(&self) -> i64 {
        WIDTHS[self.step.min(WIDTHS.len() - 1)]
    }

    /// Returns the number of buckets of a width from the first to the last.
    fn count(&self, width: i64) -> i64 {
        let ends = self.buckets.keys().next().zip(self.buckets.keys().next_back());
        ends.map_or(0, |(first, last)| {
            last.div_euclid(width)
                .saturating_sub(first.div_euclid(width))
                .saturating_add(1)
        })
    }

    #[inline]
    pub(crate) fn add(&mut self, second: i64, sample: Sample) {
        let (width, known) = (self.width(), self.buckets.len());
        let bucket = match self.buckets.last_entry() {
            Some(last) if (0..width).contains(&(second - last.key())) => last.into_mut(),
            _ => self.buckets.entry(floor(second, width)).or_default(),
        };
        bucket.add(sample);
        if bucket.count % (4 * MAX_EXACT_VALUES as u64) < sample.count {
            bucket.round_above(MAX_EXACT_VALUES);
        }
        if self.buckets.len() > known {
            self.widen(0);
        }
    }

    /// Widens the buckets to at least this step, and until they are few enough.
    fn widen(&mut self, least: usize) {
        let step = (self.step.max(least)..WIDTHS.len()).find(|step| self.count(WIDTHS[*step]) <= MAX_BUCKETS);
        if let Some(step) = step.filter(|step| *step != self.step) {
            let narrow = std::mem::take(&mut self.buckets);
            merge_into(&mut self.buckets, &narrow, WIDTHS[step]);
            self.step = step;
        }
    }

    pub(crate) fn merge(&mut self, other: &Timeline) {
        let width = self.width();
        merge_into(&mut self.buckets, &other.buckets, width);
        self.widen(other.step);
    }

    /// Returns the least round width that gives at most `limit` buckets, and all of those, including the empty ones.
    pub(crate) fn series(&self, limit: usize) -> Option<(i64, Vec<(i64, Summary)>)> {
        let fits =
            |width: &i64| width % self.width() == 0 && self.count(*width) as usize <= limit.min(MAX_BUCKETS as usize);
        let (width, mut buckets) = (
            WIDTHS.into_iter().chain(SHOWN_WIDTHS).filter(fits).min()?,
            BTreeMap::new(),
        );
        merge_into(&mut buckets, &self.buckets, width);
        let first = *buckets.keys().next()?;
        let starts = (0..self.count(width)).map(|n| first.saturating_add(n * width));
        Some((
            width,
            starts
                .map(|start| (start, buckets.remove(&start).unwrap_or_default()))
                .collect(),
        ))
    }
}
