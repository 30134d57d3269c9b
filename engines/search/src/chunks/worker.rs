//! The per-thread worker of a chunked search.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use bstr::ByteSlice;
use grep_matcher::Matcher;
use grep_printer::{JSON, Standard, SummaryKind};
use grep_searcher::{BinaryDetection, Searcher};
use qd_core::PageBuffer;
use termcolor::NoColor;

use super::load::Window;
use super::sink::{ChunkSink, Counter, Nul};
use super::total::{ChunkOutput, ChunkResult, Total};
use super::{ChunkedSearch, OutputKind, json};
use crate::marked::MarkingWriter;
use crate::ordered::OrderedQueue;

/// A buffer that grew beyond this size for a long line is freed afterwards.
const MAX_RETAINED_BUFFER: usize = 16 << 20;

pub(super) struct ChunkWorker<'a, M> {
    chunks: &'a ChunkedSearch<'a>,
    matcher: M,
    searcher: Searcher,
    printer: Printer,
    buffer: PageBuffer,
}

enum Printer {
    Lines(Box<Standard<MarkingWriter>>),
    Json(JSON<Vec<u8>>),
}

/// Shared state of a counting search.
#[derive(Default)]
pub(super) struct Count {
    /// The next chunk.
    pub(super) next: AtomicU64,
    pub(super) count: AtomicU64,
    /// Set when the result is known and workers can stop.
    pub(super) enough: AtomicBool,
    /// The file has to be searched as a whole.
    pub(super) alone: AtomicBool,
    pub(super) failure: Mutex<Option<io::Error>>,
}

impl<'a, M: Matcher> ChunkWorker<'a, M> {
    pub(super) fn new(chunks: &'a ChunkedSearch<'a>, matcher: M) -> Self {
        let plan = chunks.plan;
        let printer = if chunks.wanted == OutputKind::Json {
            Printer::Json(plan.json().build(Vec::new()))
        } else {
            let (real, marked) = (&plan.colors, &chunks.marked);
            let to = MarkingWriter::new(plan.buffers().buffer(), real, marked, plan.low.byte_offset);
            Printer::Lines(Box::new(plan.standard().color_specs(marked.clone()).build(to)))
        };
        ChunkWorker {
            chunks,
            matcher,
            searcher: chunks.searcher(plan.low.max_count, BinaryDetection::none()),
            printer,
            buffer: PageBuffer::default(),
        }
    }

    /// Searches chunks until none is left, and emits their output in order.
    pub(super) fn show<W: Write>(mut self, queue: &OrderedQueue<u64, ChunkResult>, total: &Mutex<Total<W>>) {
        while let Some((number, part)) = queue.take() {
            let found = self.one(part);
            let size = match &found {
                ChunkResult::Lines(shown) => shown.text.size(),
                _ => 0,
            };
            queue.finish(number, size, found, |found| {
                let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
                match self.add(found, &mut total) {
                    Ok(true) => {}
                    Ok(false) => queue.stop(),
                    Err(error) => {
                        total.failure = Some(error);
                        queue.stop();
                    }
                }
            });
        }
    }

    /// Searches chunks until none is left, and adds up their counts.
    pub(super) fn count(mut self, parts: u64, total: &Count) {
        let most = self.chunks.most();
        while !total.enough.load(Relaxed) {
            let part = total.next.fetch_add(1, Relaxed);
            if part >= parts {
                break;
            }
            match self.counted(part) {
                Ok(None) => {
                    total.alone.store(true, Relaxed);
                    total.enough.store(true, Relaxed);
                }
                Ok(Some(0)) => {}
                Ok(Some(count)) => {
                    if total.count.fetch_add(count, Relaxed) + count >= most {
                        total.enough.store(true, Relaxed);
                    }
                }
                Err(error) => {
                    *total.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
                    total.enough.store(true, Relaxed);
                }
            }
        }
    }

    /// Adds a chunk's result to the total. Returns whether to continue.
    fn add<W: Write>(&mut self, found: ChunkResult, total: &mut Total<W>) -> io::Result<bool> {
        let mut shown = match found {
            ChunkResult::Failed(error) => return Err(error),
            ChunkResult::Alone => {
                total.alone = true;
                return Ok(false);
            }
            ChunkResult::Lines(shown) => shown,
        };
        let left = self.chunks.plan.low.max_count.map(|m| m.saturating_sub(total.matched));
        let last = left.is_some_and(|l| shown.matched >= l);
        if let Some(left) = left.filter(|_| last) {
            let mut buffer = PageBuffer::default();
            if let Some(window) = self.chunks.load(shown.number, &mut buffer)? {
                shown = self.shown(shown.number, self.chunks.text(&window, &buffer), &window, Some(left))?;
            }
        }
        let go_on = !last && !shown.cut;
        total.add(shown, last)?;
        Ok(go_on)
    }

    /// Searches one chunk for printing.
    fn one(&mut self, part: u64) -> ChunkResult {
        let mut buffer = std::mem::take(&mut self.buffer);
        let found = match self.chunks.load(part, &mut buffer) {
            Ok(Some(window)) => {
                let text = self.chunks.text(&window, &buffer);
                match self.chunks.wanted {
                    OutputKind::Json => self.messages(text, &window),
                    _ => self.shown(part, text, &window, None),
                }
            }
            Ok(None) => return ChunkResult::Alone,
            Err(error) => Err(error),
        };
        self.keep(buffer);
        match found {
            // With context, the effect of a NUL byte depends on the surrounding lines.
            Ok(shown) if shown.cut && self.chunks.around != (0, 0) => ChunkResult::Alone,
            Ok(shown) => ChunkResult::Lines(shown),
            Err(error) => ChunkResult::Failed(error),
        }
    }

    /// Counts the matches in one chunk. Returns `None` if it needs a whole-file search.
    fn counted(&mut self, part: u64) -> io::Result<Option<u64>> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let Some(window) = self.chunks.load(part, &mut buffer)? else {
            return Ok(None);
        };
        let count = self.count_in(self.chunks.text(&window, &buffer));
        self.keep(buffer);
        count.map(Some)
    }

    fn keep(&mut self, buffer: PageBuffer) {
        if buffer.len() <= MAX_RETAINED_BUFFER {
            self.buffer = buffer;
        }
    }

    /// Prints at most `limit` matching lines of a chunk.
    fn shown(&mut self, number: u64, text: &[u8], window: &Window, limit: Option<u64>) -> io::Result<ChunkOutput> {
        let plan = self.chunks.plan;
        let Printer::Lines(printer) = &mut self.printer else {
            return Ok(ChunkOutput::default());
        };
        printer.get_mut().begin(window.at);
        let mut limited;
        let searcher = match limit {
            None => &mut self.searcher,
            Some(_) => {
                limited = self.chunks.searcher(limit, BinaryDetection::none());
                &mut limited
            }
        };
        let nul = match plan.binary.named == BinaryDetection::none() {
            true => Nul::Byte,
            false => Nul::Ends,
        };
        let mut sink = ChunkSink::new(printer.sink_with_path(&self.matcher, self.chunks.path), window, nul);
        searcher.search_slice(&self.matcher, text, &mut sink)?;
        let (matched, seen) = (sink.to.match_count(), sink.seen);
        let mut out = printer.get_mut().take();
        if let Some((_, line)) = seen.nul.clone().filter(|_| self.chunks.around == (0, 0)) {
            out.push(&self.binary_message(&text[line.clone()], window.at + line.start as u64)?);
        }
        Ok(ChunkOutput {
            number,
            text: out,
            any: seen.any,
            joined: seen.joined,
            matched,
            lines: self.lines(text, window, seen.last),
            before: window.before,
            size: window.own.len() as u64,
            cut: seen.nul.is_some(),
            ..ChunkOutput::default()
        })
    }

    /// Prints a chunk's JSON messages.
    fn messages(&mut self, text: &[u8], window: &Window) -> io::Result<ChunkOutput> {
        let Printer::Json(printer) = &mut self.printer else {
            return Ok(ChunkOutput::default());
        };
        let nul = match self.chunks.plan.binary.named == BinaryDetection::none() {
            true => Nul::Byte,
            false => Nul::Record,
        };
        let mut sink = ChunkSink::new(printer.sink_with_path(&self.matcher, self.chunks.path), window, nul);
        self.searcher.search_slice(&self.matcher, text, &mut sink)?;
        let (stats, seen) = (sink.to.stats().clone(), sink.seen);
        let printed = std::mem::take(printer.get_mut());
        let (begin, rest) = json::split(&printed);
        Ok(ChunkOutput {
            text: json::renumbered(rest, window.at),
            any: seen.any,
            joined: seen.joined,
            matched: stats.matched_lines(),
            matches: stats.matches(),
            lines: self.lines(text, window, seen.last),
            before: window.before,
            size: window.own.len() as u64,
            nul: seen.nul.map(|(place, _)| window.at + place as u64),
            begin: begin.to_vec(),
            ..ChunkOutput::default()
        })
    }

    /// How many lines the chunk has, if they are numbered. The searcher has counted them up to the last one that is
    /// shown.
    fn lines(&self, text: &[u8], window: &Window, last: Option<(u64, usize)>) -> u64 {
        if !self.chunks.plan.line_number {
            return 0;
        }
        let (lines, from) = match last {
            Some((number, place)) => (number.saturating_sub(1 + window.before), place),
            None => (0, window.own.start),
        };
        let end = self.chunks.plan.line_terminator().as_byte();
        lines + memchr::memchr_iter(end, &text[from..window.own.end]).count() as u64
    }

    /// Returns the message that replaces a line with a NUL byte.
    fn binary_message(&self, line: &[u8], at: u64) -> io::Result<Vec<u8>> {
        let plan = self.chunks.plan;
        let mut printer = plan.standard().build(plan.buffers().buffer());
        let mut searcher = self.chunks.searcher(None, plan.binary.named.clone());
        let sink = printer.sink_with_path(&self.matcher, self.chunks.path);
        searcher.search_slice(&self.matcher, line, sink)?;
        let mut message = printer.into_inner().into_inner();
        // The message ends with an offset relative to the line, which must become a file offset.
        let place = line.find_byte(0).unwrap_or(0) as u64;
        if let Some(rest) = message.strip_suffix(format!("{place})\n").as_bytes()) {
            let length = rest.len();
            message.truncate(length);
            message.extend_from_slice(format!("{})\n", at + place).as_bytes());
        }
        Ok(message)
    }

    fn count_in(&mut self, text: &[u8]) -> io::Result<u64> {
        if self.chunks.wanted != OutputKind::CountMatches {
            let mut sink = Counter {
                count: 0,
                one: self.chunks.wanted == OutputKind::Any,
            };
            self.searcher.search_slice(&self.matcher, text, &mut sink)?;
            return Ok(sink.count);
        }
        let mut builder = grep_printer::SummaryBuilder::new();
        builder.kind(SummaryKind::CountMatches).path(false).exclude_zero(false);
        let mut printer = builder.build(NoColor::new(Vec::new()));
        let mut sink = printer.sink_with_path(&self.matcher, self.chunks.path);
        self.searcher.search_slice(&self.matcher, text, &mut sink)?;
        let digits = printer.into_inner().into_inner();
        let digits = digits.iter().filter(|d| d.is_ascii_digit());
        Ok(digits.fold(0, |n, d| n * 10 + u64::from(d - b'0')))
    }
}
