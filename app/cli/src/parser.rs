//! Builds the parser from the commands of the session and the fronts. Defining every command takes milliseconds, so a
//! command line is first parsed with only those that it names.

use std::ffi::OsString;

use clap::{
    ArgMatches, Command, CommandFactory,
    builder::Styles,
    error::{ContextKind, ErrorKind},
};
use qd_command::{Cli, Commands};
use qd_os::text::escape_controls;
use qd_pane::Fronts;

use crate::{
    cli::{SessionCommand, StartupCommand, ToolCommand},
    guard,
    guess::{Translation, near_miss},
    help,
};

pub(crate) const SESSION: &Commands = &Commands::new::<SessionCommand>();

/// Returns all commands, in the order of the man page.
pub(crate) fn all_commands(fronts: Fronts) -> impl Iterator<Item = &'static Commands> {
    const LAST: &[Commands] = &[
        Commands::new::<ToolCommand>(),
        Commands::new::<crate::temporary::TemporaryCommand>(),
        Commands::new::<StartupCommand>(),
    ];
    [SESSION].into_iter().chain(fronts.extensions()).chain(LAST)
}

/// Returns whether one of the arguments, which may also be a value, is the name of one of the commands.
pub(crate) fn is_named(commands: &Commands, args: &[OsString]) -> bool {
    args.iter().skip(1).filter_map(|arg| arg.to_str()).any(commands.has)
}

/// Returns the parser of the global flags and these commands.
pub(crate) fn build(commands: impl Iterator<Item = &'static Commands>) -> Command {
    let mut all: Vec<Command> = Vec::new();
    for mut part in commands.map(|commands| (commands.define)(Command::new("qd"))) {
        for new in part.get_subcommands_mut().map(std::mem::take) {
            match all.iter_mut().find(|known| known.get_name() == new.get_name()) {
                Some(known) => *known = append(std::mem::take(known), new.get_subcommands().cloned()),
                None => all.push(new),
            }
        }
    }
    append(
        Cli::command()
            .version(crate::version())
            .args(guard::flags::definitions()),
        all.into_iter().map(help::with_groups),
    )
}

/// Adds subcommands, which the help lists after the present ones.
fn append(parent: Command, subcommands: impl IntoIterator<Item = Command>) -> Command {
    subcommands.into_iter().fold(parent, |parent, subcommand| {
        let position = parent.get_subcommands().count();
        parent.subcommand(subcommand.display_order(position))
    })
}

/// Returns the parser of all commands.
pub fn command(fronts: Fronts) -> Command {
    let (all, missing) = (build(all_commands(fronts)), fronts.missing_engines());
    if missing.is_empty() {
        return all;
    }
    all.after_help(format!(
        "This build lacks the cargo features {}. In a checkout, `cargo run` builds every engine.",
        missing.join(", ")
    ))
}

/// Returns how to get the command that a parse error reports as unknown, if the build leaves it out.
pub(crate) fn missing_command_error(fronts: Fronts, args: &[OsString], error: &clap::Error) -> Option<String> {
    let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let all = command(fronts);
    let mut before = args.iter().skip(1).take_while(|arg| **arg != *word);
    match before.find_map(|arg| all.find_subcommand(arg)) {
        Some(parent) => fronts.missing_engine_error(&format!("{} {word}", parent.get_name())),
        None => fronts.missing_engine_error(&word),
    }
}

/// Parses a command line, with the program's name first. An alias, a guess, an error and the overview need all commands.
pub fn parse(fronts: Fronts, args: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let named = || build(all_commands(fronts).filter(|commands| is_named(commands, &args)));
    parse_with(fronts, named(), &args).or_else(|error| {
        let starts_with_command = || all_commands(fronts).any(|it| is_named(it, args.get(..2).unwrap_or_default()));
        if error.kind() == ErrorKind::DisplayHelp && starts_with_command() {
            parse_with(fronts, help::described(named()), &args).and(Err(error))
        } else if args.iter().any(|arg| arg.to_string_lossy().contains(char::is_control)) {
            parse_or_guess(fronts, &command(fronts).styles(Styles::plain()), &args).map_err(escape_error)
        } else {
            parse_or_guess(fronts, &command(fronts), &args)
        }
    })
}

fn parse_with(fronts: Fronts, parser: Command, args: &[OsString]) -> Result<ArgMatches, clap::Error> {
    parser.try_get_matches_from(crate::short_flags::resolve(fronts, args.to_vec())?)
}

/// Parses a line as it is or, failing that, as a habit from another tool.
fn parse_or_guess(fronts: Fronts, all: &Command, args: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let attempt = |args: &[OsString]| {
        parse_with(fronts, all.clone(), args).map_err(|error| {
            if error.kind() != ErrorKind::DisplayHelp {
                return error;
            }
            let described = help::described(all.clone()).override_help(help::overview(all));
            parse_with(fronts, described, args).err().unwrap_or(error)
        })
    };
    let error = match attempt(args) {
        Err(error) if error.use_stderr() => error,
        result => return result,
    };
    let Some(words) = args.iter().skip(1).map(|arg| Some(arg.to_str()?.to_owned())).collect() else {
        return Err(near_miss::explain(None, error));
    };
    if !fronts.missing_engines().is_empty() && missing_command_error(fronts, args, &error).is_some() {
        return Err(error);
    }
    let line = Translation::new(fronts, all, words)?;
    let topic = match (line.path().as_str(), line.first_operand().filter(|_| line.wants_help)) {
        ("", Some("shortcuts")) => Some(help::shortcut_list(all)),
        ("action", Some(name)) => qd_mux::command(name)
            .zip(help::manual_line("action"))
            .map(|(action, manual)| format!("{}\n\n{manual}", action.help().trim_end())),
        _ => None,
    };
    if let Some(text) = topic {
        return Command::new("qd")
            .override_help(text)
            .try_get_matches_from(["qd", "--help"]);
    }
    let matches = attempt(&line.arguments()).map_err(|error| near_miss::explain(Some(&line), error))?;
    line.check_is_meant().map(|()| matches)
}

/// Escapes the control characters in an error that has no styles. clap quotes arguments, such as file names, verbatim.
fn escape_error(error: clap::Error) -> clap::Error {
    let text = error.render().ansi().to_string();
    match text.strip_prefix("error: ") {
        Some(message) => clap::Error::raw(error.kind(), escape_controls(message)),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use qd_pane::{Engine, Front};

    use super::*;

    #[derive(clap::Subcommand)]
    enum Viewer {
        #[command(subcommand)]
        Logs(LogsCommand),
    }

    #[derive(clap::Subcommand)]
    enum LogsCommand {
        View,
    }

    impl qd_command::Command for Viewer {
        fn run(self, _: &Cli) -> Result<(), qd_command::Failure> {
            let Self::Logs(LogsCommand::View) = self;
            Ok(())
        }
    }

    #[test]
    fn a_missing_command_is_recognised_by_its_whole_name() {
        const VIEWER: Front = Front::new(&[], &[&Commands::new::<Viewer>()]);
        const FRONTS: Fronts = Fronts::new(&[
            Engine::new("lint", &["logs fix"], &[]),
            Engine::new("logs", &[], &[VIEWER]),
        ]);
        let is_missing = |line: &str| {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            let error = parse(FRONTS, args.clone()).unwrap_err();
            missing_command_error(FRONTS, &args, &error).is_some()
        };
        for line in [
            "qd lint check",
            "qd -s one lint",
            "qd help lint",
            "qd logs fix",
            "qd help logs fix",
        ] {
            assert!(is_missing(line), "{line}");
        }
        assert!(!is_missing("qd logs lint") && !is_missing("qd fix"));
        assert!(
            command(FRONTS)
                .render_help()
                .to_string()
                .contains("lacks the cargo features lint.")
        );
    }
}
