//! Decides whether `qd fleet run` sends its standard input to the hosts.
//!
//! The input may belong to a `while read` loop around the command, so none is consumed unless the user asks for that.

use std::{
    fs::File,
    io::{self, Read, Seek},
    os::{fd::AsFd, unix::fs::FileTypeExt},
    sync::Arc,
};

use qd_command::{Failure, ResultExt, output::print_stderr};
use qd_fleet::RunInput;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::prompts::{Prompter, ask_yes_or_no};

/// A pipe is read to its end before any host starts, since each needs all of it.
const MAX_PIPED_BYTES: u64 = 256 << 20;
/// A file up to this size is read first, since the command may overwrite it on a shared file system.
const MAX_COPIED_FILE_BYTES: u64 = 16 << 20;
/// The time for the program before qd in a pipeline to start writing, if the user can be asked.
const FIRST_DATA_TIMEOUT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

const CANNOT_READ: &str = "cannot read standard input";
const WARNING: &str = "standard input is not sent to the hosts: pass --stdin to send it, or add </dev/null";
const QUESTION: &str = "qd: standard input has data (--stdin sends it, </dev/null keeps it for a loop)\n\
                        Send it to every host? [y = send, n = run without it, Enter = cancel]";

/// The use of standard input.
pub(super) enum Input {
    Forwarded(RunInput),
    /// A pipe that had no data at the start.
    Idle,
    Unused,
}

/// Returns standard input without a buffer.
pub(super) fn stdin_file() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

fn has_waiting_data() -> bool {
    rustix::io::ioctl_fionread(io::stdin()).is_ok_and(|bytes| bytes > 0)
}

/// Returns the rest of the input. A regular file keeps its offset, for the next command of a script.
fn read_rest(mut file: File) -> io::Result<RunInput> {
    let info = file.metadata()?;
    let offset = info.is_file().then(|| file.stream_position()).transpose()?;
    if let Some(offset) = offset.filter(|_| info.len() > MAX_COPIED_FILE_BYTES) {
        return Ok(RunInput::File(Arc::new(file), offset..info.len()));
    }
    let mut bytes = Vec::new();
    if (&file).take(MAX_PIPED_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_PIPED_BYTES {
        return Err(io::Error::other("it has more than 256 MiB; redirect it from a file"));
    }
    if let Some(offset) = offset {
        file.seek(io::SeekFrom::Start(offset))?;
    }
    Ok(RunInput::Bytes(Arc::new(bytes)))
}

impl Input {
    /// Forwards the input, whatever it is.
    pub(super) fn read() -> Result<Self, Failure> {
        stdin_file()
            .and_then(read_rest)
            .map(Self::Forwarded)
            .context(CANNOT_READ)
    }

    /// Forwards a file that is at its start. For a pipe with data, asks on a terminal and warns elsewhere.
    pub(super) fn detect() -> Result<Self, Failure> {
        let mut file = stdin_file().context(CANNOT_READ)?;
        let kind = file.metadata().context(CANNOT_READ)?.file_type();
        if kind.is_dir() || kind.is_file() && file.stream_position().context(CANNOT_READ)? == 0 {
            return Self::read();
        } else if !kind.is_fifo() && !kind.is_socket() {
            return Ok(Self::Unused);
        }
        let terminal = Prompter::terminal();
        if terminal.is_some() {
            let _ready_or_timed_out = poll(&mut [PollFd::new(&file, PollFlags::IN)], Some(&FIRST_DATA_TIMEOUT));
        }
        if !has_waiting_data() {
            return Ok(Self::Idle);
        }
        let Some(terminal) = terminal else {
            print_stderr(WARNING);
            return Ok(Self::Unused);
        };
        match ask_yes_or_no(&terminal, QUESTION) {
            Some(true) => Self::read(),
            Some(false) => Ok(Self::Unused),
            None => Err(Failure::failed("cancelled: the command was not started")),
        }
    }

    pub(super) fn forwarded(&self) -> Option<RunInput> {
        match self {
            Self::Forwarded(input) => Some(input.clone()),
            Self::Idle | Self::Unused => None,
        }
    }

    /// Warns about data that has arrived since the start.
    pub(super) fn warn_if_late(&self) {
        if matches!(self, Self::Idle) && has_waiting_data() {
            print_stderr(WARNING);
        }
    }
}
