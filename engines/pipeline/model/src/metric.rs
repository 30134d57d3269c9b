//! Metrics, in Vector's model: a series (name, namespace, tags) and one value of it.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};

use crate::Finalizers;

/// The value of a tag. Most tags have one; `Many` keeps the order and the bare tags of sources that repeat names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TagValue {
    /// A name without a value.
    Bare,
    /// One value.
    One(String),
    /// Several values of one name; `None` is a bare one.
    Many(Vec<Option<String>>),
}

/// Tags by name.
pub type Tags = BTreeMap<String, TagValue>;

/// Whether a value replaces the one before it or adds to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MetricKind {
    /// A change since the previous value.
    Incremental,
    /// The current value.
    Absolute,
}

/// The aggregation intended for a distribution's samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Statistic {
    /// As counts in buckets.
    Histogram,
    /// As quantiles.
    Summary,
}

/// A value seen `rate` times.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    /// The value.
    pub value: f64,
    /// The number of observations.
    pub rate: u32,
}

/// A histogram bucket. Its count is not cumulative.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Bucket {
    /// The inclusive upper bound.
    pub upper_limit: f64,
    /// The number of values in the bucket.
    pub count: u64,
}

/// A quantile of a summary.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Quantile {
    /// The quantile, 0 to 1.
    pub quantile: f64,
    /// Its value.
    pub value: f64,
}

/// A metric's value.
#[derive(Debug, Clone, PartialEq)]
pub enum MetricValue {
    /// A monotonic count.
    Counter {
        /// The count or the increment.
        value: f64,
    },
    /// A value that can rise and fall.
    Gauge {
        /// The reading or the change.
        value: f64,
    },
    /// A set of distinct strings.
    Set {
        /// The strings.
        values: BTreeSet<String>,
    },
    /// Raw samples.
    Distribution {
        /// The samples.
        samples: Vec<Sample>,
        /// The intended aggregation.
        statistic: Statistic,
    },
    /// Counts in buckets.
    AggregatedHistogram {
        /// The buckets, by rising limit.
        buckets: Vec<Bucket>,
        /// The number of values.
        count: u64,
        /// Their sum.
        sum: f64,
    },
    /// Quantiles.
    AggregatedSummary {
        /// The quantiles.
        quantiles: Vec<Quantile>,
        /// The number of values.
        count: u64,
        /// Their sum.
        sum: f64,
    },
}

/// One value of a series.
#[derive(Debug, Clone, PartialEq)]
pub struct Metric {
    /// The name without the namespace.
    pub name: String,
    /// The namespace, written before the name with `_`.
    pub namespace: Option<String>,
    /// The tags.
    pub tags: Tags,
    /// The time of the measurement.
    pub timestamp: Option<DateTime<Utc>>,
    /// The measurement interval in milliseconds.
    pub interval_ms: Option<u32>,
    /// Absolute or incremental.
    pub kind: MetricKind,
    /// The value.
    pub value: MetricValue,
}

/// A batch of metrics.
#[derive(Debug, Clone, Default)]
pub struct MetricBatch {
    /// The metrics.
    pub metrics: Vec<Metric>,
    /// The acknowledgement tokens.
    pub finalizers: Finalizers,
}
