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

mod apply;
mod boot;
mod codec;
mod done;
mod hash;
mod inbox;
mod letter;
mod memlog;
mod merge;
mod node;
mod peer;
mod view;
mod work;

pub use apply::{Applied, Outcome, Target, apply, destroy};
pub use boot::{INIT_INDEX, INIT_TERM, first_region};
pub use hash::region_hash;
pub use letter::LetterError;
pub use node::{Config, Node};
pub use view::{PeerView, RegionView, Standing, Standings};
pub use work::{ApplyTask, Body, Envelope, Event, Install, MergeVote, NodeError, Refusal, Work};
