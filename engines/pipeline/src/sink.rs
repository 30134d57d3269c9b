//! The adapter between a buffer and its sink, which counts the events in flight.
//!
//! Each batch's tokens are replaced by one that forwards the sink's status to them. If the sink is aborted, that token
//! reports the batch as undelivered.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use qd_pipeline_model::{Batch, BoxFuture, Finalizers, Inlet, Telemetry, Token};
use tokio::sync::{Notify, OwnedMutexGuard};

use crate::{
    buffer::{BufferOut, estimate},
    meter::{InputMeter, Utilization},
};

/// The pipeline's handle for monitoring and detaching a running sink.
#[derive(Debug)]
pub(crate) struct SinkControl {
    /// Once set, the events that the sink holds count as undelivered.
    pub(crate) aborted: Arc<AtomicBool>,
    /// The number of events in flight.
    pub(crate) unfinished: Arc<AtomicU64>,
    detached: AtomicBool,
    detach: Notify,
    /// Whether the sink has received the end of its input.
    pub(crate) input_ended: AtomicBool,
    pub(crate) received: InputMeter,
    pub(crate) busy: Utilization,
}

impl SinkControl {
    pub(crate) fn new(telemetry: &Telemetry) -> SinkControl {
        SinkControl {
            aborted: Arc::default(),
            unfinished: Arc::default(),
            detached: AtomicBool::new(false),
            detach: Notify::new(),
            input_ended: AtomicBool::new(false),
            received: InputMeter::new(telemetry),
            busy: Utilization::new(telemetry),
        }
    }

    /// Ends the sink's input at the next batch. The buffer's contents remain for its successor.
    pub(crate) fn detach(&self) {
        self.detached.store(true, Ordering::Release);
        self.detach.notify_one();
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.detached.load(Ordering::Acquire)
    }
}

pub(crate) struct SinkInlet {
    buffer: OwnedMutexGuard<BufferOut>,
    control: Arc<SinkControl>,
}

impl SinkInlet {
    pub(crate) fn new(mut buffer: OwnedMutexGuard<BufferOut>, control: Arc<SinkControl>) -> SinkInlet {
        buffer.set_abort_flag(&control.aborted);
        control.busy.begin();
        SinkInlet { buffer, control }
    }
}

impl Drop for SinkInlet {
    fn drop(&mut self) {
        self.control.busy.end();
    }
}

impl Inlet for SinkInlet {
    fn recv(&mut self) -> BoxFuture<'_, Option<Batch>> {
        Box::pin(async move {
            let control = &self.control;
            control.busy.end();
            // Resume counting busy time even if this future is dropped.
            let _busy_again = BusyGuard(&control.busy);
            if control.is_detached() {
                return None;
            }
            let batch = tokio::select! {
                biased;
                () = control.detach.notified() => return None,
                batch = self.buffer.recv() => batch,
            };
            let Some(mut batch) = batch else {
                control.input_ended.store(true, Ordering::Release);
                return None;
            };
            let events = batch.len();
            control.received.count(events, estimate(&batch));
            control.unfinished.fetch_add(events as u64, Ordering::Relaxed);
            let waiting = batch.finalizers_mut().take();
            let unfinished = control.unfinished.clone();
            let is_awaited = waiting.is_awaited();
            let is_only_copy = waiting.is_only_copy();
            let token = Token::abort_flag(control.aborted.clone(), move |delivery| {
                unfinished.fetch_sub(events as u64, Ordering::Relaxed);
                waiting.report(delivery);
            });
            *batch.finalizers_mut() = Finalizers::one(token.awaited(is_awaited).only_copy(is_only_copy));
            Some(batch)
        })
    }
}

struct BusyGuard<'a>(&'a Utilization);

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.begin();
    }
}
