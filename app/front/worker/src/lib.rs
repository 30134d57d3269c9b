//! `qd worker`. A Worker's pane is the proxy's.

mod cli;

use qd_command::Commands;
use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(&[], &[&Commands::new::<cli::WorkerCommands>()]);
