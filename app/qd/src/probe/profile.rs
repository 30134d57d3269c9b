//! `qd probe profile`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct ProfileArgs {}

pub(super) fn run(_cli: &Cli, _args: &ProfileArgs) -> Result<(), Failure> {
    Err(Failure::failed("unsupported"))
}
