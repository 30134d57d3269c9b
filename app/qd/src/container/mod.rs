//! `qd container`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ContainerArgs {}

pub(crate) fn run(_: &Cli, _: &ContainerArgs) -> Result<(), Failure> {
    Err(Failure::usage("unsupported"))
}
