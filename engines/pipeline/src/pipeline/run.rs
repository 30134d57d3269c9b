//! The source, sink and timer tasks of a pipeline, and the handling of their exit.

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering},
    thread,
};

use futures::FutureExt;
use parking_lot::Mutex;
use qd_core::Severity;
use qd_pipeline_model::{
    Batch, BoxFuture, ComponentError, Delivery, Finalizers, Outlet, PipelineClosed, Shutdown, Sink, SinkInput, Source,
    SourceOut,
};
use smallvec::SmallVec;
use tokio::sync::watch;

use super::{Core, RunningSink, RunningSource, Status};
use crate::{
    Error,
    buffer::{BufferIn, BufferOut},
    graph::{PendingBatches, TransformNode, Traversal, panic_text},
    meter::PortMeter,
    sink::{SinkControl, SinkInlet},
    snapshot::State,
};

/// Fails the component and the pipeline if the task returned an error or panicked.
fn report_exit(core: &Arc<Core>, id: &str, state: &Mutex<State>, result: thread::Result<Result<(), ComponentError>>) {
    let component = id.to_owned();
    let error = match result {
        Ok(Ok(())) => return,
        Ok(Err(ComponentError(reason))) => Error::Failed { component, reason },
        Err(payload) => Error::Panicked {
            component,
            reason: panic_text(&*payload),
        },
    };
    *state.lock() = State::Failed;
    core.fail(error);
}

/// Counts a task or delivery as unfinished until dropped.
pub(super) struct TaskGuard(Arc<Core>);

impl TaskGuard {
    pub(super) fn new(core: &Arc<Core>) -> TaskGuard {
        core.live.send_modify(|n| *n += 1);
        TaskGuard(core.clone())
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let core = &self.0;
        core.live.send_modify(|n| *n = n.saturating_sub(1));
    }
}

struct SourceOutlet {
    core: Arc<Core>,
    run: u64,
}

impl Outlet for SourceOutlet {
    fn send<'a>(&'a self, port: usize, batch: Batch) -> BoxFuture<'a, Result<(), PipelineClosed>> {
        let mut sent = Box::pin(async move {
            if matches!(&*self.core.status.borrow(), Status::Failing(_) | Status::Ended(..)) {
                batch.finalizers().report(Delivery::Errored);
                return Err(PipelineClosed);
            }
            let traversal = self.core.graph.read().enter(self.run, port, batch);
            self.core.deliver(traversal).await
        });
        // A source may send from a thread without a runtime, but disk buffers and timers need one.
        Box::pin(std::future::poll_fn(move |cx| {
            let _runtime = self.core.runtime.enter();
            sent.as_mut().poll(cx)
        }))
    }

    fn finish(&self) {
        self.core.source_ended(self.run);
    }
}

impl Core {
    /// Sends a traversal's output to the buffers, waiting for capacity.
    pub(super) async fn deliver(self: &Arc<Core>, traversal: Traversal) -> Result<(), PipelineClosed> {
        if let Some((id, message)) = traversal.panicked {
            for (_, batch) in &traversal.pending {
                batch.finalizers().report(Delivery::Errored);
            }
            self.fail(Error::Panicked {
                component: id.to_string(),
                reason: message,
            });
            return Err(PipelineClosed);
        }
        fill(traversal.pending).await;
        Ok(())
    }

    /// As [`Core::deliver`], in a background task.
    pub(super) fn spawn_delivery(self: &Arc<Core>, traversal: Traversal) {
        if traversal.pending.is_empty() && traversal.panicked.is_none() {
            return;
        }
        let core = self.clone();
        let live = TaskGuard::new(self);
        self.runtime.spawn(async move {
            let _stops_anyway = core.deliver(traversal).await;
            drop(live);
        });
    }

    /// Records a component's fatal error and stops the pipeline.
    pub(super) fn fail(self: &Arc<Core>, error: Error) {
        let component = match &error {
            Error::Failed { component, .. } | Error::Panicked { component, .. } => component.clone(),
            _ => String::new(),
        };
        self.emit(Severity::Error, &component, error.to_string());
        self.options
            .telemetry
            .with([("component_id", component)])
            .error("component_failed", "processing");
        let error = Arc::new(error);
        let first = self.status.send_if_modified(|status| match status {
            Status::Running => {
                *status = Status::Failing(error);
                true
            }
            Status::Failing(_) | Status::Ended(..) => false,
        });
        self.changed.notify_one();
        if first {
            let core = self.clone();
            let deadline = self.options.shutdown_deadline;
            self.runtime.spawn(async move {
                super::stop::stop(&core, deadline).await;
            });
        }
    }

    /// Marks a source as ended, and finishes the components that only it fed.
    fn source_ended(self: &Arc<Core>, run: u64) {
        let mut traversal = Traversal::default();
        {
            let mut graph = self.graph.write();
            if let Some(entry) = graph.sources.get_mut(&run) {
                entry.live = false;
            }
            if !self.holding.load(Ordering::Acquire) {
                graph.settle(&mut traversal);
            }
        }
        self.spawn_delivery(traversal);
    }

    pub(super) fn spawn_source(
        self: &Arc<Core>,
        id: &Arc<str>,
        run: u64,
        source: Box<dyn Source>,
        ports: Vec<Arc<PortMeter>>,
    ) -> RunningSource {
        let (shutdown, signalled) = watch::channel(false);
        let (end, ended) = watch::channel(false);
        let state = Arc::new(Mutex::new(State::Running));
        let core = self.clone();
        let live = TaskGuard::new(self);
        let task_id = id.clone();
        let task_state = state.clone();
        let task = self.runtime.spawn(async move {
            // Runs even if the task is aborted, so that downstream components still finish.
            let last = OnDrop(Some(|| {
                core.source_ended(run);
                let mut state = task_state.lock();
                if *state == State::Running || *state == State::Draining {
                    *state = State::Ended;
                }
                drop(state);
                let _no_receivers = end.send(true);
                core.changed.notify_one();
                drop(live);
            }));
            let out = SourceOut::new(Arc::new(SourceOutlet {
                core: core.clone(),
                run,
            }));
            let work = async { source.run(out, Shutdown::new(signalled)).await };
            let result = AssertUnwindSafe(work).catch_unwind().await;
            report_exit(&core, &task_id, &task_state, result);
            drop(last);
        });
        RunningSource {
            run,
            shutdown,
            ended,
            abort: task.abort_handle(),
            ports,
            state,
        }
    }

    pub(super) fn spawn_sink(
        self: &Arc<Core>,
        id: &Arc<str>,
        sink: Box<dyn Sink>,
        entry: &Arc<BufferIn>,
        out: Arc<tokio::sync::Mutex<BufferOut>>,
        telemetry: qd_pipeline_model::Telemetry,
    ) -> RunningSink {
        let control = Arc::new(SinkControl::new(&telemetry));
        let (end, ended) = watch::channel(false);
        let state = Arc::new(Mutex::new(State::Running));
        let weak_out = Arc::downgrade(&out);
        let core = self.clone();
        let live = TaskGuard::new(self);
        let task_id = id.clone();
        let task_state = state.clone();
        let task_control = control.clone();
        let task = self.runtime.spawn(async move {
            let last = OnDrop(Some(|| {
                let mut state = task_state.lock();
                if *state != State::Failed {
                    *state = State::Ended;
                }
                drop(state);
                let _no_receivers = end.send(true);
                core.changed.notify_one();
                drop(live);
            }));
            let buffer = out.lock_owned().await;
            let input = SinkInput::new(Box::new(SinkInlet::new(buffer, task_control.clone())));
            let work = async { sink.run(input).await };
            let result = AssertUnwindSafe(work).catch_unwind().await;
            let early = !task_control.input_ended.load(Ordering::Acquire) && !task_control.is_detached();
            let result = match result {
                Ok(Ok(())) if early => Ok(Err(ComponentError("the sink exited before its input ended".to_owned()))),
                other => other,
            };
            report_exit(&core, &task_id, &task_state, result);
            drop(last);
        });
        RunningSink {
            entry: Arc::downgrade(entry),
            probe: entry.probe(),
            out: weak_out,
            control,
            ended,
            abort: task.abort_handle(),
            telemetry,
            state,
        }
    }

    /// Ticks a transform's timer until the transform finishes.
    pub(super) fn spawn_ticker(self: &Arc<Core>, node: &Arc<TransformNode>) {
        let Some(every) = node.tick_every else { return };
        let core = Arc::downgrade(self);
        let node = Arc::downgrade(node);
        self.runtime.spawn(async move {
            let mut interval = tokio::time::interval(every.max(std::time::Duration::from_millis(1)));
            interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            interval.tick().await;
            loop {
                interval.tick().await;
                let (Some(core), Some(node)) = (core.upgrade(), node.upgrade()) else {
                    return;
                };
                if node.has_finished() {
                    return;
                }
                let traversal = core.graph.read().tick(&node);
                drop(node);
                if core.deliver(traversal).await.is_err() {
                    return;
                }
            }
        });
    }
}

/// Sends batches to their buffers: in order per buffer, and concurrently across buffers, so that a slow sink does not
/// delay a batch for the others.
async fn fill(mut pending: PendingBatches) {
    // If the sender is cancelled midway, the batches must not count as delivered.
    let mut waiting = DeliveryGuard(Finalizers::none());
    for (_, batch) in &pending {
        waiting.0.merge(batch.finalizers().clone());
    }
    if pending.len() <= 1 {
        if let Some((entry, batch)) = pending.pop() {
            entry.send(batch).await;
        }
        waiting.0.take();
        return;
    }
    let mut by_sink: SmallVec<(Arc<BufferIn>, Vec<Batch>), 4> = SmallVec::new();
    for (entry, batch) in pending {
        match by_sink.iter_mut().find(|(e, _)| Arc::ptr_eq(e, &entry)) {
            Some((_, batches)) => batches.push(batch),
            None => by_sink.push((entry, vec![batch])),
        }
    }
    futures::future::join_all(by_sink.into_iter().map(|(entry, batches)| async move {
        for batch in batches {
            entry.send(batch).await;
        }
    }))
    .await;
    waiting.0.take();
}

/// Reports batches as errored if it is dropped before they reach their buffers.
struct DeliveryGuard(Finalizers);

impl Drop for DeliveryGuard {
    fn drop(&mut self) {
        self.0.report(Delivery::Errored);
    }
}

struct OnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take() {
            work();
        }
    }
}
