//! The user's choices for an object.

use std::{fmt, str::FromStr};

/// The settings for [`start`](super::start).
#[derive(Debug, Clone, Default)]
pub struct ObjectOptions {
    /// The interface of the network programs that `hooks` does not name.
    pub interface: Option<String>,
    /// The hooks of programs, which replace those of their sections. A program may have several.
    pub hooks: Vec<Assignment>,
    /// The BTF types of maps' events or values, which replace the declared ones.
    pub types: Vec<Assignment>,
}

/// An argument of the form `NAME=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub(super) name: String,
    pub(super) value: String,
}

/// The error for an [`Assignment`] that lacks a name or a value.
#[derive(Debug, thiserror::Error)]
#[error("expected a name, `=` and a value")]
pub struct ParseAssignmentError;

impl FromStr for Assignment {
    type Err = ParseAssignmentError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() && !value.is_empty() => Ok(Self {
                name: name.to_owned(),
                value: value.to_owned(),
            }),
            _ => Err(ParseAssignmentError),
        }
    }
}

impl fmt::Display for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}
