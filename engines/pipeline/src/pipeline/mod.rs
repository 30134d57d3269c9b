//! Starting, monitoring, reloading and stopping a pipeline.

mod build;
mod observe;
mod reload;
mod run;
mod stop;

use std::{
    collections::HashMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use indexmap::IndexMap;
use parking_lot::{Mutex, RwLock};
use qd_core::{Severity, WatchCell};
use qd_pipeline_model::{InternalLog, Telemetry};
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
    task::AbortHandle,
};

use crate::{
    DuplicateCounts, Error, LoadedTables, Plan, Snapshot, StopReport,
    buffer::{BufferIn, BufferOut, BufferProbe},
    graph::{Graph, TransformNode},
    meter::PortMeter,
    sink::SinkControl,
    snapshot::State,
    spool::Spools,
    tap::{Ring, TapEvent, TapRequest},
};

pub use reload::Changes;

/// Runtime options that are not part of the configuration.
#[derive(Debug, Clone)]
pub struct Options {
    /// The time that a stop waits for sinks, after which remaining events count as lost (default: 60 s).
    pub shutdown_deadline: Duration,
    /// The time that a reload waits for a replaced or removed component before aborting it (default: 20 s).
    pub reload_deadline: Duration,
    /// The interval between snapshots (default: 1 s).
    pub snapshot_every: Duration,
    /// The metric registry (default: a new one).
    pub telemetry: Telemetry,
    /// The internal log (default: a new one).
    pub log: InternalLog,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            shutdown_deadline: Duration::from_secs(60),
            reload_deadline: Duration::from_secs(20),
            snapshot_every: Duration::from_secs(1),
            telemetry: Telemetry::new(),
            log: InternalLog::new(),
        }
    }
}

/// The lifecycle state of the whole pipeline.
#[derive(Debug, Clone)]
pub(crate) enum Status {
    Running,
    /// A component failed; the rest is being stopped.
    Failing(Arc<Error>),
    /// Every component has ended.
    Ended(Option<Arc<Error>>, StopReport),
}

pub(crate) struct RunningSource {
    pub(crate) run: u64,
    pub(crate) shutdown: watch::Sender<bool>,
    pub(crate) ended: watch::Receiver<bool>,
    pub(crate) abort: AbortHandle,
    pub(crate) ports: Vec<Arc<PortMeter>>,
    pub(crate) state: Arc<Mutex<State>>,
}

pub(crate) struct RunningSink {
    pub(crate) entry: Weak<BufferIn>,
    pub(crate) probe: BufferProbe,
    pub(crate) out: Weak<tokio::sync::Mutex<BufferOut>>,
    pub(crate) control: Arc<SinkControl>,
    pub(crate) ended: watch::Receiver<bool>,
    pub(crate) abort: AbortHandle,
    pub(crate) telemetry: Telemetry,
    pub(crate) state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct RunningComponents {
    pub(crate) sources: IndexMap<Arc<str>, RunningSource>,
    pub(crate) transforms: IndexMap<Arc<str>, Arc<TransformNode>>,
    pub(crate) sinks: IndexMap<Arc<str>, RunningSink>,
    /// Replaced and removed sinks that are still draining.
    pub(crate) draining: Vec<(Arc<str>, RunningSink)>,
}

/// State shared by all of a pipeline's tasks.
pub(crate) struct Core {
    pub(crate) graph: RwLock<Graph>,
    pub(crate) running: Mutex<RunningComponents>,
    pub(crate) plan: Mutex<Arc<Plan>>,
    /// The enrichment tables that components are built with.
    pub(crate) tables: Mutex<LoadedTables>,
    pub(crate) spools: Spools,
    pub(crate) aborted: Arc<AtomicBool>,
    /// Set during a reload, so that a source's exit does not finish its downstream components.
    pub(crate) holding: AtomicBool,
    pub(crate) stopping: AtomicBool,
    pub(crate) status: watch::Sender<Status>,
    /// The number of unfinished source, sink and delivery tasks.
    pub(crate) live: watch::Sender<usize>,
    pub(crate) report: Mutex<StopReport>,
    pub(crate) next_run: AtomicU64,
    pub(crate) options: Options,
    /// The handover scope of the pane that runs the pipeline, if any.
    pub(crate) scope: Option<String>,
    pub(crate) taps: Mutex<Vec<Weak<Ring>>>,
    pub(crate) tap_count: AtomicUsize,
    pub(crate) snapshot: WatchCell<Snapshot>,
    pub(crate) changed: Notify,
    pub(crate) reloads: AtomicU64,
    pub(crate) reloading: tokio::sync::Mutex<()>,
    /// The received and sent counts of each component at `before_at`, for computing rates.
    pub(crate) before: Mutex<HashMap<Arc<str>, (u64, u64)>>,
    pub(crate) before_at: Mutex<Instant>,
    pub(crate) runtime: Handle,
}

impl Core {
    pub(crate) fn emit(&self, severity: Severity, component: &str, message: impl Into<String>) {
        self.options
            .log
            .component(component)
            .emit(severity, message, Vec::new());
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }
}

/// A handle to a running pipeline. The pipeline runs until its inputs end or it is stopped, even without handles.
#[derive(Clone)]
pub struct Pipeline {
    pub(crate) core: Arc<Core>,
}

impl std::fmt::Debug for Pipeline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipeline")
            .field("status", &*self.core.status.borrow())
            .finish()
    }
}

impl Pipeline {
    /// Builds all components and starts them on the caller's tokio runtime, sinks first and sources last.
    ///
    /// # Errors
    /// A component fails to build, or a sink is unhealthy and `require_healthy` is set. Nothing is started then.
    pub async fn start(plan: Plan, options: Options) -> Result<Pipeline, Error> {
        build::start(plan, options).await
    }

    /// Waits until the pipeline ends: all sources finish, it is stopped, or a component fails.
    /// Fails if a component does, with its ID.
    pub async fn wait(&self) -> Result<StopReport, Arc<Error>> {
        let mut status = self.core.status.subscribe();
        let result = match status.wait_for(|s| matches!(s, Status::Ended(..))).await {
            Ok(s) => s.clone(),
            // The sender lives in the core, which lives as long as this handle.
            Err(_) => return Err(Arc::new(Error::Stopping)),
        };
        match result {
            Status::Ended(Some(error), _) => Err(error),
            Status::Ended(None, report) => Ok(report),
            Status::Running | Status::Failing(_) => Err(Arc::new(Error::Stopping)),
        }
    }

    /// Stops the sources, then drains transforms and sinks in topological order. At the deadline the remaining events
    /// are abandoned, reported to their sources as undelivered, and counted.
    pub async fn stop(&self) -> StopReport {
        self.stop_within(self.core.options.shutdown_deadline).await
    }

    /// As [`Pipeline::stop`], with an explicit deadline.
    pub async fn stop_within(&self, deadline: Duration) -> StopReport {
        stop::stop(&self.core, deadline).await
    }

    /// Opens a tap on passing events.
    pub fn tap(&self, request: TapRequest) -> Tap {
        let ring = Ring::new(request);
        self.core.taps.lock().push(Arc::downgrade(&ring));
        self.core.tap_count.fetch_add(1, Ordering::Relaxed);
        self.core.attach_taps();
        Tap {
            ring,
            core: Arc::downgrade(&self.core),
        }
    }

    /// Returns a handle to the latest and all future snapshots.
    pub fn snapshots(&self) -> WatchCell<Snapshot> {
        self.core.snapshot.clone()
    }

    /// Takes a fresh snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.core.observe();
        self.core.snapshot.load()
    }

    /// Returns the current counts of duplicates.
    pub fn duplicates(&self) -> DuplicateCounts {
        DuplicateCounts::from_telemetry(self.telemetry())
    }

    /// Returns the metric registry.
    pub fn telemetry(&self) -> &Telemetry {
        &self.core.options.telemetry
    }

    /// Returns the internal log.
    pub fn log(&self) -> &InternalLog {
        &self.core.options.log
    }
}

/// A subscription to passing events. Dropping it detaches it.
pub struct Tap {
    ring: Arc<Ring>,
    core: Weak<Core>,
}

impl std::fmt::Debug for Tap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tap").field("missed", &self.missed()).finish()
    }
}

impl Tap {
    /// The next event; `None` when the pipeline has ended.
    pub async fn next(&self) -> Option<TapEvent> {
        self.ring.next().await
    }

    /// The next event, if there is one.
    pub fn try_next(&self) -> Option<TapEvent> {
        self.ring.try_next()
    }

    /// Returns the number of matching events that were skipped or overwritten so far.
    pub fn missed(&self) -> u64 {
        self.ring.missed()
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        if let Some(core) = self.core.upgrade() {
            core.taps
                .lock()
                .retain(|t| t.upgrade().is_some_and(|t| !Arc::ptr_eq(&t, &self.ring)));
            core.tap_count.fetch_sub(1, Ordering::Relaxed);
            core.attach_taps();
        }
    }
}
