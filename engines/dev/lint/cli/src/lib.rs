//! ruff's command line, with writes that cannot truncate a source file.
//!
//! ruff truncates a file and then writes its new text, so only the commands that change no source are left to it. `fix`,
//! `suppress` and `format` compute the new text with ruff's libraries and pass it to `replace`, which leaves either text
//! whole. `tests/real/lint/lint_ruff.py` compares their results and output with ruff's.

mod allocator;
mod cache;
mod check;
mod fix;
mod format;
mod options;
mod read_only;
mod replace;
mod report;
mod setup;
mod sources;
mod suppress;

use std::{
    ffi::OsString,
    io::{self, Write},
    process::ExitCode,
};

use anyhow::Context;
use clap::{CommandFactory, FromArgMatches};
use colored::Colorize;
use qd_os::text::escape_controls;
use ruff::{ExitStatus, args::Args};
use rustix::process::{Resource, getrlimit};

pub use allocator::Allocator;
use options::Options;
use read_only::Refusal;

/// The stack that ruff gets with musl if `ulimit -s` is higher. It is address space only.
const MAX_STACK_BYTES: usize = 256 << 20;

/// Runs ruff with these arguments. `name` is the command's name in help and usage errors.
///
/// Call it once, before any thread or logger is started. It changes the process's panic hook and signal handling, exits
/// on a usage error, and can overflow the stack on deeply nested code.
pub fn run(name: &'static str, arguments: Vec<OsString>) -> ExitCode {
    exit_code(parse_and_run(name, arguments, None))
}

/// Like [`run`], but writes no file, not even a cache. `refusal` returns the error for the words of a command that would.
pub fn run_read_only(name: &'static str, arguments: Vec<OsString>, refusal: fn(&str) -> String) -> ExitCode {
    exit_code(parse_and_run(name, arguments, Some(refusal)))
}

fn exit_code(result: anyhow::Result<ExitStatus>) -> ExitCode {
    match result {
        _ if replace::has_failed() => ExitStatus::Error.into(),
        Ok(status) => status.into(),
        Err(error) => report(&error),
    }
}

fn parse_and_run(name: &'static str, arguments: Vec<OsString>, refusal: Option<Refusal>) -> anyhow::Result<ExitStatus> {
    let arguments = [name.into()].into_iter().chain(arguments);
    let arguments = ruff_command_line::expand_args(arguments).context("Failed to read CLI arguments from files")?;
    let hint = format!("For help with a specific command, see: `{name} help <command>`.");
    let mut command = Args::command().bin_name(name).after_help(hint);
    if refusal.is_some() {
        command = read_only::without_cache(command);
    }
    let has_controls = (arguments.iter()).any(|argument| argument.to_string_lossy().contains(char::is_control));
    let matches = match command.try_get_matches_from_mut(arguments) {
        Ok(matches) => matches,
        // clap quotes arguments verbatim.
        Err(error) if has_controls && error.use_stderr() => {
            let _ = io::stderr().write_all(escape_controls(&error.to_string()).as_bytes());
            return Ok(ExitStatus::Error);
        }
        Err(error) => error.exit(),
    };
    let parsed = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit());
    read_only::check(refusal, read_only::find_change(&matches))?;
    let dispatch = move || match matches.subcommand().map(|(name, matches)| (name, Options(matches))) {
        Some(("check", options)) if options.can_write() => check::run(options, refusal),
        Some(("format", options)) if options.can_write() => format::run(options),
        _ => ruff::run(parsed),
    };
    if cfg!(target_env = "musl") {
        run_on_thread(dispatch)
    } else {
        dispatch()
    }
}

/// Runs ruff on a thread with the main thread's stack size. With musl, Rust recognises a stack overflow only on the
/// threads that it starts.
fn run_on_thread(run: impl FnOnce() -> anyhow::Result<ExitStatus> + Send + 'static) -> anyhow::Result<ExitStatus> {
    let limit = getrlimit(Resource::Stack)
        .current
        .and_then(|bytes| usize::try_from(bytes).ok());
    let thread = std::thread::Builder::new()
        .name("main".to_owned())
        .stack_size(limit.unwrap_or(MAX_STACK_BYTES).min(MAX_STACK_BYTES))
        .spawn(run)
        .context("cannot start a thread")?;
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Prints an error as ruff's executable does. A closed pipe is not an error.
fn report(error: &anyhow::Error) -> ExitCode {
    let mut io_errors = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    if io_errors.any(|cause| cause.kind() == io::ErrorKind::BrokenPipe) {
        return ExitCode::SUCCESS;
    }
    let causes =
        (error.chain()).map(|cause| format!("  {} {}\n", "Cause:".bold(), escape_controls(&cause.to_string())));
    let _ = write!(
        io::stderr(),
        "{}\n{}",
        "ruff failed".red().bold(),
        causes.collect::<String>()
    );
    ExitStatus::Error.into()
}
