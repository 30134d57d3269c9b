//! Serves a client connection: PROXY header, TLS, protocol detection and opaque traffic.

use std::{
    future::poll_fn,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    task::Poll,
    time::Duration,
};

use bytes::BytesMut;
use qd_proxy_policy::breaker::Verdict;
use qd_proxy_wire::{
    DetectedProtocol, RequestHead,
    detect::{detect, is_begun_http},
    hello::{self, HelloError},
    preamble::{self, PreambleError},
};
use tokio::time::{Instant, timeout};
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::{
    accept::serve_h1::{Http1Future, http1, http1_within},
    accept::{destination, identity, serve_h2},
    net::io::{Conn, Io},
    net::{task::boxed, tls::host_fits},
    observe::flow::Stage,
    plan::{Protocol, Transparent},
    protocol::{fault::Fault, side::H1},
    request::{access, forward, retries::choose, tunnel::pass},
    state::cluster::{Cluster, UpConn},
    state::conns::{ConnGuard, ConnProtocol, TlsInfo},
    state::context::{ConnCx, ConnTimes, RequestSummary},
    state::handover::Phase,
    state::route_state::WeightedClusters,
    state::shared::{ListenerState, Shared, Slot},
    upstream::connect::{Pool, WantedProtocol, acquire},
    upstream::peers::{Down, Up},
};

/// Wait for a silent client before checking whether the upstream sends first.
pub(crate) const SERVER_FIRST_DELAY: Duration = Duration::from_millis(100);

pub(crate) async fn connection(
    shared: Arc<Shared>,
    worker: usize,
    slot: Arc<Slot>,
    conn: Conn,
    peer: Option<SocketAddr>,
    listed: ConnGuard,
    phase: Phase,
) {
    let cx = ConnCx {
        entry: Arc::clone(&listed.entry),
        local: slot.local,
        shared,
        worker,
        slot,
        peer,
        tls: false,
        names: Arc::from([]),
        times: ConnTimes::now(),
        again: None,
        destination: None,
        subrequests: None,
    };
    // HTTP/1 runs after the set-up instead of inside it, so that the set-up's large future is freed.
    let mut handoff = None;
    let entry = &listed.entry;
    entry
        .unless_killed(boxed(|| set_up(cx, conn, phase, &mut handoff)))
        .await;
    if let Some(http1) = handoff {
        entry.unless_killed(http1).await;
    }
}

/// Handles the PROXY header, TLS and protocol detection. Leaves the future that serves HTTP/1 in `handoff`, and serves
/// other protocols itself.
async fn set_up(mut cx: ConnCx, mut conn: Conn, phase: Phase, handoff: &mut Option<Http1Future>) {
    let state = cx.slot.state.load_full();
    if phase == Phase::Http1 && state.tls.is_none() {
        *handoff = Some(boxed(|| http1_within(cx, conn, state.plan.bounds.idle_timeout)));
        return;
    }
    if let Err(fault) = begin(&mut cx, &state, &mut conn).await {
        tracing::debug!(target: "qd_proxy::serve", connection = cx.entry.id, "connection rejected: {fault}");
        return;
    }
    if state.plan.transparent == Transparent::On {
        return redirected(cx, &state, conn).await;
    }
    if state.tls.is_some() && cx.slot.handover.is_some() && conn.rbuf.is_empty() {
        // A connection can be handed over until its handshake starts.
        tokio::select! {
            read = timeout(state.plan.bounds.handshake_timeout, more(&mut conn)) => {
                let Ok(Some(_)) = read else { return };
            }
            () = cx.handover_due() => return cx.park(&conn, Phase::New),
        }
    }
    let conn = match &state.tls {
        Some(acceptor) => match secure(&state, acceptor.live.get(), conn).await {
            Some((conn, h2, names, tls_info)) => {
                cx.times.handshake = Some(cx.times.accepted.elapsed());
                cx.tls = true;
                cx.names = names;
                cx.entry.is_tls(tls_info);
                if h2 {
                    cx.times.detected();
                    return boxed(|| serve_h2::connection(cx, &state, conn)).await;
                }
                conn
            }
            None => return,
        },
        None => conn,
    };
    detect_and_serve(cx, &state, conn, handoff).await;
}

async fn redirected(mut cx: ConnCx, state: &ListenerState, conn: Conn) {
    let to = match destination::original(&conn.io) {
        // A connection addressed to the listener itself would loop.
        Ok(to) if cx.slot.local.is_none_or(|l| l.port() != to.port() || !is_own(l, to)) => to,
        other => {
            tracing::debug!(
                target: "qd_proxy::serve",
                connection = cx.entry.id, "not a redirected connection: {other:?}"
            );
            conn.io.reset_on_close();
            return;
        }
    };
    if !access::admits(state, None, &cx.client()) {
        tracing::debug!(target: "qd_proxy::serve", connection = cx.entry.id, "{}", Fault::Denied);
        conn.io.reset_on_close();
        return;
    }
    cx.local = Some(to);
    let host = to.ip().to_canonical().to_string();
    destination::serve(cx, state, conn, &host, to.port()).await;
}

fn is_own(listener: SocketAddr, to: SocketAddr) -> bool {
    listener.ip().is_unspecified() && to.ip().is_loopback() || listener.ip().to_canonical() == to.ip().to_canonical()
}

/// Reads once; `None` at the end and after errors.
pub(crate) async fn more(conn: &mut Conn) -> Option<usize> {
    let n = poll_fn(|cx| conn.poll_read(cx)).await.ok()?;
    (n > 0).then_some(n)
}

/// Reads the PROXY header from peers that must send one.
async fn begin(cx: &mut ConnCx, state: &ListenerState, conn: &mut Conn) -> Result<(), Fault> {
    let Some(ip) = cx.peer.map(|p| p.ip()) else {
        return Ok(());
    };
    if !state.plan.preamble_from.iter().any(|n| n.contains(ip)) {
        return Ok(());
    }
    let work = async {
        loop {
            match preamble::parse(&conn.rbuf) {
                Ok(found) => {
                    conn.consume(found.length);
                    return Ok(found.addresses);
                }
                Err(PreambleError::More) => more(conn).await.ok_or(Fault::ClientGone)?,
                Err(_) => return Err(Fault::Request("missing or invalid PROXY header")),
            };
        }
    };
    let addresses = timeout(state.plan.bounds.detect_timeout, work)
        .await
        .map_err(|_| Fault::SlowClient)??;
    if let Some((from, to)) = addresses {
        cx.peer = Some(from);
        cx.local = Some(to);
        cx.entry.set_peer(Some(from));
    }
    Ok(())
}

pub(crate) type TlsConnection = (Conn, bool, Arc<[String]>, TlsInfo);

pub(crate) async fn secure(
    state: &ListenerState,
    config: Arc<tokio_rustls::rustls::ServerConfig>,
    conn: Conn,
) -> Option<TlsConnection> {
    let work = TlsAcceptor::from(config).accept(conn.into_rewound());
    match timeout(state.plan.bounds.handshake_timeout, work).await {
        Ok(Ok(stream)) => {
            let shaken = stream.get_ref().1;
            let h2 = shaken.alpn_protocol() == Some(b"h2");
            let names = identity::of(shaken);
            let tls_info = TlsInfo {
                version: identity::version(shaken),
                server_name: shaken.server_name().map(str::to_owned),
                identity: names.first().cloned(),
            };
            let io = Io::Tls(Box::new(TlsStream::Server(stream)));
            Some((Conn::new(io, BytesMut::new()), h2, Arc::from(names), tls_info))
        }
        Ok(Err(e)) => {
            tracing::debug!(target: "qd_proxy::serve", "handshake: {e}");
            None
        }
        Err(_) => None,
    }
}

async fn detect_and_serve(mut cx: ConnCx, state: &ListenerState, mut conn: Conn, handoff: &mut Option<Http1Future>) {
    let target = fork(&cx, state, state.opaque.as_ref());
    if state.plan.protocol == Protocol::Opaque {
        match target {
            Some(cluster) => opaque(&cx, state, cluster, conn, None).await,
            None => conn.io.reset_on_close(),
        }
        return;
    }
    let mut early: Option<Box<UpConn>> = None;
    let by = Instant::now() + state.plan.bounds.detect_timeout;
    let detected = loop {
        match detect(&conn.rbuf) {
            DetectedProtocol::More => {}
            DetectedProtocol::Tls if !state.passthrough.is_empty() => match hello::parse(&conn.rbuf) {
                Err(HelloError::More) => {}
                Ok(hello) => return by_name(&cx, state, conn, hello.name.as_deref()).await,
                Err(HelloError::Invalid) => break DetectedProtocol::Opaque,
            },
            other => break other,
        }
        let waits_for_first = conn.rbuf.is_empty() && early.is_none();
        let may_ask = waits_for_first && target.is_some() && state.plan.protocol == Protocol::Auto;
        if may_ask && let Some(cluster) = target {
            match timeout(SERVER_FIRST_DELAY, more(&mut conn)).await {
                Ok(Some(_)) => continue,
                Ok(None) => return,
                Err(_) => early = connect_early(&cx, cluster).await,
            }
            if early.is_some() {
                continue;
            }
        }
        let read = async {
            match &mut early {
                None => more(&mut conn).await.map(|_| false),
                // The side that sends first decides.
                Some(up) => {
                    poll_fn(|cx| {
                        if let Poll::Ready(n) = conn.poll_read(cx) {
                            return Poll::Ready(n.ok().filter(|n| *n > 0).map(|_| false));
                        }
                        match up.side.conn.poll_read(cx) {
                            Poll::Ready(Ok(n)) if n > 0 => Poll::Ready(Some(true)),
                            // The upstream closed. The client gets an error when it sends a request.
                            Poll::Ready(_) => Poll::Ready(Some(true)),
                            Poll::Pending => Poll::Pending,
                        }
                    })
                    .await
                }
            }
        };
        let read = tokio::select! {
            biased;
            read = tokio::time::timeout_at(by, read) => read,
            () = cx.handover_due() => return cx.park(&conn, Phase::New),
        };
        match read {
            Ok(Some(false)) => {}
            Ok(Some(true)) => {
                // If the upstream closed without data, HTTP can still use another connection.
                match early.as_ref().is_some_and(|up| !up.side.conn.rbuf.is_empty()) {
                    true => break DetectedProtocol::Opaque,
                    false => early = None,
                }
            }
            Ok(None) => return,
            Err(_) => {
                cx.shared.meter.detect_timeout(cx.worker);
                match conn.rbuf.is_empty() {
                    true => return,
                    // A slow HTTP client gets a 408 and never reaches the upstream.
                    false if is_begun_http(&conn.rbuf) => break DetectedProtocol::Http1,
                    false => break DetectedProtocol::Opaque,
                }
            }
        }
    };
    cx.times.detected();
    match detected {
        DetectedProtocol::Http2 => boxed(|| serve_h2::connection(cx, state, conn)).await,
        DetectedProtocol::Http1 => {
            if let (Some(mut up), Some(cluster)) = (early, target)
                && !up.side.conn.is_stale()
            {
                let endpoint = Arc::clone(&up.slot.0);
                if cluster.tls.is_none() && cluster.plan.is_shared() {
                    endpoint.checkin(cx.worker, up, cluster.plan.idle, Instant::now());
                }
            }
            *handoff = Some(http1(cx, conn));
        }
        _ => match (target, state.plan.protocol) {
            (Some(cluster), Protocol::Auto) => opaque(&cx, state, cluster, conn, early).await,
            _ => {
                // Without an opaque destination, respond with an HTTP error.
                *handoff = Some(http1(cx, conn));
            }
        },
    }
}

/// Picks the cluster for opaque traffic, if the access policies allow it.
fn fork<'s>(cx: &ConnCx, state: &'s ListenerState, fork: Option<&'s WeightedClusters>) -> Option<&'s Arc<Cluster>> {
    let fork = fork?;
    let cluster = fork.cluster(cx.shared.with_rng(cx.worker, |rng| rng.bits()))?;
    let client = cx.client();
    if !client.may(state.plan.access.as_ref(), &fork.family) || !access::admits_opaque(state, cluster, &client) {
        tracing::debug!(target: "qd_proxy::serve", connection = cx.entry.id, "{}", Fault::Denied);
        return None;
    }
    Some(cluster)
}

/// Connects to the upstream before the client has sent anything.
pub(crate) async fn connect_early(cx: &ConnCx, cluster: &Cluster) -> Option<Box<UpConn>> {
    let mut going = choose(cx, cluster, &[], None).await.ok()?;
    let endpoint = Arc::clone(&going.sent.endpoint);
    let asked = acquire(cx, cluster, &endpoint, WantedProtocol::Opaque, Pool::Shared, None).await;
    going.verdict(match asked {
        Ok(_) => Verdict::Success,
        Err(_) => Verdict::Failure,
    });
    asked.ok()?.ok()
}

/// Routes TLS passthrough by SNI.
async fn by_name(cx: &ConnCx, state: &ListenerState, conn: Conn, name: Option<&str>) {
    cx.entry.asks_for(name);
    let name = name.unwrap_or_default().as_bytes();
    let found = state.passthrough.iter().find(|(p, _)| host_fits(p, name));
    match fork(cx, state, found.map(|(_, fork)| fork).or(state.opaque.as_ref())) {
        Some(cluster) => opaque(cx, state, cluster, conn, None).await,
        None => {
            tracing::debug!(target: "qd_proxy::serve", connection = cx.entry.id, "no cluster for this name");
            conn.io.reset_on_close();
        }
    }
}

/// Tunnels opaque TCP.
pub(crate) async fn opaque(
    cx: &ConnCx,
    state: &ListenerState,
    cluster: &Cluster,
    conn: Conn,
    early: Option<Box<UpConn>>,
) {
    cx.entry.speaks(ConnProtocol::Opaque);
    let begun = Instant::now();
    let mut sum = RequestSummary {
        capture: forward::begin(cx, &RequestHead::default(), begun, "TCP"),
        cluster: Some(Arc::clone(&cluster.name)),
        ..RequestSummary::default()
    };
    let mut tried: Vec<u64> = Vec::new();
    let mut early = early;
    let mut up = loop {
        if let Some(up) = early.take() {
            break up;
        }
        let Ok(mut going) = choose(cx, cluster, &tried, None).await else {
            conn.io.reset_on_close();
            return;
        };
        let endpoint = Arc::clone(&going.sent.endpoint);
        sum.attempts += 1;
        sum.endpoint = Some(Arc::clone(&endpoint));
        if let Some(capture) = &mut sum.capture {
            capture.times.chosen = Some(capture.since());
        }
        match acquire(cx, cluster, &endpoint, WantedProtocol::Opaque, Pool::Shared, None).await {
            Ok(Ok(up)) => {
                going.verdict(Verdict::Success);
                going.sent.settle();
                break up;
            }
            Ok(Err(_)) => return,
            Err(fault) => {
                endpoint.failed();
                going.verdict(Verdict::Failure);
                tracing::debug!(target: "qd_proxy::serve", connection = cx.entry.id, "{fault}");
                if tried.contains(&endpoint.id) {
                    conn.io.reset_on_close();
                    return;
                }
                tried.push(endpoint.id);
            }
        }
    };
    let mut side = H1::new(conn, state.plan.bounds.head);
    side.tunnel();
    if let Some(capture) = &mut sum.capture {
        let opened = up.opened.take();
        capture.times.connected = Some(capture.since());
        capture.times.dial = opened.map(|o| o.dial);
        capture.times.upstream_handshake = opened.and_then(|o| o.handshake);
        capture.flow.set_stage(Stage::Answering);
    }
    sum.endpoint = Some(Arc::clone(&up.slot.0));
    let mut up = Up::H1(up);
    if let Up::H1(conn) = &mut up {
        conn.side.tunnel();
    }
    let mut alarm = crate::net::alarm::Alarm::default();
    let mut down = Down::H1(&mut side);
    let (result, request, response) = pass(cx, state, &mut down, &mut up, &mut alarm, sum.capture.as_deref_mut()).await;
    if let Some(mut capture) = sum.capture.take() {
        let fault = result.as_ref().err().cloned();
        capture.finish(begun.elapsed(), sum.ended(fault));
    }
    cx.shared.meter.tunnel(cx.worker);
    cx.entry.received.fetch_add(request, Ordering::Relaxed);
    cx.entry.sent.fetch_add(response, Ordering::Relaxed);
    match result {
        Ok(()) => {}
        Err(Fault::ClientGone) => {
            if let Up::H1(conn) = &up {
                conn.side.conn.io.reset_on_close();
            }
        }
        Err(_) => side.conn.io.reset_on_close(),
    }
}
