//! `qd oci`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct OciArgs {}

pub(crate) fn run(_: &Cli, _: &OciArgs) -> Result<(), Failure> {
    Err(Failure::usage("unsupported"))
}
