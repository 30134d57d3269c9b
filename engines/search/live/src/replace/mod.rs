//! Replaces matches in files. A plan lists every changed line before and after. Applying it first writes an undo
//! journal, which also works after a crash. Each file is then checked against the plan and replaced atomically.

mod apply;
mod attributes;
mod journal;
mod plan;
mod stamp;
mod template;

use std::path::PathBuf;

pub use apply::Replacer;
pub use attributes::copy_metadata;
pub use plan::{FilePlan, Hunk, Plan};
pub use stamp::Stamp;
pub use template::{TemplateError, check_template};

/// An error that prevented a replacement or an undo.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// Too many lines would change to preview.
    #[error("{0} lines would change, which is more than {1}: narrow the search")]
    TooMuch(usize, usize),
    /// The lines that would change do not fit into memory.
    #[error("the lines that would change take more than {0} MiB: narrow the search")]
    TooLong(usize),
    /// The expression matches the empty string.
    #[error("cannot replace: the expression matches the empty string")]
    Empty,
    /// None of the matches is in a file.
    #[error("cannot replace: none of the matches is in a file")]
    NoFiles,
    /// The journal cannot be written, so no file is changed.
    #[error("nothing was changed: cannot write journal {path}: {error}")]
    Journal {
        /// The journal's path.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// There is no journal.
    #[error("nothing to undo")]
    NothingToUndo,
    /// The journal is damaged.
    #[error("cannot read journal {path}: {why}")]
    Damaged {
        /// The journal's path.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// Matching failed, or the template names an unknown group.
    #[error("{0}")]
    Matcher(String),
}

/// The result of a replacement or an undo.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// Files that were changed.
    pub done: Vec<PathBuf>,
    /// Files that were skipped, each with the reason.
    pub refused: Vec<(PathBuf, String)>,
}
