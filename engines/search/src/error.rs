//! Command-line and search errors.

use std::io;

/// An error that prevents or aborts a search.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments have invalid syntax.
    #[error("invalid arguments: {0}")]
    Syntax(lexopt::Error),
    /// There is no flag of this name.
    #[error("unrecognized flag {flag}{}", similar_flags(.similar))]
    UnknownFlag {
        /// The flag as it was given, with its dashes.
        flag: String,
        /// Flags with similar names.
        similar: Vec<&'static str>,
    },
    /// A flag needs a value and none follows it.
    #[error("missing value for flag {flag}: {source}")]
    MissingValue {
        /// The flag as it was given, with its dashes.
        flag: String,
        /// The parser's error.
        source: lexopt::Error,
    },
    /// A flag's value is invalid.
    #[error("error parsing flag {flag}: {source}")]
    BadValue {
        /// The flag as it was given, with its dashes.
        flag: String,
        /// The cause.
        source: ValueError,
    },
    /// No pattern was given and the mode needs one.
    #[error("at least one pattern is required")]
    NoPattern,
    /// The pattern is not valid UTF-8.
    #[error("the pattern is not valid UTF-8")]
    PatternNotUtf8,
    /// Standard input is used twice.
    #[error("cannot read standard input twice: {0}")]
    StdinTwice(&'static str),
    /// The regex engine rejected the pattern.
    #[error("{0}")]
    Pattern(String),
    /// The working directory is gone.
    #[error("cannot get the current directory (was it deleted?): {0}")]
    CurrentDir(io::Error),
    /// The file system does not keep the time to sort by.
    #[error("sorting by {what} time is unsupported: {source}")]
    Sort {
        /// The timestamp to sort by.
        what: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// A glob or file type is invalid.
    #[error(transparent)]
    Ignore(#[from] ignore::Error),
    /// A preprocessor or helper program was not found.
    #[error(transparent)]
    Command(#[from] grep_cli::CommandError),
    /// An index operation failed.
    #[error(transparent)]
    Index(#[from] qd_search_index::Error),
    /// An I/O error, or a pattern file that is not valid UTF-8.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Error {
    /// Returns whether the reader closed the output pipe.
    #[must_use]
    pub fn is_broken_pipe(&self) -> bool {
        matches!(self, Error::Io(e) if e.kind() == io::ErrorKind::BrokenPipe)
    }
}

/// An invalid flag value.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    /// Invalid UTF-8.
    #[error("the value is not valid UTF-8")]
    NotUtf8,
    /// Invalid UTF-8 in a separator, where escapes can be used instead.
    #[error("separator must be valid UTF-8; other bytes can be written as escapes, like \\xFF")]
    SeparatorNotUtf8,
    /// An invalid number.
    #[error("invalid number: {0}")]
    Number(#[from] std::num::ParseIntError),
    /// An invalid size.
    #[error("invalid size: {0}")]
    Size(#[from] grep_cli::ParseSizeError),
    /// A size that overflows `usize`.
    #[error("the size is too large")]
    TooBig,
    /// A value that is not among the choices.
    #[error("'{given}' is not one of: {}", .choices.join(", "))]
    Choice {
        /// The given value.
        given: String,
        /// The valid values.
        choices: &'static [&'static str],
    },
    /// An invalid colour or style.
    #[error(transparent)]
    Color(#[from] grep_printer::ColorError),
    /// An unknown encoding.
    #[error(transparent)]
    Encoding(#[from] grep_searcher::ConfigError),
    /// An invalid hyperlink format.
    #[error("invalid hyperlink format: {0}")]
    Hyperlink(#[from] grep_printer::HyperlinkFormatError),
    /// A path separator that is not exactly one byte.
    #[error("a path separator must be one byte, but '{given}' is {length} bytes; if your shell expands '/', use '//'")]
    PathSeparator {
        /// The given value.
        given: String,
        /// Its length in bytes.
        length: usize,
    },
    /// The flag was given more often than it has levels.
    #[error("the flag can be given at most {0} times")]
    TooOften(u8),
}

fn similar_flags(names: &[&'static str]) -> String {
    if names.is_empty() {
        return String::new();
    }
    let list: Vec<String> = names.iter().map(|n| format!("--{n}")).collect();
    format!("; did you mean {}?", list.join(", "))
}
