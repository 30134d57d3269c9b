//! Read-only views of a node's state.

use std::sync::Arc;

use qd_kv_model::{PeerId, Region, RegionId};
use raft::ProgressState;

use crate::multi_raft::peer::Peer;

/// A peer's replication progress, as its leader tracks it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerView {
    /// Its ID.
    pub peer: PeerId,
    /// The last entry it is known to have.
    pub matched: u64,
    /// The index of the next entry to send.
    pub next: u64,
    /// Whether it responded recently.
    pub active: bool,
    /// Whether it is being sent a snapshot.
    pub snapshot: bool,
}

/// A region as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegionView {
    /// The region, as applied.
    pub region: Region,
    /// This node's peer.
    pub peer: PeerId,
    /// The newest term it has seen.
    pub term: u64,
    /// The leader's peer ID, or 0.
    pub leader: PeerId,
    /// Whether this node is the leader.
    pub leads: bool,
    /// The last entry known to be committed.
    pub commit: u64,
    /// The last entry that is applied.
    pub applied: u64,
    /// The index before the first entry of the log.
    pub purged: u64,
    /// The last entry of the log.
    pub last: u64,
    /// The log's size in memory, in bytes.
    pub log_bytes: usize,
    /// The progress of each peer. Empty unless this node is the leader.
    pub peers: Vec<PeerView>,
}

/// The state of a local replica that is needed to route and validate a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The region, as applied here.
    pub region: Arc<Region>,
    /// This node's peer.
    pub peer: PeerId,
    /// The leader's peer ID, or 0.
    pub leader: PeerId,
    /// The newest term it has seen.
    pub term: u64,
    /// Whether this node is the leader and has applied all earlier terms; see [`crate::multi_raft::Node::leads`].
    pub leads: bool,
}

/// The status of every replica on a node, sorted by region ID.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaList(Vec<ReplicaStatus>);

impl ReplicaList {
    pub(crate) fn new(mut all: Vec<ReplicaStatus>) -> Self {
        all.sort_by_key(|s| s.region.id);
        Self(all)
    }

    /// Returns the status of one region.
    pub fn get(&self, region: RegionId) -> Option<&ReplicaStatus> {
        let at = self.0.binary_search_by_key(&region, |s| s.region.id).ok()?;
        self.0.get(at)
    }

    /// Returns the status of the region that contains a stored key.
    pub fn at(&self, key: &[u8]) -> Option<&ReplicaStatus> {
        self.0.iter().find(|s| s.region.contains(key))
    }

    /// Iterates in order of region ID.
    pub fn iter(&self) -> impl Iterator<Item = &ReplicaStatus> {
        self.0.iter()
    }

    /// Updates the list from a node's peers. Returns whether anything changed.
    pub(crate) fn update<'p>(&mut self, peers: impl Iterator<Item = &'p Peer>) -> bool {
        let (mut changed, mut at) = (false, 0);
        for p in peers {
            let raft = &p.raw.raft;
            let leads = p.is_leader() && p.state.applied_term == raft.term;
            let region = &p.state.region;
            while self.0.get(at).is_some_and(|s| s.region.id < region.id) {
                self.0.remove(at);
                changed = true;
            }
            let known = self.0.get(at).filter(|s| s.region.id == region.id);
            let same_region = known.filter(|s| s.region.epoch == region.epoch && s.peer == p.id());
            let same =
                same_region.is_some_and(|s| s.leader == raft.leader_id && s.term == raft.term && s.leads == leads);
            if !same {
                let region = match same_region {
                    Some(s) => Arc::clone(&s.region),
                    None => Arc::new(region.clone()),
                };
                let now = ReplicaStatus {
                    region,
                    peer: p.id(),
                    leader: raft.leader_id,
                    term: raft.term,
                    leads,
                };
                match self.0.get_mut(at).filter(|s| s.region.id == now.region.id) {
                    Some(s) => *s = now,
                    None => self.0.insert(at, now),
                }
                changed = true;
            }
            at += 1;
        }
        changed |= at < self.0.len();
        self.0.truncate(at);
        changed
    }
}

pub(crate) fn view(p: &Peer) -> RegionView {
    let raft = &p.raw.raft;
    let leads = p.is_leader();
    let mut peers: Vec<PeerView> = Vec::new();
    if leads {
        peers.extend(raft.prs().iter().map(|(id, pr)| PeerView {
            peer: *id,
            matched: pr.matched,
            next: pr.next_idx,
            active: pr.recent_active || *id == p.id(),
            snapshot: pr.state == ProgressState::Snapshot,
        }));
        peers.sort_by_key(|v| v.peer);
    }
    RegionView {
        region: p.state.region.clone(),
        peer: p.id(),
        term: raft.term,
        leader: raft.leader_id,
        leads,
        commit: raft.raft_log.committed,
        applied: p.state.applied,
        purged: p.raw.store().purged,
        last: raft.raft_log.last_index(),
        log_bytes: p.raw.store().bytes,
        peers,
    }
}
