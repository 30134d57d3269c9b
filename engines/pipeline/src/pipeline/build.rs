//! Builds components and connects them.

use std::{
    collections::HashMap,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use futures::FutureExt;
use parking_lot::{Mutex, RwLock};
use qd_core::{Severity, WatchCell};
use qd_pipeline_model::{BoxFuture, BuildError, BuiltSink, Context, Sink, Source, Telemetry, blocking};
use smallvec::SmallVec;
use tokio::sync::{Notify, watch};

use super::{Core, Options, Pipeline, RunningComponents, Status, run::TaskGuard};
use crate::{
    Error, LoadedTables, OutputId, Plan, Snapshot, StopReport,
    buffer::{self, BufferIn, BufferOut},
    checkpoint_lock,
    graph::{Edge, Graph, Port, SinkEntry, SourceEntry, TransformEntry, TransformNode, panic_text},
    meter::PortMeter,
    plan::{ComponentPlan, SinkPlan, SourcePlan, TransformPlan},
    spool::Spools,
};

/// A source that is built but not started.
pub(super) struct PreparedSource {
    pub(super) source: Box<dyn Source>,
    pub(super) ports: Vec<Arc<PortMeter>>,
}

/// A sink that is built but not started.
pub(super) struct PreparedSink {
    pub(super) sink: Box<dyn Sink>,
    pub(super) healthcheck: BoxFuture<'static, Result<(), String>>,
    pub(super) telemetry: Telemetry,
}

pub(super) type PendingHealthcheck = (Arc<str>, BoxFuture<'static, Result<(), String>>);

fn context(core: &Core, plan: &Plan, common: &ComponentPlan, kind: &str) -> Context {
    Context {
        id: common.id.clone(),
        globals: plan.globals.clone(),
        telemetry: core.options.telemetry.component(&common.id, kind, &common.kind),
        log: core.options.log.component(&common.id),
        aborted: core.aborted.clone(),
    }
}

fn built<T>(id: &Arc<str>, result: std::thread::Result<Result<T, BuildError>>) -> Result<T, Error> {
    match result {
        Ok(Ok(made)) => Ok(made),
        Ok(Err(error)) => Err(Error::Build {
            component: id.to_string(),
            error,
        }),
        Err(payload) => Err(Error::Panicked {
            component: id.to_string(),
            reason: panic_text(&*payload),
        }),
    }
}

impl Core {
    /// Builds a component in a handover scope of its own, under which its listeners survive an upgrade. A build
    /// may block on files, such as certificates and checkpoints.
    async fn scoped<F: Future>(&self, id: &str, build: F) -> F::Output {
        let mut build = std::pin::pin!(build);
        let build = std::future::poll_fn(|cx| blocking(|| build.as_mut().poll(cx)));
        qd_os::handover::scoped(self.scope.as_ref().map(|pane| format!("{pane}/{id}")), build).await
    }

    pub(super) async fn make_source(&self, plan: &Plan, source: &SourcePlan) -> Result<PreparedSource, Error> {
        let mut cx = context(self, plan, &source.common, "source");
        cx.globals = with_proxy(&cx.globals, &source.proxy);
        let telemetry = cx.telemetry.clone();
        let tables = self.tables.lock().clone();
        let made = AssertUnwindSafe(tables.within_future(source.config.build(cx.clone())));
        let made = self.scoped(&source.common.id, made.catch_unwind()).await;
        let mut inner = built(&source.common.id, made)?;
        if let Some(file) = source.config.checkpoint_file(&cx.id, &cx.globals) {
            inner = built(&cx.id, Ok(blocking(|| checkpoint_lock::attach(inner, &file))))?;
        }
        let spooled = blocking(|| self.spools.attach(inner, source, plan.spooled.contains(&cx.id), &cx));
        Ok(PreparedSource {
            source: built(&source.common.id, Ok(spooled))?,
            ports: PortMeter::all(&source.common.id, source.config.outputs(), &telemetry),
        })
    }

    pub(super) fn make_transform(&self, plan: &Plan, transform: &TransformPlan) -> Result<Arc<TransformNode>, Error> {
        let common = &transform.common;
        let cx = context(self, plan, common, "transform");
        let telemetry = cx.telemetry.clone();
        let tables = self.tables.lock().clone();
        let build = AssertUnwindSafe(|| tables.within(|| transform.config.build(cx)));
        let made = blocking(|| std::panic::catch_unwind(build));
        Ok(Arc::new(TransformNode::new(
            common.id.clone(),
            built(&common.id, made)?,
            transform.config.input(),
            PortMeter::all(&common.id, transform.config.outputs(), &telemetry),
            telemetry,
        )))
    }

    pub(super) async fn make_sink(&self, plan: &Plan, sink: &SinkPlan) -> Result<PreparedSink, Error> {
        let mut cx = context(self, plan, &sink.common, "sink");
        cx.globals = with_proxy(&cx.globals, &sink.proxy);
        let telemetry = cx.telemetry.clone();
        let tables = self.tables.lock().clone();
        let made = AssertUnwindSafe(tables.within_future(sink.config.build(cx)));
        let made = self.scoped(&sink.common.id, made.catch_unwind()).await;
        let BuiltSink { sink, healthcheck } = built(&sink.common.id, made)?;
        Ok(PreparedSink {
            sink,
            healthcheck,
            telemetry,
        })
    }

    pub(super) fn open_buffer(&self, plan: &Plan, sink: &SinkPlan) -> Result<(Arc<BufferIn>, BufferOut), Error> {
        let telemetry = self
            .options
            .telemetry
            .component(&sink.common.id, "sink", &sink.common.kind);
        let log = self.options.log.component(&sink.common.id);
        let open = || buffer::open(&plan.globals.data_dir, &sink.common.id, &sink.buffer, &telemetry, &log);
        blocking(open).map_err(|error| Error::Buffer {
            component: sink.common.id.to_string(),
            error,
        })
    }

    /// Runs sink health checks. Waits for the results only if `require_healthy` is set.
    pub(super) async fn probe(self: &Arc<Core>, plan: &Plan, checks: Vec<PendingHealthcheck>) -> Result<(), Error> {
        if !plan.healthchecks {
            return Ok(());
        }
        let mut probes = Vec::new();
        for (id, check) in checks {
            let Some(sink) = plan.sinks.get(&id).filter(|s| s.healthcheck.enabled) else {
                continue;
            };
            let limit = sink.healthcheck.timeout;
            let core = self.clone();
            probes.push(async move {
                let check = AssertUnwindSafe(check).catch_unwind();
                let result = match tokio::time::timeout(limit, check).await {
                    Ok(Ok(result)) => result,
                    Ok(Err(payload)) => Err(format!("panicked: {}", panic_text(&*payload))),
                    Err(_) => Err(format!("timed out after {} s", limit.as_secs_f64())),
                };
                match &result {
                    Ok(()) => core.emit(Severity::Info, &id, "the health check passed"),
                    Err(reason) => core.emit(Severity::Error, &id, format!("the health check failed: {reason}")),
                }
                result.map_err(|reason| Error::Unhealthy {
                    component: id.to_string(),
                    reason,
                })
            });
        }
        let all = futures::future::join_all(probes);
        if plan.require_healthy {
            all.await.into_iter().collect()
        } else {
            self.runtime.spawn(async move {
                let _already_logged = all.await;
            });
            Ok(())
        }
    }
}

fn with_proxy(
    globals: &Arc<qd_pipeline_model::Globals>,
    proxy: &Arc<qd_pipeline_model::ProxySettings>,
) -> Arc<qd_pipeline_model::Globals> {
    if globals.proxy == *proxy {
        return globals.clone();
    }
    let mut own = (**globals).clone();
    own.proxy = proxy.clone();
    Arc::new(own)
}

/// A source's run ID, its ports, and whether it is still running.
type SourceWiring = (u64, Vec<Arc<PortMeter>>, bool);

/// The running components from which a graph is built.
pub(super) struct Parts {
    pub(super) sources: HashMap<Arc<str>, SourceWiring>,
    pub(super) transforms: HashMap<Arc<str>, Arc<TransformNode>>,
    pub(super) sinks: HashMap<Arc<str>, (Option<Arc<BufferIn>>, Telemetry)>,
}

pub(super) fn wire(plan: &Plan, parts: &Parts) -> Graph {
    let mut readers: HashMap<&OutputId, SmallVec<Edge, 2>> = HashMap::new();
    for (at, t) in plan.transforms.values().enumerate() {
        for input in &t.inputs {
            readers.entry(input).or_default().push(Edge::Transform(at));
        }
    }
    for (at, s) in plan.sinks.values().enumerate() {
        for input in &s.inputs {
            readers.entry(input).or_default().push(Edge::Sink(at));
        }
    }
    let ports = |meters: &[Arc<PortMeter>]| -> Vec<Port> {
        meters
            .iter()
            .map(|meter| Port {
                meter: meter.clone(),
                edges: readers.get(&meter.id).cloned().unwrap_or_default(),
            })
            .collect()
    };
    let mut graph = Graph::default();
    for id in plan.sources.keys() {
        if let Some((run, meters, live)) = parts.sources.get(id) {
            graph.sources.insert(
                *run,
                SourceEntry {
                    ports: ports(meters),
                    live: *live,
                    is_acknowledged: !plan.unacknowledged.contains(id),
                },
            );
        }
    }
    for id in plan.transforms.keys() {
        if let Some(node) = parts.transforms.get(id) {
            graph.transforms.push(TransformEntry {
                node: node.clone(),
                ports: ports(&node.ports),
                is_acknowledged: !plan.unacknowledged.contains(id),
            });
        }
    }
    for (id, sink) in &plan.sinks {
        if let Some((entry, telemetry)) = parts.sinks.get(id) {
            graph.sinks.push(SinkEntry {
                id: id.clone(),
                takes: sink.config.input(),
                telemetry: telemetry.clone(),
                entry: entry.clone(),
                is_acknowledged: !plan.unacknowledged.contains(id),
            });
        }
    }
    graph
}

pub(super) async fn load_tables(plan: &Arc<Plan>) -> Result<LoadedTables, Error> {
    let plan = plan.clone();
    match tokio::task::spawn_blocking(move || plan.load_tables()).await {
        Ok(loaded) => loaded,
        Err(_) => Err(Error::Stopping),
    }
}

/// Boxed, so that the pipeline's tasks are compiled once, here, and not in each crate that awaits this.
pub(super) fn start(plan: Plan, options: Options) -> qd_pipeline_model::BoxFuture<'static, Result<Pipeline, Error>> {
    Box::pin(build_and_start(plan, options))
}

async fn build_and_start(plan: Plan, options: Options) -> Result<Pipeline, Error> {
    let core = Arc::new(Core {
        scope: qd_os::handover::scope(),
        graph: RwLock::default(),
        running: Mutex::default(),
        plan: Mutex::new(Arc::new(plan)),
        tables: Mutex::default(),
        spools: Spools::default(),
        aborted: Arc::new(AtomicBool::new(false)),
        holding: AtomicBool::new(false),
        stopping: AtomicBool::new(false),
        status: watch::Sender::new(Status::Running),
        live: watch::Sender::new(0),
        report: Mutex::new(StopReport::default()),
        next_run: AtomicU64::new(0),
        options,
        taps: Mutex::default(),
        tap_count: AtomicUsize::new(0),
        snapshot: WatchCell::new(Snapshot::default()),
        changed: Notify::new(),
        reloads: AtomicU64::new(0),
        reloading: tokio::sync::Mutex::new(()),
        before: Mutex::default(),
        before_at: Mutex::new(Instant::now()),
        runtime: tokio::runtime::Handle::current(),
    });
    let plan = core.plan.lock().clone();
    blocking(|| plan.check_data_dir()).map_err(|error| Error::Config(vec![error]))?;
    *core.tables.lock() = load_tables(&plan).await?;
    let mut parts = Parts {
        sources: HashMap::new(),
        transforms: HashMap::new(),
        sinks: HashMap::new(),
    };
    let mut running = RunningComponents::default();
    for (id, t) in &plan.transforms {
        let node = core.make_transform(&plan, t)?;
        parts.transforms.insert(id.clone(), node.clone());
        running.transforms.insert(id.clone(), node);
    }
    let (mut sinks, mut checks) = (Vec::new(), Vec::new());
    for (id, s) in &plan.sinks {
        let made = core.make_sink(&plan, s).await?;
        checks.push((id.clone(), made.healthcheck));
        sinks.push((id, s, made.sink, made.telemetry));
    }
    let mut sources = Vec::new();
    for (id, s) in &plan.sources {
        sources.push((id, core.make_source(&plan, s).await?));
    }
    core.probe(&plan, checks).await?;
    // Only opening a buffer can fail from here on, and that happens before any events flow.
    let mut opened = Vec::new();
    for (id, s, sink, telemetry) in sinks {
        let (entry, out) = core.open_buffer(&plan, s)?;
        opened.push((id, sink, telemetry, entry, out));
    }
    let live = TaskGuard::new(&core);
    for (id, sink, telemetry, entry, out) in opened {
        let out = Arc::new(tokio::sync::Mutex::new(out));
        let running_sink = core.spawn_sink(id, sink, &entry, out, telemetry.clone());
        parts.sinks.insert(id.clone(), (Some(entry), telemetry));
        running.sinks.insert(id.clone(), running_sink);
    }
    let mut starts = Vec::new();
    for (id, made) in sources {
        let run = core.next_run.fetch_add(1, Ordering::Relaxed);
        parts.sources.insert(id.clone(), (run, made.ports.clone(), true));
        starts.push((id, run, made));
    }
    {
        let mut graph = core.graph.write();
        *graph = wire(&plan, &parts);
    }
    drop(parts);
    for (id, run, made) in starts {
        let source = core.spawn_source(id, run, made.source, made.ports);
        running.sources.insert(id.clone(), source);
    }
    for node in running.transforms.values() {
        core.spawn_ticker(node);
    }
    *core.running.lock() = running;
    // A pipeline without sources ends immediately.
    let mut traversal = crate::graph::Traversal::default();
    core.graph.write().settle(&mut traversal);
    core.spawn_delivery(traversal);
    core.runtime.spawn(core.clone().watch());
    core.emit(Severity::Info, "", "the pipeline has started");
    drop(live);
    Ok(Pipeline { core })
}
