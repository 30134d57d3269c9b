//! The transforms, with Vector's keys, defaults and behaviour.

pub mod aggregate;
pub mod dedupe;
pub mod exclusive_route;
pub mod filter;
pub mod log_to_metric;
pub mod reduce;
pub mod remap;
pub mod route;
pub mod sample;
pub mod throttle;

use std::time::{Duration, Instant};

use qd_pipeline_config::Node;
use qd_pipeline_model::{
    Batch, BuildError, Catalog, Context, Entry, EventKind, Finalizers, InternalLog, LogBatch, LogEvent, LogThrottle,
    MetricBatch, Rows, Value,
};
use vrl::path::{OwnedSegment, OwnedTargetPath, OwnedValuePath, PathPrefix, parse_target_path};

use crate::{Condition, compile_condition};

/// The port for events that match no route.
pub(crate) const UNMATCHED: &str = "_unmatched";

/// All transforms of this crate.
pub fn catalog() -> Catalog {
    Catalog {
        transforms: vec![
            Entry::transform::<aggregate::AggregateConfig>("aggregate", "Aggregates metrics over an interval."),
            Entry::transform::<dedupe::DedupeConfig>("dedupe", "Drops duplicates of recent events."),
            Entry::transform::<exclusive_route::ExclusiveRouteConfig>(
                "exclusive_route",
                "Sends each event to the first matching route.",
            ),
            Entry::transform::<filter::FilterConfig>("filter", "Keeps events that match a condition."),
            Entry::transform::<log_to_metric::LogToMetricConfig>("log_to_metric", "Converts log events to metrics."),
            Entry::transform::<reduce::ReduceConfig>("reduce", "Merges related log events into one."),
            Entry::transform::<remap::RemapConfig>("remap", "Modifies events with a VRL program."),
            Entry::transform::<route::RouteConfig>("route", "Sends each event to every matching route."),
            Entry::transform::<sample::SampleConfig>("sample", "Keeps a sample of the events."),
            Entry::transform::<throttle::ThrottleConfig>("throttle", "Limits the rate of events."),
        ],
        ..Catalog::default()
    }
}

/// Compiles the condition at `key`, and adds the key to any error.
pub(crate) fn condition(node: &Node, key: &str, cx: &Context) -> Result<Condition, BuildError> {
    compile_condition(node, &cx.globals).map_err(|mut e| {
        e.path.splice(0..0, key.split('.').map(str::to_owned));
        e
    })
}

/// Reads a path as Vector's configuration has it: `a.b`, `.a.b`, `%a.b`.
pub(crate) fn target_path(text: &str, key: &str) -> Result<OwnedTargetPath, BuildError> {
    parse_target_path(text).map_err(|_| BuildError::at(key, format!("invalid field path `{text}`")))
}

/// Returns a field of event `i`, without building the whole event where possible.
pub(crate) fn value_at(batch: &LogBatch, i: usize, path: &OwnedTargetPath) -> Option<Value> {
    match (&batch.rows, path.prefix) {
        (Rows::Events(e), PathPrefix::Event) => e.get(i)?.value.get(&path.path).cloned(),
        (Rows::Events(e), PathPrefix::Metadata) => e.get(i)?.metadata.value()?.get(&path.path).cloned(),
        (_, PathPrefix::Metadata) => None,
        (Rows::Docs(d), PathPrefix::Event) => match path.path.segments.as_slice() {
            [OwnedSegment::Field(f)] => d.field(i, f),
            [OwnedSegment::Field(f), rest @ ..] => d
                .field(i, f)?
                .get(&OwnedValuePath {
                    segments: rest.to_vec(),
                })
                .cloned(),
            _ => d.value(i).get(&path.path).cloned(),
        },
        (Rows::Lines(l), PathPrefix::Event) => l.value(i).get(&path.path).cloned(),
    }
}

/// Keeps the events of a batch whose flag is set.
pub(crate) fn keep(mut batch: Batch, flags: &[bool]) -> Batch {
    if flags.iter().all(|f| *f) {
        return batch;
    }
    let flag = |i: usize| flags.get(i).copied().unwrap_or_default();
    match &mut batch {
        Batch::Logs(b) => b.retain(flag),
        Batch::Metrics(b) => {
            let mut i = 0..;
            b.metrics.retain(|_| i.next().is_some_and(flag));
        }
    }
    batch
}

pub(crate) fn events(events: Vec<LogEvent>, kind: EventKind, finalizers: Finalizers) -> Batch {
    Batch::Logs(LogBatch {
        rows: Rows::Events(events),
        kind,
        finalizers,
    })
}

pub(crate) fn metrics(metrics: Vec<qd_pipeline_model::Metric>, finalizers: Finalizers) -> Batch {
    Batch::Metrics(MetricBatch { metrics, finalizers })
}

/// Logs at most one message every ten seconds, with a count of those suppressed.
#[derive(Debug)]
pub(crate) struct RateLimitedLog {
    log: InternalLog,
    throttle: LogThrottle,
}

impl RateLimitedLog {
    pub(crate) fn new(log: InternalLog) -> RateLimitedLog {
        RateLimitedLog {
            log,
            throttle: LogThrottle::default(),
        }
    }

    pub(crate) fn error(&mut self, message: impl FnOnce() -> String) {
        self.emit(qd_core::Severity::Error, message);
    }

    pub(crate) fn warn(&mut self, message: impl FnOnce() -> String) {
        self.emit(qd_core::Severity::Warn, message);
    }

    fn emit(&mut self, severity: qd_core::Severity, message: impl FnOnce() -> String) {
        if let Some(text) = self.throttle.admit("", Instant::now(), message) {
            self.log.emit(severity, text, Vec::new());
        }
    }
}

pub(crate) fn yes() -> bool {
    true
}

/// A duration in whole milliseconds, for serde.
pub(crate) fn millis<'de, D: serde::Deserializer<'de>>(d: D) -> Result<Duration, D::Error> {
    <u64 as serde::Deserialize>::deserialize(d).map(Duration::from_millis)
}

pub(crate) fn some_millis<'de, D: serde::Deserializer<'de>>(d: D) -> Result<Option<Duration>, D::Error> {
    Ok(<Option<u64> as serde::Deserialize>::deserialize(d)?.map(Duration::from_millis))
}

#[cfg(test)]
mod tests;
