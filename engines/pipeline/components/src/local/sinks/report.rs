//! Metrics and rate-limited logging shared by the sinks.

use std::time::{Duration, Instant};

use qd_core::Severity;
use qd_pipeline_codecs::EncodeReport;
use qd_pipeline_model::{Batch, Context, Counter, Delivery, InternalLog, LogThrottle, Telemetry, telemetry::Intent};

use super::rejected::RejectedEvents;

/// The retry interval while dead letter storage is full.
const FULL_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A sink's counters, log and dead letters.
pub(super) struct Reporter {
    events: Counter,
    bytes: Counter,
    pub(super) telemetry: Telemetry,
    pub(super) rejected: RejectedEvents,
    log: InternalLog,
    throttle: LogThrottle,
}

impl Reporter {
    pub(super) fn new(cx: &Context) -> Reporter {
        Reporter {
            events: cx.telemetry.counter("component_sent_events_total"),
            bytes: cx.telemetry.counter("component_sent_bytes_total"),
            telemetry: cx.telemetry.clone(),
            rejected: RejectedEvents::new(cx),
            log: cx.log.clone(),
            throttle: LogThrottle::default(),
        }
    }

    pub(super) fn sent(&self, events: usize, bytes: usize) {
        self.events.add(events as u64);
        self.bytes.add(bytes as u64);
    }

    pub(super) fn say(&self, severity: Severity, message: String) {
        self.log.emit(severity, message, Vec::new());
    }

    /// Logs a message, unless one of the same kind was logged recently.
    pub(super) fn log_limited(&mut self, kind: &'static str, severity: Severity, message: impl FnOnce() -> String) {
        if let Some(text) = self.throttle.admit(kind, Instant::now(), message) {
            self.log.emit(severity, text, Vec::new());
        }
    }

    /// Rejects the events that could not be encoded.
    pub(super) fn encoded(&mut self, batch: &Batch, encoded: &EncodeReport) {
        for (i, error) in &encoded.failed {
            self.reject(batch, *i, "encoder_failed", format!("encoding failed: {error}"));
        }
    }

    /// Rejects event `i` of a batch. [`Reporter::store`] must follow before the next batch is taken.
    pub(super) fn reject(&mut self, batch: &Batch, i: usize, kind: &'static str, reason: String) {
        self.telemetry.error(kind, "sending");
        self.telemetry.discarded(1, Intent::Unintended);
        self.log_limited(kind, Severity::Error, || format!("cannot write event: {reason}"));
        self.rejected.add(batch, i, reason);
    }

    /// Stores rejected events as dead letters, waiting while the storage is full.
    pub(super) async fn store(&mut self) {
        while !self.rejected.is_empty() {
            let (stored, directory) = (self.rejected.store(), self.rejected.directory().to_string());
            let Err(error) = stored else {
                self.telemetry.set_active_error(None);
                return self.log_limited("dead_letters", Severity::Info, || {
                    format!("rejected events are stored in {directory}")
                });
            };
            let message = format!("cannot store rejected events in {directory}: {error}");
            if self.rejected.is_empty() {
                return self.log_limited("dead_letters_failed", Severity::Error, || {
                    format!("{message}; they are not acknowledged")
                });
            }
            let message = format!("blocked: {message}; run `qd logs replay`, or delete the files");
            self.log_limited("dead_letters_full", Severity::Error, || message.clone());
            self.telemetry.set_active_error(Some(message));
            tokio::time::sleep(FULL_RETRY_INTERVAL).await;
        }
    }

    /// As [`Reporter::store`], on a blocking thread of the runtime.
    pub(super) fn store_blocking(&mut self) {
        if !self.rejected.is_empty() {
            tokio::runtime::Handle::current().block_on(self.store());
        }
    }

    /// Counts and logs dropped events, and reports `delivery` to their finalizers.
    pub(super) fn drop_events(
        &mut self,
        batch: &Batch,
        count: usize,
        delivery: Delivery,
        kind: &'static str,
        why: impl FnOnce() -> String,
    ) {
        batch.finalizers().report(delivery);
        self.telemetry.error(kind, "sending");
        self.telemetry.discarded(count as u64, Intent::Unintended);
        self.log_limited(kind, Severity::Error, why);
    }
}
