//! `qd pod`.

mod node;
mod run;

pub(crate) use run::run_early;

use crate::{Failure, cli::Cli};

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

pub(crate) fn run(cli: &Cli, args: &PodArgs) -> Result<(), Failure> {
    match &args.command {
        PodCommand::Run(args) => run::run(cli, args),
        PodCommand::Node(args) => node::run(cli, args),
    }
}
