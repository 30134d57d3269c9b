//! API errors. A [`Fault`]'s text is the response's `fault_message`, and its [`Status`] gives the status code.

use thiserror::Error;

/// The HTTP status of an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// 400: the request is invalid or not allowed in this state.
    BadRequest,
    /// 413: the data to store is too large.
    TooLarge,
}

impl Status {
    /// The HTTP status code.
    pub const fn code(self) -> u16 {
        match self {
            Status::BadRequest => 400,
            Status::TooLarge => 413,
        }
    }
}

/// An API error. Its text is sent to the client as `fault_message`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Fault {
    /// No such method and path.
    #[error("Invalid request method and/or path: {method} {path}.")]
    Path {
        /// The method as it is written on the wire.
        method: &'static str,
        /// The path's first part.
        path: String,
    },
    /// A request that must not have a body has one.
    #[error("GET request cannot have a body.")]
    GetWithBody,
    /// A request that needs a body has none, or one that changes nothing.
    #[error("Empty {0} request.")]
    Empty(&'static str),
    /// The body is not JSON, or does not match the endpoint's schema.
    #[error("An error occurred when deserializing the json body of a request: {0}.")]
    Json(String),
    /// An empty ID.
    #[error("The ID cannot be empty.")]
    EmptyId,
    /// An id with other characters than letters, digits and underscores.
    #[error("API Resource IDs can only contain alphanumeric characters and underscores.")]
    BadId,
    /// The path and the body name different things.
    #[error("The id from the path [{path}] does not match the id from the body [{body}]!")]
    IdMismatch {
        /// The id in the path.
        path: String,
        /// The id in the body.
        body: String,
    },
    /// Allowed only before the start.
    #[error("The requested operation is not supported after starting the microVM.")]
    AfterStart,
    /// Allowed only after the start.
    #[error("The requested operation is not supported before starting the microVM.")]
    BeforeStart,
    /// A Firecracker feature that this engine does not support.
    #[error("The requested operation is not supported: {0}")]
    NotSupported(String),
    /// Invalid boot source.
    #[error("Boot source error: {0}")]
    BootSource(String),
    /// Invalid machine configuration.
    #[error("Machine config error: {0}")]
    Machine(String),
    /// Invalid CPU template.
    #[error("Configure CPU error: {0}")]
    Cpu(String),
    /// Invalid drive.
    #[error("Drive config error: {0}")]
    Drive(String),
    /// Invalid network interface.
    #[error("Network config error: {0}")]
    Network(String),
    /// Invalid vsock device.
    #[error("Vsock config error: {0}")]
    Vsock(String),
    /// Invalid balloon.
    #[error("Balloon config error: {0}")]
    Balloon(String),
    /// Invalid entropy device.
    #[error("Entropy config error: {0}")]
    Entropy(String),
    /// Invalid serial configuration.
    #[error("Serial error: {0}")]
    Serial(String),
    /// Invalid MMDS configuration.
    #[error("MMDS config error: {0}")]
    MmdsConfig(String),
    /// Invalid MMDS document.
    #[error("MMDS error: {0}")]
    Mmds(String),
    /// MMDS would grow beyond its limit.
    #[error("MMDS limit exceeded error: {0}")]
    MmdsLimit(String),
    /// Invalid logger configuration.
    #[error("Logger error: {0}")]
    Logger(String),
    /// Invalid metrics configuration.
    #[error("Metrics error: {0}")]
    Metrics(String),
    /// The machine did not start.
    #[error("Start microvm error: {0}")]
    Start(String),
    /// A snapshot was not written.
    #[error("Create snapshot error: {0}")]
    SnapshotCreate(String),
    /// A snapshot was not loaded.
    #[error("Load snapshot error: {0}")]
    SnapshotLoad(String),
    /// An operation on a running machine failed.
    #[error("Internal VMM error: {0}")]
    Vmm(String),
}

impl Fault {
    /// Returns the HTTP status.
    pub const fn status(&self) -> Status {
        match self {
            Fault::MmdsLimit(_) => Status::TooLarge,
            _ => Status::BadRequest,
        }
    }

    /// Returns the response body: an object with `fault_message`.
    pub fn body(&self) -> String {
        serde_json::json!({ "fault_message": self.to_string() }).to_string()
    }
}

impl From<serde_json::Error> for Fault {
    fn from(e: serde_json::Error) -> Fault {
        Fault::Json(e.to_string())
    }
}
