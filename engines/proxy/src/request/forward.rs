//! Handles one request: routing, attempts and the response.

use std::{
    borrow::Cow,
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use qd_proxy_wire::{
    Authority, Framing, KnownHeader, RequestHead, Version,
    rules::{self, Trust},
};
use tokio::time::Instant;

use crate::{
    net::task::boxed,
    observe::{flow::Start, tap::Capture},
    plan::{Action, Forward},
    protocol::{fault::Fault, grpc_web, router},
    request::retries::attempts,
    request::{access, account, answer, cache::CacheRunner, hold, inject, tunnel},
    state::context::{ConnAction, ConnCx, HopOptions, RequestScratch, RequestSummary},
    state::route_state::{Client, RouteState},
    state::shared::ListenerState,
    upstream::{login, peers::Down},
};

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
    if let Some(capture) = &sum.capture
        && framing != Framing::None
    {
        capture.flow.live.lock().bodies[0].expect(&scratch.head.fields);
    }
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
            if is_grpc && !matches!(fault, Fault::ClientGone) {
                // A response that has started is reset, which its client reports as INTERNAL.
                sum.grpc = Some(if sum.started {
                    qd_proxy_policy::GrpcCode::INTERNAL.0
                } else {
                    fault.grpc()
                });
            }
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
        if let Some(code) = sum.grpc {
            let _ = capture.flow.grpc.set(code);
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
    let most = match most {
        0 => 0,
        _ => cx
            .shared
            .session
            .capture_size
            .load()
            .as_deref()
            .copied()
            .unwrap_or(most),
    };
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
    let client = cx.client();
    let upgrade = head.fields.first(KnownHeader::Upgrade).map(<[u8]>::to_vec);
    let upgrade = upgrade.filter(|protocols| access::admits_upgrade(state, protocols, &client));
    if scratch
        .switch
        .as_ref()
        .is_some_and(|protocol| !access::admits_upgrade(state, protocol, &client))
    {
        scratch.switch = None;
        return Err(Fault::Denied);
    }
    if login::has_credentials(&head.fields) {
        cx.entry.logins.get_or_init(Arc::default);
    }
    sum.logins = cx.entry.logins.get().cloned();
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
    // Only the listener's policy applies to a request that bypasses the routes.
    let goes_past_routes = authority.is_some() || cx.destination.is_some();
    if goes_past_routes && cx.again.is_none() && !access::admits(state, None, &client) {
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
        let cluster = cx
            .shared
            .host(&authority.host, authority.port.unwrap_or(80), cx.entry.reach());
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
        if route_state.is_worker_before_origin() {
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
        _ if route_state.route.cors.is_some() && crate::state::cors::is_preflight(head) => Some(answer::text(204, "")),
        Action::Forward(_) => None,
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
    let found = router::find(&state.router, head);
    let found = found.and_then(|found| Some((state.routes.get(found.route)?, found.prefix)));
    // Replays are the operator's, so they bypass access policies.
    if cx.again.is_some() {
        return found.ok_or(Fault::NoRoute);
    }
    if !access::admits(state, found.map(|(route_state, _)| &**route_state), client) {
        return Err(Fault::Denied);
    }
    let (route_state, prefix) = found.ok_or(Fault::NoRoute)?;
    access::check_other_readings(cx, state, route_state, prefix, head)?;
    Ok((route_state, prefix))
}

pub(crate) fn trust(state: &ListenerState, client: Option<IpAddr>) -> Trust {
    match client {
        Some(ip) if state.plan.trusted.iter().any(|n| n.contains(ip)) => Trust::Proxy,
        _ => Trust::Stranger,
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
