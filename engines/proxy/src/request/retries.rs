//! Endpoint selection, queueing and the retry loop.

use std::{sync::Arc, time::Duration};

use qd_proxy_policy::{
    Deadline, QueueRefusal, Timeouts,
    breaker::Verdict,
    class, deadline, ketama,
    queue::{Entry, Readiness},
    retry::{self as policy, AttemptOutcome},
};
use qd_proxy_wire::{Framing, RequestHead};
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::{
    observe::flow::Stage,
    plan::{Address, HashOn},
    protocol::{fault::Fault, router, switch},
    request::account,
    request::attempt::{AttemptResult, AttemptRunner},
    state::cluster::{Cluster, Selection},
    state::context::{ConnAction, ConnCx, HopOptions, RequestScratch, RequestSummary},
    state::route_state::RouteState,
    state::shared::{ListenerState, Shared},
    upstream::exchange::Times,
    upstream::peers::Down,
    upstream::{client, login},
};

/// Interval at which a queued request checks for a ready endpoint.
const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A dispatched request. Dropped without a verdict, it does not affect the breaker.
pub(crate) struct Dispatched<'a> {
    pub(crate) sent: Selection,
    /// Set if the response's first data came with its head, so that the verdict also ends the pending time.
    pub(crate) has_data: bool,
    cluster: &'a Cluster,
    shared: &'a Shared,
    worker: usize,
}

impl Dispatched<'_> {
    /// Reports the result to the breaker.
    pub(crate) fn verdict(&mut self, verdict: Verdict) {
        let now = self.shared.clock.mono();
        let sent = &mut self.sent;
        if self.has_data {
            sent.settle_at(now);
        }
        if verdict == Verdict::Failure && self.cluster.must_keep(&sent.endpoint) {
            return sent.abandon(now);
        }
        self.shared.with_rng(self.worker, |rng| sent.verdict(verdict, now, rng));
    }

    /// Derives the verdict from a response.
    pub(crate) fn answered(&mut self, status: u16, grpc: Option<u16>) {
        self.verdict(match (status, grpc) {
            (429, _) | (_, Some(8)) => Verdict::Throttled,
            (_, Some(code)) if qd_proxy_policy::GrpcCode(code).class() == class::Class::Failure => Verdict::Failure,
            (status, None) if class::of_http(status) == class::Class::Failure => Verdict::Failure,
            _ => Verdict::Success,
        });
    }
}

impl Drop for Dispatched<'_> {
    fn drop(&mut self) {
        if self.sent.is_undecided() {
            self.sent.abandon(self.shared.clock.mono());
        }
    }
}

/// Leaves the cluster's queue on drop.
struct QueueGuard<'a>(&'a Cluster);

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.0.queue.lock().leave();
    }
}

pub(crate) async fn choose<'a>(
    cx: &'a ConnCx,
    cluster: &'a Cluster,
    tried: &[u64],
    key: Option<u32>,
) -> Result<Dispatched<'a>, Fault> {
    let shared = &*cx.shared;
    let dispatched = |sent| Dispatched {
        sent,
        has_data: false,
        cluster,
        shared,
        worker: cx.worker,
    };
    loop {
        let now = shared.clock.mono();
        let found = shared.with_rng(cx.worker, |rng| {
            let found = cluster.pick(tried, key, now, &shared.clock, rng);
            found.or_else(|| cluster.pick_gone(now, &shared.clock, rng))
        });
        let readiness = match found.is_some() {
            true => Readiness::Ready,
            false => Readiness::Unready,
        };
        if let Some(sent) = found {
            cluster.queue.lock().observe(readiness, now);
            return Ok(dispatched(sent));
        }
        if !cluster.has_endpoint() {
            return Err(Fault::NoEndpoint(Arc::clone(&cluster.name)));
        }
        let entry = cluster.queue.lock().enter(readiness, now);
        match entry {
            Entry::Pass => {}
            Entry::Wait { .. } => {
                let _waiting = QueueGuard(cluster);
                tokio::time::sleep(QUEUE_POLL_INTERVAL).await;
            }
            Entry::Refuse(QueueRefusal::Full) => return Err(Fault::QueueFull(Arc::clone(&cluster.name))),
            Entry::Refuse(_) => return Err(Fault::FailFast(Arc::clone(&cluster.name))),
        }
    }
}

/// Returns the consistent hash key.
fn key(cx: &ConnCx, cluster: &Cluster, head: &RequestHead) -> Option<u32> {
    if cluster.plan.strategy != qd_proxy_policy::Strategy::ConsistentHash {
        return None;
    }
    let found: Option<&[u8]> = match &cluster.plan.hash_on {
        HashOn::Source => None,
        HashOn::Path => Some(head.path()),
        HashOn::Header(name) => head.fields.get(name.as_str().as_bytes()),
        HashOn::Cookie(name) => {
            let lines = head.fields.iter().filter(|(n, _)| n.eq_ignore_ascii_case(b"cookie"));
            let mut pairs = lines.flat_map(|(_, line)| line.split(|b| *b == b';'));
            pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
        }
        HashOn::Query(name) => {
            let mut pairs = head.query().unwrap_or_default().split(|b| *b == b'&');
            pairs.find_map(|pair| pair.strip_prefix(name.as_bytes())?.strip_prefix(b"="))
        }
    };
    match found {
        Some(value) => Some(ketama::hash(value)),
        None => cx.peer.map(|p| ketama::hash(p.ip().to_string().as_bytes())),
    }
}

impl AttemptRunner<'_> {
    /// Returns the backoff and charges the budget, or counts the reason not to retry.
    pub(crate) fn retry_backoff(
        &self,
        ended: AttemptOutcome,
        scratch: &RequestScratch,
        sum: &RequestSummary,
    ) -> Option<Duration> {
        let policy = &self.route_state.route.retry.policy;
        let shared = &self.cx.shared;
        let now = shared.clock.mono();
        let timeouts = Timeouts {
            request: self.times.total.map(|t| t.saturating_duration_since(Instant::now())),
            ..Timeouts::default()
        };
        let request = policy::Replay {
            method: std::str::from_utf8(scratch.head.method()).unwrap_or_default(),
            tries: self.tries,
            body: match scratch.replay.is_possible() {
                true => policy::Body::Kept,
                false => policy::Body::Gone,
            },
            response: match sum.started {
                true => policy::Progress::Begun,
                false => policy::Progress::Nothing,
            },
        };
        let deadline = Deadline::new(&timeouts, None, now);
        let mut budget = self.route_state.budget.lock();
        let decision = shared.with_rng(self.cx.worker, |rng| {
            policy.decide(ended, &request, &deadline, &mut budget, now, rng)
        });
        drop(budget);
        decision.map_err(|why| self.route_state.stats.not_again(why)).ok()
    }
}

/// Returns the request's deadline: the earlier of the route's timeout and `grpc-timeout`.
fn total(route_state: &RouteState, head: &mut RequestHead, begun: Instant) -> Option<Instant> {
    let route = route_state.route.timeout;
    let asked = match router::is_grpc(head) {
        true => head.fields.get(b"grpc-timeout").and_then(deadline::grpc_timeout),
        false => None,
    };
    if let (Some(route), Some(asked)) = (route, asked)
        && route < asked
    {
        // The upstream must not assume more time than the route allows.
        head.fields
            .set(b"grpc-timeout", deadline::to_grpc_timeout(route).as_bytes());
    }
    route.into_iter().chain(asked).min().map(|time| begun + time)
}

/// Fails if a request needs trailers or a tunnel other than a WebSocket, which a handler cannot carry.
///
/// The request must not go around the handler instead, since that may check a login. An offer of h2c can be ignored.
fn check_handler_support(head: &RequestHead, options: &HopOptions) -> Result<(), Fault> {
    let is_supported = |protocol: &[u8]| switch::is_websocket(protocol) || protocol.eq_ignore_ascii_case(b"h2c");
    if options.web.is_some() || router::is_grpc(head) {
        Err(Fault::Refused("gRPC is unsupported on a route with a handler"))
    } else if options.upgrade.as_ref().is_some_and(|protocol| !is_supported(protocol)) {
        Err(Fault::Refused("this upgrade is unsupported on a route with a handler"))
    } else {
        Ok(())
    }
}

fn is_worker(cluster: &Cluster) -> bool {
    matches!(cluster.plan.endpoints.first(), Some((Address::Worker(_), _)))
}

/// Forwards a request, then mirrors it.
#[allow(clippy::too_many_arguments)]
pub(crate) async fn attempts(
    cx: &ConnCx,
    state: &ListenerState,
    route_state: &RouteState,
    scratch: &mut RequestScratch,
    down: &mut Down<'_>,
    framing: Framing,
    begun: Instant,
    options: &HopOptions,
    sum: &mut RequestSummary,
) -> Result<ConnAction, Fault> {
    if route_state.has_handler {
        check_handler_support(&scratch.head, options)?;
    }
    let result = tries(cx, state, route_state, scratch, down, framing, begun, options, sum).await;
    if !route_state.copies.is_empty() && sum.attempts > 0 {
        client::copies(cx, route_state, scratch, framing);
    }
    result
}

/// Tries endpoints until one responds or no retry is allowed.
#[allow(clippy::too_many_arguments)]
async fn tries(
    cx: &ConnCx,
    state: &ListenerState,
    route_state: &RouteState,
    scratch: &mut RequestScratch,
    down: &mut Down<'_>,
    framing: Framing,
    begun: Instant,
    options: &HopOptions,
    sum: &mut RequestSummary,
) -> Result<ConnAction, Fault> {
    let _permit = cx.shared.room.try_acquire().ok_or(Fault::Overloaded)?;
    let lane = sum.logins.as_deref().and_then(|logins| route_state.lane_of(logins));
    let lane = lane.or_else(|| route_state.lane(|| cx.shared.with_rng(cx.worker, |rng| rng.bits())));
    let lane = lane.ok_or_else(|| Fault::NoEndpoint(Arc::clone(&route_state.route.name)))?;
    let cluster = &lane.cluster;
    if sum.info.is_some() || sum.capture.is_some() {
        sum.cluster = Some(Arc::clone(&cluster.name));
    }
    if !lane.request_headers.is_empty() {
        lane.request_headers.apply(&mut scratch.head.fields);
    }
    // A filter, an edit or a Worker may have added the credentials.
    let has_credentials = login::has_credentials(&scratch.head.fields);
    if has_credentials && sum.logins.is_none() {
        sum.logins = Some(Arc::clone(cx.entry.logins.get_or_init(Arc::default)));
    }
    let logins = sum.logins.clone();
    // A Worker's connection is in memory and has no login, but those of its fetches may.
    let logins =
        logins.filter(|logins| (has_credentials || logins.endpoint_in(cluster).is_some()) && !is_worker(cluster));
    match std::mem::take(&mut scratch.prefilled) {
        true => scratch.replay.rewind(),
        false => scratch.replay.clear(),
    }
    let attempts = route_state.route.retry.policy.attempts;
    let has_retry_timeout = attempts > 0 && route_state.route.retry.policy.has_retry_timeout();
    if attempts > 0 {
        route_state.budget.lock().deposit(cx.shared.clock.mono());
    }
    let key = key(cx, cluster, &scratch.head);
    let total = total(route_state, &mut scratch.head, begun);
    let mut tried: SmallVec<u64, 4> = SmallVec::new();
    let mut stale = 1;
    // Resends on stale connections, which do not count against the retry policy.
    let mut free = 0;
    loop {
        let avoided = match &logins {
            Some(logins) if tried.is_empty() => logins.other_endpoints(cluster),
            _ => tried.clone(),
        };
        let mut dispatched = match total {
            None => choose(cx, cluster, &avoided, key).await?,
            Some(by) => tokio::time::timeout_at(by, choose(cx, cluster, &avoided, key))
                .await
                .map_err(|_| Fault::Timeout)??,
        };
        let endpoint = Arc::clone(&dispatched.sent.endpoint);
        sum.attempts += 1;
        sum.sent_at = match sum.attempts {
            1 => Some(begun),
            _ => Some(Instant::now()),
        };
        sum.endpoint = Some(Arc::clone(&endpoint));
        if let Some(capture) = &mut sum.capture {
            capture.times.chosen = Some(capture.since());
            capture.flow.set_upstream(Some(&route_state.route.name), &endpoint.name);
            capture.flow.set_stage(Stage::Connecting);
        }
        let is_exempt = has_retry_timeout && sum.attempts - free > attempts;
        let attempt_timeout = route_state.route.attempt_timeout.filter(|_| !is_exempt);
        let runner = AttemptRunner {
            cx,
            state,
            route_state,
            cluster,
            endpoint: &endpoint,
            framing,
            options,
            times: Times {
                total,
                attempt: attempt_timeout.map(|t| Instant::now() + t),
                idle: route_state.route.idle_timeout.unwrap_or(state.plan.bounds.idle_timeout),
                now: begun,
            },
            lane,
            logins: logins.as_deref(),
            tries: sum.attempts - free,
        };
        let (fault, wait) = match runner.run(scratch, down, sum, &mut dispatched).await {
            Ok(AttemptResult::Done(after)) => return Ok(after),
            Ok(AttemptResult::Retry(wait)) => (None, wait),
            Err(fault) => {
                let again = !sum.started && scratch.replay.is_possible() && fault.is_upstream();
                // The upstream may have closed a pooled connection just as it was reused.
                let was_stale =
                    sum.reused && matches!(fault, Fault::Closed | Fault::Io(_)) && scratch.head.is_idempotent();
                let never_seen = matches!(fault, Fault::RefusedStream);
                if again && (was_stale || never_seen) && stale > 0 {
                    stale -= 1;
                    free += 1;
                    scratch.replay.rewind();
                    if let Some(capture) = &mut sum.capture {
                        capture.again(&endpoint.name, 0, Some(fault.as_str()));
                    }
                    continue;
                }
                if !fault.is_upstream() {
                    return Err(fault);
                }
                endpoint.failed();
                dispatched.verdict(Verdict::Failure);
                if attempts == 0 {
                    return Err(fault);
                }
                let ended = match fault {
                    Fault::AttemptTimeout if has_retry_timeout => AttemptOutcome::Status(policy::TIMED_OUT),
                    _ if fault.is_before_request() => AttemptOutcome::Unsent,
                    _ => AttemptOutcome::NoAnswer,
                };
                match runner.retry_backoff(ended, scratch, sum) {
                    Some(wait) => (Some(fault), wait),
                    None => return Err(fault),
                }
            }
        };
        account::again(sum, &endpoint, fault.as_ref());
        drop(dispatched);
        if let Some(capture) = &mut sum.capture {
            let status = if fault.is_none() { sum.status } else { 0 };
            capture.again(&endpoint.name, status, fault.as_ref().map(Fault::as_str));
        }
        tried.push(endpoint.id);
        scratch.replay.rewind();
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}
