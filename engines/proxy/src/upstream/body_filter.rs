//! A forwarded response body that is stored, compressed or both.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use qd_core::Clock;

use crate::cache::{FetchOutcome, Fill};
use crate::{
    protocol::compress::{Compressed, Encoder},
    protocol::side::{Filled, PumpError, PumpState, Source, TransferError, Watch, poll_pump},
    upstream::peers::{Down, Up},
    workers::Subrequests,
};

pub(crate) struct BodyFilter {
    ahead: ReadAhead,
    encoder: Option<Box<Encoder>>,
}

/// The part of a body that was read for the cache, at the upstream's pace instead of the client's.
struct ReadAhead {
    clock: Arc<dyn Clock>,
    fill: Option<Box<Fill>>,
    /// Bytes of `fill` that the client has received.
    sent: usize,
    /// The unsent bytes of a fill that has ended.
    rest: Bytes,
    /// The end of the body, which follows `rest`. Without one, the body continues at the upstream.
    end: Option<Result<Filled, TransferError>>,
}

impl BodyFilter {
    pub(crate) fn new(fill: Option<Box<Fill>>, encoder: Option<Box<Encoder>>, clock: &Arc<dyn Clock>) -> Box<Self> {
        let ahead = ReadAhead {
            clock: Arc::clone(clock),
            fill,
            sent: 0,
            rest: Bytes::new(),
            end: None,
        };
        Box::new(BodyFilter { ahead, encoder })
    }

    pub(crate) fn poll_pump(
        &mut self,
        cx: &mut Context<'_>,
        up: &mut Up,
        down: &mut Down<'_>,
        state: &mut PumpState,
        watch: Option<&mut dyn Watch>,
    ) -> Poll<Result<(), PumpError>> {
        let ahead = &mut self.ahead;
        state.moved |= ahead.read(cx, up);
        let from = &mut Buffered { up, ahead };
        match &mut self.encoder {
            Some(encoder) => poll_pump(cx, &mut Compressed { from, encoder }, down, state, watch),
            None => poll_pump(cx, from, down, state, watch),
        }
    }
}

impl ReadAhead {
    /// Moves the available data into the fill, and returns whether there was any.
    fn read(&mut self, cx: &mut Context<'_>, up: &mut Up) -> bool {
        let Some(fill) = &mut self.fill else { return false };
        let before = fill.data().len();
        self.end = loop {
            match up.poll_fill(cx) {
                Poll::Pending => return fill.data().len() > before,
                Poll::Ready(Ok(Filled::Data(n))) if fill.push(up.front().get(..n).unwrap_or_default()) => up.consume(n),
                Poll::Ready(Ok(Filled::Data(_))) => break None,
                Poll::Ready(end) => break Some(end),
            }
        };
        let subrequests = up.subrequests();
        let outcome = match &self.end {
            // A Worker may fetch, and hide a failure, after it has sent the head.
            _ if subrequests.is_some_and(Subrequests::has_failed) => FetchOutcome::Failed,
            _ if subrequests.is_some_and(Subrequests::is_close_delimited) => FetchOutcome::Uncacheable,
            Some(Ok(Filled::End(trailers))) if trailers.as_ref().is_none_or(|t| t.is_empty()) => FetchOutcome::Stored,
            Some(Err(_)) => FetchOutcome::Failed,
            _ => FetchOutcome::Uncacheable,
        };
        if let Some(fill) = self.fill.take() {
            self.rest = fill.finish(outcome, self.clock.mono()).slice(self.sent..);
        }
        true
    }

    fn unsent(&self) -> &[u8] {
        self.fill.as_ref().map_or(&self.rest, |fill| &fill.data()[self.sent..])
    }
}

struct Buffered<'a> {
    up: &'a mut Up,
    ahead: &'a mut ReadAhead,
}

impl Source for Buffered<'_> {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        match self.ahead.unsent().len() {
            // `ReadAhead::read` has registered the waker.
            0 if self.ahead.fill.is_some() => Poll::Pending,
            0 => {
                // An empty slice would still hold its share of the cache's budget.
                self.ahead.rest = Bytes::new();
                self.ahead.end.take().map_or_else(|| self.up.poll_fill(cx), Poll::Ready)
            }
            n => Poll::Ready(Ok(Filled::Data(n))),
        }
    }

    fn front(&self) -> &[u8] {
        match self.ahead.unsent() {
            [] => self.up.front(),
            unsent => unsent,
        }
    }

    fn consume(&mut self, n: usize) {
        match self.ahead.fill {
            Some(_) => self.ahead.sent += n,
            None if self.ahead.rest.is_empty() => self.up.consume(n),
            None => self.ahead.rest.advance(n),
        }
    }

    fn take(&mut self, n: usize) -> Bytes {
        if self.ahead.unsent().is_empty() {
            return self.up.take(n);
        }
        let data = Bytes::copy_from_slice(self.front().get(..n).unwrap_or_default());
        self.consume(data.len());
        data
    }
}
