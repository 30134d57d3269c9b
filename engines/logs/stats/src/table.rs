//! A report as text cells and JSON, for the commands that print statistics.

use qd_core::{HumanDuration, TimeContext, Timestamp};
use serde_json::{Value, json};

use crate::{Dimension, Estimate, Metrics, PATTERN, Report, ReportRow, StatsQuery};

const COUNT_COLUMNS: [&str; 4] = ["COUNT", "SHARE", "RATE", "ERRORS"];
const VALUE_COLUMNS: [&str; 5] = ["P50", "P95", "P99", "MAX", "SUM"];
/// The metrics in JSON and CSV.
const METRIC_NAMES: [&str; 12] = [
    "count",
    "rate",
    "errors",
    "measured",
    "p50",
    "p95",
    "p99",
    "max",
    "sum",
    "unit",
    "estimated",
    "partial",
];

/// The printed form of a report. The text of keys is as in the log, so it must be escaped for a terminal.
#[derive(Debug, Clone, Copy)]
pub struct ReportTable<'a> {
    query: &'a StatsQuery,
    report: &'a Report,
    now: &'a TimeContext,
}

/// Formats entries per second. A low rate keeps two significant digits.
fn format_rate(rate: f64) -> String {
    let decimals = match rate {
        0.0 => return "0".to_owned(),
        ..0.0001 => return "<0.0001/s".to_owned(),
        ..1.0 => 1 + (-rate.log10()).ceil() as usize,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{rate:.decimals$}/s")
}

/// Formats a share without rounding it to none or all.
fn format_share(count: u64, total: u64) -> String {
    match count as f64 * 100.0 / total as f64 {
        _ if count == 0 => "0%".to_owned(),
        _ if count == total => "100%".to_owned(),
        ..0.1 => "<0.1%".to_owned(),
        share => format!("{:.1}%", share.min(99.9)),
    }
}

impl<'a> ReportTable<'a> {
    /// Prepares the report of a query, with times in the zone of `now`.
    pub fn new(query: &'a StatsQuery, report: &'a Report, now: &'a TimeContext) -> Self {
        Self { query, report, now }
    }

    fn field_names(&self) -> impl Iterator<Item = &str> {
        self.query
            .by
            .iter()
            .map(|name| if name == PATTERN { "pattern" } else { name })
    }

    fn time(&self, time: Timestamp) -> String {
        let has_fraction = self.query.bucket.is_some_and(|width| width.subsec_nanos() > 0);
        format!(
            "{:.*}",
            if has_fraction { 23 } else { 19 },
            time.date_time(&self.now.zone)
        )
    }

    /// Returns the titles of [`ReportTable::metric_cells`].
    pub fn metric_header(&self) -> Vec<String> {
        let values = self.report.dimension.map(|_| VALUE_COLUMNS).into_iter().flatten();
        COUNT_COLUMNS.into_iter().chain(values).map(str::to_owned).collect()
    }

    /// Returns the cells of some metrics. An estimate starts with `~`, and an unknown value is `-`.
    pub fn metric_cells(&self, metrics: &Metrics) -> Vec<String> {
        let mark = |text: String, is_exact: bool| {
            if is_exact && !metrics.is_partial {
                text
            } else {
                format!("~{text}")
            }
        };
        let mut cells = vec![
            mark(metrics.count.to_string(), true),
            mark(format_share(metrics.count, self.report.total.count), true),
            metrics
                .rate
                .map_or_else(|| "-".to_owned(), |rate| mark(format_rate(rate), true)),
            metrics
                .errors
                .map_or_else(|| "-".to_owned(), |count| mark(count.to_string(), true)),
        ];
        match (self.report.dimension, metrics.values) {
            (Some(dimension), Some(values)) => {
                let exact = |value| Estimate { value, is_exact: true };
                let all = [values.p50, values.p95, values.p99, exact(values.max), exact(values.sum)];
                cells.extend(all.map(|it| mark(dimension.format(it.value), it.is_exact)));
            }
            (Some(_), None) => cells.extend(VALUE_COLUMNS.map(|_| "-".to_owned())),
            (None, _) => {}
        }
        cells
    }

    /// Returns the titles of [`ReportTable::cells`].
    pub fn header(&self) -> Vec<String> {
        let time = self.query.bucket.map(|_| "TIME".to_owned());
        time.into_iter()
            .chain(self.metric_header())
            .chain(self.field_names().map(str::to_uppercase))
            .collect()
    }

    /// Returns the columns that have numbers.
    pub fn numeric_columns(&self) -> std::ops::Range<usize> {
        let start = usize::from(self.query.bucket.is_some());
        start..start + self.metric_header().len()
    }

    /// Returns a row's cells. The keys come last, since a statement or a pattern may be long.
    pub fn cells(&self, row: &ReportRow) -> Vec<String> {
        let time = self
            .query
            .bucket
            .map(|_| row.time.map_or_else(|| "(none)".to_owned(), |time| self.time(time)));
        let keys = row.keys.iter().map(|key| {
            if key.is_empty() && row.metrics.count > 0 {
                "(none)".to_owned()
            } else {
                key.clone()
            }
        });
        time.into_iter()
            .chain(self.metric_cells(&row.metrics))
            .chain(keys)
            .collect()
    }

    /// Returns the names of [`ReportTable::values`]. A field that is named like a metric gets the prefix `by_`.
    pub fn names(&self) -> Vec<String> {
        let time = self.query.bucket.map(|_| "time");
        let fields = self.field_names().map(|name| {
            let prefix = if METRIC_NAMES.contains(&name) || Some(name) == time {
                "by_"
            } else {
                ""
            };
            format!("{prefix}{name}")
        });
        time.map(str::to_owned)
            .into_iter()
            .chain(fields)
            .chain(METRIC_NAMES.map(str::to_owned))
            .collect()
    }

    /// Returns a row's unrounded values, for CSV. Durations are in seconds, and rates per second.
    pub fn values(&self, row: &ReportRow) -> Vec<Value> {
        let (metrics, values) = (&row.metrics, row.metrics.values);
        let time = self.query.bucket.map(|_| json!(row.time.map(|time| time.to_string())));
        let keys = row
            .keys
            .iter()
            .map(|key| json!(Some(key).filter(|key| !key.is_empty())));
        let numbers: [Value; METRIC_NAMES.len()] = [
            json!(metrics.count),
            json!(metrics.rate),
            json!(metrics.errors),
            json!(values.map_or(0, |it| it.count)),
            json!(values.map(|it| it.p50.value)),
            json!(values.map(|it| it.p95.value)),
            json!(values.map(|it| it.p99.value)),
            json!(values.map(|it| it.max)),
            json!(values.map(|it| it.sum)),
            json!(self.report.dimension.filter(|it| *it != Dimension::Number)),
            json!(metrics.is_partial || values.is_some_and(|it| !it.p50.is_exact)),
            json!(metrics.is_partial),
        ];
        time.into_iter().chain(keys).chain(numbers).collect()
    }

    /// Returns a row as a JSON object.
    pub fn json(&self, row: &ReportRow) -> Value {
        Value::Object(self.names().into_iter().zip(self.values(row)).collect())
    }

    /// Returns the lines under a text table: what was counted and measured, and what `~` means if `rows` have one.
    pub fn caption(&self, rows: &[ReportRow]) -> String {
        let (total, name) = (&self.report.total, self.query.value_name());
        let mut text = format!("{} {}", total.count, if total.count == 1 { "entry" } else { "entries" });
        if let Some((first, last)) = self.report.span {
            text += &format!(
                " from {} to {} ({})",
                self.time(first),
                self.time(last),
                HumanDuration(last.since(first))
            );
        }
        text += &match total.values {
            None if total.count == 0 => String::new(),
            None => format!(".\nNone has a number in {name}; --value FIELD measures another field"),
            Some(values) if values.count < total.count => {
                format!(".\nPercentiles are of {name}, in {} of them", values.count)
            }
            Some(_) => format!(".\nPercentiles are of {name}"),
        };
        if self.report.dimension == Some(Dimension::Number) && self.query.value.is_none() {
            text += "; its unit is unknown";
        }
        if rows.iter().any(|row| row.metrics.is_partial) {
            text += ". A row with ~ before its count may lack some entries";
        } else if rows
            .iter()
            .any(|row| row.metrics.values.is_some_and(|it| !it.p50.is_exact))
        {
            text += ". ~ marks an estimate, within 0.4 %";
        }
        text + ".\n"
    }

    /// Returns warnings about values that were left out of the percentiles.
    pub fn warning(&self) -> Option<String> {
        let expected = match self.report.dimension {
            Some(Dimension::Seconds) => "a duration with a known unit",
            Some(Dimension::Bytes) => "a size",
            _ => "a plain number",
        };
        let (count, name) = (self.report.unmeasured, self.query.value_name());
        let unmeasured = (count > 0)
            .then(|| format!("{name} is not {expected} in {count} of the entries, which the percentiles leave out"));
        let messages = unmeasured.into_iter().chain(self.report.repeats.notice());
        messages.reduce(|first, second| format!("{first}; {second}"))
    }

    /// Returns the message for groups that were dropped. The result is then incomplete.
    pub fn omission(&self) -> Option<String> {
        let count = self.report.unlisted;
        (count > 0).then(|| format!("too many groups: {count} entries of the rarest are not listed; add a filter"))
    }
}
