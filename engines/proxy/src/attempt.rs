//! One attempt of a request at one endpoint.

use std::{future::poll_fn, sync::Arc, time::Duration};

use qd_proxy_policy::{GrpcCode, class, retry::AttemptOutcome};
use qd_proxy_wire::{Fields, Framing, KnownHeader, RequestHead, Scan, Version, rules};
use tokio::time::Instant;

use crate::{
    cache::{self, BodyFilter, ResponseAction},
    cluster::{Cluster, Endpoint},
    connect::WantedProtocol,
    exchange::{Down, Exchange, HeadKind, Outgoing, Times, Up, Watches, keeps},
    fault::Fault,
    flow::Stage,
    forward::{ConnAction, ConnCx, HopOptions, RequestScratch, RequestSummary, acquire},
    grpc_web, hold,
    plan::UpstreamProtocol,
    retries::{Dispatched, RetryContext},
    route_state::{RouteBackend, RouteState},
    shared::ListenerState,
    side::{Encoder, PumpState, Source, Watch},
    switch,
    tap::Capture,
    task::{boxed, yield_to_batch},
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
    /// Attempts so far, this one included.
    pub(crate) tries: u32,
}

impl AttemptRunner<'_> {
    fn want(&self, head: &RequestHead) -> WantedProtocol {
        match (self.cluster.plan.protocol, head.version) {
            (UpstreamProtocol::Http2, _) => WantedProtocol::Http2,
            _ if self.options.upgrade.is_some() => WantedProtocol::Http1,
            (UpstreamProtocol::Http1, _) => WantedProtocol::Http1,
            (_, Version::Http2 | Version::Http3) if self.cluster.tls.is_some() => WantedProtocol::Either,
            (UpstreamProtocol::Auto, Version::Http2 | Version::Http3) if crate::router::is_grpc(head) => {
                WantedProtocol::Http2
            }
            (UpstreamProtocol::Same, Version::Http2 | Version::Http3) => WantedProtocol::Http2,
            (UpstreamProtocol::Same | UpstreamProtocol::Auto, _) => WantedProtocol::Http1,
        }
    }

    pub(crate) async fn run(
        &self,
        scratch: &mut RequestScratch,
        down: &mut Down<'_>,
        sum: &mut RequestSummary,
        dispatched: &mut Dispatched<'_>,
    ) -> Result<AttemptResult, Fault> {
        let RequestScratch {
            head,
            answer,
            replay,
            alarm,
            prefilled: _,
            switch: _,
        } = scratch;
        let version = head.version;
        let first = match (self.times.total, self.times.attempt) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        let mut link = acquire(self.cx, self.cluster, self.endpoint, self.want(head), first).await?;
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
            && let crate::io::Io::Memory(worker) = &mut conn.side.conn.io
        {
            worker.set_caller(self.cx, sum);
        }
        let upgrade = self.options.upgrade.as_deref();
        if let (Some(protocol), Ok(_)) = (upgrade, &link) {
            switch::for_h1(head, protocol);
        }
        let web = self
            .options
            .web
            .as_ref()
            .filter(|_| self.cluster.plan.protocol == UpstreamProtocol::Http2);
        let framing = match web {
            Some(kind) => grpc_web::request(head, kind, self.framing),
            None => self.framing,
        };
        let wants_trailers = self.options.hop.trailers || web.is_some();
        let mut up = Up::send_request(link, head, framing, upgrade, wants_trailers).await?;
        sum.reused = up.is_reused();
        if matches!(up, Up::H1(_)) {
            yield_to_batch().await;
        }
        let mut taking = sum.capture.as_deref_mut().map(|capture| {
            capture.request.restart();
            capture.observers().0
        });
        let request_watch = taking.as_mut().map(|taking| taking as &mut dyn Watch);
        let mut exchange = Exchange {
            down,
            up: &mut up,
            replay,
            replay_most: self.route_state.route.retry.body,
            alarm,
            times: self.times,
            watches: Watches {
                request: request_watch,
                response: None,
            },
            body_most: self.state.plan.bounds.body,
            request: PumpState::default(),
            response: PumpState::default(),
            request_done: false,
            write_failed: None,
            scan: Scan::default(),
            interims: 0,
            kept: None,
            web: None,
            filter: None,
        };
        exchange.arm(true);
        let framing = loop {
            let kind = poll_fn(|cx| exchange.poll_head(cx, answer, head.method())).await;
            match kind {
                Ok((HeadKind::Final, framing)) => break framing,
                Ok((HeadKind::Interim, _)) => {
                    rules::strip_response(&mut answer.fields);
                    exchange.down.send_interim(answer, version);
                }
                Err(fault) => {
                    sum.request_bytes = exchange.request.bytes;
                    up.cancel();
                    return Err(fault);
                }
            }
        };
        let exchange_request = (exchange.request, exchange.request_done);
        let exchange_failed = exchange.write_failed.take();
        let interims = exchange.interims;
        let Exchange { mut times, .. } = exchange;
        if let Some(capture) = &mut sum.capture {
            capture.times.first_byte = Some(capture.since());
            capture.response.is_there = !up.front().is_empty();
        }
        let hop = rules::strip_response(&mut answer.fields);
        let stays = keeps(answer, hop);
        if matches!(answer.status, 429 | 503) {
            let wait = answer.fields.first(KnownHeader::RetryAfter).and_then(seconds);
            dispatched.sent.refused(wait);
        }
        let is_grpc = answer
            .fields
            .first(KnownHeader::ContentType)
            .is_some_and(class::is_grpc);
        if !is_grpc {
            dispatched.answered(answer.status, None);
        }
        if answer.status >= 500 {
            self.endpoint.failed();
        }
        if self.route_state.route.retry.policy.attempts > 0 {
            // Only a trailers-only response has its gRPC status in the head.
            let code = grpc_status(answer.fields.first(KnownHeader::GrpcStatus)).filter(|_| framing == Framing::None);
            let ended = match code {
                Some(code) => AttemptOutcome::Grpc(GrpcCode(code)),
                None => AttemptOutcome::Status(answer.status),
            };
            let retry = RetryContext {
                cx: self.cx,
                route_state: self.route_state,
                total: self.times.total,
                tries: self.tries,
                begun: sum.started,
            };
            match retry.another(ended, head.method(), replay) {
                Ok(wait) => {
                    if is_grpc {
                        dispatched.answered(answer.status, code);
                    }
                    sum.status = answer.status;
                    sum.grpc = code;
                    up.cancel();
                    return Ok(AttemptResult::Retry(wait));
                }
                Err(why) => self.route_state.stats.not_again(why),
            }
        }
        let switches = match switch::switches(head, answer, upgrade, matches!(up, Up::H2(_))) {
            Ok(switches) => switches,
            Err(fault) => {
                up.cancel();
                return Err(fault);
            }
        };
        let framing = match (switches, version) {
            (false, _) => framing,
            (true, Version::Http2) => Framing::UntilClose,
            (true, _) => Framing::None,
        };
        if !self.lane.response_headers.is_empty() {
            self.lane.response_headers.apply(&mut answer.fields);
        }
        if let Some(subrequests) = self.cx.subrequests.as_ref().filter(|_| framing == Framing::UntilClose) {
            subrequests.record(SubrequestEvent::CloseDelimited);
        }
        let mut fill = None;
        if sum.forwarded.is_some() {
            match cache::on_response(self.cx, self.route_state, sum, answer, framing, up.subrequests()) {
                ResponseAction::Forward(stored) => fill = stored,
                ResponseAction::Discard => {
                    self.release(up, stays && exchange_request.1 && exchange_failed.is_none());
                    return Ok(AttemptResult::Done(ConnAction::Keep));
                }
            }
        }
        self.route_state.filter_response(head, &mut answer.fields);
        let (mut framing, mut kept) = (framing, None);
        if self.cx.shared.holds.any() && self.cx.again.is_none() && !switches {
            let route = &self.route_state.route.name;
            let held = boxed(|| hold::answer(self.cx, route, head, answer, (down, &mut up), framing, sum));
            if let Some((then, body, took)) = held.await? {
                framing = then;
                kept = Some(body);
                // The user may have edited the response.
                fill = None;
                times.total = times.total.map(|t| t + took);
                times.now = Instant::now();
            }
        }
        let is_web = web.is_some() && grpc_web::answer(answer);
        if is_web && framing != Framing::None {
            framing = Framing::Chunked;
        }
        let compression = self
            .route_state
            .compression
            .as_ref()
            .filter(|_| kept.is_none() && !switches);
        let encoder = compression.and_then(|compression| compression.apply(head, answer, framing));
        if encoder.is_some() {
            framing = Framing::Chunked;
        }
        let filter =
            (fill.is_some() || encoder.is_some()).then(|| BodyFilter::new(fill, encoder, &self.cx.shared.clock));
        // If the upstream responds early and closes, the unread body also ends the client's connection.
        let request_completes = exchange_request.1 || stays || switches;
        let keep = self.options.keep && request_completes && self.cx.may_keep_alive();
        let out = Outgoing {
            framing,
            version,
            keep,
            is_head: head.method() == b"HEAD",
            upgrade: upgrade.filter(|_| switches),
        };
        sum.status = answer.status;
        sum.started = true;
        if let Some(capture) = &mut sum.capture {
            capture.answered(answer);
            if switches {
                capture.flow.open_tunnel();
            }
        }
        down.send_head(answer, out)?;
        if matches!(down, Down::H1(_)) {
            yield_to_batch().await;
        }
        let in_headers = grpc_status(answer.fields.first(KnownHeader::GrpcStatus));
        let status = answer.status;
        let mut observers = sum.capture.as_deref_mut().map(Capture::observers);
        let (request_watch, response_watch) = match &mut observers {
            Some((request, response)) => (Some(request as &mut dyn Watch), Some(response as &mut dyn Watch)),
            None => (None, None),
        };
        let mut watch = ResponseWatch {
            dispatched,
            grpc: in_headers,
            next: response_watch,
        };
        let mut exchange = Exchange {
            down,
            up: &mut up,
            replay,
            replay_most: match self.route_state.copies.is_empty() {
                true => 0,
                false => self.route_state.route.retry.body,
            },
            alarm,
            times,
            watches: Watches {
                request: request_watch,
                response: Some(&mut watch),
            },
            body_most: self.state.plan.bounds.body,
            request: exchange_request.0,
            response: PumpState::default(),
            request_done: exchange_request.1,
            write_failed: exchange_failed,
            scan: Scan::default(),
            interims,
            kept,
            web: is_web.then(grpc_web::Web::default),
            filter,
        };
        // The retry buffer is no longer needed, except for its unsent part.
        exchange.arm(false);
        let result = match switches {
            true => {
                match exchange.down {
                    Down::H1(side) => side.tunnel(),
                    Down::H2(stream) => stream.body.receive(stream.later.take()),
                    // HTTP/3 requests cannot ask for a switch.
                    Down::H3(_) => {}
                }
                match exchange.up {
                    Up::H1(conn) => conn.side.tunnel(),
                    Up::H2(stream) => stream.body.send = stream.later.take(),
                }
                exchange.request_done = false;
                exchange.request.ended = false;
                self.cx.shared.meter.tunnel(self.cx.worker);
                poll_fn(|cx| exchange.poll_tunnel(cx)).await
            }
            false => poll_fn(|cx| exchange.poll_bodies(cx)).await,
        };
        if result.is_ok() && !exchange.request_done && keep && stays && matches!(exchange.down, Down::H1(_)) {
            // The upstream responded early but keeps reading, so both connections can be reused.
            let _ = tokio::time::timeout(REQUEST_TAIL_TIMEOUT, poll_fn(|cx| exchange.poll_rest(cx))).await;
        }
        let of_web = exchange.web.take().and_then(|web| web.status);
        let done = exchange.request_done;
        let failed = exchange.write_failed.is_some();
        sum.request_bytes = exchange.request.bytes;
        sum.response_bytes = exchange.response.bytes;
        watch.grpc = of_web.or(watch.grpc);
        if is_grpc && result.is_ok() {
            let code = watch.grpc.unwrap_or_else(|| GrpcCode::of_http(status).0);
            watch.dispatched.answered(status, Some(code));
            sum.grpc = Some(code);
        }
        if let Err(fault) = result {
            up.cancel();
            return Err(fault);
        }
        if switches {
            return Ok(AttemptResult::Done(ConnAction::Close));
        }
        self.release(up, stays && done && !failed);
        let after = match (&*down, keep && done) {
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
                if is_reusable && whole && side.conn.rbuf.is_empty() && self.cluster.plan.is_shared() {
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
