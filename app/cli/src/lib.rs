//! The command line: finds the command that the arguments name, and runs it. The commands of sessions are here, and those
//! of engines come from the list of fronts that [`main`] is given.

mod attach;
mod cli;
mod complete;
mod connect;
mod default_command;
mod demo;
mod dispatch;
mod doctor;
mod environment;
mod events;
mod fork;
mod guard;
mod guess;
mod help;
mod kill;
mod man_page;
mod manual;
mod parser;
mod records;
mod redact;
mod remote;
mod root;
mod serve;
mod sessions;
mod setup;
mod short_flags;
mod startup;
mod temporary;
mod upgrade;

use std::{
    ffi::OsString,
    io::IsTerminal,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::OnceLock,
};

use clap::FromArgMatches;
use qd_command::{
    Cli, DropIn, EarlyCommand, Failure,
    output::{self, print_stderr},
};
use qd_pane::Fronts;

pub use parser::{command, parse};
pub use short_flags::resolve as resolve_short_flags;

static VERSION: OnceLock<&str> = OnceLock::new();
/// The value of `--config`.
static CONFIG_FILE: OnceLock<Option<PathBuf>> = OnceLock::new();

/// Returns the text of `--version` after the program's name.
pub(crate) fn version() -> &'static str {
    VERSION.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
}

/// Raises a very low soft limit on open files to the usual 1,024. Shells inherit it, and `select` fails above that.
pub(crate) fn ensure_descriptors() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    let usual = limit.maximum.unwrap_or(u64::MAX).min(1024);
    limit.current = limit.current.map(|current| current.max(usual));
    let _unchanged = setrlimit(Resource::Nofile, limit);
}

pub(crate) fn require_terminal() -> Result<(), Failure> {
    if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        return Ok(());
    }
    Err(Failure::usage(
        "this command needs a terminal on standard input and output; from a script use qd action, qd ls or qd attach --create-background",
    ))
}

/// Returns the configuration file of this process. It is the default one until the command line has been parsed.
#[must_use]
pub fn config_file() -> PathBuf {
    let chosen = CONFIG_FILE.get().cloned().flatten();
    chosen.unwrap_or_else(|| qd_command::session::paths().config_file())
}

/// Runs the command line of this process. The executable passes the version, so that a commit rebuilds no library.
pub fn main(fronts: Fronts, version: &'static str) -> ExitCode {
    VERSION.get_or_init(|| version);
    qd_bus::register_engines(fronts.extensions().copied());
    let args = Vec::from_iter(std::env::args_os());
    if let Some((drop_in, is_program)) = find_drop_in(fronts.extensions(), &args) {
        let treatment = match guard::check_drop_in(drop_in) {
            Ok(treatment) => treatment,
            Err(failure) => return exit_code(Err(failure)),
        };
        if let Some(result) = redact::run_drop_in(fronts, drop_in, &args, treatment) {
            return exit_code(result);
        }
        return (drop_in.run)(is_program, args[if is_program { 1 } else { 2 }..].to_vec());
    }
    if let Err(failure) = guard::flags::restart(&args) {
        return exit_code(Err(failure));
    }
    if let Some(status) = demo::run_early(program_name(&args), &args, fronts) {
        return status;
    }
    // A process that is started through /proc/self/exe would be named `exe`. Discovery also relies on this name.
    let _unchanged = rustix::thread::set_name(c"qd");
    let early = root::run_early(fronts).map(exit_code);
    early
        .or_else(|| fronts.extensions::<EarlyCommand>().find_map(|command| (command.run)()))
        .or_else(|| complete::run_early(fronts))
        .unwrap_or_else(|| exit_code(run(fronts, args)))
}

fn program_name(args: &[OsString]) -> &str {
    let name = args.first().and_then(|path| Path::new(path).file_stem()?.to_str());
    name.unwrap_or_default()
}

/// Returns the other program's command line that the arguments select, and whether they do so by the program's name.
fn find_drop_in<'a>(
    mut all: impl Iterator<Item = &'a DropIn> + Clone,
    args: &[OsString],
) -> Option<(&'a DropIn, bool)> {
    let by_program = all.clone().find(|drop_in| drop_in.program == program_name(args));
    let word = args.get(1).and_then(|word| word.to_str());
    let by_command = || all.find(|drop_in| word.is_some() && drop_in.command == word);
    Some((by_program.or_else(by_command)?, by_program.is_some()))
}

/// Parses and runs a command. Exits on a usage error, or after printing help.
fn run(fronts: Fronts, args: Vec<OsString>) -> Result<(), Failure> {
    // A link such as `rg` must not start a session in a build without its engine.
    let program = Some(program_name(&args)).filter(|name| fronts.engine_of(name) != *name);
    if let Some(error) = program.and_then(|name| fronts.missing_engine_error(name)) {
        return Err(Failure::usage(error));
    }
    let matches = parse(fronts, args.clone()).map_err(|error| {
        let missing = parser::missing_command_error(fronts, &args, &error);
        Failure::usage(missing.unwrap_or_else(|| error.exit()))
    })?;
    guard::flags::check_none_left(&matches)?;
    let treatment = guard::check_command(fronts, &matches)?;
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    cli.fronts = fronts;
    cli.launcher = Some(&connect::LocalLauncher);
    cli.config = cli.config.or_else(remote::forwarded_config);
    CONFIG_FILE.get_or_init(|| cli.config.as_ref().and_then(|path| std::path::absolute(path).ok()));
    // A file on a mount that hangs is reported when it is loaded.
    let is_missing = |path: &&PathBuf| qd_os::mounts::responds(path) && !path.exists();
    if let Some(missing) = cli.config.as_ref().filter(is_missing) {
        return Err(Failure::usage(format!(
            "configuration file {} not found",
            missing.display()
        )));
    }
    if let Some(result) = redact::run(&cli, &matches, &args, treatment) {
        return result;
    }
    let Some(name) = matches.subcommand_name() else {
        return connect::open(&cli);
    };
    if !["attach", "watch"].contains(&name)
        && let Some(result) = remote::forward::command_line(&cli)
    {
        return result;
    }
    environment::avoid_hung_directories(&matches);
    let mut owners = parser::all_commands(fronts).filter(|commands| (commands.has)(name));
    let result = owners.find_map(|commands| (commands.run)(&cli, &matches).ok());
    let result = result.unwrap_or_else(|| Err(Failure::usage(format!("invalid arguments for `qd {name}`"))));
    result.map_err(|failure| match guess::near_miss::kill_advice(&matches, &failure.text) {
        Some(advice) => Failure::new(failure.status, format!("{failure}\n{advice}")),
        None => failure,
    })
}

fn exit_code(result: Result<(), Failure>) -> ExitCode {
    exit_status(result).into()
}

/// Prints a command's error, if it has one, and returns the exit status.
fn exit_status(result: Result<(), Failure>) -> u8 {
    let Err(failure) = result.and_then(|()| output::finish()) else {
        return 0;
    };
    if !failure.text.is_empty() {
        print_stderr(&failure.text);
    }
    failure.status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_argument_or_the_program_name_selects_a_drop_in() {
        let run = |_, _| ExitCode::SUCCESS;
        let all = [
            DropIn::new("ruff", Some("lint"), run),
            DropIn::new("rg", Some("search"), run),
            DropIn::new("fc", None, run),
        ];
        let find = |line: &str| {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            find_drop_in(all.iter(), &args).map(|(drop_in, is_program)| (drop_in.program, is_program))
        };
        assert_eq!(find("qd search -s x"), Some(("rg", false)));
        assert_eq!(find("/usr/bin/rg search"), Some(("rg", true)));
        assert_eq!(find("rg lint"), Some(("rg", true)));
        assert_eq!(find("rg"), Some(("rg", true)));
        assert_eq!(find("qd run search"), None);
        assert_eq!(find("qd"), None);
    }
}
