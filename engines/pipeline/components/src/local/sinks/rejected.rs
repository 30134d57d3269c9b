//! The dead letters of a local sink: events that it can never write as it is configured.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use qd_pipeline_model::{
    Batch, BoxFuture, ComponentError, Context, DeadLetter, DeadLetters, Delivery, Finalizers, LogBatch, SinkInput,
    component::Inlet,
};
use vrl::path::OwnedValuePath;

/// Events that have been rejected, and are not stored yet.
pub(super) struct RejectedEvents {
    dead: DeadLetters,
    letters: Vec<DeadLetter>,
    finalizers: Finalizers,
    timestamp_key: Option<OwnedValuePath>,
    aborted: Arc<AtomicBool>,
}

impl RejectedEvents {
    pub(super) fn new(cx: &Context) -> RejectedEvents {
        RejectedEvents {
            dead: DeadLetters::new(cx),
            letters: Vec::new(),
            finalizers: Finalizers::none(),
            timestamp_key: cx.globals.log_schema.timestamp_key.clone(),
            aborted: cx.aborted.clone(),
        }
    }

    /// Adds event `i` of a batch. A metric is not stored.
    pub(super) fn add(&mut self, batch: &Batch, i: usize, reason: String) {
        batch.finalizers().report(Delivery::Rejected);
        if let Batch::Logs(logs) = batch {
            self.letters.push(DeadLetter::unencoded(Some(&logs.value(i)), reason));
            self.finalizers.merge(batch.finalizers().clone());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.letters.is_empty()
    }

    pub(super) fn directory(&self) -> std::path::Display<'_> {
        self.dead.directory().display()
    }

    /// Stores the events. On a full disk they are kept for a retry; after other errors they count as undelivered.
    pub(super) fn store(&mut self) -> io::Result<()> {
        let stored = qd_pipeline_model::blocking(|| self.dead.store(&self.letters));
        if let Err(error) = &stored {
            let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
            if is_full && !self.aborted.load(Ordering::Acquire) {
                return stored;
            }
            self.finalizers.report(Delivery::Errored);
        }
        self.letters.clear();
        self.finalizers.take();
        stored
    }

    /// Returns the events of dead letters as a sink's input.
    pub(super) fn replay(
        &mut self,
        letters: &[DeadLetter],
        finalizers: Finalizers,
    ) -> Result<SinkInput, ComponentError> {
        self.dead = self.dead.unbounded();
        let events: Option<Vec<_>> = letters
            .iter()
            .map(|letter| letter.to_event(self.timestamp_key.as_ref()))
            .collect();
        let events = events.ok_or_else(|| ComponentError::new("invalid dead letter: not a JSON event"))?;
        let mut logs = LogBatch::events(events);
        logs.finalizers = finalizers;
        Ok(SinkInput::new(Box::new(SingleBatch(Some(Batch::Logs(logs))))))
    }
}

impl Drop for RejectedEvents {
    fn drop(&mut self) {
        self.finalizers.report(Delivery::Errored);
    }
}

struct SingleBatch(Option<Batch>);

impl Inlet for SingleBatch {
    fn recv(&mut self) -> BoxFuture<'_, Option<Batch>> {
        Box::pin(async { self.0.take() })
    }
}
