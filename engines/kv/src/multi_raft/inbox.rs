//! Routes incoming messages to peers, creating and destroying peers as needed.

use qd_kv_model::{Epoch, HardState, LogWrite, NodeId, PeerId, Range, Region, RegionId, RegionLog, RegionState};
use raft::eraftpb::{Message, MessageType};

use crate::multi_raft::codec;
use crate::multi_raft::node::Node;
use crate::multi_raft::peer::Peer;
use crate::multi_raft::work::{Body, Envelope, NodeError};

/// Maximum vote requests kept for regions that a pending split may create.
const MAX_EARLY_VOTES: usize = 64;

impl Node {
    /// Handles a message from another node.
    pub fn receive(&mut self, env: Envelope) {
        if let Some((state, _)) = self.gone.get(&env.region)
            && state.peer >= env.to_peer
            && self.region(env.region).is_none()
        {
            // A sender that is no longer a member was removed too, and has not learned of it.
            let (epoch, member) = (state.region.epoch, state.region.peer(env.from_peer).is_some());
            if !member && env.epoch.conf_ver < epoch.conf_ver {
                self.send_gone(&env, epoch);
            }
            return;
        }
        match self.peers.get(&env.region) {
            Some(p)
                if p.initialized
                    && env.epoch.conf_ver < p.state.region.epoch.conf_ver
                    && p.state.region.peer(env.from_peer).is_none() =>
            {
                self.send_gone(&env, p.state.region.epoch);
                return;
            }
            Some(p) if env.to_peer < p.id() => return,
            Some(p) if env.to_peer > p.id() => {
                // A newer peer was assigned to this node, so this one must have been removed.
                self.destroy(env.region);
                return;
            }
            Some(_) => {}
            None => {
                if !self.may_be_new(&env) {
                    self.keep_early_vote(env);
                    return;
                }
                if self.create_empty_peer(&env).is_err() {
                    return;
                }
            }
        }
        match env.body {
            Body::Gone(epoch) => {
                if self
                    .peers
                    .get(&env.region)
                    .is_some_and(|p| p.initialized && p.state.region.epoch.conf_ver < epoch.conf_ver)
                {
                    self.destroy(env.region);
                }
            }
            Body::Probe => {}
            Body::Merge(vote) => {
                if let Some(p) = self
                    .peers
                    .get_mut(&env.region)
                    .filter(|p| p.state.region.epoch == env.epoch)
                {
                    p.ballot.record(env.from, vote);
                }
            }
            Body::Raft(m) => self.step(env.region, env.from_peer, env.from, *m),
        }
    }

    /// Keeps a vote request that may have overtaken the split that creates its region. Without it, the region would
    /// have no leader until an election timeout.
    fn keep_early_vote(&mut self, env: Envelope) {
        if matches!(&env.body, Body::Raft(m) if m.get_msg_type() == MessageType::MsgRequestPreVote) {
            self.early_votes.truncate(MAX_EARLY_VOTES - 1);
            self.early_votes.push_front(env);
        }
    }

    /// Delivers the latest vote request that arrived before a region was created.
    pub(crate) fn deliver_early_vote(&mut self, region: RegionId) {
        let position = self.early_votes.iter().position(|env| env.region == region);
        if let Some(env) = position.and_then(|position| self.early_votes.remove(position)) {
            self.receive(env);
        }
    }

    fn step(&mut self, region: RegionId, from_peer: PeerId, from: NodeId, m: Message) {
        let pending_snapshot = if m.get_msg_type() == MessageType::MsgSnapshot {
            match self.admit(region, &m) {
                Some(state) => Some(state),
                None => return,
            }
        } else {
            None
        };
        let Some(peer) = self.peers.get_mut(&region) else {
            return;
        };
        let last = peer.raw.raft.raft_log.last_index();
        if m.get_msg_type() == MessageType::MsgHeartbeat && m.term >= peer.raw.raft.term && m.commit > last {
            let what = format!(
                "this node acknowledged entry {} and its log ends at {last}; run `qd kv remove-node` on the node, then delete its directory",
                m.commit
            );
            self.fatal = Some(NodeError::Disorder { region, what });
            return;
        }
        peer.last_seen.insert(from, self.now);
        peer.nodes.insert(from_peer, from);
        while peer.nodes.len() > 64 {
            peer.nodes.pop_first();
        }
        let index = m.get_snapshot().get_metadata().index;
        peer.step(m);
        peer.set_election_timeout(&self.config);
        if let Some((state, absorbed)) = pending_snapshot
            && peer.raw.snap().is_some_and(|s| s.get_metadata().index == index)
        {
            peer.pending_snapshot = Some(state);
            peer.absorbing = absorbed;
        }
    }

    /// Accepts a snapshot if it is for this peer's region and overlaps no other local region. Returns its state, and
    /// the tombstone of a frozen neighbour that it has absorbed.
    fn admit(&self, region: RegionId, m: &Message) -> Option<(RegionState, Option<RegionState>)> {
        let (mut state, _) = codec::read_snapshot(m.get_snapshot()).ok()?;
        let me = self.peers.get(&region)?;
        state.region.peer(me.id())?;
        let meta = m.get_snapshot().get_metadata();
        if state.region.id != region || state.applied != meta.index || state.applied_term != meta.term {
            return None;
        }
        let source = self
            .peers
            .get(&state.absorbed)
            .filter(|_| self.pinned_by(state.absorbed) == Some(region));
        let own = [region, source.map_or(region, |_| state.absorbed)];
        // A snapshot must not overtake pending writes.
        if me.is_applying() || self.pinned_by(region).is_some() || self.taken(&own, state.region.range()) {
            return None;
        }
        state.peer = me.id();
        Some((state, source.map(|p| crate::multi_raft::merge::tombstone(&p.state))))
    }

    /// Returns whether a local region other than `but`, or its pending snapshot, overlaps a range.
    fn taken(&self, but: &[RegionId], range: Range<'_>) -> bool {
        self.peers.iter().filter(|(id, _)| !but.contains(id)).any(|(_, p)| {
            (p.initialized && p.state.region.overlaps(range))
                || p.pending_snapshot.as_ref().is_some_and(|c| c.region.overlaps(range))
        })
    }

    fn may_be_new(&self, env: &Envelope) -> bool {
        let Body::Raft(m) = &env.body else { return false };
        // Accept candidates too: if a majority skipped a split by snapshot, the new region needs their votes.
        let from_member = matches!(
            m.get_msg_type(),
            MessageType::MsgAppend
                | MessageType::MsgHeartbeat
                | MessageType::MsgSnapshot
                | MessageType::MsgRequestPreVote
                | MessageType::MsgRequestVote
        );
        // If the range overlaps local data, either a pending split will create the region or a peer must be removed
        // first.
        from_member && env.to_peer != 0 && !self.taken(&[env.region], Range::new(&env.range.0, &env.range.1))
    }

    fn create_empty_peer(&mut self, env: &Envelope) -> Result<(), NodeError> {
        let old = self.orphans.remove(&env.region).unwrap_or_default();
        if old.purged > 0 || !old.entries.is_empty() {
            // Discard the log of an earlier peer.
            self.out.writes.push(LogWrite::Reset(env.region, 0, 0));
        }
        // Keep the vote. Entries are useless to a peer without data.
        let hard = HardState { commit: 0, ..old.hard };
        let log = RegionLog {
            region: env.region,
            hard,
            ..RegionLog::default()
        };
        let region = Region {
            id: env.region,
            ..Region::default()
        };
        let state = RegionState {
            region,
            peer: env.to_peer,
            applied: 0,
            applied_term: 0,
            ..RegionState::default()
        };
        let mut peer = Peer::new(&self.config, state, false, &log)?;
        peer.nodes.insert(env.from_peer, env.from);
        self.peers.insert(env.region, peer);
        Ok(())
    }

    fn send_gone(&mut self, env: &Envelope, epoch: Epoch) {
        if matches!(env.body, Body::Gone(_)) {
            return;
        }
        self.out.send.push(Envelope {
            from: env.to,
            to: env.from,
            region: env.region,
            from_peer: env.to_peer,
            to_peer: env.from_peer,
            epoch,
            range: env.range.clone(),
            body: Body::Gone(epoch),
        });
    }
}
