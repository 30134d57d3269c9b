//! The counters and the rate-limited log of a sink.

use std::{sync::Arc, time::Instant};

use parking_lot::Mutex;
use qd_core::Severity;
use qd_pipeline_model::{
    Batch, Context, Counter, DeadLetter, InternalLog, LogThrottle, Telemetry, Value,
    telemetry::{DUPLICATE_EVENTS, Intent},
};

/// A sink's counters and rate-limited log.
#[derive(Clone)]
pub(crate) struct Report {
    events: Counter,
    event_bytes: Counter,
    bytes: Counter,
    pub(crate) telemetry: Telemetry,
    log: InternalLog,
    throttle: Arc<Mutex<LogThrottle>>,
    /// Events of the current batch that failed before they were encoded.
    unencoded: Arc<Mutex<Vec<DeadLetter>>>,
}

impl Report {
    pub(crate) fn new(cx: &Context) -> Report {
        Report {
            events: cx.telemetry.counter("component_sent_events_total"),
            event_bytes: cx.telemetry.counter("component_sent_event_bytes_total"),
            bytes: cx.telemetry.counter("component_sent_bytes_total"),
            telemetry: cx.telemetry.clone(),
            log: cx.log.clone(),
            throttle: Arc::default(),
            unencoded: Arc::default(),
        }
    }

    /// Counts events that arrived, with their size before compression and the bytes sent for them.
    pub(crate) fn sent(&self, events: usize, event_bytes: usize, bytes: usize) {
        self.events.add(events as u64);
        self.event_bytes.add(event_bytes as u64);
        self.bytes.add(bytes as u64);
    }

    /// Logs a message, unless one of the same kind was logged recently.
    pub(crate) fn log_limited(&self, kind: &'static str, severity: Severity, message: impl FnOnce() -> String) {
        let admitted = self.throttle.lock().admit(kind, Instant::now(), message);
        if let Some(text) = admitted {
            self.log.emit(severity, text, Vec::new());
        }
    }

    /// Counts and logs dropped events.
    pub(crate) fn dropped(&self, events: usize, kind: &'static str, why: impl FnOnce() -> String) {
        if events == 0 {
            return;
        }
        self.telemetry.error(kind, "sending");
        self.telemetry.discarded(events as u64, Intent::Unintended);
        self.log_limited(kind, Severity::Error, why);
    }

    /// Counts and logs events that the receiver did not store because it has their ID already.
    pub(crate) fn duplicates(&self, events: usize) {
        if events == 0 {
            return;
        }
        self.telemetry.counter(DUPLICATE_EVENTS).add(events as u64);
        self.log_limited("duplicates", Severity::Warn, || {
            format!("{events} events are duplicates: documents with their IDs already exist")
        });
    }

    /// Rejects an event that cannot be encoded. The driver stores it as a dead letter before it takes the next batch.
    pub(crate) fn reject(&self, event: Option<&Value>, kind: &'static str, reason: String) {
        self.dropped(1, kind, || format!("cannot send event: {reason}"));
        self.unencoded.lock().push(DeadLetter::unencoded(event, reason));
    }

    /// As [`Report::reject`], for event `i` of a batch. A metric is counted, but not stored.
    pub(crate) fn reject_in(&self, batch: &Batch, i: usize, kind: &'static str, reason: String) {
        match batch {
            Batch::Logs(logs) => self.reject(Some(&logs.value(i)), kind, reason),
            Batch::Metrics(_) => self.reject(None, kind, reason),
        }
    }

    pub(super) fn take_rejected(&self) -> Vec<DeadLetter> {
        std::mem::take(&mut self.unencoded.lock())
    }
}
