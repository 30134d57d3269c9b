//! Index errors.

use std::io;
use std::path::{Path, PathBuf};

/// An error building, reading or querying an index.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An I/O operation failed.
    #[error("{what} {}: {source}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operation.
        what: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// An index file is corrupt.
    #[error("{}: corrupt index: {what}", .path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The kind of corruption.
        what: &'static str,
    },
    /// The tree cannot be indexed.
    #[error("{}: {why}", .path.display())]
    Unsuitable {
        /// The root, or the offending path in it.
        path: PathBuf,
        /// The reason.
        why: &'static str,
    },
    /// There is no index of this tree.
    #[error("{}: index not found", .0.display())]
    Missing(PathBuf),
    /// Another process is building the index.
    #[error("{}: the index is being built by another process", .0.display())]
    Busy(PathBuf),
    /// The query was cancelled.
    #[error("the index query was cancelled")]
    Unwanted,
    /// No state directory is available.
    #[error("cannot locate the index directory: neither XDG_STATE_HOME nor HOME is an absolute path")]
    NoHome,
}

impl Error {
    /// Returns whether the index is corrupt and must be rebuilt.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        matches!(self, Error::Corrupt { .. })
    }

    pub(crate) fn corrupt(path: &Path, what: &'static str) -> Error {
        Error::Corrupt {
            path: path.to_owned(),
            what,
        }
    }

    pub(crate) fn unsuitable(path: &Path, why: &'static str) -> Error {
        Error::Unsuitable {
            path: path.to_owned(),
            why,
        }
    }
}

/// Returns a function that wraps an I/O error with its path and operation.
pub(crate) fn at<E: Into<io::Error>>(path: &Path, what: &'static str) -> impl FnOnce(E) -> Error {
    move |source| Error::Io {
        path: path.to_owned(),
        what,
        source: source.into(),
    }
}
