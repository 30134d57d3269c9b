//! Runs the commands that belong to no engine.

use clap::Parser;
use qd_command::{Cli, Command, Failure, FlagMeaning, ShortFlag, action, output::print};

use crate::{
    cli::{PipeArgs, SessionCommand, StartupCommand, ToolCommand},
    connect, doctor, events, records, remote, serve, sessions, setup, upgrade,
};

impl Command for SessionCommand {
    const SHORT_FLAGS: &[ShortFlag] = &[("edit", 'l', FlagMeaning::Long("line-number"))];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        match self {
            Self::Attach(args) => connect::attach(cli, &args),
            Self::Welcome => connect::welcome(cli),
            Self::Subscribe(args) => events::subscribe(cli, &args),
            Self::Pipe(args) => events::pipe(cli, args),
            Self::Watch { name, remote_qd } => connect::watch(cli, name.as_deref(), &remote_qd),
            Self::Ls(args) => connect::list(&args),
            Self::Kill(args) if args.all => connect::kill(sessions::running()?),
            Self::Kill(args) => connect::kill(args.names),
            Self::KillAllSessions { yes } => sessions::kill_all(yes),
            Self::DeleteSession { name, force } => sessions::delete(&name, force),
            Self::DeleteAllSessions { yes, force } => sessions::delete_all(yes, force),
            Self::Options { words } => sessions::start_with_options(cli, &words),
            Self::Upgrade(args) => upgrade::run(cli.fronts, &args),
            Self::Run(args) => connect::run(cli, args),
            Self::Edit { words } => action::run(cli, [vec!["edit".to_owned()], words].concat()),
            // zellij has `pipe` as an action too; it reads standard input, so it cannot run in the server.
            Self::Action { words } if words.first().is_some_and(|word| word == "pipe") => {
                events::pipe(cli, PipeArgs::parse_from(words))
            }
            Self::Action { words } => action::run(cli, words),
        }
    }
}

impl Command for ToolCommand {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        match self {
            Self::Replay { file, at } => connect::replay(cli, &file, at),
            Self::Doctor(args) => doctor::run(cli, &args),
            Self::Records(args) => records::run(cli, &args),
            Self::Setup(args) => setup::run(cli, &args),
            Self::Bridge(args) => remote::bridge(cli, &args),
            Self::HandoverFormats => {
                print(&format!("{}\n", qd_session::handover_formats(cli.fronts)));
                Ok(())
            }
        }
    }
}

impl Command for StartupCommand {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        match self {
            Self::Hold(args) => serve::hold(cli, &args),
            Self::Server(args) => serve::run(cli, &args),
        }
    }
}
