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
mod ask;
mod cluster;
mod event;
mod listing;
mod picture;
mod sense;

pub use action::{Action, Verb};
pub use ask::{
    Answer, AskError, Change, Command, Entry, Expect, Keyspace, List, LogLine, Page, Reply, Row, Version, VersionKind,
    Watching,
};
pub use cluster::Cluster;
pub use event::{Event, EventKind, MOST_EVENTS, Timeline, schema};
pub use listing::{Listing, Scan, after, prefix_end};
pub use picture::{
    Alarm, Backend, Job, Latency, Lease, Load, Lock, Node, NodeState, NodeSum, Own, Peer, Picture, Progress, Region,
    Sending, Writes,
};
pub use qd_kv_model::{Epoch, NodeId, PeerId, RegionId, Role};
pub use sense::{Danger, Stake};

/// The maximum number of leases that a [`Picture`] lists.
pub const MAX_LEASES: usize = 1000;
