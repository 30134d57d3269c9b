//! One request and response between a client ([`Down`]) and an upstream ([`Up`]).
//!
//! An [`Exchange`] polls both directions together, and ends on a client disconnect or a timeout. It buffers nothing
//! itself: data waits in the bounded buffers of the two ends.

use std::{
    task::{Context, Poll, ready},
    time::Duration,
};

use qd_proxy_wire::{Framing, ResponseHead, Scan};
use tokio::time::Instant;

use crate::{
    net::alarm::Alarm,
    protocol::fault::Fault,
    protocol::grpc_web::{Web, WebBody},
    protocol::side::{Encoder, PumpError, PumpState, Replay, Replayed, Sink, Watch, poll_pump},
    upstream::body_filter::BodyFilter,
    upstream::peers::{Down, HeadKind, Up},
};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Times {
    /// Deadline for the end of the response.
    pub(crate) total: Option<Instant>,
    /// Deadline for the response head.
    pub(crate) attempt: Option<Instant>,
    pub(crate) idle: Duration,
    /// Start of the current idle period.
    pub(crate) now: Instant,
}

impl Times {
    fn earliest(&self) -> Instant {
        [self.total, self.attempt]
            .into_iter()
            .flatten()
            .fold(self.now + self.idle, Instant::min)
    }

    /// Resolves at the first deadline. `has_moved` restarts the idle period, without the cost of resetting the timer.
    fn poll_expired(&mut self, cx: &mut Context<'_>, alarm: &mut Alarm, has_moved: bool) -> Poll<Fault> {
        if has_moved {
            self.now = Instant::now();
        }
        loop {
            ready!(alarm.poll(cx));
            let now = Instant::now();
            if self.total.is_some_and(|t| t <= now) {
                return Poll::Ready(Fault::Timeout);
            }
            if self.attempt.is_some_and(|t| t <= now) {
                return Poll::Ready(Fault::AttemptTimeout);
            }
            if now >= self.now + self.idle {
                return Poll::Ready(Fault::Idle(self.idle));
            }
            alarm.set(self.earliest());
        }
    }
}

/// Observers of the two bodies.
#[derive(Default)]
pub(crate) struct Watches<'a> {
    pub(crate) request: Option<&'a mut dyn Watch>,
    pub(crate) response: Option<&'a mut dyn Watch>,
}

fn narrowed<'b>(watch: &'b mut Option<&mut dyn Watch>) -> Option<&'b mut dyn Watch> {
    match watch {
        Some(w) => Some(&mut **w),
        None => None,
    }
}

pub(crate) struct Exchange<'x, 'd> {
    pub(crate) down: &'x mut Down<'d>,
    pub(crate) up: &'x mut Up,
    pub(crate) replay: &'x mut Replay,
    pub(crate) replay_most: usize,
    pub(crate) alarm: &'x mut Alarm,
    pub(crate) times: Times,
    pub(crate) watches: Watches<'x>,
    pub(crate) body_most: Option<u64>,
    pub(crate) request: PumpState,
    pub(crate) response: PumpState,
    pub(crate) request_done: bool,
    pub(crate) write_failed: Option<Fault>,
    scan: Scan,
    interims: u32,
    /// Response body buffered during a hold.
    pub(crate) kept: Option<Replay>,
    /// Set if trailers become a gRPC-Web frame.
    pub(crate) web: Option<Web>,
    /// Set if the response body is stored or compressed.
    pub(crate) filter: Option<Box<BodyFilter>>,
}

/// Maximum number of 1xx responses.
const MAX_INTERIM_RESPONSES: u32 = 32;

impl<'x, 'd> Exchange<'x, 'd> {
    /// Creates an exchange without limits on its bodies, observers or filters.
    pub(crate) fn new(
        down: &'x mut Down<'d>,
        up: &'x mut Up,
        replay: &'x mut Replay,
        alarm: &'x mut Alarm,
        times: Times,
    ) -> Self {
        Self {
            down,
            up,
            replay,
            replay_most: 0,
            alarm,
            times,
            watches: Watches::default(),
            body_most: None,
            request: PumpState::default(),
            response: PumpState::default(),
            request_done: false,
            write_failed: None,
            scan: Scan::default(),
            interims: 0,
            kept: None,
            web: None,
            filter: None,
        }
    }

    /// Sets the alarm to the earliest deadline.
    pub(crate) fn arm(&mut self, with_attempt: bool) {
        if !with_attempt {
            self.times.attempt = None;
        }
        self.alarm.set(self.times.earliest());
    }

    fn poll_alarm(&mut self, cx: &mut Context<'_>) -> Poll<Fault> {
        let has_moved = std::mem::take(&mut self.request.moved) | std::mem::take(&mut self.response.moved);
        self.times.poll_expired(cx, self.alarm, has_moved)
    }

    /// Ends a request without a body at once, so that only its head is left to flush.
    pub(crate) fn skip_empty_request_body(&mut self) {
        if let (Down::H1(from), Up::H1(to)) = (&*self.down, &*self.up)
            && from.decoder.is_over()
            && to.side.encoder == Encoder::None
            && self.replay.data.is_empty()
            && !self.replay.ended
            && self.watches.request.is_none()
        {
            self.replay.end(None);
            (self.request.ended, self.request.moved) = (true, true);
        }
    }

    /// Pumps the available request data.
    fn push_request(&mut self, cx: &mut Context<'_>) -> Result<(), Fault> {
        if self.request_done || self.write_failed.is_some() {
            return Ok(());
        }
        let mut source = Replayed {
            from: self.down,
            kept: self.replay,
            most: self.replay_most,
        };
        let watch = narrowed(&mut self.watches.request);
        match poll_pump(cx, &mut source, self.up, &mut self.request, watch) {
            Poll::Ready(Ok(())) => self.request_done = true,
            Poll::Pending => {}
            Poll::Ready(Err(PumpError::Source(e))) => return Err(Fault::client(e)),
            // The upstream may have responded before it stopped reading.
            Poll::Ready(Err(PumpError::Sink(e))) => self.write_failed = Some(Fault::upstream(e)),
        }
        match self.body_most {
            Some(most) if self.request.bytes > most => Err(Fault::BodyTooLarge),
            _ => Ok(()),
        }
    }

    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        head: &mut ResponseHead,
        method: &[u8],
    ) -> Poll<Result<(HeadKind, Framing), Fault>> {
        self.push_request(cx)?;
        // A 1xx response may still be unflushed.
        if self.interims > 0 && self.down.poll_flush(cx).map_err(Fault::client)?.is_pending() {
            return self.poll_alarm(cx).map(Err);
        }
        match self.up.poll_head(cx, &mut self.scan, head, method) {
            Poll::Ready(Ok((HeadKind::Interim, framing))) => {
                self.interims += 1;
                self.response.moved = true;
                return Poll::Ready(match self.interims > MAX_INTERIM_RESPONSES {
                    true => Err(Fault::Protocol),
                    false => Ok((HeadKind::Interim, framing)),
                });
            }
            Poll::Ready(Err(fault)) => return Poll::Ready(Err(self.write_failed.take().unwrap_or(fault))),
            Poll::Ready(ok) => return Poll::Ready(ok),
            Poll::Pending => {}
        }
        if self.request_done && self.down.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(Fault::ClientGone));
        }
        self.poll_alarm(cx).map(Err)
    }

    /// Pumps both bodies until the response is fully sent.
    pub(crate) fn poll_bodies(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        self.push_request(cx)?;
        let watch = narrowed(&mut self.watches.response);
        let pumped = match (&mut self.kept, &mut self.web) {
            _ if let Some(filter) = &mut self.filter => {
                filter.poll_pump(cx, self.up, self.down, &mut self.response, watch)
            }
            (None, None) => poll_pump(cx, self.up, self.down, &mut self.response, watch),
            (None, Some(web)) => {
                let mut source = WebBody { from: self.up, web };
                poll_pump(cx, &mut source, self.down, &mut self.response, watch)
            }
            (Some(kept), web) => {
                let mut source = Replayed {
                    from: self.up,
                    kept,
                    most: 0,
                };
                match web {
                    None => poll_pump(cx, &mut source, self.down, &mut self.response, watch),
                    Some(web) => {
                        let mut source = WebBody { from: &mut source, web };
                        poll_pump(cx, &mut source, self.down, &mut self.response, watch)
                    }
                }
            }
        };
        match pumped {
            Poll::Ready(Ok(())) => return Poll::Ready(Ok(())),
            Poll::Pending => {}
            Poll::Ready(Err(PumpError::Source(e))) => return Poll::Ready(Err(Fault::upstream(e))),
            Poll::Ready(Err(PumpError::Sink(_))) => return Poll::Ready(Err(Fault::ClientGone)),
        }
        if self.request_done && self.down.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(Fault::ClientGone));
        }
        self.poll_alarm(cx).map(Err)
    }

    /// Pumps the rest of the request after an early response, until it ends or fails.
    pub(crate) fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let failed = self.push_request(cx).is_err() || self.write_failed.is_some();
        match failed || self.request_done {
            true => Poll::Ready(()),
            false => self.poll_alarm(cx).map(|_| ()),
        }
    }

    /// Prepares both ends for `poll_tunnel` after a protocol switch.
    pub(crate) fn switch_to_tunnel(&mut self) {
        match self.down {
            Down::H1(side) => side.tunnel(),
            Down::H2(stream) => stream.tunnel(),
            // HTTP/3 requests cannot ask for a switch.
            Down::H3(_) => {}
        }
        match self.up {
            Up::H1(conn) => conn.side.tunnel(),
            Up::H2(stream) => stream.body.send = stream.later.take(),
        }
        self.request_done = false;
        self.request.ended = false;
        // As in Linkerd, the request ends with the switch, so its deadline does not close the tunnel.
        self.times.total = None;
    }

    /// Pumps both directions until both are closed.
    pub(crate) fn poll_tunnel(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        if !self.request_done {
            let watch = narrowed(&mut self.watches.request);
            match poll_pump(cx, self.down, self.up, &mut self.request, watch) {
                Poll::Ready(Ok(())) => self.request_done = true,
                Poll::Pending => {}
                Poll::Ready(Err(PumpError::Source(_))) => return Poll::Ready(Err(Fault::ClientGone)),
                // The upstream's last bytes may still be unread.
                Poll::Ready(Err(PumpError::Sink(e))) => {
                    self.write_failed = Some(Fault::upstream(e));
                    self.request_done = true;
                }
            }
        }
        let watch = narrowed(&mut self.watches.response);
        let done = match poll_pump(cx, self.up, self.down, &mut self.response, watch) {
            Poll::Ready(Ok(())) => true,
            Poll::Pending => false,
            Poll::Ready(Err(PumpError::Source(e))) => return Poll::Ready(Err(Fault::upstream(e))),
            Poll::Ready(Err(PumpError::Sink(_))) => return Poll::Ready(Err(Fault::ClientGone)),
        };
        match done && self.request_done {
            true => Poll::Ready(self.write_failed.take().map_or(Ok(()), Err)),
            false => self.poll_alarm(cx).map(Err),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_idle_timeout_counts_from_the_last_data() {
        let (start, mut alarm, mut has_moved) = (Instant::now(), Alarm::default(), true);
        let mut times = Times {
            total: None,
            attempt: None,
            idle: Duration::from_secs(60),
            now: start,
        };
        alarm.set(times.earliest());
        tokio::time::advance(Duration::from_secs(5)).await;
        let fault = std::future::poll_fn(|cx| times.poll_expired(cx, &mut alarm, std::mem::take(&mut has_moved))).await;
        assert_eq!((fault.as_str(), start.elapsed().as_secs()), ("idle-timeout", 65));
    }
}
