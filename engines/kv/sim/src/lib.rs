//! A deterministic, single-threaded cluster simulation with consistency checkers.
//!
//! The nodes are real (`qd_kv::{multi_raft, txn}`). The clock, network, disks and clients are simulated. Messages are
//! dropped, duplicated, delayed and reordered. Nodes are partitioned, paused, and crashed with loss of unsynced data.
//! Leaders move, regions split, membership changes, and the timestamp clock jumps back. A seed always gives the same
//! run.
//!
//! Checked during a run: one leader per term, identical entries at each index, no overlapping regions on a node, equal
//! replica hashes, and no purge beyond durable data. Checked on the clients' histories: raw keys are linearizable
//! ([`is_linearizable`]), every audit sees the same total balance, and timestamps follow real time.
//!
//! A [`Mutation`] injects a bug that the checkers must detect. A [`DiskFault`] replaces a node's disk.

mod bank;
mod disk;
mod history;
mod isolation;
mod raw;
mod rng;
mod run;
mod serve;
#[cfg(test)]
mod tests;

pub use history::{Op, OpKind, is_linearizable};
pub use rng::SimRng;
pub use run::{DiskFault, IdentityChecks, Mutation, Plan, Report, Violation, run, run_with_disk_fault};
