//! Turns collected statistics into rows and a chart.

use std::time::Duration;

use qd_core::Timestamp;

use crate::collect::SECOND;
use crate::stats::SEPARATOR;
use crate::summary::Summary;
use crate::{Dimension, Estimate, PATTERN, Stats, StatsQuery, filter_term};

/// The measured values of some entries, in the report's [`Dimension`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Percentiles {
    /// The number of entries that have a value.
    pub count: u64,
    /// The median.
    pub p50: Estimate,
    /// The 95th percentile.
    pub p95: Estimate,
    /// The 99th percentile.
    pub p99: Estimate,
    /// The greatest value.
    pub max: f64,
    /// The sum.
    pub sum: f64,
}

/// The statistics of some entries.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Metrics {
    /// The number of entries.
    pub count: u64,
    /// The number of entries with the level error or fatal. Unknown if none has a level.
    pub errors: Option<u64>,
    /// Entries per second, over the bucket or else the time span of all entries. Unknown without such a span.
    pub rate: Option<f64>,
    /// Absent if no entry has a value.
    pub values: Option<Percentiles>,
    /// Whether some entries may be missing from all of these, because there were too many groups.
    pub is_partial: bool,
}

/// One group of entries.
#[derive(Debug, Clone, PartialEq)]
pub struct ReportRow {
    /// The start of its time bucket.
    pub time: Option<Timestamp>,
    /// The text of each grouping field, which is empty if the entries have none.
    pub keys: Vec<String>,
    /// The statistics.
    pub metrics: Metrics,
}

/// The column by which rows are ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortBy {
    /// The number of entries.
    Count,
    /// The number of errors.
    Errors,
    /// The median.
    P50,
    /// The 95th percentile.
    P95,
    /// The 99th percentile.
    P99,
    /// The greatest value.
    Max,
    /// The sum of the values.
    Sum,
}

impl std::str::FromStr for SortBy {
    type Err = crate::QueryError;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Ok(match name.to_ascii_lowercase().as_str() {
            "count" | "rate" | "share" => Self::Count,
            "errors" => Self::Errors,
            "p50" | "median" => Self::P50,
            "p95" => Self::P95,
            "p99" => Self::P99,
            "max" => Self::Max,
            "sum" | "total" => Self::Sum,
            _ => return Err(crate::QueryError::Column),
        })
    }
}

/// The answer to a [`StatsQuery`].
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The groups, by time and then largest first.
    pub rows: Vec<ReportRow>,
    /// All entries, including those of unlisted groups.
    pub total: Metrics,
    /// The kind of the measured values, if any entry has one.
    pub dimension: Option<Dimension>,
    /// The times of the earliest and the latest entry.
    pub span: Option<(Timestamp, Timestamp)>,
    /// The consecutive time buckets of all entries, as rows without keys.
    pub chart: Vec<ReportRow>,
    /// The width of the chart's buckets.
    pub chart_bucket: Duration,
    /// The number of entries in groups that were too rare to keep.
    pub unlisted: u64,
    /// The number of entries whose value was left out, because it is no quantity or of another dimension.
    pub unmeasured: u64,
    /// The number of entries without a time. The chart lacks them.
    pub untimed: u64,
    /// The entries that stand for other messages.
    pub repeats: qd_logs_view::RepeatCount,
    /// The fields that the query names, and in which no entry has a value.
    pub missing_fields: Vec<String>,
}

impl Report {
    /// The number of rows that [`Report::add_empty_buckets`] adds at most.
    pub const MAX_EMPTY_BUCKETS: u64 = 10_000;

    /// Adds a row for each time bucket without entries between the first and the last. Call it before [`Report::sort`].
    /// Returns false, and adds none, if there are too many, or if unlisted groups may have entries in them.
    pub fn add_empty_buckets(&mut self, query: &StatsQuery) -> bool {
        let Some(width) = query.bucket.and_then(|width| i64::try_from(width.as_nanos()).ok()) else {
            return true;
        };
        let starts = self.rows.iter().filter_map(|row| row.time);
        let Some(empty) = empty_buckets(starts, width).filter(|empty| empty.is_empty() || self.unlisted == 0) else {
            return false;
        };
        let metrics = metrics(&Summary::default(), None, query.bucket.map(|width| width.as_secs_f64()));
        self.rows.extend(empty.into_iter().map(|start| ReportRow {
            time: Some(start),
            keys: vec![String::new(); query.by.len()],
            metrics,
        }));
        self.rows.sort_by_key(|row| row.time);
        true
    }

    /// Orders the rows by a column, greatest first.
    pub fn sort(&mut self, by: SortBy) {
        let key = |row: &ReportRow| match (by, row.metrics.values) {
            (SortBy::Count, _) => row.metrics.count as f64,
            (SortBy::Errors, _) => row.metrics.errors.map_or(f64::NEG_INFINITY, |count| count as f64),
            (_, None) => f64::NEG_INFINITY,
            (SortBy::P50, Some(values)) => values.p50.value,
            (SortBy::P95, Some(values)) => values.p95.value,
            (SortBy::P99, Some(values)) => values.p99.value,
            (SortBy::Max, Some(values)) => values.max,
            (SortBy::Sum, Some(values)) => values.sum,
        };
        self.rows.sort_by(|a, b| key(b).total_cmp(&key(a)));
    }
}

/// Returns the starts of the buckets of `width` nanoseconds that ascending `starts` skip, unless there are more than
/// [`Report::MAX_EMPTY_BUCKETS`].
pub fn empty_buckets(starts: impl Iterator<Item = Timestamp>, width: i64) -> Option<Vec<Timestamp>> {
    let starts = Vec::from_iter(starts);
    let between = |pair: &[Timestamp]| {
        let (first, last) = (pair[0].0, pair[1].0);
        let next = move |start: &i64| start.checked_add(width.max(1));
        std::iter::successors(next(&first), next).take_while(move |start| *start < last)
    };
    let limit = Report::MAX_EMPTY_BUCKETS as usize;
    let empty = Vec::from_iter(starts.windows(2).flat_map(between).map(Timestamp).take(limit + 1));
    (empty.len() <= limit).then_some(empty)
}

fn metrics(summary: &Summary, dimension: Option<Dimension>, seconds: Option<f64>) -> Metrics {
    let values = summary.values.iter().find(|(known, _)| Some(*known) == dimension);
    Metrics {
        count: summary.count,
        errors: (summary.has_levels || summary.count == 0).then_some(summary.errors),
        rate: seconds
            .filter(|seconds| *seconds > 0.0)
            .map(|seconds| summary.count as f64 / seconds),
        is_partial: summary.is_partial,
        values: values.and_then(|(_, values)| {
            let [p50, p95, p99] = values.percentiles([50, 95, 99])?;
            let (count, max, sum) = (values.count(), values.range()?.1, values.sum());
            Some(Percentiles {
                count,
                p50,
                p95,
                p99,
                max,
                sum,
            })
        }),
    }
}

impl Stats {
    /// Returns the report for the query that was collected, with a chart of at most `max_buckets` buckets.
    pub fn report(&self, query: &StatsQuery, max_buckets: usize) -> Report {
        let mut all = self.unlisted.clone();
        self.groups.values().for_each(|group| all.merge(group));
        all.is_partial = false;
        let most_frequent = all
            .values
            .iter()
            .max_by_key(|(dimension, values)| (values.count(), *dimension));
        let dimension = most_frequent.map(|(dimension, _)| *dimension);
        let other_values = all.values.iter().filter(|(known, _)| Some(*known) != dimension);
        // A rate over the span would be too high if many entries are not known to be in it.
        let span = self.span.filter(|_| self.untimed <= all.count / 100);
        let seconds = span.map(|(first, last)| last.abs_diff(first) as f64 / SECOND as f64);
        let mut rows = Vec::from_iter(self.groups.iter().map(|(key, group)| {
            let mut parts = key.split(SEPARATOR).chain(std::iter::repeat(""));
            let time = query.bucket.and_then(|_| parts.next()?.parse().ok()).map(Timestamp);
            let seconds = query.bucket.map_or(seconds, |width| time.map(|_| width.as_secs_f64()));
            ReportRow {
                time,
                keys: parts.take(query.by.len()).map(str::to_owned).collect(),
                metrics: metrics(group, dimension, seconds),
            }
        }));
        if rows.is_empty() && query.by.is_empty() && query.bucket.is_none() {
            let (keys, metrics) = (Vec::new(), metrics(&all, dimension, seconds));
            rows.push(ReportRow {
                time: None,
                keys,
                metrics,
            });
        }
        rows.sort_by(|a, b| (a.time, b.metrics.count, &a.keys).cmp(&(b.time, a.metrics.count, &b.keys)));
        let (width, buckets) = self.timeline.series(max_buckets).unwrap_or_default();
        let chart = buckets.iter().map(|(start, bucket)| ReportRow {
            time: Some(Timestamp(
                start.saturating_sub(query.utc_offset.into()).saturating_mul(SECOND),
            )),
            keys: Vec::new(),
            metrics: metrics(bucket, dimension, Some(width as f64)),
        });
        let named = query.by.iter().chain(&query.value);
        Report {
            rows,
            total: metrics(&all, dimension, seconds),
            dimension,
            span: self.span.map(|(first, last)| (Timestamp(first), Timestamp(last))),
            chart: chart.collect(),
            chart_bucket: Duration::from_secs(width as u64),
            unlisted: self.unlisted.count,
            unmeasured: other_values.fold(self.unmeasured, |sum, (_, values)| sum.saturating_add(values.count())),
            untimed: self.untimed,
            repeats: self.repeats(),
            missing_fields: named
                .filter(|name| all.count > 0 && !self.seen.contains(*name))
                .cloned()
                .collect(),
        }
    }

    /// Returns the filter for the entries of one of the report's rows, if the filter language can express it.
    pub fn filter(&self, query: &StatsQuery, row: &ReportRow) -> Option<String> {
        let fields = query.by.iter().zip(&row.keys).map(|(name, text)| match name.as_str() {
            PATTERN => self.pattern_filters.get(text).cloned(),
            name => filter_term(name, text),
        });
        let time = query.bucket.map(|width| {
            let end = Timestamp(row.time?.0.saturating_add(width.as_nanos() as i64));
            Some(format!("time:>={} time:<{end}", row.time?))
        });
        Some(time.into_iter().chain(fields).collect::<Option<Vec<_>>>()?.join(" "))
    }
}
