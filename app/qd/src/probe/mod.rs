//! `qd probe`.

mod http;
mod profile;

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ProbeArgs {}

pub(crate) fn run(_cli: &Cli, _args: &ProbeArgs) -> Result<(), Failure> {
    Err(Failure::failed("unsupported"))
}
