//! The admin endpoint. It has Linkerd's `/live`, `/ready`, `/metrics`, `/proxy-log-level` and `/shutdown`, and JSON at
//! `/snapshot`, `/stat`, `/routes`, `/endpoints`, `/connections` and `/errors`.
//!
//! It serves one HTTP/1 request per connection. Requests with `Origin` are rejected, so a web page cannot stop the
//! proxy.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use qd_http::pages::{self, PageServer, TextResponse};
use qd_proxy_policy::{BreakerState, ConcurrencyLimit};
use qd_proxy_telemetry::metrics::Page;
use serde::Serialize;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{
    accept::listener::{AcceptSocket, BoundSocket},
    net::io::Io,
    plan::Bind,
    state::shared::Shared,
};

const MAX_CONNECTIONS: usize = 64;
/// Time allowed for a request and its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BODY_BYTES: usize = 1_024;

/// Access to the log filter, for `/proxy-log-level`.
pub trait LogLevel: Send + Sync {
    /// The present filter, such as `warn,qd_proxy=debug`.
    fn get(&self) -> String;

    /// Sets the filter.
    fn set(&self, filter: &str) -> Result<(), String>;
}

#[derive(Debug)]
pub(crate) struct AdminSlot {
    pub(crate) bind: Bind,
    pub(crate) local: Option<SocketAddr>,
    closed: AtomicBool,
    close: Notify,
    /// The accept loop and each connection hold a receiver.
    pub(crate) tasks: watch::Sender<()>,
}

impl AdminSlot {
    pub(crate) fn new(bind: &Bind, bound: &BoundSocket) -> AdminSlot {
        AdminSlot {
            bind: bind.clone(),
            local: bound.local(),
            closed: AtomicBool::new(false),
            close: Notify::new(),
            tasks: watch::Sender::new(()),
        }
    }

    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.close.notify_one();
        if let Bind::Unix(path) = &self.bind {
            qd_os::handover::remove_socket_file(path);
        }
    }
}

/// Serves until the socket is closed.
pub(crate) async fn serve(shared: Arc<Shared>, slot: Arc<AdminSlot>, bound: BoundSocket) {
    let (_registration, task) = (bound.registration(), slot.tasks.subscribe());
    let is_loopback = slot.local.is_some_and(|at| at.ip().to_canonical().is_loopback());
    let Ok(socket) = AcceptSocket::new(bound) else {
        return;
    };
    let room = ConcurrencyLimit::new(MAX_CONNECTIONS);
    while !slot.closed.load(Ordering::Acquire) {
        tokio::select! {
            () = slot.close.notified() => {}
            taken = socket.accept() => match taken {
                Ok((io, _)) if !io.is_admitted(shared.session.admin_access) => io.reset_on_close(),
                Ok((io, _)) => {
                    // Connections beyond the limit are closed at once.
                    if let Some(permit) = room.try_acquire() {
                        let (shared, task) = (Arc::clone(&shared), task.clone());
                        tokio::spawn(async move {
                            let _ = timeout(REQUEST_TIMEOUT, serve_connection(&shared, io, is_loopback)).await;
                            drop((permit, task));
                        });
                    }
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
        }
    }
}

fn json(value: &impl Serialize) -> TextResponse {
    match serde_json::to_string(value) {
        Ok(body) => TextResponse::ok(pages::JSON, body + "\n"),
        Err(e) => TextResponse::text(500, format!("{e}\n")),
    }
}

async fn serve_connection(shared: &Shared, mut io: Io, is_loopback: bool) {
    let server = PageServer {
        hosts: is_loopback.then_some(shared.session.admin_access),
        keep_alive: false,
        header_timeout: REQUEST_TIMEOUT,
        max_head_bytes: 16 * 1024,
        max_headers: 64,
    };
    let served = server.serve(&mut io, |request| async move {
        let (head, body) = request.into_parts();
        match pages::read_body(body, MAX_BODY_BYTES).await {
            Ok(body) => respond(shared, &head, &body),
            Err(rejection) => rejection,
        }
    });
    served.await;
    // Closing with unread input would reset the connection and lose the response.
    let _closed = tokio::io::copy(&mut io, &mut tokio::io::sink()).await;
}

fn respond(shared: &Shared, head: &http::request::Parts, body: &[u8]) -> TextResponse {
    if head.headers.contains_key("origin") {
        return TextResponse::text(403, "requests with an Origin header are forbidden\n");
    }
    let (method, path) = (head.method.as_str(), head.uri.path());
    let reads = matches!(method, "GET" | "HEAD");
    match path {
        "/shutdown" if !shared.allows_shutdown.load(Ordering::Acquire) => TextResponse::text(
            403,
            "/shutdown is disabled; enable it with --admin-shutdown, or `admin.shutdown` in the configuration\n",
        ),
        "/shutdown" => {
            if method != "POST" {
                return TextResponse::text(405, "use POST to shut down the proxy\n");
            }
            shared.request_shutdown();
            TextResponse::text(200, "shutting down\n")
        }
        "/proxy-log-level" => log_level(shared, method, body),
        _ if !reads => TextResponse::text(405, "method not allowed; use GET\n"),
        "/live" => TextResponse::text(200, "live\n"),
        "/ready" => match shared.ready.load(Ordering::Acquire) {
            true => TextResponse::text(200, "ready\n"),
            false => TextResponse::text(503, "not ready\n"),
        },
        "/metrics" => TextResponse::ok(pages::PROMETHEUS, metrics(shared)),
        "/snapshot" => json(&shared.snapshot()),
        "/stat" => {
            let s = shared.snapshot();
            json(&serde_json::json!({
                "totals": s.totals, "listeners": s.listeners, "connections": s.connection_count,
                "in_flight": s.in_flight, "max_in_flight": s.max_in_flight, "plans": s.plans, "faults": s.faults,
            }))
        }
        "/routes" => json(&shared.snapshot().routes),
        "/endpoints" => json(&shared.snapshot().endpoints),
        "/connections" => json(&shared.snapshot().connections),
        "/errors" => json(&shared.snapshot().errors),
        _ => TextResponse::text(
            404,
            "not found; try /live /ready /metrics /proxy-log-level /shutdown /snapshot /stat /routes /endpoints /connections /errors\n",
        ),
    }
}

fn log_level(shared: &Shared, method: &str, body: &[u8]) -> TextResponse {
    let Some(log) = shared.log.lock().clone() else {
        return TextResponse::text(404, "this process has no adjustable log filter\n");
    };
    match method {
        "GET" | "HEAD" => TextResponse::text(200, log.get() + "\n"),
        "PUT" | "POST" => {
            let filter = String::from_utf8_lossy(body);
            match log.set(filter.trim()) {
                Ok(()) => TextResponse::text(200, log.get() + "\n"),
                Err(why) => TextResponse::text(400, why + "\n"),
            }
        }
        _ => TextResponse::text(405, "use GET to read the log filter or PUT to set it\n"),
    }
}

type Rows = Vec<(Vec<(&'static str, String)>, f64)>;

#[allow(clippy::cast_precision_loss, reason = "Prometheus counts in floating point")]
fn count(n: u64) -> f64 {
    n as f64
}

/// Renders all metrics in the Prometheus text format.
pub(crate) fn metrics(shared: &Shared) -> String {
    shared.conns.count_bytes();
    let mut page = Page::default();
    shared.metrics.write(&mut page);
    routes(shared, &mut page);
    crate::manage::caches::write_metrics(shared, &mut page);
    endpoints(shared, &mut page);
    let errors = shared.errors.view();
    page.family(
        "proxy_errors_total",
        "counter",
        "Total count of requests that failed with a proxy error.",
        errors
            .iter()
            .map(|e| (vec![("error", e.cause.to_owned())], count(e.count))),
    );
    let (log, tracer) = {
        let sinks = shared.sinks.lock();
        (
            sinks.log.as_ref().map(|l| l.counts()),
            sinks.tracer.as_ref().map(|t| t.counts()),
        )
    };
    for (name, help, counts) in [
        ("access_log_lines_total", "Access log lines written and dropped.", log),
        ("span_export_total", "Spans exported and dropped.", tracer),
    ] {
        let rows: Rows = counts
            .into_iter()
            .flat_map(|(good, lost)| {
                [
                    (vec![("outcome", "written".to_owned())], count(good)),
                    (vec![("outcome", "dropped".to_owned())], count(lost)),
                ]
            })
            .collect();
        page.family(name, "counter", help, rows);
    }
    let flight = [(Vec::new(), count(shared.room.taken() as u64))];
    page.family("requests_in_flight", "gauge", "Requests in flight.", flight);
    let plans = [(Vec::new(), count(shared.plans.load(Ordering::Relaxed)))];
    page.family("config_applied_total", "counter", "Configurations applied.", plans);
    page.finish()
}

/// A label beside a route's own, where there is one, and the value.
type Labelled = (Option<(&'static str, String)>, u64);

fn routes(shared: &Shared, page: &mut Page) {
    let now = shared.clock.mono();
    let views: Vec<_> = shared.route_stats().iter().map(|s| s.view(now)).collect();
    let rows = |get: &dyn Fn(&crate::observe::stats::RouteView) -> Vec<Labelled>| -> Rows {
        let mut rows = Rows::new();
        for view in &views {
            for (more, value) in get(view) {
                let mut labels = vec![
                    ("listener", view.listener.to_string()),
                    ("route_name", view.name.to_string()),
                ];
                labels.extend(more);
                rows.push((labels, count(value)));
            }
        }
        rows
    };
    let one = |n: u64| vec![(None, n)];
    let class = |word: &str, n: u64| (Some(("classification", word.to_owned())), n);
    page.family(
        "route_request_total",
        "counter",
        "Total count of requests of a route.",
        rows(&|v| one(v.requests)),
    );
    page.family(
        "route_response_total",
        "counter",
        "Total count of responses of a route.",
        rows(&|v| {
            vec![
                class("success", v.requests - v.failures.min(v.requests)),
                class("failure", v.failures),
            ]
        }),
    );
    page.family(
        "route_actual_request_total",
        "counter",
        "Total count of attempts of a route's requests.",
        rows(&|v| one(v.attempts)),
    );
    page.family(
        "route_retry_total",
        "counter",
        "Total count of retries.",
        rows(&|v| one(v.retries)),
    );
    page.family(
        "retry_skipped_total",
        "counter",
        "Total count of retries that were not made.",
        rows(&|v| {
            v.refused_retries
                .iter()
                .map(|(why, n)| (Some(("error", (*why).to_owned())), *n))
                .collect()
        }),
    );
    page.family(
        "route_timeout_total",
        "counter",
        "Total count of requests that timed out.",
        rows(&|v| one(v.timeouts)),
    );
    let outcome = |word: &str, n: u64| (Some(("outcome", word.to_owned())), n);
    page.family(
        "route_mirror_total",
        "counter",
        "Total count of mirrored requests, sent and skipped.",
        rows(&|v| match v.copies + v.skipped_copies {
            0 => Vec::new(),
            _ => vec![outcome("sent", v.copies), outcome("skipped", v.skipped_copies)],
        }),
    );
}

fn endpoints(shared: &Shared, page: &mut Page) {
    let now = shared.clock.mono();
    let (mut states, mut pending, mut latency, mut trips, mut connections) =
        (Rows::new(), Rows::new(), Rows::new(), Rows::new(), Rows::new());
    let clusters = shared.clusters.load();
    let mut clusters: Vec<_> = clusters.values().collect();
    clusters.sort_by(|a, b| a.name.cmp(&b.name));
    for cluster in clusters {
        for endpoint in cluster.members.iter().map(|m| &m.endpoint) {
            let labels = || {
                vec![
                    ("authority", cluster.name.to_string()),
                    ("target_addr", endpoint.name.to_string()),
                ]
            };
            let state = match endpoint.breaker.lock().state() {
                _ if endpoint.is_draining() => "draining",
                _ if !endpoint.is_healthy() => "unhealthy",
                BreakerState::Closed => "ready",
                BreakerState::Open { .. } => "open",
                BreakerState::Probing => "probing",
            };
            for word in ["ready", "open", "probing", "unhealthy", "draining"] {
                let mut labels = labels();
                labels.push(("endpoint_state", word.to_owned()));
                states.push((labels, if word == state { 1.0 } else { 0.0 }));
            }
            pending.push((labels(), f64::from(endpoint.load.pending())));
            latency.push((labels(), endpoint.load.latency(now).as_secs_f64() * 1e3));
            trips.push((labels(), count(endpoint.tally.trips.load(Ordering::Relaxed))));
            for (word, n) in [
                ("idle", endpoint.idle()),
                ("all", endpoint.conns.load(Ordering::Relaxed)),
            ] {
                let mut labels = labels();
                labels.push(("pool", word.to_owned()));
                connections.push((labels, count(n as u64)));
            }
        }
    }
    let gauge = "gauge";
    page.family("balancer_endpoints", gauge, "Endpoints by state.", states);
    page.family(
        "endpoint_pending",
        gauge,
        "Requests waiting for the first response data.",
        pending,
    );
    page.family("endpoint_latency_ewma_ms", gauge, "The averaged latency.", latency);
    page.family(
        "endpoint_breaker_trips_total",
        "counter",
        "Times that a breaker opened.",
        trips,
    );
    page.family(
        "endpoint_connections",
        gauge,
        "Connections to an endpoint.",
        connections,
    );
}
