//! `qd host`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct HostArgs {}

pub(crate) fn run(_cli: &Cli, _args: &HostArgs) -> Result<(), Failure> {
    Err(Failure::failed("unsupported"))
}
