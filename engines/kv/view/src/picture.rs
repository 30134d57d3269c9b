//! A cluster at one moment, as plain values.
//!
//! What a node says of itself and what a leader says of others are kept apart: a lag that is worked out from one node's word
//! alone is no lag. Whatever a backend cannot know is `None`, never zero.

use std::collections::BTreeMap;
use std::time::Duration;

use qd_core::Timestamp;
use qd_kv_model::{Epoch, NodeId, PeerId, RegionId, Role};

use crate::{Timeline, Verb};

/// Whose cluster it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Backend {
    /// The session's own, whose nodes can be paused, killed and cut off.
    #[default]
    Embedded,
    /// etcd v3.
    Etcd,
    /// TiKV with its PD.
    TiKv,
}

impl Backend {
    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Embedded => "kv",
            Self::Etcd => "etcd",
            Self::TiKv => "tikv",
        }
    }
}

/// Whether this pane may write. A backend that is somebody else's begins with [`Writes::Off`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Writes {
    /// It may.
    #[default]
    On,
    /// Only look; [`Command::AllowWrites`](crate::Command::AllowWrites) changes it.
    Off,
}

/// Everything that is known of a cluster.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Picture {
    /// Whose it is.
    pub backend: Backend,
    /// What people call it: a directory, an endpoint.
    pub name: String,
    /// Its number; 0 while nobody has said it.
    pub cluster: u64,
    /// When this was seen.
    pub at: Timestamp,
    /// Its nodes, by number.
    pub nodes: Vec<Node>,
    /// Its regions in the order of keys, without gap or overlap where all is well. etcd has one.
    pub regions: Vec<Region>,
    /// What is wrong, as the cluster itself says.
    pub alarms: Vec<Alarm>,
    /// Leases, by number; at most a thousand.
    pub leases: Vec<Lease>,
    /// Locks of transactions, the oldest first; at most a thousand.
    pub locks: Vec<Lock>,
    /// What happened lately.
    pub timeline: Timeline,
    /// How long operations take and how many there are, by name (`get`, `put`, `commit`).
    pub latency: Vec<Latency>,
    /// The newest revision (etcd) or timestamp (TSO).
    pub newest: Option<u64>,
    /// What is older than this revision or timestamp is gone: compacted, or below the safe point of the garbage collection.
    pub oldest: Option<u64>,
    /// Long work that goes on: a snapshot being saved, a compaction.
    pub jobs: Vec<Job>,
    /// Whether this pane may write.
    pub writes: Writes,
    /// What this backend cannot do at all, with the reason in half a sentence ("etcd has one region"). What is not named can be
    /// done when [`Picture::refusal`] has nothing against it.
    pub cannot: BTreeMap<Verb, String>,
}

/// How a node is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum NodeState {
    /// It answers.
    #[default]
    Up,
    /// It is on its way up: it starts, or catches up by a snapshot.
    Starting,
    /// It was paused: it lives, and hears and says nothing.
    Paused,
    /// It was stopped or killed by hand.
    Stopped,
    /// It works and is cut off from these.
    CutOff(Vec<NodeId>),
    /// It does not answer; why, in one sentence.
    Lost(String),
    /// It serves no more by its own decision (a write that failed); why, in one sentence.
    Failed(String),
}

impl NodeState {
    /// One word.
    pub const fn word(&self) -> &'static str {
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

    /// Whether it takes part in votes.
    pub const fn votes(&self) -> bool {
        matches!(self, Self::Up)
    }

    /// More than the word, where there is more.
    pub fn detail(&self) -> Option<&str> {
        match self {
            Self::Lost(why) | Self::Failed(why) => Some(why),
            _ => None,
        }
    }
}

/// A machine or process that keeps replicas. etcd says member, TiKV says store.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Node {
    /// Its number.
    pub id: NodeId,
    /// Its name, or its number as text.
    pub name: String,
    /// Where clients reach it.
    pub address: String,
    /// How it is.
    pub state: NodeState,
    /// Its program's version.
    pub version: String,
    /// What its database takes on disk, in bytes.
    pub size: Option<u64>,
    /// How much of that is in use; the rest comes back by defragmenting.
    pub in_use: Option<u64>,
    /// How long it took to answer when it was asked for this picture.
    pub round_trip: Option<Duration>,
    /// The 99th hundredth of its syncs to disk, lately.
    pub sync: Option<Duration>,
    /// Its share of one processor, 1.0 for all of it.
    pub cpu: Option<f32>,
    /// Its memory, in bytes.
    pub memory: Option<u64>,
    /// When it was last heard of.
    pub heard: Option<Timestamp>,
    /// What it says is wrong.
    pub errors: Vec<String>,
}

/// A range of keys with its replicas.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Region {
    /// Its number.
    pub id: RegionId,
    /// The first key, as people write it: without the encoding in which it may be stored.
    pub start: Vec<u8>,
    /// The key behind the last; empty for the end of everything.
    pub end: Vec<u8>,
    /// Its shape's number.
    pub epoch: Epoch,
    /// Who leads it, as most say who can be asked.
    pub leader: Option<PeerId>,
    /// The newest term that anybody knows.
    pub term: u64,
    /// Its replicas.
    pub peers: Vec<Peer>,
    /// About how many keys it has.
    pub keys: Option<u64>,
    /// About how many bytes.
    pub bytes: Option<u64>,
    /// What it has to do.
    pub load: Load,
    /// The keys that are used most, the first most, each with a lower bound of its requests a second.
    pub hot_keys: Vec<(Vec<u8>, f64)>,
}

/// Operations a second, lately.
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
    /// Its number.
    pub id: PeerId,
    /// Where it lives.
    pub node: NodeId,
    /// What it may do.
    pub role: Role,
    /// What its own node says of it; nothing while that cannot be asked.
    pub own: Option<Own>,
    /// What the leader says of it.
    pub progress: Option<Progress>,
}

/// What a node says of its own replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Own {
    /// The newest term it has seen.
    pub term: u64,
    /// Whom it takes for the leader.
    pub leader: Option<PeerId>,
    /// The last entry it knows to be committed.
    pub commit: u64,
    /// The last entry it has applied.
    pub applied: u64,
    /// The first and the last entry of its log.
    pub log: Option<(u64, u64)>,
}

/// What a leader knows of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The last entry the replica is known to have.
    pub matched: u64,
    /// The next entry it is sent.
    pub next: u64,
    /// How it is sent entries.
    pub sending: Sending,
}

/// How a replica gets its entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Sending {
    /// One after the other, until it is known where it is.
    Probing,
    /// As they come.
    #[default]
    Streaming,
    /// It is too far behind, and gets everything at once.
    Snapshot,
    /// It was not heard of lately.
    Silent,
}

impl Sending {
    /// One word.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Probing => "probing",
            Self::Streaming => "streaming",
            Self::Snapshot => "snapshot",
            Self::Silent => "silent",
        }
    }
}

/// Something that the cluster itself says is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// Of which node.
    pub node: NodeId,
    /// Its name (`NOSPACE`, `CORRUPT`).
    pub name: String,
}

/// A promise to keep keys as long as somebody renews it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// Its number.
    pub id: u64,
    /// For how long it was given.
    pub granted: Duration,
    /// How much is left.
    pub left: Duration,
    /// The keys that go with it; at most a hundred.
    pub keys: Vec<Vec<u8>>,
}

/// A key that a transaction holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    /// The key.
    pub key: Vec<u8>,
    /// The key that decides about the transaction.
    pub primary: Vec<u8>,
    /// The transaction: the timestamp at which it began.
    pub start: u64,
    /// For how long it is to be believed after its beginning.
    pub ttl: Duration,
    /// Transactions that wait for it.
    pub waiting: Vec<u64>,
}

/// How long one kind of operation takes.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Latency {
    /// Its name.
    pub name: String,
    /// How many a second.
    pub rate: f64,
    /// Half of them took no longer.
    pub p50: Duration,
    /// Ninety-nine of a hundred took no longer.
    pub p99: Duration,
}

/// Long work that goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// What, as "snapshot of n1 to /tmp/x.db".
    pub what: String,
    /// What is done, in bytes.
    pub done: u64,
    /// Of how much, if that is known.
    pub total: Option<u64>,
}

/// What a node's replicas come to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeSum {
    /// How many there are.
    pub peers: usize,
    /// How many of them lead.
    pub leads: usize,
    /// How many do not vote.
    pub learners: usize,
    /// The newest term any of them knows.
    pub term: u64,
    /// The sum of what each knows to be committed, as the node says it; nothing while it cannot be asked.
    pub commit: Option<u64>,
    /// The sum of what each has applied, as the node says it.
    pub applied: Option<u64>,
    /// By how many entries its replicas are behind the newest that anybody knows to be committed.
    pub lag: Option<u64>,
}

impl Picture {
    /// The node with a number.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|n| n.id == id)
    }

    /// What a node is called; its number when it is not known.
    pub fn node_name(&self, id: NodeId) -> String {
        self.node(id).map_or_else(|| id.to_string(), |n| n.name.clone())
    }

    /// The region with a number.
    pub fn region(&self, id: RegionId) -> Option<&Region> {
        self.regions.iter().find(|r| r.id == id)
    }

    /// The region that has a key.
    pub fn region_of(&self, key: &[u8]) -> Option<&Region> {
        self.regions.iter().find(|r| r.contains(key))
    }

    /// What a node's replicas come to.
    pub fn sum(&self, node: NodeId) -> NodeSum {
        let mut sum = NodeSum::default();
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
    /// Whether a key is its.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_slice() <= key && (self.end.is_empty() || key < self.end.as_slice())
    }

    /// The replica with a number.
    pub fn peer(&self, id: PeerId) -> Option<&Peer> {
        self.peers.iter().find(|p| p.id == id)
    }

    /// The node that leads.
    pub fn leader_node(&self) -> Option<NodeId> {
        Some(self.peer(self.leader?)?.node)
    }

    /// The newest entry that anybody knows to be committed.
    pub fn committed(&self) -> Option<u64> {
        self.peers.iter().filter_map(|p| Some(p.own?.commit)).max()
    }

    /// By how many entries a replica is behind that: by its own word, or else by the leader's.
    pub fn lag(&self, peer: &Peer) -> Option<u64> {
        let has = peer.own.map(|o| o.applied).or_else(|| Some(peer.progress?.matched))?;
        Some(self.committed()?.saturating_sub(has))
    }
}
