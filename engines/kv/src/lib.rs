//! The replicated store of a session: what a node decides (`qd-kv-node`) on what it has on disk (`qd-kv-store`), and what it
//! does for clients.
//!
//! [`Disk`] does a node's work on its two databases in the one order that keeps every promise; [`Member`] does so with two
//! threads; [`Service`] reads and writes at the right moment; [`Placement`] gives timestamps and numbers; [`Cluster`] is all
//! members of a process, and tends them.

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
