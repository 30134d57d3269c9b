//! A member's Raft thread, which also writes the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use qd_kv_model::{Admin, Payload};

use crate::LogDisk;
use crate::applier::ApplyQueue;
use crate::group_commit::GroupCommit;
use crate::input::InputReceiver;
use crate::member::{Input, Reply, Shared, Task, Transport};
use crate::multi_raft::{ApplyResult, Node, Outcome, Refusal, ReplicaList};
use crate::outbox::Outbox;

/// The number of sync latencies kept.
const SYNC_SAMPLES: usize = 256;
/// Maximum inputs per batch.
const MAX_BATCH: usize = 256;
/// A smaller log keeps its last entries when space is reclaimed, for followers that are a little behind.
const IDLE_LOG_BYTES: usize = 32 << 10;
/// Maximum events kept until they are collected.
const MAX_EVENTS: usize = 1024;

pub(crate) struct RaftWorker<T> {
    node: Node,
    log: LogDisk,
    group: GroupCommit,
    inbox: InputReceiver,
    tasks: ApplyQueue,
    transport: T,
    outbox: Outbox,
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
        inbox: InputReceiver,
        tasks: ApplyQueue,
        transport: T,
        shared: Arc<Shared>,
    ) -> Self {
        Self {
            node,
            log,
            group: GroupCommit::default(),
            inbox,
            tasks,
            transport,
            outbox: Outbox::default(),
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
            let cause = std::iter::from_fn(|| self.inbox.try_recv().ok()).find_map(|i| match i {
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
        let mut is_idle = false;
        self.work()?;
        loop {
            if self.shared.paused.load(Ordering::Acquire) {
                let mut turn = self.shared.pause.lock();
                while self.shared.paused.load(Ordering::Acquire) {
                    self.shared.resumed.wait(&mut turn);
                }
            }
            // After a sync, inputs are read first, so that its acknowledgements and the next appends go out together.
            let mut next = if is_idle { self.wait(due) } else { self.inbox.try_recv() };
            for taken in 1.. {
                match next {
                    Ok(input) => {
                        if !self.take(input)? {
                            return Ok(());
                        }
                    }
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return Ok(()),
                }
                if taken == MAX_BATCH {
                    break;
                }
                next = self.inbox.try_recv();
            }
            let now = Instant::now();
            let is_tick = now >= due;
            if is_tick {
                self.node.tick();
                self.log.compact().map_err(|e| e.to_string())?;
                // Skip ticks missed while suspended, since no message could be received during them.
                due = (due + tick).max(now);
            }
            is_idle = !self.step()?;
            if is_tick {
                self.tasks.tick()?;
            }
        }
    }

    /// Waits for an input until the next tick, or until held messages or writes are due.
    fn wait(&self, tick: Instant) -> Result<Input, TryRecvError> {
        let now = Instant::now();
        let delayed = self.group.delayed_until(now);
        let commit = delayed.or_else(|| self.group.has_work().then_some(now));
        let deadline = commit
            .into_iter()
            .chain(self.outbox.deadline())
            .fold(tick, Instant::min);
        self.inbox.wait(deadline, delayed.is_some())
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
            Input::Write(..)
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
            Input::Messages(all) => {
                self.shared.waiting.fetch_sub(all.len(), Ordering::Relaxed);
                all.into_iter().for_each(|env| self.node.receive(env));
            }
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
            Input::Applied(all) => self.on_applied(all)?,
            Input::Finished(tasks) => self.tasks.mark_finished(tasks),
            Input::Built(state, data) => self.node.snapshot_built(&state, &data),
            Input::Durable(all) => self.node.checkpointed(&all),
            Input::Reclaim(request) => self.tasks.send(Task::Reclaim(request))?,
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

    fn on_applied(&mut self, all: Vec<ApplyResult>) -> Result<(), String> {
        for done in all {
            for (_, _, outcome) in &done.outcomes {
                // Followers need a split or a membership change promptly, and a new leader's first entry too.
                if *outcome != Outcome::Written {
                    self.outbox.expedite();
                }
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
        Ok(())
    }

    /// Performs all of the node's pending work.
    fn work(&mut self) -> Result<(), String> {
        loop {
            self.group.expedite();
            if !self.step()? {
                return Ok(());
            }
        }
    }

    /// Performs one batch of work, with at most one log sync. Returns false if there was none.
    fn step(&mut self) -> Result<bool, String> {
        let mut work = self.node.work().map_err(|e| e.to_string())?;
        let has_work = !work.is_empty();
        if !work.writes.is_empty() {
            self.log.begin_commit();
        }
        self.group.add(&mut work);
        if !work.apply.is_empty() {
            let done = self.tasks.apply(std::mem::take(&mut work.apply))?;
            self.on_applied(done)?;
            self.node.add_responses(&mut work);
        }
        if self.node.update(&mut self.replicas) {
            self.shared.replicas.store(Arc::new(self.replicas.clone()));
        }
        self.transport.send_all(self.outbox.filter(work.send, Instant::now()));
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
            self.tasks.send(Task::Destroy(work.destroy))?;
        }
        if !work.installs.is_empty() {
            let (done, wait) = sync_channel(1);
            self.tasks.send(Task::Install(work.installs, done))?;
            wait.recv().map_err(|_| "cannot install a snapshot".to_owned())?;
        }
        let due = self.group.take_due(Instant::now());
        if let Some((seq, writes)) = &due {
            if !writes.is_empty() {
                let begun = Instant::now();
                let written = self.log.commit(writes).map_err(|e| e.to_string())?;
                let c = &self.shared.work;
                c.commits.fetch_add(1, Ordering::Relaxed);
                c.entries.fetch_add(written.entries, Ordering::Relaxed);
                c.bytes.fetch_add(written.bytes, Ordering::Relaxed);
                let latency = begun.elapsed();
                self.group.committed(written.entries, latency, begun + latency);
                let took = latency.as_micros() as u64;
                c.micros.fetch_add(took, Ordering::Relaxed);
                let mut recent = c.recent.lock();
                if recent.len() >= SYNC_SAMPLES {
                    recent.pop_front();
                }
                recent.push_back(u32::try_from(took).unwrap_or(u32::MAX));
            }
            self.node.persisted(*seq).map_err(|e| e.to_string())?;
        }
        if !work.snapshots.is_empty() {
            self.tasks.send(Task::Build(work.snapshots))?;
        }
        if !work.events.is_empty() {
            let mut events = self.shared.events.lock();
            events.extend(work.events);
            let over = events.len().saturating_sub(MAX_EVENTS);
            events.drain(..over);
        }
        Ok(has_work || due.is_some())
    }
}
