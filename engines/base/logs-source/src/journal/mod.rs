//! Reads the systemd journal through `journalctl`.
//!
//! [`Journalctl`] is one run of the program. [`JournalReader`] joins several into a log that has each entry once.

mod access;
mod process;
mod reader;
mod record;
mod run;

use std::{io, process::ExitStatus};

pub use self::{
    access::{is_denied, journal_omission},
    process::StopHandle,
    reader::{History, JournalReader},
    record::{field_text, is_same_entry, last_cursor, record_time},
    run::{Journalctl, Output, query_journal},
};

/// A failure to read the journal.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The program is missing, or the system is out of resources.
    #[error("cannot start journalctl: {0}")]
    Start(io::Error),
    /// The program failed.
    #[error("journalctl failed with {}", describe_failure(*status, message.as_deref()))]
    Failed {
        /// Its exit status.
        status: ExitStatus,
        /// The last line of its standard error.
        message: Option<String>,
    },
    /// The program exited successfully, although it was to follow the journal.
    #[error("journalctl has exited")]
    Ended,
    /// A query did not end in time.
    #[error("journalctl timed out")]
    TimedOut,
    /// A pipe or the root view failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn describe_failure(status: ExitStatus, message: Option<&str>) -> String {
    let outcome = match status.code() {
        Some(code) => format!("exit status {code}"),
        None => status.to_string(),
    };
    match message {
        Some(message) => format!("{outcome}: {message}"),
        None => outcome,
    }
}

impl From<JournalError> for io::Error {
    fn from(error: JournalError) -> Self {
        let kind = match &error {
            JournalError::Start(cause) | JournalError::Io(cause) => cause.kind(),
            JournalError::TimedOut => io::ErrorKind::TimedOut,
            JournalError::Failed { .. } | JournalError::Ended => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
