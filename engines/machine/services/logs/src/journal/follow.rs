//! Follows the journal within a budget of bytes.

use std::time::Duration;

use qd_logs_source::journal::{JournalError, Journalctl, Output};

/// The most that one read takes, and the size of the pipe. A full pipe stops journalctl, which bounds its CPU time too.
const MAX_READ_BYTES: usize = 256 << 10;
/// A journalctl that has filled the pipe for this many reads is restarted at the end of the journal.
const MAX_FULL_READS: u32 = 3;

/// A running `journalctl --follow`, for a caller that reads every second and must not wait.
#[derive(Debug)]
pub struct JournalFollower {
    program: Journalctl,
    full_reads: u32,
    has_skipped: bool,
}

fn follow(backlog: u32) -> Result<Journalctl, JournalError> {
    let program = Journalctl::start_brief(&["--follow", &format!("--lines={backlog}")])?;
    program.set_pipe_size(MAX_READ_BYTES);
    Ok(program)
}

impl JournalFollower {
    /// Starts with the last `backlog` records.
    pub fn start(backlog: u32) -> Result<Self, JournalError> {
        Ok(Self {
            program: follow(backlog)?,
            full_reads: 0,
            has_skipped: false,
        })
    }

    /// Returns up to 256 KiB of new records, for [`crate::scan_journal`]. Fails once journalctl has exited.
    pub fn read(&mut self) -> Result<Vec<u8>, JournalError> {
        let mut records = Vec::new();
        while records.len() < MAX_READ_BYTES {
            match self.program.read(Duration::ZERO) {
                Ok(Output::Records(more)) => records.extend(more),
                Ok(Output::End) if records.is_empty() => return Err(JournalError::Ended),
                Err(error) if records.is_empty() => return Err(error),
                _ => break,
            }
        }
        // Records do not fill the pages of a pipe completely.
        let is_full = records.len() > MAX_READ_BYTES * 3 / 4;
        self.full_reads = if is_full { self.full_reads + 1 } else { 0 };
        self.has_skipped = self.full_reads >= MAX_FULL_READS;
        if self.has_skipped {
            self.full_reads = 0;
            self.program = follow(0)?;
        }
        Ok(records)
    }

    /// Returns whether the last read skipped to the end, because the journal grows faster than it is read.
    #[must_use]
    pub fn has_skipped(&self) -> bool {
        self.has_skipped
    }
}
