//! Reads a source step by step and folds its lines.

use std::fmt;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use qd_core::{Clock, RealClock, TimeContext, Timestamp};
use qd_logs_source::FileEvent;
use qd_logs_source::journal::Output;
use rustix::event::{PollFd, PollFlags, Timespec};

use super::decode::Decoder;
use super::open::Input;
use crate::{Entry, Folder, KmsgEvent, Line, LineParser, Source, SourceError};

/// The longest wait of one read.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A live report is over when it has not grown for this long.
const REPORT_PAUSE: Duration = Duration::from_secs(1);
/// A console or a followed journal sends its history at once, but does not mark its end. The history counts as read
/// after the first pause, or after this time.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(3);
/// A followed file's last line needs no terminator once the file is this old.
const LINE_TIMEOUT: Duration = Duration::from_secs(2);
const LINES_PER_STEP: usize = 1024;
/// Small, because gzip can inflate a chunk a thousandfold.
const CHUNK_BYTES: usize = 8192;

/// The state of a source after a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadState {
    /// More input may be ready.
    Reading,
    /// All input so far has been read.
    Idle,
    /// The input has ended, and all its entries were returned.
    End,
}

/// A blocking reader of a source's entries.
pub struct LogReader {
    input: Input,
    name: String,
    notice: Option<String>,
    follow: bool,
    decoder: Decoder,
    parser: LineParser,
    folder: Folder,
    opened_at: Instant,
    has_input: bool,
    /// Whether the history has been read, so that new lines are arriving as they are written.
    is_live: bool,
    is_idle: bool,
    /// The result to return once the buffered lines are read.
    outcome: Option<io::Result<()>>,
    /// The folder's progress, and when it last changed.
    progress: (Option<u64>, Instant),
}

impl fmt::Debug for LogReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogReader")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl LogReader {
    /// Opens a source, which can block on a hung file system. With `follow` it does not end at the newest line.
    pub fn open(source: &Source, follow: bool) -> Result<LogReader, SourceError> {
        let (input, notice) = Input::open(source, follow)?;
        Ok(LogReader {
            input,
            name: source.name(),
            notice,
            follow,
            decoder: Decoder::new(),
            parser: LineParser::new(TimeContext::local(now())),
            folder: Folder::default(),
            opened_at: Instant::now(),
            has_input: false,
            is_live: false,
            is_idle: false,
            outcome: None,
            progress: (None, Instant::now()),
        })
    }

    /// Returns why another source than the requested one is read.
    pub fn notice(&self) -> Option<&str> {
        self.notice.as_deref()
    }

    /// Returns whether the history has been read, including a report at its end.
    pub fn is_live(&self) -> bool {
        self.is_live
    }

    /// Reads a bounded amount of input and appends the finished entries, also when it fails. It waits for at most a
    /// quarter of a second.
    pub fn read(&mut self, entries: &mut Vec<Entry>) -> Result<ReadState, SourceError> {
        let state = if matches!(self.input, Input::Kmsg(_)) {
            self.read_records()
        } else {
            self.read_text()
        };
        self.is_idle = matches!(state, Ok(ReadState::Idle));
        if !matches!(state, Ok(ReadState::Reading)) {
            self.parser.flush(&mut |line| self.folder.push(line));
        }
        if self.progress.0 != self.folder.progress() {
            self.progress = (self.folder.progress(), Instant::now());
        }
        let is_paused = self.is_idle && self.decoder.has_no_line() && self.progress.1.elapsed() >= REPORT_PAUSE;
        if is_paused || matches!(state, Ok(ReadState::End) | Err(_)) {
            self.folder.flush();
        }
        entries.extend(std::iter::from_fn(|| self.folder.pop()));
        self.is_live |= self.is_idle && self.folder.progress().is_none();
        state
    }

    fn read_records(&mut self) -> Result<ReadState, SourceError> {
        let Input::Kmsg(reader) = &mut self.input else {
            return Ok(ReadState::End);
        };
        if self.is_idle {
            is_readable(reader.as_fd(), POLL_INTERVAL);
        }
        for _ in 0..LINES_PER_STEP {
            match reader.read()? {
                Some(KmsgEvent::Record(record)) => self.parser.push_record(record, &mut |line| self.folder.push(line)),
                Some(KmsgEvent::Gap { lost }) => {
                    self.parser.flush(&mut |line| self.folder.push(line));
                    self.folder.push_gap(lost);
                }
                None if self.follow => return Ok(ReadState::Idle),
                None => return Ok(ReadState::End),
            }
        }
        Ok(ReadState::Reading)
    }

    fn read_text(&mut self) -> Result<ReadState, SourceError> {
        let now = now();
        self.parser.set_now(now);
        // A followed line without a date gets the time of its arrival.
        let arrival = (self.follow && self.is_live && !matches!(self.input, Input::Stream(_))).then_some(now);
        let mut emit = |mut line: Line| {
            line.time = line.time.or(arrival);
            self.folder.push(line);
        };
        let mut count = 0;
        for line in std::iter::from_fn(|| self.decoder.next_line()).take(LINES_PER_STEP) {
            self.parser.push(&line, &mut emit);
            count += 1;
        }
        if count > 0 {
            return Ok(ReadState::Reading);
        }
        if let Some(outcome) = &mut self.outcome {
            let (outcome, name) = (std::mem::replace(outcome, Ok(())), self.name.clone());
            return outcome
                .map(|()| ReadState::End)
                .map_err(|error| SourceError::Io { name, error });
        }
        self.outcome = Some(match self.fill() {
            Ok(ReadState::End) => self.decoder.finish(),
            Ok(state) => return Ok(state),
            Err(error) => Err::<(), _>(error).and(self.decoder.finish()),
        });
        Ok(ReadState::Reading)
    }

    /// Passes one chunk to the decoder.
    fn fill(&mut self) -> io::Result<ReadState> {
        let is_history_over = self.opened_at.elapsed() >= HISTORY_TIMEOUT;
        let is_console_dump = matches!(self.input, Input::Console(_)) && !self.follow;
        let length = match self.read_chunk() {
            Ok(Some(FileEvent::Data(length))) => length,
            Ok(Some(FileEvent::Hole)) => {
                self.decoder.end_line();
                return Ok(ReadState::Reading);
            }
            Ok(Some(FileEvent::Restart)) => {
                self.decoder.restart();
                return Ok(ReadState::Reading);
            }
            Ok(Some(FileEvent::End)) => return self.at_end(),
            Ok(None) => {
                return Ok(match self.has_input || is_history_over {
                    true if is_console_dump => ReadState::End,
                    true => ReadState::Idle,
                    false => ReadState::Reading,
                });
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                return Ok(ReadState::Reading);
            }
            Err(error) => return Err(error),
        };
        self.has_input = true;
        // A full chunk means that more is waiting.
        Ok(match is_history_over && length < CHUNK_BYTES {
            true if is_console_dump => ReadState::End,
            true if !self.is_live => ReadState::Idle,
            _ => ReadState::Reading,
        })
    }

    /// Waits for input, and passes any bytes to the decoder. Returns `None` if nothing has arrived.
    fn read_chunk(&mut self) -> io::Result<Option<FileEvent>> {
        let mut chunk = [0; CHUNK_BYTES];
        let event = match &mut self.input {
            Input::Kmsg(_) => FileEvent::End,
            Input::Journal(program) => {
                return Ok(match program.read(POLL_INTERVAL)? {
                    Output::Records(records) => {
                        self.decoder.push(&records)?;
                        Some(FileEvent::Data(records.len()))
                    }
                    Output::Silence => None,
                    Output::End => Some(FileEvent::End),
                });
            }
            Input::File(follower) if is_readable(follower.file().as_fd(), POLL_INTERVAL) => {
                follower.next_event(&mut chunk)?
            }
            Input::Stream(file) | Input::Console(file) if is_readable(file.as_fd(), POLL_INTERVAL) => {
                match file.read(&mut chunk)? {
                    0 => FileEvent::End,
                    length => FileEvent::Data(length),
                }
            }
            Input::File(_) | Input::Stream(_) | Input::Console(_) => return Ok(None),
        };
        if let FileEvent::Data(length) = event {
            self.decoder.push(&chunk[..length])?;
        }
        Ok(Some(event))
    }

    /// Handles the end of the bytes. A followed file may get more.
    fn at_end(&mut self) -> io::Result<ReadState> {
        let (Input::File(follower), true) = (&self.input, self.follow) else {
            return Ok(ReadState::End);
        };
        let age = follower.file().metadata()?.modified()?.elapsed();
        if age.is_ok_and(|age| age >= LINE_TIMEOUT) && self.decoder.end_line() {
            return Ok(ReadState::Reading);
        }
        if self.is_idle {
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(ReadState::Idle)
    }
}

fn now() -> Timestamp {
    RealClock::new().now().wall
}

pub(super) fn is_readable(fd: BorrowedFd<'_>, timeout: Duration) -> bool {
    let timeout = Timespec::try_from(timeout).unwrap_or_default();
    rustix::event::poll(&mut [PollFd::new(&fd, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
}
