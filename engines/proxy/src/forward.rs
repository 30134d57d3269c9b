//! Handles one request: routing, attempts and the response.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use qd_proxy_policy::Class;
use qd_proxy_telemetry::Requests;
use qd_proxy_wire::{
    Authority, Framing, KnownHeader, RequestHead, ResponseHead, Version, fields,
    rules::{self, Hop, Trust},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    account,
    alarm::Alarm,
    answer,
    cache::{CacheResult, CacheRunner, Forwarded},
    cluster::{Cluster, Endpoint, Link, UpConn},
    connect::{Connected, WantedProtocol, connect},
    conns::ConnEntry,
    destination::Destination,
    exchange::Down,
    fault::Fault,
    flow::{FlowOutcome, Start},
    grpc_web, hold, inject,
    plan::{Action, Forward},
    replay::ReplayContext,
    retries::{attempts, needs_bypass},
    route_state::{Client, RouteState},
    router,
    shared::{ListenerState, Shared, Slot},
    side::Replay,
    sinks::RequestInfo,
    stats,
    tap::Capture,
    task::boxed,
    tunnel,
};

/// Connection context shared by its requests.
#[derive(Debug, Clone)]
pub(crate) struct ConnCx {
    pub(crate) shared: Arc<Shared>,
    pub(crate) worker: usize,
    pub(crate) slot: Arc<Slot>,
    pub(crate) entry: Arc<ConnEntry>,
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) local: Option<SocketAddr>,
    pub(crate) tls: bool,
    pub(crate) names: Arc<[String]>,
    pub(crate) times: ConnTimes,
    /// Set for a replayed request.
    pub(crate) again: Option<Arc<ReplayContext>>,
    /// A fixed destination that overrides routing.
    pub(crate) destination: Option<Arc<Destination>>,
    /// Set if the client is a Worker.
    pub(crate) subrequests: Option<Arc<crate::workers::Subrequests>>,
}

/// Connection set-up timings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnTimes {
    pub(crate) accepted: Instant,
    pub(crate) handshake: Option<Duration>,
    pub(crate) detect: Option<Duration>,
}

impl ConnTimes {
    pub(crate) fn now() -> ConnTimes {
        ConnTimes {
            accepted: Instant::now(),
            handshake: None,
            detect: None,
        }
    }

    /// Records the end of protocol detection.
    pub(crate) fn detected(&mut self) {
        let all = self.accepted.elapsed();
        self.detect = Some(all.saturating_sub(self.handshake.unwrap_or_default()));
    }
}

/// Buffers reused for each request of a connection.
#[derive(Debug, Default)]
pub(crate) struct RequestScratch {
    pub(crate) head: RequestHead,
    pub(crate) answer: ResponseHead,
    pub(crate) replay: Replay,
    pub(crate) alarm: Alarm,
    /// The body, or the first of it, was put into `replay` before the first attempt.
    pub(crate) prefilled: bool,
    /// The protocol that an extended CONNECT wants to switch to.
    pub(crate) switch: Option<Vec<u8>>,
    /// The end of the last request.
    pub(crate) finished: Option<Instant>,
}

/// The action on the connection after a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnAction {
    Keep,
    /// Close it cleanly.
    Close,
    /// Abort it, so that the response does not look complete.
    Cut,
}

/// Facts collected about a request while it runs.
#[derive(Default)]
pub(crate) struct RequestSummary {
    pub(crate) status: u16,
    pub(crate) started: bool,
    pub(crate) attempts: u32,
    pub(crate) reused: bool,
    pub(crate) request_bytes: u64,
    pub(crate) response_bytes: u64,
    pub(crate) route_state: Option<Arc<RouteState>>,
    /// Set if `info` or `capture` is.
    pub(crate) cluster: Option<Arc<str>>,
    /// The endpoint of the last attempt, and when that began.
    pub(crate) endpoint: Option<Arc<Endpoint>>,
    pub(crate) sent_at: Option<Instant>,
    pub(crate) grpc: Option<u16>,
    /// The counters for the requested host.
    pub(crate) counted: Option<Arc<Requests>>,
    /// Set if there is an access log or tracing.
    pub(crate) info: Option<Box<RequestInfo>>,
    pub(crate) capture: Option<Box<Capture>>,
    /// Set on a route with a cache.
    pub(crate) cache: Option<CacheResult>,
    /// The cache's state during the attempts.
    pub(crate) forwarded: Option<Box<Forwarded>>,
    /// Set if injected faults apply to a Worker's requests to its origin, instead of this one.
    pub(crate) deferred_faults: Option<Arc<inject::DeferredFaults>>,
}

/// Serves the request whose head is in `scratch`.
pub(crate) fn serve(
    cx: &ConnCx,
    scratch: &mut RequestScratch,
    down: &mut Down<'_>,
    framing: Framing,
) -> impl Future<Output = ConnAction> {
    serve_with(cx, Cow::Owned(cx.slot.state.load_full()), scratch, down, framing)
}

/// Like [`serve`], for a caller that has just loaded the listener's state.
pub(crate) async fn serve_with(
    cx: &ConnCx,
    state: Cow<'_, Arc<ListenerState>>,
    scratch: &mut RequestScratch,
    down: &mut Down<'_>,
    framing: Framing,
) -> ConnAction {
    let begun = Instant::now();
    let mut sum = RequestSummary {
        capture: begin(cx, &scratch.head, begun, scratch.head.version.name()),
        info: state.sinks.begin(&scratch.head),
        ..RequestSummary::default()
    };
    let is_grpc = scratch
        .head
        .fields
        .first(KnownHeader::ContentType)
        .is_some_and(|v| v.starts_with(b"application/grpc"));
    let is_head = scratch.head.method() == b"HEAD";
    let version = scratch.head.version;
    let keep = match version {
        Version::Http10 => scratch.head.fields.lists(KnownHeader::Connection, b"keep-alive"),
        _ => !scratch.head.fields.lists(KnownHeader::Connection, b"close"),
    };
    let result = route(cx, &state, scratch, down, framing, begun, &mut sum).await;
    let (after, fault) = match result {
        Ok(after) => (after, None),
        Err(fault) => {
            let after = if sum.started {
                down.cut()
            } else if matches!(fault, Fault::ClientGone) {
                sum.status = fault.status();
                down.cut()
            } else if matches!(fault, Fault::InjectedReset | Fault::Killed) {
                if let Down::H1(side) = down {
                    side.conn.io.reset_on_close();
                }
                down.cut();
                ConnAction::Cut
            } else {
                sum.status = fault.status();
                let kind = answer::Kind {
                    is_grpc,
                    is_head,
                    version,
                    keep: keep && cx.may_keep_alive() && !matches!(fault, Fault::BodyTooLarge | Fault::Body(_)),
                };
                answer::fault(down, &fault, kind).await
            };
            (after, Some(fault))
        }
    };
    // A held request that was not forwarded leaves its body here.
    scratch.prefilled = false;
    let end = Instant::now();
    scratch.finished = Some(end);
    account::over(cx, &state, &mut sum, fault.as_ref(), begun, end);
    if let Some(mut capture) = sum.capture.take() {
        if let Some(result) = sum.cache {
            let _ = capture.flow.cache.set(result);
        }
        capture.finish(end - begun, sum.ended(fault));
    }
    after
}

/// Starts capturing a flow if a tap, hold or replay needs it.
pub(crate) fn begin(cx: &ConnCx, head: &RequestHead, begun: Instant, version: &'static str) -> Option<Box<Capture>> {
    let first = cx.entry.requests.fetch_add(1, Ordering::Relaxed) == 0;
    let wanted = cx.shared.taps.wanted();
    let most = match &cx.again {
        Some(again) => Some(again.body.max(wanted.unwrap_or(0))),
        // Holds need a flow even without a tap.
        None => wanted.or_else(|| cx.shared.holds.any().then_some(0)),
    }?;
    let start = Start {
        id: cx.shared.taps.number(),
        connection: cx.entry.id,
        client: cx.peer,
        listener: Arc::clone(&cx.slot.name),
        tls: cx.tls,
        version,
        replay_of: cx.again.as_ref().map(|a| a.of),
        began: begun.into_std(),
    };
    let mut capture = cx.shared.taps.begin(cx.worker, start, head, most);
    if first && cx.again.is_none() {
        capture.times.accepted = Some(begun.saturating_duration_since(cx.times.accepted));
        capture.times.handshake = cx.times.handshake;
        capture.times.detect = cx.times.detect;
    }
    if let Some(again) = &cx.again {
        let _ = again.flow.set(Arc::clone(&capture.flow));
    }
    Some(capture)
}

pub(crate) struct HopOptions {
    pub(crate) hop: Hop,
    pub(crate) upgrade: Option<Vec<u8>>,
    /// Set for gRPC-Web; see [`crate::grpc_web::kind`].
    pub(crate) web: Option<Vec<u8>>,
    pub(crate) keep: bool,
}

/// Converts the target to origin form. Returns the authority of a forward proxy request.
fn targeted(state: &ListenerState, head: &mut RequestHead) -> Result<Option<Authority>, Fault> {
    let bad = Fault::Request("invalid request target");
    let target = head.target();
    if head.method() == b"CONNECT" {
        let authority = Authority::parse(target).ok_or(bad)?;
        return match state.plan.forward {
            Forward::On => Ok(Some(authority)),
            Forward::Off => Err(Fault::Refused("this listener is not a forward proxy")),
        };
    }
    if target.first() == Some(&b'/') {
        return Ok(None);
    }
    if target == b"*" {
        return match head.method() {
            b"OPTIONS" => Ok(None),
            _ => Err(bad),
        };
    }
    let lower: Vec<u8> = target.iter().take(8).map(u8::to_ascii_lowercase).collect();
    let rest = match lower.strip_prefix(b"http://") {
        Some(_) => target.get(7..),
        None => lower.strip_prefix(b"https://").and_then(|_| target.get(8..)),
    };
    let rest = rest.ok_or(Fault::Request("invalid request target"))?;
    let end = rest.iter().position(|b| matches!(b, b'/' | b'?')).unwrap_or(rest.len());
    let named = rest.get(..end).unwrap_or_default().to_vec();
    let mut path = rest.get(end..).unwrap_or_default().to_vec();
    let authority = Authority::parse(&named).ok_or(bad)?;
    if path.first() != Some(&b'/') {
        path.insert(0, b'/');
    }
    head.set_target(&path);
    // An absolute target overrides `Host`.
    head.fields.set(b"Host", &named);
    Ok((state.plan.forward == Forward::On).then_some(authority))
}

async fn route(
    cx: &ConnCx,
    state: &ListenerState,
    scratch: &mut RequestScratch,
    down: &mut Down<'_>,
    framing: Framing,
    begun: Instant,
    sum: &mut RequestSummary,
) -> Result<ConnAction, Fault> {
    let (mut framing, mut begun) = (framing, begun);
    let head = &mut scratch.head;
    let authority = targeted(state, head)?;
    if rules::passed(&head.fields, &cx.shared.pseudonym) > 0 {
        return Err(Fault::Loop);
    }
    let upgrade = head.fields.first(KnownHeader::Upgrade).map(<[u8]>::to_vec);
    let hop = rules::strip_request(&mut head.fields);
    let options = HopOptions {
        web: grpc_web::kind(head),
        keep: rules::keeps_alive(head.version, hop) && cx.may_keep_alive(),
        upgrade: match scratch.switch.take() {
            Some(protocol) => Some(protocol),
            None => upgrade.filter(|_| hop.upgrade && head.version == Version::Http11 && framing == Framing::None),
        },
        hop,
    };
    if head.version == Version::Http10 {
        head.fields.remove(KnownHeader::Expect);
    }
    if let (Some(most), Framing::Length(n)) = (state.plan.bounds.body, framing)
        && n > most
    {
        return Err(Fault::BodyTooLarge);
    }
    let client = Client {
        address: cx.peer.map(|p| p.ip()),
        names: &cx.names,
    };
    // Only the listener's policy applies to a request that bypasses the routes.
    let goes_past_routes = authority.is_some() || cx.destination.is_some();
    if goes_past_routes && cx.again.is_none() && !client.may(state.plan.access.as_ref(), "") {
        return Err(Fault::Denied);
    }
    if let Some(destination) = &cx.destination
        && head.method() != b"CONNECT"
    {
        let head = &mut scratch.head;
        rules::via(&mut head.fields, head.version, &cx.shared.pseudonym);
        let route_state = RouteState::direct(Arc::clone(&destination.cluster), &cx.slot.unrouted, &cx.shared.clock);
        if let Some((then, held)) = hold(cx, "", scratch, down, framing, sum).await? {
            framing = then;
            begun += held;
        }
        let done = attempts(cx, state, &route_state, scratch, down, framing, begun, &options, sum).await;
        // An intercepted client chose the host, so it may see the TLS error.
        return done.map_err(|fault| match fault {
            Fault::Tls(_, why) => Fault::Untrusted(why),
            fault => fault,
        });
    }
    if let Some(authority) = authority {
        if head.method() == b"CONNECT" {
            return boxed(|| tunnel::connect(cx, state, scratch, down, &authority, sum)).await;
        }
        let cluster = cx.shared.host(&authority.host, authority.port.unwrap_or(80));
        let cluster = cluster.ok_or_else(|| Fault::NoEndpoint(Arc::from(authority.to_string())))?;
        rules::via(&mut head.fields, head.version, &cx.shared.pseudonym);
        let route_state = RouteState::direct(cluster, &cx.slot.unrouted, &cx.shared.clock);
        if let Some((then, held)) = hold(cx, "", scratch, down, framing, sum).await? {
            framing = then;
            begun += held;
        }
        return attempts(cx, state, &route_state, scratch, down, framing, begun, &options, sum).await;
    }
    if let Some(cluster) = cx.again.as_ref().and_then(|a| a.to.clone()) {
        rules::forwarded(head, client.address, trust(state, client.address));
        rules::via(&mut head.fields, head.version, &cx.shared.pseudonym);
        let route_state = RouteState::direct(cluster, &cx.slot.unrouted, &cx.shared.clock);
        return attempts(cx, state, &route_state, scratch, down, framing, begun, &options, sum).await;
    }
    let (route_state, prefix) = find(cx, state, head, &client)?;
    sum.route_state = Some(Arc::clone(route_state));
    let host = head.host().unwrap_or_default();
    let counted = route_state.stats.counted(&cx.shared.metrics, host, cx.tls);
    counted.begin();
    sum.counted = Some(counted);
    route_state.limit(&client, &cx.shared.clock)?;
    if cx.shared.any_fault.load(Ordering::Acquire) {
        let name = &route_state.route.name;
        let is_bypassed = route_state.bypass.is_some() && needs_bypass(head, &options);
        if route_state.is_worker_before_origin() && !is_bypassed {
            sum.deferred_faults = Some(Arc::new(inject::DeferredFaults::new(name, head)));
        } else {
            inject::apply(&cx.shared, cx.worker, name, head, client.address).await?;
        }
    }
    let held = hold(cx, &route_state.route.name, scratch, down, framing, sum).await?;
    let head = &mut scratch.head;
    let (route_state, prefix) = match held {
        None => (route_state, prefix),
        Some((then, held)) => {
            framing = then;
            begun += held;
            // An edit may have changed the route.
            let (route_state, prefix) = find(cx, state, head, &client)?;
            sum.route_state = Some(Arc::clone(route_state));
            (route_state, prefix)
        }
    };
    let local = match &route_state.route.action {
        _ if route_state.cors.is_some() && crate::cors::is_preflight(head) => Some(answer::text(204, "")),
        Action::Forward(_) | Action::Cors(..) | Action::Cache(..) | Action::Compress(..) => None,
        Action::Redirect { .. } => {
            let (status, location) = answer::location(&route_state.route.action, prefix, head, cx.tls);
            Some((answer::redirect(status, &location), bytes::Bytes::new()))
        }
        Action::Respond { status, body } => Some(answer::text(*status, body)),
    };
    if let Some((response, body)) = local {
        let mut response = route_state.local_response(response, head);
        sum.status = response.status;
        return Ok(answer::send(down, &mut response, body, answer::Kind::of(head, options.keep)).await);
    }
    if let Some(route) = &route_state.cache {
        let runner = CacheRunner {
            cx,
            state,
            route_state,
            route,
            options: &options,
            prefix,
            framing,
            begun,
        };
        return runner.run(scratch, down, sum).await;
    }
    rewrite(cx, state, route_state, prefix, head, sum);
    attempts(cx, state, route_state, scratch, down, framing, begun, &options, sum).await
}

/// Applies the route's request filters and adds the forwarding headers.
pub(crate) fn rewrite(
    cx: &ConnCx,
    state: &ListenerState,
    route_state: &RouteState,
    prefix: usize,
    head: &mut RequestHead,
    sum: &mut RequestSummary,
) {
    let client = cx.peer.map(|p| p.ip());
    if let Some(edit) = &route_state.route.path {
        let target = router::edit_path(edit, prefix, head);
        head.set_target(&target);
    }
    if !cx.shared.session.workers.is_dev() {
        rules::forwarded(head, client, trust(state, client));
        rules::via(&mut head.fields, head.version, &cx.shared.pseudonym);
    }
    begin_span(cx, state, head, sum);
    if let Some(host) = &route_state.route.host {
        head.fields.set(b"Host", host.as_bytes());
    }
    if !route_state.route.request_headers.is_empty() {
        route_state.route.request_headers.apply(&mut head.fields);
    }
}

/// Starts the request's span, if there is tracing and it has none yet.
pub(crate) fn begin_span(cx: &ConnCx, state: &ListenerState, head: &mut RequestHead, sum: &mut RequestSummary) {
    if let (Some(tracer), Some(info)) = (&state.sinks.tracer, &mut sum.info) {
        info.span
            .get_or_insert_with(|| cx.shared.with_rng(cx.worker, |rng| tracer.begin(head, rng)));
    }
}

/// The route of a request, if the client may take it, and how much of the path it matched.
fn find<'a>(
    cx: &ConnCx,
    state: &'a ListenerState,
    head: &RequestHead,
    client: &Client<'_>,
) -> Result<(&'a Arc<RouteState>, usize), Fault> {
    // Replays are the operator's, so they bypass access policies.
    let free = cx.again.is_some();
    let found = router::find(&state.router, head);
    let found = found.and_then(|f| Some((state.routes.get(f.route)?, f.prefix)));
    let family = found.map_or("", |(route_state, _)| &route_state.route.family);
    if !free && !client.may(state.plan.access.as_ref(), family) {
        return Err(Fault::Denied);
    }
    let (route_state, prefix) = found.ok_or(Fault::NoRoute)?;
    match free || client.may(route_state.route.access.as_ref(), family) {
        true => Ok((route_state, prefix)),
        false => Err(Fault::Denied),
    }
}

pub(crate) fn trust(state: &ListenerState, client: Option<IpAddr>) -> Trust {
    match client {
        Some(ip) if state.plan.trusted.iter().any(|n| n.contains(ip)) => Trust::Proxy,
        _ => Trust::Stranger,
    }
}

pub(crate) async fn acquire(
    cx: &ConnCx,
    cluster: &Cluster,
    endpoint: &Arc<Endpoint>,
    want: WantedProtocol,
    by: Option<Instant>,
) -> Result<Result<Box<UpConn>, Arc<Link>>, Fault> {
    let plan = &cluster.plan;
    if want != WantedProtocol::Http2
        && want != WantedProtocol::Opaque
        && plan.is_shared()
        && let Some(conn) = endpoint.checkout(cx.worker, plan.idle_timeout)
    {
        return Ok(Ok(conn));
    }
    let shares = plan.is_shared() && matches!(want, WantedProtocol::Http2 | WantedProtocol::Either);
    if shares && let Some(link) = endpoint.link(cx.worker) {
        return Ok(Err(link));
    }
    let work = boxed(|| async {
        // One opens a shared connection, the others wait for it.
        let _dialling = match (shares, endpoint.dialling.get(cx.worker)) {
            (true, Some(lock)) => Some(lock.lock().await),
            _ => None,
        };
        if shares && let Some(link) = endpoint.link(cx.worker) {
            return Ok(Err(link));
        }
        let failfast = Instant::now() + plan.failfast;
        let mut permit = None;
        let slot = loop {
            let freed = endpoint.freed.notified();
            if let Some(slot) = endpoint.slot(plan.connections) {
                break slot;
            }
            if permit.is_none() {
                let full = || Fault::QueueFull(Arc::clone(&cluster.name));
                permit = Some(cluster.waiting.try_acquire().ok_or_else(full)?);
            }
            timeout_at(failfast, freed).await.map_err(|_| Fault::Shed)?;
            if !shares && let Some(conn) = endpoint.checkout(cx.worker, plan.idle_timeout) {
                return Ok(Ok(conn));
            }
            if !endpoint.is_open() {
                return Err(Fault::Shed);
            }
        };
        let ends = cx.peer.zip(cx.local);
        match connect(cluster, slot, cx.worker, want, ends).await? {
            Connected::H1(conn) => Ok(Ok(conn)),
            Connected::H2(link) => Ok(Err(link)),
        }
    });
    match by {
        Some(by) => timeout_at(by, work).await.map_err(|_| Fault::Timeout)?,
        None => work.await,
    }
}

async fn hold(
    cx: &ConnCx,
    route: &str,
    scratch: &mut RequestScratch,
    down: &mut Down<'_>,
    framing: Framing,
    sum: &mut RequestSummary,
) -> Result<Option<(Framing, Duration)>, Fault> {
    match cx.shared.holds.any() && cx.again.is_none() {
        true => boxed(|| hold::request(cx, route, scratch, down, framing, sum)).await,
        false => Ok(None),
    }
}

impl RequestSummary {
    pub(crate) fn ended(self, fault: Option<Fault>) -> FlowOutcome {
        let counted = stats::Outcome {
            status: self.status,
            grpc: self.grpc,
            faulty: fault.is_some(),
            took: Duration::ZERO,
        };
        FlowOutcome {
            failed: counted.class() == Class::Failure,
            route: self
                .route_state
                .as_ref()
                .map(|route_state| Arc::clone(&route_state.route.name)),
            cluster: self.cluster,
            endpoint: self.endpoint.as_ref().map(|e| Arc::clone(&e.name)),
            status: self.status,
            attempts: self.attempts,
            fault: fault.map(|f| (f.as_str(), f.to_string())),
            ..FlowOutcome::default()
        }
    }
}

pub(crate) fn is_value(text: &str) -> bool {
    fields::is_value(text.as_bytes())
}
