//! The status and command types shared by the embedded cluster, etcd and TiKV.
//!
//! An engine publishes a [`ClusterStatus`] as its snapshot and responds to each [`Command`] with a [`Reply`]. A pane
//! uses it through [`Cluster`], whatever the backend. Shared logic lives here: the event [`Timeline`], the validation
//! and impact of an [`Action`] ([`ClusterStatus::refusal`], [`ClusterStatus::impact`]), and the grouping of keys into
//! folders ([`Listing`]). The crate has no I/O, threads or clock.
//!
//! ```text
//! impl Engine for MyEngine {
//!     type Command = qd_kv_view::Command;
//!     type Reply = qd_kv_view::Reply;
//!     type Snapshot = qd_kv_view::ClusterStatus;
//!     fn schema() -> Schema { qd_kv_view::schema() }
//!     …
//!     // after each poll:
//!     let mut next = ClusterStatus { … };
//!     for event in next.follow(&last) { cx.records().offer(event.record(cx.source(), cx.now())); }
//!     cx.publish(next);
//! }
//! ```

mod action;
mod client_errors;
mod cluster;
mod command;
mod counter;
mod event;
mod inlet;
mod listing;
mod observations;
mod rules;
mod status;
#[cfg(test)]
mod tests;
mod usage;
mod validate;
mod verdict;

pub use action::{Action, Verb};
pub use client_errors::{
    CLIENT_ERRORS_RULE, ClientErrors, ETCD_ERRORS, ErrorCount, ErrorKind, OWN_ERRORS, TIKV_ERRORS,
};
pub use cluster::Cluster;
pub use command::{
    Answer, Change, ChangeStream, Command, CommandError, Entry, Expect, Keyspace, List, LogLine, Page, Reply, Row,
    Version, VersionKind,
};
pub use counter::WatchedCounter;
pub use event::{Event, EventKind, MAX_EVENTS, Timeline, schema};
pub use inlet::StoreInlet;
pub use listing::{Listing, Scan, after, prefix_end};
pub use observations::{NodeObservations, Observations, QuorumCheck, Silence};
pub use qd_kv_model::{Epoch, NodeId, PeerId, RegionId, Role};
pub use rules::{ERROR_PERCENT_FULL, WARN_PERCENT_FULL};
pub use status::{
    Alarm, Backend, ClusterStatus, Job, Latency, Lease, Load, Lock, Node, NodeState, NodeSummary, Peer, Progress,
    Region, ReplicaState, ReplicationMode, Writes,
};
pub use usage::{PrefixUsage, Usage};
pub use validate::{ActionImpact, Confirmation};
pub use verdict::{CanWrite, Problem, Verdict};

/// The maximum number of leases that a [`ClusterStatus`] lists.
pub const MAX_LEASES: usize = 1000;

/// The [`ReplicaState::leader`] of a replica that follows a leader without reporting which.
pub const UNNAMED_LEADER: PeerId = PeerId::MAX;
