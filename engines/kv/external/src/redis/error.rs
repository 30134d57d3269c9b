//! The engine's errors.

/// The reason why a request failed. It never contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An option or request cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// Nothing listens at the address.
    #[error("connection refused")]
    Refused,
    /// The user may not open the socket.
    #[error("permission denied")]
    SocketDenied,
    /// The server did not respond in time.
    #[error("timed out after {} s", crate::redis::transport::TIMEOUT.as_secs())]
    TimedOut,
    /// The server closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// Any other failure of the connection.
    #[error("{0}")]
    Io(String),
    /// The port accepts only TLS.
    #[error("the port requires TLS")]
    NeedsTls,
    /// The TLS handshake failed.
    #[error("TLS failed: {0}")]
    Tls(String),
    /// The server requires a password, and none is set.
    #[error("a password is required (NOAUTH)")]
    NeedsLogin,
    /// The server rejected the user or the password.
    #[error("invalid user or password (WRONGPASS)")]
    WrongLogin,
    /// A discovered address requires a login, and may be another deployment's.
    #[error("it requires a login, and has not shown that it belongs to this deployment")]
    LoginWithheld,
    /// The server at a discovered address is not known to belong to the deployment, for this reason.
    #[error("{0}")]
    Unverified(String),
    /// The server accepts no further client.
    #[error("max number of clients reached")]
    MaxClients,
    /// The response is not what Redis sends.
    #[error("invalid response: not the Redis protocol")]
    Protocol,
    /// The response exceeds the size limit.
    #[error("the response exceeds {} MiB", crate::redis::transport::MAX_RESPONSE_BYTES >> 20)]
    TooLarge,
    /// An ACL denies this command, or the server has it under another name.
    #[error("{0} is denied by an ACL, renamed or unsupported")]
    Unavailable(String),
    /// An error response.
    #[error("{code} {message}")]
    Server {
        /// Its first word, such as `OOM`.
        code: String,
        /// The rest.
        message: String,
    },
    /// A change was requested while writes are off.
    #[error("read-only: writes are not enabled")]
    ReadOnly,
    /// A change was sent, and its response was lost.
    #[error("{0}; the change may have been applied")]
    Unconfirmed(Box<Error>),
}

impl Error {
    /// Returns the first word of an error response.
    pub(crate) fn code(&self) -> Option<&str> {
        match self {
            Self::Server { code, .. } => Some(code),
            _ => None,
        }
    }

    /// Returns whether another user or password could help.
    #[must_use]
    pub fn is_login(&self) -> bool {
        matches!(self, Self::NeedsLogin | Self::WrongLogin)
    }
}

impl From<&std::io::Error> for Error {
    fn from(error: &std::io::Error) -> Self {
        use std::io::ErrorKind as Kind;
        match error.kind() {
            Kind::ConnectionRefused => Self::Refused,
            Kind::TimedOut | Kind::WouldBlock => Self::TimedOut,
            Kind::UnexpectedEof | Kind::ConnectionReset | Kind::BrokenPipe => Self::Closed,
            Kind::FileTooLarge => Self::TooLarge,
            Kind::InvalidData => Self::Tls(error.to_string()),
            _ => Self::Io(error.to_string()),
        }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::from(&error)
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;
