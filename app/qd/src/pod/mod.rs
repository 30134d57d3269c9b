//! `qd pod`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct PodArgs {}

pub(crate) fn run(_: &Cli, _: &PodArgs) -> Result<(), Failure> {
    Err(Failure::usage("unsupported"))
}
