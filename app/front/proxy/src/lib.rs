//! The proxy pane and `qd proxy`.

mod cli;
mod pane;
mod settings;

use qd_command::Commands;
use qd_core::Engine;
use qd_pane::{Front, RecordFields};
use qd_proxy::ProxyEngine;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<cli::ProxyCommands>(),
        &RecordFields::new(ProxyEngine::schema),
    ],
);
