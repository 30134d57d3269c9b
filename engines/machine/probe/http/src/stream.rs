//! One direction of a connection: finds heads, removes body framing, and skips what was not captured.

use bytes::{Buf, BytesMut};
use qd_core::Timestamp;
use qd_proxy_telemetry::Message;
use qd_proxy_wire::{BodyError, DecodeStep, Decoder, Fields, Framing, HeadError, Limits, Scan};

pub(crate) const LIMITS: Limits = Limits {
    head_bytes: 64 * 1024,
    fields: 512,
};
pub(crate) const STATUS_LINE_START: &[u8] = b"HTTP/1.";
const REQUEST_LINE_END: &[u8] = b" HTTP/1.";
/// The methods at which parsing resumes after a gap. Between gaps, any token is a method.
const METHODS: [&str; 20] = [
    "GET ",
    "POST ",
    "PUT ",
    "DELETE ",
    "HEAD ",
    "OPTIONS ",
    "PATCH ",
    "CONNECT ",
    "TRACE ",
    "QUERY ",
    "PURGE ",
    "PROPFIND ",
    "PROPPATCH ",
    "MKCOL ",
    "COPY ",
    "MOVE ",
    "LOCK ",
    "UNLOCK ",
    "REPORT ",
    "SEARCH ",
];
const MAX_START_BYTES: usize = 10;
/// The size of the stand-in for bytes that were not captured.
const FILLER_BYTES: u64 = 64 * 1024;

/// The kind of messages in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Request,
    Response,
}

impl Side {
    /// Returns whether `bytes` and the start of a head agree as far as both go.
    fn may_start_with(self, bytes: &[u8]) -> bool {
        let agrees = |start: &[u8]| start.iter().zip(bytes).all(|(a, b)| a == b);
        match self {
            Self::Request => METHODS.iter().any(|method| agrees(method.as_bytes())),
            Self::Response => agrees(STATUS_LINE_START),
        }
    }
}

pub(crate) fn starts_with_method(bytes: &[u8]) -> bool {
    METHODS.iter().any(|method| bytes.starts_with(method.as_bytes()))
}

/// Counts request lines by the same rule as the eBPF program does in the bytes that it drops.
pub(crate) fn count_request_lines(bytes: &[u8]) -> u64 {
    memchr::memmem::find_iter(bytes, REQUEST_LINE_END).count() as u64
}

pub(crate) fn owned_fields(fields: &Fields) -> Vec<(String, Vec<u8>)> {
    let pair = |(name, value): (&[u8], &[u8])| (String::from_utf8_lossy(name).into_owned(), value.to_vec());
    fields.iter().map(pair).collect()
}

#[derive(Debug, Default)]
enum State {
    /// The position within the messages is unknown.
    #[default]
    Seeking,
    /// Between two messages.
    Idle,
    /// Within a head. `is_guess` is set for the first one after `Seeking`.
    Head {
        scan: Scan,
        is_guess: bool,
    },
    Body(Decoder),
}

#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// The offset of the next expected byte.
    pub(crate) offset: u64,
    /// The time of the current head's first byte.
    pub(crate) head_time: Timestamp,
    state: State,
    buffer: BytesMut,
}

impl Stream {
    pub(crate) fn new(is_from_start: bool) -> Self {
        Self {
            state: if is_from_start { State::Idle } else { State::Seeking },
            ..Self::default()
        }
    }

    pub(crate) fn is_in_head(&self) -> bool {
        matches!(self.state, State::Head { .. })
    }

    pub(crate) fn is_in_body(&self) -> bool {
        matches!(self.state, State::Body(_))
    }

    pub(crate) fn is_guessing(&self) -> bool {
        matches!(self.state, State::Head { is_guess: true, .. })
    }

    pub(crate) fn memory(&self) -> usize {
        self.buffer.capacity()
    }

    /// Returns the number of bytes left of a body of known length.
    pub(crate) fn remaining_body(&self) -> Option<u64> {
        match &self.state {
            State::Body(decoder) => decoder.remaining(),
            _ => None,
        }
    }

    /// Buffers the bytes, unless the position is unknown and no head starts with them.
    pub(crate) fn append(&mut self, side: Side, data: &[u8], is_call_start: bool, time: Timestamp) -> bool {
        if self.is_guessing() && self.buffer.len() < MAX_START_BYTES {
            let start: Vec<u8> = self.buffer.iter().chain(data).take(MAX_START_BYTES).copied().collect();
            if !side.may_start_with(&start) {
                self.lose_position();
            }
        }
        if matches!(self.state, State::Seeking) {
            if !is_call_start || !side.may_start_with(data) {
                return false;
            }
            self.start_head(time, true);
        }
        self.buffer.extend_from_slice(data);
        true
    }

    fn start_head(&mut self, time: Timestamp, is_guess: bool) {
        let scan = Scan::default();
        (self.state, self.head_time) = (State::Head { scan, is_guess }, time);
    }

    /// Starts the next head if the last message has ended and more than empty lines follows it.
    pub(crate) fn start_next_head(&mut self, time: Timestamp) -> bool {
        if !matches!(self.state, State::Idle) {
            return false;
        }
        let blank = self.buffer.iter().take_while(|b| matches!(b, b'\r' | b'\n')).count();
        self.buffer.advance(blank);
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            return false;
        }
        self.start_head(time, false);
        true
    }

    /// Returns the current head once it is complete. [`Stream::start_body`] then consumes it.
    pub(crate) fn head(&mut self) -> Result<Option<&[u8]>, HeadError> {
        match &mut self.state {
            State::Head { scan, .. } => Ok(scan.find(&self.buffer, &LIMITS)?.and_then(|end| self.buffer.get(..end))),
            _ => Ok(None),
        }
    }

    pub(crate) fn start_body(&mut self, head_bytes: usize, framing: Framing) {
        self.buffer.advance(head_bytes);
        self.state = State::Body(Decoder::new(framing));
    }

    /// Moves buffered body bytes to `message`, which stores up to `limit` of them. Returns whether the body has ended.
    pub(crate) fn read_body(&mut self, message: &mut Message, limit: usize) -> Result<bool, BodyError> {
        let State::Body(decoder) = &mut self.state else {
            return Ok(false);
        };
        loop {
            match decoder.decode(&mut self.buffer, &LIMITS)? {
                DecodeStep::More => {
                    if self.buffer.is_empty() {
                        self.buffer = BytesMut::new();
                    }
                    return Ok(false);
                }
                DecodeStep::Data(count) => {
                    // The stored part is always a prefix, so nothing is added after a hole.
                    if message.size == message.body.len() as u64 {
                        let room = limit.saturating_sub(message.body.len()).min(count);
                        message
                            .body
                            .extend_from_slice(self.buffer.get(..room).unwrap_or_default());
                    }
                    message.size = message.size.saturating_add(count as u64);
                    self.buffer.advance(count);
                    decoder.taken(count);
                }
                DecodeStep::End(trailers) => {
                    message.trailers = trailers.map(|fields| owned_fields(&fields)).unwrap_or_default();
                    self.state = State::Idle;
                    return Ok(true);
                }
            }
        }
    }

    /// Counts up to `count` unseen bytes as body data, as far as the framing proves that they are. Returns how many.
    pub(crate) fn skip_body(&mut self, count: u64, message: &mut Message) -> u64 {
        let State::Body(decoder) = &mut self.state else {
            return 0;
        };
        let mut skipped = 0;
        if let Some(remaining) = decoder.remaining() {
            skipped = remaining.min(count);
            decoder.taken(usize::try_from(skipped).unwrap_or(usize::MAX));
        } else if self.buffer.is_empty() {
            // The decoder consumes no data itself, and finds no valid framing in zeros.
            let mut filler = BytesMut::zeroed(count.min(FILLER_BYTES) as usize);
            while skipped < count
                && let Ok(DecodeStep::Data(available)) = decoder.decode(&mut filler, &LIMITS)
            {
                let step = (available as u64).min(count - skipped);
                decoder.taken(step as usize);
                skipped += step;
            }
        }
        message.size = message.size.saturating_add(skipped);
        skipped
    }

    /// Returns whether the end of the stream is a valid end of the current body.
    pub(crate) fn ends_body(&mut self) -> bool {
        match &mut self.state {
            State::Body(decoder) => decoder.finish().is_ok(),
            _ => false,
        }
    }

    /// Starts to look for the next head. Returns the bytes that were buffered.
    pub(crate) fn lose_position(&mut self) -> BytesMut {
        self.state = State::Seeking;
        std::mem::take(&mut self.buffer)
    }
}
