//! A multi-Raft node as a state machine, without threads, files or sockets.
//!
//! A [`Node`] takes inputs (ticks, messages, proposals, completions) and returns [`Work`]: messages to send, log
//! writes, entries to apply and responses. It never blocks and reads no clock, so the deterministic simulation
//! (`qd-kv-sim`) runs the same code as production.
//!
//! [`apply`] applies committed entries to a [`Target`]. The caller passes its result back to the node.
//!
//! Durability depends on three rules:
//! 1. [`Work::send`] may be sent at once. The node holds back acknowledgements and votes until [`Node::persisted`].
//! 2. [`Work::installs`] must be durable in the data before the same work's [`Work::writes`] reach the log.
//! 3. Work is persisted in order, and each region's entries are applied in order.

mod admission;
mod apply;
mod boot;
mod codec;
mod completion;
mod hash;
mod inbox;
mod memlog;
mod merge;
mod message;
mod node;
mod peer;
mod view;
mod work;

pub use admission::{Admission, AdmissionRequest, Lineage, StoreMark, StorePhase, Verdict};
pub use apply::{ApplyResult, Outcome, Target, apply, destroy};
pub use boot::{INIT_INDEX, INIT_TERM, first_region};
pub use hash::region_hash;
pub use message::MessageError;
pub use node::{Config, Node};
pub use view::{PeerView, RegionView, ReplicaList, ReplicaStatus};
pub use work::{ApplyTask, Body, Envelope, Event, MergeVote, NodeError, Refusal, SnapshotInstall, Work};
