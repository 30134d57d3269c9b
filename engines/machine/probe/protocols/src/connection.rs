//! The decoder of one connection: orders its segments, selects the protocol, and times what is not decoded.
//!
//! A turn is a run of bytes from one end. Decoding starts, and resumes after a gap, only at the start of a turn.

use std::{mem, time::Duration};

use qd_core::Timestamp;

use crate::{
    DecoderConfig, Operation, Protocol, Segment, Side, UndecodedReason,
    detect::{self, MAX_PREFIX_BYTES, Opening, TurnPrefix},
    framing::{Input, append_up_to},
    http2::Http2Decoder,
    mysql::MysqlDecoder,
    operation::CLOSED,
    pairing::{Interruption, OrderedDecoder, RequestQueue},
    postgres::PostgresDecoder,
    redis::RedisDecoder,
};

/// The silence after which a response counts as ended.
pub(crate) const IDLE_TIME: Duration = Duration::from_millis(500);
/// The number of turns after which an unrecognised connection is only timed.
const MAX_UNRECOGNISED_TURNS: u32 = 128;
const MAX_DEFERRED_BYTES: usize = 64 << 10;
/// Offsets beyond this are invalid, so sums of sizes cannot overflow.
const MAX_OFFSET: u64 = 1 << 60;
/// The size of a TLS alert with an AEAD cipher. No response follows the one that announces a close.
const MAX_ALERT_BYTES: u64 = 31;

#[derive(Debug)]
enum Mode {
    /// Timing turns, and looking for one that a decoder recognises.
    Searching,
    /// Timing turns for the rest of the connection.
    Opaque,
    Ordered,
    /// Decoding the responses to the requests that came before a gap.
    Draining,
    /// Counting the bytes of one endless operation.
    Streaming,
    Http2(Box<Http2Decoder>),
}

/// The decoder of one connection. Its methods append finished operations to `out`.
#[derive(Debug)]
pub struct ConnectionDecoder {
    config: DecoderConfig,
    mode: Mode,
    protocol: Protocol,
    /// The reason given for operations that are only timed.
    reason: UndecodedReason,
    decoder: Option<Box<dyn OrderedDecoder>>,
    queue: RequestQueue,
    /// The operation that is being timed by turns.
    timed: Option<Operation>,
    /// The start of the current turn, while it may still be recognised.
    prefix: Option<Vec<u8>>,
    /// The start of the first turn, which may be the request of an h2c upgrade.
    first_prefix: Vec<u8>,
    turn_start: Timestamp,
    turns: u32,
    /// The next offset of each side.
    offsets: [u64; 2],
    first_sender: Option<Side>,
    last_sender: Option<Side>,
    last_time: Timestamp,
    /// Whether some of the client's bytes have bypassed the decoder since it last ran.
    has_skipped_requests: bool,
    /// Reads that wait for the write that they overlap.
    deferred: Vec<(Segment<'static>, Vec<u8>)>,
}

impl ConnectionDecoder {
    /// Creates a decoder. After an h2c upgrade, feed it either the whole connection or the bytes after the 101 response.
    pub fn new(config: DecoderConfig) -> Self {
        let mut queue = RequestQueue::default();
        queue.doubt = (!config.is_from_start).then_some(UndecodedReason::JoinedLate);
        Self {
            reason: queue.doubt.unwrap_or(UndecodedReason::UnknownProtocol),
            config,
            mode: Mode::Searching,
            protocol: Protocol::Unknown,
            decoder: None,
            queue,
            timed: None,
            prefix: None,
            first_prefix: Vec::new(),
            turn_start: Timestamp::default(),
            turns: 0,
            offsets: [0; 2],
            first_sender: None,
            last_sender: None,
            last_time: Timestamp::default(),
            has_skipped_requests: false,
            deferred: Vec::new(),
        }
    }

    /// Decodes a segment. Segments must come in the order in which their calls returned.
    pub fn feed(&mut self, segment: &Segment<'_>, out: &mut Vec<Operation>) {
        let mut segment = *segment;
        if segment.sender == Side::Local {
            if let Some((first, _)) = self.deferred.first() {
                segment.opposite_offset = segment.opposite_offset.min(first.offset);
            }
            self.process(&segment);
            self.process_deferred();
        } else if segment.overlaps_write && self.deferred_bytes() + segment.data.len() < MAX_DEFERRED_BYTES {
            let Segment {
                sender,
                offset,
                time,
                uncaptured,
                opposite_offset,
                is_call_start,
                ..
            } = segment;
            let empty = Segment {
                uncaptured,
                opposite_offset,
                is_call_start,
                ..Segment::new(sender, offset, &[], time)
            };
            self.deferred.push((empty, segment.data.to_vec()));
        } else {
            self.process_deferred();
            self.process(&segment);
        }
        out.append(&mut self.queue.ready);
    }

    /// Reports the operations whose end only silence reveals. Call it a few times a second.
    pub fn flush_idle(&mut self, now: Timestamp, out: &mut Vec<Operation>) {
        if self
            .deferred
            .first()
            .is_some_and(|(first, _)| now.since(first.time) >= IDLE_TIME)
        {
            self.process_deferred();
        }
        let is_idle = self.deferred.is_empty() && now.since(self.last_time) >= IDLE_TIME;
        match &mut self.mode {
            Mode::Http2(decoder) => decoder.expire(now, out),
            Mode::Ordered if is_idle && self.queue.pending.is_empty() => self.queue.confirm(),
            Mode::Ordered if is_idle && self.queue.takes_turns() => self.queue.release(),
            Mode::Searching | Mode::Opaque if is_idle => self.report_answered(),
            _ => {}
        }
        out.extend(mem::take(&mut self.queue.ready));
    }

    /// Reports all that remains. `closed_at` is `None` if the capture ends while the connection stays open.
    pub fn finish(&mut self, closed_at: Option<Timestamp>, out: &mut Vec<Operation>) {
        self.process_deferred();
        if let Mode::Http2(decoder) = &mut self.mode {
            decoder.finish(closed_at, &mut self.queue.ready);
        }
        if closed_at.is_some() {
            self.queue.note_close();
        }
        self.queue.release();
        for mut operation in mem::take(&mut self.queue.pending) {
            operation.rows = None;
            if let Some(time) = closed_at {
                operation.abort(CLOSED, time);
            }
            self.queue.ready.push(operation);
        }
        self.report_answered();
        let is_encrypted = self.reason == UndecodedReason::Encrypted;
        let unanswered = self
            .timed
            .take()
            .filter(|timed| !is_encrypted || timed.request_bytes > MAX_ALERT_BYTES);
        self.queue.ready.extend(unanswered);
        out.append(&mut self.queue.ready);
    }

    /// Returns the operations that await their response, oldest first, without durations or bodies.
    pub fn pending(&self) -> Vec<Operation> {
        if let Mode::Http2(decoder) = &self.mode {
            return decoder.pending();
        }
        let timed = self
            .timed
            .iter()
            .filter(|timed| timed.duration.is_none() && self.has_roles());
        self.queue.pending.iter().chain(timed).cloned().collect()
    }

    /// Returns the approximate number of bytes held.
    pub fn memory_bytes(&self) -> usize {
        let decoder = match &self.mode {
            Mode::Http2(decoder) => decoder.memory_bytes(),
            _ => self.decoder.as_ref().map_or(0, |decoder| decoder.memory_bytes()),
        };
        let prefixes = self.prefix.as_ref().map_or(0, Vec::capacity) + self.first_prefix.capacity();
        size_of::<Self>() + decoder + prefixes + self.queue.memory_bytes() + self.deferred_bytes()
    }

    /// Returns false once only sizes and times are used, so that segments may have `uncaptured` in place of `data`.
    pub fn needs_payload(&self) -> bool {
        !matches!(self.mode, Mode::Opaque | Mode::Streaming)
    }

    /// Returns the protocol recognised so far.
    pub fn protocol(&self) -> Protocol {
        match &self.mode {
            Mode::Http2(decoder) if decoder.has_grpc => Protocol::Grpc,
            _ => self.protocol,
        }
    }

    /// Returns the server's end, as configured or inferred.
    pub fn server(&self) -> Option<Side> {
        self.config.server.or(self
            .first_sender
            .filter(|_| self.config.is_from_start)
            .map(Side::opposite))
    }

    fn has_roles(&self) -> bool {
        self.server().is_some()
    }

    fn is_client(&self, side: Side) -> bool {
        self.config.server.map(Side::opposite).or(self.first_sender) == Some(side)
    }

    fn deferred_bytes(&self) -> usize {
        self.deferred
            .iter()
            .map(|entry| size_of_val(entry) + entry.1.len())
            .sum()
    }

    fn process_deferred(&mut self) {
        for (segment, data) in mem::take(&mut self.deferred) {
            self.process(&Segment { data: &data, ..segment });
        }
    }

    /// Accounts for lost and repeated bytes, then decodes the new ones.
    fn process(&mut self, segment: &Segment<'_>) {
        let Segment {
            sender,
            offset,
            opposite_offset,
            time,
            ..
        } = *segment;
        if offset.max(opposite_offset).max(segment.uncaptured) > MAX_OFFSET {
            return;
        }
        let (own, other) = (sender as usize, sender.opposite() as usize);
        if self.first_sender.is_none() && !self.config.is_from_start {
            (self.offsets[own], self.offsets[other]) = (offset, opposite_offset);
        }
        let is_client = self.is_client(sender);
        if opposite_offset > self.offsets[other] {
            match &mut self.mode {
                // Stream identifiers keep the pairs right, so the bytes are still of use if they are only late.
                Mode::Http2(decoder) if is_client => decoder.miss_responses(time, false),
                Mode::Http2(_) => {}
                _ => {
                    self.offsets[other] = opposite_offset;
                    self.lose_calls(sender.opposite(), time);
                }
            }
        }
        let mut input = Input {
            data: segment.data,
            gap: segment.uncaptured,
            time,
        };
        let expected = self.offsets[own];
        self.offsets[own] = expected.max(offset + input.len());
        if offset > expected && self.last_sender == Some(sender) && (!segment.is_call_start || !self.needs_payload()) {
            self.advance(
                sender,
                Input {
                    data: &[],
                    gap: offset - expected,
                    time,
                },
                false,
            );
        } else if offset > expected {
            self.lose_calls(sender, time);
        }
        input.take(expected.saturating_sub(offset));
        if input.len() > 0 {
            self.first_sender.get_or_insert(sender);
            self.advance(sender, input, segment.is_call_start && offset >= expected);
        }
    }

    /// Handles the loss of whole calls, whose times are unknown too.
    fn lose_calls(&mut self, sender: Side, time: Timestamp) {
        let is_client = self.is_client(sender);
        match &mut self.mode {
            Mode::Http2(decoder) => return decoder.lose_calls(is_client, time),
            Mode::Streaming => return,
            Mode::Opaque => {}
            _ => {
                self.queue.release();
                self.search(UndecodedReason::MissingBytes);
            }
        }
        self.has_skipped_requests |= is_client;
        self.queue.ready.extend(self.timed.take().map(|timed| Operation {
            duration: None,
            ..timed
        }));
        self.last_sender = None;
    }

    fn advance(&mut self, sender: Side, input: Input<'_>, is_call_start: bool) {
        let is_after_pause = input.time.since(self.last_time) >= IDLE_TIME;
        let is_new_turn = self.last_sender != Some(sender);
        if self.is_client(sender) {
            match self.mode {
                Mode::Draining if is_new_turn => {
                    self.queue.note_shift();
                    self.queue.release();
                    self.search(UndecodedReason::MissingBytes);
                }
                Mode::Searching if is_after_pause && is_new_turn => self.queue.note_pause(),
                Mode::Ordered if is_after_pause && self.queue.pending.is_empty() => self.queue.confirm(),
                _ => {}
            }
        }
        (self.last_sender, self.last_time) = (Some(sender), input.time);
        if is_new_turn {
            self.start_turn(sender, input.time, is_call_start);
        }
        if !self.recognise(sender, input) {
            self.decode(sender, input, is_call_start);
        }
    }

    fn start_turn(&mut self, sender: Side, time: Timestamp, is_call_start: bool) {
        self.turns = self.turns.saturating_add(1);
        self.turn_start = time;
        self.first_prefix = self.prefix.take().filter(|_| self.turns == 2).unwrap_or_default();
        if self.is_client(sender) {
            self.report_answered();
        }
        if !matches!(self.mode, Mode::Searching) {
            return;
        }
        // A turn of the client has ended without being recognised.
        self.has_skipped_requests |= !self.is_client(sender) && self.timed.is_some();
        if self.turns > MAX_UNRECOGNISED_TURNS && self.expected_protocol() == Protocol::Unknown {
            (self.mode, self.reason) = (Mode::Opaque, UndecodedReason::UnknownProtocol);
        } else if is_call_start {
            self.prefix = Some(Vec::new());
        }
    }

    fn expected_protocol(&self) -> Protocol {
        if self.protocol == Protocol::Unknown {
            detect::hint(&self.config)
        } else {
            self.protocol
        }
    }

    /// Adds `input` to the turn's prefix. If a decoder recognises that, decodes the turn so far and returns true.
    fn recognise(&mut self, sender: Side, mut input: Input<'_>) -> bool {
        let Some(mut bytes) = self.prefix.take() else {
            return false;
        };
        let earlier = bytes.len();
        append_up_to(&mut bytes, input.data, MAX_PREFIX_BYTES);
        let prefix = TurnPrefix {
            bytes: &bytes,
            is_from_client: self.config.server.map(|server| server != sender),
            is_first: self.config.is_from_start && self.turns == 1,
            expected: self.expected_protocol(),
        };
        let Some((protocol, opening)) = detect::detect(&prefix, self.protocol) else {
            self.prefix = (input.gap == 0 && earlier < MAX_PREFIX_BYTES).then_some(bytes);
            return false;
        };
        if self.protocol == Protocol::Unknown {
            self.protocol = protocol;
        }
        // Either this turn, which is replayed below, or a request that the server's turn responds to.
        let is_own_turn = self.is_client(sender);
        if !is_own_turn && !self.has_roles() {
            self.timed = None;
        }
        if let Some(is_client) = opening.is_from_client() {
            self.config.server = Some(if is_client { sender.opposite() } else { sender });
        }
        let request = self.timed.take().filter(|_| !is_own_turn);
        self.start_decoder(opening, request);
        let mut replay = Input {
            data: &bytes[..earlier],
            gap: 0,
            time: self.turn_start,
        };
        if let Opening::Upgrade(length) = opening {
            input.take(length as u64 - replay.take(length as u64).len());
        }
        if replay.len() > 0 {
            self.decode(sender, replay, true);
        }
        self.decode(sender, input, replay.len() == 0);
        true
    }

    fn start_decoder(&mut self, opening: Opening, request: Option<Operation>) {
        if matches!(opening, Opening::Login | Opening::Greeting) {
            self.queue.confirm();
        } else if self.turns > 1 {
            self.queue.doubt.get_or_insert(self.reason);
        }
        self.mode = match opening {
            Opening::Encrypted | Opening::Compressed => {
                let is_encrypted = opening == Opening::Encrypted;
                self.reason = if is_encrypted {
                    UndecodedReason::Encrypted
                } else {
                    UndecodedReason::Compressed
                };
                self.timed = request;
                Mode::Opaque
            }
            Opening::Replication => {
                self.queue.pending.push_back(Operation {
                    shape: Some("(replication)".to_owned()),
                    waits_by_design: true,
                    undecoded: Some(self.reason),
                    ..Operation::new(self.protocol, self.turn_start)
                });
                Mode::Streaming
            }
            _ if self.protocol == Protocol::Http2 => {
                let mut decoder = Http2Decoder::new(self.config.max_body_bytes, opening);
                if let (Opening::Upgrade(_), Some(request)) = (opening, request) {
                    decoder.upgrade(&request, &self.first_prefix);
                }
                Mode::Http2(Box::new(decoder))
            }
            _ => {
                self.queue.ready.extend(request);
                let is_login = matches!(opening, Opening::Login | Opening::Greeting);
                let mut decoder = self
                    .decoder
                    .take()
                    .filter(|_| !is_login)
                    .unwrap_or_else(|| match self.protocol {
                        Protocol::Postgres => Box::new(PostgresDecoder::new(opening)),
                        Protocol::Mysql => Box::new(MysqlDecoder::new(opening)),
                        _ => Box::new(RedisDecoder::default()),
                    });
                if mem::take(&mut self.has_skipped_requests) {
                    decoder.skip_requests();
                }
                self.decoder = Some(decoder);
                Mode::Ordered
            }
        };
    }

    fn decode(&mut self, sender: Side, mut input: Input<'_>, is_call_start: bool) {
        let is_client = self.is_client(sender);
        let result = match (&mut self.mode, &mut self.decoder) {
            (Mode::Http2(decoder), _) => {
                decoder.feed(is_client, input, is_call_start, &mut self.queue.ready);
                if decoder.is_disproved() {
                    self.protocol = Protocol::Unknown;
                    self.search(UndecodedReason::UnknownProtocol);
                }
                return;
            }
            (Mode::Draining | Mode::Streaming, _) if is_client => {
                self.has_skipped_requests = true;
                return self.queue.extend_request(input.len());
            }
            (Mode::Streaming, _) => {
                if let Ok(operation) = self.queue.front() {
                    operation.response_bytes += input.len();
                }
                return;
            }
            (Mode::Ordered, Some(decoder)) if is_client => decoder.requests(&mut input, &mut self.queue),
            (Mode::Ordered | Mode::Draining, Some(decoder)) => decoder.responses(&mut input, &mut self.queue),
            _ => return self.time_turn(is_client, input),
        };
        let is_draining = matches!(self.mode, Mode::Draining);
        match result {
            _ if is_draining && self.queue.pending.is_empty() => {
                self.queue.release();
                self.search(UndecodedReason::MissingBytes);
            }
            Ok(()) => {}
            Err(Interruption::Stream) => {
                self.queue.release();
                self.queue
                    .pending
                    .iter_mut()
                    .for_each(|operation| operation.waits_by_design = true);
                (self.mode, self.decoder) = (Mode::Streaming, None);
                self.decode(sender, input, false);
            }
            Err(Interruption::Mismatch) => {
                self.queue.note_shift();
                self.interrupt(self.queue.doubt.unwrap_or(UndecodedReason::Malformed), is_client, input);
            }
            Err(Interruption::Undecoded(reason)) => self.interrupt(reason, is_client, input),
        }
    }

    /// Falls back to timing turns. `rest` is the input that the decoder has not consumed.
    fn interrupt(&mut self, mut reason: UndecodedReason, is_client: bool, rest: Input<'_>) {
        use UndecodedReason::{Compressed, Encrypted, LimitExceeded, Malformed, MissingBytes, UnknownProtocol};
        self.has_skipped_requests |= is_client && reason != MissingBytes;
        if is_client
            && matches!(reason, MissingBytes | LimitExceeded)
            && let Some(last) = self.queue.pending.back_mut()
        {
            last.undecoded = Some(reason);
            last.request_bytes += rest.len();
            self.mode = Mode::Draining;
            return;
        }
        let is_disproved = reason == Malformed && !self.queue.has_paired;
        if reason == Malformed && !is_disproved {
            self.queue.note_overlap();
            reason = self.queue.doubt.unwrap_or(reason);
        }
        self.queue.release();
        // If the client takes turns, the end of the server's turn is the end of the last response.
        if !is_client && self.queue.takes_turns() {
            self.timed = self
                .queue
                .pending
                .pop_back()
                .map(|last| Operation { rows: None, ..last });
        }
        if is_disproved {
            (self.protocol, self.decoder, reason) = (Protocol::Unknown, None, UnknownProtocol);
            self.queue.pending.clear();
            self.timed = self.timed.take().map(|timed| Operation { shape: None, ..timed });
        }
        self.search(reason);
        if reason == Compressed {
            (self.mode, self.decoder) = (Mode::Opaque, None);
        }
        if reason == Encrypted {
            // The next bytes are a TLS handshake or its plaintext, even if the same end sends them.
            self.last_sender = None;
        } else {
            self.time_turn(is_client, rest);
        }
    }

    fn search(&mut self, reason: UndecodedReason) {
        self.queue.abandon(reason);
        (self.mode, self.reason, self.prefix) = (Mode::Searching, reason, None);
        if let Some(decoder) = &mut self.decoder {
            decoder.restart();
        }
    }

    fn time_turn(&mut self, is_client: bool, input: Input<'_>) {
        if is_client {
            self.timed
                .get_or_insert_with(|| Operation::new(self.protocol, input.time))
                .request_bytes += input.len();
        }
        let Some(timed) = &mut self.timed else { return };
        (timed.protocol, timed.undecoded) = (self.protocol, Some(self.reason));
        if !is_client {
            timed.response_bytes += input.len();
            timed.duration = Some(input.time.since(timed.start));
        }
    }

    fn report_answered(&mut self) {
        if let Some(mut timed) = self.timed.take_if(|timed| timed.duration.is_some()) {
            // With the roles reversed, this would be the client's pause between requests.
            timed.duration = timed.duration.filter(|_| self.has_roles());
            self.queue.ready.push(timed);
        }
    }
}
