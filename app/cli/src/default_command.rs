//! Supplies the subcommand that a user may leave out: `qd logs nginx` is `qd logs show nginx`.

use std::{ffi::OsString, path::Path};

use clap::CommandFactory;
use qd_command::Cli;
use qd_pane::Fronts;

use crate::parser;

const PARENT: &str = "logs";
const DEFAULT: &str = "show";
/// The subcommands that are newer than `qd logs FILE`. Without an operand, they mean a file of that name.
const POSSIBLE_FILES: [&str; 2] = ["errors", "request"];

/// Returns the index of the first argument from `start` on that is neither a global flag nor its value.
fn skip_global_flags(args: &[OsString], mut start: usize) -> usize {
    let root = Cli::command();
    while let Some(word) = args.get(start).and_then(|arg| arg.to_str()) {
        let width = |flag: &clap::Arg| {
            let long = flag
                .get_long()
                .and_then(|long| word.strip_prefix("--")?.strip_prefix(long));
            let short = flag
                .get_short()
                .and_then(|short| word.strip_prefix('-')?.strip_prefix(short));
            let value = long.filter(|rest| rest.is_empty() || rest.starts_with('=')).or(short)?;
            Some(1 + usize::from(value.is_empty() && flag.get_action().takes_values()))
        };
        let Some(width) = root.get_arguments().find_map(width) else {
            break;
        };
        start += width;
    }
    start
}

/// Returns whether the default subcommand, inserted at `index`, accepts the arguments and finds one operand in them.
fn has_one_operand(root: &clap::Command, args: &[OsString], index: usize) -> bool {
    let count = || {
        let command = root.find_subcommand(PARENT)?.find_subcommand(DEFAULT)?;
        let id = command.get_positionals().next()?.get_id();
        let mut line = args.to_vec();
        line.insert(index, DEFAULT.into());
        let matches = root.clone().try_get_matches_from(line).ok()?;
        let matches = matches.subcommand_matches(PARENT)?.subcommand_matches(DEFAULT)?;
        matches.get_raw(id.as_str()).map(Iterator::count)
    };
    count() == Some(1)
}

/// Returns the arguments with the default subcommand, unless they have another or ask for help.
pub(crate) fn insert(fronts: Fronts, mut args: Vec<OsString>) -> Vec<OsString> {
    let at = args
        .iter()
        .any(|arg| arg == PARENT)
        .then(|| skip_global_flags(&args, 1));
    let Some(at) = at.filter(|at| args.get(*at).is_some_and(|arg| arg == PARENT)) else {
        return args;
    };
    let next = args.get(skip_global_flags(&args, at + 1));
    let next = next.and_then(|arg| arg.to_str()).unwrap_or_default();
    let root = parser::build(parser::all_commands(fronts).filter(|commands| (commands.has)(PARENT)));
    let has = |name: &str| {
        root.find_subcommand(PARENT)
            .is_some_and(|parent| parent.find_subcommand(name).is_some())
    };
    let is_left_out = fronts.missing_engine_error(&format!("{PARENT} {next}")).is_some();
    let is_file = POSSIBLE_FILES.contains(&next) && has_one_operand(&root, &args, at + 1) && Path::new(next).is_file();
    let is_subcommand = has(next) && !is_file;
    if has(DEFAULT) && !is_subcommand && !is_left_out && !["help", "-h", "--help"].contains(&next) {
        args.insert(at + 1, DEFAULT.into());
    }
    if args.get(at + 1).is_some_and(|arg| arg == DEFAULT || arg == "tail")
        && let Some(count) = args
            .get(at + 2)
            .and_then(|arg| arg.to_str()?.strip_prefix('-')?.parse::<usize>().ok())
    {
        // As in `tail -20 FILE`.
        args[at + 2] = format!("--tail={count}").into();
    }
    args
}
