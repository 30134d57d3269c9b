//! The proxy as a supervised session engine.
//!
//! It publishes a [`Snapshot`] every 500 ms, emits a record per request while records have a reader, and checks
//! certificate files every second. An invalid plan is rejected and the current one stays active.

use std::{sync::Arc, time::Duration};

use qd_core::{
    Record, Schema, Severity,
    filter::FieldType,
    input_priority::yielding,
    supervise::{Context, Engine, Health, Request},
};
use qd_os::handover;
use qd_os::text::escape_line;
use qd_proxy_content::Rules;
use qd_proxy_policy::fault::FaultError;
use tokio::time::MissedTickBehavior;

use crate::{
    manage::caches::{CacheCommand, CacheError, CacheView},
    manage::proxy::{Changes, Drain, Options, Proxy},
    manage::replay::{ReplayError, ReplayRequest},
    manage::snapshot::{EndpointView, ListenerView, Snapshot},
    manage::{endpoint_state::EndpointState, listener_state::PlanError},
    observe::flow::Flow,
    observe::tap::{Tap, TapRequest},
    plan::Plan,
    request::hold::{HeldFlow, Hold, HoldError, Release, ReleaseError},
    state::handover::SessionOptions,
    workers::WorkerEvent,
};

const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which flows are converted to records.
const RECORD_INTERVAL: Duration = Duration::from_millis(50);
const QUEUE_CAPACITY: usize = 8192;

/// The engine's start-up settings.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// The initial plan.
    pub plan: Plan,
    /// Runtime options.
    pub options: Options,
    /// The graceful shutdown timeout.
    pub deadline: Duration,
}

/// Endpoints from service discovery. They override those of the current and later plans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredEndpoints {
    /// The cluster; default: the plan's first.
    pub cluster: Option<String>,
    /// Addresses and weights. An empty list restores the plan's endpoints.
    pub endpoints: Vec<(crate::plan::Address, u32)>,
}

impl DiscoveredEndpoints {
    fn is_for(&self, cluster: &crate::plan::Cluster) -> bool {
        self.cluster.as_ref().is_none_or(|name| *name == cluster.name)
    }
}

fn overlaid(mut plan: Plan, discovered: &[DiscoveredEndpoints]) -> Plan {
    for found in discovered.iter().filter(|d| !d.endpoints.is_empty()) {
        if let Some(cluster) = plan.clusters.iter_mut().find(|c| found.is_for(c)) {
            cluster.endpoints.clone_from(&found.endpoints);
        }
    }
    plan
}

/// Applies discovered endpoints, and emits a record if they changed.
async fn discover(
    proxy: &Proxy,
    plan: &Plan,
    known: &mut Vec<DiscoveredEndpoints>,
    found: DiscoveredEndpoints,
    cx: &Context<ProxyEngine>,
) -> Reply {
    let Some(cluster) = plan.clusters.iter().find(|c| found.is_for(c)) else {
        return Reply::Refused(format!("proxy cluster {} not found", found.cluster.unwrap_or_default()));
    };
    let before = known
        .iter()
        .find(|d| d.cluster == found.cluster)
        .map_or(&[][..], |d| &d.endpoints);
    // A pipe that stops for an upgrade withdraws its endpoints, but they stay in use.
    if before == found.endpoints || handover::in_progress() {
        return Reply::Done(false);
    }
    let used = if found.endpoints.is_empty() {
        &cluster.endpoints
    } else {
        &found.endpoints
    };
    let names: Vec<String> = used.iter().map(|(address, _)| address.to_string()).collect();
    let mut all: Vec<DiscoveredEndpoints> = known.iter().filter(|d| d.cluster != found.cluster).cloned().collect();
    all.push(found);
    let (proxy, new) = (proxy.clone(), overlaid(plan.clone(), &all));
    match tokio::task::spawn_blocking(move || proxy.apply(&new)).await {
        Ok(Ok(_)) => *known = all,
        Ok(Err(e)) => return Reply::Refused(e.to_string()),
        Err(e) => return Reply::Refused(e.to_string()),
    }
    let body = format!("cluster `{}` now has the endpoints {}", cluster.name, names.join(", "));
    cx.records().offer(
        cx.record(Severity::Info)
            .field("event", "endpoints")
            .body(body)
            .finish(),
    );
    Reply::Done(true)
}

/// A command to the engine.
#[derive(Debug)]
pub enum Command {
    /// Apply a plan.
    Apply(Box<Plan>),
    /// Apply discovered endpoints. [`Reply::Done`] is true if they changed.
    Discovered(DiscoveredEndpoints),
    /// Subscribe to flows.
    Tap(TapRequest),
    /// Close a connection.
    Close(u64),
    /// Drain or restore an endpoint.
    Drain(u64, Drain),
    /// Inject a fault.
    Inject(Box<qd_proxy_policy::Fault>),
    /// End a fault.
    EndFault(u64),
    /// Set the redaction rules for new flows.
    Redact(Box<Rules>),
    /// Hold flows.
    Hold(Box<Hold>),
    /// Remove a hold rule and release its flows.
    EndHold(u64),
    /// Get a held flow by ID.
    Held(u64),
    /// Resume, edit or kill a held flow.
    Release(u64, Box<Release>),
    /// Replay a request. The reply comes when its flow has ended.
    Replay(Box<ReplayRequest>),
    /// Inspect, purge or configure caches.
    Cache(CacheCommand),
}

/// The reply to a [`Command`].
#[derive(Debug)]
pub enum Reply {
    /// The changes made by a plan, or its error.
    Applied(Result<Changes, PlanError>),
    /// The new tap.
    Tap(Tap),
    /// Whether the target existed or changed.
    Done(bool),
    /// The reason that discovered endpoints or cache settings were rejected.
    Refused(String),
    /// The fault's ID.
    Injected(Result<u64, FaultError>),
    /// The hold rule's ID.
    Holding(Result<u64, HoldError>),
    /// The held flow.
    Held(Option<Box<HeldFlow>>),
    /// The result of a release.
    Released(Result<(), ReleaseError>),
    /// The replayed flow.
    Replayed(Result<Arc<Flow>, ReplayError>),
    /// The number of cache entries removed.
    Purged(Result<usize, CacheError>),
}

/// The proxy's engine.
#[derive(Debug)]
pub struct ProxyEngine;

/// A flow as a record: fields have the names that filters of the pane use.
pub fn record(flow: &Flow, cx: &Context<ProxyEngine>) -> Option<Record> {
    let text = |b: &[u8]| escape_line(&String::from_utf8_lossy(b));
    let (end, request) = (flow.end()?, flow.request());
    let grpc_error = flow
        .grpc_status()
        .and_then(|code| qd_proxy_policy::GrpcCode(code).error_label());
    let severity = match (end.status, &end.fault) {
        (_, Some(_)) | (500.., _) => Severity::Error,
        _ if end.failed => Severity::Error,
        (400.., _) => Severity::Warn,
        _ if grpc_error.is_some() => Severity::Warn,
        _ => Severity::Info,
    };
    let method = text(request.method());
    let target = text(request.target());
    let grpc = grpc_error.map(|label| format!(" {label}")).unwrap_or_default();
    let line = format!("{method} {target} {}{grpc}", end.status);
    // Use the flow's end time, not the batch's, so that it sorts correctly among log lines.
    let at = qd_core::Instant {
        wall: flow.started().after(end.timings.end),
        mono: cx.now().mono,
    };
    let mut record = Record::build(cx.source(), at, severity)
        .field("method", method)
        .field("path", target)
        .field("host", request.host().map(text))
        .field("status", end.status)
        .field("duration", end.timings.end)
        .field("size", qd_core::Bytes(end.response_body.length))
        .field("route", end.route.as_deref())
        .field("endpoint", end.endpoint.as_deref())
        .field("src", flow.client.map(|c| c.to_string()))
        .field("tls", flow.tls)
        .field("flow", flow.id)
        .field("retry", u64::from(end.attempts.saturating_sub(1)));
    if let Some(status) = flow.grpc_status() {
        record = record.field("grpc.status", status);
    }
    if let Some(result) = flow.cache() {
        record = record.field("cache", result);
    }
    if let Some((word, _)) = &end.fault {
        record = record.field("cause", *word);
    }
    Some(record.body(line).finish())
}

fn worker_record(event: &WorkerEvent, cx: &Context<ProxyEngine>) -> Record {
    let at = qd_core::Instant {
        wall: event.time,
        mono: cx.now().mono,
    };
    Record::build(cx.source(), at, event.severity)
        .field("worker", &*event.worker)
        .field("event", event.event)
        .body(event.message.clone())
        .finish()
}

fn health(snapshot: &Snapshot) -> Health {
    if let Some(l) = snapshot.listeners.iter().find(|l| l.tls_problem.is_some()) {
        let why = l.tls_problem.as_deref().unwrap_or_default();
        return Health::degraded(format!("listener `{}` keeps its old certificate: {why}", l.name));
    }
    let open = snapshot.endpoints.iter().filter(|e| e.breaker != "closed").count();
    match open {
        0 => Health::healthy(),
        n if n == snapshot.endpoints.len() => Health::failing("all endpoints have an open circuit breaker".to_owned()),
        n => Health::degraded(format!(
            "{n} of {} endpoints have an open circuit breaker",
            snapshot.endpoints.len()
        )),
    }
}

/// Whether two snapshots are equal, ignoring values that decay with time.
fn is_same(a: &Snapshot, b: &Snapshot) -> bool {
    // Rates of the last minute fall when nothing comes.
    let steady = |s: &Snapshot| {
        s.faults.is_empty()
            && s.holds.is_empty()
            && s.endpoints.iter().all(|e| e.breaker == "closed")
            && s.routes.iter().all(|r| r.effective.rps <= 0.0)
    };
    let endpoint = |e: &EndpointView| {
        (
            e.id,
            e.pending,
            e.connections,
            e.idle,
            e.draining,
            e.requests,
            e.failures,
            e.health,
        )
    };
    let listener = |l: &ListenerView| (l.address.clone(), l.refused, l.tls_problem.clone());
    let cache = |cache: &CacheView| (cache.entries, cache.bytes);
    steady(a)
        && steady(b)
        && a.totals == b.totals
        && a.plans == b.plans
        && a.connection_count == b.connection_count
        && a.endpoints.iter().map(endpoint).eq(b.endpoints.iter().map(endpoint))
        && a.listeners.iter().map(listener).eq(b.listeners.iter().map(listener))
        && a.caches.iter().map(cache).eq(b.caches.iter().map(cache))
}

/// The next flow, not before `rest`.
async fn next(flows: &mut Option<Tap>, rest: tokio::time::Instant) -> Option<std::sync::Arc<Flow>> {
    let tap = flows.as_mut()?;
    tokio::time::sleep_until(rest).await;
    tap.next().await
}

fn answer(proxy: &Proxy, command: Command) -> Reply {
    match command {
        Command::Apply(plan) => Reply::Applied(proxy.apply(&plan)),
        Command::Tap(request) => Reply::Tap(proxy.tap(request)),
        Command::Close(id) => Reply::Done(proxy.close(id)),
        Command::Drain(id, drain) => Reply::Done(proxy.drain_endpoint(id, drain)),
        Command::Inject(fault) => Reply::Injected(proxy.inject(*fault)),
        Command::EndFault(id) => Reply::Done(proxy.end_fault(id)),
        Command::Redact(rules) => {
            proxy.redact(*rules);
            Reply::Done(true)
        }
        Command::Hold(hold) => Reply::Holding(proxy.hold(*hold)),
        Command::EndHold(id) => Reply::Done(proxy.end_hold(id)),
        Command::Held(id) => Reply::Held(proxy.held(id).map(Box::new)),
        Command::Release(id, release) => Reply::Released(proxy.release(id, *release)),
        Command::Cache(CacheCommand::Purge(purge)) => Reply::Purged(proxy.purge(&purge)),
        Command::Cache(CacheCommand::Configure(route, _)) => Reply::Refused(format!("route `{route}` not found")),
        Command::Replay(_) | Command::Discovered(_) => Reply::Done(false),
    }
}

impl Engine for ProxyEngine {
    type Config = EngineConfig;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = Snapshot;
    type Error = PlanError;
    const KIND: &'static str = "proxy";

    fn schema() -> Schema {
        Schema::records()
            .with("method", FieldType::Keyword, "the request's method")
            .with("path", FieldType::Keyword, "the request target")
            .with("host", FieldType::Keyword, "the requested host")
            .with("status", FieldType::Number, "the response status")
            .with(
                "duration",
                FieldType::Duration,
                "from request headers to end of response",
            )
            .with("size", FieldType::Bytes, "response body size")
            .with("route", FieldType::Keyword, "the matched route")
            .with("endpoint", FieldType::Keyword, "the upstream endpoint")
            .with("grpc.status", FieldType::Number, "the gRPC status")
            .with("retry", FieldType::Number, "number of retries")
            .with("tls", FieldType::Bool, "whether the client used TLS")
            .with("src", FieldType::Keyword, "the client's address")
            .with("cache", FieldType::Keyword, "the cache result, such as hit or miss")
            .with("cause", FieldType::Keyword, "the cause of a proxy error")
            .with("worker", FieldType::Keyword, "the Worker that logged the message")
            .with(
                "event",
                FieldType::Keyword,
                "console, exception, limit, load, dropped or endpoints",
            )
    }

    async fn run(config: EngineConfig, cx: Context<Self>) -> Result<(), PlanError> {
        Self::run_in_session(config, SessionOptions::default(), |_| {}, cx).await
    }
}

impl ProxyEngine {
    /// Runs the engine with restricted access and with listeners that survive an upgrade. `prepare` is called before
    /// the proxy listens, so a tap that it opens misses no request. Fails if the first plan cannot be applied.
    pub async fn run_in_session(
        config: EngineConfig,
        session: SessionOptions,
        prepare: impl FnOnce(&Proxy) + Send + 'static,
        mut cx: Context<Self>,
    ) -> Result<(), PlanError> {
        let scope = session.scope.clone();
        let mut worker_log = session.workers.log();
        // The events of an earlier run have their records already.
        worker_log.take();
        let inherited = scope.as_deref().and_then(EndpointState::take).unwrap_or_default();
        let (plan, options) = (config.plan, config.options);
        let mut deadline = config.deadline;
        let (mut configured, mut discovered) = (plan.clone(), inherited.discovered());
        let plan = overlaid(plan, &discovered);
        // Binding and reading certificates block.
        let started = tokio::task::spawn_blocking(move || {
            let proxy = Proxy::idle(options, std::sync::Arc::new(qd_core::RealClock::new()), &session)?;
            inherited.restore(&proxy, &plan)?;
            // Before it listens, so that the very first request has a record.
            let tap = proxy.tap(TapRequest {
                queue: QUEUE_CAPACITY,
                body: 0,
            });
            prepare(&proxy);
            proxy.apply(&plan).map(|_| (proxy, tap))
        })
        .await;
        let (proxy, tap) = started.map_err(|e| PlanError::Stopped(e.to_string()))??;
        cx.publish(proxy.snapshot());
        cx.running();
        let records = cx.records();
        let mut flows = Some(tap);
        let mut lost = 0;
        let mut pace = tokio::time::interval(SNAPSHOT_INTERVAL);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut rounds = 0u64;
        let mut certificate_check = qd_core::BlockingPoll::default();
        let (mut last, mut moved) = (Snapshot::default(), true);
        // Flows are converted in batches, not before this time.
        let mut rest = tokio::time::Instant::now();
        loop {
            let recording = flows.is_some() && records.is_read();
            tokio::select! {
                request = cx.next() => match request {
                    None => {
                        let cut = match scope.as_deref().filter(|_| handover::in_progress()) {
                            Some(scope) => {
                                if let Err(error) = EndpointState::save(scope, &proxy, &discovered) {
                                    tracing::warn!(
                                        target: "qd_proxy::engine",
                                        "cannot hand over the proxy's endpoints: {error}"
                                    );
                                }
                                proxy.hand_over().await
                            }
                            None => proxy.stop(deadline).await,
                        };
                        // The last requests get their records too.
                        let last = std::iter::from_fn(|| flows.as_mut()?.try_next());
                        last.filter_map(|flow| record(&flow, &cx)).for_each(|r| records.offer(r));
                        worker_log.take().iter().for_each(|event| records.offer(worker_record(event, &cx)));
                        if cut > 0 {
                            let body = format!("shutdown timed out; closed {cut} connections");
                            records.offer(cx.record(Severity::Warn).body(body).finish());
                        }
                        return Ok(());
                    }
                    Some(Request { command: Command::Replay(request), reply }) => {
                        let proxy = proxy.clone();
                        // Spawned, because it waits for the upstream.
                        tokio::spawn(async move { reply.send(Reply::Replayed(proxy.replay(*request).await)) });
                    }
                    Some(Request { command: Command::Discovered(found), reply }) => {
                        reply.send(discover(&proxy, &configured, &mut discovered, found, &cx).await);
                    }
                    Some(Request { command, reply }) => {
                        let changes_caches = matches!(command, Command::Cache(_));
                        let (command, next) = match command {
                            Command::Apply(plan) => {
                                (Command::Apply(Box::new(overlaid((*plan).clone(), &discovered))), Some(plan))
                            }
                            Command::Cache(CacheCommand::Configure(route, cache))
                                if let Some(plan) = crate::manage::caches::configure(configured.clone(), &route, cache.as_ref()) =>
                            {
                                (Command::Apply(Box::new(overlaid(plan.clone(), &discovered))), Some(Box::new(plan)))
                            }
                            other => (other, None),
                        };
                        let target = proxy.clone();
                        let result = tokio::task::spawn_blocking(move || answer(&target, command)).await;
                        if let Ok(result) = result {
                            if let (Reply::Applied(Ok(_)), Some(plan)) = (&result, next) {
                                (deadline, configured) = (plan.deadline, *plan);
                            }
                            // Before the reply, so that `qd proxy stat` after a purge shows its effect.
                            if changes_caches {
                                cx.publish(proxy.snapshot());
                            }
                            reply.send(result);
                        }
                    }
                },
                () = proxy.shutdown_requested() => {
                    proxy.stop(deadline).await;
                    return Ok(());
                }
                _ = pace.tick() => {
                    rounds += 1;
                    if rounds.is_multiple_of(2) && proxy.uses_tls() {
                        let checked = proxy.clone();
                        let reloaded = certificate_check.poll(move || checked.reload_certificates()).await;
                        for (place, result) in reloaded.unwrap_or_default() {
                            let (severity, body) = match result {
                                Ok(()) => (Severity::Info, format!("{place}: certificate reloaded")),
                                Err(e) => (Severity::Error, format!("{place}: cannot reload the certificate; keeping the old one: {e}")),
                            };
                            records.offer(cx.record(severity).body(body).finish());
                        }
                    }
                    // The first round is at once, maybe before the reader has come.
                    if rounds > 1 && !records.is_read() {
                        flows = None;
                    }
                    let snapshot = proxy.snapshot();
                    // Publish only changes, and once more after the last so that rates fall to zero.
                    let moves = !is_same(&last, &snapshot);
                    if moves || moved {
                        cx.set_health(health(&snapshot));
                        last = snapshot.clone();
                        cx.publish(snapshot);
                    }
                    moved = moves;
                }
                () = worker_log.changed(), if records.is_read() => {
                    yielding(worker_log.take()).for_each(|event| records.offer(worker_record(&event, &cx)));
                }
                // Records are made only for those who read them.
                () = records.wanted(), if !recording => {
                    flows.get_or_insert_with(|| proxy.tap(TapRequest { queue: QUEUE_CAPACITY, body: 0 }));
                    lost = 0;
                }
                flow = next(&mut flows, rest), if recording => {
                    rest = tokio::time::Instant::now() + RECORD_INTERVAL;
                    if let Some(tap) = &mut flows {
                        let mut batch: Vec<_> = flow.into_iter().collect();
                        tap.drain(&mut batch, QUEUE_CAPACITY);
                        yielding(batch).filter_map(|flow| record(&flow, &cx)).for_each(|r| records.offer(r));
                        if tap.dropped() > lost {
                            let body = format!("dropped {} request records: the queue is full", tap.dropped() - lost);
                            lost = tap.dropped();
                            records.offer(cx.record(Severity::Warn).body(body).finish());
                        }
                    }
                }
            }
        }
    }
}
