//! The flags `--read-only` and `--redact`, which are valid only before the command.

use std::{ffi::OsString, os::unix::process::CommandExt};

use clap::{Arg, ArgAction, ArgMatches};
use qd_command::{
    Failure,
    guard::{READ_ONLY_VARIABLE, REDACT_VARIABLE},
};

struct GuardFlag {
    long: &'static str,
    variable: &'static str,
    help: &'static str,
}

const FLAGS: [GuardFlag; 2] = [
    GuardFlag {
        long: "read-only",
        variable: READ_ONLY_VARIABLE,
        help: "Refuse commands and actions that change something; write it before the command (also QD_READ_ONLY=1)",
    },
    GuardFlag {
        long: "redact",
        variable: REDACT_VARIABLE,
        help: "Redact secrets in the output; write it before the command (also QD_REDACT=1)",
    },
];

/// The global flags whose value may be the next word.
const FLAGS_WITH_VALUE: [&str; 6] = [
    "-s",
    "--session",
    "--config",
    "-l",
    "--layout",
    "--new-session-with-layout",
];

/// Returns the flags for the help, the man page and the completions. [`restart`] removes them before parsing.
pub(crate) fn definitions() -> impl Iterator<Item = Arg> {
    FLAGS.iter().map(|flag| {
        Arg::new(flag.variable)
            .long(flag.long)
            .help(flag.help)
            .action(ArgAction::SetTrue)
    })
}

/// Returns the variables of the guard flags before the command, and the other arguments.
fn split(args: &[OsString]) -> (Vec<&'static str>, Vec<&OsString>) {
    let mut variables = Vec::new();
    let mut kept = Vec::new();
    let mut words = args.iter();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        if let Some(flag) = FLAGS.iter().find(|flag| text.strip_prefix("--") == Some(flag.long)) {
            variables.push(flag.variable);
            continue;
        }
        kept.push(word);
        if FLAGS_WITH_VALUE.contains(&&*text) {
            kept.extend(words.next());
        } else if text == "--" || !text.starts_with('-') {
            break;
        }
    }
    kept.extend(words);
    (variables, kept)
}

/// Replaces this process by one that has the variables instead of the flags. Returns at once if there is no such flag.
///
/// Several commands read the process's arguments themselves, and must find their own name first.
pub(crate) fn restart(args: &[OsString]) -> Result<(), Failure> {
    let Some((program, args)) = args.split_first() else {
        return Ok(());
    };
    let (variables, kept) = split(args);
    if variables.is_empty() {
        return Ok(());
    }
    let failed = |error| Failure::failed(format!("cannot start qd with {}=1: {error}", variables[0]));
    let mut command = std::process::Command::new(std::env::current_exe().map_err(failed)?);
    command.arg0(program).args(kept);
    command.envs(variables.iter().map(|variable| (variable, "1")));
    Err(failed(command.exec()))
}

/// Fails if the parser accepted a guard flag that [`restart`] did not find, which would otherwise have no effect.
pub(crate) fn check_none_left(matches: &ArgMatches) -> Result<(), Failure> {
    match FLAGS.iter().find(|flag| matches.get_flag(flag.variable)) {
        Some(flag) => Err(Failure::usage(format!("write --{} directly after `qd`", flag.long))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_before_the_command_are_guards() {
        for (line, variables, rest) in [
            ("--read-only --redact ps", "QD_READ_ONLY QD_REDACT", "ps"),
            ("-s work --redact --ascii ls", "QD_REDACT", "-s work --ascii ls"),
            ("--read-only", "QD_READ_ONLY", ""),
            ("--redact options --redact x", "QD_REDACT", "options --redact x"),
            ("container run --read-only x", "", "container run --read-only x"),
            ("--config --redact ls", "", "--config --redact ls"),
        ] {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            let (found, kept) = split(&args);
            let kept = Vec::from_iter(kept.iter().map(|word| word.to_str().unwrap()));
            assert_eq!((&*found.join(" "), &*kept.join(" ")), (variables, rest), "{line}");
        }
    }
}
