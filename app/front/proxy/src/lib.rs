//! The proxy pane and `qd proxy`.

mod cli;
mod pane;
mod settings;

use qd_bus::EngineDescription;
use qd_command::Commands;
use qd_core::{Engine, inlet::InletKind};
use qd_pane::Front;
use qd_proxy::ProxyEngine;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<cli::ProxyCommands>(),
        &EngineDescription {
            fields: ProxyEngine::schema,
            inlet: InletKind::Endpoints,
        },
    ],
);
