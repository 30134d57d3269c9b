//! turbo's command line, for a link to qd named `turbo`. It is translated into that of a headless `qd build`.

use std::{ffi::OsString, process::ExitCode};

use clap::{Args, FromArgMatches};
use qd_command::{DropIn, Failure, output};

use super::BuildArgs;

pub(crate) const TURBO: DropIn = DropIn::new("turbo", None, |_, arguments| main(arguments));

/// The release of turbo whose flags and turbo.json are understood. Tools compare it with what they need.
const COMPATIBLE_VERSION: &str = "2.11.0";
const USAGE: &str = "turbo [run|watch] TASK... [OPTIONS] [-- ARGUMENT...]";
/// The flags of `qd build` that `turbo --help` leaves out.
const HIDDEN_FLAGS: [&str; 10] = [
    "headless",
    "json",
    "list",
    "overrides",
    "remote_executor",
    "run",
    "show_output",
    "test",
    "ui",
    "watch",
];

/// turbo's other commands. As there, a task with such a name needs `turbo run`.
const UNSUPPORTED_COMMANDS: &[&str] = &[
    "bin",
    "boundaries",
    "completion",
    "config",
    "daemon",
    "devtools",
    "docs",
    "exec",
    "g",
    "gen",
    "generate",
    "get-mfe-port",
    "hook",
    "info",
    "link",
    "login",
    "logout",
    "ls",
    "prune",
    "query",
    "scan",
    "setup",
    "telemetry",
    "unlink",
];

/// Flags whose result a script would miss. The last five are turbo 1's. `--json` has other fields in `qd build`.
const UNSUPPORTED_FLAGS: &[&str] = &[
    "--anon-profile",
    "--heap",
    "--json",
    "--log-file",
    "--login",
    "--profile",
    "--root-turbo-json",
    "--single-package",
    "--trace",
    "--ignore",
    "--include-dependencies",
    "--no-deps",
    "--scope",
    "--since",
];
const UNSUPPORTED_PREFIX: &str = "--experimental-otel-";

/// Flags that change no task's result and only cause a warning, and whether each takes a value.
const IGNORED_FLAGS: &[(&str, bool)] = &[
    ("--cache-workers", true),
    ("--color", false),
    ("--daemon", false),
    ("--experimental-write-cache", false),
    ("--preflight", false),
    ("--verbosity", true),
    ("-v", false),
    ("-vv", false),
    ("-vvv", false),
];

/// Flags whose value is optional, and the values that turbo also takes from the next argument.
const OPTIONAL_VALUES: &[(&str, &[&str])] = &[
    ("--dry", &["text", "json"]),
    ("--dry-run", &["text", "json"]),
    ("--env-mode", &["strict", "loose"]),
    ("--force", &["true", "false"]),
    ("--framework-inference", &["true", "false"]),
    ("--remote-cache-read-only", &["true", "false"]),
    ("--remote-only", &["true", "false"]),
    ("--summarize", &["true", "false"]),
];

fn main(arguments: Vec<OsString>) -> ExitCode {
    let Err(failure) = run(arguments).and_then(|()| output::finish()) else {
        return ExitCode::SUCCESS;
    };
    if !failure.text.is_empty() {
        output::print_stderr(&failure.text);
    }
    failure.status.into()
}

/// Runs the command line. Its errors exit with 1, as turbo's do.
fn run(arguments: Vec<OsString>) -> Result<(), Failure> {
    let mut parser = parser();
    if arguments.is_empty() {
        output::print(&parser.render_help().to_string());
        return Err(Failure::failed(""));
    }
    let to_text = |argument: OsString| {
        let invalid = |argument: OsString| format!("invalid argument {}: expected UTF-8", argument.display());
        argument.into_string().map_err(invalid).map_err(Failure::failed)
    };
    let arguments: Vec<String> = arguments.into_iter().map(to_text).collect::<Result<_, _>>()?;
    let mut flags = arguments.iter().take_while(|argument| *argument != "--");
    if flags.any(|flag| flag == "--version") {
        output::print(&format!("{COMPATIBLE_VERSION}+qd.{}\n", env!("CARGO_PKG_VERSION")));
        return Ok(());
    } else if arguments == ["telemetry", "disable"] {
        // Dockerfiles and CI scripts often start with this.
        output::print("qd sends no telemetry\n");
        return Ok(());
    }
    let parsed = parser.clone().try_get_matches_from(translate(&parser, arguments)?);
    let mut args = match parsed.and_then(|matches| BuildArgs::from_arg_matches(&matches)) {
        Ok(args) => args,
        Err(error) if error.use_stderr() => return Err(Failure::failed(error.to_string().replacen("error: ", "", 1))),
        Err(help) => {
            output::print(&help.to_string());
            return Ok(());
        }
    };
    if args.ui.as_deref() == Some("tui") {
        warn_ignored("--ui=tui");
    }
    args.is_turbo = true;
    // `qd build` would run the task `build`.
    let lacks_task = args.options.targets.is_empty() && !args.list;
    args.list |= lacks_task;
    super::run(None, &args)?;
    if lacks_task {
        return Err(Failure::failed("nothing was run: name a task, as in `turbo run build`"));
    }
    Ok(())
}

fn parser() -> clap::Command {
    let parser = BuildArgs::augment_args(clap::Command::new("turbo"))
        .no_binary_name(true)
        .override_usage(USAGE)
        .about("Run the tasks of turbo.json with qd's build engine")
        .after_help("The exit status is the highest of the failed tasks. `qd build` runs the same tasks in a pane.")
        .mut_arg("targets", |tasks| {
            tasks.value_name("TASK").help("Tasks of turbo.json: build, web#test")
        })
        .mut_arg("arguments", |rest| rest.help("Arguments for the named tasks' scripts"))
        .mut_arg("continue_mode", |flag| {
            flag.default_missing_value("always")
                .help("After a failure, run nothing more, the tasks that do not depend on it, or all (the flag alone)")
        });
    let hide = |parser: clap::Command, id| parser.mut_arg(id, |flag| flag.hide(true));
    HIDDEN_FLAGS.into_iter().fold(parser, hide)
}

fn warn_ignored(flag: &str) {
    output::print_stderr(&format!("warning: `{flag}` is unsupported and has no effect"));
}

/// Returns the arguments for `parser`. Fails for a command or flag of turbo that qd lacks.
fn translate(parser: &clap::Command, arguments: Vec<String>) -> Result<Vec<String>, Failure> {
    let mut rest = arguments.into_iter().peekable();
    let mut translated = Vec::new();
    let mut expects_command = true;
    while let Some(argument) = rest.next() {
        if argument == "--" {
            translated.push(argument);
            break;
        }
        if !argument.starts_with('-') {
            let is_first = std::mem::take(&mut expects_command);
            match argument.as_str() {
                "run" if is_first => {}
                "watch" if is_first => translated.push("--watch".to_owned()),
                name if is_first && UNSUPPORTED_COMMANDS.contains(&name) => {
                    return Err(Failure::failed(format!(
                        "`turbo {name}` is unsupported: this is qd, which has only `turbo run` and `turbo watch`"
                    )));
                }
                _ => translated.push(argument),
            }
            continue;
        }
        let (flag, value) = argument
            .split_once('=')
            .map_or((argument.as_str(), None), |(flag, value)| (flag, Some(value)));
        if UNSUPPORTED_FLAGS.contains(&flag) || flag.starts_with(UNSUPPORTED_PREFIX) {
            return Err(Failure::failed(format!(
                "`{flag}` is unsupported: this is qd, and `turbo --help` lists its flags"
            )));
        } else if let Some((_, takes_value)) = IGNORED_FLAGS.iter().find(|(name, _)| *name == flag) {
            warn_ignored(flag);
            rest.next_if(|_| *takes_value && value.is_none());
        } else if let Some((_, choices)) = OPTIONAL_VALUES.iter().find(|(name, _)| *name == flag) {
            let value = value.map(str::to_owned);
            let value = value.or_else(|| rest.next_if(|next| choices.contains(&next.as_str())));
            translated.extend(with_optional_value(flag, value.as_deref()));
        } else {
            let separate_value = rest.next_if(|next| takes_next_argument(parser, &argument) && !next.starts_with('-'));
            translated.push(argument);
            translated.extend(separate_value);
        }
    }
    translated.extend(rest);
    Ok(translated)
}

/// Returns a flag of [`OPTIONAL_VALUES`] as `qd build` spells it, or `None` if it is a switch that is off.
fn with_optional_value(flag: &str, value: Option<&str>) -> Option<String> {
    match (flag, value) {
        ("--remote-only" | "--remote-cache-read-only", Some("false")) => None,
        ("--env-mode", None) => Some("--env-mode=strict".to_owned()),
        ("--remote-only" | "--remote-cache-read-only", Some("true")) | (_, None) => Some(flag.to_owned()),
        (_, Some(value)) => Some(format!("{flag}={value}")),
    }
}

/// Returns whether `argument` is a flag whose value follows, so that the value is not taken for a command.
fn takes_next_argument(parser: &clap::Command, argument: &str) -> bool {
    parser.get_arguments().any(|flag| {
        let is_long = flag.get_long().is_some_and(|long| argument == format!("--{long}"));
        let is_short = flag.get_short().is_some_and(|short| argument == format!("-{short}"));
        (is_long || is_short) && flag.get_action().takes_values() && !flag.is_require_equals_set()
    })
}
