//! `qd pod`.

mod node;
mod run;

use qd_command::{Cli, Failure, FlagMeaning::Foreign, ShortFlag};
use qd_core::{Context, Engine};

#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum PodCommand {
    /// Run the pods of Kubernetes manifests on this machine, without a cluster
    Run(run::RunArgs),
    /// Join a Kubernetes cluster as a node that runs WASI pods
    Node(Box<node::NodeArgs>),
}

/// Runs an engine once its records have a subscriber, which would otherwise miss the first ones.
async fn run_when_subscribed<E: Engine>(config: E::Config, cx: Context<E>) -> Result<(), E::Error> {
    cx.records().wanted().await;
    E::run(config, cx).await
}

#[derive(clap::Subcommand)]
pub(crate) enum PodCommands {
    /// Run WASI programs as Kubernetes pods, with or without a cluster
    #[command(subcommand)]
    Pod(PodCommand),
}

impl qd_command::Command for PodCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[
        ("pod run", 'l', Foreign("kubectl's --labels")),
        ("pod run", 's', Foreign("kubectl's --server")),
    ];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Pod(command) = &self;
        match command {
            PodCommand::Run(args) => run::run(cli, args),
            PodCommand::Node(args) => node::run(cli, args),
        }
    }
}
