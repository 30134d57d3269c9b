//! Decides whether a store may act under its node's ID.
//!
//! Raft is safe only if a node keeps its votes and acknowledged entries. An emptied, restored or cloned directory has
//! not. So every node records how far each other store has written, and accepts messages only from a store whose
//! [`Lineage`] contains that [`StoreMark`]. Like [`crate::multi_raft::Node`], this does no I/O.

mod lineage;

use std::collections::{BTreeMap, BTreeSet};

use qd_kv_model::{Admin, CodecError, Command, NodeId, Payload, PeerChange, Reader, RegionLog, RegionState, Writer};

pub use self::lineage::{Lineage, StoreMark};
use crate::multi_raft::Envelope;

/// The stage of a store's admission. Only an active store sends and receives Raft messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorePhase {
    /// An empty store that waits for its ID.
    New,
    /// A copy that asks its witnesses whether it is current. They record nothing, so the original can still return.
    Probing,
    /// A copy that asks them again. They now record its run, which excludes the original.
    Claiming,
    /// Admitted.
    Active,
    /// This node has seen writes that the store lacks.
    RefusedBy(NodeId),
}

/// A store's request for admission, which precedes its messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmissionRequest {
    phase: StorePhase,
    lineage: Lineage,
}

impl AdmissionRequest {
    /// Returns the sender's phase.
    pub const fn phase(&self) -> StorePhase {
        self.phase
    }

    /// Returns whether the sender has everything up to `mark`, or has replaced that store.
    pub fn follows(&self, mark: &StoreMark) -> bool {
        let is_active = self.phase == StorePhase::Active;
        let needed = if is_active { mark.durable } else { mark.begun };
        self.lineage.store > mark.store || (self.lineage.store == mark.store && self.lineage.contains(mark.run, needed))
    }

    /// Encodes the request.
    pub fn write(&self, w: &mut Writer) {
        match self.phase {
            StorePhase::New => w.byte(0),
            StorePhase::Probing => w.byte(1),
            StorePhase::Claiming => w.byte(2),
            StorePhase::Active => w.byte(3),
            StorePhase::RefusedBy(node) => w.byte(4).num(node),
        };
        self.lineage.write(w);
    }

    /// Decodes a request.
    pub fn read(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        let phase = match r.byte()? {
            0 => StorePhase::New,
            1 => StorePhase::Probing,
            2 => StorePhase::Claiming,
            3 => StorePhase::Active,
            4 => StorePhase::RefusedBy(r.num()?),
            other => return Err(r.kind(other.into())),
        };
        let lineage = Lineage::read(r)?;
        Ok(Self { phase, lineage })
    }
}

/// The response to an [`AdmissionRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The store has all that the responding node has seen of it.
    Accepted,
    /// The store lacks writes, or another store has replaced it.
    Outdated,
    /// One of the two stores is new or refused.
    Undecided,
}

/// One store's own admission, and its marks of the other stores.
#[derive(Debug, Clone)]
pub struct Admission {
    own: AdmissionRequest,
    marks: BTreeMap<NodeId, StoreMark>,
    /// The nodes that may have counted this store's votes. A copy needs all of them, since any one may be the only
    /// node that has seen the original's last write.
    witnesses: BTreeSet<NodeId>,
    accepted_by: BTreeSet<NodeId>,
}

impl Admission {
    fn new(phase: StorePhase, lineage: Lineage) -> Self {
        Self {
            own: AdmissionRequest { phase, lineage },
            marks: BTreeMap::new(),
            witnesses: BTreeSet::new(),
            accepted_by: BTreeSet::new(),
        }
    }

    /// Creates the state of a founder, or of a store that restarts in its own directory.
    pub fn active(mut lineage: Lineage, marks: BTreeMap<NodeId, StoreMark>) -> Self {
        lineage.forget_old_runs();
        Self {
            marks,
            ..Self::new(StorePhase::Active, lineage)
        }
    }

    /// Creates the state of an empty store, which waits for [`Admission::enroll`].
    pub fn empty(lineage: Lineage) -> Self {
        Self::new(StorePhase::New, lineage)
    }

    /// Creates the state of a copied store. It has no marks, so that a cluster can be restored from copies of all its
    /// stores, even if they were taken at different times.
    pub fn copied(lineage: Lineage, witnesses: BTreeSet<NodeId>) -> Self {
        Self {
            witnesses,
            ..Self::new(StorePhase::Probing, lineage)
        }
    }

    /// Returns the nodes of a store's regions, including its own and those that unapplied entries add.
    pub fn witnesses(regions: &[RegionState], logs: &[RegionLog]) -> BTreeSet<NodeId> {
        let live = regions.iter().filter(|state| !state.gone);
        let mut nodes = BTreeSet::from_iter(live.flat_map(|state| &state.region.peers).map(|peer| peer.node));
        for log in logs {
            let applied = regions
                .iter()
                .find(|state| state.region.id == log.region)
                .map_or(0, |state| state.applied);
            for entry in log.entries.iter().filter(|entry| entry.index > applied) {
                if let Ok(Payload::Admin(Admin::Peers(changes))) = Command::decode(&entry.context).map(|c| c.payload) {
                    nodes.extend(changes.iter().filter_map(|change| match change {
                        PeerChange::Voter { node, .. } | PeerChange::Learner { node, .. } => Some(*node),
                        PeerChange::Remove { .. } => None,
                    }));
                }
            }
        }
        nodes
    }

    /// Returns the request to send to other nodes.
    pub const fn request(&self) -> &AdmissionRequest {
        &self.own
    }

    /// Returns this store's phase.
    pub const fn phase(&self) -> StorePhase {
        self.own.phase
    }

    /// Returns this store's lineage, for the caller to persist.
    pub const fn lineage(&self) -> &Lineage {
        &self.own.lineage
    }

    /// Returns the marks of the other stores, for the caller to persist.
    pub const fn marks(&self) -> &BTreeMap<NodeId, StoreMark> {
        &self.marks
    }

    /// Returns the witnesses for which a copy is waiting.
    pub fn missing_witnesses(&self) -> Vec<NodeId> {
        self.witnesses.difference(&self.accepted_by).copied().collect()
    }

    /// Activates an empty store with a newly allocated ID. No region may have a peer on its node.
    pub fn enroll(&mut self, store: u64) {
        if self.own.phase == StorePhase::New {
            (self.own.phase, self.own.lineage.store) = (StorePhase::Active, store);
        }
    }

    /// Handles another store's request.
    pub fn judge(&mut self, from: NodeId, request: &AdmissionRequest) -> Verdict {
        let is_member = |phase| !matches!(phase, StorePhase::New | StorePhase::RefusedBy(_));
        if !is_member(self.own.phase) || !is_member(request.phase) {
            return Verdict::Undecided;
        }
        let (known, start) = (self.marks.get(&from), request.lineage.start_mark());
        if known.is_some_and(|mark| !request.follows(mark)) {
            return Verdict::Outdated;
        }
        if request.phase != StorePhase::Probing && known.is_none_or(|mark| mark.run != start.run) {
            self.marks.insert(from, start);
        }
        Verdict::Accepted
    }

    /// Handles the verdict on `request`. `witnesses` are the other nodes that share a region with this one, as `from`
    /// knows them: an old copy has an old membership.
    pub fn on_verdict(&mut self, from: NodeId, request: &AdmissionRequest, verdict: Verdict, witnesses: &[NodeId]) {
        if *request != self.own {
            return;
        }
        let next = match (verdict, self.own.phase) {
            (Verdict::Outdated, _) => return self.own.phase = StorePhase::RefusedBy(from),
            (Verdict::Accepted, StorePhase::Probing) => StorePhase::Claiming,
            (Verdict::Accepted, StorePhase::Claiming) => StorePhase::Active,
            _ => return,
        };
        self.witnesses.extend(witnesses);
        self.accepted_by.insert(from);
        if self.witnesses.is_subset(&self.accepted_by) {
            self.accepted_by.clear();
            self.own.phase = next;
        }
    }

    /// Returns the mark for outgoing messages, or `None` if they must be dropped. `durable` is the log's sequence
    /// number on disk, and `begun` includes the writes in progress.
    pub fn mark(&self, durable: u64, begun: u64) -> Option<StoreMark> {
        (self.own.phase == StorePhase::Active).then(|| StoreMark {
            durable,
            begun,
            ..self.own.lineage.start_mark()
        })
    }

    /// Records the mark of incoming messages. Returns false if their run is not admitted, and they must be dropped.
    pub fn observe(&mut self, from: NodeId, mark: &StoreMark) -> bool {
        let Some(known) = self.marks.get_mut(&from).filter(|known| known.run == mark.run) else {
            return false;
        };
        known.durable = known.durable.max(mark.durable);
        known.begun = known.begun.max(mark.begun);
        true
    }

    /// Returns whether this store may handle a message. It must not vote for a peer of the store that it replaced.
    pub fn is_recipient(&self, message: &Envelope) -> bool {
        self.own.phase == StorePhase::Active && message.to_peer >= self.own.lineage.store
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(runs: &[(u64, u64)]) -> Lineage {
        let mut lineage = Lineage::default();
        runs.iter().for_each(|(id, start)| lineage.start_run(*id, *start));
        lineage
    }

    fn active(runs: &[(u64, u64)]) -> Admission {
        Admission::active(lineage(runs), BTreeMap::new())
    }

    /// Returns a node that has seen run 7 of node 3 with write 10 on disk and write 11 in progress.
    fn witness() -> Admission {
        let (mut witness, original) = (active(&[(1, 0)]), active(&[(7, 0)]));
        assert_eq!(witness.judge(3, original.request()), Verdict::Accepted);
        assert!(witness.observe(3, &original.mark(10, 11).unwrap()));
        witness
    }

    #[test]
    fn a_store_that_lacks_writes_stays_outdated_however_far_it_advances() {
        for (runs, verdict) in [
            (&[(7, 0), (8, 10)][..], Verdict::Accepted),
            (&[(7, 0), (8, 9)], Verdict::Outdated),
            (&[(7, 0), (8, 9), (9, 500)], Verdict::Outdated),
            (&[(8, 500)], Verdict::Outdated),
        ] {
            assert_eq!(witness().judge(3, active(runs).request()), verdict, "{runs:?}");
        }
    }

    #[test]
    fn a_store_is_accepted_after_more_restarts_than_it_remembers() {
        let runs = Vec::from_iter([(7, 0)].into_iter().chain((100..300).map(|id| (id, 10))));
        assert_eq!(witness().judge(3, active(&runs).request()), Verdict::Accepted);
    }

    #[test]
    fn a_copy_needs_the_write_that_was_in_progress() {
        let copy = Admission::copied(lineage(&[(7, 0), (8, 10)]), [1].into());
        assert_eq!(witness().judge(3, copy.request()), Verdict::Outdated);
    }

    #[test]
    fn a_copy_excludes_its_original_only_after_all_witnesses_accept_it() {
        let mut copy = Admission::copied(lineage(&[(7, 0), (8, 11)]), [1].into());
        let (mut witnesses, original) = ([witness(), witness()], active(&[(7, 0)]).mark(11, 11).unwrap());
        for (node, phase, has_original) in [
            (1, StorePhase::Probing, true),
            (1, StorePhase::Probing, true),
            (2, StorePhase::Claiming, true),
            (1, StorePhase::Claiming, false),
            (2, StorePhase::Active, false),
        ] {
            let (witness, request) = (&mut witnesses[node as usize - 1], copy.request().clone());
            copy.on_verdict(node, &request, witness.judge(3, &request), &[1, 2]);
            assert_eq!((copy.phase(), witness.observe(3, &original)), (phase, has_original));
        }
    }

    #[test]
    fn an_enrolled_store_replaces_the_old_one_but_not_its_peers() {
        let (mut witness, mut store) = (witness(), Admission::empty(lineage(&[(8, 0)])));
        assert_eq!(witness.judge(3, store.request()), Verdict::Undecided);
        store.enroll(1_005);
        assert_eq!(witness.judge(3, store.request()), Verdict::Accepted);
        assert_eq!(witness.judge(3, active(&[(7, 0)]).request()), Verdict::Outdated);
        let message = |to_peer| Envelope {
            from: 1,
            to: 3,
            region: 1,
            from_peer: 101,
            to_peer,
            epoch: Default::default(),
            range: Default::default(),
            body: crate::multi_raft::Body::Probe,
        };
        assert!(!store.is_recipient(&message(1_004)) && store.is_recipient(&message(1_006)));
    }
}
