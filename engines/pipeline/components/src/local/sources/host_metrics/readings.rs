//! The metrics of one scrape, and functions to read the kernel's tables.

use std::path::Path;

use chrono::{DateTime, Utc};
use qd_pipeline_model::{Metric, MetricKind, MetricValue, TagValue};

/// The error is a message for the user.
pub(super) type Outcome<T = ()> = Result<T, String>;

pub(super) struct Readings {
    pub(super) metrics: Vec<Metric>,
    pub(super) problems: Vec<String>,
    /// The tag `collector` of the next metrics.
    pub(super) collector: String,
    namespace: Option<String>,
    host: String,
    time: DateTime<Utc>,
}

impl Readings {
    pub(super) fn new(namespace: &str, host: &str) -> Readings {
        Readings {
            metrics: Vec::new(),
            problems: Vec::new(),
            collector: String::new(),
            namespace: (!namespace.is_empty()).then(|| namespace.to_owned()),
            host: host.to_owned(),
            time: Utc::now(),
        }
    }

    /// Adds a counter, if this kernel provides the value.
    pub(super) fn counter(&mut self, name: &str, value: Option<f64>, tags: &[(&str, &str)]) {
        self.add(name, value.map(|value| MetricValue::Counter { value }), tags);
    }

    /// Adds a gauge, if this kernel provides the value.
    pub(super) fn gauge(&mut self, name: &str, value: Option<f64>, tags: &[(&str, &str)]) {
        self.add(name, value.map(|value| MetricValue::Gauge { value }), tags);
    }

    fn add(&mut self, name: &str, value: Option<MetricValue>, tags: &[(&str, &str)]) {
        let Some(value) = value else { return };
        let common = [("collector", self.collector.as_str()), ("host", self.host.as_str())];
        let tags = tags
            .iter()
            .chain(&common)
            .map(|&(name, value)| (name.to_owned(), TagValue::One(value.to_owned())));
        self.metrics.push(Metric {
            name: name.to_owned(),
            namespace: self.namespace.clone(),
            tags: tags.collect(),
            timestamp: Some(self.time),
            interval_ms: None,
            kind: MetricKind::Absolute,
            value,
        });
    }
}

pub(super) fn read_text(path: &Path) -> Outcome<String> {
    let bytes = std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns word `index` of a text as a number.
pub(super) fn column(text: &str, index: usize) -> Option<f64> {
    text.split_whitespace().nth(index)?.parse().ok()
}

/// Returns the number on the line that begins with the word `key`.
pub(super) fn lookup(table: &str, key: &str) -> Option<f64> {
    column(
        table.lines().find(|line| line.split_whitespace().next() == Some(key))?,
        1,
    )
}

/// Converts the kernel's clock ticks to seconds.
pub(super) fn seconds(ticks: f64) -> f64 {
    ticks / rustix::param::clock_ticks_per_second() as f64
}

pub(super) fn page_bytes(pages: f64) -> f64 {
    pages * rustix::param::page_size() as f64
}
