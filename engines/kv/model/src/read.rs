//! Column families, key ranges and the snapshot trait.

use std::fmt;

/// A column family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Cf {
    /// Long transactional values, by encoded key and start timestamp.
    Default = 0,
    /// Transaction locks, by encoded key.
    Lock = 1,
    /// Commit records, by encoded key and commit timestamp.
    Write = 2,
    /// Raw values and their expiry times, by key.
    Raw = 3,
}

impl Cf {
    /// All column families.
    pub const ALL: [Self; 4] = [Self::Default, Self::Lock, Self::Write, Self::Raw];

    /// Returns the column family with this discriminant.
    pub const fn from_number(n: u8) -> Option<Self> {
        match n {
            0 => Some(Self::Default),
            1 => Some(Self::Lock),
            2 => Some(Self::Write),
            3 => Some(Self::Raw),
            _ => None,
        }
    }

    /// Returns TiKV's name for it, or `raw`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Lock => "lock",
            Self::Write => "write",
            Self::Raw => "raw",
        }
    }
}

impl fmt::Display for Cf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A key range from `start` (inclusive) to `end` (exclusive). An empty `end` is unbounded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range<'a> {
    /// The first key.
    pub start: &'a [u8],
    /// The exclusive end, or empty if unbounded.
    pub end: &'a [u8],
}

impl<'a> Range<'a> {
    /// Creates the range `start..end`.
    pub const fn new(start: &'a [u8], end: &'a [u8]) -> Self {
        Self { start, end }
    }

    /// Returns whether the range contains a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        contains(self.start, self.end, key)
    }

    /// Returns whether the range contains no key.
    pub fn is_empty(&self) -> bool {
        !self.end.is_empty() && self.end <= self.start
    }
}

/// Returns whether `key` is in `start..end`. An empty `end` is unbounded.
pub fn contains(start: &[u8], end: &[u8], key: &[u8]) -> bool {
    key >= start && (end.is_empty() || key < end)
}

/// The order of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Ascending keys.
    Forward,
    /// Descending keys.
    Backward,
}

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// An unrecoverable error in reading stored data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct ReadError {
    /// The error message.
    pub what: String,
}

impl ReadError {
    /// Creates an error from a message.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into() }
    }
}

/// A consistent view of a node's data.
pub trait Snapshot {
    /// Returns the value of a key.
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError>;

    /// Returns up to `limit` pairs of a range, in the given order.
    fn scan(&self, cf: Cf, range: Range<'_>, limit: usize, direction: Direction) -> Result<Vec<Pair>, ReadError>;

    /// Returns the first pair of a range.
    fn first(&self, cf: Cf, range: Range<'_>) -> Result<Option<Pair>, ReadError> {
        Ok(self.scan(cf, range, 1, Direction::Forward)?.pop())
    }
}

impl<S: Snapshot + ?Sized> Snapshot for &S {
    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        (**self).get(cf, key)
    }

    fn scan(&self, cf: Cf, range: Range<'_>, limit: usize, direction: Direction) -> Result<Vec<Pair>, ReadError> {
        (**self).scan(cf, range, limit, direction)
    }
}
