//! The reasons for which a server cannot be read.

use std::io;

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

/// The result of a request to a server.
pub type Result<T> = std::result::Result<T, DatabaseError>;

/// A failure to reach, enter or read a server. It never contains a password.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum DatabaseError {
    /// The caller's gate has refused the connection or statement.
    #[error("no statement may be sent")]
    NotPermitted,
    /// A local server has no socket that qd can see.
    #[error("its socket was not found")]
    NoSocket,
    /// The socket of a local server belongs to another process.
    #[error("another process has its socket")]
    WrongPeer,
    /// The server asked for a password, and the login has none.
    #[error("it requires a password")]
    PasswordRequired,
    /// The user's settings for a local server are invalid or unsupported.
    #[error("{0}")]
    Settings(String),
    /// TLS could not be set up, or is not safe enough for the password. The text names the setting to change.
    #[error("{0}")]
    Tls(String),
    /// The server's authentication method, or a statement, needs something that qd does not do.
    #[error("{0}")]
    Unsupported(String),
    /// The request is about a database server's own work, and the server is PgBouncer.
    #[error("not supported on PgBouncer; use the PostgreSQL server behind it")]
    UnsupportedByPooler,
    /// A cancel was requested for an idle session.
    #[error("it runs no statement, so a cancel would do nothing; terminate it instead")]
    NothingToCancel,
    /// A session's statement cannot be explained safely.
    #[error(transparent)]
    NotExplainable(#[from] crate::views::ExplainRefusal),
    /// The login would see only its own sessions.
    #[error("this login cannot see other users' sessions; it lacks {missing}")]
    Unprivileged {
        /// The role or privilege, such as `pg_read_all_stats` or `PROCESS`.
        missing: String,
    },
    /// The server did not reply.
    #[error("timed out")]
    TimedOut,
    /// The reply does not follow the protocol, or exceeds a limit.
    #[error("invalid or oversized reply")]
    InvalidReply,
    /// The server's own error.
    #[error("{message}")]
    Refused {
        /// An SQLSTATE, a MySQL error number or a Redis prefix.
        code: String,
        /// The server's text.
        message: String,
    },
    /// The connection could not be opened, or was lost.
    #[error("{0}")]
    Io(String),
    /// MySQL lists no table, and may hide some from the login.
    #[error("this login sees no table; it needs SELECT on the databases to list")]
    NoVisibleTables,
    /// InnoDB's status does not show the latest deadlock.
    #[error(transparent)]
    DeadlockUnknown(#[from] crate::views::DeadlockError),
}

impl From<io::Error> for DatabaseError {
    fn from(error: io::Error) -> Self {
        // The streams below the protocol libraries wrap their own errors.
        error.downcast().unwrap_or_else(|error| Self::Io(error.to_string()))
    }
}

impl From<rustix::io::Errno> for DatabaseError {
    fn from(error: rustix::io::Errno) -> Self {
        io::Error::from(error).into()
    }
}

impl DatabaseError {
    /// Returns the code of the server's own error, or else an empty string.
    pub fn code(&self) -> &str {
        match self {
            Self::Refused { code, .. } => code,
            _ => "",
        }
    }
}

/// One view of a server. An empty list always means that the server has reported none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub enum Reading<T> {
    /// It has not been requested yet.
    #[default]
    Pending,
    /// The server's reply, and when it arrived.
    Read(Timestamp, T),
    /// The latest attempt has failed.
    Failed(DatabaseError),
}
