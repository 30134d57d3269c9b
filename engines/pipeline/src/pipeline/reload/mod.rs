//! Reloading a running pipeline.
//!
//! Unchanged components keep running, with their offsets, sockets, held events and connections. New components are
//! built first, so a build error changes nothing. Then changed and removed sources stop, old transforms flush to their
//! old consumers, the graph is swapped between two batches, and new sources start. A changed sink stops at a batch
//! boundary, and its successor takes over the buffer and its contents.
//!
//! An old component stops before its successor is built only if it holds a resource that the successor needs (a port, a
//! path, a source's checkpoint). If the build then fails, the old component is rebuilt.

mod diff;
mod end;
mod swap;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
};

use qd_core::Severity;
use qd_pipeline_config::ConfigError;

use self::{
    diff::{blockers, changes, diff},
    end::{end_sinks, end_sources, restore},
    swap::{plan_sinks, swap},
};
use super::{
    Core, Pipeline,
    build::{PreparedSink, PreparedSource, load_tables},
    run::TaskGuard,
};
use crate::{
    Error, LoadedTables, Plan,
    buffer::{BufferIn, BufferOut},
    graph::{TransformNode, Traversal},
};

/// The IDs of the components affected by a reload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Newly started.
    pub added: Vec<String>,
    /// Stopped.
    pub removed: Vec<String>,
    /// Rebuilt.
    pub changed: Vec<String>,
    /// Kept running, possibly with different inputs or buffer limits.
    pub kept: Vec<String>,
}

impl Pipeline {
    /// Switches the pipeline to another plan. Concurrent reloads run one after another.
    ///
    /// # Errors
    /// A new component fails to build. The old plan stays active, unless the error is [`Error::NotRestored`].
    pub async fn reload(&self, plan: Plan) -> Result<Changes, Error> {
        self.spawn_reload(plan).await.unwrap_or(Err(Error::Stopping))
    }

    /// Reloads in a separate task, so that cancelling the caller cannot leave it half done. Not async, so that the task
    /// is compiled in this crate.
    fn spawn_reload(&self, plan: Plan) -> tokio::task::JoinHandle<Result<Changes, Error>> {
        self.core.runtime.spawn(reload(self.core.clone(), plan))
    }
}

#[derive(Default)]
struct PreparedComponents {
    transforms: HashMap<Arc<str>, Arc<TransformNode>>,
    sources: HashMap<Arc<str>, PreparedSource>,
    sinks: HashMap<Arc<str>, PreparedSink>,
    checks: Vec<super::build::PendingHealthcheck>,
}

impl PreparedComponents {
    async fn component(&mut self, core: &Core, plan: &Plan, id: &Arc<str>) -> Result<(), Error> {
        if let Some(t) = plan.transforms.get(id) {
            self.transforms.insert(id.clone(), core.make_transform(plan, t)?);
        }
        if let Some(s) = plan.sources.get(id) {
            self.sources.insert(id.clone(), core.make_source(plan, s).await?);
        }
        if let Some(s) = plan.sinks.get(id) {
            let mut made = core.make_sink(plan, s).await?;
            let check = std::mem::replace(&mut made.healthcheck, Box::pin(async { Ok(()) }));
            self.checks.push((id.clone(), check));
            self.sinks.insert(id.clone(), made);
        }
        Ok(())
    }
}

async fn reload(core: Arc<Core>, plan: Plan) -> Result<Changes, Error> {
    let _one_at_a_time = core.reloading.lock().await;
    if core.is_stopping() {
        return Err(Error::Stopping);
    }
    let new = Arc::new(plan);
    let old = core.plan.lock().clone();
    if old.globals.data_dir != new.globals.data_dir {
        let mut e = ConfigError::new("`data_dir` cannot change while the pipeline runs; restart it");
        e.path = vec!["data_dir".to_owned()];
        return Err(Error::Config(vec![e]));
    }
    // Keeps the pipeline alive even if all old components stop.
    let _live = TaskGuard::new(&core);
    let tables = load_tables(&new).await?;
    let before = core.tables.lock().clone();
    let other_tables = old.tables != new.tables || !tables.looks_like(&before);
    *core.tables.lock() = tables;
    let result = change(&core, &old, &new, other_tables, &before).await;
    match &result {
        Ok(_) => {
            core.reloads.fetch_add(1, Ordering::Relaxed);
            core.changed.notify_one();
            core.emit(Severity::Info, "", "the pipeline was reloaded");
        }
        Err(_) => *core.tables.lock() = before,
    }
    result
}

/// Applies a reload. `other_tables` is true if the enrichment tables differ from the old ones in `before`.
async fn change(
    core: &Arc<Core>,
    old: &Arc<Plan>,
    new: &Arc<Plan>,
    other_tables: bool,
    before: &LoadedTables,
) -> Result<Changes, Error> {
    let d = diff(core, old, new, other_tables);
    let mut order: Vec<Arc<str>> = new
        .transforms
        .keys()
        .chain(new.sinks.keys())
        .chain(new.sources.keys())
        .cloned()
        .collect();
    order.retain(|id| d.making.contains(id));
    let (free, bound): (Vec<_>, Vec<_>) = order.into_iter().partition(|id| blockers(old, new, &d, id).is_empty());
    let mut made = PreparedComponents::default();
    for id in &free {
        made.component(core, new, id).await?;
    }
    core.probe(new, std::mem::take(&mut made.checks)).await?;
    let fresh = open_buffers(core, old, new)?;

    // The running pipeline is modified from here on.
    core.holding.store(true, Ordering::Release);
    let deadline = core.options.reload_deadline;
    end_sources(core, &d.ending, deadline).await;
    let blocking: HashSet<Arc<str>> = bound.iter().flat_map(|id| blockers(old, new, &d, id)).collect();
    let kept_outs = end_sinks(core, &blocking, deadline).await;
    let steps = match make_bound(core, new, &bound, &mut made).await {
        Ok(()) => plan_sinks(core, new, &mut made, fresh, &kept_outs),
        Err(error) => Err(error),
    };
    let steps = match steps {
        Ok(steps) => steps,
        Err(error) => {
            drop(made);
            *core.tables.lock() = before.clone();
            let restored = restore(core, old, &d.ending, kept_outs).await;
            release(core);
            return Err(give_up(core, error, restored));
        }
    };
    drop(kept_outs);
    swap(core, old, new, &d, made, steps, deadline);
    release(core);
    Ok(changes(old, new, &d))
}

/// Builds the components that had to wait for old ones to stop.
async fn make_bound(
    core: &Arc<Core>,
    new: &Plan,
    bound: &[Arc<str>],
    made: &mut PreparedComponents,
) -> Result<(), Error> {
    for id in bound {
        made.component(core, new, id).await?;
    }
    core.probe(new, std::mem::take(&mut made.checks)).await
}

/// Reports a failed reload, and fails the pipeline if the old components were not restored.
fn give_up(core: &Arc<Core>, error: Error, restored: Result<(), Error>) -> Error {
    match restored {
        Ok(()) => {
            let message = format!("reload failed, keeping the previous configuration: {error}");
            core.emit(Severity::Error, "", message);
            error
        }
        Err(restore) => {
            let error = Error::NotRestored {
                change: Box::new(error),
                restore: Box::new(restore),
            };
            core.fail(Error::Failed {
                component: "pipeline".to_owned(),
                reason: error.to_string(),
            });
            error
        }
    }
}

/// Finishes components without a live input, now that the graph is complete again.
fn release(core: &Arc<Core>) {
    core.holding.store(false, Ordering::Release);
    let mut traversal = Traversal::default();
    core.graph.write().settle(&mut traversal);
    core.spawn_delivery(traversal);
    core.attach_taps();
}

type NewBuffers = HashMap<Arc<str>, (Arc<BufferIn>, BufferOut)>;

/// Opens a buffer for each sink that cannot reuse its current one.
fn open_buffers(core: &Core, old: &Plan, new: &Plan) -> Result<NewBuffers, Error> {
    let mut fresh = HashMap::new();
    for (id, sink) in &new.sinks {
        let entry = core.graph.read().sink_buffer(id);
        let fits = entry.is_some_and(|e| e.fits(&sink.buffer));
        if !fits || !old.sinks.contains_key(id) {
            fresh.insert(id.clone(), core.open_buffer(new, sink)?);
        }
    }
    Ok(fresh)
}
