//! The build pane and `qd build`.

mod cli;
mod pane;

use qd_command::{Commands, EarlyCommand};
use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<cli::BuildCommands>(),
        &cli::TURBO,
        &EarlyCommand::new(qd_build::run_early),
    ],
);
