//! Access to one process that cannot reach another process with the same pid.

use std::io;

use qd_host_model::ProcessId;
use qd_inspect::PinnedProcess;
use qd_root::{Capability, HostRequest};
use rustix::{io::Errno, process::Signal};
use serde::de::DeserializeOwned;

const SIGNAL_OPERATION: &str = "signal";

/// A failure to access a process.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The process has ended. Its pid may belong to another one now.
    #[error("process {0} has exited")]
    Exited(u32),
    /// The process belongs to another user, or is protected.
    #[error("cannot {operation} process {pid}: permission denied; {}", denial_remedy(.operation))]
    Denied {
        /// The verb phrase for what was attempted.
        operation: &'static str,
        /// The process.
        pid: u32,
    },
    /// Any other failure.
    #[error("cannot {operation} process {pid}: {source}")]
    Io {
        /// The verb phrase for what was attempted.
        operation: &'static str,
        /// The process.
        pid: u32,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    pub(crate) fn new(operation: &'static str, pid: u32, source: io::Error) -> Self {
        match Errno::from_io_error(&source) {
            Some(Errno::NOENT | Errno::SRCH) => Self::Exited(pid),
            Some(Errno::ACCESS | Errno::PERM) => Self::Denied { operation, pid },
            _ => Self::Io { operation, pid, source },
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Exited(_) => Errno::SRCH.into(),
            Error::Denied { .. } => Errno::PERM.into(),
            Error::Io { source, .. } => source,
        }
    }
}

fn denial_remedy(operation: &str) -> String {
    qd_root::remedy(if operation == SIGNAL_OPERATION {
        Capability::Kill
    } else {
        Capability::SysPtrace
    })
}

/// Returns the root helper's response to a request about a process, or `None` while the root view is off.
pub(crate) fn as_root<T: DeserializeOwned>(
    request: HostRequest,
    operation: &'static str,
    pid: u32,
) -> Option<Result<T, Error>> {
    let response = qd_root::current()?.host(request).and_then(|channel| channel.receive());
    Some(response.map_err(|error| Error::new(operation, pid, error)))
}

/// Opens a process and checks its start time.
pub(crate) fn open(id: ProcessId, operation: &'static str) -> Result<PinnedProcess, Error> {
    PinnedProcess::open(id).map_err(|error| Error::new(operation, id.pid, error))
}

/// Sends a signal through a pidfd, after checking the process's start time. In the root view, the helper sends it.
///
/// # Errors
/// When the process has exited, or may not be signalled by this user.
pub fn signal(id: ProcessId, signal: Signal) -> Result<(), Error> {
    let request = HostRequest::Signal(id.pid, id.start_ticks, signal.as_raw());
    if let Some(response) = as_root(request, SIGNAL_OPERATION, id.pid) {
        return response;
    }
    let process = open(id, SIGNAL_OPERATION)?;
    process
        .signal(signal)
        .map_err(|error| Error::new(SIGNAL_OPERATION, id.pid, error))
}
