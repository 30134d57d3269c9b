//! Reads the systemd journal within budgets, and attributes its entries to their writers.

pub(crate) mod follow;
pub(crate) mod query;
pub(crate) mod records;

/// The location of the whole journal in a log pane, and the start of a unit's.
pub const JOURNAL: &str = "journal://";

/// Returns whether journald runs on this machine.
#[must_use]
pub fn has_journal() -> bool {
    qd_inspect::path("/run/systemd/journal/socket").exists()
}
