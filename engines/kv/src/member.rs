//! A node at work: a thread that decides and writes the log, and one that applies.
//!
//! What comes while the log is being synced waits, and is one commit the next time: that is the group commit, and there is
//! no other delay in it. Calls and messages are bounded; beyond the bound a call is refused as busy and a message is lost,
//! which Raft allows for. When a write fails, or something cannot be gone on from, the member stops, says why, and answers
//! nothing more; what is on disk is where it starts again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Condvar, Mutex};
use qd_kv_model::{LogEntry, Modify, NewRegion, NodeId, PeerChange, PeerId, RegionId, RegionState};
use qd_kv_node::{
    Applied, ApplyTask, Envelope, Event, Install, Node, Outcome, Refusal, RegionView, Standing, Standings,
};
use tokio::sync::{broadcast, oneshot};

use crate::feed::{Feed, Update};
use crate::threads::{Applier, Decider};
use crate::{Disk, DiskError, Keeper, View, Views};

/// Inputs that may wait. Beyond that the member is busy.
const MOST_WAITING: usize = 4096;
/// Tasks of the thread that applies that may wait; then the one that decides waits.
const MOST_TASKS: usize = 64;

/// Takes messages to other nodes. It must not wait.
pub trait Transport: Send + 'static {
    /// Sends a message, or loses it.
    fn send(&self, env: Envelope);
}

pub(crate) type Reply<T> = oneshot::Sender<Result<T, Refusal>>;

/// What must still hold when a write is proposed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Fence {
    pub(crate) term: Option<u64>,
    /// The version of the range. Keys that were split off, written and merged back leave the term as it was.
    pub(crate) version: Option<u64>,
}

impl From<&Standing> for Fence {
    fn from(s: &Standing) -> Self {
        Self {
            term: Some(s.term),
            version: Some(s.region.epoch.version),
        }
    }
}

pub(crate) enum Input {
    Mail(Box<Envelope>),
    Write(RegionId, Fence, Vec<Modify>, Reply<Outcome>),
    Merge(RegionId, Reply<Outcome>),
    Campaign(RegionId),
    Hash(RegionId, Reply<Outcome>),
    Split(RegionId, Vec<NewRegion>, Reply<Outcome>),
    Peers(RegionId, Vec<PeerChange>, Reply<Outcome>),
    Transfer(RegionId, PeerId, Reply<()>),
    Read(RegionId, Reply<u64>),
    Leads(RegionId, Reply<u64>),
    Look(oneshot::Sender<Vec<RegionView>>),
    Tail(RegionId, usize, oneshot::Sender<Vec<LogEntry>>),
    /// Starts returning unused space to the file system.
    Reclaim(Reclaim),
    /// The data files are reclaimed, and durable up to these indexes.
    Reclaimed(Vec<(RegionId, u64)>, Reclaim),
    // From the thread that applies; not counted, since there are never more than there are tasks.
    Applied(Vec<Applied>),
    Built(Box<RegionState>, Vec<u8>),
    Durable(Vec<(RegionId, u64)>),
    Failed(String),
    Stop,
}

pub(crate) enum Task {
    Apply(Vec<ApplyTask>),
    Destroy(Vec<RegionState>),
    Install(Vec<Install>, SyncSender<()>),
    Build(Vec<RegionId>),
    Reclaim(Reclaim),
}

/// A request to return unused space, which passes through both threads.
pub(crate) struct Reclaim {
    /// Also empties the logs, which holds up writes for a moment.
    pub(crate) includes_logs: bool,
    pub(crate) done: oneshot::Sender<()>,
}

/// What is known of a member from outside.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) waiting: AtomicUsize,
    pub(crate) failure: Mutex<Option<String>>,
    pub(crate) events: Mutex<Vec<Event>>,
    /// The newest hash of each region: at which entry, and what.
    pub(crate) hashes: Mutex<BTreeMap<RegionId, (u64, u64)>>,
    pub(crate) standings: ArcSwap<Standings>,
    pub(crate) work: Counters,
    pub(crate) paused: AtomicBool,
    pub(crate) pause: Mutex<()>,
    pub(crate) resumed: Condvar,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commits: AtomicU64,
    pub(crate) entries: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) micros: AtomicU64,
    pub(crate) applied: AtomicU64,
    /// How long the last syncs took, in microseconds.
    pub(crate) recent: Mutex<VecDeque<u32>>,
}

/// What a member has done since it was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WorkDone {
    /// Commits of the log, each with a sync of the disk.
    pub commits: u64,
    /// Entries in them.
    pub entries: u64,
    /// Bytes of content in them.
    pub bytes: u64,
    /// How long they took, in microseconds.
    pub micros: u64,
    /// Entries that were applied.
    pub applied: u64,
}

/// A way to speak to a member. Clones speak to the same.
#[derive(Clone)]
pub struct MemberHandle {
    node: NodeId,
    input: Sender<Input>,
    shared: Arc<Shared>,
    readers: Views,
    feed: Feed,
}

impl std::fmt::Debug for MemberHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberHandle").field("node", &self.node).finish()
    }
}

/// A member. Dropping it stops its threads, after what they are doing.
#[derive(Debug)]
pub struct Member {
    handle: MemberHandle,
    threads: Vec<JoinHandle<()>>,
    keeper: Keeper,
}

impl Member {
    /// Starts the threads of a node.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn start(
        id: NodeId,
        node: Node,
        disk: Disk,
        tick: Duration,
        transport: impl Transport,
    ) -> std::io::Result<Self> {
        let (input, inbox) = channel();
        let (tasks, todo) = sync_channel(MOST_TASKS);
        let readers = disk.readers();
        let (log, data) = disk.split();
        let keeper = data.keeper();
        let shared = Arc::new(Shared::default());
        let mut standings = Standings::default();
        node.update(&mut standings);
        shared.standings.store(Arc::new(standings));
        let handle = MemberHandle {
            node: id,
            input: input.clone(),
            shared: Arc::clone(&shared),
            readers,
            feed: Feed::new(),
        };
        let feed = handle.feed.clone();
        let applier = std::thread::Builder::new()
            .name(format!("kv-apply-{id}"))
            .spawn(move || Applier::new(data, todo, input, feed).run())?;
        let decider = std::thread::Builder::new()
            .name(format!("kv-raft-{id}"))
            .spawn(move || Decider::new(node, log, inbox, tasks, transport, shared).run_to_end(tick))?;
        Ok(Self {
            handle,
            threads: vec![decider, applier],
            keeper,
        })
    }

    /// Stops it and brings what it has applied into the database, so that the next start replays nothing.
    ///
    /// # Errors
    /// When that cannot be written; the log still has it.
    pub fn shut_down(self) -> Result<(), DiskError> {
        let keeper = self.handle.failure().is_none().then(|| self.keeper.clone());
        drop(self);
        keeper.map_or(Ok(()), |k| k.checkpoint().map(drop))
    }

    /// A way to speak to it.
    pub fn handle(&self) -> MemberHandle {
        self.handle.clone()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.handle.input.send(Input::Stop);
        self.handle.pause(false);
        for t in self.threads.drain(..) {
            let _ = t.join();
        }
    }
}

impl MemberHandle {
    /// The node's number.
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// Whether both speak to the same life of the same node.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Why it stopped, if it did.
    pub fn failure(&self) -> Option<String> {
        self.shared.failure.lock().clone()
    }

    /// What happened since somebody asked last; the newest, if it was too much.
    pub fn events(&self) -> Vec<Event> {
        std::mem::take(&mut *self.shared.events.lock())
    }

    /// How it stands with the regions of this node, as of its last round. What is said of leading there holds for whoever
    /// proposes with that term.
    pub fn standings(&self) -> Arc<Standings> {
        self.shared.standings.load_full()
    }

    /// How it stands with one region.
    pub fn standing(&self, region: RegionId) -> Option<Standing> {
        self.shared.standings.load().get(region).cloned()
    }

    /// What it has done.
    pub fn work_done(&self) -> WorkDone {
        let c = &self.shared.work;
        WorkDone {
            commits: c.commits.load(Ordering::Relaxed),
            entries: c.entries.load(Ordering::Relaxed),
            bytes: c.bytes.load(Ordering::Relaxed),
            micros: c.micros.load(Ordering::Relaxed),
            applied: c.applied.load(Ordering::Relaxed),
        }
    }

    /// Ninety-nine of a hundred of its last syncs took no longer; nothing when there was none.
    pub fn sync_time(&self) -> Option<Duration> {
        let mut all: Vec<u32> = self.shared.work.recent.lock().iter().copied().collect();
        all.sort_unstable();
        let at = all.len().saturating_sub(1) * 99 / 100;
        all.get(at).map(|us| Duration::from_micros((*us).into()))
    }

    /// Stops it in the middle of what it does, as a stopped process is, or lets it go on.
    pub fn pause(&self, paused: bool) {
        let _turn = self.shared.pause.lock();
        self.shared.paused.store(paused, Ordering::Release);
        self.shared.resumed.notify_all();
    }

    /// Whether it is paused.
    pub fn is_paused(&self) -> bool {
        self.shared.paused.load(Ordering::Acquire)
    }

    /// A message from another node. It is lost when too much waits.
    pub fn receive(&self, env: Envelope) {
        if self.shared.waiting.fetch_add(1, Ordering::Relaxed) >= MOST_WAITING {
            self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
            return;
        }
        let _ = self.input.send(Input::Mail(Box::new(env)));
    }

    fn ask<T>(
        &self,
        region: RegionId,
        f: impl FnOnce(Reply<T>) -> Input,
    ) -> Result<oneshot::Receiver<Result<T, Refusal>>, Refusal> {
        if self.shared.waiting.fetch_add(1, Ordering::Relaxed) >= MOST_WAITING {
            self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
            return Err(Refusal::Busy(region));
        }
        let (reply, answer) = oneshot::channel();
        self.input.send(f(reply)).map_err(|_| Refusal::NoRegion(region))?;
        Ok(answer)
    }

    // Who does not answer has stopped, and what was asked may have been done.
    fn call<T>(&self, region: RegionId, f: impl FnOnce(Reply<T>) -> Input) -> Result<T, Refusal> {
        self.ask(region, f)?
            .blocking_recv()
            .unwrap_or(Err(Refusal::Timeout(region)))
    }

    async fn later<T>(&self, region: RegionId, f: impl FnOnce(Reply<T>) -> Input) -> Result<T, Refusal> {
        self.ask(region, f)?.await.unwrap_or(Err(Refusal::Timeout(region)))
    }

    /// Writes; waits until it is durable on a majority and applied here. With a term only if the region is still led in it.
    /// Not for asynchronous code.
    ///
    /// # Errors
    /// As [`Node::propose`]; with [`Refusal::Timeout`] nobody knows.
    pub fn write(&self, region: RegionId, term: Option<u64>, writes: Vec<Modify>) -> Result<Outcome, Refusal> {
        self.call(region, |r| {
            Input::Write(region, Fence { term, version: None }, writes, r)
        })
    }

    /// The data, with everything that was acknowledged before the call. Not for asynchronous code.
    ///
    /// # Errors
    /// As [`Node::read`].
    pub fn read(&self, region: RegionId) -> Result<View, Refusal> {
        self.call(region, |r| Input::Read(region, r))?;
        self.view()
    }

    /// Whether the region is led from here and ready, and in which term. Not for asynchronous code.
    ///
    /// # Errors
    /// As [`Node::leads`].
    pub fn leads(&self, region: RegionId) -> Result<u64, Refusal> {
        self.call(region, |r| Input::Leads(region, r))
    }

    /// As [`MemberHandle::write`], without keeping the thread.
    ///
    /// # Errors
    /// As there.
    pub async fn propose(&self, region: RegionId, term: Option<u64>, writes: Vec<Modify>) -> Result<Outcome, Refusal> {
        self.propose_fenced(region, Fence { term, version: None }, writes).await
    }

    pub(crate) async fn propose_fenced(
        &self,
        region: RegionId,
        fence: Fence,
        writes: Vec<Modify>,
    ) -> Result<Outcome, Refusal> {
        self.later(region, |r| Input::Write(region, fence, writes, r)).await
    }

    /// As [`Node::propose_merge`].
    pub(crate) async fn prepare_merge(&self, source: RegionId) -> Result<Outcome, Refusal> {
        self.later(source, |r| Input::Merge(source, r)).await
    }

    /// Stands for election at once. A region that has a leader is not disturbed, because of the pre-vote.
    pub(crate) async fn reclaim(&self, includes_logs: bool) {
        let (done, wait) = oneshot::channel();
        let _ = self.input.send(Input::Reclaim(Reclaim { includes_logs, done }));
        let _ = wait.await;
    }

    pub(crate) fn campaign(&self, region: RegionId) {
        let _ = self.input.send(Input::Campaign(region));
    }

    /// Waits until the data here has everything that was acknowledged before the call; what is read then
    /// ([`MemberHandle::view`]) is the newest.
    ///
    /// # Errors
    /// As [`Node::read`].
    pub async fn confirm(&self, region: RegionId) -> Result<u64, Refusal> {
        self.later(region, |r| Input::Read(region, r)).await
    }

    /// The data as it is here now. Waits for a connection and reads the disk: not for asynchronous code.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn view(&self) -> Result<View, Refusal> {
        self.readers.view().map_err(|e| Refusal::Bad(e.to_string()))
    }

    /// What is applied here from now on. Who listens too slowly misses some, and is told.
    pub(crate) fn changes(&self) -> broadcast::Receiver<Update> {
        self.feed.listen()
    }

    /// Has every replica say the hash of what it has at one entry; answers this one's.
    ///
    /// # Errors
    /// As [`Node::propose`].
    pub async fn hash(&self, region: RegionId) -> Result<Outcome, Refusal> {
        self.later(region, |r| Input::Hash(region, r)).await
    }

    /// The last entry of a region that asked for a hash, and the hash this replica had there.
    pub fn last_hash(&self, region: RegionId) -> Option<(u64, u64)> {
        self.shared.hashes.lock().get(&region).copied()
    }

    /// Splits a region.
    ///
    /// # Errors
    /// As [`Node::propose_split`].
    pub async fn split(&self, region: RegionId, new: Vec<NewRegion>) -> Result<Outcome, Refusal> {
        self.later(region, |r| Input::Split(region, new, r)).await
    }

    /// Changes a region's peers.
    ///
    /// # Errors
    /// As [`Node::propose_peers`].
    pub async fn change_peers(&self, region: RegionId, changes: Vec<PeerChange>) -> Result<Outcome, Refusal> {
        self.later(region, |r| Input::Peers(region, changes, r)).await
    }

    /// Hands the leadership over.
    ///
    /// # Errors
    /// As [`Node::transfer_leader`].
    pub async fn transfer_leader(&self, region: RegionId, to: PeerId) -> Result<(), Refusal> {
        self.later(region, |r| Input::Transfer(region, to, r)).await
    }

    /// The regions as this node sees them; none when it has stopped.
    pub async fn look(&self) -> Vec<RegionView> {
        let (reply, answer) = oneshot::channel();
        let _ = self.input.send(Input::Look(reply));
        answer.await.unwrap_or_default()
    }

    /// The last `n` entries of a region's log.
    pub async fn log_tail(&self, region: RegionId, n: usize) -> Vec<LogEntry> {
        let (reply, answer) = oneshot::channel();
        let _ = self.input.send(Input::Tail(region, n, reply));
        answer.await.unwrap_or_default()
    }
}
