//! Splits a stream with gaps into length-prefixed messages.

use std::mem;

use qd_core::Timestamp;

use crate::UndecodedReason;

/// The unread part of a segment: captured bytes, then a gap.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input<'a> {
    pub data: &'a [u8],
    pub gap: u64,
    pub time: Timestamp,
}

impl<'a> Input<'a> {
    pub(crate) fn len(&self) -> u64 {
        self.data.len() as u64 + self.gap
    }

    /// Consumes up to `wanted` bytes.
    pub(crate) fn take(&mut self, wanted: u64) -> Input<'a> {
        let (data, rest) = self.data.split_at(wanted.min(self.data.len() as u64) as usize);
        let gap = self.gap.min(wanted - data.len() as u64);
        self.data = rest;
        self.gap -= gap;
        Input {
            data,
            gap,
            time: self.time,
        }
    }
}

/// The length of a message's body, and the number of its bytes that the decoder reads.
pub(crate) struct BodySize {
    pub length: u64,
    pub keep: usize,
}

const MAX_HEADER_BYTES: usize = 9;

#[derive(Debug, Default)]
pub(crate) struct Message {
    pub header: [u8; MAX_HEADER_BYTES],
    /// The start of the body, up to the limit or the first gap.
    pub body: Vec<u8>,
    pub body_length: u64,
    pub wire_bytes: u64,
    pub start: Timestamp,
    pub end: Timestamp,
}

impl Message {
    pub(crate) fn is_truncated(&self) -> bool {
        (self.body.len() as u64) < self.body_length
    }
}

#[derive(Debug, Default)]
pub(crate) struct Framer {
    message: Message,
    /// The unread bytes of the body, once the header is complete.
    remaining: Option<u64>,
    keep: usize,
}

impl Framer {
    /// Returns the next complete message. `measure` reads a header, and returns `None` if it is invalid.
    pub(crate) fn next(
        &mut self,
        input: &mut Input<'_>,
        header_bytes: usize,
        measure: &dyn Fn(&[u8]) -> Option<BodySize>,
    ) -> Result<Option<Message>, UndecodedReason> {
        let message = &mut self.message;
        if self.remaining.is_none() {
            let filled = message.wire_bytes as usize;
            if filled == 0 {
                message.start = input.time;
            }
            let wanted = header_bytes.saturating_sub(filled);
            if input.data.len() < wanted && input.gap > 0 {
                return Err(UndecodedReason::MissingBytes);
            }
            let part = input.take(wanted as u64).data;
            message.header[filled..filled + part.len()].copy_from_slice(part);
            message.wire_bytes += part.len() as u64;
            if part.len() < wanted {
                return Ok(None);
            }
            let size = measure(&message.header).ok_or(UndecodedReason::Malformed)?;
            message.body_length = size.length;
            self.keep = size.keep;
        }
        let remaining = self.remaining.get_or_insert(message.body_length);
        let part = input.take(*remaining);
        append_up_to(&mut message.body, part.data, self.keep);
        if part.gap > 0 {
            self.keep = 0;
        }
        *remaining -= part.len();
        message.wire_bytes += part.len();
        message.end = input.time;
        Ok((*remaining == 0).then(|| mem::take(self).message))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.message.body.capacity()
    }
}

/// Appends as much of `data` as keeps `buffer` within `limit` bytes.
pub(crate) fn append_up_to(buffer: &mut Vec<u8>, data: &[u8], limit: usize) {
    buffer.extend_from_slice(&data[..data.len().min(limit.saturating_sub(buffer.len()))]);
}

pub(crate) fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

pub(crate) fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// The number of bytes of a statement that are read.
pub(crate) const MAX_STATEMENT_BYTES: usize = 16 << 10;

pub(crate) fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes.windows(needle.len()).position(|window| window == needle)
}

/// Returns the entry of a space-separated list that equals `word`, ignoring case.
pub(crate) fn find_word(list: &'static str, word: &[u8]) -> Option<&'static str> {
    list.split_ascii_whitespace()
        .find(|entry| entry.as_bytes().eq_ignore_ascii_case(word))
}
