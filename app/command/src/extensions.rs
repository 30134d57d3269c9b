//! What a front adds to the command line.

use std::{ffi::OsString, process::ExitCode};

use clap::{ArgMatches, Subcommand};
use qd_pane::{Extension, Fronts, extension};

use crate::{Cli, Failure};

/// An enum of commands of `qd`. Its doc comments become the help, the man page and the shell completions.
pub trait Command: Subcommand {
    /// The short flags that mean something else in the tools that these commands imitate.
    const SHORT_FLAGS: &'static [ShortFlag] = &[];

    /// Runs the command.
    fn run(self, cli: &Cli) -> Result<(), Failure>;

    /// Returns the kind of control socket whose names complete a long flag's value, or else an operand, after `path`.
    fn socket_kind(_path: &[&str], _flag: Option<&str>) -> Option<&'static str> {
        None
    }
}

/// A command's words without `qd`, a letter, and its meaning there.
pub type ShortFlag = (&'static str, char, FlagMeaning);

/// What a short flag does after a command.
#[derive(Debug, Clone, Copy)]
pub enum FlagMeaning {
    /// It stands for this long flag, which takes a value.
    Long(&'static str),
    /// It is refused. The text is what it means to the other tool.
    Foreign(&'static str),
}

type Outcome = Result<Result<(), Failure>, clap::Error>;

/// A [`Command`] without its type. The subcommands of commands with the same name are merged.
pub struct Commands {
    /// Returns whether a word names one of them, without building their parser. Aliases are unknown to it.
    pub has: fn(&str) -> bool,
    /// Adds them to a parser.
    pub define: fn(clap::Command) -> clap::Command,
    /// Runs the parsed command. The outer error means that it is not one of these.
    pub run: fn(&Cli, &ArgMatches) -> Outcome,
    /// See [`Command::SHORT_FLAGS`].
    pub short_flags: &'static [ShortFlag],
    /// See [`Command::socket_kind`].
    pub socket_kind: fn(&[&str], Option<&str>) -> Option<&'static str>,
}

impl Commands {
    /// Describes the commands of `C`.
    pub const fn new<C: Command>() -> Self {
        Self {
            has: C::has_subcommand,
            define: C::augment_subcommands,
            run: |cli, matches| Ok(C::from_arg_matches(matches)?.run(cli)),
            short_flags: C::SHORT_FLAGS,
            socket_kind: C::socket_kind,
        }
    }
}

impl Extension for Commands {}

extension! {
    /// Another program's command line, which bypasses qd's parser.
    DropIn {
        /// The name of a link to qd that selects it.
        program: &'static str,
        /// The first argument that also selects it.
        command: Option<&'static str>,
        /// Takes whether it was called by its own name, and the remaining arguments.
        run: fn(bool, Vec<OsString>) -> ExitCode,
    }
}

extension! {
    /// A command that an engine starts for itself, and that is recognised before any parsing.
    EarlyCommand {
        /// Returns `None` for any other command line.
        run: fn() -> Option<ExitCode>,
    }
}

/// The result of a check of `qd doctor`, with its message.
#[derive(Debug)]
pub enum CheckResult {
    /// Nothing is wrong.
    Passed(String),
    /// One feature is affected.
    Warning(String),
    /// Sessions do not work correctly.
    Failed(String),
}

impl CheckResult {
    /// Returns the status as `--json` prints it, and the message.
    pub fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::Passed(text) => ("ok", text),
            Self::Warning(text) => ("warn", text),
            Self::Failed(text) => ("fail", text),
        }
    }
}

/// A function that writes a value under a key. Its future needs a Tokio runtime.
pub type KeyWriter = std::sync::Arc<
    dyn Fn(String, String) -> std::pin::Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>> + Send + Sync,
>;

extension! {
    /// The client of `qd kv serve`, for a program that must not depend on that engine.
    StoreClient {
        /// Returns the writer for an address. It connects on first use, and keeps its connection.
        writer: fn(&str) -> KeyWriter,
    }
}

extension! {
    /// A check of `qd doctor`.
    Check {
        /// The name of its row.
        name: &'static str,
        /// Runs it.
        run: fn() -> CheckResult,
    }
}

extension! {
    /// The requests that the root helper serves besides its own.
    RootHandler {
        /// Serves one of them.
        serve: qd_root::helper::HostHandler,
    }
}

extension! {
    /// The search for a service's logs by its name, as `qd logs NAME` does it. It may block.
    ServiceLogLookup {
        /// Returns the paths and URLs of the logs. A file with that name is never one of them.
        locations: fn(Fronts, &str) -> Result<Vec<String>, Failure>,
    }
}

extension! {
    /// Adds the daemon or cluster that this shell selects to a log's location, because a session has its own environment.
    LocationResolver {
        /// The text before `://`.
        scheme: &'static str,
        /// Takes the whole location.
        resolve: fn(&str) -> Result<String, Failure>,
    }
}
