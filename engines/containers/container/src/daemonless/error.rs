//! The error of operations on containers without a daemon.

use std::{fmt::Display, io};

/// Docker's exit status for a failure of the engine rather than of the command.
pub(crate) const ENGINE_FAILURE: u8 = 125;

/// A failed operation. Its `Display` is a complete message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No container has this name or ID.
    #[error("container `{0}` not found")]
    NotFound(String),
    /// A setting is invalid or unsupported.
    #[error("{0}")]
    Invalid(String),
    /// The operation conflicts with the state of a container.
    #[error("{0}")]
    Conflict(String),
    /// `qd-oci` is not installed.
    #[error(
        "the container runtime qd-oci was not found in $QD_OCI, beside qd or in PATH. It is in the release archive. To \
         build it, run `apt-get install libseccomp-dev libelf-dev zlib1g-dev pkg-config make` and then `cargo install \
         --locked --path app/oci/.package`. Or use another runtime: `qd container run --runtime runc`"
    )]
    RuntimeNotFound,
    /// pasta is not installed.
    #[error("pasta is not installed (package passt)")]
    PastaNotFound,
    /// The monitor or the runtime could not run the container.
    #[error("{message}")]
    Run {
        /// 127 if the command was not found, 126 if it is not executable, otherwise 125.
        status: u8,
        /// The cause.
        message: String,
    },
    /// The image is unusable.
    #[error(transparent)]
    Image(#[from] qd_image::Error),
    /// A system call failed.
    #[error("cannot {operation}: {source}")]
    Io {
        /// A verb and its object.
        operation: String,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    /// Returns the status with which `docker run` reports such an error: 125, 126 or 127.
    #[must_use]
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Run { status, .. } => *status,
            _ => ENGINE_FAILURE,
        }
    }

    pub(crate) fn run(message: impl Into<String>) -> Self {
        Self::Run {
            status: ENGINE_FAILURE,
            message: message.into(),
        }
    }
}

pub(crate) trait IoContext<T> {
    /// Names the operation, in words that follow "cannot".
    fn context(self, operation: impl Display) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> IoContext<T> for Result<T, E> {
    fn context(self, operation: impl Display) -> Result<T, Error> {
        self.map_err(|source| Error::Io {
            operation: operation.to_string(),
            source: source.into(),
        })
    }
}
