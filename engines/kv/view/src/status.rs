//! A snapshot of a cluster's status.
//!
//! A replica's own report is kept separate from its leader's, because lag needs both. A value that a backend cannot
//! provide is `None`, never zero.

use std::collections::BTreeMap;
use std::time::Duration;

use qd_core::Timestamp;
use qd_kv_model::{Epoch, NodeId, PeerId, RegionId, Role};

use crate::{Timeline, Verb};

/// The kind of cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Backend {
    /// The session's embedded cluster, whose nodes can be paused, killed and isolated.
    #[default]
    Embedded,
    /// etcd v3.
    Etcd,
    /// TiKV with its PD.
    TiKv,
}

impl Backend {
    /// Returns the backend's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Embedded => "kv",
            Self::Etcd => "etcd",
            Self::TiKv => "tikv",
        }
    }
}

/// Whether a pane may write. An external cluster starts with [`Writes::Off`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Writes {
    /// Writes are enabled.
    #[default]
    On,
    /// Read-only, until [`Command::AllowWrites`](crate::Command::AllowWrites) changes it.
    Off,
}

/// A cluster's status at one point in time.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ClusterStatus {
    /// The kind of cluster.
    pub backend: Backend,
    /// The display name, such as a directory or an endpoint.
    pub name: String,
    /// The cluster ID, or 0 while it is unknown.
    pub cluster: u64,
    /// The time of the poll.
    pub at: Timestamp,
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The regions in key order. A healthy cluster has no gaps or overlaps. etcd has one region.
    pub regions: Vec<Region>,
    /// Active alarms.
    pub alarms: Vec<Alarm>,
    /// Up to 1,000 leases, sorted by ID.
    pub leases: Vec<Lease>,
    /// Up to 1,000 transaction locks, oldest first.
    pub locks: Vec<Lock>,
    /// Recent events.
    pub timeline: Timeline,
    /// The rate and latency of each operation (`get`, `put`, `commit`).
    pub latency: Vec<Latency>,
    /// The newest revision (etcd) or timestamp (TSO).
    pub newest: Option<u64>,
    /// The compaction revision or GC safe point. Older versions are gone.
    pub oldest: Option<u64>,
    /// Long-running operations in progress, such as a snapshot or a compaction.
    pub jobs: Vec<Job>,
    /// Whether this pane may write.
    pub writes: Writes,
    /// Unsupported operations, each with a short reason ("etcd has one region"). The rest are subject to
    /// [`ClusterStatus::refusal`].
    pub cannot: BTreeMap<Verb, String>,
}

/// A node's state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NodeState {
    /// Responding.
    #[default]
    Up,
    /// Starting, or catching up from a snapshot.
    Starting,
    /// Paused. It neither sends nor receives messages.
    Paused,
    /// Stopped or killed by the user.
    Stopped,
    /// Running, but partitioned from these nodes.
    CutOff(Vec<NodeId>),
    /// Unreachable, with the error.
    Lost(String),
    /// Stopped itself after this error, such as a failed write.
    Failed(String),
}

impl NodeState {
    /// Returns the state's display name.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Starting => "starting",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
            Self::CutOff(_) => "cut off",
            Self::Lost(_) => "lost",
            Self::Failed(_) => "failed",
        }
    }

    /// Returns whether the node can vote.
    pub const fn votes(&self) -> bool {
        matches!(self, Self::Up)
    }

    /// Returns the error, if the state has one.
    pub fn detail(&self) -> Option<&str> {
        match self {
            Self::Lost(why) | Self::Failed(why) => Some(why),
            _ => None,
        }
    }
}

/// A process that hosts replicas: a member in etcd, or a store in TiKV.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Node {
    /// Its ID.
    pub id: NodeId,
    /// Its name, or its ID as text.
    pub name: String,
    /// Its client address.
    pub address: String,
    /// Its state.
    pub state: NodeState,
    /// Its software version.
    pub version: String,
    /// Its database size on disk, in bytes.
    pub size: Option<u64>,
    /// The bytes in use. Defragmenting frees the rest.
    pub in_use: Option<u64>,
    /// The latency of the last status request.
    pub round_trip: Option<Duration>,
    /// The p99 latency of recent disk syncs.
    pub sync: Option<Duration>,
    /// CPU use, where 1.0 is one core.
    pub cpu: Option<f32>,
    /// Memory use in bytes.
    pub memory: Option<u64>,
    /// The time of its last response.
    pub heard: Option<Timestamp>,
    /// Errors that it reports.
    pub errors: Vec<String>,
}

/// A range of keys with its replicas.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Region {
    /// Its ID.
    pub id: RegionId,
    /// The inclusive start, in display form.
    pub start: Vec<u8>,
    /// The exclusive end, or empty if unbounded.
    pub end: Vec<u8>,
    /// Its epoch.
    pub epoch: Epoch,
    /// The leader, according to most reachable nodes.
    pub leader: Option<PeerId>,
    /// The latest term that any replica reports.
    pub term: u64,
    /// Its replicas.
    pub peers: Vec<Peer>,
    /// The approximate number of keys.
    pub keys: Option<u64>,
    /// The approximate size in bytes.
    pub bytes: Option<u64>,
    /// The request rates.
    pub load: Load,
    /// The hottest keys in descending order, each with a lower bound on its requests per second.
    pub hot_keys: Vec<(Vec<u8>, f64)>,
}

/// Recent operations per second.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Load {
    /// Reads.
    pub reads: Option<f64>,
    /// Writes.
    pub writes: Option<f64>,
}

/// A replica.
#[derive(Debug, Clone, PartialEq)]
pub struct Peer {
    /// Its ID.
    pub id: PeerId,
    /// The node that hosts it.
    pub node: NodeId,
    /// Its role.
    pub role: Role,
    /// The state that its own node reports, or `None` while that node is unreachable.
    pub own: Option<ReplicaState>,
    /// The progress that the leader reports.
    pub progress: Option<Progress>,
}

/// The Raft state that a replica reports for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicaState {
    /// The newest term it has seen, or 0 if it does not report one.
    pub term: u64,
    /// The leader that it knows of.
    pub leader: Option<PeerId>,
    /// The last entry it knows to be committed.
    pub commit: u64,
    /// The last entry it has applied.
    pub applied: u64,
    /// The first and the last entry of its log.
    pub log: Option<(u64, u64)>,
}

/// A replica's replication progress, as its leader tracks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The last entry the replica is known to have.
    pub matched: u64,
    /// The index of the next entry to send.
    pub next: u64,
    /// The replication mode.
    pub sending: ReplicationMode,
}

impl Progress {
    /// Returns [`Progress::matched`], unless it is the zero with which a new leader starts until the replica responds.
    pub fn known_match(self) -> Option<u64> {
        Some(self.matched).filter(|index| *index > 0)
    }
}

/// The way a leader replicates to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReplicationMode {
    /// One append at a time, until the peer's position is known.
    Probing,
    /// Appends are pipelined.
    #[default]
    Streaming,
    /// The peer is too far behind, and is receiving a snapshot.
    Snapshot,
    /// The peer has not responded recently.
    Silent,
}

impl ReplicationMode {
    /// Returns the mode's display name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Probing => "probing",
            Self::Streaming => "streaming",
            Self::Snapshot => "snapshot",
            Self::Silent => "silent",
        }
    }
}

/// An alarm raised by the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// The affected node.
    pub node: NodeId,
    /// Its name (`NOSPACE`, `CORRUPT`).
    pub name: String,
}

/// An etcd lease. Its keys are deleted unless it is renewed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// Its ID.
    pub id: u64,
    /// The granted TTL.
    pub granted: Duration,
    /// The remaining TTL.
    pub left: Duration,
    /// The attached keys.
    pub keys: Vec<Vec<u8>>,
}

/// A transaction's lock on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    /// The key.
    pub key: Vec<u8>,
    /// The transaction's primary key.
    pub primary: Vec<u8>,
    /// The transaction's start timestamp.
    pub start: u64,
    /// The TTL, counted from the start timestamp.
    pub ttl: Duration,
    /// Transactions that wait for it.
    pub waiting: Vec<u64>,
}

/// The rate and latency of one kind of operation.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Latency {
    /// Its name.
    pub name: String,
    /// Operations per second.
    pub rate: f64,
    /// The median latency.
    pub p50: Duration,
    /// The 99th percentile latency.
    pub p99: Duration,
}

/// A long-running operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// A description, such as "snapshot of n1 to /tmp/x.db".
    pub what: String,
    /// Bytes completed.
    pub done: u64,
    /// Total bytes, if known.
    pub total: Option<u64>,
}

/// Totals over a node's replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeSummary {
    /// The number of replicas.
    pub peers: usize,
    /// The number of leaders.
    pub leads: usize,
    /// The number of learners.
    pub learners: usize,
    /// The latest term.
    pub term: u64,
    /// The sum of the commit indexes that the node reports, or `None` while it is unreachable.
    pub commit: Option<u64>,
    /// The sum of the applied indexes that the node reports.
    pub applied: Option<u64>,
    /// The total lag in entries; see [`Region::lag`].
    pub lag: Option<u64>,
}

impl ClusterStatus {
    /// Returns the node with this ID.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|n| n.id == id)
    }

    /// Returns a node's name, or its ID if the node is unknown.
    pub fn node_name(&self, id: NodeId) -> String {
        self.node(id).map_or_else(|| id.to_string(), |n| n.name.clone())
    }

    /// Returns the region with this ID.
    pub fn region(&self, id: RegionId) -> Option<&Region> {
        self.regions.iter().find(|r| r.id == id)
    }

    /// Returns the totals over a node's replicas.
    pub fn sum(&self, node: NodeId) -> NodeSummary {
        let mut sum = NodeSummary::default();
        for region in &self.regions {
            let Some(peer) = region.peers.iter().find(|p| p.node == node) else {
                continue;
            };
            sum.peers += 1;
            sum.leads += usize::from(region.leader == Some(peer.id));
            sum.learners += usize::from(peer.role == Role::Learner);
            if let Some(own) = peer.own {
                sum.term = sum.term.max(own.term);
                sum.commit = Some(sum.commit.unwrap_or(0) + own.commit);
                sum.applied = Some(sum.applied.unwrap_or(0) + own.applied);
            }
            if let Some(lag) = region.lag(peer) {
                sum.lag = Some(sum.lag.unwrap_or(0) + lag);
            }
        }
        sum
    }
}

impl Region {
    /// Returns whether the region contains a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_slice() <= key && (self.end.is_empty() || key < self.end.as_slice())
    }

    /// Returns the replica with this ID.
    pub fn peer(&self, id: PeerId) -> Option<&Peer> {
        self.peers.iter().find(|p| p.id == id)
    }

    /// Returns the leader's node.
    pub fn leader_node(&self) -> Option<NodeId> {
        Some(self.peer(self.leader?)?.node)
    }

    /// Returns the highest commit index that any replica reports.
    pub fn committed(&self) -> Option<u64> {
        self.peers.iter().filter_map(|p| Some(p.own?.commit)).max()
    }

    /// Returns how many entries a replica lags behind that index, by its own report or else its leader's.
    ///
    /// A leader knows only what it has delivered, so it can show that a silent replica lags, but not that it is current.
    pub fn lag(&self, peer: &Peer) -> Option<u64> {
        let committed = self.committed()?;
        match peer.own {
            Some(own) => Some(committed.saturating_sub(own.applied)),
            None => committed
                .checked_sub(peer.progress?.known_match()?)
                .filter(|lag| *lag > 0),
        }
    }
}
