//! Taps, which sample events as they pass.
//!
//! A tap is a bounded ring attached to the outputs that its patterns match, and never blocks the pipeline. It copies a
//! limited number of events per interval and counts the rest as missed, as it does those that a slow reader loses. An
//! untapped output costs one pointer read per batch.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use qd_pipeline_model::{Batch, EventKind, Value};
use tokio::sync::Notify;

use crate::{OutputId, metric_json, plan::glob};

/// The outputs to tap and the sampling limit. `*` and `?` are wildcards.
#[derive(Debug, Clone, PartialEq)]
pub struct TapRequest {
    /// Patterns of outputs, as `id` or `id.port`; a bare id means all its ports.
    pub outputs_of: Vec<String>,
    /// Patterns of components: the outputs that feed them.
    pub inputs_of: Vec<String>,
    /// Events copied in each interval, and events kept for a slow reader. At most 100,000.
    pub limit: usize,
    /// The interval.
    pub interval: Duration,
}

impl Default for TapRequest {
    /// All outputs, 100 events in 500 ms.
    fn default() -> Self {
        TapRequest {
            outputs_of: vec!["*".to_owned()],
            inputs_of: Vec::new(),
            limit: 100,
            interval: Duration::from_millis(500),
        }
    }
}

/// An event captured by a tap.
#[derive(Debug, Clone, PartialEq)]
pub struct TapEvent {
    /// The output it came from.
    pub output: OutputId,
    /// The time of capture.
    pub time: DateTime<Utc>,
    /// The event kind.
    pub kind: EventKind,
    /// The event; a metric in the form of Vector's `native_json`.
    pub value: Value,
}

#[derive(Debug)]
struct RingState {
    events: VecDeque<TapEvent>,
    since: Instant,
    taken: usize,
    closed: bool,
}

#[derive(Debug)]
pub(crate) struct Ring {
    request: TapRequest,
    kept: Mutex<RingState>,
    missed: AtomicU64,
    readable: Notify,
}

impl Ring {
    const MAX_LIMIT: usize = 100_000;

    pub(crate) fn new(mut request: TapRequest) -> Arc<Ring> {
        request.limit = request.limit.clamp(1, Self::MAX_LIMIT);
        Arc::new(Ring {
            request,
            kept: Mutex::new(RingState {
                events: VecDeque::new(),
                since: Instant::now(),
                taken: 0,
                closed: false,
            }),
            missed: AtomicU64::new(0),
            readable: Notify::new(),
        })
    }

    /// Returns whether the tap matches this output or one of the components that it feeds.
    pub(crate) fn wants(&self, output: &OutputId, feeds: &[&str]) -> bool {
        let full = output.to_string();
        self.request
            .outputs_of
            .iter()
            .any(|p| glob(p, &full) || glob(p, &output.component))
            || self
                .request
                .inputs_of
                .iter()
                .any(|p| feeds.iter().any(|id| glob(p, id)))
    }

    pub(crate) fn offer(&self, output: &OutputId, batch: &Batch) {
        let room = {
            let mut kept = self.kept.lock();
            if kept.since.elapsed() >= self.request.interval {
                kept.since = Instant::now();
                kept.taken = 0;
            }
            let room = self.request.limit.saturating_sub(kept.taken).min(batch.len());
            kept.taken += room;
            room
        };
        let mut missed = (batch.len() - room) as u64;
        if room > 0 {
            let time = Utc::now();
            let kind = batch.kind();
            let values: Vec<Value> = match batch {
                Batch::Logs(logs) => (0..room).map(|i| logs.value(i)).collect(),
                Batch::Metrics(m) => m.metrics.iter().take(room).map(metric_json::value).collect(),
            };
            let mut kept = self.kept.lock();
            for value in values {
                if kept.events.len() >= self.request.limit {
                    kept.events.pop_front();
                    missed += 1;
                }
                kept.events.push_back(TapEvent {
                    output: output.clone(),
                    time,
                    kind,
                    value,
                });
            }
            drop(kept);
            self.readable.notify_one();
        }
        self.missed.fetch_add(missed, Ordering::Relaxed);
    }

    pub(crate) fn close(&self) {
        self.kept.lock().closed = true;
        self.readable.notify_one();
    }

    pub(crate) fn missed(&self) -> u64 {
        self.missed.load(Ordering::Relaxed)
    }

    pub(crate) fn try_next(&self) -> Option<TapEvent> {
        self.kept.lock().events.pop_front()
    }

    pub(crate) async fn next(&self) -> Option<TapEvent> {
        loop {
            {
                let mut kept = self.kept.lock();
                if let Some(event) = kept.events.pop_front() {
                    return Some(event);
                }
                if kept.closed {
                    return None;
                }
            }
            self.readable.notified().await;
        }
    }
}
