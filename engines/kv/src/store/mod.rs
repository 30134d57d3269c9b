//! A node's storage: two SQLite databases in a directory that one process locks.
//!
//! * `raft.db` ([`LogDb`]) holds the Raft logs. One commit covers all regions and is durable when it returns.
//! * `kv.db` ([`KvDb`]) holds the data and, in the same transaction, each region's applied index. A commit survives a
//!   process crash. A power loss may undo the latest commits, which are then replayed from the log.
//!
//! SQLite writes every page twice, so bulk data bypasses it: log commits go to segments (`raft-N.log`), and large
//! values to `kv.values`.
//!
//! The log may only be purged up to what a checkpoint of `kv.db` has made durable. [`DurableIndexes`] tracks that
//! limit.
//!
//! A failed write disables all further writes ([`StoreError::Stopped`]), because the file's state is unknown and a
//! retried sync may falsely succeed. The node then restarts from disk.

mod dir;
mod durable;
mod error;
mod file;
mod kvdb;
mod logdb;
mod pragma;
mod readers;
mod rows;
mod segment;
#[cfg(test)]
mod tests;
mod transfer;
mod values;
mod watermark;

pub use dir::{Identity, StoreDir};
pub use durable::DurableIndexes;
pub use error::StoreError;
pub use file::{FileShim, install_shim};
pub use kvdb::{KvBatch, KvDb};
pub use logdb::{CommitStats, LogDb};
pub use pragma::Checkpoint;
pub use readers::{Readers, View};
pub use transfer::{Export, TransferError, install};
