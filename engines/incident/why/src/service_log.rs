//! The entries that were read from a service's log.

use qd_diagnosis::ErrorSource;
use qd_watch_evidence::LogEntry;

/// The last entries of one log, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceLog {
    pub(crate) hop: usize,
    pub(crate) label: String,
    pub(crate) path: Option<String>,
    pub(crate) source: ErrorSource,
    /// Whether its writer is unknown, so that only the times of its lines link it to the hop.
    pub(crate) is_unowned: bool,
    pub(crate) entries: Vec<LogEntry>,
}
