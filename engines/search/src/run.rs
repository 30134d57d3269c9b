//! Runs a command line: the walk, the threads, the summary and the exit code.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use grep_printer::Stats;
use ignore::{WalkBuilder, WalkState};
use qd_redact::Redactor;
use termcolor::{Buffer, BufferWriter, WriteColor};

use crate::chunks::{ChunkedOutcome, ChunkedSearch};
use crate::error::Error;
use crate::flags;
use crate::flags::low::{Mode, OutputMode, Sort, SortBy};
use crate::generate;
use crate::haystack::Haystack;
use crate::list::List;
use crate::narrow::{self, CandidateSet};
use crate::ordered::OrderedQueue;
use crate::plan::Plan;
use crate::report::{Message, Report};
use crate::sorted_writer::{Results, SortedWriter};
use crate::sorting::sorted;
use crate::spool::Spool;
use crate::summary;
use crate::tiny::is_tiny;
use crate::worker::{Outcome, Worker};

const EXIT_MATCH: u8 = 0;
const EXIT_NO_MATCH: u8 = 1;
pub(crate) const EXIT_ERROR: u8 = 2;

const MAX_BATCH: usize = 128;

/// Bytes of finished sorted output that may wait before workers pause.
const MAX_HELD_BYTES: usize = 32 << 20;

/// Bytes buffered per batch. Beyond this, the batch waits for its turn and writes directly.
const MAX_SPOOLED_BYTES: usize = 8 << 20;

/// Batches in flight per thread in a sorted search.
const BATCHES_AHEAD: usize = 16;

/// Runs a command line and returns its exit code.
pub(crate) fn command_line(arguments: Vec<OsString>, redactor: Option<Redactor>, report: &Report) -> Result<u8, Error> {
    let low = flags::read(arguments, report)?;
    if let Some(special) = low.special {
        let (text, code) = generate::special(special, report.name());
        return write_text(&text, code);
    }
    let mut plan = Plan::new(low)?;
    if let Some(redactor) = redactor {
        plan.redact_with(redactor)?;
    }
    // Only after the other arguments have been validated.
    if let Mode::Generate(kind) = plan.low.mode {
        return write_text(&generate::file(kind, report.name()), EXIT_MATCH);
    }
    let run = Run {
        narrowed: CandidateSet::new(&plan, report),
        plan,
        report,
        started: Instant::now(),
    };
    run.all()
}

fn write_text(text: &str, code: u8) -> Result<u8, Error> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.trim_end().as_bytes())?;
    stdout.write_all(b"\n")?;
    stdout.flush()?;
    Ok(code)
}

struct Run<'a> {
    plan: Plan,
    /// The candidates from an index, if one is usable.
    narrowed: Option<CandidateSet>,
    report: &'a Report,
    started: Instant,
}

/// Results shared by the threads of one search.
#[derive(Default)]
struct Tally {
    matched: AtomicBool,
    searched: AtomicBool,
    stats: Mutex<Stats>,
}

impl Tally {
    fn add(&self, stats: Option<&Stats>) {
        if let Some(stats) = stats {
            *self.stats.lock().unwrap_or_else(PoisonError::into_inner) += stats;
        }
    }
}

enum Item {
    Haystack(Haystack),
    Message(Message),
}

/// A writer that skips output that was already printed.
struct SkipWriter<W> {
    out: W,
    /// The number of bytes left to skip.
    printed: u64,
}

impl<W: Write> Write for SkipWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.printed == 0 {
            return self.out.write(bytes);
        }
        let less = bytes.len().min(usize::try_from(self.printed).unwrap_or(usize::MAX));
        self.printed -= less as u64;
        Ok(less)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Run<'_> {
    fn all(&self) -> Result<u8, Error> {
        let plan = &self.plan;
        let matched = match plan.low.mode {
            Mode::Types => return self.types(),
            Mode::Search(_) if !plan.can_match() => false,
            Mode::Search(show) if plan.threads == 1 => self.one_by_one(show)?,
            // The first match ends the search, and later files must not produce messages.
            Mode::Search(show) if plan.low.sort.is_some() && plan.stops_at_match() => self.one_by_one(show)?,
            Mode::Search(show) if plan.low.sort.is_some() => self.in_order(show)?,
            Mode::Search(show) => self.as_found(show)?,
            _ if plan.threads == 1 || plan.low.sort.is_some() => self.list_one_by_one()?,
            _ => self.list_as_found()?,
        };
        let errored = self.report.errored();
        Ok(match matched {
            true if plan.low.quiet || !errored => EXIT_MATCH,
            _ if errored => EXIT_ERROR,
            _ => EXIT_NO_MATCH,
        })
    }

    /// Returns the haystacks in search order. Walk errors go to `report`.
    fn haystacks<'a>(&'a self, report: &'a Report) -> Box<dyn Iterator<Item = Haystack> + 'a> {
        let strip = self.plan.paths.implicit;
        let found: Box<dyn Iterator<Item = Haystack> + 'a> = match &self.narrowed {
            Some(narrowed) => Box::new(narrowed.haystacks(&self.plan, report)),
            None => {
                let walk = self.plan.walk(report).build();
                Box::new(walk.filter_map(move |result| Haystack::found(result, strip, report)))
            }
        };
        match self.plan.low.sort {
            None
            | Some(Sort {
                by: SortBy::Path,
                reverse: false,
            }) => found,
            Some(sort) => Box::new(sorted(found.collect(), sort).into_iter()),
        }
    }

    /// Searches on this thread, straight to standard output.
    fn one_by_one(&self, show: OutputMode) -> Result<bool, Error> {
        let plan = &self.plan;
        let mut worker = Worker::new(plan, show, plan.stdout(), true)?;
        let (mut matched, mut searched) = (false, false);
        let mut stats = Stats::new();
        for haystack in self.haystacks(self.report) {
            searched = true;
            let outcome = match ChunkedSearch::of(plan, show, &haystack, &worker) {
                Some(chunks) => match chunks.search(worker.engine(), &mut io::stdout()) {
                    Ok(ChunkedOutcome::All(outcome)) => Ok(outcome),
                    Ok(ChunkedOutcome::Begun(printed)) => self.rest(show, &haystack, printed)?,
                    Err(error) => Err(error),
                },
                None => worker.search(&haystack),
            };
            match outcome {
                Ok(outcome) => {
                    matched |= outcome.matched;
                    if let Some(more) = &outcome.stats {
                        stats += more;
                    }
                }
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                Err(error) => self
                    .report
                    .error(format_args!("{}: {error}", haystack.path().display())),
            }
            if matched && plan.stops_at_match() {
                break;
            }
        }
        self.warn_if_nothing_searched(searched);
        self.summarize(show, &stats, worker.output());
        Ok(matched)
    }

    /// Searches a whole haystack, skipping the first `printed` bytes of output.
    fn rest(&self, show: OutputMode, haystack: &Haystack, printed: u64) -> Result<io::Result<Outcome>, Error> {
        let out = SkipWriter {
            out: io::BufWriter::new(io::stdout()),
            printed,
        };
        let colored = self.plan.buffers().buffer().supports_color();
        let out: Box<dyn WriteColor> = match colored {
            true => Box::new(termcolor::Ansi::new(out)),
            false => Box::new(termcolor::NoColor::new(out)),
        };
        let mut worker = Worker::new(&self.plan, show, out, true)?;
        let outcome = worker.search(haystack);
        let flushed = worker.output().flush();
        Ok(outcome.and_then(|outcome| flushed.map(|()| outcome)))
    }

    fn parallel_walk(&self) -> WalkBuilder {
        let mut walk = self.plan.walk(self.report);
        if is_tiny(&self.plan.paths.all, &self.plan.low) {
            walk.threads(1);
        }
        walk
    }

    /// Searches on many threads and prints each file's results as they come.
    fn as_found(&self, show: OutputMode) -> Result<bool, Error> {
        let plan = &self.plan;
        let (writer, tally) = (plan.buffers(), Tally::default());
        let mut first = Worker::new(plan, show, writer.buffer(), false)?;
        let walk = match &self.narrowed {
            None => Some(self.parallel_walk()),
            Some(narrowed) => {
                let more = narrowed.each(plan, self.report, || {
                    let (mut worker, tally, writer) = (first.clone(), &tally, &writer);
                    move |haystack: &Haystack| self.found(haystack, &mut worker, tally, writer)
                });
                narrowed.walk(plan).filter(|_| more)
            }
        };
        let threads = walk.map(|walk| walk.build_parallel());
        threads.into_iter().for_each(|threads| {
            threads.run(|| {
                let (mut worker, tally, writer) = (first.clone(), &tally, &writer);
                Box::new(move |result| {
                    let Some(haystack) = Haystack::found(result, plan.paths.implicit, self.report) else {
                        return WalkState::Continue;
                    };
                    if self.found(&haystack, &mut worker, tally, writer) {
                        WalkState::Continue
                    } else {
                        WalkState::Quit
                    }
                })
            })
        });
        self.warn_if_nothing_searched(tally.searched.load(Relaxed));
        let stats = tally.stats.into_inner().unwrap_or_else(PoisonError::into_inner);
        first.output().clear();
        self.summarize(show, &stats, first.output());
        let _ = writer.print(first.output());
        Ok(tally.matched.load(Relaxed))
    }

    /// Searches one haystack and prints its results. Returns whether to continue.
    fn found(&self, haystack: &Haystack, worker: &mut Worker<Buffer>, tally: &Tally, writer: &BufferWriter) -> bool {
        worker.output().clear();
        if self.search_for(haystack, worker, tally, self.report).is_none() {
            return true;
        }
        if let Err(error) = writer.print(worker.output()) {
            if error.kind() == ErrorKind::BrokenPipe {
                return false;
            }
            self.report
                .error(format_args!("{}: {error}", haystack.path().display()));
        }
        !(self.plan.stops_at_match() && tally.matched.load(Relaxed))
    }

    /// Searches one haystack into the worker's buffer. Returns whether it matched, or `None` after an error.
    fn search_for<W: WriteColor>(
        &self,
        haystack: &Haystack,
        worker: &mut Worker<W>,
        tally: &Tally,
        report: &Report,
    ) -> Option<bool> {
        tally.searched.store(true, Relaxed);
        match worker.search(haystack) {
            Ok(outcome) => {
                if outcome.matched {
                    tally.matched.store(true, Relaxed);
                }
                tally.add(outcome.stats.as_ref());
                Some(outcome.matched)
            }
            Err(error) => {
                report.error(format_args!("{}: {error}", haystack.path().display()));
                None
            }
        }
    }

    /// Searches on many threads and prints in the order of the haystacks.
    fn in_order(&self, show: OutputMode) -> Result<bool, Error> {
        let plan = &self.plan;
        let (buffers, tally) = (plan.buffers(), Tally::default());
        let queue: OrderedQueue<Vec<Item>, Results> = OrderedQueue::new(BATCHES_AHEAD * plan.threads, MAX_HELD_BYTES);
        let writer = Mutex::new(SortedWriter::new(plan, io::stdout()));
        let write = |results| {
            let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
            writer.write(results, self.report).inspect_err(|error| {
                if error.kind() != ErrorKind::BrokenPipe {
                    self.report.error(error);
                }
                queue.stop();
            })
        };
        let pass = |number, results| match queue.wait_for_turn(number) {
            true => write(results),
            false => Err(ErrorKind::BrokenPipe.into()),
        };
        let mut first = Worker::new(plan, show, Spool::new(buffers.buffer(), MAX_SPOOLED_BYTES, &pass), true)?;
        first.separate_all()?;
        std::thread::scope(|scope| {
            for _ in 0..plan.threads {
                let mut worker = first.clone();
                let (queue, tally, write) = (&queue, &tally, &write);
                scope.spawn(move || {
                    let held = self.report.holding();
                    while let Some((number, batch)) = queue.take() {
                        worker.output().begin(number);
                        self.batch(batch, &mut worker, tally, &held);
                        let results = worker.output().take();
                        // `write` has already reported any error.
                        queue.finish(number, results.size(), results, |results| drop(write(results)));
                    }
                });
            }
            self.enqueue_all(&queue);
        });
        drop(first);
        self.warn_if_nothing_searched(tally.searched.load(Relaxed));
        let stats = tally.stats.into_inner().unwrap_or_else(PoisonError::into_inner);
        let writer = writer.into_inner().unwrap_or_else(PoisonError::into_inner);
        let mut last = buffers.buffer();
        self.summarize(show, &summary::less_printed(&stats, writer.left_out), &mut last);
        let matched = writer.matched;
        let _ = writer.end(last.as_slice());
        Ok(matched)
    }

    /// Queues all haystacks and walk errors in order. Batches start at one item, for fast first results, and then grow.
    fn enqueue_all(&self, queue: &OrderedQueue<Vec<Item>, Results>) {
        let held = self.report.holding();
        let mut haystacks = self.haystacks(&held);
        let (mut size, mut batch) = (1, Vec::new());
        loop {
            let haystack = haystacks.next();
            let ended = haystack.is_none();
            batch.extend(held.take().into_iter().map(Item::Message));
            batch.extend(haystack.map(Item::Haystack));
            if batch.len() >= size || (ended && !batch.is_empty()) {
                size = (size + 1).min(MAX_BATCH);
                if !queue.put(std::mem::replace(&mut batch, Vec::with_capacity(size))) {
                    break;
                }
            }
            if ended {
                break;
            }
        }
        queue.close();
    }

    /// Searches a batch. `held` buffers its messages, which are emitted with the results.
    fn batch(&self, batch: Vec<Item>, worker: &mut Worker<Spool<'_>>, tally: &Tally, held: &Report) {
        for item in batch {
            let (matched, messages) = match item {
                Item::Message(message) => (false, vec![message]),
                Item::Haystack(haystack) => {
                    let matched = self.search_for(&haystack, worker, tally, held);
                    (matched == Some(true), held.take())
                }
            };
            if worker.output().is_closed() {
                return;
            }
            worker.output().end(matched, messages);
        }
    }

    fn list_one_by_one(&self) -> Result<bool, Error> {
        let mut printer = self.plan.path_printer().build(self.plan.stdout());
        let mut any = false;
        for haystack in self.haystacks(self.report) {
            any = true;
            if self.plan.stops_at_match() {
                break;
            }
            match printer.write(haystack.path()) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                result => result?,
            }
        }
        Ok(any)
    }

    /// Lists files as many threads come across them.
    fn list_as_found(&self) -> Result<bool, Error> {
        let plan = &self.plan;
        let writer = plan.buffers();
        let any = AtomicBool::new(false);
        let failure = Mutex::new(None);
        self.parallel_walk().build_parallel().run(|| {
            let (any, failure) = (&any, &failure);
            let mut list = List::new(plan, &writer, failure);
            Box::new(move |result| {
                let Some(haystack) = Haystack::found(result, plan.paths.implicit, self.report) else {
                    return WalkState::Continue;
                };
                any.store(true, Relaxed);
                if plan.stops_at_match() || !list.add(&haystack) {
                    WalkState::Quit
                } else {
                    WalkState::Continue
                }
            })
        });
        match failure.into_inner().unwrap_or_else(PoisonError::into_inner) {
            Some(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            _ => Ok(any.load(Relaxed)),
        }
    }

    fn types(&self) -> Result<u8, Error> {
        let mut stdout = self.plan.stdout();
        let definitions = self.plan.types.definitions();
        for definition in definitions {
            writeln!(stdout, "{}: {}", definition.name(), definition.globs().join(", "))?;
        }
        stdout.flush()?;
        Ok(if definitions.is_empty() {
            EXIT_NO_MATCH
        } else {
            EXIT_MATCH
        })
    }

    fn warn_if_nothing_searched(&self, searched: bool) {
        // Files that the index ruled out count as searched.
        let any = || self.narrowed.is_some() && narrow::finds_any(&self.plan);
        if self.plan.paths.implicit && !searched && !any() {
            self.report.error(
                "No files were searched, which means ripgrep probably applied a filter you didn't expect.\n\
                 Running with --debug will show why files are being skipped.",
            );
        }
    }

    /// Writes the statistics if requested, ignoring write errors.
    fn summarize(&self, show: OutputMode, stats: &Stats, to: &mut dyn Write) {
        if self.plan.stats {
            let _ = summary::write(show, stats, self.started.elapsed(), to);
        }
    }
}
