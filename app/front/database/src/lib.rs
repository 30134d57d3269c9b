//! The database pane and `qd db`.

mod cli;
mod pane;
mod recording;
mod source;
mod worker;

use qd_command::Commands;
use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[&Commands::new::<cli::DatabaseCommand>(), &worker::WORKER],
);
