//! Redacts lines of text, JSON or CSV on their way to a file.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::{MAX_CONTEXT_BYTES, Redactor, Table};

/// Bytes that are collected before they are scanned.
const CHUNK: usize = 512 << 10;
/// Bytes already written that are scanned again with the next chunk, from the start of their first line.
const CONTEXT: usize = 16 << 10;

/// A writer that redacts whole lines. [`Write::flush`] ends the current line and must be called last.
#[derive(Debug)]
pub struct RedactingWriter<W> {
    inner: W,
    redactor: Redactor,
    buffer: Vec<u8>,
    /// The length of the part of `buffer` that is only context.
    written: usize,
    /// Whether `buffer` still has the first line, after which a header may follow.
    has_start: bool,
    table: Option<Table>,
    count: Arc<AtomicU64>,
}

impl<W: Write> RedactingWriter<W> {
    /// Wraps `inner`.
    pub fn new(inner: W, redactor: Redactor) -> Self {
        Self {
            inner,
            redactor,
            buffer: Vec::new(),
            written: 0,
            has_start: true,
            table: None,
            count: Arc::default(),
        }
    }

    /// Returns the number of redacted secrets, which stays readable after the writer has moved to another thread.
    pub fn counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.count)
    }

    fn write_until(&mut self, end: usize) -> io::Result<()> {
        let text = &self.buffer[..end];
        if self.has_start && self.table.is_none() {
            self.table = Table::detect(text);
        }
        let mut secrets = self.redactor.by_line(text);
        secrets.add(self.redactor.find_in_context(text, self.table.as_ref()));
        let (mut out, mut at) = (Vec::with_capacity(end), self.written);
        for line in self.buffer[at..end].split_inclusive(|b| *b == b'\n') {
            let range = at..at + line.len();
            at = range.end;
            match secrets.redact(range.clone()) {
                Some(redacted) => {
                    self.count.fetch_add(secrets.count(range) as u64, Ordering::Relaxed);
                    out.extend(redacted);
                }
                None => out.extend_from_slice(line),
            }
        }
        let line_start = memchr::memrchr(b'\n', &text[..end.saturating_sub(CONTEXT)]).map_or(0, |at| at + 1);
        self.written = (end - line_start).min(MAX_CONTEXT_BYTES);
        self.has_start &= self.written == end;
        self.buffer.drain(..end - self.written);
        self.inner.write_all(&out)
    }
}

impl<W: Write> Write for RedactingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK
            && let Some(newline) = memchr::memrchr(b'\n', bytes)
        {
            self.write_until(start + newline + 1)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_until(self.buffer.len())?;
        self.inner.flush()
    }
}
