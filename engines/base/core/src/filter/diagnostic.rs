//! Filter errors and warnings, with source spans.

use std::fmt;

use super::ast::Span;

/// The severity of a diagnostic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// The filter is valid but may contain a mistake.
    Warning,
    /// The filter is invalid.
    Error,
}

/// An error or warning about a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// The affected bytes. Always inside the text and on character boundaries.
    pub span: Span,
    /// The severity.
    pub level: Level,
    /// One sentence.
    pub message: String,
    /// Suggested replacements, most likely first.
    pub suggestions: Vec<String>,
}

impl Diagnostic {
    pub(super) fn error(span: Span, message: impl Into<String>) -> Diagnostic {
        Diagnostic {
            span,
            level: Level::Error,
            message: message.into(),
            suggestions: Vec::new(),
        }
    }

    pub(super) fn warning(span: Span, message: impl Into<String>, suggestions: Vec<String>) -> Diagnostic {
        Diagnostic {
            span,
            level: Level::Warning,
            message: message.into(),
            suggestions,
        }
    }

    /// Formats the filter text, a line of carets under the span, and the message.
    pub fn render(&self, text: &str) -> String {
        // Show the filter on one line even if it contains newlines.
        let line: String = text.chars().map(|c| if c.is_whitespace() { ' ' } else { c }).collect();
        let before = text.get(..self.span.start).unwrap_or(text).chars().count();
        let marked = text.get(self.span.range()).unwrap_or("").chars().count().max(1);
        format!("{line}\n{}{}\n{self}", " ".repeat(before), "^".repeat(marked))
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match self.suggestions.as_slice() {
            [] => Ok(()),
            list => write!(f, "; did you mean {}?", list.join(", ")),
        }
    }
}

impl std::error::Error for Diagnostic {}
