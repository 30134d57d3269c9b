//! A running node: a Raft thread that also writes the log, and an apply thread.
//!
//! Inputs that arrive during a log sync form the next commit ([`crate::group_commit`]). The input queue is bounded:
//! when it is full, requests fail as busy and messages are dropped, which Raft tolerates. After a fatal error the
//! member records the cause and stops. It restarts from disk.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Condvar, Mutex};
use qd_kv_model::{LogEntry, Modify, NewRegion, NodeId, PeerChange, PeerId, RegionId, RegionState};
use tokio::sync::{broadcast, oneshot};

use crate::applier::{Applier, ApplyQueue};
use crate::feed::{Feed, Update};
use crate::input::{self, InputSender};
use crate::memtable::WriteCounts;
use crate::multi_raft::{
    ApplyResult, ApplyTask, Envelope, Event, Node, Outcome, Refusal, RegionView, ReplicaList, ReplicaStatus,
    SnapshotInstall,
};
use crate::threads::RaftWorker;
use crate::{Disk, DiskError, Flusher, View, Views};

/// Maximum queued inputs.
const MAX_WAITING: usize = 4096;
/// Maximum queued tasks of the apply thread. Beyond that the Raft thread blocks.
const MAX_TASKS: usize = 64;

/// Delivers messages to other nodes. Must not block.
pub trait Transport: Send + 'static {
    /// Sends a message, or drops it.
    fn send(&self, env: Envelope);

    /// Sends several messages in order, or drops them.
    fn send_all(&self, messages: Vec<Envelope>) {
        messages.into_iter().for_each(|env| self.send(env));
    }
}

pub(crate) type Reply<T> = oneshot::Sender<Result<T, Refusal>>;

/// Conditions that must still hold when a write is proposed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Fence {
    pub(crate) term: Option<u64>,
    /// The range's version. The term alone would miss keys that were split off, written and merged back.
    pub(crate) version: Option<u64>,
}

impl From<&ReplicaStatus> for Fence {
    fn from(s: &ReplicaStatus) -> Self {
        Self {
            term: Some(s.term),
            version: Some(s.region.epoch.version),
        }
    }
}

pub(crate) enum Input {
    Messages(Vec<Envelope>),
    Write(RegionId, Fence, Vec<Modify>, Reply<Outcome>),
    Merge(RegionId, Reply<Outcome>),
    Campaign(RegionId),
    Hash(RegionId, Reply<Outcome>),
    Split(RegionId, Vec<NewRegion>, Reply<Outcome>),
    Peers(RegionId, Vec<PeerChange>, Reply<Outcome>),
    Transfer(RegionId, PeerId, Reply<()>),
    Read(RegionId, Reply<u64>),
    Leads(RegionId, Reply<u64>),
    Views(oneshot::Sender<Vec<RegionView>>),
    Tail(RegionId, usize, oneshot::Sender<Vec<LogEntry>>),
    /// Starts returning unused space to the file system.
    Reclaim(Reclaim),
    /// The data files are reclaimed, and durable up to these indexes.
    Reclaimed(Vec<(RegionId, u64)>, Reclaim),
    // From the apply thread. Not counted in the queue limit, because the task limit bounds them.
    Applied(Vec<ApplyResult>),
    /// This many tasks are done, and their results were sent before.
    Finished(usize),
    Built(Box<RegionState>, Vec<u8>),
    Durable(Vec<(RegionId, u64)>),
    Failed(String),
    Stop,
}

pub(crate) enum Task {
    Apply(Vec<ApplyTask>),
    /// The Raft thread has written to the memtable.
    CheckFlush,
    Destroy(Vec<RegionState>),
    Install(Vec<SnapshotInstall>, SyncSender<()>),
    Build(Vec<RegionId>),
    Reclaim(Reclaim),
}

/// A request to return unused space, which passes through both threads.
pub(crate) struct Reclaim {
    /// Also empties the logs, which holds up writes for a moment.
    pub(crate) includes_logs: bool,
    pub(crate) done: oneshot::Sender<()>,
}

/// A member's state that other threads can access.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) waiting: AtomicUsize,
    pub(crate) failure: Mutex<Option<String>>,
    pub(crate) events: Mutex<Vec<Event>>,
    /// The index and result of each region's latest consistency check.
    pub(crate) hashes: Mutex<BTreeMap<RegionId, (u64, u64)>>,
    pub(crate) replicas: ArcSwap<ReplicaList>,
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
    /// Recent sync latencies in microseconds.
    pub(crate) recent: Mutex<VecDeque<u32>>,
}

/// A member's counters since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemberStats {
    /// Log commits, each with one sync.
    pub commits: u64,
    /// Log entries written.
    pub entries: u64,
    /// Payload bytes written to the log.
    pub bytes: u64,
    /// Total time spent in log commits, in microseconds.
    pub micros: u64,
    /// Entries that were applied.
    pub applied: u64,
}

/// A cloneable handle to a member.
#[derive(Clone)]
pub struct MemberHandle {
    node: NodeId,
    input: InputSender,
    shared: Arc<Shared>,
    readers: Views,
    feed: Feed,
}

impl std::fmt::Debug for MemberHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberHandle").field("node", &self.node).finish()
    }
}

/// A running node. Dropping it stops its threads once they finish their current work.
#[derive(Debug)]
pub struct Member {
    handle: MemberHandle,
    threads: Vec<JoinHandle<()>>,
    flusher: Flusher,
}

impl Member {
    /// Starts the threads of a node.
    pub fn start(
        id: NodeId,
        node: Node,
        disk: Disk,
        tick: Duration,
        transport: impl Transport,
    ) -> std::io::Result<Self> {
        let (input, inbox) = input::channel();
        let (tasks, todo) = sync_channel(MAX_TASKS);
        let readers = disk.readers();
        let (log, data) = disk.split();
        let flusher = data.flusher();
        let shared = Arc::new(Shared::default());
        let mut replicas = ReplicaList::default();
        node.update(&mut replicas);
        shared.replicas.store(Arc::new(replicas));
        let handle = MemberHandle {
            node: id,
            input: input.clone(),
            shared: Arc::clone(&shared),
            readers,
            feed: Feed::new(),
        };
        let feed = handle.feed.clone();
        let tasks = ApplyQueue::new(tasks, handle.readers.clone(), feed.clone());
        let applier = std::thread::Builder::new()
            .name(format!("kv-apply-{id}"))
            .spawn(move || Applier::new(data, todo, input, feed).run())?;
        let raft_worker = std::thread::Builder::new()
            .name(format!("kv-raft-{id}"))
            .spawn(move || RaftWorker::new(node, log, inbox, tasks, transport, shared).run_to_end(tick))?;
        Ok(Self {
            handle,
            threads: vec![raft_worker, applier],
            flusher,
        })
    }

    /// Stops the member and flushes its memtable, so that the next start replays nothing.
    /// Fails if the flush fails. The writes are still in the log.
    pub fn shut_down(self) -> Result<(), DiskError> {
        let flusher = self.handle.failure().is_none().then(|| self.flusher.clone());
        drop(self);
        flusher.map_or(Ok(()), |k| k.checkpoint().map(drop))
    }

    /// Returns a handle to the member.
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
    /// Returns the node ID.
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// Returns whether both handles refer to the same run of the same node.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Returns the error that stopped the member, if any.
    pub fn failure(&self) -> Option<String> {
        self.shared.failure.lock().clone()
    }

    /// Takes the events since the last call. The oldest are dropped on overflow.
    pub fn events(&self) -> Vec<Event> {
        std::mem::take(&mut *self.shared.events.lock())
    }

    /// Returns the last published status of the local replicas. Leadership may be stale, so pass the term when
    /// proposing.
    pub fn replicas(&self) -> Arc<ReplicaList> {
        self.shared.replicas.load_full()
    }

    /// Returns the last published status of one replica.
    pub fn replica(&self, region: RegionId) -> Option<ReplicaStatus> {
        self.shared.replicas.load().get(region).cloned()
    }

    /// Returns the member's counters.
    pub fn stats(&self) -> MemberStats {
        let c = &self.shared.work;
        MemberStats {
            commits: c.commits.load(Ordering::Relaxed),
            entries: c.entries.load(Ordering::Relaxed),
            bytes: c.bytes.load(Ordering::Relaxed),
            micros: c.micros.load(Ordering::Relaxed),
            applied: c.applied.load(Ordering::Relaxed),
        }
    }

    /// Returns the p99 latency of recent log syncs, or `None` if there were none.
    pub fn sync_time(&self) -> Option<Duration> {
        let mut all: Vec<u32> = self.shared.work.recent.lock().iter().copied().collect();
        all.sort_unstable();
        let at = all.len().saturating_sub(1) * 99 / 100;
        all.get(at).map(|us| Duration::from_micros((*us).into()))
    }

    /// Pauses the member like a suspended process, or resumes it.
    pub fn pause(&self, paused: bool) {
        let _turn = self.shared.pause.lock();
        self.shared.paused.store(paused, Ordering::Release);
        self.shared.resumed.notify_all();
    }

    /// Whether it is paused.
    pub fn is_paused(&self) -> bool {
        self.shared.paused.load(Ordering::Acquire)
    }

    /// Queues messages from other nodes, or drops them if the queue is full. Their entries share one log sync.
    pub fn receive(&self, messages: Vec<Envelope>) {
        if self.shared.waiting.fetch_add(messages.len(), Ordering::Relaxed) >= MAX_WAITING {
            self.shared.waiting.fetch_sub(messages.len(), Ordering::Relaxed);
            return;
        }
        let _ = self.input.send(Input::Messages(messages));
    }

    fn ask<T>(
        &self,
        region: RegionId,
        f: impl FnOnce(Reply<T>) -> Input,
    ) -> Result<oneshot::Receiver<Result<T, Refusal>>, Refusal> {
        if self.shared.waiting.fetch_add(1, Ordering::Relaxed) >= MAX_WAITING {
            self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
            return Err(Refusal::Busy(region));
        }
        let (reply, answer) = oneshot::channel();
        self.input.send(f(reply)).map_err(|_| Refusal::NoRegion(region))?;
        Ok(answer)
    }

    // A dropped reply means that the member stopped, so the outcome is unknown.
    fn call<T>(&self, region: RegionId, f: impl FnOnce(Reply<T>) -> Input) -> Result<T, Refusal> {
        self.ask(region, f)?
            .blocking_recv()
            .unwrap_or(Err(Refusal::Timeout(region)))
    }

    async fn later<T>(&self, region: RegionId, f: impl FnOnce(Reply<T>) -> Input) -> Result<T, Refusal> {
        self.ask(region, f)?.await.unwrap_or(Err(Refusal::Timeout(region)))
    }

    /// Writes, blocking until the entry is durable on a majority and applied here. With `term`, this node must still
    /// lead in that term. Fails like [`Node::propose`]. After [`Refusal::Timeout`] the outcome is unknown.
    pub fn write(&self, region: RegionId, term: Option<u64>, writes: Vec<Modify>) -> Result<Outcome, Refusal> {
        self.call(region, |r| {
            Input::Write(region, Fence { term, version: None }, writes, r)
        })
    }

    /// Returns a snapshot with all writes acknowledged before the call. Blocks the thread. Fails like [`Node::read`].
    pub fn read(&self, region: RegionId) -> Result<View, Refusal> {
        self.call(region, |r| Input::Read(region, r))?;
        self.view()
    }

    /// Returns the term if this node is the region's leader and is ready. Blocks the thread.
    /// Fails like [`Node::leads`].
    pub fn leads(&self, region: RegionId) -> Result<u64, Refusal> {
        self.call(region, |r| Input::Leads(region, r))
    }

    /// The async version of [`MemberHandle::write`].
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

    /// Returns unused space to the file system, and waits for completion.
    pub(crate) async fn reclaim(&self, includes_logs: bool) {
        let (done, wait) = oneshot::channel();
        let _ = self.input.send(Input::Reclaim(Reclaim { includes_logs, done }));
        let _ = wait.await;
    }

    /// Starts an election immediately. Pre-vote keeps this from disrupting a region that has a leader.
    pub(crate) fn campaign(&self, region: RegionId) {
        let _ = self.input.send(Input::Campaign(region));
    }

    /// Waits until all writes acknowledged before the call are applied here (ReadIndex). A later [`MemberHandle::view`]
    /// includes them. Fails like [`Node::read`].
    pub async fn confirm(&self, region: RegionId) -> Result<u64, Refusal> {
        self.later(region, |r| Input::Read(region, r)).await
    }

    /// Returns a snapshot of the local data. Blocks on a connection and on disk I/O.
    pub fn view(&self) -> Result<View, Refusal> {
        self.readers.view().map_err(|e| Refusal::Bad(e.to_string()))
    }

    /// Returns counters of the applied writes that need maintenance later.
    pub(crate) fn write_counts(&self) -> WriteCounts {
        self.readers.write_counts()
    }

    /// Subscribes to applied changes. A slow subscriber sees a gap.
    pub(crate) fn changes(&self) -> broadcast::Receiver<Update> {
        self.feed.listen()
    }

    /// Makes every replica hash its data at one entry, and returns this replica's hash. Fails like [`Node::propose`].
    pub async fn hash(&self, region: RegionId) -> Result<Outcome, Refusal> {
        self.later(region, |r| Input::Hash(region, r)).await
    }

    /// Returns the index and this replica's hash from a region's latest consistency check.
    pub fn last_hash(&self, region: RegionId) -> Option<(u64, u64)> {
        self.shared.hashes.lock().get(&region).copied()
    }

    /// Splits a region. Fails like [`Node::propose_split`].
    pub async fn split(&self, region: RegionId, new: Vec<NewRegion>) -> Result<Outcome, Refusal> {
        self.later(region, |r| Input::Split(region, new, r)).await
    }

    /// Changes a region's peers. Fails like [`Node::propose_peers`].
    pub async fn change_peers(&self, region: RegionId, changes: Vec<PeerChange>) -> Result<Outcome, Refusal> {
        self.later(region, |r| Input::Peers(region, changes, r)).await
    }

    /// Transfers leadership. Fails like [`Node::transfer_leader`].
    pub async fn transfer_leader(&self, region: RegionId, to: PeerId) -> Result<(), Refusal> {
        self.later(region, |r| Input::Transfer(region, to, r)).await
    }

    /// Returns the Raft state of the local regions, or nothing if the member has stopped.
    pub async fn region_views(&self) -> Vec<RegionView> {
        let (reply, answer) = oneshot::channel();
        let _ = self.input.send(Input::Views(reply));
        answer.await.unwrap_or_default()
    }

    /// The last `n` entries of a region's log.
    pub async fn log_tail(&self, region: RegionId, n: usize) -> Vec<LogEntry> {
        let (reply, answer) = oneshot::channel();
        let _ = self.input.send(Input::Tail(region, n, reply));
        answer.await.unwrap_or_default()
    }
}
