//! Region merge: a *target* absorbs its right neighbour, the *source*. Both have their replicas on the same nodes, so
//! no data moves.
//!
//! 1. `PrepareMerge` in the source's log freezes the source and names the target's epoch.
//! 2. A node votes [`MergeVote::Ready`] once both facts are durable in its data: source frozen, target at that epoch.
//! 3. With the votes of *all* nodes the target's leader proposes `CommitMerge`; on a timeout, `RollbackMerge`. Either
//!    applies only at the named epoch and advances it, so the target's log alone decides, once.
//! 4. A node whose target passed that epoch without absorbing the source votes [`MergeVote::Aborted`], and the source's
//!    leader unfreezes it.
//!
//! Waiting for every replica follows CockroachDB (tech note "Range merges"): applying `CommitMerge` never has to wait
//! for another log. In exchange, no merge completes while a node is down.

use std::collections::BTreeSet;

use qd_kv_model::{Admin, Command, Epoch, NodeId, Payload, ReadError, Region, RegionId, RegionState};

use crate::multi_raft::apply::{ApplyResult, Outcome, Target};
use crate::multi_raft::node::Node;
use crate::multi_raft::work::{Body, MergeVote, Refusal};

/// A merge is rolled back after this many election timeouts without all votes.
const MERGE_TIMEOUT_ELECTIONS: u64 = 10;

/// The votes that a frozen replica has received. Reset whenever its epoch changes.
#[derive(Debug, Default)]
pub(crate) struct Ballot {
    ready: BTreeSet<NodeId>,
    aborted: bool,
    /// Ticks since it was frozen.
    age: u64,
    /// The age before which the decision is not proposed again.
    retry_at: u64,
}

impl Ballot {
    pub(crate) fn record(&mut self, from: NodeId, vote: MergeVote) {
        match vote {
            MergeVote::Ready => {
                self.ready.insert(from);
            }
            MergeVote::Aborted => self.aborted = true,
        }
    }
}

/// Applies `PrepareMerge` (with a target) or `RollbackMerge` (without).
pub(crate) fn set_target(state: &mut RegionState, target: Option<Region>) -> Outcome {
    state.merging = target;
    state.region.epoch.version += 1;
    Outcome::Merge(Box::new(state.region.clone()))
}

/// Applies `CommitMerge`.
pub(crate) fn commit<T: Target>(data: &mut T, source: &Region, done: &mut ApplyResult) -> Result<Outcome, T::Error> {
    let frozen = data.region(source.id)?.filter(|s| !s.gone && s.region == *source);
    let missing = || {
        ReadError::new(format!(
            "cannot merge region {}: it is not frozen on this node",
            source.id
        ))
    };
    let tombstone = tombstone(&frozen.ok_or_else(missing)?);
    data.put_region(&tombstone)?;
    done.absorbed.push(tombstone);
    done.state.absorbed = source.id;
    let region = &mut done.state.region;
    region.end.clone_from(&source.end);
    region.epoch.version = region.epoch.version.max(source.epoch.version) + 1;
    Ok(Outcome::Merge(Box::new(region.clone())))
}

/// Returns a merged source's tombstone. It has no peers, so every replica that contacts it learns of its removal. No
/// live state has its applied index, so its log is dropped only once the tombstone itself is durable.
pub(crate) fn tombstone(source: &RegionState) -> RegionState {
    let mut state = RegionState {
        gone: true,
        merging: None,
        applied: u64::MAX,
        ..source.clone()
    };
    state.region.peers.clear();
    state.region.epoch.conf_ver += 1;
    state
}

impl Node {
    /// Starts merging a region into its left neighbour. The outcome for `id` only confirms the freeze. Afterwards the
    /// region either disappears or resumes at a later epoch.
    /// Fails like [`Node::propose`], and if no neighbour [can absorb](Region::can_absorb) it.
    pub fn propose_merge(&mut self, source: RegionId, id: u64) -> Result<(), Refusal> {
        let region = self.region(source).ok_or(Refusal::NoRegion(source))?;
        let mut states = self.peers.values().map(|p| &p.state);
        let Some(target) = states.find(|s| s.region.can_absorb(region)) else {
            return Err(Refusal::Bad(format!(
                "region {source} and its left neighbour must have only voters, on the same nodes; move-peer aligns them"
            )));
        };
        if target.merging.is_some() {
            return Err(Refusal::Busy(source));
        }
        self.propose(
            source,
            id,
            None,
            Payload::Admin(Admin::PrepareMerge(target.region.clone())),
        )
    }

    /// The local target that may yet absorb `source`. While there is one, the source's data must stay as it is.
    pub(crate) fn pinned_by(&self, source: RegionId) -> Option<RegionId> {
        let target = self.peers.get(&source)?.state.merging.as_ref()?;
        (self.region(target.id)?.epoch == target.epoch).then_some(target.id)
    }

    fn vote(&self, source: RegionId, target: &Region) -> Option<MergeVote> {
        if self.pinned_by(source).is_some() {
            let durable = |id| {
                self.peers
                    .get(id)
                    .is_some_and(|p| p.pending_snapshot.is_none() && p.durable >= p.epoch_index)
            };
            return (durable(&source) && durable(&target.id)).then_some(MergeVote::Ready);
        }
        // Only the replica named in the merge can vote. A later one may have missed the merge entirely.
        let live = self.peers.get(&target.id).map(|p| &p.state);
        let removed = self.gone.get(&target.id).map(|(state, _)| state);
        let witness = live
            .into_iter()
            .chain(removed)
            .find(|s| target.peer(s.peer).is_some())?;
        (witness.region.epoch > target.epoch && witness.absorbed != source).then_some(MergeVote::Aborted)
    }

    /// Advances every merge in progress by one tick.
    pub(crate) fn tick_merges(&mut self) {
        let frozen: Vec<(RegionId, Region)> = self
            .peers
            .iter()
            .filter_map(|(id, p)| Some((*id, p.state.merging.clone()?)))
            .collect();
        let (me, timeout) = (self.config.node, self.config.election_ticks as u64);
        for (source, target) in frozen {
            let vote = self.vote(source, &target);
            let Some(peer) = self.peers.get_mut(&source) else {
                continue;
            };
            if let Some(vote) = vote {
                peer.ballot.record(me, vote);
                self.out.send.extend(peer.broadcast(me, &Body::Merge(vote)));
            }
            let (ballot, region) = (&mut peer.ballot, &peer.state.region);
            ballot.age += 1;
            let (log, epoch, decision) = if ballot.aborted {
                (source, region.epoch, Admin::RollbackMerge)
            } else if region.peers.iter().all(|p| ballot.ready.contains(&p.node)) {
                (target.id, target.epoch, Admin::CommitMerge(region.clone()))
            } else if ballot.age > MERGE_TIMEOUT_ELECTIONS * timeout {
                (target.id, target.epoch, Admin::RollbackMerge)
            } else {
                continue;
            };
            if ballot.age >= ballot.retry_at {
                ballot.retry_at = ballot.age + timeout;
                self.propose_decision(log, epoch, decision);
            }
        }
    }

    fn propose_decision(&mut self, region: RegionId, epoch: Epoch, decision: Admin) {
        if let Some(peer) = self.peers.get_mut(&region).filter(|p| p.is_leader()) {
            let payload = Payload::Admin(decision);
            // A dropped proposal is retried, and the epoch check makes a duplicate a no-op.
            let _ = peer.raw.propose(vec![], Command { epoch, payload }.encode());
        }
    }

    /// Drops the replica of a source whose tombstone is in the data.
    pub(crate) fn retire(&mut self, tombstone: RegionState) {
        if let Some(mut peer) = self.peers.remove(&tombstone.region.id) {
            peer.state = tombstone;
            self.remove_keeping_data(peer);
        }
    }
}
