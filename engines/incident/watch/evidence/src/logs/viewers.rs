//! Recognises the output of `qd traffic`, which repeats the requests of other programs.

use qd_logs_entry::ScannedEntry;

/// Returns whether an entry was printed by `qd traffic --json`, whose file may outlast the command.
#[must_use]
pub fn is_traffic_output(entry: &ScannedEntry<'_>) -> bool {
    let line = entry.raw().trim_ascii_end();
    line.ends_with(br#""waits_by_design":false}"#) || line.ends_with(br#""waits_by_design":true}"#)
}
