//! The errors of finding and controlling guests.

use std::{fmt::Display, io};

use serde::{Deserialize, Serialize};

/// A failed request. It can be sent from a root worker to its session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// The guest is gone, or is no longer in the run that was confirmed.
    #[error("it has stopped or restarted since it was listed")]
    Changed,
    /// The named object needs more privileges.
    #[error("{0}: permission denied")]
    Denied(String),
    /// Another client uses the console.
    #[error("its console is in use by {holder}")]
    Held {
        /// The client.
        holder: String,
        /// The effect of attaching anyway.
        takeover: Takeover,
    },
    /// Any other failure, with its cause.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Converts the error of an operation on `object`.
    pub fn io(object: impl Display, error: impl Into<io::Error>) -> Self {
        let error = error.into();
        match error.kind() {
            io::ErrorKind::PermissionDenied => Self::Denied(object.to_string()),
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::Failed(format!("{object} timed out")),
            _ => Self::Failed(format!("{object}: {error}")),
        }
    }
}

impl From<&str> for Error {
    fn from(cause: &str) -> Self {
        Self::Failed(cause.to_owned())
    }
}

/// The effect of attaching to a console that another client holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Takeover {
    /// libvirt disconnects the holder.
    Disconnects,
    /// Both stay attached, and each gets a part of the output.
    Shares,
    /// It is impossible: QEMU serves the holder until that leaves.
    Impossible,
}
