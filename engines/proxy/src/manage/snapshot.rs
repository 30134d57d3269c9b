//! Status snapshots for panes and other processes. Taking one holds locks only briefly.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use qd_core::Clock;
use qd_proxy_policy::{BreakerState, FaultAction};
use serde::Serialize;

use crate::{
    manage::caches::CacheView,
    manage::proxy::Proxy,
    observe::meter::Totals,
    observe::stats::{ErrorView, RecentStats, RouteView},
    request::hold::{HeldView, HoldView},
    state::cluster::{Cluster, Member},
    state::conns::ConnView,
    state::shared::{Shared, Slot},
};

/// A snapshot of a listener.
#[derive(Debug, Clone, Serialize)]
pub struct ListenerView {
    /// Its name.
    pub name: Arc<str>,
    /// The bound address.
    pub address: String,
    /// Connections.
    pub connections: usize,
    /// Connections refused by a limit.
    pub refused: u64,
    /// Accept failures for lack of descriptors or memory.
    pub starved: u64,
    /// The last certificate reload error.
    pub tls_problem: Option<String>,
}

/// A snapshot of an endpoint.
#[derive(Debug, Clone, Serialize)]
pub struct EndpointView {
    /// The ID.
    pub id: u64,
    /// The cluster's name.
    pub cluster: Arc<str>,
    /// Its address.
    pub address: Arc<str>,
    /// Its weight.
    pub weight: u32,
    /// Requests waiting for their first response data.
    pub pending: u32,
    /// The current average latency in milliseconds.
    pub latency_ms: f64,
    /// The cost of one more request, in nanoseconds times requests.
    pub cost: f64,
    /// `closed`, `open` or `probing`.
    pub breaker: &'static str,
    /// Seconds until an open breaker's next probe.
    pub next_probe: Option<f64>,
    /// Failures in a row.
    pub streak: u32,
    /// Connections, including idle ones.
    pub connections: usize,
    /// Idle pooled connections.
    pub idle: usize,
    /// Total requests.
    pub requests: u64,
    /// Requests that it failed.
    pub failures: u64,
    /// Times that its breaker opened.
    pub trips: u64,
    /// Connection attempts.
    pub connects: u64,
    /// Failed connection attempts.
    pub connect_failures: u64,
    /// Whether it gets no new requests.
    pub draining: bool,
    /// The health check state: `up`, `down` or `unchecked`.
    pub health: &'static str,
    /// The last health check's error, if it failed.
    pub health_error: Option<String>,
    /// Rate, success and latencies of the last minute.
    pub recent: RecentStats,
}

/// The status of a proxy.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Snapshot {
    /// Sums since the start.
    pub totals: Totals,
    /// Listeners, by name.
    pub listeners: Vec<ListenerView>,
    /// Routes, by listener and in the plan's order.
    pub routes: Vec<RouteView>,
    /// Endpoints, by cluster.
    pub endpoints: Vec<EndpointView>,
    /// Connections, the oldest first, at most 1,000.
    pub connections: Vec<ConnView>,
    /// The total number of connections.
    pub connection_count: usize,
    /// Faults that are injected.
    pub faults: Vec<FaultView>,
    /// Rules that hold flows.
    pub holds: Vec<HoldView>,
    /// Flows that are held.
    pub held: Vec<HeldView>,
    /// Errors by cause, most recent first.
    pub errors: Vec<ErrorView>,
    /// Requests in flight.
    pub in_flight: usize,
    /// The limit on requests in flight.
    pub max_in_flight: usize,
    /// Number of plans applied.
    pub plans: u64,
    /// The caches of routes, by listener.
    pub caches: Vec<CacheView>,
}

/// A snapshot of an injected fault.
#[derive(Debug, Clone, Serialize)]
pub struct FaultView {
    /// The ID.
    pub id: u64,
    /// The effect.
    pub action: String,
    /// Percentage of requests affected.
    pub percent: f64,
    /// The route; `None` for all.
    pub route: Option<Arc<str>>,
    /// Seconds until it ends.
    pub expires: f64,
    /// Requests that matched.
    pub matched: u64,
    /// Requests that were affected.
    pub injected: u64,
}

pub(crate) const MAX_LISTED_CONNECTIONS: usize = 1000;
fn listener_view(slot: &Slot) -> ListenerView {
    ListenerView {
        name: Arc::clone(&slot.name),
        address: slot.local.map_or_else(|| slot.bind.to_string(), |a| a.to_string()),
        connections: slot.conns.load(Ordering::Relaxed),
        refused: slot.refused.load(Ordering::Relaxed),
        starved: slot.starved.load(Ordering::Relaxed),
        tls_problem: slot
            .state
            .load()
            .tls
            .as_ref()
            .and_then(|t| t.live.problem())
            .map(|e| e.to_string()),
    }
}

fn endpoint_views(cluster: &Cluster, clock: &Arc<dyn Clock>) -> Vec<EndpointView> {
    let now = clock.now();
    let show = |member: &Member| {
        let endpoint = &member.endpoint;
        // Requests take this lock too, so hold it briefly.
        let (state, streak) = {
            let breaker = endpoint.breaker.lock();
            (breaker.state(), breaker.streak())
        };
        let (state, next_probe) = match state {
            BreakerState::Closed => ("closed", None),
            BreakerState::Open { until } => ("open", Some(until.since(now.mono).as_secs_f64())),
            BreakerState::Probing => ("probing", None),
        };
        let get = |c: &AtomicU64| c.load(Ordering::Relaxed);
        let health = endpoint.health.lock();
        EndpointView {
            id: endpoint.id,
            cluster: Arc::clone(&cluster.name),
            address: Arc::clone(&endpoint.name),
            weight: member.weight,
            pending: endpoint.load.pending(),
            latency_ms: endpoint.load.latency(now.mono).as_secs_f64() * 1e3,
            cost: endpoint.load.cost(now.mono),
            breaker: state,
            next_probe,
            streak,
            connections: endpoint.conns.load(Ordering::Relaxed),
            idle: endpoint.idle(),
            requests: get(&endpoint.tally.requests),
            failures: get(&endpoint.tally.failures),
            connects: get(&endpoint.tally.connects),
            connect_failures: get(&endpoint.tally.connect_failures),
            draining: endpoint.is_draining(),
            trips: get(&endpoint.tally.trips),
            health: match &*health {
                None => "unchecked",
                Some(checked) if checked.health.is_up() => "up",
                Some(_) => "down",
            },
            health_error: health.as_ref().and_then(|c| c.health.last_error().map(str::to_owned)),
            recent: endpoint.stats.figures(now.mono),
        }
    };
    cluster.members.iter().map(show).collect()
}

impl Shared {
    fn faults(&self) -> Vec<FaultView> {
        let shared = self;
        let now = shared.clock.now().mono;
        let mut faults = shared.faults.lock();
        faults.expire(now);
        shared.any_fault.store(!faults.is_empty(), Ordering::Release);
        let show = |f: &qd_proxy_policy::fault::ActiveFault| FaultView {
            id: f.id,
            action: match f.fault.action {
                FaultAction::Delay(wait) => format!("delay {}ms", wait.as_millis()),
                FaultAction::Abort(status) => format!("abort {status}"),
                FaultAction::Reset => "reset".to_owned(),
            },
            percent: f.fault.percent,
            route: f.fault.route.clone(),
            expires: f.expires.since(now).as_secs_f64(),
            matched: f.matched,
            injected: f.injected,
        };
        faults.list().iter().map(show).collect()
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let shared = self;
        let now = shared.clock.mono();
        let slots: Vec<Arc<Slot>> = shared.slots.lock().values().cloned().collect();
        let mut listeners: Vec<ListenerView> = slots.iter().map(|slot| listener_view(slot)).collect();
        listeners.sort_by(|a, b| a.name.cmp(&b.name));
        let clusters = shared.clusters.load();
        let mut endpoints: Vec<EndpointView> = clusters
            .values()
            .flat_map(|c| endpoint_views(c, &shared.clock))
            .collect();
        endpoints.sort_by(|a, b| (&a.cluster, a.id).cmp(&(&b.cluster, b.id)));
        let routes: Vec<RouteView> = shared.route_stats().iter().map(|stats| stats.view(now)).collect();
        let (holds, held) = shared.holds.views();
        Snapshot {
            holds,
            held,
            totals: shared.meter.totals(),
            listeners,
            endpoints,
            connections: shared.conns.view(MAX_LISTED_CONNECTIONS),
            connection_count: shared.conns.count(),
            faults: self.faults(),
            routes,
            errors: shared.errors.view(),
            in_flight: shared.room.taken(),
            max_in_flight: shared.room.limit(),
            plans: self.plans.load(Ordering::Relaxed),
            caches: shared.caches(),
        }
    }
}

impl Proxy {
    /// Returns the current status.
    pub fn snapshot(&self) -> Snapshot {
        self.0.shared.snapshot()
    }
}
