//! What a person sees of a replicated store, and what can be asked of it: the same for the session's own cluster, for etcd and
//! for TiKV.
//!
//! An engine that has a cluster publishes a [`Picture`] as its snapshot, takes [`Command`]s and gives [`Reply`]s; a pane then
//! holds it as a [`Cluster`] and never knows which it is. What all backends need is here once: the [`Timeline`] that comes of
//! comparing two pictures, whether an [`Action`] makes sense now and what it would cost ([`Picture::refusal`],
//! [`Picture::stake`]), and how keys become folders ([`Listing`]). Everything is a value: no I/O, no threads, no clock.
//!
//! ```text
//! impl Engine for MyEngine {
//!     type Command = qd_kv_view::Command;
//!     type Reply = qd_kv_view::Reply;
//!     type Snapshot = qd_kv_view::Picture;
//!     fn schema() -> Schema { qd_kv_view::schema() }
//!     …
//!     // at every look at the cluster:
//!     let mut next = Picture { … };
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
