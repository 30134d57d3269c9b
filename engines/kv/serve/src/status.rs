//! `GET /status`: the cluster's status as JSON.

use std::time::Duration;

use futures::future::join_all;
use qd_kv::multi_raft::RegionView;
use qd_kv::{Cluster, MemberState};
use qd_kv_model::{NodeId, PeerId, RegionId, Role};
use qd_kv_wire::{SlowCall, rest::fetch};
use serde::{Deserialize, Serialize};

use crate::{Frontend, Scope};

/// A node that takes longer, such as a paused one, is skipped.
const NODE_TIMEOUT: Duration = Duration::from_millis(300);

/// The cluster's status, as each node reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Its ID.
    pub cluster: u64,
    /// The address for clients.
    pub address: String,
    /// The node that allocates timestamps.
    pub timestamps_by: Option<NodeId>,
    /// The nodes.
    pub nodes: Vec<NodeStatus>,
    /// The regions, in the order of their keys.
    pub regions: Vec<RegionStatus>,
    /// The slow log of the responding process, oldest first.
    pub slow: Vec<SlowRequest>,
}

/// A request that took half a second or more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    /// Service and method.
    pub method: String,
    /// Seconds since it completed.
    pub age_seconds: u64,
    /// Its latency in milliseconds.
    pub millis: u64,
}

impl From<&SlowCall> for SlowRequest {
    fn from(c: &SlowCall) -> Self {
        Self {
            method: c.path.to_owned(),
            age_seconds: c.at.elapsed().unwrap_or_default().as_secs(),
            millis: c.took.as_millis() as u64,
        }
    }
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct NodeStatus {
    /// Its ID.
    pub node: NodeId,
    /// `up`, `paused`, `down`, `failed`, or `waiting` for its admission.
    pub state: String,
    /// The cause of the failure or of the wait, or `isolated` for a node that is up but cut off.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub why: Option<String>,
    /// The number of replicas on the node.
    pub regions: usize,
    /// The number of regions it leads.
    pub leads: usize,
    /// Log syncs since it started.
    pub log_syncs: u64,
    /// Log entries written since it started.
    pub log_entries: u64,
    /// Mean log sync latency in microseconds.
    pub sync_micros: u64,
}

/// A region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionStatus {
    /// Its ID.
    pub region: RegionId,
    /// The inclusive start, as a stored key in hex.
    pub start: String,
    /// The exclusive end in hex, or empty if unbounded.
    pub end: String,
    /// Incremented by every membership change.
    pub conf_ver: u64,
    /// Incremented by every split or merge.
    pub version: u64,
    /// The node that leads it.
    pub leader: Option<NodeId>,
    /// Its replicas.
    pub peers: Vec<PeerStatus>,
}

/// A replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Its ID.
    pub peer: PeerId,
    /// The node that hosts it.
    pub node: NodeId,
    /// `voter`, `learner`, `incoming` or `demoting`.
    pub role: String,
    /// The replica's own report, or `None` if it does not respond.
    pub says: Option<PeerReport>,
    /// The last entry its leader knows it to have.
    pub matched: Option<u64>,
}

/// The Raft state that a replica reports for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    /// The newest term it has seen.
    pub term: u64,
    /// The last entry it knows to be committed.
    pub commit: u64,
    /// The last entry it has applied.
    pub applied: u64,
    /// The last entry of its log.
    pub last: u64,
    /// The entry of the last consistency check, and its hash there.
    pub hash: Option<(u64, u64)>,
}

/// Returns the regions of every node that responds.
async fn views(cluster: &Cluster) -> Vec<(NodeId, Vec<RegionView>)> {
    let mut all = Vec::new();
    for m in cluster.members() {
        if let Ok(views) = tokio::time::timeout(NODE_TIMEOUT, m.region_views()).await {
            all.push((m.node(), views));
        }
    }
    all
}

async fn local(cluster: &Cluster, address: &str) -> Status {
    let views = views(cluster).await;
    let routes = cluster.routes();
    let of = |node: NodeId, region: RegionId| {
        let (_, all) = views.iter().find(|(n, _)| *n == node)?;
        all.iter().find(|v| v.region.id == region)
    };
    let nodes = cluster.settings().members.iter().map(|node| {
        let (state, why) = match cluster.state(*node) {
            MemberState::Up => match cluster.identity(*node).and_then(|own| own.check().err()) {
                Some(pending) => ("waiting", Some(pending.to_string())),
                None => ("up", isolated_from(cluster, *node).map(|_| "isolated".to_owned())),
            },
            MemberState::Paused => ("paused", None),
            MemberState::Down => ("down", None),
            MemberState::Failed(why) => ("failed", Some(why)),
        };
        let done = cluster.member(*node).map(|m| m.stats()).unwrap_or_default();
        NodeStatus {
            node: *node,
            state: state.to_owned(),
            why,
            regions: routes.iter().filter(|r| r.region.peer_on(*node).is_some()).count(),
            leads: routes
                .iter()
                .filter(|r| r.leader.is_some_and(|l| l.node == *node))
                .count(),
            log_syncs: done.commits,
            log_entries: done.entries,
            sync_micros: done.micros.checked_div(done.commits).unwrap_or(0),
        }
    });
    let regions = routes.iter().map(|r| {
        let leader = r.leader.and_then(|l| of(l.node, r.region.id));
        let peers = r.region.peers.iter().map(|p| PeerStatus {
            peer: p.id,
            node: p.node,
            role: match p.role {
                Role::Voter => "voter",
                Role::Learner => "learner",
                Role::Incoming => "incoming",
                Role::Demoting => "demoting",
            }
            .to_owned(),
            says: of(p.node, r.region.id).map(|v| PeerReport {
                term: v.term,
                commit: v.commit,
                applied: v.applied,
                last: v.last,
                hash: cluster.member(p.node).and_then(|m| m.last_hash(r.region.id)),
            }),
            matched: leader
                .and_then(|v| v.peers.iter().find(|x| x.peer == p.id))
                .map(|progress| progress.matched)
                // A new leader starts at zero until the replica responds.
                .filter(|index| *index > 0),
        });
        RegionStatus {
            region: r.region.id,
            start: hex::encode(&r.region.start),
            end: hex::encode(&r.region.end),
            conf_ver: r.region.epoch.conf_ver,
            version: r.region.epoch.version,
            leader: r.leader.map(|l| l.node),
            peers: peers.collect(),
        }
    });
    Status {
        cluster: cluster.settings().cluster,
        address: address.to_owned(),
        timestamps_by: cluster.placement().node(),
        nodes: nodes.collect(),
        regions: regions.collect(),
        slow: Vec::new(),
    }
}

impl Status {
    /// Merges in another process's report on its nodes.
    fn absorb(&mut self, other: Self) {
        if other.cluster != self.cluster {
            return;
        }
        self.timestamps_by = self.timestamps_by.or(other.timestamps_by);
        self.nodes.extend(other.nodes);
        let theirs: std::collections::HashMap<_, _> = other
            .regions
            .iter()
            .flat_map(|r| &r.peers)
            .map(|p| (p.peer, p))
            .collect();
        for peer in self.regions.iter_mut().flat_map(|r| &mut r.peers) {
            if let Some(their) = theirs.get(&peer.peer) {
                peer.says = peer.says.or(their.says);
                peer.matched = peer.matched.or(their.matched);
            }
        }
    }
}

impl Frontend {
    pub(crate) async fn status(&self, scope: Scope) -> Status {
        let mut status = local(self.cluster(), &self.0.address).await;
        let Some(others) = self.others(scope) else {
            return status;
        };
        let asked = others.channels().into_iter().map(|(_, channel)| async move {
            serde_json::from_str(&fetch(&channel, "/status?local", None, 3 * NODE_TIMEOUT).await.ok()?).ok()
        });
        for other in join_all(asked).await.into_iter().flatten() {
            status.absorb(other);
        }
        let replicas = || status.regions.iter().flat_map(|r| &r.peers).map(|p| p.node);
        for node in replicas() {
            if status.nodes.iter().all(|n| n.node != node) {
                status.nodes.push(NodeStatus {
                    node,
                    state: "down".to_owned(),
                    regions: replicas().filter(|n| *n == node).count(),
                    ..NodeStatus::default()
                });
            }
        }
        status.nodes.sort_by_key(|n| n.node);
        status
    }
}

/// Returns the nodes that an isolated node is cut off from. A node that only cannot reach that one is not isolated.
pub(crate) fn isolated_from(cluster: &Cluster, node: NodeId) -> Option<Vec<NodeId>> {
    let cuts = cluster.cuts().into_iter();
    let others = Vec::from_iter(cuts.filter_map(|(from, to)| (from == node).then_some(to)));
    (!others.is_empty() && others.len() + 1 >= cluster.settings().members.len()).then_some(others)
}
