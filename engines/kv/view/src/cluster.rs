//! A backend-independent handle to a cluster engine.

use std::sync::Arc;

use qd_core::{
    Engine, EngineHandle, Handle,
    supervise::{CallError, PendingReply},
};

use crate::{ClusterStatus, Command, Reply};

/// A handle to a cluster engine. Implemented for every [`EngineHandle`] with this crate's command, reply and snapshot
/// types.
pub trait Cluster: Handle {
    /// Sends a command without blocking. Fails if the engine is not accepting commands.
    fn ask(&self, command: Command) -> Result<PendingReply<Reply>, CallError>;

    /// Returns the latest status.
    fn picture(&self) -> Arc<ClusterStatus>;
}

impl<E> Cluster for EngineHandle<E>
where
    E: Engine<Command = Command, Reply = Reply, Snapshot = ClusterStatus>,
{
    fn ask(&self, command: Command) -> Result<PendingReply<Reply>, CallError> {
        self.call(command)
    }

    fn picture(&self) -> Arc<ClusterStatus> {
        self.snapshot()
    }
}
