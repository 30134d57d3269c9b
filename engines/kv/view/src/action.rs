//! Administrative actions on a cluster.

use std::path::PathBuf;

use qd_kv_model::{NodeId, PeerId, RegionId, Role};

/// An administrative action. Its response is [`Answer::Done`](crate::Answer::Done), with a message for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Transfers a region's leadership to another peer.
    TransferLeader {
        /// The region.
        region: RegionId,
        /// The new leader.
        to: PeerId,
    },
    /// Splits a region at a key.
    Split {
        /// The region.
        region: RegionId,
        /// The first key of the new region, in display form.
        key: Vec<u8>,
    },
    /// Merges a region with the next one.
    Merge {
        /// The region.
        region: RegionId,
    },
    /// Adds a replica on a node.
    AddPeer {
        /// The region.
        region: RegionId,
        /// The node.
        node: NodeId,
        /// A voter or a learner.
        role: Role,
    },
    /// Removes a replica. In etcd this removes the member from the cluster.
    RemovePeer {
        /// The region.
        region: RegionId,
        /// The replica.
        peer: PeerId,
    },
    /// Promotes a learner to voter.
    PromotePeer {
        /// The region.
        region: RegionId,
        /// The learner.
        peer: PeerId,
    },
    /// Adds a node to the cluster.
    AddNode {
        /// Its peer address (a URL in etcd). Empty for the embedded cluster.
        address: String,
        /// A voter or a learner.
        role: Role,
    },
    /// Deletes versions older than a revision or timestamp (default: all but the latest).
    Compact {
        /// The oldest revision or timestamp that stays readable.
        before: Option<u64>,
    },
    /// Saves all data from one node to a file.
    Snapshot {
        /// The node.
        node: NodeId,
        /// The file; it must not exist.
        to: PathBuf,
    },
    /// Returns a node's unused database space to the file system. The node is unavailable meanwhile.
    Defragment {
        /// The node.
        node: NodeId,
    },
    /// Compares the hashes of all replicas.
    Check,
    /// Disarms an alarm.
    Disarm {
        /// The node.
        node: NodeId,
        /// Its name.
        alarm: String,
    },
    /// Revokes a lease, deleting its keys.
    Revoke {
        /// The lease.
        lease: u64,
    },
    /// Pauses a node, as if its machine were overloaded.
    Pause {
        /// The node.
        node: NodeId,
    },
    /// Resumes a paused node.
    Resume {
        /// The node.
        node: NodeId,
    },
    /// Stops a node abruptly, as in a power loss.
    Kill {
        /// The node.
        node: NodeId,
    },
    /// Restarts a running, killed or failed node from its disk.
    Restart {
        /// The node.
        node: NodeId,
    },
    /// Isolates a node from all other nodes.
    Partition {
        /// The node.
        node: NodeId,
    },
    /// Reconnects an isolated node.
    Heal {
        /// The node.
        node: NodeId,
    },
}

/// The kind of a command or action, without arguments. Backends use it to list unsupported operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs, reason = "each is the kind of the action or command with its name")]
pub enum Verb {
    List,
    Get,
    History,
    Watch,
    Log,
    Put,
    Delete,
    TransferLeader,
    Split,
    Merge,
    AddPeer,
    RemovePeer,
    PromotePeer,
    AddNode,
    Compact,
    Snapshot,
    Defragment,
    Check,
    Disarm,
    Revoke,
    Pause,
    Resume,
    Kill,
    Restart,
    Partition,
    Heal,
}

impl Verb {
    /// All verbs.
    pub const ALL: [Self; 26] = [
        Self::List,
        Self::Get,
        Self::History,
        Self::Watch,
        Self::Log,
        Self::Put,
        Self::Delete,
        Self::TransferLeader,
        Self::Split,
        Self::Merge,
        Self::AddPeer,
        Self::RemovePeer,
        Self::PromotePeer,
        Self::AddNode,
        Self::Compact,
        Self::Snapshot,
        Self::Defragment,
        Self::Check,
        Self::Disarm,
        Self::Revoke,
        Self::Pause,
        Self::Resume,
        Self::Kill,
        Self::Restart,
        Self::Partition,
        Self::Heal,
    ];

    /// Returns the menu label.
    pub const fn description(self) -> &'static str {
        match self {
            Self::List => "list keys",
            Self::Get => "read a key",
            Self::History => "show a key's history",
            Self::Watch => "watch keys",
            Self::Log => "show the Raft log",
            Self::Put => "write a key",
            Self::Delete => "delete a key",
            Self::TransferLeader => "transfer leadership",
            Self::Split => "split a region",
            Self::Merge => "merge a region with the next",
            Self::AddPeer => "add a replica",
            Self::RemovePeer => "remove a replica",
            Self::PromotePeer => "promote a learner",
            Self::AddNode => "add a node",
            Self::Compact => "compact old versions",
            Self::Snapshot => "save a snapshot",
            Self::Defragment => "defragment a node",
            Self::Check => "check replica consistency",
            Self::Disarm => "disarm an alarm",
            Self::Revoke => "revoke a lease",
            Self::Pause => "pause a node",
            Self::Resume => "resume a paused node",
            Self::Kill => "kill a node",
            Self::Restart => "restart a node",
            Self::Partition => "isolate a node",
            Self::Heal => "reconnect a node",
        }
    }

    /// Returns whether it modifies the cluster, and so needs [`Writes::On`](crate::Writes::On).
    pub const fn writes(self) -> bool {
        !matches!(
            self,
            Self::List | Self::Get | Self::History | Self::Watch | Self::Log | Self::Snapshot | Self::Check
        )
    }
}

impl Action {
    /// Returns the node that the action targets, if any.
    pub const fn node(&self) -> Option<NodeId> {
        match self {
            Self::AddPeer { node, .. }
            | Self::Snapshot { node, .. }
            | Self::Defragment { node }
            | Self::Disarm { node, .. }
            | Self::Pause { node }
            | Self::Resume { node }
            | Self::Kill { node }
            | Self::Restart { node }
            | Self::Partition { node }
            | Self::Heal { node } => Some(*node),
            _ => None,
        }
    }

    /// Returns the action's kind.
    pub const fn verb(&self) -> Verb {
        match self {
            Self::TransferLeader { .. } => Verb::TransferLeader,
            Self::Split { .. } => Verb::Split,
            Self::Merge { .. } => Verb::Merge,
            Self::AddPeer { .. } => Verb::AddPeer,
            Self::RemovePeer { .. } => Verb::RemovePeer,
            Self::PromotePeer { .. } => Verb::PromotePeer,
            Self::AddNode { .. } => Verb::AddNode,
            Self::Compact { .. } => Verb::Compact,
            Self::Snapshot { .. } => Verb::Snapshot,
            Self::Defragment { .. } => Verb::Defragment,
            Self::Check => Verb::Check,
            Self::Disarm { .. } => Verb::Disarm,
            Self::Revoke { .. } => Verb::Revoke,
            Self::Pause { .. } => Verb::Pause,
            Self::Resume { .. } => Verb::Resume,
            Self::Kill { .. } => Verb::Kill,
            Self::Restart { .. } => Verb::Restart,
            Self::Partition { .. } => Verb::Partition,
            Self::Heal { .. } => Verb::Heal,
        }
    }
}
