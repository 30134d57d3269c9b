//! Snapshots of a running pipeline: metrics per component, and the edges between components.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use qd_pipeline_model::{
    Telemetry,
    telemetry::{DUPLICATE_EVENTS, Reading},
};
use serde::Serialize;

/// The kind of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Produces events.
    Source,
    /// Modifies events.
    Transform,
    /// Delivers events.
    Sink,
}

/// The lifecycle state of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// Processing events.
    Running,
    /// Processing the rest of its buffer.
    Draining,
    /// Finished after the end of its input.
    Ended,
    /// Stopped by an error or a panic.
    Failed,
}

/// The occupancy of a sink's buffer.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize)]
pub struct BufferFill {
    /// Buffered events.
    pub events: u64,
    /// Buffered bytes.
    pub bytes: u64,
    /// The part of `events` that is on disk.
    pub on_disk: u64,
    /// Events dropped because the buffer was full.
    pub dropped: u64,
    /// Events that the sink has read but not yet acknowledged.
    pub unfinished: u64,
}

/// One component.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct ComponentSnapshot {
    /// Its id.
    pub id: Arc<str>,
    /// Its kind.
    pub kind: Kind,
    /// The name of its `type`.
    pub ty: String,
    /// Its lifecycle state.
    pub state: State,
    /// Events received. For a source that does not count them, the events sent.
    pub events_in: u64,
    /// Events sent on all outputs. A sink counts these itself.
    pub events_out: u64,
    /// Estimated bytes received.
    pub bytes_in: u64,
    /// Estimated bytes sent.
    pub bytes_out: u64,
    /// Events received per second since the last snapshot.
    pub rate_in: f64,
    /// Events sent per second since the last snapshot.
    pub rate_out: f64,
    /// Errors.
    pub errors: u64,
    /// Events dropped on purpose.
    pub discarded: u64,
    /// Events dropped by an error.
    pub lost: u64,
    /// The fraction of time that it is busy, 0 to 1; `None` for sources.
    pub utilization: Option<f64>,
    /// The buffer, for sinks.
    pub buffer: Option<BufferFill>,
    /// The error that currently blocks it, such as a full disk.
    pub trouble: Option<String>,
    /// By output: the name (`None` for the default one) and the events sent.
    pub outputs: Vec<(Option<Arc<str>>, u64)>,
}

/// An edge: events go from an output of one component to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EdgeSnapshot {
    /// The producer.
    pub from: Arc<str>,
    /// Its output; `None` for the default one.
    pub output: Option<Arc<str>>,
    /// The consumer.
    pub to: Arc<str>,
}

/// The state of a pipeline at one point in time.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Snapshot {
    /// Sources, then transforms in topological order, then sinks.
    pub components: Vec<ComponentSnapshot>,
    /// Its edges.
    pub edges: Vec<EdgeSnapshot>,
    /// The number of successful reloads.
    pub reloads: u64,
    /// The number of open taps.
    pub taps: usize,
    /// Whether it is stopping.
    pub stopping: bool,
    /// The time of the snapshot.
    #[serde(skip)]
    pub at: Instant,
}

impl Default for Snapshot {
    fn default() -> Self {
        Snapshot {
            components: Vec::new(),
            edges: Vec::new(),
            reloads: 0,
            taps: 0,
            stopping: false,
            at: Instant::now(),
        }
    }
}

impl Snapshot {
    /// The component of this id.
    pub fn component(&self, id: &str) -> Option<&ComponentSnapshot> {
        self.components.iter().find(|c| &*c.id == id)
    }
}

/// The number of events that each sink's receiver did not store because it had their ID already. They count neither as
/// sent nor as lost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DuplicateCounts(BTreeMap<String, u64>);

impl DuplicateCounts {
    pub(crate) fn from_telemetry(telemetry: &Telemetry) -> Self {
        let mut counts = BTreeMap::new();
        for (name, mut labels, reading) in telemetry.read() {
            if let (DUPLICATE_EVENTS, Reading::Counter(count)) = (name, reading)
                && let Some(id) = labels.remove("component_id")
            {
                counts.insert(id, count);
            }
        }
        Self(counts)
    }

    /// Returns the count of a component.
    pub fn get(&self, id: &str) -> u64 {
        self.0.get(id).copied().unwrap_or(0)
    }

    /// Returns the sum of all components.
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }
}
