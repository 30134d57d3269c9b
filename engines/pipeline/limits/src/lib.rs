//! Depth and size limits for events, paths and VRL programs.
//!
//! A stack overflow or a failed allocation aborts the process, and the `vrl` crate bounds neither. [`compile`] checks
//! the source, then wraps each expression that can build an unbounded value in a guard. A guard fails as any VRL
//! function does, so only one event is affected. Programs without such expressions are unchanged.

mod check;
mod guard;
mod nesting;
mod program;
mod rewrite;
mod source;
mod yaml;

#[cfg(test)]
mod tests;

use vrl::path::{OwnedSegment, OwnedValuePath};

pub use program::{CompileError, compile, run, with_compiler_stack};

/// The limit on the nesting of parsed input and the segments of a path. JSON has the same one.
pub const MAX_DEPTH: usize = 128;
/// The limit on the nesting of a value that a program builds.
const MAX_VALUE_DEPTH: usize = 2 * MAX_DEPTH;
/// The limit on the size of a value that a program decompresses, expands or repeats.
const MAX_VALUE_BYTES: usize = 128 << 20;
/// The limit on array indexes. Writing past the end of an array fills the gap with nulls.
const MAX_INDEX: isize = 1_000_000;
/// The lower limit on array indexes. Filling an array at its front takes quadratic time.
const MIN_INDEX: isize = -1_000;

/// A limit that an input exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The subject and the number of levels it may have.
    #[error("{0} is nested deeper than the limit of {1} levels")]
    Depth(&'static str, usize),
    /// The subject and its maximum size in bytes.
    #[error("{0} is larger than the limit of {mib} MiB", mib = .1 >> 20)]
    Size(&'static str, usize),
    /// The subject and its inclusive bounds.
    #[error("{0} is out of range: expected {1} to {2}")]
    Range(&'static str, isize, isize),
}

/// A path that cannot be written to.
#[derive(Debug, thiserror::Error)]
pub enum PathError {
    /// The text is not a path.
    #[error("invalid syntax")]
    Syntax,
    /// The path is too long or has too large an index.
    #[error(transparent)]
    Limit(#[from] LimitError),
}

/// Parses a path at which values will be inserted.
/// Fails on invalid syntax, more than [`MAX_DEPTH`] segments, or an index out of range.
pub fn parse_value_path(text: &str) -> Result<OwnedValuePath, PathError> {
    let path = vrl::path::parse_value_path(text).map_err(|_| PathError::Syntax)?;
    check_path(&path)?;
    Ok(path)
}

fn check_path(path: &OwnedValuePath) -> Result<(), LimitError> {
    check_segments(path.segments.iter().map(|segment| match segment {
        OwnedSegment::Field(_) => 0,
        OwnedSegment::Index(index) => *index,
    }))
}

/// Checks a path given as one index per segment, 0 for a field. Indexes add up, because each may fill an array.
fn check_segments(indexes: impl ExactSizeIterator<Item = isize>) -> Result<(), LimitError> {
    check_depth("the path", indexes.len(), MAX_DEPTH)?;
    let (mut low, mut high) = (0isize, 0isize);
    for index in indexes {
        low = low.saturating_add(index.min(0));
        high = high.saturating_add(index.max(0));
    }
    if low < MIN_INDEX || high > MAX_INDEX {
        return Err(LimitError::Range("the array index", MIN_INDEX, MAX_INDEX));
    }
    Ok(())
}

fn check_depth(subject: &'static str, depth: usize, limit: usize) -> Result<(), LimitError> {
    if depth > limit {
        return Err(LimitError::Depth(subject, limit));
    }
    Ok(())
}

fn check_size(subject: &'static str, bytes: usize) -> Result<(), LimitError> {
    if bytes > MAX_VALUE_BYTES {
        return Err(LimitError::Size(subject, MAX_VALUE_BYTES));
    }
    Ok(())
}
