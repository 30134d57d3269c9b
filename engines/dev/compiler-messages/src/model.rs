//! The diagnostic type. Lines and columns count from 1, and a column counts Unicode scalar values.

use std::{fmt, path::Path, sync::Arc};

use serde::{Deserialize, Serialize};

/// The importance of a finding, in the order of listing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A syntax error, a compiler's error, an unreadable file or a failed run.
    #[default]
    Error,
    /// A compiler's warning.
    Warning,
    /// A violation of a linter's rule, even if the linter calls it an error.
    Lint,
}

impl Severity {
    /// Returns the lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Lint => "lint",
        }
    }
}

/// A position in a file or a notebook's cell. It deserializes from ruff's `{"row": 1, "column": 1}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The line.
    #[serde(alias = "row")]
    pub line: u32,
    /// The character in the line.
    pub column: u32,
}

/// The text that a finding refers to. Compilers often omit the column and the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Range {
    /// The first line.
    pub line: u32,
    /// The first character.
    pub column: Option<u32>,
    /// The position after the last character.
    pub end: Option<Position>,
}

/// A replacement of text. It deserializes from ruff's JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The first replaced character.
    #[serde(alias = "location")]
    pub start: Position,
    /// The position after the last replaced character.
    #[serde(alias = "end_location")]
    pub end: Position,
    /// The new text.
    pub content: String,
}

/// An automatic correction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Fix {
    /// The tool's description of the correction.
    pub message: String,
    /// Whether the tool guarantees that the code keeps its meaning.
    pub is_safe: bool,
    /// The replacements, which do not overlap.
    pub edits: Vec<Edit>,
}

/// A finding of a linter or a compiler. Its texts are the tool's own, so escape them for a terminal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diagnostic {
    /// The program, such as `ruff`, `cc` (gcc or clang) or `pytest`, or `task` for a failure without a recognized message.
    pub tool: &'static str,
    /// The build task that printed it.
    pub task: Option<Arc<str>>,
    /// The file, as an absolute path.
    pub path: Option<Arc<Path>>,
    /// The position in the file, or in the cell if there is one.
    pub range: Option<Range>,
    /// The notebook's cell, from 1.
    pub cell: Option<u32>,
    /// The importance.
    pub severity: Severity,
    /// The rule or error code: `F401`, `E0308`, `TS2322`, `-Wunused-variable`.
    pub code: Option<String>,
    /// The main message.
    pub message: String,
    /// Further lines in the tool's order: notes, help and include chains.
    pub notes: Vec<String>,
    /// The automatic correction, if the tool can apply one.
    pub fix: Option<Fix>,
}

impl Diagnostic {
    /// Returns `path:line:column` as far as it is known, with the path relative to `base` if it is below it.
    pub fn location(&self, base: &Path) -> Option<String> {
        let path = self.path.as_deref()?;
        let mut text = path.strip_prefix(base).unwrap_or(path).display().to_string();
        text.extend(self.cell.map(|cell| format!(":cell {cell}")));
        let numbers = self.range.iter().flat_map(|range| [Some(range.line), range.column]);
        text.extend(numbers.flatten().map(|number| format!(":{number}")));
        Some(text)
    }
}

impl fmt::Display for Diagnostic {
    /// Writes `severity[code]: message`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = self.code.as_ref().map(|code| format!("[{code}]")).unwrap_or_default();
        write!(f, "{}{code}: {}", self.severity.as_str(), self.message)
    }
}
