//! The replicated key-value store: Raft nodes (`qd-kv-node`) on their storage (`qd-kv-store`), serving requests.
//!
//! [`Disk`] performs a node's I/O in the order that durability requires, and [`Member`] drives it with two threads.
//! [`Service`] handles reads and writes, and [`Placement`] allocates timestamps and IDs. [`Cluster`] owns and maintains
//! the members of a process.

mod admin;
mod cluster;
mod disk;
mod feed;
mod fresh;
mod home;
mod member;
mod placement;
mod reach;
mod reclaim;
mod resolve;
mod service;
mod tend;
mod threads;
mod turns;
mod watch;

pub use cluster::{Abroad, Cluster, MemberState, Route, Settings, Soon, StartError, Wait};
pub use disk::{DataDisk, Disk, DiskError, Keeper, LogDisk, Opened};
pub use feed::Change;
pub use fresh::{View, Views};
pub use home::{HomeError, cluster_number};
pub use member::{Member, MemberHandle, Transport, WorkDone};
pub use placement::{Placement, ROOT};
pub use qd_kv_store::Identity;
pub use reach::{Version, Wrote};
pub use service::{Fail, Place, RawPair, ReadMode, Service, Swapped, Traffic};
pub use watch::{Told, Watch};
