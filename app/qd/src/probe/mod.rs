//! `qd probe`.

mod common;
mod http;
mod profile;

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ProbeArgs {
    #[command(subcommand)]
    probe: ProbeCommand,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum ProbeCommand {
    /// Sample stacks on the CPU, for a flame graph
    Profile(profile::ProfileArgs),
    /// Show the HTTP/1 requests of a running process, without restarting it
    Http(http::HttpArgs),
}

pub(crate) fn run(cli: &Cli, args: &ProbeArgs) -> Result<(), Failure> {
    match &args.probe {
        ProbeCommand::Profile(args) => profile::run(cli, args),
        ProbeCommand::Http(args) => http::run(cli, args),
    }
}
