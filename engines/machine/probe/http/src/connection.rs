//! Matches the requests of one connection with its responses.
//!
//! While every head since the start of the connection has been seen, responses are matched by counting. After a gap,
//! a response belongs to the last request only if requests are not pipelined. A connection that has both a gap and any
//! sign of pipelining therefore reports its requests without responses.
//!
//! After a pause of the source, a connection may continue within a body that quotes requests. Until it carries a
//! response, its requests are therefore reported only with their response, and counted as lost otherwise.

use std::{collections::VecDeque, time::Duration};

use qd_core::Timestamp;
use qd_proxy_telemetry::Message;
use qd_proxy_wire::{
    Framing, RequestHead, ResponseHead,
    body::{request_framing, response_framing},
};

use crate::{
    Address, Chunk, ChunkKind, Direction, Incomplete, ObservedOperation, Role,
    exchange::{Exchange, elapsed},
    observed::summarize,
    reassembler::{Output, SkipHint},
    stream::{LIMITS, STATUS_LINE_START, Side, Stream, count_request_lines, starts_with_method},
};

const MAX_PIPELINED: usize = 1024;
const MAX_DEFERRED: usize = 32;
/// The time for which a chunk waits for an overlapping write, and a flow for a response that would disprove it.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// The same time for a flow at the start of a pause, since the source may have been tracing for less than `SETTLE_TIME`.
const PAUSE_SETTLE_TIME: Duration = Duration::from_millis(20);
/// A connection that has carried this many bytes and no valid head is not HTTP.
const MAX_BYTES_WITHOUT_HEAD: usize = 1 << 20;
/// The smallest rest of a body that the source is asked not to copy.
const MIN_SKIP_HINT: u64 = 1 << 20;

#[derive(Debug)]
pub(crate) struct Connection {
    id: u64,
    /// Indexed by [`Direction`].
    streams: [Stream; 2],
    role: Option<Role>,
    queue: VecDeque<Exchange>,
    /// The first flow that was not matched by counting. A second response before the next request would show that
    /// pipelining began before tracing did.
    unconfirmed: Option<Exchange>,
    /// Reads that returned before the write that they may be the response to.
    deferred: Vec<Chunk<'static>>,
    /// Whether no head has been missed.
    is_exact: bool,
    is_confirmed: bool,
    /// Whether it has carried no response since a pause of the source.
    is_tentative: bool,
    is_pipelined: bool,
    has_valid_head: bool,
    bytes_without_head: usize,
    /// Whether the remaining bytes are not HTTP/1, as after an upgrade.
    is_opaque: bool,
    is_tls: bool,
    skip_hints: [u64; 2],
    local: Option<Address>,
    peer: Option<Address>,
    pid: u32,
    /// The time of the current chunk.
    pub(crate) time: Timestamp,
}

impl Connection {
    pub(crate) fn new(first: &Chunk<'_>, is_after_pause: bool) -> Self {
        Self {
            id: first.connection,
            streams: [Stream::new(first.is_from_start), Stream::new(first.is_from_start)],
            role: None,
            queue: VecDeque::new(),
            unconfirmed: None,
            deferred: Vec::new(),
            is_exact: first.is_from_start,
            is_confirmed: false,
            is_tentative: is_after_pause && !first.is_from_start,
            is_pipelined: false,
            has_valid_head: false,
            bytes_without_head: 0,
            is_opaque: false,
            is_tls: first.is_tls,
            skip_hints: [0; 2],
            local: None,
            peer: None,
            pid: first.pid,
            time: first.time,
        }
    }

    pub(crate) fn memory(&self) -> usize {
        let exchanges = self.queue.iter().chain(&self.unconfirmed).map(Exchange::memory);
        let deferred = self.deferred.iter().map(|chunk| chunk.data.len());
        let buffers = self.streams.iter().map(Stream::memory);
        size_of::<Self>()
            + self.queue.capacity() * size_of::<Exchange>()
            + exchanges.chain(deferred).chain(buffers).sum::<usize>()
    }

    pub(crate) fn pending(&self) -> impl Iterator<Item = &Exchange> {
        self.unconfirmed.iter().chain(&self.queue)
    }

    /// Returns the requests whose response has not ended.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = ObservedOperation> {
        let exchanges = self
            .queue
            .iter()
            .filter(|exchange| !exchange.is_response_done && !self.is_tentative);
        exchanges.map(|Exchange { flow, observation, .. }| ObservedOperation {
            is_tls: self.is_tls,
            ..ObservedOperation::new(
                summarize(flow),
                observation.pid,
                observation.role,
                [&self.local, &self.peer],
            )
        })
    }

    pub(crate) fn push(&mut self, mut chunk: Chunk<'_>, out: &mut Output) {
        let is_close = chunk.kind == ChunkKind::Close;
        if chunk.direction == Direction::Write && !is_close {
            if let Some(first) = self.deferred.first() {
                chunk.opposite_offset = chunk.opposite_offset.min(first.offset);
            }
            self.process(&chunk, out);
            self.process_deferred(out);
        } else if chunk.overlaps_write && !is_close && self.deferred.len() < MAX_DEFERRED {
            self.time = chunk.time;
            self.deferred.push(chunk.into_owned());
        } else {
            self.process_deferred(out);
            self.process(&chunk, out);
        }
    }

    /// Releases what was waiting for a later chunk, if the connection has been quiet for long enough.
    pub(crate) fn settle(&mut self, now: Timestamp, out: &mut Output) {
        if elapsed(self.time, now) >= SETTLE_TIME {
            self.process_deferred(out);
            self.confirm(out);
        }
    }

    /// Takes back a response whose match the bytes after a pause might have disproved.
    pub(crate) fn interrupt(&mut self, time: Timestamp, out: &mut Output) {
        self.process_deferred(out);
        let is_settled = elapsed(self.time, time) >= PAUSE_SETTLE_TIME;
        if let Some(exchange) = self.unconfirmed.as_mut().filter(|_| !is_settled) {
            exchange.unmatch();
        }
    }

    /// Reports all unfinished requests with this reason.
    pub(crate) fn finish(&mut self, reason: Incomplete, out: &mut Output) {
        self.process_deferred(out);
        self.lose_requests(out);
        self.queue.iter_mut().for_each(|exchange| exchange.abandon(reason));
        self.emit(out);
        self.confirm(out);
    }

    fn process_deferred(&mut self, out: &mut Output) {
        for chunk in std::mem::take(&mut self.deferred) {
            self.process(&chunk, out);
        }
    }

    fn side(&self, direction: Direction) -> Option<Side> {
        Some(match (self.role?, direction) {
            (Role::Server, Direction::Read) | (Role::Client, Direction::Write) => Side::Request,
            _ => Side::Response,
        })
    }

    fn direction(&self, side: Side) -> Direction {
        if self.side(Direction::Write) == Some(side) {
            Direction::Write
        } else {
            Direction::Read
        }
    }

    fn stream(&mut self, side: Side) -> &mut Stream {
        &mut self.streams[self.direction(side) as usize]
    }

    /// Returns a stream and the exchange whose message it is carrying.
    fn parts(&mut self, side: Side) -> (&mut Stream, Option<&mut Exchange>) {
        let direction = self.direction(side);
        let exchange = match side {
            Side::Request => self.queue.back_mut().filter(|exchange| !exchange.is_request_done),
            Side::Response => self.queue.iter_mut().find(|exchange| !exchange.is_response_done),
        };
        (&mut self.streams[direction as usize], exchange)
    }

    fn process(&mut self, chunk: &Chunk<'_>, out: &mut Output) {
        (self.time, self.pid) = (chunk.time, chunk.pid);
        if self.is_opaque {
            return;
        }
        if self.local.is_none() && self.peer.is_none() {
            (self.local, self.peer) = (chunk.local.clone(), chunk.peer.clone());
        }
        if chunk.is_pipelined {
            self.set_pipelined();
        }
        let direction = chunk.direction;
        self.skip_to(direction.opposite(), chunk.opposite_offset, out);
        self.skip_to(direction, chunk.offset, out);
        let expected = self.streams[direction as usize].offset;
        match chunk.kind {
            ChunkKind::Close => self.end_responses(out),
            ChunkKind::EndOfStream if self.side(direction) == Some(Side::Response) => self.end_responses(out),
            ChunkKind::EndOfStream => {}
            // These bytes have already been counted as a gap.
            _ if chunk.offset < expected => {}
            kind => {
                let end = expected.saturating_add(chunk.data.len() as u64);
                self.streams[direction as usize].offset = end;
                if !chunk.data.is_empty() {
                    self.receive(direction, &chunk.data, kind == ChunkKind::CallStart, out);
                }
                self.skip_to(direction, end.saturating_add(chunk.uncaptured), out);
                self.hint(direction, out);
            }
        }
        self.emit(out);
    }

    /// Accounts for the unseen bytes before `offset`.
    fn skip_to(&mut self, direction: Direction, offset: u64, out: &mut Output) {
        let stream = &mut self.streams[direction as usize];
        let mut count = offset.saturating_sub(stream.offset);
        if count == 0 || self.is_opaque {
            return;
        }
        stream.offset = offset;
        let Some(side) = self.side(direction) else {
            self.streams[direction as usize].lose_position();
            self.is_exact = false;
            return;
        };
        let time = self.time;
        if let (stream, Some(exchange)) = self.parts(side) {
            count -= stream.skip_body(count, message(exchange, side));
            if side == Side::Response {
                exchange.last_response_time = time;
            }
            if stream.remaining_body() == Some(0) {
                self.parse(side, false, out);
            }
        }
        if count > 0 {
            match side {
                Side::Request => self.lose_requests(out),
                Side::Response => self.lose_responses(),
            }
        }
    }

    fn receive(&mut self, direction: Direction, data: &[u8], is_call_start: bool, out: &mut Output) {
        if self.role.is_none() && is_call_start {
            let (as_request, as_response) = match direction {
                Direction::Read => (Role::Server, Role::Client),
                Direction::Write => (Role::Client, Role::Server),
            };
            if data.starts_with(STATUS_LINE_START) {
                self.role = Some(as_response);
            } else if self.is_exact || starts_with_method(data) {
                self.role = Some(as_request);
            }
        }
        let (side, time) = (self.side(direction), self.time);
        match side {
            Some(side) if self.stream(side).append(side, data, is_call_start, time) => {
                self.parse(side, is_call_start, out)
            }
            Some(Side::Response) => {}
            Some(Side::Request) => self.count_skipped_requests(data, out),
            None => {
                self.streams[direction as usize].lose_position();
                self.is_exact = false;
                self.count_skipped_requests(data, out);
            }
        }
        if !self.has_valid_head {
            self.bytes_without_head += data.len();
            if self.bytes_without_head > MAX_BYTES_WITHOUT_HEAD {
                self.set_opaque(out);
            }
        }
    }

    fn count_skipped_requests(&mut self, data: &[u8], out: &mut Output) {
        let count = count_request_lines(data);
        out.stats.lost_requests += count;
        // Parsing would have resumed at a request that starts a call.
        if count > 0 {
            self.set_pipelined();
        }
    }

    /// Consumes as much of a stream's buffer as possible.
    fn parse(&mut self, side: Side, mut is_call_start: bool, out: &mut Output) {
        let time = self.time;
        loop {
            let is_early = !is_call_start || self.is_tentative && !self.queue.is_empty();
            if self.stream(side).start_next_head(time) && side == Side::Request && is_early {
                self.set_pipelined();
            }
            is_call_start = false;
            let has_progress = match side {
                _ if self.stream(side).is_in_body() => self.parse_body(side, out),
                Side::Request => self.parse_request_head(out),
                Side::Response => self.parse_response_head(out),
            };
            if !has_progress {
                return;
            }
        }
    }

    fn parse_body(&mut self, side: Side, out: &mut Output) -> bool {
        let time = self.time;
        let (stream, exchange) = self.parts(side);
        // The end of an interim response completes no exchange.
        let Some(exchange) = exchange.filter(|exchange| side == Side::Request || exchange.flow.status.is_some()) else {
            return stream.read_body(&mut Message::default(), 0) == Ok(true);
        };
        let result = stream.read_body(message(exchange, side), out.max_body);
        match side {
            Side::Request => exchange.is_request_done = result == Ok(true),
            Side::Response => (exchange.is_response_done, exchange.last_response_time) = (result == Ok(true), time),
        }
        match (result, side) {
            (Ok(_), _) => {}
            (Err(_), Side::Request) => self.lose_requests(out),
            (Err(_), Side::Response) => self.reject_response(),
        }
        result == Ok(true)
    }

    fn parse_request_head(&mut self, out: &mut Output) -> bool {
        let (mut head, stream) = (RequestHead::default(), self.stream(Side::Request));
        let (started, is_guess) = (stream.head_time, stream.is_guessing());
        let length = match stream.head() {
            Ok(None) => return false,
            Ok(Some(text)) if head.parse(text, &LIMITS).is_ok() => text.len(),
            _ => {
                let lines = count_request_lines(&stream.lose_position());
                out.stats.invalid_requests += lines.max(u64::from(!is_guess));
                self.lose_requests(out);
                if lines > 1 {
                    self.set_pipelined();
                }
                return false;
            }
        };
        self.has_valid_head = true;
        if self.queue.iter().any(Exchange::is_awaiting_head) || self.stream(Side::Response).is_in_head() {
            self.set_pipelined();
        }
        if self.queue.len() >= MAX_PIPELINED {
            self.lose_responses();
        }
        self.emit(out);
        self.confirm(out);
        let mut exchange = Exchange::new(&head, started, self.role.unwrap_or_default(), self.pid);
        exchange.is_assumed = !self.is_exact;
        if exchange.is_assumed && self.is_pipelined {
            exchange.abandon(Incomplete::Unmatched);
        }
        self.queue.push_back(exchange);
        let framing = request_framing(&head);
        self.stream(Side::Request)
            .start_body(length, framing.unwrap_or(Framing::None));
        if framing.is_err() {
            self.lose_requests(out);
        }
        framing.is_ok()
    }

    fn parse_response_head(&mut self, out: &mut Output) -> bool {
        let (mut head, (stream, exchange)) = (ResponseHead::default(), self.parts(Side::Response));
        let length = match stream.head() {
            Ok(None) => return false,
            Ok(Some(text)) if head.parse(text, &LIMITS).is_ok() => text.len(),
            _ => {
                self.reject_response();
                return false;
            }
        };
        if head.status < 200 && head.status != 101 {
            stream.start_body(length, Framing::None);
            return true;
        }
        let Some(exchange) = exchange else {
            self.is_tentative = false;
            if let Some(exchange) = &mut self.unconfirmed {
                exchange.unmatch();
                self.set_pipelined();
            }
            self.has_valid_head = true;
            // Without the request's method, the length of the body is unknown.
            self.lose_responses();
            if head.status == 101 {
                self.set_opaque(out);
            }
            return false;
        };
        exchange.set_response(&head, stream.head_time);
        if head.status == 101 || exchange.flow.method == "CONNECT" && head.status < 300 {
            (exchange.is_response_done, exchange.last_response_time) = (true, stream.head_time);
            self.set_opaque(out);
            return false;
        }
        let framing = response_framing(&head, exchange.flow.method.as_bytes());
        match framing {
            Ok(framing) => stream.start_body(length, framing),
            Err(_) => self.reject_response(),
        }
        framing.is_ok()
    }

    fn set_pipelined(&mut self) {
        self.is_pipelined = true;
        for exchange in &mut self.queue {
            if exchange.is_assumed && exchange.is_awaiting_head() {
                exchange.abandon(Incomplete::Unmatched);
            }
        }
    }

    fn set_opaque(&mut self, out: &mut Output) {
        self.streams = Default::default();
        self.finish(Incomplete::Unfinished, out);
        self.is_opaque = true;
        out.hint(SkipHint {
            connection: self.id,
            offsets: [u64::MAX; 2],
        });
    }

    /// Gives up the position in the request stream. Earlier requests can still be matched by counting.
    fn lose_requests(&mut self, out: &mut Output) {
        let (stream, exchange) = self.parts(Side::Request);
        if let Some(exchange) = exchange {
            (exchange.is_request_done, exchange.observation.is_request_partial) = (true, true);
        }
        let buffered = stream.lose_position();
        out.stats.lost_requests += count_request_lines(&buffered);
        // A further response may now belong to a lost request.
        self.confirm(out);
        self.is_exact = false;
    }

    /// Gives up the position in the response stream, and with it all outstanding responses.
    fn lose_responses(&mut self) {
        self.stream(Side::Response).lose_position();
        self.queue
            .iter_mut()
            .for_each(|exchange| exchange.abandon(Incomplete::Gap));
        self.is_exact = false;
    }

    fn reject_response(&mut self) {
        if let (stream, Some(exchange)) = self.parts(Side::Response)
            && !stream.is_guessing()
        {
            exchange.abandon(Incomplete::InvalidResponse);
        }
        self.lose_responses();
    }

    fn end_responses(&mut self, out: &mut Output) {
        let time = self.time;
        if self.stream(Side::Response).ends_body()
            && let (_, Some(exchange)) = self.parts(Side::Response)
        {
            exchange.is_response_done = true;
        }
        for exchange in self.queue.iter_mut().filter(|exchange| !exchange.is_response_done) {
            exchange.last_response_time = time;
            exchange.abandon(match exchange.flow.status {
                Some(_) => Incomplete::Truncated,
                None => Incomplete::NoResponse,
            });
        }
        self.stream(Side::Response).lose_position();
        self.emit(out);
    }

    /// Asks the source not to copy the rest of a long body, once no more of it would be stored.
    fn hint(&mut self, direction: Direction, out: &mut Output) {
        let Some(side) = self.side(direction) else { return };
        let (stream, Some(exchange)) = self.parts(side) else {
            return;
        };
        let remaining = stream.remaining_body().unwrap_or(0);
        let end = stream.offset.saturating_add(remaining).min(u64::MAX - 1);
        let message = message(exchange, side);
        let is_full = message.body.len() >= out.max_body || message.size > message.body.len() as u64;
        if is_full && remaining >= MIN_SKIP_HINT && self.skip_hints[direction as usize] != end {
            self.skip_hints[direction as usize] = end;
            out.hint(SkipHint {
                connection: self.id,
                offsets: self.skip_hints,
            });
        }
    }

    fn emit(&mut self, out: &mut Output) {
        while let Some(exchange) = self
            .queue
            .pop_front_if(|first| first.is_request_done && first.is_response_done)
        {
            self.confirm(out);
            self.is_tentative &= exchange.flow.status.is_none();
            if self.is_tentative && exchange.observation.incomplete != Some(Incomplete::NoResponse) {
                out.stats.lost_requests += 1;
            } else if exchange.is_assumed && exchange.flow.status.is_some() && !self.is_confirmed {
                self.unconfirmed = Some(exchange);
            } else {
                out.flow(exchange.into_flow(self.local.as_ref(), self.peer.as_ref(), self.is_tls));
            }
        }
    }

    fn confirm(&mut self, out: &mut Output) {
        if let Some(exchange) = self.unconfirmed.take() {
            self.is_confirmed = true;
            out.flow(exchange.into_flow(self.local.as_ref(), self.peer.as_ref(), self.is_tls));
        }
    }
}

fn message(exchange: &mut Exchange, side: Side) -> &mut Message {
    match side {
        Side::Request => &mut exchange.flow.request,
        Side::Response => &mut exchange.flow.response,
    }
}
