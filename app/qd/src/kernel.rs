//! `qd kernel`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct KernelArgs {}

pub(crate) fn run(_cli: &Cli, _args: &KernelArgs) -> Result<(), Failure> {
    Err(Failure::failed("unsupported"))
}
