//! What the panes of attached stores keep out of the recording.

use qd_mux::PaneSpec;
use qd_pane::Refused;

use crate::pane::{flag, key_text};

/// The pane option with which the user asks for an attached store's values to be recorded.
pub(crate) const OPTION: &str = "record-values";
/// The shortest part of a key that is taken for a session's ID, in bytes.
const MIN_SESSION_ID: usize = 16;
/// The most rows that can be visible on either side of the selection.
const MAX_VISIBLE_ROWS: usize = 200;

/// Returns whether a pane's options ask for values to be recorded.
pub(crate) fn records_values(spec: &PaneSpec) -> Result<bool, Refused> {
    flag(spec, OPTION)
}

/// Returns the rows that may be on the screen.
pub(crate) fn near_selection<T>(rows: &[T], selected: usize) -> &[T] {
    let end = rows.len().min(selected + MAX_VISIBLE_ROWS);
    &rows[selected.saturating_sub(MAX_VISIBLE_ROWS).min(end)..end]
}

/// Returns the IDs in a key such as `session:ID`, as they are drawn. Such an ID is the cookie that logs its holder in.
pub(crate) fn session_ids(key: &[u8]) -> Vec<String> {
    let key = key_text(key);
    let lower = key.to_ascii_lowercase();
    let Some(name) = ["sess", "token"].iter().filter_map(|word| lower.find(word)).min() else {
        return Vec::new();
    };
    // Django appends the ID to `django.contrib.sessions.cache` without a separator.
    let parts = key[name..].split([':', '/', '.']);
    let is_id = |part: &&str| part.len() >= MIN_SESSION_ID && part.contains(|c: char| c.is_ascii_digit());
    parts.filter(is_id).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ids_of_sessions_and_tokens_are_secret() {
        let id = "9f86d081884c7d659a2feaa0";
        for prefix in [
            "session:",
            "PHPREDIS_SESSION:",
            "spring:session:sessions:",
            "/app/tokens/",
            "sess:",
        ] {
            assert_eq!(session_ids(format!("{prefix}{id}").as_bytes()), [id], "{prefix}");
        }
        for key in [
            "session:42",
            "session:active_user_counter",
            "order:9f86d081884c7d659a2feaa0",
        ] {
            assert_eq!(session_ids(key.as_bytes()), [""; 0], "{key}");
        }
    }
}
