//! Runs the commands that belong to no engine.

use clap::Parser;
use qd_command::{Cli, Command, Failure, FlagMeaning, ShortFlag, action, guard, output::print};

use crate::{
    cli::{AttachArgs, PipeArgs, SessionCommand, StartupCommand, ToolCommand, UpgradeArgs},
    connect, doctor, events, kill, manual, records,
    remote::{self, forward},
    serve, sessions, setup, upgrade,
};

impl Command for SessionCommand {
    const SHORT_FLAGS: &[ShortFlag] = &[("edit", 'l', FlagMeaning::Long("line-number"))];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        match self {
            Self::Attach(args) => connect::attach(cli, &args),
            Self::Welcome => connect::welcome(cli),
            Self::Subscribe(args) => events::subscribe(cli, &args),
            Self::Pipe(args) => events::pipe(cli, args),
            Self::Watch { name, remote_qd } => {
                let args = AttachArgs {
                    name,
                    remote_qd,
                    ..AttachArgs::default()
                };
                connect::watch(cli, &args)
            }
            Self::Ls(args) => args.host.as_deref().map_or_else(|| connect::list(&args), forward::list),
            Self::Kill(args) if args.all => kill::kill_all(),
            Self::Kill(args) => kill::kill(forward::for_sessions(&["kill"], args.names)?),
            Self::KillAllSessions { yes } => sessions::kill_all(yes),
            Self::DeleteSession { name, force } => {
                let local = forward::for_sessions(&["delete-session", "--force"][..=usize::from(force)], vec![name])?;
                local.iter().try_for_each(|name| sessions::delete(name, force))
            }
            Self::DeleteAllSessions { yes, force } => sessions::delete_all(yes, force),
            Self::Options { words } => sessions::start_with_options(cli, &words),
            Self::Upgrade(args) => upgrade_everywhere(cli, args),
            Self::Run(args) => connect::run(cli, args),
            Self::Edit { words } => action::run(cli, [vec!["edit".to_owned()], words].concat()),
            // zellij has `pipe` as an action too; it reads standard input, so it cannot run in the server.
            Self::Action { words } if words.first().is_some_and(|word| word == "pipe") => {
                guard::check_change("`qd action pipe`")?;
                events::pipe(cli, PipeArgs::parse_from(words))
            }
            Self::Action { words } => action::run(cli, words),
        }
    }
}

fn upgrade_everywhere(cli: &Cli, mut args: UpgradeArgs) -> Result<(), Failure> {
    let exe = args.exe.iter().map(|path| format!("--exe={}", path.display()));
    let flags = Vec::from_iter(exe.chain(args.force.then(|| "--force".to_owned())));
    let command = Vec::from_iter(["upgrade"].into_iter().chain(flags.iter().map(String::as_str)));
    if args.names.is_empty() && cli.session.is_some() {
        args.names.extend(cli.session_name());
    }
    let means_all = args.names.is_empty();
    args.names = forward::for_sessions(&command, args.names)?;
    if args.names.is_empty() && !means_all {
        return Ok(());
    }
    upgrade::run(&args)
}

impl Command for ToolCommand {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        match self {
            Self::Replay { file, at } => connect::replay(cli, &file, at),
            Self::Doctor(args) => doctor::run(cli, &args),
            Self::Records(args) => records::run(cli, &args),
            Self::Manual(args) => manual::run(&args),
            Self::Setup(args) => setup::run(cli, &args),
            Self::Bridge(args) => remote::bridge(cli, &args),
            Self::HandoverFormats => {
                print(&format!("{}\n", qd_session::handover_formats(cli.fronts)));
                Ok(())
            }
            Self::CheckPanes { server } => upgrade::check_panes(cli.fronts, server),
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
