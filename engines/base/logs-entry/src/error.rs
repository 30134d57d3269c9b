//! The error type of this crate and of the viewer.

use std::path::PathBuf;

/// An error from opening, reading or querying logs.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file could not be opened or read.
    #[error("cannot read {path}: {error}")]
    Io {
        /// The file, or `-` for a stream.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// A compressed or piped source exceeded the spill limit.
    #[error(
        "{path} unpacks to more than {limit} bytes; the first {limit} are shown (raise the spill limit to see more)"
    )]
    SpillFull {
        /// The source.
        path: PathBuf,
        /// The limit in bytes.
        limit: u64,
    },
    /// A location such as `docker://name` is invalid, or its program cannot be started.
    #[error("{location}: {reason}")]
    Location {
        /// The location as given.
        location: String,
        /// The cause.
        reason: String,
    },
    /// A directory without log files.
    #[error("no readable log files in {0}")]
    EmptyDirectory(PathBuf),
    /// The view's source limit was reached.
    #[error("too many sources: the limit is {0} per view")]
    TooManySources(usize),
    /// An invalid user-defined format.
    #[error("format `{name}`: {reason}")]
    Format {
        /// The format's name.
        name: String,
        /// The cause.
        reason: String,
    },
    /// An invalid setting of a source.
    #[error("{0}")]
    Setting(String),
    /// A pattern that cannot be compiled.
    #[error("invalid pattern: {0}")]
    Pattern(String),
    /// An invalid filter expression, with its first diagnostic.
    #[error("invalid filter: {0}")]
    Filter(String),
    /// The filter, source or search does not exist.
    #[error("{0} not found")]
    NoSuch(&'static str),
    /// An SQL statement failed, was rejected or timed out.
    #[error("sql: {0}")]
    Sql(String),
    /// The job was cancelled.
    #[error("cancelled")]
    Cancelled,
    /// The marks file or an export could not be written.
    #[error("cannot write {path}: {error}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// The marks file is invalid.
    #[error("invalid marks file {path}: {reason}")]
    BadState {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

/// A result with this crate's error.
pub type Result<T> = std::result::Result<T, Error>;
