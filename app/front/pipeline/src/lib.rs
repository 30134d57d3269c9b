//! The pipeline pane, and the commands of `qd logs` that run Vector's configurations.

mod cli;
mod pane;

use qd_command::Commands;
use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<cli::PipelineCommands>(),
        &qd_pane::ChannelProvider::new(|name| qd_pipeline::pane::Hub::global().channel(name), pane::channels),
    ],
);
