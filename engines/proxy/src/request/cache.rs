//! The path of a request on a route with a cache.
//!
//! The lookup uses the client's request, before any filter. An entry holds the response after the backend's filters,
//! and the route's filters run for each request.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use qd_core::Mono;
use qd_proxy_wire::{Framing, KnownHeader, RequestHead, ResponseHead, rules::Trust};
use tokio::time::{Instant, timeout};

use crate::cache::{BodyPages, CacheRequest, Decision, Entry, Fetch, FetchOutcome, Fill, Key, Step, push_formatted};
use crate::{
    net::io::{Conn, Io},
    observe::flow::CacheResult,
    protocol::side::{BufferedBody, Encoder, H1, PumpState, Watch, poll_pump},
    protocol::{compress::Compressed, fault::Fault, splice},
    request::{account, forward, retries::attempts},
    state::context::{ConnAction, ConnCx, HopOptions, RequestScratch, RequestSummary},
    state::route_state::{RouteCache, RouteState},
    state::{conns::Conns, shared::ListenerState},
    upstream::peers::{Down, Outgoing},
    workers::Subrequests,
};

const STATUS_HEADER: &str = "Cache-Status";
const REFRESH_TIMEOUT: Duration = Duration::from_secs(60);
/// A longer body is written from its entry, without a copy in the connection's buffer.
const MAX_COPIED_BYTES: usize = 2048;

/// The cache's part in a forwarded request.
pub(crate) enum Forwarded {
    Bypass,
    /// An unsafe request, which invalidates its URL.
    Unsafe(Box<Key>),
    Fetch(Box<Fetch>),
    /// A fetch that no client waits for.
    Refresh(Box<Fetch>),
    /// The upstream's response, of this status, is replaced by the entry.
    Replaced(Arc<Entry>, u16),
}

/// The handling of an upstream's response.
pub(crate) enum ResponseAction {
    Forward(Option<Box<Fill>>),
    /// End the attempt without sending anything to the client.
    Discard,
}

/// Shows the upstream's final response head to the cache, and adds `Cache-Status`.
pub(crate) fn on_response(
    cx: &ConnCx,
    route_state: &RouteState,
    sum: &mut RequestSummary,
    response: &mut ResponseHead,
    framing: Framing,
    subrequests: Option<&Subrequests>,
) -> ResponseAction {
    let (Some(route), Some(forwarded)) = (&route_state.cache, sum.forwarded.take()) else {
        return ResponseAction::Forward(None);
    };
    let (status, is_refresh) = (response.status, matches!(*forwarded, Forwarded::Refresh(_)));
    let (reason, decision) = match *forwarded {
        Forwarded::Fetch(fetch) | Forwarded::Refresh(fetch) => (
            if fetch.has_entry() { "stale" } else { "miss" },
            Some(decide(cx, fetch, response, framing, subrequests)),
        ),
        Forwarded::Unsafe(key) => {
            route.cache.invalidate(&key, response);
            ("method", None)
        }
        Forwarded::Bypass | Forwarded::Replaced(..) => ("bypass", None),
    };
    let (fill, parameter, detail) = match decision {
        Some(Decision::Revalidated(entry) | Decision::Stale(entry)) => {
            sum.forwarded = Some(Box::new(Forwarded::Replaced(entry, status)));
            sum.status = status;
            return ResponseAction::Discard;
        }
        Some(Decision::Pass(_)) if is_refresh => {
            sum.status = status;
            return ResponseAction::Discard;
        }
        Some(Decision::Pass(detail)) => (None, "; detail=", detail),
        Some(Decision::Store(fill)) => (Some(fill), "; stored", ""),
        None => (None, "", ""),
    };
    push_formatted(
        &mut response.fields,
        STATUS_HEADER,
        format_args!("qd; fwd={reason}{parameter}{detail}"),
    );
    ResponseAction::Forward(fill)
}

/// Decides on a response. That of a Worker is no more reliable than the responses that it was built from.
fn decide(
    cx: &ConnCx,
    fetch: Box<Fetch>,
    response: &ResponseHead,
    framing: Framing,
    subrequests: Option<&Subrequests>,
) -> Decision {
    let now = cx.shared.clock.now();
    match subrequests {
        // A 304 answers the cache's own condition, so it cannot be forwarded.
        Some(subrequests) if subrequests.has_failed() && response.status != 304 => {
            let is_placeholder = subrequests.is_outage() && matches!(response.status, 200..300);
            let is_replaceable = is_placeholder || matches!(response.status, 500 | 502..=504);
            let entry = is_replaceable.then(|| fetch.fallback(now.mono)).flatten();
            fetch.fail();
            entry.map_or(Decision::Pass("fetch-failed"), Decision::Stale)
        }
        Some(subrequests) if subrequests.is_close_delimited() => fetch.decide(response, Framing::UntilClose, now),
        _ => fetch.decide(response, framing, now),
    }
}

/// The body for the head in [`RequestScratch::answer`].
#[derive(Default)]
struct LocalBody {
    data: Bytes,
    pages: Option<BodyPages>,
}

enum Reply {
    Local(LocalBody),
    Sent(ConnAction),
}

pub(crate) struct CacheRunner<'a> {
    pub(crate) cx: &'a ConnCx,
    pub(crate) state: &'a ListenerState,
    pub(crate) route_state: &'a Arc<RouteState>,
    pub(crate) route: &'a RouteCache,
    pub(crate) options: &'a HopOptions,
    /// The length of the path prefix that the route matched.
    pub(crate) prefix: usize,
    pub(crate) framing: Framing,
    pub(crate) begun: Instant,
}

impl CacheRunner<'_> {
    pub(crate) async fn run(
        &self,
        scratch: &mut RequestScratch,
        down: &mut Down<'_>,
        sum: &mut RequestSummary,
    ) -> Result<ConnAction, Fault> {
        let body = match self.hit(scratch, sum) {
            Some(body) => body,
            None => match crate::net::task::boxed(|| self.miss(scratch, down, sum)).await? {
                Reply::Local(body) => body,
                Reply::Sent(after) => return Ok(after),
            },
        };
        self.send(body, scratch, down, sum).await
    }

    fn request(&self, head: &RequestHead, sum: &RequestSummary) -> Option<CacheRequest> {
        // After a connection's login, nothing in a request shows whose it is.
        if sum.logins.is_some() {
            return None;
        }
        let is_plain = self.framing == Framing::None && self.options.upgrade.is_none() && self.options.web.is_none();
        // A replay tests the origin, and its response may depend on the operator's edits.
        (is_plain && self.cx.again.is_none()).then(|| CacheRequest::parse(head, self.route.cache.config()))?
    }

    fn hit(&self, scratch: &mut RequestScratch, sum: &mut RequestSummary) -> Option<LocalBody> {
        // These select a variant, and the origin will not see the values of an untrusted client.
        if forward::trust(self.state, self.cx.peer.map(|peer| peer.ip())) == Trust::Stranger {
            let is_replaced = |known| matches!(known, KnownHeader::XForwardedProto | KnownHeader::XForwardedHost);
            scratch.head.fields.retain(|known, _, _| !is_replaced(known));
        }
        let (request, now) = (self.request(&scratch.head, sum)?, self.cx.shared.clock.mono());
        let entry = self.route.cache.hit(&request, &scratch.head.fields, now)?;
        Some(self.respond(&entry, CacheResult::Hit, "hit", now, scratch, sum))
    }

    /// Prepares the response from an entry. `status` is the start of the parameters of `Cache-Status`.
    fn respond(
        &self,
        entry: &Entry,
        result: CacheResult,
        status: &str,
        now: Mono,
        scratch: &mut RequestScratch,
        sum: &mut RequestSummary,
    ) -> LocalBody {
        let (data, ttl) = (
            entry.respond(&scratch.head, now, &mut scratch.answer),
            entry.ttl(self.route.cache.config(), now),
        );
        push_formatted(
            &mut scratch.answer.fields,
            STATUS_HEADER,
            format_args!("qd; {status}; ttl={ttl}"),
        );
        sum.cache = Some(result);
        let pages = entry.pages().cloned();
        LocalBody { data, pages }
    }

    async fn miss(
        &self,
        scratch: &mut RequestScratch,
        down: &mut Down<'_>,
        sum: &mut RequestSummary,
    ) -> Result<Reply, Fault> {
        let (cache, clock) = (&self.route.cache, &self.cx.shared.clock);
        let Some(request) = self.request(&scratch.head, sum) else {
            sum.cache = Some(CacheResult::Bypass);
            let forwarded = match scratch.head.method() {
                b"GET" | b"HEAD" | b"OPTIONS" | b"TRACE" => Forwarded::Bypass,
                _ => Forwarded::Unsafe(Box::new(Key::from_request(&scratch.head))),
            };
            return self.forward(forwarded, scratch, down, sum).await.map(Reply::Sent);
        };
        sum.cache = Some(CacheResult::Miss);
        let max_wait = cache
            .config()
            .lock_timeout
            .min(self.route_state.route.timeout.unwrap_or(Duration::MAX));
        let (mut may_wait, mut has_waited) = (true, false);
        let (entry, result, status) = loop {
            match cache.begin(&request, &scratch.head, may_wait, clock.mono()) {
                Step::Hit(entry) if has_waited => break (entry, CacheResult::Collapsed, "fwd=miss; collapsed".into()),
                Step::Hit(entry) => break (entry, CacheResult::Hit, "hit".into()),
                Step::Stale(entry, fetch) => {
                    fetch.into_iter().for_each(|fetch| self.refresh(fetch, &scratch.head));
                    break (entry, CacheResult::Stale, "hit".into());
                }
                Step::Unavailable => {
                    scratch.answer = ResponseHead::new(504);
                    scratch
                        .answer
                        .fields
                        .push(STATUS_HEADER.as_bytes(), b"qd; detail=only-if-cached");
                    return Ok(Reply::Local(LocalBody::default()));
                }
                Step::Wait(waiter) => {
                    let wait = waiter.timeout.min(max_wait.saturating_sub(self.begun.elapsed()));
                    let outcome = tokio::select! {
                        outcome = timeout(wait, waiter.outcome()) => outcome.unwrap_or(FetchOutcome::Failed),
                        () = poll_fn(|cx| down.poll_gone(cx)) => return Err(Fault::ClientGone),
                    };
                    (may_wait, has_waited) = (matches!(outcome, FetchOutcome::Stored | FetchOutcome::Cancelled), true);
                    if outcome == FetchOutcome::Failed
                        && let Some(entry) = cache.fallback(&request, &scratch.head.fields, clock.mono())
                    {
                        break (entry, CacheResult::Stale, "fwd=stale; collapsed".into());
                    }
                }
                Step::Fetch(fetch) => {
                    let original = scratch.head.clone();
                    let sent = self.forward(Forwarded::Fetch(fetch), scratch, down, sum).await;
                    scratch.head = original;
                    match (sum.forwarded.take().map(|state| *state), sent) {
                        (Some(Forwarded::Replaced(entry, 304)), _) => {
                            break (entry, CacheResult::Revalidated, "fwd=stale; fwd-status=304".into());
                        }
                        (Some(Forwarded::Replaced(entry, status)), _) => {
                            account::hidden(self.cx, sum, None, self.begun);
                            break (entry, CacheResult::Stale, format!("fwd=stale; fwd-status={status}"));
                        }
                        (Some(Forwarded::Fetch(fetch)), Err(fault)) if matches!(fault.status(), 500 | 502..=504) => {
                            fetch.fail();
                            let entry = cache.fallback(&request, &scratch.head.fields, clock.mono());
                            let entry = entry.ok_or_else(|| fault.clone())?;
                            account::hidden(self.cx, sum, Some(&fault), self.begun);
                            break (
                                entry,
                                CacheResult::Stale,
                                format!("fwd=stale; detail={}", fault.as_str()),
                            );
                        }
                        (_, sent) => return sent.map(Reply::Sent),
                    }
                }
            }
        };
        let status: String = status;
        Ok(Reply::Local(self.respond(
            &entry,
            result,
            &status,
            clock.mono(),
            scratch,
            sum,
        )))
    }

    async fn forward(
        &self,
        forwarded: Forwarded,
        scratch: &mut RequestScratch,
        down: &mut Down<'_>,
        sum: &mut RequestSummary,
    ) -> Result<ConnAction, Fault> {
        let CacheRunner {
            cx,
            state,
            route_state,
            framing,
            begun,
            options,
            ..
        } = *self;
        forward::rewrite(cx, state, route_state, self.prefix, &mut scratch.head, sum);
        if let Forwarded::Fetch(fetch) | Forwarded::Refresh(fetch) = &forwarded {
            fetch.prepare(&mut scratch.head);
        }
        sum.forwarded = Some(Box::new(forwarded));
        attempts(cx, state, route_state, scratch, down, framing, begun, options, sum).await
    }

    /// Runs a fetch in a task of its own, with a client that discards the response.
    fn refresh(&self, fetch: Box<Fetch>, head: &RequestHead) {
        let (mut cx, route_state, prefix) = (self.cx.clone(), Arc::clone(self.route_state), self.prefix);
        cx.entry = Conns::apart(&cx.slot.name, &cx.slot.counted, cx.peer);
        let (mut scratch, hop) = (RequestScratch::default(), self.options.hop);
        scratch.head = head.clone();
        tokio::spawn(async move {
            let (state, begun) = (cx.slot.state.load_full(), Instant::now());
            let Some(route) = &route_state.cache else { return };
            let runner = CacheRunner {
                cx: &cx,
                state: &state,
                route_state: &route_state,
                route,
                options: &HopOptions {
                    hop,
                    upgrade: None,
                    web: None,
                    keep: true,
                },
                prefix,
                framing: Framing::None,
                begun,
            };
            let mut client = H1::new(Conn::new(Io::Null, BytesMut::new()), state.plan.bounds.head);
            let (mut down, mut sum) = (Down::H1(&mut client), RequestSummary::default());
            let sent = runner.forward(Forwarded::Refresh(fetch), &mut scratch, &mut down, &mut sum);
            let fault = timeout(REFRESH_TIMEOUT, sent)
                .await
                .unwrap_or(Err(Fault::Timeout))
                .err();
            if let Some(Forwarded::Refresh(fetch)) = sum.forwarded.as_deref() {
                fetch.fail();
            }
            account::hidden(&cx, &mut sum, fault.as_ref(), begun);
        });
    }

    async fn send(
        &self,
        LocalBody { data, pages }: LocalBody,
        scratch: &mut RequestScratch,
        down: &mut Down<'_>,
        sum: &mut RequestSummary,
    ) -> Result<ConnAction, Fault> {
        // A hold may have set this for attempts that now do not happen.
        scratch.prefilled = false;
        let RequestScratch {
            head, answer, alarm, ..
        } = scratch;
        forward::begin_span(self.cx, self.state, head, sum);
        self.route_state.filter_response(head, &mut answer.fields);
        let is_head = head.method() == b"HEAD";
        let mut body = BufferedBody(if is_head { Bytes::new() } else { data });
        let framing = match body.0.len() {
            0 => Framing::None,
            length => Framing::Length(length as u64),
        };
        let compression = self.route_state.compression.as_ref();
        let mut encoder = compression.and_then(|compression| compression.apply(head, answer, framing));
        let out = Outgoing {
            framing: if encoder.is_some() { Framing::Chunked } else { framing },
            version: head.version,
            keep: self.options.keep && self.cx.may_keep_alive(),
            is_head,
            upgrade: None,
        };
        (sum.status, sum.started) = (answer.status, true);
        let mut capture = sum.capture.as_deref_mut().map(|capture| {
            capture.times.first_byte.get_or_insert(capture.flow.began.elapsed());
            capture.response.is_there = true;
            capture.answered(answer);
            capture.observers().1
        });
        down.send_head(answer, out)?;
        let idle = self
            .route_state
            .route
            .idle_timeout
            .unwrap_or(self.state.plan.bounds.idle_timeout);
        let mut pump = PumpState {
            moved: true,
            ..PumpState::default()
        };
        let sent = poll_fn(|cx| {
            let (from, mut watch) = (&mut body, capture.as_mut().map(|watch| watch as &mut dyn Watch));
            let direct = poll_write_direct(cx, &mut from.0, pages.as_ref(), down, &mut pump, &mut watch)?;
            let pumped = match &mut encoder {
                _ if direct.is_pending() => Poll::Pending,
                Some(encoder) => poll_pump(cx, &mut Compressed { from, encoder }, down, &mut pump, watch),
                None => poll_pump(cx, from, down, &mut pump, watch),
            };
            if pumped.is_ready() {
                return pumped.map_err(|_| Fault::ClientGone);
            }
            if std::mem::take(&mut pump.moved) {
                alarm.after(idle);
            }
            ready!(alarm.poll(cx));
            Poll::Ready(Err(Fault::Idle(idle)))
        })
        .await;
        sum.response_bytes = pump.bytes;
        sent.map(|()| if out.keep { ConnAction::Keep } else { ConnAction::Close })
    }
}

/// Writes a long body of known length to an HTTP/1 client. Other bodies are left to [`poll_pump`].
fn poll_write_direct(
    cx: &mut Context<'_>,
    body: &mut Bytes,
    pages: Option<&BodyPages>,
    down: &mut Down<'_>,
    pump: &mut PumpState,
    watch: &mut Option<&mut dyn Watch>,
) -> Poll<Result<(), Fault>> {
    while body.len() > MAX_COPIED_BYTES
        && let Down::H1(side) = down
        && let Encoder::Length(left) = &mut side.encoder
    {
        let written = match pages {
            Some(pages) => splice::poll_write_pages(cx, &mut side.conn, body, pages),
            None => side.conn.poll_write_after_buffer(cx, body),
        };
        let n = ready!(written).map_err(|_| Fault::ClientGone)?;
        watch.iter_mut().for_each(|watch| watch.data(&body[..n]));
        body.advance(n);
        (*left, pump.bytes, pump.moved) = (body.len() as u64, pump.bytes + n as u64, true);
    }
    Poll::Ready(Ok(()))
}
