//! Copies the systemd journal into a source.

use std::sync::atomic::Ordering;
use std::time::Duration;

use qd_core::follow::{FollowStatus, LogSource, ReadEnd};
use qd_core::retry::Retry;
use qd_logs_source::journal::{self, History, JournalError, JournalReader};
use tokio::io::AsyncWriteExt;

use super::Output;
use super::child::ProgramError;
use crate::journal::journal_text;

/// The longest wait of one read. It blocks the source's own runtime, which notices a close only in between.
const READ_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) struct JournalLog {
    reader: JournalReader,
    output: Output,
    bytes: u64,
    /// The messages of journalctl that the source's notes have.
    messages: String,
}

impl JournalLog {
    pub(super) fn new(unit: &str, history: History, output: Output) -> JournalLog {
        let reader = match history {
            _ if output.follows => JournalReader::new(unit, history).following(),
            // A query's result must be complete.
            History::Recent => JournalReader::new(unit, History::All),
            _ => JournalReader::new(unit, history),
        };
        JournalLog {
            reader: reader.stopped_by(output.state.journalctl.clone()),
            output,
            bytes: 0,
            messages: String::new(),
        }
    }

    async fn copy(&mut self) -> Result<ReadEnd, JournalError> {
        loop {
            let result = self.reader.read(READ_TIMEOUT);
            self.publish_state();
            match result? {
                journal::Output::Records(records) => {
                    self.bytes += records.len() as u64;
                    self.output.pipe.write_all(&journal_text(&records)).await?;
                }
                journal::Output::Silence => {}
                journal::Output::End => return Ok(ReadEnd::Finished),
            }
            tokio::task::yield_now().await;
        }
    }

    fn publish_state(&mut self) {
        let state = &self.output.state;
        if self.messages != self.reader.messages() {
            self.reader.messages().clone_into(&mut self.messages);
            state.stderr_lines.lock().clear();
            self.messages
                .lines()
                .for_each(|line| state.push_stderr(line.as_bytes()));
        }
        let omission = self.reader.omission();
        let known = std::mem::replace(&mut *state.omission.lock(), omission.map(str::to_owned));
        let lacks_history = self.reader.lacks_history() && !state.lacks_history.swap(true, Ordering::Relaxed);
        if lacks_history || known.as_deref() != omission {
            (state.changed)();
        }
    }
}

impl LogSource for JournalLog {
    type Error = ProgramError;

    async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd, ProgramError> {
        Ok(status.during(self.copy()).await?)
    }

    fn progress(&self) -> u64 {
        self.bytes
    }

    fn retry(&self, error: &ProgramError) -> Retry {
        let can_resume = matches!(error, ProgramError::Journal(error) if self.reader.can_resume(error));
        Retry::when(self.output.follows && can_resume)
    }
}
