//! `qd pod`.

mod node;
mod run;

use qd_command::{Cli, Failure, FlagMeaning::Foreign, ShortFlag};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct PodArgs {
    #[command(subcommand)]
    command: PodCommand,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum PodCommand {
    /// Run the pods of Kubernetes manifests on this machine, without a cluster
    Run(run::RunArgs),
    /// Join a Kubernetes cluster as a node that runs WASI pods
    Node(Box<node::NodeArgs>),
}

#[derive(clap::Subcommand)]
pub(crate) enum PodCommands {
    /// Run WASI programs as Kubernetes pods, with or without a cluster
    Pod(Box<PodArgs>),
}

impl qd_command::Command for PodCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[
        ("pod run", 'l', Foreign("kubectl's --labels")),
        ("pod run", 's', Foreign("kubectl's --server")),
    ];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Pod(args) = &self;
        match &args.command {
            PodCommand::Run(args) => run::run(cli, args),
            PodCommand::Node(args) => node::run(cli, args),
        }
    }
}
