//! Configuration errors with source spans.

use crate::Span;

/// The number of errors reported for one configuration.
pub const MAX_ERRORS: usize = 100;

/// Keeps the first [`MAX_ERRORS`] distinct errors, and adds a note if there are more.
///
/// Rendering an error scans its file, so an unbounded list would take quadratic time.
pub fn limit_errors(errors: Vec<ConfigError>) -> Vec<ConfigError> {
    let mut kept = Vec::new();
    for error in errors {
        if kept.contains(&error) {
            continue;
        }
        if kept.len() == MAX_ERRORS {
            kept.push(ConfigError::new(format!(
                "only the first {MAX_ERRORS} problems are shown"
            )));
            break;
        }
        kept.push(error);
    }
    kept
}

/// An error in a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}{}", .suggestion.as_ref().map(|s| format!("; did you mean `{s}`?")).unwrap_or_default())]
pub struct ConfigError {
    /// The message: one sentence without a full stop.
    pub message: String,
    /// The location of the error, if it is in a file.
    pub span: Option<Span>,
    /// The closest valid word.
    pub suggestion: Option<String>,
    /// The key path to the error, outermost first: `sinks`, `out`, `encoding`.
    pub path: Vec<String>,
    /// Related locations, each with a label such as "first defined here".
    pub related: Vec<(String, Span)>,
}

impl ConfigError {
    /// Creates an error without a span. The decoder adds the span of the current node.
    pub fn new(message: impl Into<String>) -> ConfigError {
        ConfigError {
            message: message.into(),
            span: None,
            suggestion: None,
            path: Vec::new(),
            related: Vec::new(),
        }
    }

    /// Sets the span unless there already is one.
    pub fn at(mut self, span: Option<Span>) -> ConfigError {
        self.span = self.span.or(span);
        self
    }

    /// Replaces the span if `span` is `Some`.
    pub fn moved(mut self, span: Option<Span>) -> ConfigError {
        self.span = span.or(self.span);
        self
    }

    /// Sets the suggestion.
    pub fn suggest(mut self, word: Option<String>) -> ConfigError {
        self.suggestion = self.suggestion.or(word);
        self
    }

    /// Adds a related location if `span` is `Some`.
    pub fn related(mut self, what: impl Into<String>, span: Option<Span>) -> ConfigError {
        if let Some(span) = span {
            self.related.push((what.into(), span));
        }
        self
    }

    /// Prepends `key` to the path.
    pub fn within(mut self, key: impl Into<String>) -> ConfigError {
        self.path.insert(0, key.into());
        self
    }
}
