//! The replicated key-value store: Raft nodes ([`multi_raft`]) on their storage ([`store`]), serving requests.
//!
//! [`Disk`] performs a node's I/O in the order that durability requires, and [`Member`] drives it with two threads.
//! [`Service`] handles reads and writes, and [`Placement`] allocates timestamps and IDs. [`Cluster`] owns and maintains
//! the members of a process.

mod access;
mod admin;
mod applier;
mod cluster;
mod cluster_dir;
mod concurrency;
mod disk;
mod feed;
mod group_commit;
mod identity;
mod input;
mod member;
mod memtable;
pub mod multi_raft;
mod outbox;
mod placement;
mod reclaim;
mod resolve;
mod retention;
mod scheduler;
mod service;
pub mod store;
mod threads;
pub mod txn;
mod watch;

pub use access::{Version, WriteResult};
pub use cluster::{BoxFuture, Cluster, LockWait, MemberState, RemoteTransport, Route, Settings, StartError};
pub use cluster_dir::{ClusterDirError, load_cluster_id};
pub use disk::{DataDisk, Disk, DiskError, Flusher, LogDisk, RecoveredState};
pub use feed::Change;
pub use identity::{AdmissionError, StoreIdentity, has_store, has_stores};
pub use member::{Member, MemberHandle, MemberStats, Transport};
pub use memtable::{View, Views};
pub use placement::{Placement, ROOT};
pub use service::{RawPair, ReadMode, RegionRef, Service, ServiceError, SwapResult, Traffic};
pub use store::Identity;
pub use watch::{Watch, WatchEvent};
