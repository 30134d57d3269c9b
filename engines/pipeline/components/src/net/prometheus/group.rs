//! Combines Prometheus' samples into metrics.

use std::collections::HashMap;

use chrono::{DateTime, Utc};
use indexmap::IndexMap;
use qd_pipeline_model::{Bucket, Metric, MetricKind, MetricValue, Quantile, TagValue};

use super::{proto::MetricType, type_cache::TypeCache};

/// The memory that one page or request may take. A request names labels once for all their samples, so its size is not a bound.
const MAX_BYTES: usize = 256 << 20;
const ROW_OVERHEAD: usize = 768;
const LABEL_OVERHEAD: usize = 64;

/// One value of one series.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) value: f64,
    /// Milliseconds since the epoch.
    pub(crate) timestamp: Option<i64>,
}

/// The samples of a page or a request, and the declared types of their families.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(super) rows: Vec<Row>,
    /// An estimate of the memory that the rows will take as metrics.
    bytes: usize,
    pub(crate) types: HashMap<String, MetricType>,
}

/// A row's part in a histogram or a summary.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    Sum,
    Count,
    /// A bucket's limit, or a quantile.
    At(f64),
}

#[derive(PartialEq, Eq, Hash)]
struct GroupKey {
    family: String,
    is_histogram: bool,
    labels: Vec<(String, String)>,
    timestamp: Option<i64>,
}

impl Samples {
    /// Adds a row, unless that would exceed the limit on memory.
    pub(crate) fn push(&mut self, row: Row) -> Result<(), String> {
        let labels = row
            .labels
            .iter()
            .map(|(name, value)| LABEL_OVERHEAD + name.len() + value.len());
        self.bytes += ROW_OVERHEAD + row.name.len() + labels.sum::<usize>();
        if self.bytes > MAX_BYTES {
            return Err(format!(
                "the samples would take more than {} MiB of memory",
                MAX_BYTES >> 20
            ));
        }
        self.rows.push(row);
        Ok(())
    }

    /// Declares the rows as counters whose family has no type here, and had a cumulative one in an earlier request.
    ///
    /// The parts of such a histogram are not combined. Prometheus spreads them over its requests, and missing buckets
    /// cannot be detected.
    pub(crate) fn apply_earlier_types(&mut self, earlier: &TypeCache) {
        for Row { name, .. } in &self.rows {
            let family = name.rsplit_once('_').map_or(name.as_str(), |(family, _)| family);
            let is_part = self
                .types
                .get(family)
                .is_some_and(|declared| matches!(declared, MetricType::Histogram | MetricType::Summary));
            if !is_part && !self.types.contains_key(name) && earlier.is_counter(name) {
                self.types.insert(name.clone(), MetricType::Counter);
            }
        }
    }

    /// Returns the metrics. The rows of an incomplete histogram or summary, and rows without a type, become gauges.
    pub(crate) fn into_metrics(mut self, now: DateTime<Utc>) -> Vec<Metric> {
        let metric = |name, labels: Vec<(String, String)>, timestamp: Option<i64>, value| Metric {
            name,
            namespace: None,
            tags: labels
                .into_iter()
                .map(|(name, value)| (name, TagValue::One(value)))
                .collect(),
            timestamp: Some(timestamp.and_then(DateTime::from_timestamp_millis).unwrap_or(now)),
            interval_ms: None,
            kind: MetricKind::Absolute,
            value,
        };
        let rows = std::mem::take(&mut self.rows);
        let single = |row: Row| {
            let value = if self.is_counter(&row.name) {
                MetricValue::Counter { value: row.value }
            } else {
                MetricValue::Gauge { value: row.value }
            };
            metric(row.name, row.labels, row.timestamp, value)
        };
        let mut metrics = Vec::new();
        let mut groups: IndexMap<GroupKey, Vec<(Part, Row)>> = IndexMap::new();
        for row in rows {
            match self.part(&row) {
                Some((key, part)) => groups.entry(key).or_default().push((part, row)),
                None => metrics.push(single(row)),
            }
        }
        for (key, parts) in groups {
            match combine(key.is_histogram, &parts) {
                Some(value) => metrics.push(metric(key.family, key.labels, key.timestamp, value)),
                None => metrics.extend(parts.into_iter().map(|(_, row)| single(row))),
            }
        }
        metrics
    }

    /// OpenMetrics declares a counter without its suffix.
    fn is_counter(&self, name: &str) -> bool {
        let declared = self
            .types
            .get(name)
            .or_else(|| self.types.get(name.strip_suffix("_total")?));
        declared == Some(&MetricType::Counter)
    }

    fn part(&self, row: &Row) -> Option<(GroupKey, Part)> {
        let (family, suffix) = if self.types.contains_key(&row.name) {
            (row.name.as_str(), "")
        } else {
            row.name.rsplit_once('_')?
        };
        let (is_histogram, label, plain_suffix) = match self.types.get(family)? {
            MetricType::Histogram => (true, "le", "bucket"),
            MetricType::Summary => (false, "quantile", ""),
            _ => return None,
        };
        let mut labels = row.labels.clone();
        let part = match suffix {
            "sum" => Part::Sum,
            "count" => Part::Count,
            _ if suffix == plain_suffix => {
                let index = labels.iter().position(|(name, _)| name == label)?;
                Part::At(labels.remove(index).1.parse().ok()?)
            }
            _ => return None,
        };
        labels.sort_unstable();
        let key = GroupKey {
            family: family.to_owned(),
            is_histogram,
            labels,
            timestamp: row.timestamp,
        };
        Some((key, part))
    }
}

fn combine(is_histogram: bool, parts: &[(Part, Row)]) -> Option<MetricValue> {
    let find = |wanted: Part| parts.iter().find(|(part, _)| *part == wanted).map(|(_, row)| row.value);
    let whole = |value: f64| (value >= 0.0 && value.fract() == 0.0).then_some(value as u64);
    let (sum, count) = (find(Part::Sum)?, whole(find(Part::Count)?)?);
    let mut points: Vec<(f64, f64)> = parts
        .iter()
        .filter_map(|(part, row)| match part {
            Part::At(point) => Some((*point, row.value)),
            _ => None,
        })
        .collect();
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    if !is_histogram {
        let quantiles = points.into_iter().map(|(quantile, value)| Quantile { quantile, value });
        return Some(MetricValue::AggregatedSummary {
            quantiles: quantiles.collect(),
            count,
            sum,
        });
    }
    let (mut buckets, mut below) = (Vec::new(), 0);
    for (upper_limit, cumulative) in points.into_iter().filter(|(limit, _)| *limit != f64::INFINITY) {
        let cumulative = whole(cumulative)?;
        buckets.push(Bucket {
            upper_limit,
            count: cumulative.checked_sub(below)?,
        });
        below = cumulative;
    }
    Some(MetricValue::AggregatedHistogram { buckets, count, sum })
}
