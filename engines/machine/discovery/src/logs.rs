//! The logs of a process, with this crate's errors.

use qd_host_model::ProcessId;
pub use qd_service_logs::{LogKind, LogSource, is_log_name};

use crate::process::Error;

/// Returns the logs of a process, the most likely first. Without a log file, those of its children and parent follow.
///
/// # Errors
/// When the process has exited, or its open files are hidden and it has no log elsewhere.
pub fn log_sources(id: ProcessId) -> Result<Vec<LogSource>, Error> {
    qd_service_logs::process_logs(id).map_err(|error| Error::new("list the log files of", id.pid, error))
}
