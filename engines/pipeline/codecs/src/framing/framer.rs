//! Splitting a stream into frames.

use bytes::{Buf, Bytes, BytesMut};
use memchr::{memchr, memchr2};

use super::{ChunkedGelf, FramingConfig, FramingError, LengthDelimited, OversizedAction};

/// The frame limit in bytes when none is configured. Vector has no limit in that case.
pub const HARD_LIMIT: usize = 64 * 1024 * 1024;

/// Returns the length to which `text` is cut: at most `max`, and not within a UTF-8 character.
pub fn truncated_len(text: &[u8], max: usize) -> usize {
    let is_boundary = |index: &usize| text.get(*index).is_none_or(|byte| byte & 0xc0 != 0x80);
    // A character has at most three continuation bytes. More of them are not UTF-8.
    let boundary = (max.saturating_sub(3)..=max).rev().find(is_boundary);
    boundary.unwrap_or(max).min(text.len())
}

/// Removes and returns the part of an oversized frame that is kept. `input` must hold more than `max` bytes of it.
fn take_truncated(input: &mut BytesMut, max: usize) -> Bytes {
    input.split_to(truncated_len(input, max)).freeze()
}

/// Splits one stream into frames. Each stream needs its own.
#[derive(Debug)]
pub struct Framer {
    kind: Kind,
    overflow: Overflow,
}

/// The state of oversized frames.
#[derive(Debug, Default)]
struct Overflow {
    skipped: u64,
    cut: u64,
    /// The bytes of a truncated, length-prefixed frame that are still to be discarded.
    remainder: u64,
}

impl Overflow {
    /// Removes and returns a frame of `len` bytes after a header of `header` bytes, once enough of it has arrived.
    fn take_prefixed(
        &mut self,
        input: &mut BytesMut,
        header: usize,
        len: u64,
        max: usize,
        ended: bool,
    ) -> Result<Option<Bytes>, FramingError> {
        let whole = usize::try_from(len).ok().filter(|len| *len <= max);
        if input.len() - header < whole.unwrap_or(max.saturating_add(1)) {
            return incomplete(input, ended);
        }
        input.advance(header);
        if let Some(len) = whole {
            return Ok(Some(input.split_to(len).freeze()));
        }
        let frame = take_truncated(input, max);
        self.cut += 1;
        self.remainder = len - frame.len() as u64;
        Ok(Some(frame))
    }

    fn discard_remainder(&mut self, input: &mut BytesMut) {
        let count = usize::try_from(self.remainder).unwrap_or(usize::MAX).min(input.len());
        input.advance(count);
        self.remainder -= count as u64;
    }
}

#[derive(Debug)]
enum Kind {
    Bytes { ended: bool, skipping: bool },
    Delimited(Delimited),
    Length(LengthDelimited),
    Varint { max: usize },
    Octets { max: usize, state: Octets, is_syslog: bool },
    Gelf(ChunkedGelf),
}

#[derive(Debug)]
struct Delimited {
    delimiter: u8,
    max: usize,
    action: OversizedAction,
    /// Whether the rest of an oversized frame is being discarded.
    skipping: bool,
    /// Bytes that are known to hold no delimiter.
    searched: usize,
}

#[derive(Debug, Clone, Copy)]
enum Octets {
    Start,
    SkipLine,
}

impl Framer {
    /// Creates a framer.
    pub fn new(config: &FramingConfig) -> Framer {
        let delimited = |delimiter, max: Option<usize>, action| {
            Kind::Delimited(Delimited {
                delimiter,
                max: max.unwrap_or(HARD_LIMIT),
                action,
                skipping: false,
                searched: 0,
            })
        };
        let kind = match config {
            FramingConfig::Bytes => Kind::Bytes {
                ended: false,
                skipping: false,
            },
            FramingConfig::CharacterDelimited(c) => delimited(c.delimiter, c.max_length, c.oversized_action),
            FramingConfig::NewlineDelimited(c) => delimited(b'\n', c.max_length, c.oversized_action),
            FramingConfig::LengthDelimited(c) => Kind::Length(*c),
            FramingConfig::VarintLengthDelimited { max_frame_length } => Kind::Varint { max: *max_frame_length },
            FramingConfig::OctetCounting { max_length } => Kind::Octets {
                max: max_length.unwrap_or(HARD_LIMIT),
                state: Octets::Start,
                is_syslog: false,
            },
            FramingConfig::ChunkedGelf(c) => Kind::Gelf(ChunkedGelf::new(*c)),
        };
        Framer {
            kind,
            overflow: Overflow::default(),
        }
    }

    /// Creates a framer whose octet counting also accepts lines that start with a digit or end with NUL.
    pub(crate) fn for_syslog(config: &FramingConfig) -> Framer {
        let mut framer = Framer::new(config);
        if let Kind::Octets { is_syslog, .. } = &mut framer.kind {
            *is_syslog = true;
        }
        framer
    }

    /// Returns the number of chunked messages that stayed incomplete.
    pub(crate) fn expired(&self) -> u64 {
        match &self.kind {
            Kind::Gelf(gelf) => gelf.expired(),
            _ => 0,
        }
    }

    /// Returns the number of oversized frames skipped.
    pub fn skipped(&self) -> u64 {
        self.overflow.skipped
    }

    /// Returns the number of oversized frames truncated.
    pub fn cut(&self) -> u64 {
        match &self.kind {
            Kind::Gelf(gelf) => gelf.truncated(),
            _ => self.overflow.cut,
        }
    }

    /// Returns the delimiter and frame limit, if frames are delimited and the input begins with a frame.
    pub(crate) fn delimiter(&self) -> Option<(u8, usize)> {
        match &self.kind {
            Kind::Delimited(d) if !d.skipping => Some((d.delimiter, d.max)),
            _ => None,
        }
    }

    /// Counts a delimited frame that exceeds the limit. Returns the length to keep, or `None` if it is dropped.
    pub(crate) fn oversized(&mut self, frame: &[u8]) -> Option<usize> {
        match &self.kind {
            Kind::Delimited(delimited) if delimited.action == OversizedAction::Truncate => {
                self.overflow.cut += 1;
                Some(truncated_len(frame, delimited.max))
            }
            _ => {
                self.overflow.skipped += 1;
                None
            }
        }
    }

    /// Records that the first `bytes` of the input contain no delimiter.
    pub(crate) fn searched(&mut self, bytes: usize) {
        if let Kind::Delimited(d) = &mut self.kind {
            d.searched = bytes;
        }
    }

    /// Removes and returns the next complete frame of `input`. With `ended`, the remainder is the last frame.
    ///
    /// # Errors
    /// [`FramingError`]; the invalid frame is removed from `input`.
    pub fn next(&mut self, input: &mut BytesMut, ended: bool) -> Result<Option<Bytes>, FramingError> {
        let overflow = &mut self.overflow;
        overflow.discard_remainder(input);
        match &mut self.kind {
            Kind::Bytes { ended: done, skipping } => {
                if *skipping {
                    input.clear();
                } else if input.len() > HARD_LIMIT {
                    overflow.cut += 1;
                    (*done, *skipping) = (false, true);
                    return Ok(Some(take_truncated(input, HARD_LIMIT)));
                }
                if !ended {
                    *done = false;
                    return Ok(None);
                }
                if *done && input.is_empty() {
                    return Ok(None);
                }
                *done = true;
                if std::mem::take(skipping) {
                    return Ok(None);
                }
                Ok(Some(input.split().freeze()))
            }
            Kind::Delimited(d) => Ok(d.next(input, ended, &mut overflow.skipped, &mut overflow.cut)),
            Kind::Length(o) => length(o, input, ended, overflow),
            Kind::Varint { max } => varint(*max, input, ended, overflow),
            Kind::Octets { max, state, is_syslog } => octets(*max, *is_syslog, state, input, ended, overflow),
            Kind::Gelf(g) => {
                if !ended || input.is_empty() {
                    return Ok(None);
                }
                g.datagram(input.split().freeze())
            }
        }
    }
}

impl Delimited {
    fn next(&mut self, input: &mut BytesMut, ended: bool, skipped: &mut u64, cut: &mut u64) -> Option<Bytes> {
        loop {
            let from = std::mem::take(&mut self.searched).min(input.len());
            let Some(at) = input.get(from..).and_then(|b| memchr(self.delimiter, b)) else {
                if ended && !self.skipping && !input.is_empty() && input.len() <= self.max {
                    return Some(input.split().freeze());
                }
                if input.len() > self.max || self.skipping {
                    let mut first = None;
                    if !std::mem::replace(&mut self.skipping, true) {
                        match self.action {
                            OversizedAction::Drop => *skipped += 1,
                            OversizedAction::Truncate => {
                                *cut += 1;
                                first = Some(take_truncated(input, self.max));
                            }
                        }
                    }
                    input.clear();
                    if ended {
                        self.skipping = false;
                    }
                    return first;
                }
                self.searched = input.len();
                return None;
            };
            let end = from + at;
            if std::mem::take(&mut self.skipping) {
                input.advance(end + 1);
                continue;
            }
            if end <= self.max {
                let frame = input.split_to(end).freeze();
                input.advance(1);
                return Some(frame);
            }
            match self.action {
                OversizedAction::Drop => {
                    *skipped += 1;
                    input.advance(end + 1);
                }
                OversizedAction::Truncate => {
                    *cut += 1;
                    let frame = take_truncated(input, self.max);
                    input.advance(end + 1 - frame.len());
                    return Some(frame);
                }
            }
        }
    }
}

fn fatal(input: &mut BytesMut, what: impl Into<String>) -> FramingError {
    input.clear();
    FramingError::Fatal(what.into())
}

/// Waits for the rest of a frame, or fails if the stream has ended inside it.
fn incomplete(input: &mut BytesMut, ended: bool) -> Result<Option<Bytes>, FramingError> {
    if ended && !input.is_empty() {
        return Err(fatal(input, "stream ended inside a frame"));
    }
    Ok(None)
}

fn length(
    o: &LengthDelimited,
    input: &mut BytesMut,
    ended: bool,
    overflow: &mut Overflow,
) -> Result<Option<Bytes>, FramingError> {
    let n = o.length_field_length.clamp(1, 8);
    let header = o.length_field_offset + n;
    let Some(field) = input.get(o.length_field_offset..header) else {
        return incomplete(input, ended);
    };
    let add = |acc: u64, b: &u8| (acc << 8) | u64::from(*b);
    let len = match o.length_field_is_big_endian {
        true => field.iter().fold(0, add),
        false => field.iter().rev().fold(0, add),
    };
    overflow.take_prefixed(input, header, len, o.max_frame_length, ended)
}

fn varint(
    max: usize,
    input: &mut BytesMut,
    ended: bool,
    overflow: &mut Overflow,
) -> Result<Option<Bytes>, FramingError> {
    let mut len: u64 = 0;
    let mut header = None;
    for (i, b) in input.iter().take(10).enumerate() {
        len |= u64::from(b & 0x7f) << (7 * i).min(63);
        if b & 0x80 == 0 {
            header = Some(i + 1);
            break;
        }
    }
    let Some(header) = header else {
        if input.len() >= 10 {
            return Err(fatal(input, "invalid frame length: more than 10 bytes"));
        }
        return incomplete(input, ended);
    };
    overflow.take_prefixed(input, header, len, max, ended)
}

/// RFC 6587: a frame that begins with a digit other than zero has its length before it, any other is a line.
fn octets(
    max: usize,
    is_syslog: bool,
    state: &mut Octets,
    input: &mut BytesMut,
    ended: bool,
    overflow: &mut Overflow,
) -> Result<Option<Bytes>, FramingError> {
    let line_end = |input: &[u8]| {
        if is_syslog {
            memchr2(b'\n', 0, input)
        } else {
            memchr(b'\n', input)
        }
    };
    loop {
        match *state {
            Octets::SkipLine => match line_end(input) {
                Some(at) => {
                    input.advance(at + 1);
                    *state = Octets::Start;
                }
                None => {
                    input.clear();
                    return Ok(None);
                }
            },
            Octets::Start => {
                let Some(first) = input.first() else {
                    return Ok(None);
                };
                if !(b'1'..=b'9').contains(first) || is_syslog && !has_octet_count(input) {
                    let end = line_end(input);
                    if end.unwrap_or(input.len()) > max {
                        overflow.cut += 1;
                        *state = Octets::SkipLine;
                        return Ok(Some(take_truncated(input, max)));
                    }
                    return Ok(match end {
                        Some(at) => {
                            let line = input.split_to(at).freeze();
                            input.advance(1);
                            Some(strip_return(line))
                        }
                        None if ended => Some(strip_return(input.split().freeze())),
                        None => None,
                    });
                }
                let digits = input.iter().take_while(|b| b.is_ascii_digit()).count();
                match input.get(digits) {
                    None if digits > 20 => return Err(fatal(input, "invalid frame length: more than 20 digits")),
                    None if ended => return Err(fatal(input, "stream ended inside a frame length")),
                    None => return Ok(None),
                    Some(b' ') => {}
                    Some(_) => return Err(fatal(input, "invalid frame length: not a number")),
                }
                let text = input.get(..digits).and_then(|d| std::str::from_utf8(d).ok());
                let Some(len) = text.and_then(|d| d.parse::<u64>().ok()) else {
                    return Err(fatal(input, "invalid frame length: too large"));
                };
                return overflow.take_prefixed(input, digits + 1, len, max, ended);
            }
        }
    }
}

/// Returns whether a number is followed by a priority or a date, unlike that of the line `404 not found`.
fn has_octet_count(input: &[u8]) -> bool {
    let digits = input.iter().take_while(|b| b.is_ascii_digit()).count();
    match input.get(digits..) {
        Some([b' ', b'<', ..] | [b' ', b'1' | b'2', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-', ..]) => true,
        Some(&[b' ', a, b, c, b' ', ..]) => b"JanFebMarAprMayJunJulAugSepOctNovDec"
            .chunks(3)
            .any(|month| month == [a, b, c]),
        _ => false,
    }
}

fn strip_return(mut line: Bytes) -> Bytes {
    if line.last() == Some(&b'\r') {
        line.truncate(line.len() - 1);
    }
    line
}
