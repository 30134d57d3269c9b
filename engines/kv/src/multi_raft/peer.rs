//! One replica: its Raft group and pending requests.

use std::collections::{BTreeMap, VecDeque};

use qd_kv_model::{LogWrite, NodeId, PeerId, RegionLog, RegionState};
use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};
use slog::{Discard, Logger, o};

use crate::multi_raft::codec;
use crate::multi_raft::memlog::MemLog;
use crate::multi_raft::merge::Ballot;
use crate::multi_raft::node::Config;
use crate::multi_raft::work::{Body, Envelope, NodeError, Refusal};

/// Maximum pending proposals per region.
const MAX_PROPOSALS: usize = 4096;
/// Maximum pending reads per region.
const MAX_READS: usize = 16_384;

/// The log is not kept for a peer that was silent for this many election timeouts; it gets a snapshot.
const MAX_SILENT_ELECTIONS: u64 = 10;

pub(crate) struct Proposal {
    pub(crate) id: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
}

/// Reads that share one ReadIndex request.
pub(crate) struct ReadBatch {
    pub(crate) ids: Vec<u64>,
    pub(crate) since: u64,
}

pub(crate) struct Peer {
    pub(crate) raw: RawNode<MemLog>,
    /// The applied state. In an uninitialized peer, only the region and peer IDs are valid.
    pub(crate) state: RegionState,
    pub(crate) initialized: bool,
    pub(crate) proposals: VecDeque<Proposal>,
    pub(crate) new_reads: Vec<u64>,
    pub(crate) asked: BTreeMap<u64, ReadBatch>,
    /// Reads that wait until this index is applied.
    pub(crate) waiting: Vec<(u64, u64)>,
    next_ask: u64,
    /// Nodes of peers that are not in the applied membership.
    pub(crate) nodes: BTreeMap<PeerId, NodeId>,
    /// Snapshots in flight, by recipient, with the tick at which their timeout starts.
    pub(crate) sending: BTreeMap<PeerId, u64>,
    /// The state of an accepted snapshot that is not on disk yet.
    pub(crate) pending_snapshot: Option<RegionState>,
    /// The number of the Raft `Ready` that installs it.
    pub(crate) installing: Option<u64>,
    pub(crate) role: StateRole,
    pub(crate) leader: PeerId,

    /// The last index whose effect would survive a power loss.
    pub(crate) durable: u64,
    /// An applied index at which the region had its present epoch.
    pub(crate) epoch_index: u64,
    /// The tick of the last message from each node.
    pub(crate) last_seen: BTreeMap<NodeId, u64>,
    pub(crate) ballot: Ballot,
    /// The tombstone that is written with the snapshot in `pending_snapshot`.
    pub(crate) absorbing: Option<RegionState>,
}

impl std::fmt::Debug for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (state, region, raft) = (&self.state, &self.state.region, &self.raw.raft);
        let members: Vec<_> = region.peers.iter().map(|p| (p.id, p.node, p.role)).collect();
        write!(
            f,
            "region {} peer {} {}..{} {:?} {members:?}",
            region.id,
            state.peer,
            region.start.escape_ascii(),
            region.end.escape_ascii(),
            region.epoch
        )?;
        write!(
            f,
            " {:?} term {} leader {} applied {} commit {} last {}",
            raft.state,
            raft.term,
            raft.leader_id,
            state.applied,
            raft.raft_log.committed,
            raft.raft_log.last_index()
        )?;
        state
            .merging
            .iter()
            .try_for_each(|target| write!(f, " merging into {} at {:?}", target.id, target.epoch))
    }
}

impl Peer {
    pub(crate) fn new(
        config: &Config,
        state: RegionState,
        initialized: bool,
        log: &RegionLog,
    ) -> Result<Self, NodeError> {
        let region = state.region.id;
        let conf = if initialized {
            codec::conf_state(&state.region)
        } else {
            Default::default()
        };
        let store = MemLog::new(log, conf);
        let raft_config = raft::Config {
            id: state.peer,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied: if initialized { state.applied } else { 0 },
            max_size_per_msg: config.message_bytes,
            max_inflight_msgs: 256,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: config.uncommitted_bytes.max(config.message_bytes),
            max_committed_size_per_ready: config.message_bytes.max(1 << 20),
            ..raft::Config::default()
        };
        let raw = RawNode::new(&raft_config, store, &Logger::root(Discard, o!()))
            .map_err(|source| NodeError::Raft { region, source })?;
        let mut peer = Self {
            raw,

            durable: 0,
            epoch_index: state.applied,
            last_seen: BTreeMap::new(),
            ballot: Ballot::default(),
            absorbing: None,
            state,
            initialized,
            proposals: VecDeque::new(),
            new_reads: Vec::new(),
            asked: BTreeMap::new(),
            waiting: Vec::new(),
            next_ask: config.seed >> 1,
            nodes: BTreeMap::new(),
            sending: BTreeMap::new(),
            pending_snapshot: None,
            installing: None,
            role: StateRole::Follower,
            leader: 0,
        };
        peer.set_election_timeout(config);
        Ok(peer)
    }

    pub(crate) fn id(&self) -> PeerId {
        self.state.peer
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Sets the election timeout. Call it after anything that may change the term, because Raft then picks one from an
    /// RNG that cannot be seeded. Peers get timeouts two ticks apart, which also avoids split votes.
    pub(crate) fn set_election_timeout(&mut self, config: &Config) {
        let region = &self.state.region;
        let rank = region.peers.iter().position(|p| p.id == self.id()).unwrap_or(0);
        let turn =
            (region.id.wrapping_add(self.raw.raft.term + rank as u64) % region.peers.len().max(1) as u64) as usize;
        let wait = config.election_ticks + (1 + 2 * turn) % config.election_ticks;
        self.raw.raft.set_randomized_election_timeout(wait);
    }

    /// Adopts the state after an apply or a snapshot.
    pub(crate) fn advance(&mut self, state: RegionState) {
        if state.region.epoch != self.state.region.epoch {
            self.epoch_index = state.applied;
            self.ballot = Ballot::default();
        }
        self.state = state;
    }

    /// Returns whether entries or a snapshot are being applied, so that the range may be about to change.
    pub(crate) fn is_applying(&self) -> bool {
        self.raw.raft.raft_log.committed > self.state.applied || self.pending_snapshot.is_some()
    }

    pub(crate) fn envelope(&self, from: NodeId, to: NodeId, to_peer: PeerId, body: Body) -> Envelope {
        let region = &self.state.region;
        Envelope {
            from,
            to,
            region: region.id,
            from_peer: self.id(),
            to_peer,
            epoch: region.epoch,
            range: (region.start.clone(), region.end.clone()),
            body,
        }
    }

    /// One message for each of the other peers.
    pub(crate) fn broadcast(&self, from: NodeId, body: &Body) -> Vec<Envelope> {
        let others = self.state.region.peers.iter().filter(|p| p.node != from);
        others
            .map(|p| self.envelope(from, p.node, p.id, body.clone()))
            .collect()
    }

    pub(crate) fn not_leader(&self) -> Refusal {
        let leader = self.raw.raft.leader_id;
        Refusal::NotLeader {
            region: self.state.region.id,
            leader: (leader != 0).then_some(leader),
        }
    }

    /// Proposes through `f`, which must append at most one entry.
    pub(crate) fn propose(
        &mut self,
        id: u64,
        term: Option<u64>,
        f: impl FnOnce(&mut RawNode<MemLog>) -> raft::Result<()>,
    ) -> Result<(), Refusal> {
        let region = self.state.region.id;
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        if term.is_some_and(|t| t != self.raw.raft.term) {
            return Err(Refusal::TermChanged(region));
        }
        if self.proposals.len() >= MAX_PROPOSALS {
            return Err(Refusal::Busy(region));
        }
        let before = self.raw.raft.raft_log.last_index();
        // Raft drops proposals during a leadership transfer, or when too much is uncommitted.
        f(&mut self.raw).map_err(|_| Refusal::Busy(region))?;
        let index = self.raw.raft.raft_log.last_index();
        if index == before {
            return Err(Refusal::Busy(region));
        }
        self.proposals.push_back(Proposal {
            id,
            index,
            term: self.raw.raft.term,
        });
        Ok(())
    }

    pub(crate) fn read(&mut self, id: u64) -> Result<(), Refusal> {
        let region = self.state.region.id;
        let waiting =
            self.new_reads.len() + self.waiting.len() + self.asked.values().map(|a| a.ids.len()).sum::<usize>();
        if waiting >= MAX_READS {
            return Err(Refusal::Busy(region));
        }
        if self.is_leader() {
            // A new leader does not know the commit index until it commits an entry in its own term.
            if !self.raw.raft.commit_to_current_term() {
                return Err(Refusal::NotReady(region));
            }
        } else if self.raw.raft.leader_id == 0 {
            return Err(self.not_leader());
        }
        self.new_reads.push(id);
        Ok(())
    }

    /// Sends one ReadIndex request for all new reads.
    pub(crate) fn ask(&mut self, now: u64) {
        if self.new_reads.is_empty() {
            return;
        }
        self.next_ask += 1;
        let ids = std::mem::take(&mut self.new_reads);
        self.asked.insert(self.next_ask, ReadBatch { ids, since: now });
        let mut context = self.id().to_be_bytes().to_vec();
        context.extend_from_slice(&self.next_ask.to_be_bytes());
        self.raw.read_index(context);
    }

    /// Returns the request ID in a ReadIndex context, if this peer sent the request.
    pub(crate) fn asked_by(&self, context: &[u8]) -> Option<u64> {
        let (peer, ask) = (context.get(..8)?, context.get(8..16)?);
        (peer == self.id().to_be_bytes()).then(|| ask.iter().fold(0, |n, b| n << 8 | u64::from(*b)))
    }

    pub(crate) fn node_of(&self, peer: PeerId) -> Option<NodeId> {
        self.state
            .region
            .peer(peer)
            .map(|p| p.node)
            .or_else(|| self.nodes.get(&peer).copied())
    }

    /// Before an election Raft reads the unapplied entries, and panics if a snapshot has replaced them.
    pub(crate) const fn may_campaign(&self) -> bool {
        self.pending_snapshot.is_none()
    }

    pub(crate) fn step(&mut self, m: Message) {
        if m.get_msg_type() == MessageType::MsgTimeoutNow && !self.may_campaign() {
            return;
        }
        // Raft rejects messages that are misaddressed or from unknown peers. They can be ignored.
        let _ = self.raw.step(m);
    }

    /// Purges as much of the log as possible, given that the data is durable up to `durable`.
    pub(crate) fn purge(&mut self, durable: u64, now: u64, config: &Config) -> Option<LogWrite> {
        self.durable = durable;
        let most = durable.min(self.state.applied).min(self.raw.raft.raft_log.applied());
        let log = self.raw.store();
        let crowded = log.bytes > config.log_bytes || log.last() - log.purged > config.log_entries;
        let mut to = most;
        if self.is_leader() && !crowded {
            // Keep entries for slightly lagging peers, which is cheaper than sending a snapshot.
            for (id, progress) in self.raw.raft.prs().iter() {
                let last_seen = self.node_of(*id).and_then(|n| self.last_seen.get(&n));
                if last_seen.is_some_and(|at| now - at < MAX_SILENT_ELECTIONS * config.election_ticks as u64) {
                    to = to.min(progress.matched);
                }
            }
        }
        let to = to.min(most.saturating_sub(config.keep_entries));
        if to <= log.purged {
            return None;
        }
        let term = log.term_at(to)?;
        self.raw.mut_store().purge(to);
        Some(LogWrite::Purge(self.state.region.id, to, term))
    }
}
