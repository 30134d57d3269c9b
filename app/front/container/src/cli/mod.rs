//! `qd container`: opens the containers pane, or lists, controls and runs containers.

mod image;
mod local;
mod manage;
mod oci;
mod resources;
mod shell;

use clap::{Args, Subcommand};
use qd_command::{
    Cli, Failure,
    FlagMeaning::{Foreign, Long},
    ShortFlag,
};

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

#[derive(clap::Subcommand)]
pub(crate) enum ContainerCommands {
    /// List, run and control Docker, Podman, Kubernetes and local containers
    Container(Box<ContainerArgs>),
    /// Pull, list, unpack and remove OCI images
    Image(Box<image::ImageArgs>),
    /// Run the OCI runtime qd-oci, which has runc's command line
    Oci(Box<oci::OciArgs>),
}

impl qd_command::Command for ContainerCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[
        ("container", 'f', Long("filter")),
        ("container inspect", 's', Foreign("Docker's --size")),
        ("container ls", 'f', Long("filter")),
        ("container ls", 'l', Foreign("Docker's --latest")),
        ("container ls", 's', Foreign("Docker's --size")),
        ("container restart", 's', Foreign("Docker's --signal")),
        ("container rm", 'l', Foreign("Docker's --link")),
        ("container run", 'h', Long("hostname")),
        ("container run", 'l', Long("label")),
        ("container stop", 's', Foreign("Docker's --signal")),
    ];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        match self {
            Self::Container(args) => run(cli, &args),
            Self::Image(args) => image::run(&args),
            Self::Oci(args) => oci::run(&args),
        }
    }
}

fn run(cli: &Cli, args: &ContainerArgs) -> Result<(), Failure> {
    match &args.command {
        None => manage::open_or_list(cli, &args.list, args.headless),
        Some(ContainerCommand::Run(args)) => local::run(cli, args),
        Some(ContainerCommand::Manage(command)) => manage::run(command),
        Some(ContainerCommand::Monitor(args)) => local::monitor(args),
    }
}
