//! Finds the command lines of ruff that write a file.

use clap::{ArgMatches, Command};

use crate::options::Options;

/// Returns the error for the words of a command that would write a file.
pub(crate) type Refusal = fn(&str) -> String;

/// Makes `--no-cache` the default, since the cache is a directory in the project.
pub(crate) fn without_cache(parser: Command) -> Command {
    let disable = |command: Command| command.mut_arg("no_cache", |arg| arg.default_value("true"));
    parser
        .mut_subcommand("check", disable)
        .mut_subcommand("format", disable)
}

/// Returns the words that make a command line write. Whether `check` fixes is known only with its configuration.
pub(crate) fn find_change(matches: &ArgMatches) -> Option<&str> {
    let (name, matches) = matches.subcommand()?;
    let options = Options(matches);
    let has = |id| matches!(matches.try_get_raw(id), Ok(Some(_)));
    match name {
        "check" if has("output_file") => Some("check --output-file"),
        "check" if has("add_noqa") => Some("check --add-noqa"),
        "check" if has("add_ignore") => Some("check --add-ignore"),
        "format" if options.can_write() => Some("format"),
        "analyze" | "check" | "config" | "format" | "generate-shell-completion" | "linter" | "rule" | "version" => None,
        _ => Some(name),
    }
}

/// Fails if there is a change, and changes are refused.
pub(crate) fn check(refusal: Option<Refusal>, change: Option<&str>) -> anyhow::Result<()> {
    match refusal.zip(change) {
        Some((describe, words)) => Err(anyhow::Error::msg(describe(words))),
        None => Ok(()),
    }
}
