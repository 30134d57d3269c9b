//! `qd kube`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct KubeArgs {}

pub(crate) fn run(_: &Cli, _: &KubeArgs) -> Result<(), Failure> {
    Err(Failure::usage("unsupported"))
}
