//! The errors of a connection with a local etcd's own certificates.

use std::io;

use qd_kv_view::CommandError;

use crate::etcd::SetupError;

/// A failure of the worker, which sends it to its parent as one line.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error("invalid request: expected `ALPN LOCAL [MEMBER]`")]
    InvalidRequest,
    #[error("local certificates need an IP address of this machine; use 127.0.0.1")]
    NotAnIpAddress,
    #[error("connection refused")]
    Refused,
    #[error("timed out")]
    TimedOut,
    #[error("no etcd of this machine listens there; name the certificates instead")]
    NoServer,
    #[error("this etcd names no certificate; connect without local certificates")]
    NoCertificate,
    #[error("no such https URL")]
    UnknownMember,
    /// A failure of the local member, which proves nothing about another one.
    #[error("not asked, because the local member does not list it: {0}")]
    NotListed(Box<WorkerError>),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl WorkerError {
    pub(super) fn into_not_listed(self) -> Self {
        Self::NotListed(Box::new(self))
    }
}

impl From<rustix::io::Errno> for WorkerError {
    fn from(errno: rustix::io::Errno) -> Self {
        Self::Io(errno.into())
    }
}

impl From<tokio::time::error::Elapsed> for WorkerError {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Self::TimedOut
    }
}

/// A failure to get a connection from a worker.
#[derive(Debug, thiserror::Error)]
pub(super) enum TunnelError {
    #[error("only root can read its certificates; {remedy}")]
    NeedsRoot { remedy: String },
    #[error("the etcd worker has exited")]
    WorkerExited,
    /// The message of a [`WorkerError`].
    #[error("{0}")]
    Worker(String),
}

impl From<TunnelError> for io::Error {
    fn from(error: TunnelError) -> Self {
        match error {
            TunnelError::NeedsRoot { .. } => Self::new(io::ErrorKind::PermissionDenied, error),
            TunnelError::WorkerExited | TunnelError::Worker(_) => Self::other(error),
        }
    }
}
