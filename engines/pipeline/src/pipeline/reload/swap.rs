//! Swaps the graph during a reload, and hands buffers over to new sinks.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use super::{
    super::{
        Core, RunningComponents,
        build::{Parts, PreparedSink, wire},
        run::TaskGuard,
    },
    NewBuffers, PreparedComponents,
    diff::Diff,
    end::SinkHandle,
};
use crate::{
    Error, Plan,
    buffer::{BufferIn, BufferOut},
    graph::Traversal,
};

/// The receiving half of a buffer, passed from a sink to its successor.
pub(super) type SharedBufferOut = Arc<tokio::sync::Mutex<BufferOut>>;

/// The action that a reload takes for one sink of the new plan.
pub(super) enum SinkStep {
    /// Keep the running sink.
    Keep(Arc<BufferIn>),
    /// Start a new sink on its predecessor's buffer.
    Succeed(PreparedSink, Arc<BufferIn>, SharedBufferOut),
    /// Start a new sink on a new buffer, and move the predecessor's remaining events there.
    Fresh(PreparedSink, Arc<BufferIn>, BufferOut, Option<SharedBufferOut>),
}

/// Chooses the step for each sink of the new plan. Only buffer limits are changed here.
pub(super) fn plan_sinks(
    core: &Core,
    new: &Plan,
    made: &mut PreparedComponents,
    mut fresh: NewBuffers,
    outs: &HashMap<Arc<str>, SharedBufferOut>,
) -> Result<HashMap<Arc<str>, SinkStep>, Error> {
    let mut steps = HashMap::new();
    for (id, plan) in &new.sinks {
        let entry = core.graph.read().sink_buffer(id);
        let out = outs
            .get(id)
            .cloned()
            .or_else(|| core.running.lock().sinks.get(id).and_then(|s| s.out.upgrade()));
        let step = match (made.sinks.remove(id), fresh.remove(id), entry, out) {
            (None, _, Some(entry), _) if entry.fits(&plan.buffer) => {
                entry.adapt(&plan.buffer);
                SinkStep::Keep(entry)
            }
            (Some(sink), Some((entry, own)), _, out) => SinkStep::Fresh(sink, entry, own, out),
            (Some(sink), None, Some(entry), Some(out)) => {
                entry.adapt(&plan.buffer);
                SinkStep::Succeed(sink, entry, out)
            }
            // The sink exited during the reload.
            _ => {
                return Err(Error::Failed {
                    component: id.to_string(),
                    reason: "its buffer closed during the reload".to_owned(),
                });
            }
        };
        steps.insert(id.clone(), step);
    }
    Ok(steps)
}

/// Swaps the graph between two batches and starts the new components.
pub(super) fn swap(
    core: &Arc<Core>,
    old: &Plan,
    new: &Arc<Plan>,
    d: &Diff,
    made: PreparedComponents,
    steps: HashMap<Arc<str>, SinkStep>,
    deadline: Duration,
) {
    let mut parts = Parts {
        sources: HashMap::new(),
        transforms: made.transforms,
        sinks: HashMap::new(),
    };
    let mut starting = Vec::new();
    let mut running = core.running.lock();
    let mut graph = core.graph.write();
    for (id, step) in &steps {
        let telemetry = core
            .options
            .telemetry
            .component(id, "sink", new.sinks.get(id).map_or("", |s| &s.common.kind));
        let entry = match step {
            SinkStep::Keep(e) | SinkStep::Succeed(_, e, _) | SinkStep::Fresh(_, e, _, _) => e.clone(),
        };
        parts.sinks.insert(id.clone(), (Some(entry), telemetry));
    }
    let mut tickers = Vec::new();
    for (id, node) in &parts.transforms {
        tickers.push(node.clone());
        running.transforms.insert(id.clone(), node.clone());
    }
    running.transforms.retain(|id, _| new.transforms.contains_key(id));
    for (id, node) in &running.transforms {
        parts.transforms.entry(id.clone()).or_insert_with(|| node.clone());
    }
    running
        .sources
        .retain(|id, _| new.sources.contains_key(id) && !d.ending.contains(id));
    for (id, s) in &running.sources {
        let live = graph.sources.get(&s.run).is_some_and(|e| e.live);
        parts.sources.insert(id.clone(), (s.run, s.ports.clone(), live));
    }
    for (id, source) in made.sources {
        let run = core.next_run.fetch_add(1, Ordering::Relaxed);
        parts.sources.insert(id.clone(), (run, source.ports.clone(), true));
        starting.push((id, run, source));
    }
    // Flush old transforms through the old graph, so that held events reach their original consumers.
    let mut traversal = Traversal::default();
    for at in 0..graph.transforms.len() {
        if graph.transforms.get(at).is_some_and(|t| d.ending.contains(&t.node.id)) {
            graph.finish(at, &mut traversal);
        }
    }
    *graph = wire(new, &parts);
    drop(graph);
    *core.plan.lock() = new.clone();
    core.spawn_delivery(traversal);
    start_sinks(core, &mut running, steps, deadline);
    retire_sinks(core, new, &mut running, deadline);
    for (id, run, source) in starting {
        let source = core.spawn_source(&id, run, source.source, source.ports);
        running.sources.insert(id, source);
    }
    // Restore plan order, which snapshots use.
    let RunningComponents { sources, sinks, .. } = &mut *running;
    sources.sort_by_cached_key(|id, _| new.sources.get_index_of(id));
    sinks.sort_by_cached_key(|id, _| new.sinks.get_index_of(id));
    drop(running);
    for node in tickers {
        core.spawn_ticker(&node);
    }
    for id in old.sources.keys().chain(old.transforms.keys()) {
        if !new.sources.contains_key(id) && !new.transforms.contains_key(id) && !new.sinks.contains_key(id) {
            core.options.telemetry.forget(id);
        }
    }
}

fn start_sinks(
    core: &Arc<Core>,
    running: &mut RunningComponents,
    steps: HashMap<Arc<str>, SinkStep>,
    deadline: Duration,
) {
    for (id, step) in steps {
        let old = running.sinks.get(&id).map(|s| SinkHandle::new(&id, s));
        if let (Some(old), SinkStep::Succeed(..) | SinkStep::Fresh(..)) = (&old, &step) {
            // Detach now, so that all batches not yet in flight go to the successor.
            old.detach();
        }
        match step {
            SinkStep::Keep(_) => {}
            SinkStep::Succeed(made, entry, out) => {
                // The new sink starts once its predecessor releases the buffer.
                let sink = core.spawn_sink(&id, made.sink, &entry, out, made.telemetry);
                running.sinks.insert(id, sink);
                if let Some(old) = old {
                    let core = core.clone();
                    core.runtime
                        .clone()
                        .spawn(async move { old.end(&core, deadline).await });
                }
            }
            SinkStep::Fresh(made, entry, own, rest) => {
                let own = Arc::new(tokio::sync::Mutex::new(own));
                let sink = core.spawn_sink(&id, made.sink, &entry, own, made.telemetry);
                running.sinks.insert(id, sink);
                let (Some(old), Some(rest)) = (old, rest) else { continue };
                let live = TaskGuard::new(core);
                let core = core.clone();
                core.runtime.clone().spawn(async move {
                    old.end(&core, deadline).await;
                    let mut rest = rest.lock_owned().await;
                    while let Some(batch) = rest.recv().await {
                        entry.send(batch).await;
                    }
                    drop(live);
                });
            }
        }
    }
}

/// Drains removed sinks.
fn retire_sinks(core: &Arc<Core>, new: &Plan, running: &mut RunningComponents, deadline: Duration) {
    let gone: Vec<Arc<str>> = running
        .sinks
        .keys()
        .filter(|id| !new.sinks.contains_key(*id))
        .cloned()
        .collect();
    running.draining.retain(|(_, s)| !*s.ended.borrow());
    for id in gone {
        let Some(sink) = running.sinks.shift_remove(&id) else {
            continue;
        };
        let ending = SinkHandle::new(&id, &sink);
        running.draining.push((id.clone(), sink));
        let core = core.clone();
        core.runtime.clone().spawn(async move {
            ending.wait(&core, deadline).await;
            let plan = core.plan.lock().clone();
            if !plan.sinks.contains_key(&id) && !plan.sources.contains_key(&id) && !plan.transforms.contains_key(&id) {
                core.options.telemetry.forget(&id);
            }
        });
    }
}
