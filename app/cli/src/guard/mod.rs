//! Applies the guards `--read-only` and `--redact` to a command line.

pub(crate) mod flags;

use clap::ArgMatches;
use qd_command::{
    DropIn, Failure,
    guard::{Output, check_matches, check_path, is_guarded},
};
use qd_pane::Fronts;

use crate::parser;

/// Fails if a guard refuses a parsed command line. Under a guard, returns how its output is treated.
pub(crate) fn check_command(fronts: Fronts, matches: &ArgMatches) -> Result<Option<Output>, Failure> {
    if !is_guarded() {
        return Ok(None);
    }
    let name = matches.subcommand_name().unwrap_or_default();
    let owners = parser::all_commands(fronts).filter(|commands| (commands.has)(name));
    check_matches(&parser::build(owners), matches).map(Some)
}

/// Like [`check_command`], for another program's command line. Its front checks the arguments.
pub(crate) fn check_drop_in(drop_in: &DropIn) -> Result<Option<Output>, Failure> {
    let name = drop_in.command.unwrap_or(drop_in.program);
    is_guarded().then(|| check_path(name, |_| None)).transpose()
}
