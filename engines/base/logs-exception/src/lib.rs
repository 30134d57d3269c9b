//! Parses the stack traces of Python, Java, Node, Go, Rust, PHP, Ruby and .NET, and groups equal exceptions.
//!
//! The log viewer and the diagnosis both call [`Exception::parse`], through `qd_catalog::Catalog::exception`, which
//! knows the libraries. Everything here is a log's text: it may be shown, but not opened or put into a command.

mod chain;
mod frame;
mod go;
mod group;
mod header;
mod python;
mod rust;
#[cfg(test)]
mod tests;
mod text;

use std::fmt;

pub use group::GroupId;

/// The rest of a longer text is ignored.
pub const MAX_TEXT_BYTES: usize = 1 << 20;
/// The number of exceptions of a chain that are stored. Those in the middle are dropped.
const MAX_CHAIN: usize = 16;
/// The limit for a type, a message, a function and a path.
const MAX_PART_BYTES: usize = 500;
/// The type of an error whose runtime prints none.
const UNTYPED: &str = "error";

/// The language whose runtime printed a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// Python.
    Python,
    /// Java, and the other languages of the JVM.
    Java,
    /// JavaScript and TypeScript.
    Node,
    /// Go.
    Go,
    /// Rust.
    Rust,
    /// PHP.
    Php,
    /// Ruby.
    Ruby,
    /// C#, and the other languages of .NET.
    DotNet,
}

impl Language {
    /// Returns the name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Python => "python",
            Self::Java => "java",
            Self::Node => "node",
            Self::Go => "go",
            Self::Rust => "rust",
            Self::Php => "php",
            Self::Ruby => "ruby",
            Self::DotNet => "dotnet",
        }
    }
}

/// A frame of a stack trace. It is displayed as `charge (shop.py:9)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The language.
    pub language: Language,
    /// The function. It is empty if it is anonymous or not printed.
    pub function: String,
    /// The path, with forward slashes. It is empty if it is not printed.
    pub file: String,
    /// The line number.
    pub line: Option<u32>,
}

/// One exception of a chain. It is displayed as `TYPE: MESSAGE`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Throwable {
    /// The type, such as `java.io.IOException`. Go and Rust have `panic`, and an error without a type has `error`.
    pub kind: String,
    /// The first line of the message.
    pub message: String,
    /// The index of the line that names it. `None` if none does, or if the text had to be split into lines.
    pub line_index: Option<usize>,
    /// The innermost frame that is not in a library or the runtime.
    pub own_frame: Option<Frame>,
    /// The innermost frame of all.
    pub innermost_frame: Option<Frame>,
}

/// An exception and its causes. It is displayed on one line, with its root cause and top frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exception {
    outermost: Throwable,
    causes: Vec<Throwable>,
}

/// Returns whether the description of a frame is that of a library. It has the path, or `at PACKAGE.Class.method` for
/// Java and .NET, `go:PACKAGE.Function` for Go and `rust:CRATE::function` for Rust.
pub type LibraryTest<'a> = &'a dyn Fn(&str) -> bool;

impl Exception {
    /// Parses the message of an entry, with its further lines. An exception needs a frame, a cause or a line of its
    /// own, so there is none in a message that only mentions one.
    #[must_use]
    pub fn parse(text: &str, is_library: LibraryTest<'_>) -> Option<Self> {
        let text = &text[..text.floor_char_boundary(MAX_TEXT_BYTES)];
        let restored = text::restore_lines(text);
        let lines = text::lines(&restored);
        let mut chain = python::parse(&lines, is_library)
            .or_else(|| rust::parse(&lines, is_library).map(|panic| vec![panic]))
            .or_else(|| go::parse(&lines, is_library).map(|panic| vec![panic]))
            .or_else(|| chain::parse(&lines, is_library))?;
        if restored.lines().count() != text.lines().count() {
            chain.iter_mut().for_each(|link| link.line_index = None);
        }
        let mut chain = chain.into_iter();
        Some(Self {
            outermost: chain.next()?,
            causes: chain.collect(),
        })
    }

    /// Returns the exception that was caught or that ended the program.
    #[must_use]
    pub fn outermost(&self) -> &Throwable {
        &self.outermost
    }

    /// Returns the last of its causes, if it has any.
    #[must_use]
    pub fn root_cause(&self) -> Option<&Throwable> {
        self.causes.last()
    }

    fn chain_from_root(&self) -> impl Iterator<Item = &Throwable> {
        self.causes.iter().rev().chain([&self.outermost])
    }

    /// Returns the application's frame that is nearest to the root cause.
    #[must_use]
    pub fn top_frame(&self) -> Option<&Frame> {
        self.chain_from_root().find_map(|link| link.own_frame.as_ref())
    }

    /// Returns the innermost frame, even if it is in a library.
    #[must_use]
    pub fn innermost_frame(&self) -> Option<&Frame> {
        self.chain_from_root().find_map(|link| link.innermost_frame.as_ref())
    }

    /// Returns the frame of its group: the top frame, or the innermost one if all are in libraries.
    #[must_use]
    pub fn group_frame(&self) -> Option<&Frame> {
        self.top_frame().or(self.innermost_frame())
    }

    /// Returns the language, unless there are no frames.
    #[must_use]
    pub fn language(&self) -> Option<Language> {
        self.group_frame().map(|frame| frame.language)
    }
}

impl Throwable {
    /// Returns whether the trace names its type.
    #[must_use]
    pub fn is_typed(&self) -> bool {
        self.kind != UNTYPED && self.kind != python::INCOMPLETE
    }

    /// Returns the type without its namespace.
    #[must_use]
    pub fn class(&self) -> &str {
        header::class_of(&self.kind)
    }

    /// Returns the type without its namespace, and the message.
    #[must_use]
    pub fn short_text(&self) -> String {
        Self::new(self.class(), &self.message).to_string()
    }

    fn new(kind: &str, message: &str) -> Self {
        Self {
            // JSON doubles the backslashes of PHP's namespaces.
            kind: bounded(kind).replace("\\\\", "\\").trim_start_matches('\\').to_owned(),
            message: bounded(message).to_owned(),
            ..Self::default()
        }
    }

    /// Adds the caller of the frames so far.
    fn push_caller(&mut self, frame: Frame, is_library: LibraryTest<'_>) {
        if self.own_frame.is_none() && !frame.is_library(is_library) {
            self.own_frame = Some(frame.clone());
        }
        self.innermost_frame.get_or_insert(frame);
    }
}

fn bounded(text: &str) -> &str {
    text[..text.floor_char_boundary(MAX_PART_BYTES)].trim()
}

/// Appends to a chain. A full one keeps its start and its new end.
fn push_bounded(chain: &mut Vec<Throwable>, link: Throwable) {
    chain.truncate(MAX_CHAIN - 1);
    chain.push(link);
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.outermost)?;
        if let Some(cause) = self.root_cause() {
            write!(f, ", caused by {cause}")?;
        }
        self.top_frame().map_or(Ok(()), |frame| write!(f, ", at {frame}"))
    }
}

impl fmt::Display for Throwable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.message.is_empty() {
            f.write_str(&self.kind)
        } else if self.kind == UNTYPED {
            f.write_str(&self.message)
        } else {
            write!(f, "{}: {}", self.kind, self.message)
        }
    }
}

impl Frame {
    /// Returns the file's name and the line, or the function if no file is printed.
    #[must_use]
    pub fn position(&self) -> String {
        match (self.file.rsplit('/').next().unwrap_or_default(), self.line) {
            ("", _) => self.function.clone(),
            (name, Some(line)) => format!("{name}:{line}"),
            (name, None) => name.to_owned(),
        }
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.function.is_empty() || self.file.is_empty() {
            f.write_str(&self.position())
        } else {
            write!(f, "{} ({})", self.function, self.position())
        }
    }
}
