//! Copies one output of the command, and redacts each line as soon as it is complete.

use std::{
    io::{self, IsTerminal, PipeReader, Read, Write},
    os::fd::BorrowedFd,
};

use qd_command::output;
use qd_redact::{RedactingWriter, Redactor};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
};

use super::csv;

const READ_BYTES: usize = 64 << 10;
/// The time after which an unfinished line that ends with a blank counts as a prompt.
const PROMPT_DELAY: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 100_000_000,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// Text or JSON.
    Lines,
    Csv,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Destination {
    Stdout,
    Stderr,
}

impl Destination {
    fn fd(self) -> BorrowedFd<'static> {
        match self {
            Self::Stdout => rustix::stdio::stdout(),
            Self::Stderr => rustix::stdio::stderr(),
        }
    }
}

impl Write for Destination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            // The command wrote to a pipe, so it has not escaped control characters for a terminal.
            Self::Stdout => output::write_data(bytes)?,
            // As without the guard, a lost message is no failure.
            Self::Stderr => drop(io::stderr().write_all(bytes)),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Stdout => io::stdout().flush(),
            Self::Stderr => Ok(()),
        }
    }
}

enum Event {
    Readable,
    PromptIsDue,
    /// The command has exited and all its output has been read, or the destination's reader has gone.
    End,
}

pub(super) struct Relay {
    input: PipeReader,
    destination: Destination,
    syntax: Syntax,
    redactor: Redactor,
    lines: RedactingWriter<Destination>,
    /// The start of the next line or record. A secret that is cut there might not be recognised.
    pending: Vec<u8>,
}

impl Relay {
    pub(super) fn new(input: PipeReader, destination: Destination, syntax: Syntax, redactor: &Redactor) -> Self {
        Self {
            input,
            destination,
            syntax,
            redactor: redactor.clone(),
            lines: RedactingWriter::new(destination, redactor.clone()),
            pending: Vec::new(),
        }
    }

    /// Copies until the output ends. Returning closes the pipe, so the command notices a closed destination.
    pub(super) fn run(mut self, exit_notice: &PipeReader) -> io::Result<()> {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let complete = match self.wait(exit_notice)? {
                Event::End => break,
                Event::PromptIsDue => self.pending.len(),
                Event::Readable => match self.input.read(&mut buffer)? {
                    0 => break,
                    count => self.append(&buffer[..count]),
                },
            };
            self.write_pending(complete)?;
        }
        self.write_pending(self.pending.len())
    }

    fn wait(&self, exit_notice: &PipeReader) -> io::Result<Event> {
        let may_be_prompt = self.syntax == Syntax::Lines && self.pending.ends_with(b" ") && io::stdin().is_terminal();
        let mut polled = [
            PollFd::new(&self.input, PollFlags::IN),
            PollFd::new(exit_notice, PollFlags::IN),
            // Errors and hang-ups are reported without being requested.
            PollFd::from_borrowed_fd(self.destination.fd(), PollFlags::empty()),
        ];
        retry_on_intr(|| poll(&mut polled, may_be_prompt.then_some(&PROMPT_DELAY)))?;
        Ok(match polled.map(|fd| !fd.revents().is_empty()) {
            [false, false, false] => Event::PromptIsDue,
            [true, _, false] => Event::Readable,
            // The command may have written and exited while `poll` was between the two pipes.
            [false, true, false] if rustix::io::ioctl_fionread(&self.input)? > 0 => Event::Readable,
            _ => Event::End,
        })
    }

    /// Adds to the pending bytes, and returns how many of those are complete lines or records.
    fn append(&mut self, bytes: &[u8]) -> usize {
        let start = self.pending.len();
        self.pending.extend_from_slice(bytes);
        let Some(newline) = bytes.iter().rposition(|byte| *byte == b'\n') else {
            return 0;
        };
        match self.syntax {
            Syntax::Lines => start + newline + 1,
            Syntax::Csv => csv::complete_len(&self.pending),
        }
    }

    fn write_pending(&mut self, count: usize) -> io::Result<()> {
        if count == 0 {
            return Ok(());
        }
        let complete = Vec::from_iter(self.pending.drain(..count));
        if self.syntax == Syntax::Lines {
            self.lines.write_all(&complete)?;
            return self.lines.flush();
        }
        let mut records = csv::redact(&complete, &self.redactor);
        if self.destination.fd().is_terminal() {
            records.retain(|byte| *byte != b'\r');
        }
        self.destination.write_all(&records)?;
        self.destination.flush()
    }
}
