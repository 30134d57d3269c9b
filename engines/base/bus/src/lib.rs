//! The session's record bus. A pane publishes through its [`Outlet`]. Each record goes to the recorder, the [`alert`]
//! rules, and the channel with the pane's name, which [`pipe`]s and log pipelines read. Pipes reach engines through
//! [`inlet::Inlet`]. Publishing never blocks: every reader has a bounded queue that counts what it drops.

pub mod alert;
mod discovery;
mod engines;
pub mod pipe;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use qd_core::inlet;
use qd_core::{
    Clock, Filter, Handle, Hub, Mono, Overflow, Record, RecordBuilder, Severity, SourceId, TimeContext, Wake,
};
use qd_recorder::Recorder;

use crate::alert::Alert;
pub use crate::engines::{EngineDescription, register_engines, schema};
pub use crate::source::admits_source;

/// Capacity of each reader's queue, in records.
const QUEUE_CAPACITY: usize = 10_000;

/// A log may have lines that look like changes, at any rate.
const MAX_SERVICE_EVENTS: usize = 16;

/// The source name of the session's own records: notes, alerts and pane events.
pub const SESSION: &str = "session";

/// The settings of a pipe or an alert, by name.
pub type Settings = BTreeMap<String, String>;

/// Returns the channel for a name, the same one on every call.
pub type Channels = Box<dyn Fn(&str) -> Hub<Record> + Send + Sync>;

/// An invalid pipe or alert setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{setting}`: {why}")]
pub struct RuleError {
    /// The invalid or missing setting.
    pub setting: &'static str,
    /// The reason. For a filter, it includes the text with a caret under the error.
    pub why: String,
}

fn invalid(setting: &'static str, why: impl ToString) -> RuleError {
    RuleError {
        setting,
        why: why.to_string(),
    }
}

/// Compiles a filter for the records of any source. Since those may have any field, only a probable mistake is refused,
/// such as `levl:error`. The term `levl:*` confirms that such a field is meant.
pub fn compile_filter(text: &str, now: &TimeContext) -> Result<Filter, Vec<qd_core::filter::Diagnostic>> {
    let filter = Filter::checked(text, &schema(), now)?;
    let mut errors = Vec::new();
    for mut warning in filter.warnings().iter().cloned() {
        if !warning.suggestions.is_empty() {
            let presence = format!("{}:*", text.get(warning.span.range()).unwrap_or_default());
            if text.contains(&presence) {
                continue;
            }
            warning.message = format!("{} (add {presence} if records have it)", warning.message);
        }
        warning.level = qd_core::filter::Level::Error;
        errors.push(warning);
    }
    if errors.is_empty() { Ok(filter) } else { Err(errors) }
}

/// Parses a filter setting. A missing one matches everything.
pub fn filter(settings: &Settings, name: &'static str, now: &TimeContext) -> Result<Filter, RuleError> {
    let text = settings.get(name).map_or("", String::as_str);
    let made = compile_filter(text, now);
    made.map_err(|all| invalid(name, all.iter().map(|d| d.render(text)).collect::<Vec<_>>().join("\n")))
}

fn is_service_event(record: &Record) -> bool {
    let is_listed =
        matches!(record.get("event"), Some(qd_core::Value::Str(event)) if matches!(&**event, "change" | "recovery"));
    is_listed && record.get("service").is_some()
}

/// The bus of one session.
pub struct Bus {
    clock: Arc<dyn Clock>,
    channels: Channels,
    wake: Wake,
    recorder: RwLock<Option<Arc<Recorder>>>,
    alerts: Mutex<Vec<Alert>>,
    inlets: Mutex<BTreeMap<String, Arc<dyn inlet::Inlet>>>,
    /// The changes and recoveries of services that the session has yet to take.
    service_events: Mutex<Vec<Record>>,
    /// The names of panes that have not started yet.
    suspended: tokio::sync::watch::Sender<BTreeSet<String>>,
}

impl Bus {
    /// Creates a bus with no recorder and no rules. `wake` is called when an idle alert needs evaluation.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, channels: Channels, wake: Wake) -> Arc<Self> {
        Arc::new(Self {
            clock,
            channels,
            wake,
            recorder: RwLock::default(),
            alerts: Mutex::default(),
            inlets: Mutex::default(),
            service_events: Mutex::default(),
            suspended: tokio::sync::watch::Sender::default(),
        })
    }

    /// Returns the records of a service's `change` or `recovery` that any pane has published since the last call.
    #[must_use]
    pub fn take_service_events(&self) -> Vec<Record> {
        std::mem::take(&mut self.service_events.lock())
    }

    /// Returns the session's clock.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Returns the recorder, if any.
    #[must_use]
    pub fn recorder(&self) -> Option<Arc<Recorder>> {
        self.recorder.read().clone()
    }

    /// Replaces or removes the recorder.
    pub fn set_recorder(&self, recorder: Option<Recorder>) {
        let _closed_outside_the_lock = std::mem::replace(&mut *self.recorder.write(), recorder.map(Arc::new));
    }

    /// Calls `work` with the alerts and the current time. Publishers block meanwhile.
    pub fn alerts<T>(&self, work: impl FnOnce(&mut Vec<Alert>, Mono) -> T) -> T {
        work(&mut self.alerts.lock(), self.clock.mono())
    }

    /// Sets the target of pipes to the named pane.
    pub fn register_inlet(&self, name: &str, inlet: Arc<dyn inlet::Inlet>) {
        self.inlets.lock().insert(name.to_owned(), inlet);
    }

    /// Removes the inlet of a pane that has closed.
    pub fn remove_inlet(&self, name: &str) {
        self.inlets.lock().remove(name);
    }

    /// Makes pipes to a pane that has not started yet queue their records, instead of failing.
    pub fn suspend_inlet(&self, name: &str) {
        self.suspended.send_if_modified(|names| names.insert(name.to_owned()));
    }

    /// Lets pipes deliver to this pane again.
    pub fn resume_inlet(&self, name: &str) {
        self.suspended.send_if_modified(|names| names.remove(name));
    }

    async fn await_inlet(&self, name: &str) {
        // The sender is a part of `self`, so the wait cannot fail.
        let _ = self.suspended.subscribe().wait_for(|names| !names.contains(name)).await;
    }

    /// Returns the target of pipes to the named pane.
    #[must_use]
    pub fn find_inlet(&self, name: &str) -> Option<Arc<dyn inlet::Inlet>> {
        self.inlets.lock().get(name).cloned()
    }

    /// Returns the channel with this name, creating it if needed.
    #[must_use]
    pub fn channel(&self, name: &str) -> Hub<Record> {
        (self.channels)(name)
    }

    /// Creates an outlet for the named pane.
    #[must_use]
    pub fn outlet(self: &Arc<Self>, name: &str) -> Arc<Outlet> {
        Arc::new(Outlet {
            bus: Arc::clone(self),
            source: SourceId::new(name),
            channel: (self.channels)(name),
            recorded: AtomicBool::new(true),
            published: AtomicU64::new(0),
        })
    }
}

/// Whether a pane's output is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recording {
    /// Recorded.
    On,
    /// Not recorded. Alerts and pipes still receive it.
    Off,
}

/// A pane's handle for publishing records.
pub struct Outlet {
    bus: Arc<Bus>,
    source: SourceId,
    channel: Hub<Record>,
    recorded: AtomicBool,
    published: AtomicU64,
}

impl Outlet {
    /// Returns the pane's name in records, pipes and filters.
    #[must_use]
    pub fn source(&self) -> &SourceId {
        &self.source
    }

    /// Returns the bus.
    #[must_use]
    pub fn bus(&self) -> &Bus {
        &self.bus
    }

    /// Returns the pane's channel, for records that only pipes should receive.
    #[must_use]
    pub fn channel(&self) -> &Hub<Record> {
        &self.channel
    }

    /// Starts a record with this pane's name and the current time.
    #[must_use]
    pub fn record(&self, severity: Severity) -> RecordBuilder {
        Record::build(&self.source, self.bus.clock.now(), severity)
    }

    /// Turns the recording of this pane on or off.
    pub fn set_recording(&self, recording: Recording) {
        self.recorded.store(recording == Recording::On, Ordering::Relaxed);
    }

    /// Returns the recorder, if there is one and this pane is recorded.
    #[must_use]
    pub fn recorder(&self) -> Option<Arc<Recorder>> {
        self.bus.recorder().filter(|_| self.recorded.load(Ordering::Relaxed))
    }

    /// Returns the number of records published.
    #[must_use]
    pub fn published(&self) -> u64 {
        self.published.load(Ordering::Relaxed)
    }

    /// Sends records to the recorder, the alerts and the pane's channel.
    pub fn publish(&self, records: impl IntoIterator<Item = Record>) {
        let (recorder, now) = (self.recorder(), self.bus.clock.mono());
        let mut needs_wake = false;
        for record in records {
            self.published.fetch_add(1, Ordering::Relaxed);
            for alert in self.bus.alerts.lock().iter_mut() {
                needs_wake |= alert.observe(&record, now);
            }
            if let Some(recorder) = &recorder {
                recorder.record(record.clone());
            }
            if is_service_event(&record) {
                let mut events = self.bus.service_events.lock();
                if events.len() < MAX_SERVICE_EVENTS {
                    events.push(record.clone());
                    needs_wake = true;
                }
            }
            self.channel.offer(record);
        }
        if needs_wake {
            (self.bus.wake)();
        }
    }

    /// Publishes a warning that `count` records were dropped.
    pub fn publish_gap(&self, count: u64) {
        let gap = self.record(Severity::Warn).field("event", "gap").field("count", count);
        self.publish([gap
            .body(format!(
                "{count} records were dropped before reaching the recorder, alerts and pipes"
            ))
            .finish()]);
    }

    /// Sets a record's source to this pane, since engines of one kind share a source name.
    fn own(&self, record: Record) -> Record {
        if *record.source() == self.source {
            return record;
        }
        let at = qd_core::Instant {
            wall: record.wall(),
            mono: record.mono(),
        };
        let new = Record::build(&self.source, at, record.severity()).body(record.body_shared());
        record
            .fields()
            .iter()
            .cloned()
            .fold(new, |new, (name, value)| new.field(name, value))
            .finish()
    }

    /// Publishes an engine's records until the engine is dropped.
    pub fn forward(self: &Arc<Self>, engine: &dyn Handle, runtime: &tokio::runtime::Handle) {
        let (outlet, mut records) = (Arc::clone(self), engine.subscribe(QUEUE_CAPACITY, Overflow::DropOldest));
        runtime.spawn(async move {
            let (mut batch, mut reported) = (Vec::new(), 0);
            while let Some(first) = records.recv().await {
                batch.push(first);
                records.drain(&mut batch, QUEUE_CAPACITY);
                outlet.publish(batch.drain(..).map(|record| outlet.own(record)));
                let dropped = records.counters().dropped;
                if dropped > reported {
                    outlet.publish_gap(dropped - std::mem::replace(&mut reported, dropped));
                }
            }
        });
    }
}
