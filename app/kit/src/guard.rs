//! The guards `qd --read-only` and `qd --redact`. They prevent mistakes, and are no sandbox.
//!
//! The variables are the only state. A flag sets its variable before anything else runs, so children inherit it.

use std::{ffi::OsStr, sync::OnceLock};

/// The variable that `--read-only` sets.
pub const READ_ONLY_VARIABLE: &str = "QD_READ_ONLY";
/// The variable that `--redact` sets.
pub const REDACT_VARIABLE: &str = "QD_REDACT";

/// The reason why a pane's action is unavailable.
pub(crate) const UNAVAILABLE: &str = "refused by --read-only";

/// The effect of a command, an action or a pane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It only reads.
    Read,
    /// It changes only what a session shows. A read-only session allows that, but a script under the guard is refused:
    /// its session may be one in which a user works.
    Arrange,
    /// It changes something, or runs a command that the user chose.
    Change,
}

/// Returns the error for something that `--read-only` refuses.
#[must_use]
pub fn refusal(subject: &str) -> String {
    format!("{subject} is refused by --read-only ({READ_ONLY_VARIABLE}): it can change something")
}

/// Returns whether this process must refuse everything that changes something.
#[must_use]
pub fn is_read_only() -> bool {
    static IS_SET: OnceLock<bool> = OnceLock::new();
    *IS_SET.get_or_init(|| is_enabled(std::env::var_os(READ_ONLY_VARIABLE).as_deref()))
}

/// Returns whether this process must redact its output.
#[must_use]
pub fn is_redacting() -> bool {
    static IS_SET: OnceLock<bool> = OnceLock::new();
    *IS_SET.get_or_init(|| is_enabled(std::env::var_os(REDACT_VARIABLE).as_deref()))
}

/// Treats every value but an empty one and `0` as on, so that a misspelled value does not remove a guard.
fn is_enabled(value: Option<&OsStr>) -> bool {
    value.is_some_and(|value| !value.is_empty() && value != "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_value_and_zero_disable_a_guard() {
        let enabled = ["", "0", "1", "true", "ture"].map(|value| is_enabled(Some(value.as_ref())));
        assert_eq!(enabled, [false, false, true, true, true]);
        assert!(!is_enabled(None));
    }
}
