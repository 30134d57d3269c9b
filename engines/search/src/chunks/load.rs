//! Loads one chunk and the surrounding lines that its context may need.

use std::fs::File;
use std::io;
use std::ops::Range;

use qd_core::pages::{PAGE, PageBuffer};

use super::ChunkedSearch;

/// Extra bytes read after a part. Most lines that cross its end finish within them.
const READ_AHEAD: usize = 4 << 10;

/// A line that goes further is read in steps that grow up to this.
const MAX_STEP: usize = 256 << 10;

/// Longer lines fall back to a whole-file search, which need not read them into memory.
const MAX_LINE_BYTES: usize = 16 << 20;

/// Initial estimate of the bytes per context line before a part.
const LINE: u64 = 128;

/// Lines of context reach no further than this, on each side, in bytes.
const MAX_CONTEXT_BYTES: usize = 1 << 20;

/// The text in which one chunk is searched.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// Where it is in the buffer.
    pub(super) text: Range<usize>,
    /// The lines of the chunk, in the text. Those around them belong to other chunks.
    pub(super) own: Range<usize>,
    /// How many lines of the text come before the chunk's own.
    pub(super) before: u64,
    /// The file offset of the text's first byte.
    pub(super) at: u64,
}

impl ChunkedSearch<'_> {
    /// The text of a window that was loaded with this buffer.
    pub(super) fn text<'t>(&'t self, window: &Window, buffer: &'t PageBuffer) -> &'t [u8] {
        match &self.map {
            // Offsets in a mapped file fit an address.
            Some(map) => &map[window.at as usize..][..window.text.len()],
            None => &buffer[window.text.clone()],
        }
    }

    /// Loads the lines that start in a part, and their surroundings. The rest of the buffer is left uncleared for
    /// speed. Returns `None` if long lines require a whole-file search.
    pub(super) fn load(&self, part: u64, buffer: &mut PageBuffer) -> io::Result<Option<Window>> {
        let (start, end) = (part * self.part, ((part + 1) * self.part).min(self.size));
        let (before, after) = self.around;
        // The preceding byte shows whether a line starts at the part's boundary.
        let mut back = 1 + before as u64 * LINE;
        loop {
            // Page-aligned copies are fastest.
            let from = start.saturating_sub(back) / PAGE as u64 * PAGE as u64;
            // A part and its context are small enough for `usize`.
            let (begin, stop) = ((start - from) as usize, (end - from) as usize);
            let mut read = RangeReader {
                file: &self.file,
                map: self.map.as_deref().map(|map| &map[from as usize..]),
                size: self.size,
                from,
                filled: 0,
                step: READ_AHEAD,
                end_of_line: self.plan.line_terminator().as_byte(),
                buffer,
            };
            read.more(stop + READ_AHEAD)?;
            let Some(first) = read.first_line(begin, stop) else {
                return Ok(Some(Window::default()));
            };
            let Some(end) = read.line_end(stop - 1, MAX_LINE_BYTES)? else {
                return Ok(None);
            };
            let own = first..end;
            let mut last = own.end;
            for _ in 0..after {
                match read.line_end(last, MAX_CONTEXT_BYTES)? {
                    Some(end) if end - own.end <= MAX_CONTEXT_BYTES => last = end,
                    _ => return Ok(None),
                }
            }
            match read.lines_back(own.start, before) {
                Some((first, lines)) => {
                    return Ok(Some(Window {
                        own: own.start - first..own.end - first,
                        text: first..last,
                        before: lines,
                        at: from + first as u64,
                    }));
                }
                None if back > MAX_CONTEXT_BYTES as u64 => return Ok(None),
                None => back *= 8,
            }
        }
    }
}

/// A range of the file that is extended on demand.
struct RangeReader<'a> {
    file: &'a File,
    /// The mapped file from `from` on, which stands in for the buffer.
    map: Option<&'a [u8]>,
    size: u64,
    /// The file offset of the buffer's first byte.
    from: u64,
    /// The number of valid bytes in the buffer.
    filled: usize,
    step: usize,
    end_of_line: u8,
    buffer: &'a mut PageBuffer,
}

impl RangeReader<'_> {
    fn bytes(&self) -> &[u8] {
        match self.map {
            Some(map) => map,
            None => &self.buffer[..],
        }
    }

    /// Reads up to `bytes` more bytes. Returns false at the end of the file.
    fn more(&mut self, bytes: usize) -> io::Result<bool> {
        let at = self.from + self.filled as u64;
        let bytes = bytes.min(usize::try_from(self.size.saturating_sub(at)).unwrap_or(bytes));
        if self.map.is_some() {
            self.filled += bytes;
            return Ok(bytes > 0);
        }
        self.buffer.grow(self.filled + bytes);
        let read = qd_os::input::fill_at(self.file, &mut self.buffer[self.filled..self.filled + bytes], at)?;
        self.filled += read;
        Ok(read > 0)
    }

    /// Returns the start of the first line that begins in a part.
    fn first_line(&self, begin: usize, stop: usize) -> Option<usize> {
        match begin {
            0 => (self.filled > 0).then_some(0),
            _ => {
                let text = self.bytes().get(begin - 1..(stop - 1).min(self.filled))?;
                let first = begin + memchr::memchr(self.end_of_line, text)?;
                (first < self.filled).then_some(first)
            }
        }
    }

    /// Returns the end of the line at `place`, or `None` if it is more than `furthest` bytes away.
    fn line_end(&mut self, place: usize, furthest: usize) -> io::Result<Option<usize>> {
        let mut at = place.min(self.filled);
        loop {
            if let Some(i) = memchr::memchr(self.end_of_line, &self.bytes()[at..self.filled]) {
                return Ok(Some(at + i + 1));
            }
            at = self.filled;
            if at - place.min(at) > furthest {
                return Ok(None);
            }
            if !self.more(self.step)? {
                return Ok(Some(self.filled));
            }
            self.step = (2 * self.step).min(MAX_STEP);
        }
    }

    /// Goes back up to `lines` lines from `place`. Returns the position and the number of lines, or `None` if they are
    /// not all in the buffer.
    fn lines_back(&self, place: usize, lines: usize) -> Option<(usize, u64)> {
        let (mut at, mut count) = (place, 0);
        while count < lines as u64 && (at > 0 || self.from > 0) {
            let text = self.bytes().get(..at.checked_sub(1)?)?;
            at = match memchr::memrchr(self.end_of_line, text) {
                Some(i) => i + 1,
                None if self.from == 0 => 0,
                None => return None,
            };
            count += 1;
        }
        Some((at, count))
    }
}
