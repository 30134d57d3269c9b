//! `qd image`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ImageArgs {}

pub(crate) fn run(_: &Cli, _: &ImageArgs) -> Result<(), Failure> {
    Err(Failure::usage("unsupported"))
}
