//! The log pane, and the commands of `qd logs` that read log files.

mod cli;
mod field_text;
mod layout;
mod new_since;
mod pane;
mod services;
mod store;
mod tasks;

pub use pane::log_options;
use qd_command::Commands;
use qd_pane::Front;

/// The subject of the refusal under `qd --read-only`.
const VRL_FILTER: &str = "a VRL filter, which can send requests,";

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<cli::ViewerCommands>(),
        &services::LOOKUP,
        &tasks::TASKS,
        &tasks::FILES,
    ],
);
