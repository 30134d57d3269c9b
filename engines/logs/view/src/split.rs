//! Splits a range of a store into lines.
//!
//! A line ends at a line feed or at a hole: a run of NULs, as `copytruncate` and crashes leave them. Whether a line starts at
//! an offset therefore depends only on the bytes just before it, and any range can be split by itself.

use std::io;
use std::ops::Range;

use memchr::memchr2;
use qd_logs_entry::internal::LOOKAHEAD;

use crate::redaction::{self, OffsetMap};
use crate::store::Store;

/// The maximum line length in bytes. Longer lines are truncated and flagged.
pub const MAX_LINE: usize = 1 << 20;
/// The number of NULs that make a hole.
const HOLE: usize = 16;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The lines that start in a range, with some bytes around them.
pub(crate) struct Split {
    pub data: Vec<u8>,
    /// The offset of `data` in the store.
    pub offset: u64,
    pub lines: Vec<RawLine>,
    /// Converts an index into `data` to a distance from `offset`. They differ after a redacted line.
    pub shifts: OffsetMap,
    /// Whether a line contains a NUL that is not part of a hole.
    pub has_nuls: bool,
}

/// A line, as indices into [`Split::data`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct RawLine {
    pub start: u32,
    /// The end without carriage returns.
    pub end: u32,
    /// The start of what follows.
    pub next: u32,
    pub is_cut: bool,
}

/// Returns the end of the line at `from` and the start of the next. Sets `has_nuls` if it contains one.
#[inline]
fn line_end(data: &[u8], mut from: usize, has_nuls: &mut bool) -> Option<(usize, usize)> {
    loop {
        let end = from + memchr2(b'\n', 0, &data[from..])?;
        match data[end..].iter().take_while(|c| **c == 0).count() {
            0 => return Some((end, end + 1)),
            nuls @ HOLE.. => return Some((end, end + nuls)),
            nuls => {
                from = end + nuls;
                *has_nuls = true;
            }
        }
    }
}

impl Split {
    /// Reads the lines that start in `range` of a store of `len` bytes, and redacts them if the store requires it.
    pub(crate) fn read(store: &Store, range: Range<u64>, len: u64) -> io::Result<Split> {
        let mut split = Split::read_original(store, range, len)?;
        if let Some(redactor) = &store.redactor {
            redaction::redact(&mut split, store, redactor)?;
        }
        Ok(split)
    }

    /// As [`Split::read`], without redaction.
    pub(crate) fn read_original(store: &Store, range: Range<u64>, len: u64) -> io::Result<Split> {
        let offset = range.start.saturating_sub(HOLE as u64);
        let mut split = Split {
            data: Vec::new(),
            offset,
            lines: Vec::with_capacity(512),
            shifts: OffsetMap::default(),
            has_nuls: false,
        };
        let (first, stop) = (
            (range.start - offset) as usize,
            range.end.saturating_sub(offset) as usize,
        );
        let mut has_more = split.extend(store, stop + 2 * LOOKAHEAD, len)?;
        let has_mark = range.start == 0 && split.data.starts_with(BYTE_ORDER_MARK);
        let mut start = if has_mark { BYTE_ORDER_MARK.len() } else { 0 };
        while start < stop.min(split.data.len()) {
            let available = split.data.len();
            let found = line_end(&split.data, start, &mut split.has_nuls);
            let needs_more =
                found.is_none_or(|(end, _)| end + LOOKAHEAD > available) && available - start <= MAX_LINE + LOOKAHEAD;
            if start >= first && has_more && needs_more {
                has_more = split.extend(store, (available - start) * 3 + LOOKAHEAD, len)?;
                continue;
            }
            let (mut end, next) = found.unwrap_or((available, available));
            let is_hole = end == start && next > end + 1;
            if start >= first && !is_hole {
                while end > start && split.data[end - 1] == b'\r' {
                    end -= 1;
                }
                split.lines.push(RawLine {
                    start: start as u32,
                    end: end.min(start + MAX_LINE) as u32,
                    next: next as u32,
                    is_cut: end - start > MAX_LINE,
                });
            }
            start = next;
        }
        Ok(split)
    }

    /// Returns the bytes from its first line to the end of its last, with the line ends.
    pub(crate) fn whole_lines(&self) -> &[u8] {
        match (self.lines.first(), self.lines.last()) {
            (Some(first), Some(last)) => &self.data[first.start as usize..last.next as usize],
            _ => &[],
        }
    }

    /// Returns the offset of a line in the store.
    #[inline]
    pub(crate) fn store_offset(&self, line: &RawLine) -> u64 {
        self.offset + u64::from(self.shifts.original(line.start))
    }

    /// Reads up to `count` more bytes. Returns whether the store has more.
    fn extend(&mut self, store: &Store, count: usize, len: u64) -> io::Result<bool> {
        let (old, at) = (self.data.len(), self.offset + self.data.len() as u64);
        let wanted = len.saturating_sub(at).min(count as u64) as usize;
        self.data.resize(old + wanted, 0);
        let got = store.read_at(&mut self.data[old..], at)?;
        self.data.truncate(old + got);
        Ok(got == count)
    }

    #[inline]
    pub(crate) fn text(&self, line: &RawLine) -> &[u8] {
        &self.data[line.start as usize..line.end as usize]
    }

    /// Returns the lines from number `first` on that start before the store's offset `end`.
    pub(crate) fn texts(&self, first: usize, end: u64) -> impl Iterator<Item = &[u8]> {
        let lines = self.lines[first..].iter();
        lines
            .take_while(move |line| self.store_offset(line) < end)
            .map(|line| self.text(line))
    }

    /// Returns the start of the lines after `line`.
    #[inline]
    pub(crate) fn following(&self, line: &RawLine) -> &[u8] {
        let rest = &self.data[line.next as usize..];
        &rest[..rest.len().min(LOOKAHEAD)]
    }
}
