//! Keeps errors from capturing backtraces.
//!
//! With `RUST_BACKTRACE` set, anyhow and similar libraries capture one for every error, although qd prints only their
//! messages. In the static executable a capture takes milliseconds: it ends in a function without an unwind table
//! entry, for which the unwinder scans the whole table.

#![allow(unsafe_code, reason = "changes the environment before any thread starts")]

use std::{backtrace::Backtrace, env};

const VARIABLE: &str = "RUST_LIB_BACKTRACE";

/// Turns off the backtraces of errors, unless `RUST_LIB_BACKTRACE` is set. Panics keep theirs, and child processes get
/// the original environment.
///
/// # Safety
///
/// No other thread may use the environment meanwhile.
pub(crate) unsafe fn disable_for_errors() {
    if env::var_os("RUST_BACKTRACE").is_none() || env::var_os(VARIABLE).is_some() {
        return;
    }
    // SAFETY: the caller guarantees that no other thread uses the environment.
    unsafe { env::set_var(VARIABLE, "0") };
    // The standard library reads the variables only at the first capture.
    drop(Backtrace::capture());
    // SAFETY: as above.
    unsafe { env::remove_var(VARIABLE) };
}

#[cfg(test)]
mod tests {
    use std::backtrace::BacktraceStatus;

    use super::*;

    /// Returns the status of a capture, and the value that a child would inherit, after a start with this `value`.
    fn capture_with(value: Option<&str>) -> (BacktraceStatus, Option<String>) {
        // SAFETY: the test is alone in its process.
        unsafe {
            env::set_var("RUST_BACKTRACE", "1");
            env::remove_var(VARIABLE);
            if let Some(value) = value {
                env::set_var(VARIABLE, value);
            }
            disable_for_errors();
        }
        (Backtrace::capture().status(), env::var(VARIABLE).ok())
    }

    #[test]
    fn errors_capture_no_backtrace_and_the_environment_is_unchanged() {
        if qd_test_support::is_isolated() {
            assert_eq!(capture_with(None), (BacktraceStatus::Disabled, None));
        }
    }

    #[test]
    fn rust_lib_backtrace_still_turns_backtraces_on() {
        if qd_test_support::is_isolated() {
            let expected = (BacktraceStatus::Captured, Some("1".to_owned()));
            assert_eq!(capture_with(Some("1")), expected);
        }
    }
}
