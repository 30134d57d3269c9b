//! Combines the results of a file's chunks in order.

use std::io::{self, Write};

use crate::marked::Text;

pub(super) enum ChunkResult {
    Lines(ChunkOutput),
    /// The chunk needs a whole-file search.
    Alone,
    Failed(io::Error),
}

#[derive(Debug, Default)]
pub(super) struct ChunkOutput {
    /// The chunk's number.
    pub(super) number: u64,
    pub(super) text: Text,
    /// It shows a line.
    pub(super) any: bool,
    /// The line before its first one is shown too.
    pub(super) joined: bool,
    /// How many of its lines match.
    pub(super) matched: u64,
    /// How many matches there are in them, where that is counted.
    pub(super) matches: u64,
    /// How many lines it has, if they are counted.
    pub(super) lines: u64,
    /// How many lines before it were searched with it.
    pub(super) before: u64,
    /// How many bytes it has.
    pub(super) size: u64,
    /// A NUL byte ended it.
    pub(super) cut: bool,
    /// The file offset of the first NUL byte.
    pub(super) nul: Option<u64>,
    /// The JSON `begin` message, if the chunk prints a line.
    pub(super) begin: Vec<u8>,
}

pub(super) struct Total<W> {
    pub(super) out: CountingWriter<W>,
    /// The context separator.
    pub(super) gap: Vec<u8>,
    /// Whether to flush after each chunk.
    pub(super) watched: bool,
    pub(super) any: bool,
    pub(super) lines: u64,
    pub(super) matched: u64,
    pub(super) matches: u64,
    pub(super) size: u64,
    pub(super) nul: Option<u64>,
    pub(super) begin: Vec<u8>,
    /// From here on the file has to be searched as a whole.
    pub(super) alone: bool,
    pub(super) failure: Option<io::Error>,
}

impl<W: Write> Total<W> {
    pub(super) fn new(out: W, gap: Vec<u8>, watched: bool) -> Self {
        Total {
            out: CountingWriter { to: out, count: 0 },
            gap,
            watched,
            any: false,
            lines: 0,
            matched: 0,
            matches: 0,
            size: 0,
            nul: None,
            begin: Vec::new(),
            alone: false,
            failure: None,
        }
    }

    /// Adds the next chunk's output. `last` is set if later chunks print nothing.
    pub(super) fn add(&mut self, shown: ChunkOutput, last: bool) -> io::Result<()> {
        if shown.any {
            if !self.any {
                self.out.write_all(&shown.begin)?;
                self.begin = shown.begin;
            } else if !shown.joined {
                self.out.write_all(&self.gap)?;
            }
            self.any = true;
        }
        shown
            .text
            .write(self.lines.saturating_sub(shown.before), &mut self.out)?;
        if self.watched {
            self.out.flush()?;
        }
        self.lines += shown.lines;
        // A line that is suppressed as binary still counts as a match.
        self.matched += shown.matched + u64::from(shown.cut && !last);
        self.matches += shown.matches;
        self.size += shown.size;
        self.nul = self.nul.or(shown.nul);
        Ok(())
    }
}

pub(super) struct CountingWriter<W> {
    to: W,
    pub(super) count: u64,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.count += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
