//! Filters search results down to the lines that belong to a chunk.

use std::io;
use std::ops::Range;

use bstr::ByteSlice;
use grep_searcher::{Searcher, Sink, SinkContext, SinkMatch};

use super::load::Window;

/// The handling of NUL bytes in printed lines.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Nul {
    /// Treat them as ordinary bytes.
    Byte,
    /// Report the first one.
    Record,
    /// Stop printing at the first one.
    Ends,
}

/// A sink that forwards only a chunk's own lines.
pub(super) struct ChunkSink<S> {
    pub(super) to: S,
    own: Range<u64>,
    nul: Nul,
    /// The end of the last line that was forwarded or skipped.
    visited: u64,
    /// There is a gap before the next line.
    gap: bool,
    pub(super) seen: ChunkSummary,
}

/// A summary of a chunk's lines. Offsets are relative to the searched text.
#[derive(Debug, Default)]
pub(super) struct ChunkSummary {
    /// There was a line that is shown.
    pub(super) any: bool,
    /// The line before the first one is shown too, by another chunk.
    pub(super) joined: bool,
    /// The line number and offset of the last line.
    pub(super) last: Option<(u64, usize)>,
    /// The offset of the first NUL byte, and its line's range.
    pub(super) nul: Option<(usize, Range<usize>)>,
}

enum Line {
    Passed,
    LeftOut,
    TheEnd,
}

impl<S: Sink<Error = io::Error>> ChunkSink<S> {
    pub(super) fn new(to: S, window: &Window, nul: Nul) -> Self {
        ChunkSink {
            to,
            own: window.own.start as u64..window.own.end as u64,
            nul,
            visited: 0,
            gap: false,
            seen: ChunkSummary::default(),
        }
    }

    fn line(&mut self, at: u64, bytes: &[u8], number: Option<u64>) -> Line {
        let end = at + bytes.len() as u64;
        if at >= self.own.end {
            return Line::TheEnd;
        }
        let before = std::mem::replace(&mut self.visited, end);
        if at < self.own.start {
            return Line::LeftOut;
        }
        // The text is in memory, so its offsets fit into `usize`.
        let place = at as usize;
        if self.nul != Nul::Byte
            && self.seen.nul.is_none()
            && let Some(i) = bytes.find_byte(0)
        {
            self.seen.nul = Some((place + i, place..end as usize));
        }
        if self.nul == Nul::Ends && self.seen.nul.is_some() {
            return Line::TheEnd;
        }
        if !self.seen.any {
            (self.seen.any, self.seen.joined) = (true, before == at);
            // Whether there is one before the first own line depends on other chunks.
            self.gap = false;
        }
        self.seen.last = number.map(|number| (number, place));
        Line::Passed
    }

    /// Emits a pending context break before one of the chunk's own lines.
    fn end_gap(&mut self, searcher: &Searcher) -> io::Result<()> {
        if std::mem::take(&mut self.gap) {
            self.to.context_break(searcher)?;
        }
        Ok(())
    }
}

impl<S: Sink<Error = io::Error>> Sink for ChunkSink<S> {
    type Error = io::Error;

    fn matched(&mut self, searcher: &Searcher, found: &SinkMatch<'_>) -> io::Result<bool> {
        match self.line(found.absolute_byte_offset(), found.bytes(), found.line_number()) {
            Line::Passed => {
                self.end_gap(searcher)?;
                self.to.matched(searcher, found)
            }
            Line::LeftOut => Ok(true),
            Line::TheEnd => Ok(false),
        }
    }

    fn context(&mut self, searcher: &Searcher, context: &SinkContext<'_>) -> io::Result<bool> {
        match self.line(context.absolute_byte_offset(), context.bytes(), context.line_number()) {
            Line::Passed => {
                self.end_gap(searcher)?;
                self.to.context(searcher, context)
            }
            Line::LeftOut => Ok(true),
            Line::TheEnd => Ok(false),
        }
    }

    fn context_break(&mut self, _: &Searcher) -> io::Result<bool> {
        self.gap = true;
        Ok(true)
    }

    fn begin(&mut self, searcher: &Searcher) -> io::Result<bool> {
        self.to.begin(searcher)
    }
}

pub(super) struct Counter {
    pub(super) count: u64,
    /// The first one is enough.
    pub(super) one: bool,
}

impl Sink for Counter {
    type Error = io::Error;

    fn matched(&mut self, _: &Searcher, _: &SinkMatch<'_>) -> io::Result<bool> {
        self.count += 1;
        Ok(!self.one)
    }
}
