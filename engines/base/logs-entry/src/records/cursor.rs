//! Buffered input with a position, and the output that is flushed whenever the input may block.

use std::io::{self, Read, Write};

/// The size of a read, and of the output that is collected before a write.
const CHUNK_BYTES: usize = 64 << 10;
/// The most whitespace that is examined ahead of the position, in bytes.
const MAX_LOOKAHEAD: usize = 4096;

/// A position in the input. Both numbers start at 1, and the column counts bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub line: u64,
    pub column: u64,
}

/// An error on either side ends the input, and is stored.
pub(super) struct Cursor<'a> {
    input: &'a mut dyn Read,
    output: &'a mut dyn Write,
    buffer: Vec<u8>,
    /// The index of the next byte in `buffer`.
    next: usize,
    has_ended: bool,
    pub position: Position,
    /// The output that has not been written yet.
    pub pending: Vec<u8>,
    pub error: Option<io::Error>,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(input: &'a mut dyn Read, output: &'a mut dyn Write) -> Self {
        Cursor {
            input,
            output,
            buffer: Vec::new(),
            next: 0,
            has_ended: false,
            position: Position { line: 1, column: 1 },
            pending: Vec::new(),
            error: None,
        }
    }

    /// Returns whether a byte after the end of the input has been requested.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(super) fn flush(&mut self) {
        if let Err(error) = self.output.write_all(&self.pending) {
            self.error.get_or_insert(error);
            self.has_ended = true;
        }
        self.pending.clear();
    }

    /// Writes the output once it fills a chunk. One document may yield any number of lines without a read.
    pub(super) fn flush_if_full(&mut self) {
        if self.pending.len() >= CHUNK_BYTES {
            self.flush();
        }
    }

    /// Reads more input, and returns whether there was any.
    fn fill(&mut self) -> bool {
        self.flush();
        self.buffer.drain(..std::mem::take(&mut self.next));
        let old = self.buffer.len();
        while !self.has_ended && self.buffer.len() == old {
            // Most inputs are one message, for which a whole chunk would be wasted.
            let wanted = (self.buffer.capacity() * 2).clamp(512, CHUNK_BYTES);
            self.buffer.resize(old + wanted, 0);
            let result = self.input.read(&mut self.buffer[old..]);
            self.buffer.truncate(old + result.as_ref().map_or(0, |count| *count));
            match result {
                Ok(count) => self.has_ended = count == 0,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => (self.error, self.has_ended) = (Some(error), true),
            }
        }
        self.buffer.len() > old
    }

    /// Returns the byte that is `ahead` bytes after the position.
    #[inline]
    pub(super) fn peek(&mut self, ahead: usize) -> Option<u8> {
        while self.next + ahead >= self.buffer.len() {
            if !self.fill() {
                return None;
            }
        }
        Some(self.buffer[self.next + ahead])
    }

    /// Returns the first byte from `ahead` on that is not skipped, with its distance from the position.
    pub(super) fn peek_after(&mut self, mut ahead: usize, is_skipped: fn(&u8) -> bool) -> (usize, Option<u8>) {
        while ahead < MAX_LOOKAHEAD && self.peek(ahead).as_ref().is_some_and(is_skipped) {
            ahead += 1;
        }
        (ahead, self.peek(ahead))
    }

    /// Returns the bytes that have been read but not consumed. They are empty only at the end of the input.
    pub(super) fn available(&mut self) -> &[u8] {
        self.peek(0);
        &self.buffer[self.next..]
    }

    /// Consumes available bytes, of which only the last may be a line feed.
    #[inline]
    pub(super) fn consume(&mut self, count: usize) {
        self.next += count;
        self.position.column += count as u64;
        if count > 0 && self.buffer[self.next - 1] == b'\n' {
            self.position = Position {
                line: self.position.line + 1,
                column: 1,
            };
        }
    }

    /// Returns the next line with its line feed, or its first `limit` bytes or somewhat more. Empty at the end.
    pub(super) fn line(&mut self, limit: usize) -> Vec<u8> {
        let mut line = Vec::new();
        while line.len() < limit && !line.ends_with(b"\n") && self.peek(0).is_some() {
            let available = self.available();
            let count = memchr::memchr(b'\n', available).map_or(available.len(), |end| end + 1);
            line.extend_from_slice(&available[..count]);
            self.consume(count);
        }
        line
    }
}
