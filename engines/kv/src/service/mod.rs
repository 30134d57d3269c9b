//! A node's client-facing reads and writes, each within one region.
//!
//! A read confirms leadership with a quorum first, and checks the region in the same snapshot that it reads. A
//! read-modify-write holds its keys' latches from the read until the write is applied, and is proposed only in the term
//! of the read. It completes even if the client disconnects, because releasing the latches early would let the next
//! request read stale data.

mod hot;
mod maintenance;
mod raw;
mod replica;
mod uncancellable;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use qd_kv_model::{Cf, Direction, Epoch, Modify, Region, RegionId, Space, Ts, encode_bytes, is_txn_key};
use tokio::sync::{Notify, Semaphore};

use crate::concurrency::{KeyLatches, ReadTracker};
use crate::multi_raft::{Outcome, Refusal, ReplicaStatus};
use crate::txn::{
    Cycle, KeyLock, Reader, Reply, Scan, ScanItem, Step, TxnError, WaitGraph, WriteKind, scan, scan_locks,
};
use crate::{MemberHandle, Placement, Version, View};

pub use raw::{RawPair, SwapResult};
pub use replica::ReadMode;

/// Maximum concurrent disk reads per node, each on its own connection.
pub(crate) const READERS: usize = 4;
/// Maximum interval between checks while waiting for a pessimistic lock.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of lock waits.
const MAX_WAITS: usize = 10_000;
/// Maximum size of a write in bytes.
const MAX_WRITE_BYTES: usize = 8 << 20;
/// Locks resolved per batch.
const RESOLVE_BATCH: usize = 256;

/// The region that a request addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegionRef {
    /// The region.
    pub region: RegionId,
    /// The epoch that the client expects, or `None` to accept any.
    pub epoch: Option<Epoch>,
}

/// An error from a read or write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// The node or region cannot serve the request now.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A transaction error, such as a lock or a conflict.
    #[error(transparent)]
    Txn(Box<TxnError>),
    /// Waiting for the lock would cause a deadlock.
    #[error("deadlock detected")]
    Deadlock(Box<KeyLock>, Cycle),
    /// The request is invalid, or failed internally.
    #[error("{0}")]
    Bad(String),
}

impl From<TxnError> for ServiceError {
    fn from(e: TxnError) -> Self {
        Self::Txn(Box::new(e))
    }
}

/// Request counters for a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traffic {
    /// The number of reads.
    pub reads: u64,
    /// The number of writes.
    pub writes: u64,
    /// Bytes written.
    pub bytes: u64,
}

/// A node's request handler. Clones share the state.
#[derive(Debug, Clone)]
pub struct Service(Arc<Inner>, Access);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Reads need the leadership, and confirm it.
    Leader,
    /// This replica has caught up far enough for one particular read.
    Replica,
}

#[derive(Debug)]
struct Inner {
    member: MemberHandle,
    placement: Placement,
    latches: KeyLatches,
    tracker: ReadTracker,
    reads: Semaphore,
    /// Signalled when a lock is released.
    unlocked: Notify,
    waiting: AtomicU64,
    graph: Arc<Mutex<WaitGraph>>,
    traffic: Mutex<HashMap<RegionId, Traffic>>,
    /// The range version and time of each region's last write through this node.
    last_writes: Mutex<HashMap<RegionId, (u64, std::time::Instant)>>,
    /// For each region: the version of its range, and the timestamp up to which this replica has every commit.
    safe_ts: Mutex<HashMap<RegionId, (u64, Ts)>>,
    hot: Mutex<hot::HotKeys>,
    scans: Mutex<HashMap<RegionId, maintenance::ScanHistory>>,
}

impl Service {
    pub(crate) fn new(member: MemberHandle, placement: Placement, graph: Arc<Mutex<WaitGraph>>) -> Self {
        Self(
            Arc::new(Inner {
                member,
                placement,
                latches: KeyLatches::new(),
                tracker: ReadTracker::default(),
                reads: Semaphore::new(READERS),
                unlocked: Notify::new(),
                waiting: AtomicU64::new(0),
                graph,
                traffic: Mutex::default(),
                last_writes: Mutex::default(),
                safe_ts: Mutex::default(),
                hot: Mutex::default(),
                scans: Mutex::default(),
            }),
            Access::Leader,
        )
    }

    /// Creates the wait-for graph that all services of a process share.
    pub(crate) fn graph() -> Arc<Mutex<WaitGraph>> {
        Arc::new(Mutex::new(WaitGraph::new(MAX_WAITS)))
    }

    /// Returns the member that this service runs on.
    pub fn member(&self) -> &MemberHandle {
        &self.0.member
    }

    /// Returns the number of transactions waiting for a lock.
    pub fn waiting(&self) -> u64 {
        self.0.waiting.load(Ordering::Relaxed)
    }

    /// Returns a region's counters since this node started.
    pub fn traffic(&self, region: RegionId) -> Traffic {
        self.0.traffic.lock().get(&region).copied().unwrap_or_default()
    }

    /// Returns when this node last wrote to a region, if its range has not changed since.
    pub(crate) fn last_write(&self, region: &qd_kv_model::Region) -> Option<std::time::Instant> {
        let (version, at) = *self.0.last_writes.lock().get(&region.id)?;
        (version == region.epoch.version).then_some(at)
    }

    fn count(&self, region: RegionId, add: impl FnOnce(&mut Traffic)) {
        add(self.0.traffic.lock().entry(region).or_default());
    }

    /// Returns the replica's status after checking the epoch and that it contains the keys.
    fn locate<'k>(&self, at: RegionRef, keys: impl IntoIterator<Item = &'k Vec<u8>>) -> Result<ReplicaStatus, Refusal> {
        let s = self.0.member.replica(at.region).ok_or(Refusal::NoRegion(at.region))?;
        let same = at.epoch.is_none_or(|e| e.version == s.region.epoch.version);
        if !same || keys.into_iter().any(|k| !s.region.contains(k)) {
            return Err(Refusal::StaleEpoch(Box::new((*s.region).clone())));
        }
        Ok(s)
    }

    /// Like `locate`, and checks that this node is the leader.
    fn lead<'k>(&self, at: RegionRef, keys: impl IntoIterator<Item = &'k Vec<u8>>) -> Result<ReplicaStatus, Refusal> {
        let s = self.locate(at, keys)?;
        if s.leads {
            return Ok(s);
        }
        Err(if s.leader == s.peer {
            Refusal::NotReady(at.region)
        } else {
            Refusal::NotLeader {
                region: at.region,
                leader: (s.leader != 0).then_some(s.leader),
            }
        })
    }

    /// Runs `f` on a snapshot in a blocking thread. Rechecks the region in that snapshot, because a scan after a
    /// concurrent split would return only part of its range.
    async fn with_view<T: Send + 'static>(
        &self,
        at: RegionRef,
        keys: Vec<Vec<u8>>,
        f: impl FnOnce(&View, &Region) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let region = at.region;
        self.count(region, |t| t.reads += 1);
        if let Some(key) = keys.first() {
            self.0.hot.lock().touch(key);
        }
        let _permit = self.0.reads.acquire().await;
        let member = self.0.member.clone();
        let work = move || {
            let view = member.view()?;
            let state = view
                .region(region)
                .map_err(|e| ServiceError::Bad(e.to_string()))?
                .filter(|s| !s.gone)
                .ok_or(Refusal::NoRegion(region))?;
            let same = at.epoch.is_none_or(|e| e.version == state.region.epoch.version);
            if !same || keys.iter().any(|k| !state.region.contains(k)) {
                return Err(Refusal::StaleEpoch(Box::new(state.region)).into());
            }
            // The merge target may already own these keys on another node.
            if state.merging.is_some() {
                return Err(Refusal::Busy(region).into());
            }
            f(&view, &state.region)
        };
        tokio::task::spawn_blocking(work)
            .await
            .unwrap_or_else(|e| Err(ServiceError::Bad(format!("read task failed: {e}"))))
    }

    async fn write(
        &self,
        region: RegionId,
        led: Option<&ReplicaStatus>,
        writes: Vec<Modify>,
    ) -> Result<(), ServiceError> {
        let size: usize = writes.iter().map(Modify::size).sum();
        if size > MAX_WRITE_BYTES {
            return Err(ServiceError::Bad(format!(
                "a write of {size} bytes is too large; the limit is {MAX_WRITE_BYTES}"
            )));
        }
        // Conditional writes were already counted when they read their keys.
        if let (None, Some(first)) = (led, writes.first()) {
            self.0.hot.lock().touch(first.key());
        }
        let unlocks = writes.iter().any(|m| matches!(m, Modify::Delete(Cf::Lock, _)));
        match self
            .0
            .member
            .propose_fenced(region, led.map(Into::into).unwrap_or_default(), writes)
            .await?
        {
            Outcome::Written => {}
            Outcome::StaleEpoch(now) => return Err(Refusal::StaleEpoch(now).into()),
            Outcome::Refused(_) => {
                // The region split between the read and the write.
                let now = self.0.member.replica(region).ok_or(Refusal::NoRegion(region))?;
                return Err(Refusal::StaleEpoch(Box::new((*now.region).clone())).into());
            }
            other => return Err(ServiceError::Bad(format!("unexpected outcome of a write: {other:?}"))),
        }
        self.count(region, |t| {
            t.writes += 1;
            t.bytes += size as u64;
        });
        if let Some(replica) = self.0.member.replica(region) {
            let last_write = (replica.region.epoch.version, std::time::Instant::now());
            self.0.last_writes.lock().insert(region, last_write);
        }
        if unlocks && self.waiting() > 0 {
            self.0.unlocked.notify_waiters();
        }
        Ok(())
    }

    /// Runs `work` to completion even if the caller is cancelled.
    async fn finish<T: Send + 'static>(
        work: impl Future<Output = Result<T, ServiceError>> + Send + 'static,
    ) -> Result<T, ServiceError> {
        tokio::spawn(work)
            .await
            .unwrap_or_else(|e| Err(ServiceError::Bad(format!("request task failed: {e}"))))
    }

    /// Confirms with a quorum that this node still leads the region in `term`.
    async fn confirm_leader(&self, region: RegionId, term: u64) -> Result<(), ServiceError> {
        self.0.member.confirm(region).await?;
        match self.0.member.replica(region) {
            Some(s) if s.leads && s.term == term => Ok(()),
            _ => Err(Refusal::TermChanged(region).into()),
        }
    }

    /// Prepares a read at `ts`: waits for in-flight commits that could precede it, and confirms leadership.
    async fn read_at(&self, at: RegionRef, ts: Ts, start: &[u8], end: &[u8]) -> Result<(), ServiceError> {
        if self.1 == Access::Replica {
            return Ok(());
        }
        let term = self.lead(at, &[])?.term;
        self.0.tracker.reads(ts);
        self.0.tracker.wait(start, end).await;
        self.confirm_leader(at.region, term).await
    }

    /// Reads keys at `ts`, ignoring the locks of the transactions in `known`. Each key has its own result.
    /// Fails on a region error, or if the data cannot be read.
    #[allow(clippy::type_complexity, reason = "an answer for each key")]
    pub async fn get(
        &self,
        at: RegionRef,
        keys: Vec<Vec<u8>>,
        ts: Ts,
        known: Vec<Ts>,
    ) -> Result<Vec<(Vec<u8>, Result<Option<Vec<u8>>, TxnError>)>, ServiceError> {
        let stored: Vec<Vec<u8>> = keys.iter().map(|k| encode_bytes(k)).collect();
        self.locate(at, &stored)?;
        for k in &stored {
            let mut end = k.clone();
            end.push(0);
            self.0.tracker.reads(ts);
            self.0.tracker.wait(k, &end).await;
        }
        let first = stored.first().cloned().unwrap_or_default();
        self.read_at(at, ts, &first, &first).await?;
        self.with_view(at, stored, move |view, _| {
            let reader = Reader::new(view);
            let mut out = Vec::with_capacity(keys.len());
            for key in keys {
                let value = reader.get(&key, ts, &known);
                if let Err(e) = &value
                    && e.is_broken()
                {
                    return Err(e.clone().into());
                }
                out.push((key, value));
            }
            Ok(out)
        })
        .await
    }

    /// Scans the region's part of a range at `ts`. Fails like [`Service::get`].
    pub async fn scan(
        &self,
        at: RegionRef,
        range: (Vec<u8>, Vec<u8>),
        ts: Ts,
        limit: usize,
        direction: Direction,
        known: Vec<Ts>,
    ) -> Result<Vec<ScanItem>, ServiceError> {
        self.locate(at, &[])?;
        let (start, end) = (Space::Txn.stored(&range.0), Space::Txn.stored_end(&range.1));
        self.read_at(at, ts, &start, &end).await?;
        self.with_view(at, Vec::new(), move |view, region| {
            let Some((start, end)) = shown(&start, &end, region)? else {
                return Ok(Vec::new());
            };
            let s = Scan {
                start: &start,
                end: &end,
                ts,
                limit,
                direction,
                known: &known,
            };
            Ok(scan(&Reader::new(view), &s)?)
        })
        .await
    }

    /// Returns a key's versions up to `ts`, newest first. With `data`, only puts and deletions.
    /// Fails like [`Service::get`].
    pub async fn versions(
        &self,
        at: RegionRef,
        key: Vec<u8>,
        ts: Ts,
        limit: usize,
        data: bool,
    ) -> Result<Vec<Version>, ServiceError> {
        let stored = encode_bytes(&key);
        self.read_at(at, ts, &stored, &[&stored[..], &[0]].concat()).await?;
        self.with_view(at, vec![stored], move |view, _| {
            let reader = Reader::new(view);
            let (mut out, mut from) = (Vec::new(), ts);
            while out.len() < limit {
                let found = if data {
                    reader.newest_data(&key, from)?
                } else {
                    reader.newest(&key, from)?
                };
                let Some((commit, w)) = found else { break };
                let value = match w.kind {
                    WriteKind::Put => reader.committed(&key, commit)?,
                    _ => None,
                };
                out.push(Version {
                    commit,
                    start: w.start_ts,
                    kind: w.kind,
                    value,
                });
                if commit.is_zero() {
                    break;
                }
                from = commit.prev();
            }
            Ok(out)
        })
        .await
    }

    /// Lists the locks in the local replica without confirming that it is current. For display only.
    pub async fn locks_here(&self, at: RegionRef, limit: usize) -> Result<Vec<KeyLock>, ServiceError> {
        self.with_view(at, Vec::new(), move |view, region| {
            let Some((start, end)) = shown(&Space::Txn.stored(b""), &Space::Txn.stored_end(b""), region)? else {
                return Ok(Vec::new());
            };
            Ok(scan_locks(&Reader::new(view), &start, &end, Ts::MAX, None, limit)?)
        })
        .await
    }

    /// Lists the locks with a start timestamp up to `max` in the region's part of a range. Fails like [`Service::get`].
    pub async fn locks(
        &self,
        at: RegionRef,
        range: (Vec<u8>, Vec<u8>),
        max: Ts,
        limit: usize,
    ) -> Result<Vec<KeyLock>, ServiceError> {
        self.locate(at, &[])?;
        let (start, end) = (Space::Txn.stored(&range.0), Space::Txn.stored_end(&range.1));
        // Register this as a read, so that no later commit can get a timestamp up to `max`.
        self.read_at(at, max, &start, &end).await?;
        self.with_view(at, Vec::new(), move |view, region| {
            let Some((start, end)) = shown(&start, &end, region)? else {
                return Ok(Vec::new());
            };
            Ok(scan_locks(&Reader::new(view), &start, &end, max, None, limit)?)
        })
        .await
    }

    /// Runs a transaction step. A pessimistic lock request waits up to `wait` for a conflicting lock.
    ///
    /// # Errors
    /// Fails on a region or transaction error. After [`Refusal::Timeout`] the outcome is unknown, and a retry is safe.
    pub async fn step(&self, at: RegionRef, step: Step, wait: Duration) -> Result<Reply, ServiceError> {
        if let Some(k) = step.keys().into_iter().find(|k| !is_txn_key(k)) {
            return Err(ServiceError::Bad(format!(
                "invalid key of {} bytes: a transactional key must not start with eight 0xff bytes",
                k.len()
            )));
        }
        let deadline = tokio::time::Instant::now() + wait;
        let step = Arc::new(step);
        loop {
            let (this, now) = (self.clone(), Arc::clone(&step));
            let reply = Self::finish(async move { this.step_once(at, now).await }).await?;
            let (Step::PessimisticLock(p), Reply::PessimisticLocked(l)) = (&*step, &reply) else {
                return Ok(reply);
            };
            let Some(TxnError::Locked(locked)) = l.errors.first() else {
                return Ok(reply);
            };
            let left = deadline.saturating_duration_since(tokio::time::Instant::now());
            if left.is_zero() {
                return Ok(reply);
            }
            self.wait_for(p.start_ts, locked, left).await?;
        }
    }

    async fn wait_for(&self, waiter: Ts, locked: &KeyLock, left: Duration) -> Result<(), ServiceError> {
        struct WaitGuard<'s>(&'s Service, Ts, Ts, Vec<u8>);
        impl Drop for WaitGuard<'_> {
            fn drop(&mut self) {
                self.0.0.graph.lock().done(self.1, self.2, &self.3);
                self.0.0.waiting.fetch_sub(1, Ordering::Relaxed);
            }
        }
        let holder = locked.lock.start_ts;
        let entered = self.0.graph.lock().wait(waiter, holder, &locked.key);
        entered.map_err(|c| ServiceError::Deadlock(Box::new(locked.clone()), c))?;
        self.0.waiting.fetch_add(1, Ordering::Relaxed);
        let _waits = WaitGuard(self, waiter, holder, locked.key.clone());
        // The periodic recheck covers a lock released before this wait began.
        let _ = tokio::time::timeout(left.min(LOCK_POLL_INTERVAL), self.0.unlocked.notified()).await;
        Ok(())
    }

    async fn step_once(&self, at: RegionRef, step: Arc<Step>) -> Result<Reply, ServiceError> {
        let keys: Vec<Vec<u8>> = step.keys().into_iter().map(encode_bytes).collect();
        let _latches = self.0.latches.take(keys.clone()).await;
        let led = self.lead(at, &keys)?;
        let is_quick = matches!(&*step, Step::Prewrite(p) if p.one_phase || p.async_commit.is_some());
        if is_quick && !self.0.tracker.is_synced(&led) {
            // An earlier leader may have served reads that this node does not know about.
            let now = self.0.placement.now().await?;
            self.0.tracker.synced(&led, now);
        }
        let _quick = is_quick.then(|| self.0.tracker.begin(&keys));
        if let Some(ts) = step.reads_at() {
            self.0.tracker.reads(ts);
        }
        let max = self.0.tracker.latest();
        let done = self
            .with_view(at, keys, move |view, _| Ok(step.run(view, max)?))
            .await?;
        if done.writes.is_empty() {
            self.confirm_leader(at.region, led.term).await?;
        } else {
            self.write(at.region, Some(&led), done.writes).await?;
        }
        Ok(done.reply)
    }

    /// Commits all of a transaction's locks in the region at `commit`, or rolls them back if it is zero.
    /// Fails like [`Service::step`].
    pub async fn resolve(&self, at: RegionRef, txn: Ts, commit: Ts) -> Result<(), ServiceError> {
        loop {
            self.lead(at, &[])?;
            let find = move |view: &View, region: &Region| {
                let all = (Space::Txn.stored(b""), Space::Txn.stored_end(b""));
                let Some((start, end)) = shown(&all.0, &all.1, region)? else {
                    return Ok(None);
                };
                Ok(Some(Step::resolve_range(
                    view,
                    &start,
                    &end,
                    txn,
                    commit,
                    RESOLVE_BATCH,
                )?))
            };
            let step = self.with_view(at, Vec::new(), find).await?;
            let Some(step) = step.filter(|s| !s.keys().is_empty()) else {
                let term = self.lead(at, &[])?.term;
                return self.confirm_leader(at.region, term).await;
            };
            let all = step.keys().len();
            self.step(at, step, Duration::ZERO).await?;
            if all < RESOLVE_BATCH {
                return Ok(());
            }
        }
    }

    /// Deletes all versions and locks in the region's part of a range. Fails like [`Service::raw_put`].
    pub async fn destroy_range(&self, at: RegionRef, start: &[u8], end: &[u8]) -> Result<(), ServiceError> {
        let (start, end) = (Space::Txn.stored(start), Space::Txn.stored_end(end));
        let delete = |cf| Modify::DeleteRange(cf, start.clone(), end.clone());
        self.write_range(at, [Cf::Lock, Cf::Write, Cf::Default].map(delete).to_vec())
            .await
    }

    /// Applies range deletions. Fails if the region split first, because the caller must repeat them on the new
    /// regions.
    async fn write_range(&self, at: RegionRef, writes: Vec<Modify>) -> Result<(), ServiceError> {
        let before = self.lead(at, &[])?;
        self.write(at.region, None, writes).await?;
        // The status is published before outcomes are delivered.
        let now = self.0.member.replica(at.region).ok_or(Refusal::NoRegion(at.region))?;
        if now.region.epoch.version == before.region.epoch.version {
            return Ok(());
        }
        Err(Refusal::StaleEpoch(Box::new((*now.region).clone())).into())
    }
}

/// A range's inclusive start and exclusive end.
type Bounds = (Vec<u8>, Vec<u8>);

/// Clips a stored range to a region and decodes it. The end is empty at the end of the transactional keys.
fn shown(start: &[u8], end: &[u8], region: &Region) -> Result<Option<Bounds>, ServiceError> {
    let Some((start, end)) = region.clip(start, end) else {
        return Ok(None);
    };
    let decode = |k: &[u8]| Space::Txn.user_key(k).unwrap_or_default();
    // A start that is not a transactional key is a raw key, and those sort after all transactional keys.
    Ok(Space::Txn
        .user_key(&start)
        .is_some()
        .then(|| (decode(&start), decode(&end))))
}
