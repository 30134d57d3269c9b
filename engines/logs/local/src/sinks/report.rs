//! What sinks count and say, in one place.

use std::time::{Duration, Instant};

use qd_core::Severity;
use qd_logs_codecs::Encoded;
use qd_logs_model::{Batch, Context, Counter, Delivery, InternalLog, Telemetry, telemetry::Intent};

use super::rejected::Rejected;

/// How often full dead letters are tried again.
const FULL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the same complaint is made.
const EVERY: Duration = Duration::from_secs(10);

/// A sink's counters and its voice. A complaint that repeats is made once in ten seconds.
pub(super) struct Reporter {
    events: Counter,
    bytes: Counter,
    pub(super) telemetry: Telemetry,
    pub(super) rejected: Rejected,
    log: InternalLog,
    said: Vec<(&'static str, Instant, u64)>,
}

impl Reporter {
    pub(super) fn new(cx: &Context) -> Reporter {
        Reporter {
            events: cx.telemetry.counter("component_sent_events_total"),
            bytes: cx.telemetry.counter("component_sent_bytes_total"),
            telemetry: cx.telemetry.clone(),
            rejected: Rejected::new(cx),
            log: cx.log.clone(),
            said: Vec::new(),
        }
    }

    /// Counts events that were sent.
    pub(super) fn sent(&self, events: usize, bytes: usize) {
        self.events.add(events as u64);
        self.bytes.add(bytes as u64);
    }

    /// Says something.
    pub(super) fn say(&self, severity: Severity, message: String) {
        self.log.say(severity, message, Vec::new());
    }

    /// Complains, unless the same kind of complaint was made just now.
    pub(super) fn complain(&mut self, kind: &'static str, severity: Severity, message: impl FnOnce() -> String) {
        let now = Instant::now();
        let missed = match self.said.iter_mut().find(|s| s.0 == kind) {
            Some(s) if now.duration_since(s.1) < EVERY => {
                s.2 += 1;
                return;
            }
            Some(s) => {
                s.1 = now;
                std::mem::take(&mut s.2)
            }
            None => {
                self.said.push((kind, now, 0));
                0
            }
        };
        let mut text = message();
        if missed > 0 {
            text.push_str(&format!(" ({missed} more of these were not logged)"));
        }
        self.log.say(severity, text, Vec::new());
    }

    /// Rejects the events that could not be encoded.
    pub(super) fn encoded(&mut self, batch: &Batch, encoded: &Encoded) {
        for (i, error) in &encoded.failed {
            self.reject(batch, *i, "encoder_failed", format!("cannot encode it: {error}"));
        }
    }

    /// Rejects event `i` of a batch. [`Reporter::store`] must follow before the next batch is taken.
    pub(super) fn reject(&mut self, batch: &Batch, i: usize, kind: &'static str, reason: String) {
        self.telemetry.error(kind, "sending");
        self.telemetry.discarded(1, Intent::Unintended);
        self.complain(kind, Severity::Error, || {
            format!("an event cannot be written: {reason}")
        });
        self.rejected.add(batch, i, reason);
    }

    /// Stores rejected events as dead letters, and waits while there is no room for them.
    pub(super) async fn store(&mut self) {
        while !self.rejected.is_empty() {
            let (stored, directory) = (self.rejected.store(), self.rejected.directory().to_string());
            let Err(error) = stored else {
                self.telemetry.trouble(None);
                return self.complain("dead_letters", Severity::Info, || {
                    format!("rejected events are stored in {directory}")
                });
            };
            let message = format!("cannot store rejected events in {directory}: {error}");
            if self.rejected.is_empty() {
                return self.complain("dead_letters_failed", Severity::Error, || {
                    format!("{message}; they are not acknowledged")
                });
            }
            let message = format!("blocked: {message}; run `qd logs replay`, or delete the files");
            self.complain("dead_letters_full", Severity::Error, || message.clone());
            self.telemetry.trouble(Some(message));
            tokio::time::sleep(FULL_INTERVAL).await;
        }
    }

    /// As [`Reporter::store`], on a blocking thread of the runtime.
    pub(super) fn store_blocking(&mut self) {
        if !self.rejected.is_empty() {
            tokio::runtime::Handle::current().block_on(self.store());
        }
    }

    /// Counts and tells events that are given up; whoever waits for them hears it.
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
        self.complain(kind, Severity::Error, why);
    }
}

/// Says which keys of an encoding have no meaning for its codec.
pub(super) fn warn_ignored(cx: &Context, encoding: &qd_logs_codecs::EncodingConfig) {
    for key in &encoding.ignored {
        let message = format!("`encoding.{key}` has no meaning for this codec and is ignored");
        cx.log.say(Severity::Warn, message, Vec::new());
    }
}
