//! One thread's matcher, searcher and printer, and the choice of how to read each file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use grep_cli::{CommandReaderBuilder, DecompressionReaderBuilder};
use grep_matcher::Matcher;
use grep_printer::{JSON, Standard, Stats, Summary};
use grep_searcher::Searcher;
use ignore::overrides::Override;
use qd_core::PageBuffer;
use termcolor::WriteColor;

use crate::engine::Engine;
use crate::error::Error;
use crate::flags::low::OutputMode;
use crate::haystack::Haystack;
use crate::map::MappedFile;
use crate::plan::{BinaryFiles, Plan};
use crate::redaction::RedactingReader;
use crate::spool::Spool;

/// Files of this size and larger are mapped when they are searched whole.
const MIN_MAP_BYTES: u64 = 256 << 10;

/// Larger files that cannot be mapped are streamed, to bound memory.
const MAX_WHOLE_FILE_BYTES: u64 = 1 << 30;

/// A buffer that grew beyond this size for one file is freed afterwards.
const MAX_RETAINED_BUFFER: usize = 64 << 20;

#[derive(Clone, Debug)]
pub(crate) enum Printer<W> {
    Standard(Standard<W>),
    Summary(Summary<W>),
    Json(JSON<W>),
}

impl<W: WriteColor> Printer<W> {
    pub(crate) fn output(&mut self) -> &mut W {
        match self {
            Printer::Standard(p) => p.get_mut(),
            Printer::Summary(p) => p.get_mut(),
            Printer::Json(p) => p.get_mut(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) matched: bool,
    pub(crate) stats: Option<Stats>,
}

enum Source<'a> {
    File(File),
    Bytes(&'a [u8]),
    Reader(&'a mut dyn Read),
}

/// Searches one haystack after another. A clone is for another thread.
#[derive(Clone, Debug)]
pub(crate) struct Worker<W> {
    engine: Engine,
    searcher: Searcher,
    printer: Printer<W>,
    binary: BinaryFiles,
    program: Option<PathBuf>,
    program_globs: Override,
    commands: CommandReaderBuilder,
    unpackers: Option<DecompressionReaderBuilder>,
    whole_files: bool,
    buffer: PageBuffer,
    redactor: Option<qd_redact::Redactor>,
}

impl<W: WriteColor> Worker<W> {
    /// Creates a worker that writes to `to`. See [`Plan::printer`] for `direct`.
    pub(crate) fn new(plan: &Plan, show: OutputMode, to: W, direct: bool) -> Result<Self, Error> {
        let mut commands = CommandReaderBuilder::new();
        commands.async_stderr(true);
        let unpackers = plan.low.search_zip.then(|| {
            let mut unpackers = DecompressionReaderBuilder::new();
            unpackers.async_stderr(true);
            unpackers
        });
        Ok(Worker {
            engine: Engine::new(plan)?,
            searcher: plan.searcher(),
            printer: plan.printer(show, to, direct),
            binary: plan.binary.clone(),
            program: plan.low.pre.as_ref().map(grep_cli::resolve_binary).transpose()?,
            program_globs: plan.pre_globs.clone(),
            commands,
            unpackers,
            whole_files: plan.whole_files,
            buffer: PageBuffer::default(),
            redactor: plan.redactor.clone(),
        })
    }

    pub(crate) fn output(&mut self) -> &mut W {
        self.printer.output()
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Returns whether the file is read directly, without a preprocessor, decompressor or redaction.
    pub(crate) fn reads_itself(&self, path: &Path) -> bool {
        let program = self.program.is_some() && self.is_for_program(path);
        !program
            && self.redactor.is_none()
            && !self
                .unpackers
                .as_ref()
                .is_some_and(|u| u.get_matcher().has_command(path))
    }

    pub(crate) fn search(&mut self, haystack: &Haystack) -> io::Result<Outcome> {
        let binary = if haystack.is_named() {
            &self.binary.named
        } else {
            &self.binary.found
        };
        self.searcher.set_binary_detection(binary.clone());
        let path = haystack.path();
        log::trace!("{}: binary detection: {binary:?}", path.display());
        if haystack.is_stdin() {
            return self.run(path, Source::Reader(&mut io::stdin().lock()));
        }
        if let Some(program) = self.program.as_ref().filter(|_| self.is_for_program(path)) {
            return self.through_program(path, program.clone());
        }
        if let Some(unpackers) = self.unpackers.as_ref().filter(|u| u.get_matcher().has_command(path)) {
            let mut reader = unpackers.build(path)?;
            let outcome = self.run(path, Source::Reader(&mut reader));
            // The reader is closed in any case; the search's own error is the better one.
            let closed = reader.close();
            let outcome = outcome?;
            return closed.map(|()| outcome);
        }
        let file = File::open(path)?;
        if self.whole_files {
            self.whole_file(path, file)
        } else {
            self.run(path, Source::File(file))
        }
    }

    /// Maps or reads the whole file if possible, and streams it otherwise.
    fn whole_file(&mut self, path: &Path, mut file: File) -> io::Result<Outcome> {
        let size = file
            .metadata()
            .ok()
            .filter(std::fs::Metadata::is_file)
            .map_or(0, |m| m.len());
        if size >= MIN_MAP_BYTES
            && let Some(map) = usize::try_from(size).ok().and_then(|size| MappedFile::new(&file, size))
        {
            let outcome = self.run(path, Source::Bytes(&map))?;
            return map.intact().map(|()| outcome);
        }
        if size == 0 || size > MAX_WHOLE_FILE_BYTES {
            return self.run(path, Source::File(file));
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        // The size is bounded above. Data appended from now on is not searched.
        buffer.grow(size as usize);
        let read = qd_os::input::fill(&mut file, &mut buffer[..size as usize]);
        let outcome = read.and_then(|n| self.run(path, Source::Bytes(&buffer[..n])));
        if buffer.len() <= MAX_RETAINED_BUFFER {
            self.buffer = buffer;
        }
        outcome
    }

    fn is_for_program(&self, path: &Path) -> bool {
        self.program_globs.is_empty() || !self.program_globs.matched(path, false).is_ignore()
    }

    fn through_program(&mut self, path: &Path, program: PathBuf) -> io::Result<Outcome> {
        let mut command = Command::new(program);
        command.arg(path).stdin(Stdio::from(File::open(path)?));
        let mut reader = self
            .commands
            .build(&mut command)
            .map_err(|error| io::Error::other(format!("cannot start {command:?}: {error}")))?;
        let outcome = self
            .run(path, Source::Reader(&mut reader))
            .map_err(|error| io::Error::other(format!("{command:?} failed: {error}")));
        let closed = reader.close();
        let outcome = outcome?;
        closed.map(|()| outcome)
    }

    fn run(&mut self, path: &Path, source: Source<'_>) -> io::Result<Outcome> {
        let Some(redactor) = &self.redactor else {
            return self.run_engine(path, source);
        };
        let input: Box<dyn Read + '_> = match source {
            Source::File(file) => Box::new(file),
            Source::Bytes(bytes) => Box::new(bytes),
            Source::Reader(reader) => Box::new(reader),
        };
        let mut redacted = RedactingReader::new(input, redactor);
        self.run_engine(path, Source::Reader(&mut redacted))
    }

    fn run_engine(&mut self, path: &Path, source: Source<'_>) -> io::Result<Outcome> {
        match &self.engine {
            Engine::Regex(matcher) => drive(matcher, &mut self.searcher, &mut self.printer, path, source),
            Engine::Pcre2(matcher) => drive(matcher, &mut self.searcher, &mut self.printer, path, source),
        }
    }
}

impl Worker<Spool<'_>> {
    /// Primes the printer with discarded output, so that it writes a separator before every file.
    pub(crate) fn separate_all(&mut self) -> Result<(), Error> {
        if let Printer::Standard(printer) = &mut self.printer {
            let matcher = grep_regex::RegexMatcher::new("x").map_err(|e| Error::Pattern(e.to_string()))?;
            Searcher::new().search_slice(&matcher, b"x\n", printer.sink(&matcher))?;
        }
        self.output().begin(0);
        Ok(())
    }
}

fn drive<M: Matcher, W: WriteColor>(
    matcher: &M,
    searcher: &mut Searcher,
    printer: &mut Printer<W>,
    path: &Path,
    source: Source<'_>,
) -> io::Result<Outcome> {
    match printer {
        Printer::Standard(printer) => {
            let mut sink = printer.sink_with_path(matcher, path);
            feed(matcher, searcher, path, source, &mut sink)?;
            Ok(Outcome {
                matched: sink.has_match(),
                stats: sink.stats().cloned(),
            })
        }
        Printer::Summary(printer) => {
            let mut sink = printer.sink_with_path(matcher, path);
            feed(matcher, searcher, path, source, &mut sink)?;
            Ok(Outcome {
                matched: sink.has_match(),
                stats: sink.stats().cloned(),
            })
        }
        Printer::Json(printer) => {
            let mut sink = printer.sink_with_path(matcher, path);
            feed(matcher, searcher, path, source, &mut sink)?;
            Ok(Outcome {
                matched: sink.has_match(),
                stats: Some(sink.stats().clone()),
            })
        }
    }
}

fn feed<M, S>(matcher: &M, searcher: &mut Searcher, path: &Path, source: Source<'_>, sink: S) -> io::Result<()>
where
    M: Matcher,
    S: grep_searcher::Sink<Error = io::Error>,
{
    match source {
        Source::File(file) => searcher.search_file(matcher, &file, sink),
        Source::Bytes(bytes) => {
            log::trace!("{}: searching the whole file at once", path.display());
            searcher.search_slice(matcher, bytes, sink)
        }
        Source::Reader(reader) => searcher.search_reader(matcher, reader, sink),
    }
}
