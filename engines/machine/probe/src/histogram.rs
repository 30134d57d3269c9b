//! Latency histograms with buckets that double in width.

use std::{collections::BTreeMap, time::Duration};

use qd_core::{Key, Record, Value};

pub(crate) const BUCKETS: usize = 32;
/// The start of a bucket's field name, which ends with its upper bound in microseconds.
const FIELD_PREFIX: &str = "buckets.";

/// Counts of latencies. Bucket N has those below 2^(N+1) microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Histogram(pub(crate) [u64; BUCKETS]);

/// A bucket, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistogramRow {
    /// The exclusive upper bound.
    pub bound: Duration,
    /// The number of latencies.
    pub count: u64,
    /// The length of its bar.
    pub bar: usize,
}

fn bound(bucket: usize) -> Duration {
    Duration::from_micros(2 << bucket)
}

impl Histogram {
    /// Returns the number of latencies.
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the upper bound of the bucket that has this percentile.
    pub fn percentile(&self, percent: u64) -> Option<Duration> {
        let (rank, mut seen) = ((self.count() * percent).div_ceil(100).max(1), 0);
        let reaches_rank = |count: &u64| {
            seen += count;
            seen >= rank
        };
        self.0.iter().position(reaches_rank).map(bound)
    }

    /// Returns the buckets from the first to the last one with a count. The longest bar is `width`.
    pub fn rows(&self, width: usize) -> Vec<HistogramRow> {
        let is_used = |count: &u64| *count > 0;
        let used = self.0.iter().position(is_used).zip(self.0.iter().rposition(is_used));
        let highest = self.0.into_iter().max().unwrap_or_default();
        let row = |bucket: usize| HistogramRow {
            bound: bound(bucket),
            count: self.0[bucket],
            bar: (self.0[bucket] * width as u64).div_ceil(highest) as usize,
        };
        used.into_iter()
            .flat_map(|(first, last)| first..=last)
            .map(row)
            .collect()
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = (Key, Value)> {
        let used = self.rows(0).into_iter().filter(|row| row.count > 0);
        used.map(|row| {
            (
                format!("{FIELD_PREFIX}{}", row.bound.as_micros()).into(),
                row.count.into(),
            )
        })
    }

    /// Adds the buckets of a record of the `block` probe.
    pub fn add(&mut self, record: &Record) {
        for (name, value) in record.fields() {
            let bound = name
                .strip_prefix(FIELD_PREFIX)
                .and_then(|micros| micros.parse::<u64>().ok());
            let bucket = bound.and_then(|micros| self.0.get_mut(micros.checked_ilog2()?.checked_sub(1)? as usize));
            if let (Some(bucket), Value::Uint(count)) = (bucket, value) {
                *bucket += count;
            }
        }
    }
}

/// The sum of the `block` probe's records for each disk. The probe's map bounds the number of disks.
#[derive(Debug, Clone, Default)]
pub struct Histograms(BTreeMap<String, Histogram>);

impl Histograms {
    /// Adds a record. One without a disk is ignored.
    pub fn add(&mut self, record: &Record) {
        if let Some(disk) = record.get("disk") {
            self.0.entry(disk.to_string()).or_default().add(record);
        }
    }

    /// Returns the disks by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Histogram)> {
        self.0.iter().map(|(disk, histogram)| (disk.as_str(), histogram))
    }
}
