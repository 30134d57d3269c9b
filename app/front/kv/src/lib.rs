//! The KV pane and `qd kv`.

mod cli;
mod client;
mod engine;
mod kubernetes;
mod limit;
mod local;
mod local_etcd;
mod pane;
mod recording;
mod redis;
mod secrets;
mod verdict;

use qd_bus::EngineDescription;
use qd_command::Commands;
use qd_core::inlet::InletKind;
use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<cli::KvCommands>(),
        &EngineDescription {
            fields: qd_kv_view::schema,
            inlet: InletKind::Keys,
        },
        &client::STORE_CLIENT,
        &redis::WORKER,
        &local_etcd::WORKER,
        &local_etcd::K3S,
    ],
);
