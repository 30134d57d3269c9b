//! A ripgrep-compatible command line, built on ripgrep's crates with its own scheduling.
//!
//! [`rg`] accepts the same flags as `rg` and produces the same standard output and exit codes. It has four stages:
//!
//! 1. `flags`: parses the configuration file and arguments into a `LowArgs`, using a table of flags.
//! 2. `plan`: resolves those options against the terminal, standard input and the paths.
//! 3. `worker`: holds one thread's matcher, searcher and printer, and chooses how to read each file.
//! 4. `run`: drives the walk and the threads.
//!
//! If the tree has an index (`qd-search-index`), `narrow` gets candidate files from it instead of walking.
//!
//! Unlike in ripgrep, sorted searches (`ordered`) and searches of one large file (`chunks`) also run in parallel.

mod chunks;
mod config;
mod engine;
mod error;
mod flags;
mod generate;
mod haystack;
mod index;
mod list;
mod map;
mod marked;
mod narrow;
mod ordered;
mod paths;
mod plan;
mod redaction;
mod report;
mod run;
mod sorted_writer;
mod sorting;
mod spool;
mod summary;
mod tiny;
mod worker;

use std::ffi::OsString;

pub use error::{Error, ValueError};
pub use index::is_index_command;

/// Runs a ripgrep command line. Returns 0 if something matched, 1 if nothing did, and 2 after an error.
///
/// `args` excludes the program name. `name` is the program name in messages, help and completions. Results go to
/// standard output and messages to standard error.
pub fn rg(args: impl IntoIterator<Item = OsString>, name: &str) -> u8 {
    let report = report::Report::new(name);
    ended(run::command_line(args.into_iter().collect(), None, &report), &report)
}

/// As [`rg`], but it redacts each file before it is searched. It uses no index, and converts no encoding.
pub fn rg_redacted(args: Vec<OsString>, name: &str, redactor: qd_redact::Redactor) -> u8 {
    let report = report::Report::new(name);
    ended(run::command_line(args, Some(redactor), &report), &report)
}

/// Runs a `qd search` command line: ripgrep's, plus `index build`, `index status`, `index drop`, `index audit` and
/// `index watch`. To search for "index" in a directory with one of those names, use `-e index`.
///
/// `name` is as for [`rg`]. Its words after the first are passed as arguments when starting a watcher.
pub fn search(args: impl IntoIterator<Item = OsString>, name: &str) -> u8 {
    let mut args: Vec<OsString> = args.into_iter().collect();
    if !index::is_index_command(&args) {
        return rg(args, name);
    }
    let program: Vec<&str> = name.split(' ').skip(1).collect();
    args.remove(0);
    let report = report::Report::new(name);
    ended(index::run(args, &program), &report)
}

/// Returns the paths in a ripgrep command line, without the pattern. There are none if it is invalid.
pub fn paths(args: &[OsString]) -> Vec<OsString> {
    let Ok(low) = flags::parse(args.iter().cloned()) else {
        return Vec::new();
    };
    let has_pattern = low.patterns.is_empty() && matches!(low.mode, flags::low::Mode::Search(_));
    low.positional.into_iter().skip(usize::from(has_pattern)).collect()
}

/// Returns the flag that makes a ripgrep command line run a program of the caller's choice, also if the configuration
/// file has it. An invalid line runs none.
pub fn program_flag(args: &[OsString]) -> Option<&'static str> {
    let low = flags::read(args.to_vec(), &report::Report::new("rg")).ok()?;
    let all = [("--pre", &low.pre), ("--hostname-bin", &low.hostname_bin)];
    all.into_iter()
        .find(|(_, program)| program.is_some())
        .map(|(flag, _)| flag)
}

/// Returns the verb of a [`search`] command line that builds, watches or drops an index.
pub fn index_change(args: &[OsString]) -> Option<&str> {
    let verb = args.get(1).filter(|_| index::is_index_command(args))?.to_str()?;
    (!["status", "audit", "--help"].contains(&verb)).then_some(verb)
}

fn ended(result: Result<u8, Error>, report: &report::Report) -> u8 {
    match result {
        Ok(code) => code,
        // The reader closed the pipe.
        Err(error) if error.is_broken_pipe() => 0,
        Err(error) => {
            report.fatal(&error);
            run::EXIT_ERROR
        }
    }
}
