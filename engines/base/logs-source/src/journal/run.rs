//! Runs journalctl once, and reads its output without blocking for ever.

use std::{
    fs::File,
    io::{self, Read},
    os::{fd::OwnedFd, unix::process::CommandExt},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{
    JournalError, StopHandle,
    process::{ChildGuard, Process},
};

/// The fields that the diagnosis uses. The others would triple the output.
pub(super) const BRIEF_FIELDS: &str = "--output-fields=MESSAGE,PRIORITY,SYSLOG_IDENTIFIER,UNIT,CONTAINER_ID_FULL,\
    CONTAINER_NAME,_PID,_UID,_COMM,_SYSTEMD_UNIT,_TRANSPORT,_SOURCE_REALTIME_TIMESTAMP";
/// journalctl needs seconds for a large journal on a cold disk.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The usual capacity of a pipe.
const READ_BYTES: usize = 64 << 10;
/// A longer record is cut. It exceeds the viewer's limit for a line, so that the viewer reports the cut.
const MAX_RECORD_BYTES: usize = 4 << 20;
/// The part of standard error that is kept. The last lines have the cause of a failure.
const MAX_STDERR_BYTES: usize = 8 << 10;

/// The outcome of waiting for records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Whole lines, each of which is one record.
    Records(Vec<u8>),
    /// No whole record has arrived in time.
    Silence,
    /// journalctl has printed everything, and has succeeded.
    End,
}

/// A running journalctl, which ends with this value.
#[derive(Debug)]
pub struct Journalctl {
    // The pipes close before the process is ended, which wakes one that is blocked in a write.
    stdout: File,
    stderr: Option<File>,
    process: Process,
    /// The start of a record whose line has not ended yet.
    unfinished: Vec<u8>,
    messages: Vec<u8>,
    has_ended: bool,
}

impl Journalctl {
    /// Starts journalctl as this user, with JSON output that has all fields.
    pub fn start(arguments: &[&str]) -> Result<Self, JournalError> {
        let common = ["--quiet", "--no-pager", "--output=json"];
        Self::spawn(&[&common, arguments].concat(), StopHandle::default())
    }

    /// Starts journalctl as this user, with only the fields that identify an entry's writer, level and message.
    pub fn start_brief(arguments: &[&str]) -> Result<Self, JournalError> {
        Self::start(&[&[BRIEF_FIELDS], arguments].concat())
    }

    pub(super) fn spawn(arguments: &[&str], stop: StopHandle) -> Result<Self, JournalError> {
        let (stdout, stdout_writer) = io::pipe()?;
        let (stderr, stderr_writer) = io::pipe()?;
        let child = Command::new("journalctl")
            .args(arguments)
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(stdout_writer)
            .stderr(stderr_writer)
            .spawn()
            .map_err(JournalError::Start)?;
        let process = Process::Own(ChildGuard::new(child, stop));
        Ok(Self::new(process, stdout.into(), stderr.into()))
    }

    pub(super) fn new(process: Process, stdout: OwnedFd, stderr: OwnedFd) -> Self {
        Self {
            stdout: stdout.into(),
            stderr: Some(stderr.into()),
            process,
            unfinished: Vec::new(),
            messages: Vec::new(),
            has_ended: false,
        }
    }

    /// Lets journalctl be this many bytes ahead of the reads, if the system permits it. A full pipe stops it.
    pub fn set_pipe_size(&self, bytes: usize) {
        let _smaller = rustix::pipe::fcntl_setpipe_size(&self.stdout, bytes);
    }

    /// Waits for the next records. If journalctl fails, its unfinished last record is dropped.
    pub fn read(&mut self, timeout: Duration) -> Result<Output, JournalError> {
        let deadline = Instant::now() + timeout;
        while !self.has_ended {
            let [has_output, has_messages] = self.poll(deadline.saturating_duration_since(Instant::now()))?;
            if has_messages {
                self.read_stderr()?;
            }
            if has_output && let Some(records) = self.read_stdout()? {
                return Ok(Output::Records(records));
            }
            if !self.has_ended && Instant::now() >= deadline {
                return Ok(Output::Silence);
            }
        }
        Ok(Output::End)
    }

    /// Returns the end of its standard error.
    pub(super) fn messages(&self) -> String {
        String::from_utf8_lossy(&self.messages).into_owned()
    }

    /// Returns whether standard output and standard error can be read.
    fn poll(&self, timeout: Duration) -> io::Result<[bool; 2]> {
        let pipes = [&self.stdout].into_iter().chain(&self.stderr);
        let mut pipes = Vec::from_iter(pipes.map(|pipe| PollFd::new(pipe, PollFlags::IN)));
        let timeout = Timespec::try_from(timeout).ok();
        rustix::io::retry_on_intr(|| poll(&mut pipes, timeout.as_ref()))?;
        Ok([0, 1].map(|index| pipes.get(index).is_some_and(|pipe| !pipe.revents().is_empty())))
    }

    fn read_stderr(&mut self) -> io::Result<()> {
        let Some(pipe) = &self.stderr else { return Ok(()) };
        let chunk = read_chunk(pipe)?;
        if chunk.is_empty() {
            self.stderr = None;
        }
        self.messages.extend(chunk);
        self.messages
            .drain(..self.messages.len().saturating_sub(MAX_STDERR_BYTES));
        Ok(())
    }

    /// Reads one chunk, and returns the records that it completes.
    fn read_stdout(&mut self) -> Result<Option<Vec<u8>>, JournalError> {
        let chunk = read_chunk(&self.stdout)?;
        if chunk.is_empty() {
            return self.finish();
        }
        let first_end = chunk.iter().position(|byte| *byte == b'\n').unwrap_or(chunk.len());
        let (first, rest) = chunk.split_at(first_end);
        self.unfinished.extend_from_slice(first);
        self.unfinished.truncate(MAX_RECORD_BYTES);
        let Some(last_end) = rest.iter().rposition(|byte| *byte == b'\n') else {
            return Ok(None);
        };
        let (whole, unfinished) = rest.split_at(last_end + 1);
        let mut records = std::mem::replace(&mut self.unfinished, unfinished.to_vec());
        records.extend_from_slice(whole);
        Ok(Some(records))
    }

    /// Waits for the exit, and returns a last record that has no line end.
    fn finish(&mut self) -> Result<Option<Vec<u8>>, JournalError> {
        self.has_ended = true;
        let status = self.process.wait()?;
        if let [_, true] = self.poll(Duration::ZERO)? {
            self.read_stderr()?;
        }
        if !status.success() {
            let messages = self.messages();
            let message = messages
                .trim_end()
                .lines()
                .next_back()
                .map(|line| format!("{line:.300}"));
            return Err(JournalError::Failed { status, message });
        }
        Ok((!self.unfinished.is_empty()).then(|| [self.unfinished.as_slice(), b"\n"].concat()))
    }
}

fn read_chunk(mut pipe: &File) -> io::Result<Vec<u8>> {
    let mut chunk = vec![0; READ_BYTES];
    let length = pipe.read(&mut chunk)?;
    chunk.truncate(length);
    Ok(chunk)
}

/// Collects the output of `read` until it ends or has `max_bytes`, within [`QUERY_TIMEOUT`].
pub(super) fn collect(
    max_bytes: usize,
    mut read: impl FnMut(Duration) -> Result<Output, JournalError>,
) -> Result<Vec<u8>, JournalError> {
    let deadline = Instant::now() + QUERY_TIMEOUT;
    let mut all = Vec::new();
    while all.len() < max_bytes {
        match read(deadline.saturating_duration_since(Instant::now()))? {
            Output::End => break,
            Output::Records(records) if Instant::now() < deadline => all.extend(records),
            _ => return Err(JournalError::TimedOut),
        }
    }
    Ok(all)
}

/// Returns the records that [`Journalctl::start_brief`] prints for these arguments.
///
/// Records after about `max_bytes` are left out. Fails if journalctl fails, or takes more than 10 seconds.
pub fn query_journal(arguments: &[&str], max_bytes: usize) -> Result<Vec<u8>, JournalError> {
    let mut program = Journalctl::start_brief(arguments)?;
    collect(max_bytes, |timeout| program.read(timeout))
}
