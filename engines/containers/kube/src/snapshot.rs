//! The state that the engine publishes.

use std::sync::Arc;

use qd_core::Timestamp;

use crate::{Catalog, Error, Table, target::Target};

/// The reason why the table is missing or stale.
#[derive(Debug, Clone)]
pub struct Outage {
    /// The latest error.
    pub error: Error,
    /// When the first one occurred.
    pub since: Timestamp,
    /// When the next attempt starts; `None` if only [`Command::Reconnect`](crate::Command::Reconnect) makes one.
    pub retry_at: Option<Timestamp>,
}

/// The engine's state. All its parts belong to the same context.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The pinned context; `None` until it is known.
    pub context: Option<String>,
    /// All contexts of the kubeconfig.
    pub contexts: Vec<String>,
    /// The objects that are shown.
    pub target: Target,
    /// Their rows; `None` until they have been listed.
    pub table: Option<Arc<Table>>,
    /// Set while the table is not being updated.
    pub outage: Option<Outage>,
    /// The cluster's kinds and namespaces; empty until they are discovered.
    pub catalog: Arc<Catalog>,
    /// Whether the user may not list events, so that none become records.
    pub lacks_events: bool,
}
