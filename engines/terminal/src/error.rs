//! Error types.

use std::{io, path::PathBuf};

/// An error while starting or driving a terminal.
#[derive(Debug, thiserror::Error)]
pub enum TerminalError {
    /// No pseudo-terminal could be opened.
    #[error("cannot open a pseudo-terminal: {0}; check /dev/ptmx and the limit in /proc/sys/kernel/pty/max")]
    OpenPty(String),
    /// The command is empty.
    #[error("the command is empty: specify a program, or omit the command to start a shell")]
    EmptyCommand,
    /// The program does not exist, or may not be run.
    #[error("cannot run \u{201c}{program}\u{201d}: {reason}")]
    Program {
        /// The program.
        program: String,
        /// The reason it cannot be run.
        reason: String,
    },
    /// Starting the child failed for another reason.
    #[error("cannot start \u{201c}{program}\u{201d} in {}: {reason}", cwd.display())]
    Spawn {
        /// The program.
        program: String,
        /// The working directory.
        cwd: PathBuf,
        /// The OS error.
        reason: String,
    },
    /// The state saved by the previous server is unreadable.
    #[error("cannot restore the terminal: {0}")]
    Restore(#[from] RestoreError),
    /// The holder process could not start the terminal.
    #[error(transparent)]
    Holder(#[from] crate::LinkError),
    /// An I/O error on the PTY.
    #[error("pseudo-terminal error while {doing}: {source}")]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The OS error.
        source: io::Error,
    },
}

/// An invalid search query.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SearchError {
    /// The query is empty.
    #[error("the search query is empty")]
    Empty,
    /// The regular expression does not parse, or is too large.
    #[error("invalid regular expression: {0}")]
    Pattern(String),
}

/// An error from [`crate::Vt::restore`]. Offsets are in bytes from the start of the checkpoint's or block's body.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The magic number is wrong.
    #[error("not a terminal checkpoint")]
    Foreign,
    /// The format version is unsupported.
    #[error("unsupported checkpoint version {found}: this build reads version {known}")]
    Version {
        /// The checkpoint's version.
        found: u8,
        /// The supported version.
        known: u8,
    },
    /// The data is shorter than its header declares, or the checksum is wrong.
    #[error("the checkpoint is truncated or corrupt ({have} bytes of {want}, or a wrong checksum)")]
    Torn {
        /// Actual length in bytes.
        have: usize,
        /// Expected length in bytes.
        want: usize,
    },
    /// The body ends unexpectedly.
    #[error("unexpected end of checkpoint at byte {at}, in {what}")]
    Short {
        /// The section being read.
        what: &'static str,
        /// The offset.
        at: usize,
    },
    /// A value is invalid.
    #[error("invalid checkpoint data before byte {at}, in {what}")]
    Bad {
        /// The section being read.
        what: &'static str,
        /// The offset after the value.
        at: usize,
    },
    /// The screen has more than [`crate::CELLS_MAX`] cells.
    #[error("the checkpoint's screen is too large to restore: {cols} by {rows} cells")]
    TooLarge {
        /// Columns.
        cols: u16,
        /// Rows.
        rows: u16,
    },
}
