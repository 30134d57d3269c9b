//! `qd probe http`.

use crate::{Failure, cli::Cli};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct HttpArgs {}

pub(super) fn run(_cli: &Cli, _args: &HttpArgs) -> Result<(), Failure> {
    Err(Failure::failed("unsupported"))
}
