//! Requests that the proxy originates: mirrors, health checks and span exports. No client waits for them.

use std::{
    future::poll_fn,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use qd_proxy_policy::breaker::Verdict;
use qd_proxy_wire::{Fields, Framing, RequestHead, ResponseHead, Scan};
use tokio::time::{Instant, timeout};

use crate::{
    plan::UpstreamProtocol,
    protocol::fault::Fault,
    protocol::side::{BufferedBody, PumpError, PumpState, Sink, Source, TransferError, poll_pump},
    state::cluster::{Cluster, Endpoint, Link, Selection, UpConn},
    state::context::{ConnCx, RequestScratch},
    state::route_state::{RouteMirror, RouteState},
    state::shared::Shared,
    upstream::connect::{Connected, Pool, WantedProtocol, connect},
    upstream::login,
    upstream::peers::{HeadKind, Up},
};

const MAX_BODY_BYTES: usize = 64 * 1024;
const MIRROR_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of 1xx responses.
const MAX_INTERIM_RESPONSES: usize = 16;

/// A sink that stores the start of a body.
#[derive(Default)]
struct BodyPrefix {
    data: Vec<u8>,
    trailers: Option<Box<Fields>>,
}

impl Sink for BodyPrefix {
    fn poll_room(&mut self, _: &mut Context<'_>) -> Poll<Result<usize, TransferError>> {
        Poll::Ready(Ok(MAX_BODY_BYTES))
    }
    fn put(&mut self, from: &mut dyn Source, n: usize) -> Result<(), TransferError> {
        let room = MAX_BODY_BYTES.saturating_sub(self.data.len());
        let part = from.front().get(..n.min(room)).unwrap_or_default();
        self.data.extend_from_slice(part);
        from.consume(n);
        Ok(())
    }
    fn end(&mut self, trailers: Option<Box<Fields>>) -> Result<(), TransferError> {
        self.trailers = trailers;
        Ok(())
    }
    fn poll_flush(&mut self, _: &mut Context<'_>) -> Poll<Result<(), TransferError>> {
        Poll::Ready(Ok(()))
    }
}

#[derive(Debug)]
pub(crate) struct ClientResponse {
    pub(crate) status: u16,
    pub(crate) fields: Fields,
    /// The first 64 KiB of its body.
    pub(crate) body: Vec<u8>,
    pub(crate) trailers: Option<Box<Fields>>,
}

async fn reach(
    cluster: &Cluster,
    endpoint: &Arc<Endpoint>,
    worker: usize,
    want: WantedProtocol,
    pool: Pool,
) -> Result<Result<Box<UpConn>, Arc<Link>>, Fault> {
    if pool == Pool::Shared && cluster.plan.is_shared() {
        match want {
            WantedProtocol::Http2 => {
                if let Some(link) = endpoint.link(worker) {
                    return Ok(Err(link));
                }
            }
            _ => {
                if let Some(conn) = endpoint.checkout(worker, cluster.plan.idle_timeout) {
                    return Ok(Ok(conn));
                }
            }
        }
    }
    // Dedicated connections ignore the limit.
    let cap = match pool {
        Pool::Shared => cluster.plan.connections,
        Pool::Own => usize::MAX,
    };
    let slot = endpoint.slot(cap).ok_or(Fault::Shed)?;
    match connect(cluster, slot, worker, want, pool, None).await? {
        Connected::H1(conn) => Ok(Ok(conn)),
        Connected::H2(link) => Ok(Err(link)),
    }
}

/// Sends a request and reads the whole response.
pub(crate) async fn ask(
    cluster: &Cluster,
    endpoint: &Arc<Endpoint>,
    worker: usize,
    pool: Pool,
    head: &RequestHead,
    framing: Framing,
    body: Bytes,
) -> Result<ClientResponse, Fault> {
    let want = match cluster.plan.protocol {
        UpstreamProtocol::Http1 => WantedProtocol::Http1,
        UpstreamProtocol::Http2 => WantedProtocol::Http2,
        UpstreamProtocol::Same | UpstreamProtocol::Auto if crate::protocol::router::is_grpc(head) => {
            WantedProtocol::Http2
        }
        UpstreamProtocol::Same | UpstreamProtocol::Auto => WantedProtocol::Http1,
    };
    let link = reach(cluster, endpoint, worker, want, pool).await?;
    exchange(cluster, endpoint, worker, pool, link, head, framing, body).await
}

#[allow(clippy::too_many_arguments)]
async fn exchange(
    cluster: &Cluster,
    endpoint: &Arc<Endpoint>,
    worker: usize,
    pool: Pool,
    link: Result<Box<UpConn>, Arc<Link>>,
    head: &RequestHead,
    framing: Framing,
    body: Bytes,
) -> Result<ClientResponse, Fault> {
    let mut up = Up::send_request(link, head, framing, None, false).await?;
    let mut state = PumpState::default();
    let mut body = BufferedBody(body);
    let sent = poll_fn(|cx| poll_pump(cx, &mut body, &mut up, &mut state, None)).await;
    if let Err(PumpError::Source(e) | PumpError::Sink(e)) = sent {
        return Err(Fault::upstream(e));
    }
    let (mut scan, mut answer) = (Scan::default(), ResponseHead::default());
    let mut heads = 0;
    loop {
        match poll_fn(|cx| up.poll_head(cx, &mut scan, &mut answer, head.method()))
            .await?
            .0
        {
            HeadKind::Final => break,
            HeadKind::Interim if heads < MAX_INTERIM_RESPONSES => heads += 1,
            HeadKind::Interim => return Err(Fault::Protocol),
        }
    }
    if answer.status == 101 {
        up.cancel();
        return Err(Fault::Protocol);
    }
    let hop = qd_proxy_wire::rules::strip_response(&mut answer.fields);
    let stays = crate::upstream::peers::keeps(&answer, hop);
    let mut kept = BodyPrefix::default();
    let mut state = PumpState::default();
    match poll_fn(|cx| poll_pump(cx, &mut up, &mut kept, &mut state, None)).await {
        Ok(()) => {}
        Err(PumpError::Source(e) | PumpError::Sink(e)) => return Err(Fault::upstream(e)),
    }
    if let Up::H1(conn) = up {
        let side = &conn.side;
        let clean = side.is_sent() && side.decoder.is_over() && side.conn.rbuf.is_empty();
        if pool == Pool::Shared && stays && clean && cluster.plan.is_shared() {
            endpoint.checkin(worker, conn, cluster.plan.idle, Instant::now());
        }
    }
    Ok(ClientResponse {
        status: answer.status,
        fields: std::mem::take(&mut answer.fields),
        body: kept.data,
        trailers: kept.trailers,
    })
}

/// Sends a forwarded request to the route's mirrors.
pub(crate) fn copies(cx: &ConnCx, route_state: &RouteState, scratch: &RequestScratch, framing: Framing) {
    for copies in &route_state.copies {
        if !cx.shared.with_rng(cx.worker, |rng| copies.chosen(rng)) {
            continue;
        }
        let whole = framing == Framing::None || scratch.replay.is_whole();
        let Some(permit) = copies.room.try_acquire().filter(|_| whole) else {
            route_state.stats.not_copied.fetch_add(1, Ordering::Relaxed);
            continue;
        };
        route_state.stats.copied.fetch_add(1, Ordering::Relaxed);
        let mut head = scratch.head.clone();
        copies.request_headers.apply(&mut head.fields);
        let body = Bytes::copy_from_slice(&scratch.replay.data);
        let (shared, worker, copies) = (Arc::clone(&cx.shared), cx.worker, Arc::clone(copies));
        tokio::spawn(async move {
            if !copy(&shared, worker, &copies, &head, framing, body).await {
                tracing::debug!(
                    target: "qd_proxy::client",
                    cluster = &*copies.cluster.name, "mirrored request got no response"
                );
            }
            drop(permit);
        });
    }
}

/// Sends one mirrored request and returns whether it got a response. It never queues for an endpoint.
async fn copy(
    shared: &Shared,
    worker: usize,
    copies: &RouteMirror,
    head: &RequestHead,
    framing: Framing,
    body: Bytes,
) -> bool {
    let cluster = &copies.cluster;
    let now = shared.clock.mono();
    let Some(mut sent) = shared.with_rng(worker, |rng| cluster.pick(&[], None, now, &shared.clock, rng)) else {
        return false;
    };
    let endpoint = Arc::clone(&sent.endpoint);
    let pool = if login::has_credentials(&head.fields) {
        Pool::Own
    } else {
        Pool::Shared
    };
    let work = ask(cluster, &endpoint, worker, pool, head, framing, body);
    let answer = timeout(MIRROR_TIMEOUT, work).await.unwrap_or(Err(Fault::Timeout));
    record_verdict(shared, worker, &mut sent, answer.as_ref().map(|a| a.status));
    answer.is_ok()
}

/// Reports the result to the endpoint's breaker.
fn record_verdict(shared: &Shared, worker: usize, sent: &mut Selection, answer: Result<u16, &Fault>) {
    let now = shared.clock.mono();
    let verdict = match answer {
        Ok(429) => Verdict::Throttled,
        Ok(500..) => Verdict::Failure,
        Ok(_) => Verdict::Success,
        Err(_) => Verdict::Failure,
    };
    shared.with_rng(worker, |rng| sent.verdict(verdict, now, rng));
}

/// Sends a request on a dedicated connection, with a timeout.
pub(crate) async fn ask_within(
    time: Duration,
    cluster: &Cluster,
    endpoint: &Arc<Endpoint>,
    head: &RequestHead,
    framing: Framing,
    body: Bytes,
) -> Result<ClientResponse, Fault> {
    let work = ask(cluster, endpoint, 0, Pool::Own, head, framing, body);
    timeout(time, work).await.unwrap_or(Err(Fault::Timeout))
}

/// Opens a connection that is closed at once.
pub(crate) async fn reach_own(cluster: &Cluster, endpoint: &Arc<Endpoint>, want: WantedProtocol) -> Result<(), Fault> {
    reach(cluster, endpoint, 0, want, Pool::Own).await.map(drop)
}
