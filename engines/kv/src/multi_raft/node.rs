//! Drives all Raft groups of a node.

use std::collections::{BTreeMap, VecDeque};

use qd_kv_model::{
    Admin, Command, HardState, LogWrite, NewRegion, NodeId, Payload, PeerChange, PeerId, Region, RegionId, RegionLog,
    RegionState,
};
use raft::eraftpb::{EntryType, Message, MessageType};
use raft::{SnapshotStatus, StateRole};

use crate::multi_raft::codec;
use crate::multi_raft::peer::Peer;
use crate::multi_raft::view::{RegionView, ReplicaList, view};
use crate::multi_raft::work::{ApplyTask, Body, Envelope, Event, NodeError, Refusal, SnapshotInstall, Work};

/// Node settings. Times are in ticks.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node's ID.
    pub node: NodeId,
    /// The election timeout. A peer campaigns after one to two times this long without a leader.
    pub election_ticks: usize,
    /// The heartbeat interval.
    pub heartbeat_ticks: usize,
    /// The seed for ReadIndex request IDs. Must differ on each start, or a late response from before a restart could
    /// match a new request.
    pub seed: u64,
    /// Maximum size of an append message in bytes. A single entry may be larger.
    pub message_bytes: u64,
    /// Maximum uncommitted bytes per region.
    pub uncommitted_bytes: u64,
    /// Log size in bytes above which lagging peers get a snapshot instead of entries.
    pub log_bytes: usize,
    /// The same limit, in entries.
    pub log_entries: u64,
    /// Minimum number of applied entries kept in the log.
    pub keep_entries: u64,
}

impl Config {
    /// Returns the defaults: an election timeout of ten ticks, and a heartbeat every two.
    pub const fn new(node: NodeId, seed: u64) -> Self {
        Self {
            node,
            election_ticks: 10,
            heartbeat_ticks: 2,
            seed,
            message_bytes: 1 << 20,
            uncommitted_bytes: 32 << 20,
            log_bytes: 16 << 20,
            log_entries: 50_000,
            keep_entries: 64,
        }
    }
}

/// Messages held back until the work `seq` is on disk.
pub(crate) struct PendingWork {
    pub(crate) seq: u64,
    pub(crate) peers: Vec<(RegionId, PeerId, u64, Vec<Envelope>)>,
}

/// The Raft state machine for all regions on one node.
pub struct Node {
    pub(crate) config: Config,
    pub(crate) peers: BTreeMap<RegionId, Peer>,
    /// Logs without a live peer. Their hard states must be honoured if the peer is created.
    pub(crate) orphans: BTreeMap<RegionId, RegionLog>,
    /// Tombstones of removed peers, and whether each one's log has been dropped.
    pub(crate) gone: BTreeMap<RegionId, (RegionState, bool)>,
    pub(crate) pending: VecDeque<PendingWork>,
    /// Vote requests for regions that are not on this node yet, newest first.
    pub(crate) early_votes: VecDeque<Envelope>,
    seq: u64,
    pub(crate) now: u64,
    /// An error found while handling a message. The next call to `work` returns it.
    pub(crate) fatal: Option<NodeError>,
    pub(crate) out: Work,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "node {}", self.config.node)?;
        self.peers.values().try_for_each(|peer| writeln!(f, "  {peer:?}"))?;
        self.gone
            .iter()
            .try_for_each(|(id, (s, _))| writeln!(f, "  region {id} peer {} gone at {:?}", s.peer, s.region.epoch))
    }
}

impl Node {
    /// Creates a node from the region states and logs on disk. Fails if the logs and the data are inconsistent.
    pub fn new(config: Config, regions: Vec<RegionState>, logs: Vec<RegionLog>) -> Result<Self, NodeError> {
        let mut node = Self {
            config,
            peers: BTreeMap::new(),
            orphans: logs.into_iter().map(|l| (l.region, l)).collect(),
            gone: BTreeMap::new(),
            pending: VecDeque::new(),
            early_votes: VecDeque::new(),
            seq: 0,
            now: 0,
            fatal: None,
            out: Work::default(),
        };
        for state in regions {
            if state.gone {
                // A later peer must not vote again in a term in which this node has voted.
                let logged = node.orphans.contains_key(&state.region.id);
                node.gone.insert(state.region.id, (state, !logged));
            } else {
                node.create_peer(state)?;
            }
        }
        for peer in node.peers.values_mut() {
            peer.durable = peer.state.applied;
        }
        Ok(node)
    }

    /// Creates the peer for a region whose data is on this node.
    pub(crate) fn create_peer(&mut self, state: RegionState) -> Result<(), NodeError> {
        let region = state.region.id;
        let mut log = self.orphans.remove(&region).unwrap_or_else(|| RegionLog {
            region,
            ..RegionLog::default()
        });
        if let Some(old) = self.peers.remove(&region) {
            // A message created this peer before the split was applied here.
            log.hard = codec::hard(&old.raw.raft.hard_state());
        }
        let last = log.purged + log.entries.len() as u64;
        let term = if state.applied == log.purged {
            Some(log.purged_term)
        } else {
            state
                .applied
                .checked_sub(log.purged + 1)
                .and_then(|at| log.entries.get(usize::try_from(at).ok()?))
                .map(|e| e.term)
        };
        if term != Some(state.applied_term) {
            if state.applied < log.purged {
                return Err(NodeError::Disorder {
                    region,
                    what: format!(
                        "the log starts at index {}, but the data ends at index {}",
                        log.purged + 1,
                        state.applied
                    ),
                });
            }
            // The data is new or came from a snapshot, and the log was not reset before the node stopped.
            log.entries.clear();
            (log.purged, log.purged_term) = (state.applied, state.applied_term);
            self.out
                .writes
                .push(LogWrite::Reset(region, state.applied, state.applied_term));
        }
        let last = if log.entries.is_empty() { log.purged } else { last };
        let mut hard = log.hard;
        if hard.term < state.applied_term {
            hard = HardState {
                term: state.applied_term,
                vote: 0,
                commit: hard.commit,
            };
        }
        hard.commit = hard.commit.max(state.applied).min(last);
        if hard != log.hard {
            log.hard = hard;
            self.out.writes.push(LogWrite::State(region, hard));
        }
        self.gone.remove(&region);
        let alone = state.region.peers.len() == 1;
        let mut peer = Peer::new(&self.config, state, true, &log)?;
        if alone && peer.raw.raft.promotable() {
            let _ = peer.raw.campaign();
            peer.set_election_timeout(&self.config);
        }
        self.peers.insert(region, peer);
        Ok(())
    }

    /// Advances the clock by one tick.
    pub fn tick(&mut self) {
        self.now += 1;
        self.tick_merges();
        let late = self.now.saturating_sub(2 * self.config.election_ticks as u64);
        for (region, peer) in &mut self.peers {
            if peer.may_campaign() && peer.raw.tick() {
                peer.set_election_timeout(&self.config);
            }
            // A learner never campaigns, so it must probe to learn that it was removed.
            if (peer.raw.raft.election_elapsed + 1).is_multiple_of(4 * self.config.election_ticks) {
                self.out.send.extend(peer.broadcast(self.config.node, &Body::Probe));
            }
            // Resend snapshots that were not acknowledged.
            let lost: Vec<PeerId> = peer
                .sending
                .iter()
                .filter(|(_, at)| **at < late)
                .map(|(p, _)| *p)
                .collect();
            for p in lost {
                peer.sending.remove(&p);
                peer.raw.mut_store().drop_snapshot();
                peer.raw.report_snapshot(p, SnapshotStatus::Failure);
            }
            // Fail reads whose ReadIndex request or response was lost.
            let lost: Vec<u64> = peer
                .asked
                .iter()
                .filter(|(_, a)| a.since < late)
                .map(|(n, _)| *n)
                .collect();
            for n in lost {
                for id in peer.asked.remove(&n).into_iter().flat_map(|a| a.ids) {
                    self.out.reads.push((id, Err(Refusal::Timeout(*region))));
                }
            }
        }
    }

    fn peer(&mut self, region: RegionId) -> Result<&mut Peer, Refusal> {
        self.peers
            .get_mut(&region)
            .filter(|p| p.initialized)
            .ok_or(Refusal::NoRegion(region))
    }

    /// Proposes a command. A later [`Work`] carries the outcome under `id`. With `term`, it is only accepted if this
    /// node still leads in that term ([`Node::leads`]), so data read in that term is still current.
    /// Fails if this node is not the leader or is busy. No outcome follows then.
    pub fn propose(&mut self, region: RegionId, id: u64, term: Option<u64>, payload: Payload) -> Result<(), Refusal> {
        let peer = self.peer(region)?;
        let command = Command {
            epoch: peer.state.region.epoch,
            payload,
        };
        if matches!(command.payload, Payload::Admin(Admin::Peers(_))) {
            return Err(Refusal::Bad("a membership change needs its own proposal".to_owned()));
        }
        peer.propose(id, term, |raw| raw.propose(vec![], command.encode()))
    }

    /// Proposes a split. The new region and peer IDs must be unused. Fails like [`Node::propose`].
    pub fn propose_split(&mut self, region: RegionId, id: u64, new: Vec<NewRegion>) -> Result<(), Refusal> {
        self.propose(region, id, None, Payload::Admin(Admin::Split(new)))
    }

    /// Proposes a membership change. Fails like [`Node::propose`], and if the change is invalid.
    pub fn propose_peers(&mut self, region: RegionId, id: u64, changes: Vec<PeerChange>) -> Result<(), Refusal> {
        let peer = self.peer(region)?;
        if !peer.is_leader() {
            return Err(peer.not_leader());
        }
        if peer.raw.raft.has_pending_conf() {
            return Err(Refusal::Busy(region));
        }
        peer.state
            .region
            .changed(&changes)
            .map_err(|e| Refusal::Bad(e.to_string()))?;
        let me = peer.id();
        if changes.iter().any(|c| c.id() == me) {
            return Err(Refusal::Bad(
                "the leader cannot change its own role; transfer leadership first".to_owned(),
            ));
        }
        let cc = codec::conf_change(&changes);
        let context = Command {
            epoch: peer.state.region.epoch,
            payload: Payload::Admin(Admin::Peers(changes)),
        }
        .encode();
        peer.propose(id, None, |raw| raw.propose_conf_change(context, cc))
    }

    /// Starts a ReadIndex request. A later [`Work`] reports `id` once all previously acknowledged writes are applied
    /// here. A follower forwards the request to its leader.
    /// Fails if there is no ready leader or the region is busy. No result follows then.
    pub fn read(&mut self, region: RegionId, id: u64) -> Result<(), Refusal> {
        self.peer(region)?.read(id)
    }

    /// Returns the current term if this node leads the region and has applied all entries of earlier terms. Local reads
    /// are then current, provided that a proposal with this term succeeds.
    /// Fails if this node is not the leader or is not ready.
    pub fn leads(&self, region: RegionId) -> Result<u64, Refusal> {
        let peer = self
            .peers
            .get(&region)
            .filter(|p| p.initialized)
            .ok_or(Refusal::NoRegion(region))?;
        if !peer.is_leader() {
            return Err(peer.not_leader());
        }
        if peer.state.applied_term != peer.raw.raft.term {
            return Err(Refusal::NotReady(region));
        }
        Ok(peer.raw.raft.term)
    }

    /// Transfers leadership to another peer once it has caught up.
    /// Fails if this node is not the leader or the peer is not a voter.
    pub fn transfer_leader(&mut self, region: RegionId, to: PeerId) -> Result<(), Refusal> {
        let peer = self.peer(region)?;
        if !peer.is_leader() {
            return Err(peer.not_leader());
        }
        if !codec::conf_state(&peer.state.region).voters.contains(&to) {
            return Err(Refusal::Bad(format!("peer {to} is not a voter of region {region}")));
        }
        peer.raw.transfer_leader(to);
        Ok(())
    }

    /// Starts an election immediately. Fails if the region is not on this node or is installing a snapshot.
    pub fn campaign(&mut self, region: RegionId) -> Result<(), Refusal> {
        let config = self.config.clone();
        let peer = self.peer(region)?;
        if !peer.may_campaign() {
            return Err(Refusal::Busy(region));
        }
        let _ = peer.raw.campaign();
        peer.set_election_timeout(&config);
        Ok(())
    }

    /// Returns a region as applied on this node.
    pub fn region(&self, region: RegionId) -> Option<&Region> {
        self.peers
            .get(&region)
            .filter(|p| p.initialized)
            .map(|p| &p.state.region)
    }

    /// Returns the region that contains a stored key.
    pub fn region_of(&self, key: &[u8]) -> Option<&Region> {
        self.peers
            .values()
            .filter(|p| p.initialized)
            .map(|p| &p.state.region)
            .find(|r| r.contains(key))
    }

    /// Returns the Raft state of every local region.
    pub fn view(&self) -> Vec<RegionView> {
        self.peers.values().filter(|p| p.initialized).map(view).collect()
    }

    /// Updates `known` from the local replicas. Returns whether anything changed.
    pub fn update(&self, known: &mut ReplicaList) -> bool {
        known.update(self.peers.values().filter(|p| p.initialized))
    }

    /// Returns the last `n` entries of a region's log.
    pub fn log_tail(&self, region: RegionId, n: usize) -> Vec<qd_kv_model::LogEntry> {
        self.peers
            .get(&region)
            .map_or_else(Vec::new, |p| p.raw.store().tail(n).map(codec::log_entry).collect())
    }

    /// Destroys this node's peer of a region. Does nothing while its data is in use; a later message retries.
    pub(crate) fn destroy(&mut self, region: RegionId) {
        if self.pinned_by(region).is_none()
            && !self.peers.get(&region).is_some_and(Peer::is_applying)
            && let Some(peer) = self.peers.remove(&region)
        {
            let with_data = self.remove_keeping_data(peer);
            self.out.destroy.extend(with_data);
        }
    }

    /// Fails a peer's pending requests and records its removal. Returns its tombstone if it had data.
    pub(crate) fn remove_keeping_data(&mut self, mut peer: Peer) -> Option<RegionState> {
        let region = peer.state.region.id;
        for p in peer.proposals.drain(..) {
            self.out.outcomes.push((p.id, Err(Refusal::Timeout(region))));
        }
        let asked = peer.asked.values().flat_map(|a| a.ids.iter());
        for id in peer
            .new_reads
            .iter()
            .chain(asked)
            .chain(peer.waiting.iter().map(|(_, id)| id))
        {
            self.out.reads.push((*id, Err(Refusal::NoRegion(region))));
        }
        // An uninitialized peer has no data, unless it is installing a snapshot.
        let mut state = peer.pending_snapshot.take().unwrap_or(peer.state);
        state.gone = true;
        let has_data = peer.initialized || !state.region.peers.is_empty();
        if has_data {
            let (purged, purged_term) = (peer.raw.store().purged, peer.raw.store().purged_term);
            let hard = codec::hard(&peer.raw.raft.hard_state());
            self.orphans.insert(
                region,
                RegionLog {
                    region,
                    hard,
                    purged,
                    purged_term,
                    entries: vec![],
                },
            );
        } else {
            self.out.writes.push(LogWrite::Forget(region));
        }
        self.out.events.push(Event::Gone(region));
        self.gone.insert(region, (state.clone(), !has_data));
        has_data.then_some(state)
    }

    /// Returns the pending work. Call it after each batch of inputs, until the result is empty.
    /// Fails on a fatal Raft or decoding error. The node must stop.
    pub fn work(&mut self) -> Result<Work, NodeError> {
        if let Some(e) = self.fatal.take() {
            return Err(e);
        }
        let mut waits = Vec::new();
        let has_work = |peer: &Peer| !peer.new_reads.is_empty() || peer.raw.store().is_wanted() || peer.raw.has_ready();
        let active = self.peers.iter().filter(|(_, peer)| has_work(peer));
        let ids: Vec<RegionId> = active.map(|(id, _)| *id).collect();
        for region in ids {
            self.ready(region, &mut waits)?;
        }
        let mut work = std::mem::take(&mut self.out);
        if !waits.is_empty() || !work.writes.is_empty() || !work.installs.is_empty() {
            self.seq += 1;
            if work.writes.is_empty() && work.installs.is_empty() && self.pending.is_empty() {
                // Nothing needs to be persisted first.
                for (region, id, number, messages) in waits {
                    self.on_persisted(region, id, number);
                    work.send.extend(messages);
                }
            } else {
                work.seq = Some(self.seq);
                self.pending.push_back(PendingWork {
                    seq: self.seq,
                    peers: waits,
                });
            }
        }
        Ok(work)
    }

    fn ready(
        &mut self,
        region: RegionId,
        waits: &mut Vec<(RegionId, PeerId, u64, Vec<Envelope>)>,
    ) -> Result<(), NodeError> {
        let (me, now) = (self.config.node, self.now);
        let Some(peer) = self.peers.get_mut(&region) else {
            return Ok(());
        };
        peer.ask(now);
        if !peer.raw.has_ready() {
            if peer.raw.store().take_wanted() && peer.initialized {
                self.out.snapshots.push(region);
            }
            return Ok(());
        }
        let mut rd = peer.raw.ready();
        for m in codec::coalesce(rd.take_messages()) {
            self.out.send.extend(envelope(me, now, peer, m));
        }
        if let Some(ss) = rd.ss() {
            let term = peer.raw.raft.term;
            if ss.raft_state != peer.role || ss.leader_id != peer.leader {
                let event = match ss.raft_state {
                    StateRole::Leader if peer.role != StateRole::Leader => Some(Event::Leads { region, term }),
                    StateRole::Leader => None,
                    _ => Some(Event::Follows {
                        region,
                        term,
                        leader: ss.leader_id,
                    }),
                };
                self.out.events.extend(event);
                (peer.role, peer.leader) = (ss.raft_state, ss.leader_id);
            }
        }
        for state in rd.take_read_states() {
            if let Some(asked) = peer.asked_by(&state.request_ctx).and_then(|n| peer.asked.remove(&n)) {
                peer.waiting.extend(asked.ids.into_iter().map(|id| (state.index, id)));
            }
        }
        if !rd.snapshot().is_empty() {
            let (mut state, data) =
                codec::read_snapshot(rd.snapshot()).map_err(|source| NodeError::Codec { region, source })?;
            state.peer = peer.id();
            let data = data.to_vec();
            peer.raw.mut_store().reset(state.applied, state.applied_term);
            peer.raw.mut_store().conf = codec::conf_state(&state.region);
            self.out
                .writes
                .push(LogWrite::Reset(region, state.applied, state.applied_term));
            self.out.installs.push(SnapshotInstall {
                state,
                data,
                absorbed: peer.absorbing.clone(),
            });
            peer.installing = Some(rd.number());
        }
        if !rd.entries().is_empty() {
            peer.raw.mut_store().append(rd.entries());
            self.out.writes.push(LogWrite::Append(
                region,
                rd.entries().iter().map(codec::log_entry).collect(),
            ));
        }
        // A new commit index alone is not written, because it can be recovered. A membership change is the exception:
        // unless the previous change is known to be committed, the peer could campaign two configurations behind.
        let hard = peer.raw.raft.hard_state();
        let old = &peer.raw.store().hard;
        let changes_peers = rd.entries().iter().any(|e| e.entry_type != EntryType::EntryNormal);
        if hard.term != old.term || hard.vote != old.vote || changes_peers {
            self.out.writes.push(LogWrite::State(region, codec::hard(&hard)));
        }
        peer.raw.mut_store().hard = hard;
        let committed = rd.take_committed_entries();
        if !committed.is_empty() {
            let entries = committed.iter().map(codec::log_entry).collect();
            self.out.apply.push(ApplyTask { region, entries });
        }
        let mut messages = Vec::new();
        for m in rd.take_persisted_messages() {
            messages.extend(envelope(me, now, peer, m));
        }
        let number = rd.number();
        peer.raw.advance_append_async(rd);
        waits.push((region, peer.id(), number, messages));
        if peer.raw.store().take_wanted() && peer.initialized {
            self.out.snapshots.push(region);
        }
        self.answer_reads(region);
        Ok(())
    }
}

fn envelope(me: NodeId, now: u64, peer: &mut Peer, m: Message) -> Option<Envelope> {
    let to = peer.node_of(m.to)?;
    if m.get_msg_type() == MessageType::MsgSnapshot {
        // Extend the timeout by one tick per 256 KiB.
        peer.sending
            .insert(m.to, now + (m.get_snapshot().data.len() >> 18) as u64);
    }
    Some(peer.envelope(me, to, m.to, Body::Raft(Box::new(m))))
}
