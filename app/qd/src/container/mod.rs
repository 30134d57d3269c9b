//! `qd container`: opens the containers pane, or lists, controls and runs containers.

mod local;
mod manage;
mod shell;

use clap::{Args, Subcommand};

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Without a command, this opens the containers pane in a session. Elsewhere it prints the table."
)]
pub(crate) struct ContainerArgs {
    #[command(subcommand)]
    command: Option<ContainerCommand>,
    #[command(flatten)]
    list: manage::ListArgs,
    /// Print instead of opening a pane, even in a session
    #[arg(long)]
    headless: bool,
}

#[derive(Debug, Clone, Subcommand)]
enum ContainerCommand {
    /// Run an image without a daemon
    Run(Box<local::RunArgs>),
    #[command(flatten)]
    Manage(manage::ManageCommand),
    /// Supervise a container of qd container run
    #[command(hide = true)]
    Monitor(local::MonitorArgs),
}

pub(crate) fn run(cli: &Cli, args: &ContainerArgs) -> Result<(), Failure> {
    match &args.command {
        None => manage::open_or_list(cli, &args.list, args.headless),
        Some(ContainerCommand::Run(args)) => local::run(cli, args),
        Some(ContainerCommand::Manage(command)) => manage::run(command),
        Some(ContainerCommand::Monitor(args)) => local::monitor(args),
    }
}
