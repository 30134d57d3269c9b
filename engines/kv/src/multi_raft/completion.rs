//! Completion callbacks: work was persisted, entries were applied, or data became durable.

use qd_kv_model::{LogWrite, PeerId, RegionId, RegionState};

use crate::multi_raft::apply::ApplyResult;
use crate::multi_raft::codec;
use crate::multi_raft::node::Node;
use crate::multi_raft::work::{Event, NodeError, Refusal, Work};

impl Node {
    /// Reports that the work with sequence number `seq`, and all earlier work, is on disk. Fails on a fatal Raft error.
    pub fn persisted(&mut self, seq: u64) -> Result<(), NodeError> {
        while let Some(first) = self.pending.front() {
            if first.seq > seq {
                break;
            }
            let Some(done) = self.pending.pop_front() else { break };
            for (region, id, number, messages) in done.peers {
                self.on_persisted(region, id, number);
                self.out.send.extend(messages);
            }
        }
        Ok(())
    }

    pub(crate) fn on_persisted(&mut self, region: RegionId, id: PeerId, number: u64) {
        let Some(peer) = self.peers.get_mut(&region).filter(|p| p.id() == id) else {
            return;
        };
        peer.raw.on_persist_ready(number);
        // Later work may already be pending. The snapshot is installed once its own work is on disk.
        if peer.installing.take_if(|n| *n <= number).is_some()
            && let Some(state) = peer.pending_snapshot.take()
        {
            let index = state.applied;
            peer.advance(state);
            peer.durable = index;
            // It is unknown which of these proposals the snapshot includes.
            for p in peer.proposals.drain(..) {
                self.out.outcomes.push((p.id, Err(Refusal::Timeout(region))));
            }
            peer.initialized = true;
            peer.raw.advance_apply_to(index);
            self.out.events.push(Event::Installed { region, index });
            self.out.events.push(Event::Shape(Box::new(peer.state.region.clone())));
            if let Some(tombstone) = peer.absorbing.take() {
                self.retire(tombstone);
            }
            self.answer_reads(region);
        }
    }

    pub(crate) fn answer_reads(&mut self, region: RegionId) {
        let Some(peer) = self.peers.get_mut(&region) else {
            return;
        };
        let applied = peer.state.applied;
        let out = &mut self.out.reads;
        peer.waiting.retain(|(index, id)| {
            let wait = *index > applied;
            if !wait {
                out.push((*id, Ok(applied)));
            }
            wait
        });
    }

    /// Reports that entries were applied. Fails on a fatal Raft error.
    pub fn applied(&mut self, done: ApplyResult) -> Result<(), NodeError> {
        let region = done.state.region.id;
        let config = self.config.clone();
        let Some(peer) = self.peers.get_mut(&region).filter(|p| p.id() == done.state.peer) else {
            return Ok(());
        };
        let err = |source| NodeError::Raft { region, source };
        let was_leader = peer.is_leader();
        for (changes, after) in &done.conf {
            let conf = peer.raw.apply_conf_change(&codec::conf_change(changes)).map_err(err)?;
            let wanted = codec::conf_state(after);
            if !codec::same_conf(&conf, &wanted) {
                let what = format!("membership mismatch: Raft has {conf:?}, the data has {wanted:?}");
                return Err(NodeError::Disorder { region, what });
            }
            peer.raw.mut_store().conf = conf;
            // An older snapshot would restore removed peers.
            peer.raw.mut_store().drop_snapshot();
            peer.set_election_timeout(&config);
        }
        if !done.conf.is_empty() || done.state.region.epoch != peer.state.region.epoch {
            self.out.events.push(Event::Shape(Box::new(done.state.region.clone())));
        }
        let index = done.state.applied;
        for (index, term, outcome) in done.outcomes {
            // No entry of an earlier term can follow this one, whatever its index was.
            while peer
                .proposals
                .front()
                .is_some_and(|p| p.index <= index || p.term < term)
            {
                let Some(p) = peer.proposals.pop_front() else { break };
                let ours = p.index == index && p.term == term;
                self.out.outcomes.push((
                    p.id,
                    if ours {
                        Ok(outcome.clone())
                    } else {
                        Err(Refusal::Lost(region))
                    },
                ));
            }
        }
        if !done.born.is_empty() {
            // The new replicas acknowledge entries before the split is durable in the data. With this commit index on
            // disk, a restart replays the split. Otherwise a snapshot could skip it, and they would come back without
            // their logs.
            self.out
                .writes
                .push(LogWrite::State(region, codec::hard(&peer.raw.store().hard)));
        }
        peer.advance(done.state);
        if peer.state.gone {
            if let Some(peer) = self.peers.remove(&region) {
                // Applying the entry has already deleted its data.
                self.remove_keeping_data(peer);
            }
        } else {
            peer.raw.advance_apply_to(index);
            peer.set_election_timeout(&config);
            self.answer_reads(region);
        }
        for tombstone in done.absorbed {
            self.retire(tombstone);
        }
        for state in done.born {
            let id = state.region.id;
            self.out.events.push(Event::Shape(Box::new(state.region.clone())));
            self.create_peer(state)?;
            if was_leader && let Some(p) = self.peers.get_mut(&id) {
                // The other nodes apply the split at about the same time, so skip the election timeout.
                let _ = p.raw.campaign();
                p.set_election_timeout(&config);
            }
            self.deliver_early_vote(id);
        }
        Ok(())
    }

    /// Moves the outcomes and reads that have completed since [`Node::work`] returned into its result.
    pub fn add_responses(&mut self, work: &mut Work) {
        work.outcomes.append(&mut self.out.outcomes);
        work.reads.append(&mut self.out.reads);
    }

    /// Delivers a requested snapshot: the region's state and its encoded data.
    pub fn snapshot_built(&mut self, state: &RegionState, data: &[u8]) {
        if let Some(peer) = self
            .peers
            .get_mut(&state.region.id)
            .filter(|p| p.initialized && !state.gone)
        {
            peer.raw.mut_store().set_snapshot(codec::snapshot(state, data));
        }
    }

    /// Like [`Node::checkpointed`], but keeps no applied entries of a log that holds more than `max_bytes`.
    pub fn release_logs(&mut self, durable: &[(RegionId, u64)], max_bytes: usize) {
        let config = crate::multi_raft::Config {
            keep_entries: 0,
            ..self.config.clone()
        };
        for (region, index) in durable {
            if let Some(peer) = self
                .peers
                .get_mut(region)
                .filter(|peer| peer.raw.store().bytes > max_bytes)
            {
                let write = peer.purge(*index, self.now, &config);
                self.out.writes.extend(write);
            }
        }
        self.checkpointed(durable);
    }

    /// Reports that the data is durable up to these indexes. This allows purging logs and forgetting removed peers.
    pub fn checkpointed(&mut self, durable: &[(RegionId, u64)]) {
        for (region, index) in durable {
            if let Some(peer) = self.peers.get_mut(region) {
                let write = peer.purge(*index, self.now, &self.config);
                self.out.writes.extend(write);
            } else if let Some((state, forgotten)) = self.gone.get_mut(region)
                && !*forgotten
                && *index >= state.applied
            {
                *forgotten = true;
                self.orphans.remove(region);
                self.out.writes.push(LogWrite::Forget(*region));
            }
        }
    }
}
