//! Internal metrics and logs of components, compatible with Vector's.
//!
//! A component looks up each [`Counter`], [`Gauge`] or [`Histogram`] once and keeps the handle, so that an increment is
//! one atomic addition. Names and labels are Vector's (`component_received_events_total` with `component_id`,
//! `component_kind`, `component_type`). Each pipeline has one registry, read by `internal_metrics`, `top` and the pane.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use qd_core::Severity;
use tokio::sync::broadcast;

use crate::Value;

/// The counter of events that a receiver did not store because it had their ID already. Vector has no such counter.
pub const DUPLICATE_EVENTS: &str = "component_duplicate_events_total";

/// Names and values of labels, sorted by name.
pub type Labels = BTreeMap<&'static str, String>;

type Name = (&'static str, Labels);

/// A monotonic counter.
#[derive(Debug, Clone, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    /// Increments the counter by `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A floating-point gauge.
#[derive(Debug, Clone, Default)]
pub struct Gauge(Arc<AtomicU64>);

impl Gauge {
    /// Sets the value.
    pub fn set(&self, value: f64) {
        self.0.store(value.to_bits(), Ordering::Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> f64 {
        f64::from_bits(self.0.load(Ordering::Relaxed))
    }
}

/// The upper limits of a histogram's buckets, in seconds: powers of two from 2⁻⁶ to 2⁵, as Vector has them.
pub const BUCKETS: [f64; 12] = [
    0.015625, 0.03125, 0.0625, 0.125, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0,
];

/// Durations in buckets.
#[derive(Debug, Clone, Default)]
pub struct Histogram(Arc<Mutex<HistogramState>>);

/// A snapshot of a histogram.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct HistogramState {
    /// Non-cumulative counts for each of [`BUCKETS`], then one for larger values.
    pub counts: [u64; 13],
    /// The number of observations.
    pub count: u64,
    /// Their sum, in seconds.
    pub sum: f64,
}

impl Histogram {
    /// Adds a duration.
    pub fn record(&self, d: Duration) {
        let s = d.as_secs_f64();
        let i = BUCKETS.iter().position(|b| s <= *b).unwrap_or(BUCKETS.len());
        let mut h = self.0.lock();
        if let Some(c) = h.counts.get_mut(i) {
            *c += 1;
        }
        h.count += 1;
        h.sum += s;
    }

    /// Returns a snapshot.
    pub fn get(&self) -> HistogramState {
        *self.0.lock()
    }
}

/// A snapshot of one metric.
#[derive(Debug, Clone, PartialEq)]
pub enum Reading {
    /// A counter's value.
    Counter(u64),
    /// A gauge's value.
    Gauge(f64),
    /// A histogram's state.
    Histogram(HistogramState),
}

#[derive(Default, Debug)]
struct Registry {
    counters: Mutex<BTreeMap<Name, Counter>>,
    gauges: Mutex<BTreeMap<Name, Gauge>>,
    histograms: Mutex<BTreeMap<Name, Histogram>>,
    active_errors: Mutex<BTreeMap<String, String>>,
}

/// A handle to the pipeline's metric registry that adds its labels to every metric.
#[derive(Debug, Clone, Default)]
pub struct Telemetry {
    registry: Arc<Registry>,
    labels: Labels,
}

impl Telemetry {
    /// Creates an empty registry without labels.
    pub fn new() -> Telemetry {
        Telemetry::default()
    }

    /// The view of one component: `kind` is `source`, `transform` or `sink`, `ty` the name of its type.
    pub fn component(&self, id: &str, kind: &str, ty: &str) -> Telemetry {
        self.with([
            ("component_id", id.to_owned()),
            ("component_kind", kind.to_owned()),
            ("component_type", ty.to_owned()),
        ])
    }

    /// The same registry with more labels.
    pub fn with(&self, labels: impl IntoIterator<Item = (&'static str, String)>) -> Telemetry {
        let mut t = self.clone();
        t.labels.extend(labels);
        t
    }

    /// The counter of this name.
    pub fn counter(&self, name: &'static str) -> Counter {
        let mut m = self.registry.counters.lock();
        m.entry((name, self.labels.clone())).or_default().clone()
    }

    /// The gauge of this name.
    pub fn gauge(&self, name: &'static str) -> Gauge {
        let mut m = self.registry.gauges.lock();
        m.entry((name, self.labels.clone())).or_default().clone()
    }

    /// The histogram of this name.
    pub fn histogram(&self, name: &'static str) -> Histogram {
        let mut m = self.registry.histograms.lock();
        m.entry((name, self.labels.clone())).or_default().clone()
    }

    /// Counts an error: `component_errors_total` by `error_type` and `stage` (`receiving`, `processing`, `sending`).
    pub fn error(&self, error_type: &str, stage: &str) {
        self.with([("error_type", error_type.to_owned()), ("stage", stage.to_owned())])
            .counter("component_errors_total")
            .add(1);
    }

    /// Counts discarded events in `component_discarded_events_total`, labelled by `intentional`.
    pub fn discarded(&self, count: u64, intentional: Intent) {
        let intentional = matches!(intentional, Intent::Intended);
        self.with([("intentional", intentional.to_string())])
            .counter("component_discarded_events_total")
            .add(count);
    }

    /// Counts events that were cut at a length limit, in `component_truncated_events_total` and as errors.
    pub fn truncated(&self, count: u64) {
        self.counter("component_truncated_events_total").add(count);
        self.with([
            ("error_type", "condition_failed".to_owned()),
            ("stage", "receiving".to_owned()),
        ])
        .counter("component_errors_total")
        .add(count);
    }

    /// Sets or clears the error that currently blocks the component, such as a full disk. Does nothing without a
    /// `component_id` label.
    pub fn set_active_error(&self, what: Option<String>) {
        let Some(id) = self.labels.get("component_id") else {
            return;
        };
        let mut all = self.registry.active_errors.lock();
        match what {
            Some(what) => {
                all.insert(id.clone(), what);
            }
            None => {
                all.remove(id);
            }
        }
    }

    /// Returns the errors that currently block components, by component ID.
    pub fn active_errors(&self) -> BTreeMap<String, String> {
        self.registry.active_errors.lock().clone()
    }

    /// Every value, by name and labels.
    pub fn read(&self) -> Vec<(&'static str, Labels, Reading)> {
        let r = &self.registry;
        let mut all = Vec::new();
        for ((n, l), c) in r.counters.lock().iter() {
            all.push((*n, l.clone(), Reading::Counter(c.get())));
        }
        for ((n, l), g) in r.gauges.lock().iter() {
            all.push((*n, l.clone(), Reading::Gauge(g.get())));
        }
        for ((n, l), h) in r.histograms.lock().iter() {
            all.push((*n, l.clone(), Reading::Histogram(h.get())));
        }
        all
    }

    /// Removes the metrics of a removed component.
    pub fn forget(&self, component_id: &str) {
        let of_it = |l: &Labels| l.get("component_id").is_some_and(|id| id == component_id);
        self.registry.counters.lock().retain(|(_, l), _| !of_it(l));
        self.registry.gauges.lock().retain(|(_, l), _| !of_it(l));
        self.registry.histograms.lock().retain(|(_, l), _| !of_it(l));
        self.registry.active_errors.lock().remove(component_id);
    }
}

/// Whether events were discarded on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// A filter, a sample, a full buffer with `drop_newest`.
    Intended,
    /// An error.
    Unintended,
}

/// A log message from a component.
#[derive(Debug, Clone)]
pub struct InternalEvent {
    /// The timestamp.
    pub time: DateTime<Utc>,
    /// The severity.
    pub severity: Severity,
    /// The message.
    pub message: String,
    /// The component ID; empty for the pipeline itself.
    pub component: Arc<str>,
    /// Structured fields.
    pub fields: Vec<(&'static str, Value)>,
}

/// The pipeline's own log, read by `internal_logs` and the pane. A slow subscriber misses the oldest events.
#[derive(Debug, Clone)]
pub struct InternalLog {
    hub: broadcast::Sender<InternalEvent>,
    component: Arc<str>,
}

impl Default for InternalLog {
    fn default() -> Self {
        InternalLog::new()
    }
}

impl InternalLog {
    /// Events buffered for a slow subscriber.
    const CAPACITY: usize = 1024;

    /// Creates a log without subscribers.
    pub fn new() -> InternalLog {
        InternalLog {
            hub: broadcast::Sender::new(Self::CAPACITY),
            component: Arc::from(""),
        }
    }

    /// Returns a handle that attributes events to a component.
    pub fn component(&self, id: &str) -> InternalLog {
        InternalLog {
            hub: self.hub.clone(),
            component: id.into(),
        }
    }

    /// Logs an event, and also sends it to `tracing` with target `qd_pipeline`.
    pub fn emit(&self, severity: Severity, message: impl Into<String>, fields: Vec<(&'static str, Value)>) {
        let message = message.into();
        let component = &*self.component;
        match severity {
            Severity::Trace => tracing::trace!(target: "qd_logs", component, "{message}"),
            Severity::Debug => tracing::debug!(target: "qd_logs", component, "{message}"),
            Severity::Info => tracing::info!(target: "qd_logs", component, "{message}"),
            Severity::Warn => tracing::warn!(target: "qd_logs", component, "{message}"),
            Severity::Error | Severity::Fatal => tracing::error!(target: "qd_logs", component, "{message}"),
        }
        let _no_subscribers = self.hub.send(InternalEvent {
            time: Utc::now(),
            severity,
            message,
            component: self.component.clone(),
            fields,
        });
    }

    /// Subscribes to future events.
    pub fn subscribe(&self) -> broadcast::Receiver<InternalEvent> {
        self.hub.subscribe()
    }
}
