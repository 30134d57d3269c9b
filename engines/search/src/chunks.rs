//! Searches one large file in parallel chunks.
//!
//! The file is divided into fixed-size parts, and a chunk is the lines that start in one part. Each chunk is searched
//! like a separate file and the output is emitted in order. This equals a whole-file search as long as lines are
//! independent, so multiline searches use one thread. For context, a chunk is searched with its surrounding lines but
//! prints only its own.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use bstr::ByteSlice;
use grep_matcher::Matcher;
use grep_printer::{ColorSpecs, Stats};
use grep_searcher::{BinaryDetection, Searcher};
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};
use termcolor::WriteColor;

use self::total::Total;
use self::worker::{ChunkWorker, Count};
use crate::engine::Engine;
use crate::flags::low::{Context, Encoding, EngineChoice, OutputMode};
use crate::haystack::Haystack;
use crate::map::MappedFile;
use crate::marked::marks;
use crate::ordered::OrderedQueue;
use crate::plan::Plan;
use crate::worker::{Outcome, Worker};

mod json;
mod load;
mod sink;
mod total;
mod worker;

/// Smaller files are searched by one thread.
const MIN_FILE_BYTES: u64 = 8 << 20;

/// The size of a part, in bytes: small enough to stay in the processor's cache between searching it and counting its
/// lines.
const PART: u64 = 512 << 10;

/// The range of one page table. Faults within one contend for its lock, so large files use parts of this size.
const TABLE: u64 = 2 << 20;

/// Parts of a very large file grow so that there are at most this many.
const MAX_PARTS: u64 = 1 << 16;

/// Memory limit for finished results that are waiting to be written, excluding parts in progress.
const MAX_HELD_BYTES: usize = 32 << 20;

/// The number of leading bytes checked for binary data.
const HEAD: usize = 64 << 10;

/// With more lines of context than this on one side, a file is searched by one thread.
const MAX_CONTEXT_LINES: usize = 1 << 10;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum OutputKind {
    Lines,
    Json,
    Count,
    CountMatches,
    /// Whether there is any.
    Any,
}

pub(crate) struct ChunkedSearch<'a> {
    plan: &'a Plan,
    show: OutputMode,
    wanted: OutputKind,
    path: &'a Path,
    file: File,
    /// The whole file. Without a map, each chunk is read into a buffer.
    map: Option<MappedFile>,
    size: u64,
    part: u64,
    /// The number of extra lines searched before and after a chunk.
    around: (usize, usize),
    /// The colours that mark numbers in the output.
    marked: ColorSpecs,
}

#[derive(Debug)]
pub(crate) enum ChunkedOutcome {
    /// The search completed.
    All(Outcome),
    /// The rest needs a whole-file search. This many bytes of output are already written.
    Begun(u64),
}

impl<'a> ChunkedSearch<'a> {
    /// Prepares a chunked search, if the file is large enough and the output would be identical.
    pub(crate) fn of<W: WriteColor>(
        plan: &'a Plan,
        show: OutputMode,
        haystack: &'a Haystack,
        worker: &Worker<W>,
    ) -> Option<Self> {
        let path = haystack.path();
        let one = plan.file_threads > 1 && plan.whole_files && haystack.is_named() && !haystack.is_stdin();
        if !one || !worker.reads_itself(path) {
            return None;
        }
        let file = File::open(path).ok()?;
        let data = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
        let least = if data.len() >= 16 * TABLE * plan.file_threads as u64 {
            TABLE
        } else {
            PART
        };
        let chunks = Self::new(plan, show, path, file, data.len(), least.max(data.len() / MAX_PARTS))?;
        (chunks.size >= MIN_FILE_BYTES).then(|| chunks.mapped())
    }

    /// Maps the file if the system allows: copying it costs about as much as searching it for a literal.
    fn mapped(mut self) -> Self {
        self.map = usize::try_from(self.size)
            .ok()
            .and_then(|size| MappedFile::new(&self.file, size));
        self
    }

    fn new(plan: &'a Plan, show: OutputMode, path: &'a Path, file: File, size: u64, part: u64) -> Option<Self> {
        let low = &plan.low;
        let wanted = match show {
            OutputMode::Json if low.quiet => return None,
            OutputMode::Json => OutputKind::Json,
            _ if low.quiet => OutputKind::Any,
            OutputMode::Lines => OutputKind::Lines,
            OutputMode::Count => OutputKind::Count,
            OutputMode::CountMatches => OutputKind::CountMatches,
            OutputMode::Paths | OutputMode::PathsWithout => OutputKind::Any,
        };
        let shows = matches!(wanted, OutputKind::Lines | OutputKind::Json);
        let around = match low.context.lines() {
            (0, 0) => (0, 0),
            _ if !shows => (0, 0),
            // One extra line shows whether there is a gap before the chunk.
            (before, after) if before.max(after) <= MAX_CONTEXT_LINES => (after + 1, before),
            _ => return None,
        };
        let lines_alone = !low.multiline && !low.crlf && !low.stop_on_nonmatch && low.context != Context::Everything;
        let told_apart = wanted != OutputKind::Lines
            || !((plan.heading && plan.with_filename) || plan.links || (plan.column && low.byte_offset));
        let limited = low.max_count.is_some()
            && (around != (0, 0) || matches!(wanted, OutputKind::CountMatches | OutputKind::Json));
        let each_match = match wanted {
            OutputKind::Lines => sees_matches(plan),
            wanted => matches!(wanted, OutputKind::CountMatches | OutputKind::Json),
        };
        let looks_back =
            low.null_data || low.engine != EngineChoice::Default || plan.patterns.iter().any(|p| has_anchor(p));
        let decoded = matches!(low.encoding, Encoding::Named(_));
        let counted = plan.stats && wanted != OutputKind::Json;
        if !lines_alone || !told_apart || limited || (each_match && looks_back) || decoded || counted {
            return None;
        }
        let mut head = vec![0; HEAD];
        let read = qd_os::input::fill_at(&file, &mut head, 0).ok()?;
        let head = &head[..read];
        let marked_as = |mark: &[u8]| matches!(low.encoding, Encoding::Auto) && head.starts_with(mark);
        if marked_as(b"\xEF\xBB\xBF") || marked_as(b"\xFF\xFE") || marked_as(b"\xFE\xFF") {
            return None;
        }
        if plan.binary.named != BinaryDetection::none() && head.find_byte(0).is_some() {
            return None;
        }
        Some(ChunkedSearch {
            marked: marks(&plan.color_list)?,
            plan,
            show,
            wanted,
            path,
            file,
            map: None,
            size,
            part,
            around,
        })
    }

    pub(crate) fn search(&self, engine: &Engine, out: &mut (impl Write + Send)) -> io::Result<ChunkedOutcome> {
        match engine {
            Engine::Regex(matcher) => self.all(matcher, out),
            Engine::Pcre2(matcher) => self.all(matcher, out),
        }
    }

    fn all<M: Matcher + Clone + Send>(&self, matcher: &M, out: &mut (impl Write + Send)) -> io::Result<ChunkedOutcome> {
        let parts = self.size.div_ceil(self.part);
        let file_threads = self.plan.file_threads.min(usize::try_from(parts).unwrap_or(usize::MAX));
        log::trace!(
            "{}: searching {parts} parts on {file_threads} threads",
            self.path.display()
        );
        let mut out = io::BufWriter::with_capacity(1 << 16, out);
        let searched = match self.wanted {
            OutputKind::Lines | OutputKind::Json => self.show(matcher, parts, file_threads, &mut out),
            _ => self.count(matcher, parts, file_threads, &mut out),
        };
        if let Some(map) = &self.map {
            let next = &std::sync::atomic::AtomicUsize::new(0);
            on_all(file_threads, || {
                move || map.release(next.fetch_add(1, Relaxed), file_threads.max(1))
            });
        }
        let searched = self.map.as_ref().map_or(Ok(()), MappedFile::intact).and(searched);
        match out.flush() {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => searched.and(Err(error)),
            _ => searched,
        }
    }

    /// Searches and prints lines or JSON messages.
    fn show<M: Matcher + Clone + Send>(
        &self,
        matcher: &M,
        parts: u64,
        file_threads: usize,
        out: &mut (impl Write + Send),
    ) -> io::Result<ChunkedOutcome> {
        let started = Instant::now();
        let total = Mutex::new(Total::new(out, self.gap(), self.plan.flushes_immediately()));
        // A part is only a number, so all can be queued at once.
        let queue = OrderedQueue::full(0..parts, MAX_HELD_BYTES);
        on_all(file_threads, || {
            let (worker, queue, total) = (ChunkWorker::new(self, matcher.clone()), &queue, &total);
            move || worker.show(queue, total)
        });
        let mut total = total.into_inner().unwrap_or_else(PoisonError::into_inner);
        match total.failure {
            Some(error) if error.kind() != ErrorKind::BrokenPipe => return Err(error),
            // The reader closed the pipe.
            Some(_) => total.alone = false,
            None => {}
        }
        if total.alone {
            return Ok(ChunkedOutcome::Begun(total.out.count));
        }
        let stats = (self.wanted == OutputKind::Json).then(|| {
            let mut stats = Stats::new();
            stats.add_elapsed(started.elapsed());
            stats.add_searches(1);
            stats.add_searches_with_match(u64::from(total.matched > 0));
            stats.add_bytes_searched(total.nul.unwrap_or(total.size));
            stats.add_bytes_printed(total.out.count);
            stats.add_matched_lines(total.matched);
            stats.add_matches(total.matches);
            stats
        });
        if let Some(stats) = stats.as_ref().filter(|_| total.any) {
            let ended = json::end(&total.begin, total.nul, stats, &mut total.out);
            ended.or_else(|e| {
                if e.kind() == ErrorKind::BrokenPipe {
                    Ok(())
                } else {
                    Err(e)
                }
            })?;
        }
        Ok(ChunkedOutcome::All(Outcome {
            matched: total.matched > 0,
            stats,
        }))
    }

    fn count<M: Matcher + Clone + Send>(
        &self,
        matcher: &M,
        parts: u64,
        file_threads: usize,
        out: &mut impl Write,
    ) -> io::Result<ChunkedOutcome> {
        let total = Count::default();
        on_all(file_threads, || {
            let (worker, total) = (ChunkWorker::new(self, matcher.clone()), &total);
            move || worker.count(parts, total)
        });
        if let Some(error) = total.failure.into_inner().unwrap_or_else(PoisonError::into_inner) {
            return Err(error);
        }
        if total.alone.load(Relaxed) {
            return Ok(ChunkedOutcome::Begun(0));
        }
        let count = total.count.load(Relaxed).min(self.most());
        self.conclude(count, out)?;
        Ok(ChunkedOutcome::All(Outcome {
            matched: (count > 0) != (self.show == OutputMode::PathsWithout),
            stats: None,
        }))
    }

    /// Returns the count at which to stop.
    fn most(&self) -> u64 {
        match self.wanted {
            OutputKind::Any => 1,
            _ => self.plan.low.max_count.unwrap_or(u64::MAX),
        }
    }

    /// Returns the context separator.
    fn gap(&self) -> Vec<u8> {
        let separator = self.plan.low.context_separator.0.as_ref();
        let line = |text: &Vec<u8>| [text.as_slice(), self.plan.line_terminator().as_bytes()].concat();
        let gaps = self.wanted == OutputKind::Lines && self.around != (0, 0);
        separator.filter(|_| gaps).map(line).unwrap_or_default()
    }

    /// Writes the count or the path, which are known only at the end.
    fn conclude(&self, count: u64, out: &mut impl Write) -> io::Result<()> {
        let low = &self.plan.low;
        let end = self.plan.line_terminator();
        let mut text = self.plan.buffers().buffer();
        match self.show {
            _ if low.quiet => {}
            OutputMode::Count | OutputMode::CountMatches if count > 0 || low.include_zero => {
                if self.plan.with_filename {
                    let mut printer = self.plan.path_printer();
                    printer.terminator(if low.null { 0 } else { b':' });
                    printer.build(&mut text).write(self.path)?;
                }
                write!(text, "{count}")?;
                text.write_all(end.as_bytes())?;
            }
            OutputMode::Paths | OutputMode::PathsWithout if (count > 0) == (self.show == OutputMode::Paths) => {
                let mut printer = self.plan.path_printer();
                printer.terminator(if low.null { 0 } else { end.as_byte() });
                printer.build(&mut text).write(self.path)?;
            }
            _ => {}
        }
        out.write_all(text.as_slice())
    }
}

impl ChunkedSearch<'_> {
    fn searcher(&self, limit: Option<u64>, binary: BinaryDetection) -> Searcher {
        let mut builder = self.plan.searcher_builder();
        // A byte order mark at the start of a chunk is really in the middle of the file.
        builder.bom_sniffing(false).binary_detection(binary).max_matches(limit);
        if self.around == (0, 0) {
            builder.before_context(0).after_context(0);
        }
        builder.build()
    }
}

/// Runs the work on `file_threads` threads, including this one.
fn on_all<F: FnOnce() + Send>(file_threads: usize, mut work: impl FnMut() -> F) {
    std::thread::scope(|scope| {
        let here = sched_getcpu();
        for _ in 1..file_threads {
            let work = work();
            scope.spawn(move || {
                leave_processor(here);
                work();
            });
        }
        std::thread::yield_now();
        work()();
    });
}

/// Moves this thread off a CPU without pinning it. A new thread may otherwise wait behind its parent until the next
/// scheduler tick, which is a quarter of the time needed to search 300 MB.
fn leave_processor(cpu: usize) {
    if sched_getcpu() == cpu
        && cpu < CpuSet::MAX_CPU
        && let Ok(allowed) = sched_getaffinity(None)
    {
        let mut others = allowed;
        others.unset(cpu);
        let _ = sched_setaffinity(None, &others).and_then(|()| sched_setaffinity(None, &allowed));
    }
}

/// Whether the printer looks for each match in a line. It then lets the engine see the text before the line.
fn sees_matches(plan: &Plan) -> bool {
    let low = &plan.low;
    let colored = plan.color != termcolor::ColorChoice::Never && !plan.colors.matched().is_none();
    colored || plan.column || low.replace.is_some() || low.vimgrep || low.only_matching
}

/// Returns whether the pattern may anchor to the start of the text rather than of a line.
fn has_anchor(pattern: &str) -> bool {
    let flags = pattern.split("(?").skip(1).filter_map(|p| p.split([':', ')']).next());
    pattern.contains("\\A")
        || flags
            .filter_map(|f| f.split_once('-'))
            .any(|(_, off)| off.contains('m'))
}

#[cfg(test)]
mod tests;
