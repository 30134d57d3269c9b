//! `qd worker`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct WorkerArgs {}

pub(crate) fn run(_: &Cli, _: &WorkerArgs) -> Result<(), Failure> {
    Err(Failure::usage("unsupported"))
}
