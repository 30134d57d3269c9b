//! The errors that the session shows to a user or returns to a command.

use std::{fmt::Display, io, path::PathBuf};

use qd_mux::{ApplyError, PaneId};
use qd_pane::Refused;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Model(#[from] ApplyError),
    #[error(transparent)]
    Socket(#[from] qd_sockets::SocketError),
    /// A pane's error, or one that occurs in a single place.
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("pane {0} not found")]
    PaneNotFound(PaneId),
    #[error("there is no pane")]
    NoPane,
    #[error("there is no tab")]
    NoTab,
    #[error("no client is attached")]
    NoClient,
    #[error("a replay is read-only")]
    ReadOnly,
    #[error("cannot write {}: {}", .0.display(), .1)]
    Write(PathBuf, io::Error),
}

impl Error {
    pub(crate) fn refused(cause: impl Display) -> Self {
        Self::Refused(Refused(cause.to_string()))
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::Refused(Refused(message))
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}
