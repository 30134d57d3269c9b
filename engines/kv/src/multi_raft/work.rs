//! A node's inputs and outputs.

use qd_kv_model::{CodecError, Epoch, LogEntry, LogWrite, NodeId, PeerId, Region, RegionId, RegionState};
use raft::eraftpb::Message;

use crate::multi_raft::Outcome;

/// The content of a message between peers.
#[derive(Debug, Clone)]
pub enum Body {
    /// A Raft message.
    Raft(Box<Message>),
    /// The recipient was removed. Contains the region's current epoch.
    Gone(Epoch),
    /// Checks whether the sender was removed. Sent after a long time without a leader.
    Probe,
    /// The sending node's vote on this region's merge.
    Merge(MergeVote),
}

/// A node's vote on a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MergeVote {
    /// It can apply the merge, also after a crash.
    Ready,
    /// The target's log has ruled the merge out.
    Aborted,
}

/// A message to another node.
#[derive(Debug, Clone)]
pub struct Envelope {
    /// The sending node.
    pub from: NodeId,
    /// The receiving node.
    pub to: NodeId,
    /// The region.
    pub region: RegionId,
    /// The sending peer.
    pub from_peer: PeerId,
    /// The receiving peer.
    pub to_peer: PeerId,
    /// The sender's epoch of the region.
    pub epoch: Epoch,
    /// The region's start and end on the sender. A node without this peer uses it to distinguish a new peer from one
    /// that a pending split will create.
    pub range: (Vec<u8>, Vec<u8>),
    /// The content.
    pub body: Body,
}

/// The reason a request failed. Except after [`Refusal::Timeout`], it had no effect and can be retried.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// This node has no such region.
    #[error("region {0} is not on this node")]
    NoRegion(RegionId),
    /// Another peer leads.
    #[error("this node is not the leader of region {region} (leader: {})", leader.map_or_else(|| "none".to_owned(), |p| format!("peer {p}")))]
    NotLeader {
        /// The region.
        region: RegionId,
        /// The leader, if known.
        leader: Option<PeerId>,
    },
    /// The request's epoch is stale. Contains the current region.
    #[error("stale epoch for region {}", .0.id)]
    StaleEpoch(Box<Region>),
    /// The new leader has not yet caught up with earlier terms.
    #[error("the leader of region {0} is not ready yet")]
    NotReady(RegionId),
    /// Leadership changed between the read and the proposal.
    #[error("the leader of region {0} changed during the request")]
    TermChanged(RegionId),
    /// Too many requests are pending.
    #[error("region {0} is busy")]
    Busy(RegionId),
    /// Another leader's entry replaced the proposal.
    #[error("the proposal to region {0} was dropped by a leader change")]
    Lost(RegionId),
    /// The request timed out or its peer was removed. The outcome is unknown.
    #[error("request to region {0} timed out")]
    Timeout(RegionId),
    /// The request is invalid.
    #[error("{0}")]
    Bad(String),
}

/// A fatal error that stops the node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Raft returned an error.
    #[error("region {region}: {source}")]
    Raft {
        /// The region.
        region: RegionId,
        /// The cause.
        source: raft::Error,
    },
    /// An entry or a snapshot cannot be decoded.
    #[error("region {region}: {source}")]
    Codec {
        /// The region.
        region: RegionId,
        /// The cause.
        source: CodecError,
    },
    /// The log and the data are inconsistent.
    #[error("region {region}: {what}")]
    Disorder {
        /// The region.
        region: RegionId,
        /// A description of the inconsistency.
        what: String,
    },
}

/// Entries to apply, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyTask {
    /// The region.
    pub region: RegionId,
    /// The entries.
    pub entries: Vec<LogEntry>,
}

/// A snapshot that replaces a region's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInstall {
    /// The region's state in the snapshot.
    pub state: RegionState,
    /// The data, as the sender exported it.
    pub data: Vec<u8>,
    /// The tombstone of a region whose merge the snapshot skips. Its data is deleted first, in the same transaction.
    pub absorbed: Option<RegionState>,
}

/// An event for the user's timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A local peer became the leader.
    Leads {
        /// The region.
        region: RegionId,
        /// The new term.
        term: u64,
    },
    /// A local peer is not the leader, or learned of a new one.
    Follows {
        /// The region.
        region: RegionId,
        /// The current term.
        term: u64,
        /// The leader's peer ID, or 0.
        leader: PeerId,
    },
    /// A region's epoch changed, or the region is new on this node.
    Shape(Box<Region>),
    /// A snapshot was installed.
    Installed {
        /// The region.
        region: RegionId,
        /// The snapshot's index.
        index: u64,
    },
    /// This node's peer was removed.
    Gone(RegionId),
}

/// The I/O that a node needs its caller to perform.
#[derive(Debug, Default)]
pub struct Work {
    /// Pass this to [`crate::multi_raft::Node::persisted`] once `installs` and `writes` are on disk, even if both are empty.
    pub seq: Option<u64>,
    /// Messages that can be sent at once, because they depend on no unpersisted state.
    pub send: Vec<Envelope>,
    /// Snapshots to install durably, before `writes`.
    pub installs: Vec<SnapshotInstall>,
    /// Log writes, for a single commit.
    pub writes: Vec<LogWrite>,
    /// Entries to apply.
    pub apply: Vec<ApplyTask>,
    /// Regions that need a snapshot built ([`crate::multi_raft::Node::snapshot_built`]).
    pub snapshots: Vec<RegionId>,
    /// Tombstones of regions whose data must be deleted.
    pub destroy: Vec<RegionState>,
    /// Proposal outcomes, by request ID.
    pub outcomes: Vec<(u64, Result<Outcome, Refusal>)>,
    /// Reads that may proceed, by request ID, with the applied index.
    pub reads: Vec<(u64, Result<u64, Refusal>)>,
    /// Events for the timeline.
    pub events: Vec<Event>,
}

impl Work {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.seq.is_none()
            && self.send.is_empty()
            && self.apply.is_empty()
            && self.snapshots.is_empty()
            && self.destroy.is_empty()
            && self.outcomes.is_empty()
            && self.reads.is_empty()
            && self.events.is_empty()
    }
}
