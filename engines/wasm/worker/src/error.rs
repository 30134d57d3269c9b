//! Errors of loading a project.

use std::{
    fmt,
    path::{Path, PathBuf},
};

/// A position in one of the user's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The absolute path.
    pub file: PathBuf,
    /// The line, from 1.
    pub line: u32,
    /// The column, from 1.
    pub column: u32,
}

impl Position {
    /// Converts a byte offset in `text`, the contents of `file`.
    pub(crate) fn from_offset(file: &Path, text: &str, offset: usize) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let last_line = before.rsplit('\n').next().unwrap_or_default();
        Position {
            file: file.to_owned(),
            line: before.split('\n').count() as u32,
            column: last_line.chars().count() as u32 + 1,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file.display(), self.line, self.column)
    }
}

/// The reason that a project cannot be loaded. It is displayed as `file:line:column: message`.
///
/// The paths of a running Worker's errors are displayed relative to its project, so that a narrow pane shows the line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadError {
    /// The cause, and a line for each further problem. It may contain control characters from the user's files.
    pub message: String,
    /// The position of the first problem, if known.
    pub position: Option<Position>,
    pub(crate) root: Option<PathBuf>,
}

impl LoadError {
    pub(crate) fn new(message: impl ToString, position: Option<Position>) -> Self {
        let message = message.to_string();
        LoadError {
            message,
            position,
            root: None,
        }
    }

    pub(crate) fn unreadable(path: &Path, cause: impl fmt::Display) -> Self {
        Self::new(format!("cannot read {}: {cause}", path.display()), None)
    }

    /// Combines several errors, or returns `None` if there are none.
    pub(crate) fn join(errors: impl IntoIterator<Item = Self>) -> Option<Self> {
        let errors = errors.into_iter().take(qd_tree::MAX_ERRORS);
        errors.reduce(|first, next| Self::new(format!("{}\n{next}", first.message), first.position))
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let position = self.position.as_ref().map(|position| format!("{position}: "));
        let text = position.unwrap_or_default() + &self.message;
        f.write_str(
            &self
                .root
                .as_ref()
                .map(|root| relative_paths(&text, root))
                .unwrap_or(text),
        )
    }
}

impl std::error::Error for LoadError {}

/// Removes `root` from the start of the paths in a message.
pub(crate) fn relative_paths(text: &str, root: &Path) -> String {
    let prefix = format!("{}/", root.display());
    let text = text.strip_prefix(&prefix).unwrap_or(text);
    text.replace(&format!(" {prefix}"), " ")
        .replace(&format!("\n{prefix}"), "\n")
}
