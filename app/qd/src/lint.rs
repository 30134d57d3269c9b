//! `qd lint`, and ruff's command line when the program is run as `ruff`.
//!
//! These arguments bypass qd's parser, and ruff installs its own logger and panic hook.

use std::{ffi::OsStr, path::Path, process::ExitCode};

/// Runs ruff and returns its exit status, or `None` if the arguments are for another command.
pub(crate) fn run() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    let is_ruff = Path::new(&arguments.next()?).file_stem() == Some(OsStr::new("ruff"));
    if !is_ruff && arguments.next()? != "lint" {
        return None;
    }
    let name = if is_ruff { "ruff" } else { "qd lint" };
    Some(qd_lint_cli::run(name, arguments.collect()))
}
