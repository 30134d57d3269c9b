//! Stops the components that a reload changes or removes, and restores them if it fails.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use qd_core::Severity;
use qd_pipeline_model::telemetry::Intent;

use super::{
    super::{Core, RunningSink},
    swap::SharedBufferOut,
};
use crate::{Error, Plan, sink::SinkControl};

/// Signals sources to stop and waits for them.
pub(super) async fn end_sources(core: &Arc<Core>, ending: &HashSet<Arc<str>>, deadline: Duration) {
    let mut waiting = Vec::new();
    for (id, source) in &core.running.lock().sources {
        if ending.contains(id) {
            let _ended_already = source.shutdown.send(true);
            waiting.push((id.clone(), source.ended.clone(), source.abort.clone()));
        }
    }
    for (id, mut ended, abort) in waiting {
        if tokio::time::timeout(deadline, ended.wait_for(|e| *e)).await.is_err() {
            core.emit(
                Severity::Warn,
                &id,
                "timed out waiting for the source to stop; aborted it",
            );
            abort.abort();
            let _gone = ended.wait_for(|e| *e).await;
        }
    }
}

/// Stops sinks so that they release their resources. Their buffers are kept.
pub(super) async fn end_sinks(
    core: &Arc<Core>,
    which: &HashSet<Arc<str>>,
    deadline: Duration,
) -> HashMap<Arc<str>, SharedBufferOut> {
    let mut outs = HashMap::new();
    let mut waiting = Vec::new();
    for (id, sink) in &core.running.lock().sinks {
        if which.contains(id) {
            if let Some(out) = sink.out.upgrade() {
                outs.insert(id.clone(), out);
            }
            waiting.push(SinkHandle::new(id, sink));
        }
    }
    for ending in waiting {
        ending.end(core, deadline).await;
    }
    outs
}

pub(super) struct SinkHandle {
    id: Arc<str>,
    control: Arc<SinkControl>,
    ended: tokio::sync::watch::Receiver<bool>,
    abort: tokio::task::AbortHandle,
    telemetry: qd_pipeline_model::Telemetry,
}

impl SinkHandle {
    pub(super) fn new(id: &Arc<str>, sink: &RunningSink) -> SinkHandle {
        SinkHandle {
            id: id.clone(),
            control: sink.control.clone(),
            ended: sink.ended.clone(),
            abort: sink.abort.clone(),
            telemetry: sink.telemetry.clone(),
        }
    }

    /// Ends the sink's input at the next batch boundary, leaving the rest in its buffer.
    pub(super) fn detach(&self) {
        self.control.detach();
    }

    /// Detaches the sink and waits for it to exit.
    pub(super) async fn end(self, core: &Core, deadline: Duration) {
        self.detach();
        self.wait(core, deadline).await;
    }

    /// Waits for the sink to exit, and aborts it at the deadline.
    pub(super) async fn wait(mut self, core: &Core, deadline: Duration) {
        if tokio::time::timeout(deadline, self.ended.wait_for(|e| *e))
            .await
            .is_ok()
        {
            return;
        }
        qd_pipeline_model::component::abort(&self.control.aborted);
        let lost = self.control.unfinished.load(Ordering::Acquire);
        core.emit(
            Severity::Warn,
            &self.id,
            format!("timed out waiting for the sink to stop; aborted it with {lost} events undelivered"),
        );
        self.telemetry.discarded(lost, Intent::Unintended);
        self.abort.abort();
        let _gone = self.ended.wait_for(|e| *e).await;
    }
}

/// Rebuilds the old components after a failed reload.
pub(super) async fn restore(
    core: &Arc<Core>,
    old: &Arc<Plan>,
    ending: &HashSet<Arc<str>>,
    outs: HashMap<Arc<str>, SharedBufferOut>,
) -> Result<(), Error> {
    for (id, plan) in &old.sinks {
        if let Some(entry) = core.graph.read().sink_buffer(id) {
            entry.adapt(&plan.buffer);
        }
    }
    for (id, out) in outs {
        let Some(plan) = old.sinks.get(&id) else { continue };
        let made = core.make_sink(old, plan).await?;
        let entry = core.graph.read().sink_buffer(&id);
        let Some(entry) = entry else { continue };
        let sink = core.spawn_sink(&id, made.sink, &entry, out, made.telemetry);
        core.running.lock().sinks.insert(id, sink);
    }
    let mut again = Vec::new();
    for (id, plan) in &old.sources {
        // Do not restart a source that had already finished on its own.
        let signalled = core
            .running
            .lock()
            .sources
            .get(id)
            .is_some_and(|s| *s.shutdown.borrow());
        if ending.contains(id) && signalled {
            again.push((id, core.make_source(old, plan).await?));
        }
    }
    for (id, made) in again {
        let run = core.next_run.fetch_add(1, Ordering::Relaxed);
        let old_run = core.running.lock().sources.get(id).map(|s| s.run);
        {
            let mut graph = core.graph.write();
            if let Some(mut entry) = old_run.and_then(|r| graph.sources.remove(&r)) {
                for (port, meter) in entry.ports.iter_mut().zip(&made.ports) {
                    port.meter = meter.clone();
                }
                entry.live = true;
                graph.sources.insert(run, entry);
            }
        }
        let source = core.spawn_source(id, run, made.source, made.ports);
        core.running.lock().sources.insert(id.clone(), source);
    }
    Ok(())
}
