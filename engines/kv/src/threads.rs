//! A member's two threads: the Raft thread, which also writes the log, and the apply thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use qd_kv_model::{Admin, Payload, Snapshot};
use qd_kv_node::{ApplyTask, Node, Outcome, Refusal, ReplicaList};

use crate::feed::Feed;
use crate::member::{Input, Reclaim, Reply, Shared, Task, Transport};
use crate::{DataDisk, DiskError, LogDisk};

/// The number of sync latencies kept.
const SYNC_SAMPLES: usize = 256;
/// Maximum inputs per batch.
const MAX_BATCH: usize = 256;
/// The memtable is flushed at this size, or this long after its first write.
const FLUSH_BYTES: usize = 32 << 20;
const FLUSH_INTERVAL: Duration = Duration::from_secs(10);
/// At this memtable size, applying stalls until the running flush finishes.
const STALL_BYTES: usize = 4 * FLUSH_BYTES;
/// Delay before retrying while the previous flush is still running.
const FLUSH_RETRY_DELAY: Duration = Duration::from_millis(10);
/// A smaller log keeps its last entries when space is reclaimed, for followers that are a little behind.
const IDLE_LOG_BYTES: usize = 32 << 10;
/// Maximum events kept until they are collected.
const MAX_EVENTS: usize = 1024;

pub(crate) struct RaftWorker<T> {
    node: Node,
    log: LogDisk,
    inbox: Receiver<Input>,
    tasks: SyncSender<Task>,
    transport: T,
    shared: Arc<Shared>,
    next: u64,
    writes: BTreeMap<u64, Reply<Outcome>>,
    reads: BTreeMap<u64, Reply<u64>>,
    /// The last published status.
    replicas: ReplicaList,
}

impl<T: Transport> RaftWorker<T> {
    pub(crate) fn new(
        node: Node,
        log: LogDisk,
        inbox: Receiver<Input>,
        tasks: SyncSender<Task>,
        transport: T,
        shared: Arc<Shared>,
    ) -> Self {
        Self {
            node,
            log,
            inbox,
            tasks,
            transport,
            shared,
            next: 0,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            replicas: ReplicaList::default(),
        }
    }

    /// Runs until it is stopped or fails.
    pub(crate) fn run_to_end(mut self, tick: Duration) {
        // Raft's internal assertions panic.
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.run(tick)));
        let ended = ended.unwrap_or_else(|p| {
            Err(p
                .downcast_ref::<String>()
                .map_or("Raft panicked on an inconsistent state", |s| s)
                .to_owned())
        });
        if let Err(why) = ended {
            // If the apply thread failed first, its error is the cause.
            let cause = self.inbox.try_iter().find_map(|i| match i {
                Input::Failed(why) => Some(why),
                _ => None,
            });
            let why = cause.unwrap_or(why);
            self.shared.replicas.store(Arc::default());
            *self.shared.failure.lock() = Some(why);
        }
    }

    fn run(&mut self, tick: Duration) -> Result<(), String> {
        let mut due = Instant::now() + tick;
        self.work()?;
        loop {
            if self.shared.paused.load(Ordering::Acquire) {
                let mut turn = self.shared.pause.lock();
                while self.shared.paused.load(Ordering::Acquire) {
                    self.shared.resumed.wait(&mut turn);
                }
            }
            let mut left = MAX_BATCH;
            match self.inbox.recv_timeout(due.saturating_duration_since(Instant::now())) {
                Ok(i) => {
                    if !self.take(i)? {
                        return Ok(());
                    }
                }
                Err(RecvTimeoutError::Timeout) => left = 0,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            while left > 0 {
                left -= 1;
                match self.inbox.try_recv() {
                    Ok(i) => {
                        if !self.take(i)? {
                            return Ok(());
                        }
                    }
                    Err(TryRecvError::Empty | TryRecvError::Disconnected) => break,
                }
            }
            let now = Instant::now();
            if now >= due {
                self.node.tick();
                self.log.compact().map_err(|e| e.to_string())?;
                // Skip ticks missed while suspended, since no message could be received during them.
                due = (due + tick).max(now);
            }
            self.work()?;
        }
    }

    fn proposed(&mut self, reply: Reply<Outcome>, f: impl FnOnce(&mut Node, u64) -> Result<(), Refusal>) {
        self.next += 1;
        match f(&mut self.node, self.next) {
            Ok(()) => {
                self.writes.insert(self.next, reply);
            }
            Err(e) => {
                let _ = reply.send(Err(e));
            }
        }
    }

    /// Handles one input. Returns false on `Stop`.
    fn take(&mut self, i: Input) -> Result<bool, String> {
        let counted = matches!(
            i,
            Input::Message(_)
                | Input::Write(..)
                | Input::Hash(..)
                | Input::Merge(..)
                | Input::Split(..)
                | Input::Peers(..)
                | Input::Transfer(..)
                | Input::Read(..)
                | Input::Leads(..)
        );
        if counted {
            self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
        }
        match i {
            Input::Message(env) => self.node.receive(*env),
            Input::Write(region, fence, all, reply) => self.proposed(reply, |n, id| match n.region(region) {
                Some(now) if fence.version.is_some_and(|v| v != now.epoch.version) => {
                    Err(Refusal::StaleEpoch(Box::new(now.clone())))
                }
                _ => n.propose(region, id, fence.term, Payload::Write(all)),
            }),
            Input::Merge(source, reply) => self.proposed(reply, |n, id| n.propose_merge(source, id)),
            Input::Campaign(region) => {
                let _ = self.node.campaign(region);
            }
            Input::Hash(region, reply) => {
                self.proposed(reply, |n, id| n.propose(region, id, None, Payload::Admin(Admin::Hash)));
            }
            Input::Split(region, new, reply) => self.proposed(reply, |n, id| n.propose_split(region, id, new)),
            Input::Peers(region, changes, reply) => self.proposed(reply, |n, id| n.propose_peers(region, id, changes)),
            Input::Transfer(region, to, reply) => {
                let _ = reply.send(self.node.transfer_leader(region, to));
            }
            Input::Read(region, reply) => {
                self.next += 1;
                match self.node.read(region, self.next) {
                    Ok(()) => {
                        self.reads.insert(self.next, reply);
                    }
                    Err(e) => {
                        let _ = reply.send(Err(e));
                    }
                }
            }
            Input::Leads(region, reply) => {
                let _ = reply.send(self.node.leads(region));
            }
            Input::Views(reply) => {
                let _ = reply.send(self.node.view());
            }
            Input::Tail(region, n, reply) => {
                let _ = reply.send(self.node.log_tail(region, n));
            }
            Input::Applied(all) => {
                for done in all {
                    for (_, _, outcome) in &done.outcomes {
                        if let Outcome::Hash(index, hash) = outcome {
                            let mut hashes = self.shared.hashes.lock();
                            hashes.insert(done.state.region.id, (*index, *hash));
                        }
                    }
                    self.shared
                        .work
                        .applied
                        .fetch_add(done.outcomes.len() as u64, Ordering::Relaxed);
                    self.node.applied(done).map_err(|e| e.to_string())?;
                }
            }
            Input::Built(state, data) => self.node.snapshot_built(&state, &data),
            Input::Durable(all) => self.node.checkpointed(&all),
            Input::Reclaim(request) => self.task(Task::Reclaim(request))?,
            Input::Reclaimed(durable, request) => {
                if request.includes_logs {
                    self.node.release_logs(&durable, IDLE_LOG_BYTES);
                    self.work()?;
                    self.log.reclaim().map_err(|e| e.to_string())?;
                } else {
                    self.node.checkpointed(&durable);
                }
                let _ = request.done.send(());
            }
            Input::Failed(why) => return Err(why),
            Input::Stop => return Ok(false),
        }
        Ok(true)
    }

    fn task(&self, t: Task) -> Result<(), String> {
        self.tasks
            .send(t)
            .map_err(|_| "the apply thread has stopped".to_owned())
    }

    fn work(&mut self) -> Result<(), String> {
        loop {
            let work = self.node.work().map_err(|e| e.to_string())?;
            if self.node.update(&mut self.replicas) {
                self.shared.replicas.store(Arc::new(self.replicas.clone()));
            }
            if work.is_empty() {
                return Ok(());
            }
            for env in work.send {
                self.transport.send(env);
            }
            if !work.apply.is_empty() {
                self.task(Task::Apply(work.apply))?;
            }
            // These results come from earlier syncs and need not wait for the next one.
            for (id, o) in work.outcomes {
                if let Some(reply) = self.writes.remove(&id) {
                    let _ = reply.send(o);
                }
            }
            for (id, r) in work.reads {
                if let Some(reply) = self.reads.remove(&id) {
                    let _ = reply.send(r);
                }
            }
            // Destroy first, because a snapshot may need the freed range.
            if !work.destroy.is_empty() {
                self.task(Task::Destroy(work.destroy))?;
            }
            if !work.installs.is_empty() {
                let (done, wait) = sync_channel(1);
                self.task(Task::Install(work.installs, done))?;
                wait.recv().map_err(|_| "cannot install a snapshot".to_owned())?;
            }
            if let Some(seq) = work.seq {
                if !work.writes.is_empty() {
                    let begun = Instant::now();
                    let written = self.log.commit(&work.writes).map_err(|e| e.to_string())?;
                    let c = &self.shared.work;
                    c.commits.fetch_add(1, Ordering::Relaxed);
                    c.entries.fetch_add(written.entries, Ordering::Relaxed);
                    c.bytes.fetch_add(written.bytes, Ordering::Relaxed);
                    let took = begun.elapsed().as_micros() as u64;
                    c.micros.fetch_add(took, Ordering::Relaxed);
                    let mut recent = c.recent.lock();
                    if recent.len() >= SYNC_SAMPLES {
                        recent.pop_front();
                    }
                    recent.push_back(u32::try_from(took).unwrap_or(u32::MAX));
                }
                self.node.persisted(seq).map_err(|e| e.to_string())?;
            }
            if !work.snapshots.is_empty() {
                self.task(Task::Build(work.snapshots))?;
            }
            if !work.events.is_empty() {
                let mut events = self.shared.events.lock();
                events.extend(work.events);
                let over = events.len().saturating_sub(MAX_EVENTS);
                events.drain(..over);
            }
        }
    }
}

pub(crate) struct Applier {
    data: DataDisk,
    todo: Receiver<Task>,
    out: Sender<Input>,
    feed: Feed,
    flush_thread: Option<JoinHandle<()>>,
    /// The deadline for the next flush.
    due: Option<Instant>,
}

impl Drop for Applier {
    fn drop(&mut self) {
        // Wait for the flush, so that dropping the member releases the directory.
        if let Some(t) = self.flush_thread.take() {
            let _ = t.join();
        }
    }
}

impl Applier {
    pub(crate) fn new(data: DataDisk, todo: Receiver<Task>, out: Sender<Input>, feed: Feed) -> Self {
        Self {
            data,
            todo,
            out,
            feed,
            flush_thread: None,
            due: None,
        }
    }

    pub(crate) fn run(mut self) {
        if let Err(e) = self.work() {
            let _ = self.out.send(Input::Failed(e.to_string()));
        }
    }

    fn work(&mut self) -> Result<(), DiskError> {
        loop {
            let wait = self.due.map_or(Duration::from_secs(3600), |d| {
                d.saturating_duration_since(Instant::now())
            });
            match self.todo.recv_timeout(wait) {
                Ok(Task::Apply(mut all)) => {
                    // Batch any queued apply tasks with this one.
                    let mut next = None;
                    while all.len() < MAX_BATCH {
                        match self.todo.try_recv() {
                            Ok(Task::Apply(more)) => all.extend(more),
                            Ok(other) => {
                                next = Some(other);
                                break;
                            }
                            Err(_) => break,
                        }
                    }
                    self.apply(&all)?;
                    if let Some(t) = next {
                        self.other(t)?;
                    }
                }
                Ok(t) => self.other(t)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            let waiting = self.data.waiting();
            if waiting > 0 {
                self.due.get_or_insert_with(|| Instant::now() + FLUSH_INTERVAL);
            }
            if waiting >= FLUSH_BYTES || self.due.is_some_and(|d| d <= Instant::now()) {
                self.due = (!self.flush(waiting >= STALL_BYTES, None)).then(|| Instant::now() + FLUSH_RETRY_DELAY);
            }
        }
    }

    /// Starts a flush on its own thread. Returns false if the previous one is still running.
    fn flush(&mut self, wait: bool, reclaim: Option<Reclaim>) -> bool {
        if self.flush_thread.as_ref().is_some_and(|t| !wait && !t.is_finished()) {
            return false;
        }
        if let Some(t) = self.flush_thread.take() {
            let _ = t.join();
        }
        let (flusher, out) = (self.data.flusher(), self.out.clone());
        let work = move || {
            let done = flusher.checkpoint().and_then(|durable| match reclaim {
                Some(request) => flusher.reclaim().map(|()| Input::Reclaimed(durable, request)),
                None => Ok(Input::Durable(durable)),
            });
            let _ = out.send(done.unwrap_or_else(|e| Input::Failed(e.to_string())));
        };
        match std::thread::Builder::new().name("kv-flush".to_owned()).spawn(work) {
            Ok(t) => self.flush_thread = Some(t),
            // Probably too many threads. The caller retries.
            Err(_) => return false,
        }
        true
    }

    fn apply(&mut self, all: &[ApplyTask]) -> Result<(), DiskError> {
        let done = self.data.apply(all)?;
        // A merge waits until the epochs of its regions are durable.
        let mut outcomes = done.iter().flat_map(|d| &d.outcomes);
        if outcomes.any(|(.., o)| matches!(o, Outcome::Merge(_) | Outcome::Split(_) | Outcome::Peers(_))) {
            self.due = Some(Instant::now());
        }
        // Notify watchers before the write is acknowledged.
        let readers = self.data.readers();
        self.feed.applied(all, &done, move || {
            Some(Box::new(readers.view().ok()?) as Box<dyn Snapshot>)
        });
        let _ = self.out.send(Input::Applied(done));
        Ok(())
    }

    fn other(&mut self, t: Task) -> Result<(), DiskError> {
        match t {
            Task::Apply(all) => self.apply(&all)?,
            Task::Reclaim(request) => {
                self.flush(true, Some(request));
            }
            Task::Destroy(all) => self.data.destroy(&all)?,
            Task::Install(all, done) => {
                self.data.install(&all)?;
                self.feed.gap();
                let _ = done.send(());
            }
            Task::Build(regions) => {
                for r in regions {
                    if let Some((state, data)) = self.data.snapshot(r)? {
                        let _ = self.out.send(Input::Built(Box::new(state), data));
                    }
                }
            }
        }
        Ok(())
    }
}
