//! One attempt of a request at one endpoint.

use std::{future::poll_fn, sync::Arc, time::Duration};

use qd_proxy_content::StreamFraming;
use qd_proxy_policy::{GrpcCode, class, retry::AttemptOutcome};
use qd_proxy_wire::{Fields, Framing, KnownHeader, RequestHead, ResponseHead, Version, rules};
use tokio::time::Instant;

use crate::cache::Fill;
use crate::{
    net::task::{boxed, yield_to_batch},
    observe::{flow::Stage, tap::Capture},
    plan::UpstreamProtocol,
    protocol::side::{Encoder, PumpState, Replay, Source, Watch},
    protocol::{fault::Fault, grpc_web, router, switch},
    request::cache::{self, ResponseAction},
    request::{hold, retries::Dispatched},
    state::cluster::{Cluster, Endpoint},
    state::context::{ConnAction, ConnCx, HopOptions, RequestScratch, RequestSummary},
    state::route_state::{RouteBackend, RouteState},
    state::shared::ListenerState,
    upstream::body_filter::BodyFilter,
    upstream::connect::{Pool, WantedProtocol, acquire},
    upstream::exchange::{Exchange, Times},
    upstream::login::Logins,
    upstream::peers::{Down, HeadKind, Outgoing, Up, keeps},
    workers::SubrequestEvent,
};

/// Time allowed for the rest of a request body after an early response.
const REQUEST_TAIL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) enum AttemptResult {
    Done(ConnAction),
    /// Retry after this backoff.
    Retry(Duration),
}

pub(crate) struct AttemptRunner<'a> {
    pub(crate) cx: &'a ConnCx,
    pub(crate) state: &'a ListenerState,
    pub(crate) route_state: &'a RouteState,
    pub(crate) cluster: &'a Cluster,
    pub(crate) endpoint: &'a Arc<Endpoint>,
    pub(crate) framing: Framing,
    pub(crate) options: &'a HopOptions,
    pub(crate) times: Times,
    pub(crate) lane: &'a RouteBackend,
    /// Set if the request needs a connection that is bound to its client.
    pub(crate) logins: Option<&'a Logins>,
    /// Attempts so far, this one included.
    pub(crate) tries: u32,
}

/// The state of an attempt from the final response head on.
struct ResponseState {
    /// The framing of the body that the client receives.
    framing: Framing,
    times: Times,
    /// The progress of the request body, which may still be streaming.
    request: PumpState,
    request_done: bool,
    write_failed: Option<Fault>,
    upstream_keeps_alive: bool,
    client_keeps_alive: bool,
    is_grpc: bool,
    is_grpc_web: bool,
    /// Set if the connection becomes a tunnel.
    switches: bool,
    held_body: Option<Replay>,
    /// The cache entry to fill, until it moves into `filter`.
    fill: Option<Box<Fill>>,
    filter: Option<Box<BodyFilter>>,
}

impl AttemptRunner<'_> {
    fn want(&self, head: &RequestHead) -> WantedProtocol {
        match (self.cluster.plan.protocol, head.version) {
            (UpstreamProtocol::Http2, _) => WantedProtocol::Http2,
            _ if self.options.upgrade.is_some() => WantedProtocol::Http1,
            (UpstreamProtocol::Http1, _) => WantedProtocol::Http1,
            // Servers refuse to authenticate an HTTP/2 connection.
            (UpstreamProtocol::Auto | UpstreamProtocol::Same, _) if self.logins.is_some() && !router::is_grpc(head) => {
                WantedProtocol::Http1
            }
            (_, Version::Http2 | Version::Http3) if self.cluster.tls.is_some() => WantedProtocol::Either,
            (UpstreamProtocol::Auto, Version::Http2 | Version::Http3) if router::is_grpc(head) => WantedProtocol::Http2,
            (UpstreamProtocol::Same, Version::Http2 | Version::Http3) => WantedProtocol::Http2,
            (UpstreamProtocol::Same | UpstreamProtocol::Auto, _) => WantedProtocol::Http1,
        }
    }

    /// Sends the request to the endpoint and relays the response, unless that calls for a retry.
    pub(crate) async fn run(
        &self,
        scratch: &mut RequestScratch,
        down: &mut Down<'_>,
        sum: &mut RequestSummary,
        dispatched: &mut Dispatched<'_>,
    ) -> Result<AttemptResult, Fault> {
        let mut up = self.send_request(&mut scratch.head, sum).await?;
        if matches!(up, Up::H1(_)) {
            yield_to_batch().await;
        }
        let mut response = match self.receive_head(scratch, down, &mut up, sum).await {
            Ok(response) => response,
            Err(fault) => return cancel(up, fault),
        };
        dispatched.has_data = matches!(response.framing, Framing::Length(_)) && !up.front().is_empty();
        self.record_head(&scratch.answer, response.is_grpc, dispatched);
        if let Some(wait) = self.retry_after_head(scratch, &response, sum, dispatched) {
            up.cancel();
            return Ok(AttemptResult::Retry(wait));
        }
        let RequestScratch { head, answer, .. } = scratch;
        if let Err(fault) = self.adapt_head(head, answer, &mut response, &up) {
            return cancel(up, fault);
        }
        if sum.forwarded.is_some() {
            let subrequests = up.subrequests();
            match cache::on_response(self.cx, self.route_state, sum, answer, response.framing, subrequests) {
                ResponseAction::Forward(fill) => response.fill = fill,
                ResponseAction::Discard => {
                    let is_complete = response.request_done && response.write_failed.is_none();
                    self.release(up, response.upstream_keeps_alive && is_complete);
                    return Ok(AttemptResult::Done(ConnAction::Keep));
                }
            }
        }
        self.route_state.filter_response(head, &mut answer.fields);
        if self.cx.shared.holds.any() && self.cx.again.is_none() && !response.switches {
            let (route, framing) = (&self.route_state.route.name, response.framing);
            let held = boxed(|| hold::answer(self.cx, route, head, answer, (down, &mut up), framing, sum));
            if let Some((framing, body, took)) = held.await? {
                response.framing = framing;
                response.held_body = Some(body);
                // The user may have edited the response.
                response.fill = None;
                response.times.total = response.times.total.map(|t| t + took);
                response.times.now = Instant::now();
            }
        }
        self.choose_encoding(head, answer, &mut response);
        self.send_head(scratch, &mut response, down, sum)?;
        if matches!(down, Down::H1(_)) {
            yield_to_batch().await;
        }
        self.relay_bodies(scratch, &mut response, down, up, sum, dispatched)
            .await
    }

    /// Returns the suffix of the content type if the request is translated from gRPC-Web.
    fn grpc_web_kind(&self) -> Option<&[u8]> {
        let is_http2 = self.cluster.plan.protocol == UpstreamProtocol::Http2;
        self.options.web.as_deref().filter(|_| is_http2)
    }

    /// Acquires a connection or stream, and buffers the request head for it.
    async fn send_request(&self, head: &mut RequestHead, sum: &mut RequestSummary) -> Result<Up, Fault> {
        let deadline = self.times.total.into_iter().chain(self.times.attempt).min();
        let want = self.want(head);
        let mut link = match self.logins {
            Some(logins) => boxed(|| logins.acquire(self.cx, self.cluster, self.endpoint, want, deadline)).await?,
            None => acquire(self.cx, self.cluster, self.endpoint, want, Pool::Shared, deadline).await?,
        };
        if let Some(capture) = &mut sum.capture {
            let opened = match &mut link {
                Ok(conn) => conn.opened.take(),
                Err(link) => link.opened.lock().take(),
            };
            capture.reused = opened.is_none();
            // Reading the clock costs as much as taking a pooled connection.
            capture.times.connected = match capture.reused {
                true => capture.times.chosen,
                false => Some(capture.since()),
            };
            capture.times.dial = opened.map(|o| o.dial);
            capture.times.upstream_handshake = opened.and_then(|o| o.handshake);
            capture.flow.set_stage(Stage::Waiting);
        }
        if let Ok(conn) = &mut link
            && let crate::net::io::Io::Memory(worker) = &mut conn.side.conn.io
        {
            worker.set_caller(self.cx, sum);
        }
        let upgrade = self.options.upgrade.as_deref();
        if let (Some(protocol), Ok(_)) = (upgrade, &link) {
            switch::for_h1(head, protocol);
        }
        let web = self.grpc_web_kind();
        let framing = web.map_or(self.framing, |kind| grpc_web::request(head, kind, self.framing));
        let wants_trailers = self.options.hop.trailers || web.is_some();
        let up = Up::send_request(link, head, framing, upgrade, wants_trailers).await?;
        sum.reused = up.is_reused();
        Ok(up)
    }

    /// Streams the request body and relays 1xx responses, until the final head is in `scratch.answer`.
    async fn receive_head(
        &self,
        scratch: &mut RequestScratch,
        down: &mut Down<'_>,
        up: &mut Up,
        sum: &mut RequestSummary,
    ) -> Result<ResponseState, Fault> {
        let RequestScratch { head, answer, .. } = scratch;
        let mut observer = sum.capture.as_deref_mut().map(|capture| {
            capture.flow.live.lock().bodies[0].restart();
            capture.observers().0
        });
        let mut exchange = Exchange::new(down, up, &mut scratch.replay, &mut scratch.alarm, self.times);
        exchange.replay_most = self.route_state.route.retry.body;
        exchange.body_most = self.state.plan.bounds.body;
        exchange.watches.request = observer.as_mut().map(|observer| observer as &mut dyn Watch);
        if self.framing == Framing::None {
            exchange.skip_empty_request_body();
        }
        exchange.arm(true);
        let framing = loop {
            match poll_fn(|cx| exchange.poll_head(cx, answer, head.method())).await {
                Ok((HeadKind::Final, framing)) => break framing,
                Ok((HeadKind::Interim, _)) => {
                    rules::strip_response(&mut answer.fields);
                    exchange.down.send_interim(answer, head.version);
                }
                Err(fault) => {
                    sum.request_bytes = exchange.request.bytes;
                    return Err(fault);
                }
            }
        };
        let (times, write_failed) = (exchange.times, exchange.write_failed);
        let (request, request_done) = (exchange.request, exchange.request_done);
        if let Some(capture) = &mut sum.capture {
            capture.times.first_byte = Some(capture.since());
            capture.response.is_there = !up.front().is_empty();
        }
        let hop = rules::strip_response(&mut answer.fields);
        let content_type = answer.fields.first(KnownHeader::ContentType);
        Ok(ResponseState {
            framing,
            times,
            request,
            request_done,
            write_failed,
            upstream_keeps_alive: keeps(answer, hop),
            client_keeps_alive: false,
            is_grpc: content_type.is_some_and(class::is_grpc),
            is_grpc_web: false,
            switches: false,
            held_body: None,
            fill: None,
            filter: None,
        })
    }

    /// Reports the response head to the breaker and the endpoint. A gRPC call's verdict waits for its status.
    fn record_head(&self, answer: &ResponseHead, is_grpc: bool, dispatched: &mut Dispatched<'_>) {
        if matches!(answer.status, 429 | 503) {
            let wait = answer.fields.first(KnownHeader::RetryAfter).and_then(seconds);
            dispatched.sent.refused(wait);
        }
        if !is_grpc {
            dispatched.answered(answer.status, None);
        }
        if answer.status >= 500 {
            self.endpoint.failed();
        }
    }

    /// Returns the backoff if the route's policy retries this response, and then records it as the attempt's result.
    fn retry_after_head(
        &self,
        scratch: &RequestScratch,
        response: &ResponseState,
        sum: &mut RequestSummary,
        dispatched: &mut Dispatched<'_>,
    ) -> Option<Duration> {
        // A retry would close the connection that has the login, and get a 401.
        if self.route_state.route.retry.policy.attempts == 0 || self.logins.is_some() {
            return None;
        }
        let ResponseHead { status, ref fields, .. } = scratch.answer;
        // Only a trailers-only response has its gRPC status in the head.
        let code = grpc_status(fields.first(KnownHeader::GrpcStatus)).filter(|_| response.framing == Framing::None);
        let ended = match code {
            Some(code) => AttemptOutcome::Grpc(GrpcCode(code)),
            None => AttemptOutcome::Status(status),
        };
        let wait = self.retry_backoff(ended, scratch, sum)?;
        if response.is_grpc {
            dispatched.answered(status, code);
        }
        sum.status = status;
        sum.grpc = code;
        Some(wait)
    }

    /// Applies a protocol switch and the backend's header changes.
    fn adapt_head(
        &self,
        head: &RequestHead,
        answer: &mut ResponseHead,
        response: &mut ResponseState,
        up: &Up,
    ) -> Result<(), Fault> {
        response.switches = switch::switches(head, answer, self.options.upgrade.as_deref(), matches!(up, Up::H2(_)))?;
        match (response.switches, head.version) {
            (false, _) => {}
            (true, Version::Http2) => response.framing = Framing::UntilClose,
            (true, _) => response.framing = Framing::None,
        }
        if !self.lane.response_headers.is_empty() {
            self.lane.response_headers.apply(&mut answer.fields);
        }
        if let (Some(subrequests), Framing::UntilClose) = (&self.cx.subrequests, response.framing) {
            subrequests.record(SubrequestEvent::CloseDelimited);
        }
        Ok(())
    }

    /// Sets up the translation to gRPC-Web, compression and storing of the response body.
    fn choose_encoding(&self, head: &RequestHead, answer: &mut ResponseHead, response: &mut ResponseState) {
        response.is_grpc_web = self.grpc_web_kind().is_some() && grpc_web::answer(answer);
        if response.is_grpc_web && response.framing != Framing::None {
            response.framing = Framing::Chunked;
        }
        let may_compress = response.held_body.is_none() && !response.switches;
        let compression = self.route_state.compression.as_ref().filter(|_| may_compress);
        let encoder = compression.and_then(|compression| compression.apply(head, answer, response.framing));
        if encoder.is_some() {
            response.framing = Framing::Chunked;
        }
        if response.fill.is_some() || encoder.is_some() {
            response.filter = Some(BodyFilter::new(response.fill.take(), encoder, &self.cx.shared.clock));
        }
    }

    /// Buffers the response head for the client. No retry is possible afterwards.
    fn send_head(
        &self,
        RequestScratch { head, answer, .. }: &RequestScratch,
        response: &mut ResponseState,
        down: &mut Down<'_>,
        sum: &mut RequestSummary,
    ) -> Result<(), Fault> {
        // If the upstream responds early and closes, the unread body also ends the client's connection.
        let request_completes = response.request_done || response.upstream_keeps_alive || response.switches;
        response.client_keeps_alive = self.options.keep && request_completes && self.cx.may_keep_alive();
        let out = Outgoing {
            framing: response.framing,
            version: head.version,
            keep: response.client_keeps_alive,
            is_head: head.method() == b"HEAD",
            upgrade: self.options.upgrade.as_deref().filter(|_| response.switches),
        };
        sum.status = answer.status;
        sum.started = true;
        if let Some(capture) = &mut sum.capture {
            capture.answered(answer);
            if response.switches {
                let is_websocket = out.upgrade.is_some_and(switch::is_websocket);
                capture.flow.open_tunnel(if is_websocket {
                    StreamFraming::WebSocket
                } else {
                    StreamFraming::Chunks
                });
            }
        }
        down.send_head(answer, out)
    }

    /// Streams the response body and the rest of the request, or a tunnel, and then releases the upstream.
    async fn relay_bodies(
        &self,
        scratch: &mut RequestScratch,
        response: &mut ResponseState,
        down: &mut Down<'_>,
        mut up: Up,
        sum: &mut RequestSummary,
        dispatched: &mut Dispatched<'_>,
    ) -> Result<AttemptResult, Fault> {
        let status = scratch.answer.status;
        let (mut request_observer, mut response_observer) = sum.capture.as_deref_mut().map(Capture::observers).unzip();
        let mut watch = ResponseWatch {
            dispatched,
            grpc: grpc_status(scratch.answer.fields.first(KnownHeader::GrpcStatus)),
            next: response_observer.as_mut().map(|observer| observer as &mut dyn Watch),
        };
        let mut exchange = Exchange::new(down, &mut up, &mut scratch.replay, &mut scratch.alarm, response.times);
        // Only mirrors still need the retry buffer, except for its unsent part.
        if !self.route_state.copies.is_empty() {
            exchange.replay_most = self.route_state.route.retry.body;
        }
        exchange.body_most = self.state.plan.bounds.body;
        exchange.watches.request = request_observer.as_mut().map(|observer| observer as &mut dyn Watch);
        exchange.watches.response = Some(&mut watch);
        // The response head restarts the idle period.
        exchange.response.moved = true;
        exchange.request = response.request;
        exchange.request_done = response.request_done;
        exchange.write_failed = response.write_failed.take();
        exchange.kept = response.held_body.take();
        exchange.web = response.is_grpc_web.then(grpc_web::Web::default);
        exchange.filter = response.filter.take();
        exchange.arm(false);
        let result = if response.switches {
            exchange.switch_to_tunnel();
            self.cx.shared.meter.tunnel(self.cx.worker);
            poll_fn(|cx| exchange.poll_tunnel(cx)).await
        } else {
            poll_fn(|cx| exchange.poll_bodies(cx)).await
        };
        let both_keep_alive = response.client_keeps_alive && response.upstream_keeps_alive;
        if result.is_ok() && !exchange.request_done && both_keep_alive && matches!(exchange.down, Down::H1(_)) {
            // The upstream responded early but keeps reading, so both connections can be reused.
            let _ = tokio::time::timeout(REQUEST_TAIL_TIMEOUT, poll_fn(|cx| exchange.poll_rest(cx))).await;
        }
        let of_web = exchange.web.take().and_then(|web| web.status);
        let done = exchange.request_done;
        let failed = exchange.write_failed.is_some();
        sum.request_bytes = exchange.request.bytes;
        sum.response_bytes = exchange.response.bytes;
        watch.grpc = of_web.or(watch.grpc);
        if response.is_grpc && result.is_ok() {
            let code = watch.grpc.unwrap_or_else(|| GrpcCode::of_http(status).0);
            watch.dispatched.answered(status, Some(code));
            sum.grpc = Some(code);
            if status < 500 && GrpcCode(code).class() == class::Class::Failure {
                self.endpoint.failed();
            }
        } else if status == 200 {
            // An upstream that speaks gRPC-Web itself may send the status in its head.
            sum.grpc = watch.grpc;
        }
        if let Err(fault) = result {
            return cancel(up, fault);
        }
        if response.switches {
            return Ok(AttemptResult::Done(ConnAction::Close));
        }
        self.release(up, response.upstream_keeps_alive && done && !failed);
        let after = match (&*down, response.client_keeps_alive && done) {
            (Down::H1(side), true) if side.decoder.is_over() && side.encoder != Encoder::Raw => ConnAction::Keep,
            (Down::H2(_) | Down::H3(_), _) => ConnAction::Keep,
            _ => ConnAction::Close,
        };
        Ok(AttemptResult::Done(after))
    }

    /// Returns the connection to the pool if its exchange is complete, and otherwise closes it or resets the stream.
    fn release(&self, up: Up, is_reusable: bool) {
        match up {
            Up::H1(conn) => {
                let side = &conn.side;
                let whole = side.is_sent() && side.decoder.is_over();
                let has_next_user = self.cluster.plan.is_shared() || conn.binding.is_some();
                if is_reusable && whole && side.conn.rbuf.is_empty() && has_next_user {
                    let most = self.cluster.plan.idle;
                    self.endpoint.checkin(self.cx.worker, conn, most, Instant::now());
                }
            }
            Up::H2(stream) => {
                if !stream.body.is_over() {
                    Up::H2(stream).cancel();
                }
            }
        }
    }
}

/// Abandons the upstream's side of a failed attempt.
fn cancel(up: Up, fault: Fault) -> Result<AttemptResult, Fault> {
    up.cancel();
    Err(fault)
}

/// Observes a response body for its first data and its gRPC status.
struct ResponseWatch<'a, 'g> {
    dispatched: &'a mut Dispatched<'g>,
    grpc: Option<u16>,
    next: Option<&'a mut dyn Watch>,
}

impl Watch for ResponseWatch<'_, '_> {
    fn data(&mut self, data: &[u8]) {
        self.dispatched.sent.settle();
        if let Some(next) = &mut self.next {
            next.data(data);
        }
    }

    fn trailers(&mut self, trailers: Option<&Fields>) {
        self.dispatched.sent.settle();
        if let Some(status) = trailers.and_then(|t| grpc_status(t.first(KnownHeader::GrpcStatus))) {
            self.grpc = Some(status);
        }
        if let Some(next) = &mut self.next {
            next.trailers(trailers);
        }
    }

    fn needs_data(&self) -> bool {
        self.next.is_some()
    }
}

fn grpc_status(value: Option<&[u8]>) -> Option<u16> {
    GrpcCode::parse(value?).map(|code| code.0)
}

/// Parses `Retry-After` in seconds. Dates are not supported.
fn seconds(value: &[u8]) -> Option<Duration> {
    let text = std::str::from_utf8(value).ok()?;
    text.parse::<u32>().ok().map(|s| Duration::from_secs(u64::from(s)))
}
