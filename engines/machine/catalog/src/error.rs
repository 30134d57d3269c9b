//! The reasons for which a file is not loaded.

use std::{fmt, io, path::PathBuf};

/// A mistake in a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub(crate) struct ParseError {
    pub(crate) line: usize,
    pub(crate) message: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Parse(#[from] ParseError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is not a regular file")]
    NotRegular,
    #[error("it is larger than {} KiB", crate::load::MAX_FILE_BYTES >> 10)]
    TooLarge,
    #[error("only the first {} files of a directory are loaded", crate::load::MAX_FILES)]
    TooMany,
    #[error("another user than root can write {}", .0.display())]
    Writable(PathBuf),
    #[error("root loads only the files in {}", crate::load::SYSTEM_DIRECTORY)]
    NotForRoot,
    /// The file is loaded all the same.
    #[error(transparent)]
    Example(ParseError),
}

/// A user's file or directory that was left out, or an example that fails, with the reason.
#[derive(Debug)]
pub struct FileProblem {
    pub(crate) path: PathBuf,
    pub(crate) error: LoadError,
}

impl fmt::Display for FileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match &self.error {
            LoadError::Example(error) => format!("{}, {error}", self.path.display()),
            error => format!("{} is not loaded: {error}", self.path.display()),
        };
        f.write_str(&qd_os::text::escape_line(&text))
    }
}

impl std::error::Error for FileProblem {}
