//! Where the records of a session's panes meet. A pane publishes through its [`Outlet`]; each record goes to the recorder, is
//! counted by the [`alert`] rules, and is offered to the channel of the pane's name, which [`pipe`]s and log pipelines read.
//! Publishing never waits: every reader has a bounded queue that drops and counts.

pub mod alert;
#[cfg(all(feature = "kv", feature = "proxy"))]
mod discovery;
pub mod pipe;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use qd_core::filter::FieldType;
use qd_core::{
    Clock, Filter, Handle, Hub, Mono, Now, Overflow, Record, RecordBuilder, Schema, Severity, SourceId, Wake,
};
use qd_recorder::Recorder;

use crate::alert::Alert;

/// Records that may wait in one queue.
const QUEUE: usize = 10_000;

/// The source of what the session says itself: notes, alerts, panes that open.
pub const SESSION: &str = "session";

/// A pipe or an alert as it was declared: its settings by name.
pub type Settings = BTreeMap<String, String>;

/// Gives the channel of a name, the same one every time.
pub type Channels = Box<dyn Fn(&str) -> Hub<Record> + Send + Sync>;

/// Why a pipe or an alert cannot be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{setting}`: {why}")]
pub struct RuleError {
    /// The setting that is wrong or missing.
    pub setting: &'static str,
    /// What is wrong with it; of a filter with the text and a caret below.
    pub why: String,
}

fn wrong(setting: &'static str, why: impl ToString) -> RuleError {
    RuleError {
        setting,
        why: why.to_string(),
    }
}

/// The filter of a setting; without one everything matches.
fn filter(settings: &Settings, name: &'static str, now: &Now) -> Result<Filter, RuleError> {
    let text = settings.get(name).map_or("", String::as_str);
    let made = Filter::new(text, &schema(), now);
    made.map_err(|all| wrong(name, all.iter().map(|d| d.render(text)).collect::<Vec<_>>().join("\n")))
}

/// The typed fields of the records of all engines. It is open, since log lines bring fields of their own.
#[must_use]
pub fn schema() -> Schema {
    #[cfg(feature = "proxy")]
    let base = <qd_proxy::ProxyEngine as qd_core::Engine>::schema();
    #[cfg(not(feature = "proxy"))]
    let base = Schema::records();
    let own = base
        .with("event", FieldType::Keyword, "what kind of thing happened")
        .with("key", FieldType::Keyword, "the key that changed")
        .with("value", FieldType::Text, "its new value")
        .with("vm", FieldType::Keyword, "the machine")
        .with("stream", FieldType::Keyword, "its console, or its life")
        .with("log.file", FieldType::Keyword, "the log that the line is in")
        .with("exit", FieldType::Number, "the exit status of a command")
        .with("alert", FieldType::Keyword, "the alert that fired or was resolved");
    #[cfg(feature = "kv")]
    let own = qd_kv_view::schema()
        .fields()
        .iter()
        .fold(own, |all, f| match all.get(&f.name) {
            Some(_) => all,
            None => all.with(f.name.clone(), f.kind, f.doc.clone()),
        });
    own.open()
}

/// What a pipe can end in.
#[derive(Debug, Clone)]
pub enum Inlet {
    /// A log pipeline, which reads the channel `NAME.in`.
    Pipeline,
    /// A store; its keys can also be where a pipe begins.
    #[cfg(feature = "kv")]
    Store(Arc<dyn qd_kv_view::Cluster>),
    /// A proxy, for its endpoints.
    #[cfg(feature = "proxy")]
    Proxy(qd_core::EngineHandle<qd_proxy::ProxyEngine>),
}

/// The bus of one session.
pub struct Bus {
    clock: Arc<dyn Clock>,
    channels: Channels,
    wake: Wake,
    recorder: RwLock<Option<Arc<Recorder>>>,
    alerts: Mutex<Vec<Alert>>,
    inlets: Mutex<BTreeMap<String, Inlet>>,
}

impl Bus {
    /// A bus with no recorder and no rules. `wake` is called when an alert that was at rest has to be evaluated.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, channels: Channels, wake: Wake) -> Arc<Self> {
        Arc::new(Self {
            clock,
            channels,
            wake,
            recorder: RwLock::default(),
            alerts: Mutex::default(),
            inlets: Mutex::default(),
        })
    }

    /// The one clock of the session.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// The recorder, while there is one.
    #[must_use]
    pub fn recorder(&self) -> Option<Arc<Recorder>> {
        self.recorder.read().clone()
    }

    /// Records to another recorder from now on, or to none.
    pub fn set_recorder(&self, recorder: Option<Recorder>) {
        let _closed_outside_the_lock = std::mem::replace(&mut *self.recorder.write(), recorder.map(Arc::new));
    }

    /// Works on the alerts, with the present moment. Publishers wait meanwhile.
    pub fn alerts<T>(&self, work: impl FnOnce(&mut Vec<Alert>, Mono) -> T) -> T {
        work(&mut self.alerts.lock(), self.clock.mono())
    }

    /// Says what pipes to the pane of this name end in; `None` when the pane has closed.
    pub fn set_inlet(&self, name: &str, inlet: Option<Inlet>) {
        let mut inlets = self.inlets.lock();
        inlets.remove(name);
        inlets.extend(inlet.map(|inlet| (name.to_owned(), inlet)));
    }

    /// What pipes to the pane of this name end in.
    #[must_use]
    pub fn inlet(&self, name: &str) -> Option<Inlet> {
        self.inlets.lock().get(name).cloned()
    }

    /// Where the pane of this name publishes.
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

/// Whether what a pane does goes to the recorder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recording {
    /// It does.
    On,
    /// It does not; alerts and pipes still get it.
    Off,
}

/// One pane's way onto the bus.
pub struct Outlet {
    bus: Arc<Bus>,
    source: SourceId,
    channel: Hub<Record>,
    recorded: AtomicBool,
    published: AtomicU64,
}

impl Outlet {
    /// The name that its records, pipes and filters know the pane by.
    #[must_use]
    pub fn source(&self) -> &SourceId {
        &self.source
    }

    /// The bus.
    #[must_use]
    pub fn bus(&self) -> &Bus {
        &self.bus
    }

    /// The channel of its name, for what only pipes are to get.
    #[must_use]
    pub fn channel(&self) -> &Hub<Record> {
        &self.channel
    }

    /// Begins a record of this pane and this moment.
    #[must_use]
    pub fn record(&self, severity: Severity) -> RecordBuilder {
        Record::build(&self.source, self.bus.clock.now(), severity)
    }

    /// Turns the recording of this pane on or off.
    pub fn set_recording(&self, recording: Recording) {
        self.recorded.store(recording == Recording::On, Ordering::Relaxed);
    }

    /// The recorder, if there is one and this pane is recorded.
    #[must_use]
    pub fn recorder(&self) -> Option<Arc<Recorder>> {
        self.bus.recorder().filter(|_| self.recorded.load(Ordering::Relaxed))
    }

    /// How many records it has published.
    #[must_use]
    pub fn published(&self) -> u64 {
        self.published.load(Ordering::Relaxed)
    }

    /// Gives records to the recorder, the alerts and the pane's channel.
    pub fn publish(&self, records: impl IntoIterator<Item = Record>) {
        let (recorder, now) = (self.recorder(), self.bus.clock.mono());
        let mut stirred = false;
        for record in records {
            self.published.fetch_add(1, Ordering::Relaxed);
            for alert in self.bus.alerts.lock().iter_mut() {
                stirred |= alert.observe(&record, now);
            }
            if let Some(recorder) = &recorder {
                recorder.record(record.clone());
            }
            self.channel.offer(record);
        }
        if stirred {
            (self.bus.wake)();
        }
    }

    /// Says, as a record, that `count` records are missing here.
    pub fn publish_gap(&self, count: u64) {
        let gap = self.record(Severity::Warn).field("event", "gap").field("count", count);
        self.publish([gap
            .body(format!(
                "{count} records came too fast for the recorder, alerts and pipes"
            ))
            .finish()]);
    }

    /// A record under this pane's name: the engines of two panes of one kind call themselves the same.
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

    /// Publishes what an engine says, for as long as the engine is there.
    pub fn forward(self: &Arc<Self>, engine: &dyn Handle, runtime: &tokio::runtime::Handle) {
        let (outlet, mut records) = (Arc::clone(self), engine.subscribe(QUEUE, Overflow::DropOldest));
        runtime.spawn(async move {
            let (mut batch, mut told) = (Vec::new(), 0);
            while let Some(first) = records.recv().await {
                batch.push(first);
                records.drain(&mut batch, QUEUE);
                outlet.publish(batch.drain(..).map(|record| outlet.own(record)));
                let dropped = records.counters().dropped;
                if dropped > told {
                    outlet.publish_gap(dropped - std::mem::replace(&mut told, dropped));
                }
            }
        });
    }
}
