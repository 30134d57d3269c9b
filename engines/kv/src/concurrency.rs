//! Concurrency control: latches that serialize writes to the same keys, and `max_ts` tracking for async and one-phase
//! commits.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use qd_kv_model::{RegionId, Ts, contains};
use tokio::sync::{oneshot, watch};

use crate::multi_raft::ReplicaStatus;
use crate::txn::{LatchId, Latches};

/// The number of latch slots. Keys that hash to the same slot block each other.
const SLOTS: usize = 1 << 30;

type Keys = Arc<[Vec<u8>]>;

#[derive(Debug, Clone)]
pub(crate) struct KeyLatches(Arc<Mutex<Queue>>);

#[derive(Debug)]
struct Queue {
    latches: Latches,
    next: LatchId,
    waiting: HashMap<LatchId, (Keys, oneshot::Sender<()>)>,
}

/// Holds latches until it is dropped.
#[derive(Debug)]
pub(crate) struct LatchGuard {
    turns: KeyLatches,
    id: LatchId,
    keys: Keys,
}

fn refs(keys: &Keys) -> Vec<&[u8]> {
    keys.iter().map(Vec::as_slice).collect()
}

impl KeyLatches {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Queue {
            latches: Latches::new(SLOTS),
            next: 0,
            waiting: HashMap::new(),
        })))
    }

    /// Acquires the latches for stored keys. Dropping the future leaves the queue.
    pub(crate) async fn take(&self, keys: Vec<Vec<u8>>) -> LatchGuard {
        let keys: Keys = keys.into();
        let (turn, wait) = {
            let mut q = self.0.lock();
            q.next += 1;
            let id = q.next;
            let wait = if q.latches.acquire(id, &refs(&keys)) {
                None
            } else {
                let (go, wait) = oneshot::channel();
                q.waiting.insert(id, (Arc::clone(&keys), go));
                Some(wait)
            };
            let turns = self.clone();
            (LatchGuard { turns, id, keys }, wait)
        };
        if let Some(wait) = wait {
            let _ = wait.await;
        }
        turn
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        let mut q = self.turns.0.lock();
        q.waiting.remove(&self.id);
        for next in q.latches.release(self.id, &refs(&self.keys)) {
            let turn = q
                .waiting
                .get(&next)
                .is_some_and(|(keys, _)| q.latches.has_turn(next, &refs(keys)));
            if turn && let Some((_, go)) = q.waiting.remove(&next) {
                let _ = go.send(());
            }
        }
    }
}

/// Tracks a node's highest read timestamp (`max_ts`) and its in-flight async and one-phase commits.
///
/// Those commits derive their timestamp from `max_ts`. A reader raises `max_ts` first, then waits for the commits in
/// flight. A commit registers itself first, then reads `max_ts`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadTracker(Arc<Mutex<TrackerState>>);

#[derive(Debug, Default)]
struct TrackerState {
    max: Ts,
    next: u64,
    quick: BTreeMap<(Vec<u8>, u64), watch::Receiver<()>>,
    /// The term and range version at which each region last raised `max_ts` to a fresh timestamp.
    synced: HashMap<RegionId, (u64, u64)>,
}

/// Marks a commit as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct CommitGuard {
    tracker: ReadTracker,
    id: u64,
    keys: Vec<Vec<u8>>,
    _over: watch::Sender<()>,
}

impl ReadTracker {
    /// Raises `max_ts` for a read at `ts`.
    pub(crate) fn reads(&self, ts: Ts) {
        // A read of the latest value has no timestamp that a commit could violate.
        if ts != Ts::MAX {
            let mut s = self.0.lock();
            s.max = s.max.max(ts);
        }
    }

    /// Waits for the commits in flight in a range of stored keys.
    pub(crate) async fn wait(&self, start: &[u8], end: &[u8]) {
        let all: Vec<_> = {
            let s = self.0.lock();
            s.quick
                .range((start.to_vec(), 0)..)
                .take_while(|((k, _), _)| contains(start, end, k))
                .map(|(_, over)| over.clone())
                .collect()
        };
        for mut over in all {
            // Nothing is ever sent. Dropping the sender ends the commit.
            while over.changed().await.is_ok() {}
        }
    }

    /// Registers a commit of stored keys.
    pub(crate) fn begin(&self, keys: &[Vec<u8>]) -> CommitGuard {
        let (sender, over) = watch::channel(());
        let mut s = self.0.lock();
        s.next += 1;
        let id = s.next;
        for k in keys {
            s.quick.insert((k.clone(), id), over.clone());
        }
        CommitGuard {
            tracker: self.clone(),
            id,
            keys: keys.to_vec(),
            _over: sender,
        }
    }

    /// Returns `max_ts`.
    pub(crate) fn latest(&self) -> Ts {
        self.0.lock().max
    }

    /// Returns whether `max_ts` was refreshed in this term and range version. An earlier leader or a merged region may
    /// have served later reads.
    pub(crate) fn is_synced(&self, s: &ReplicaStatus) -> bool {
        self.0.lock().synced.get(&s.region.id) == Some(&(s.term, s.region.epoch.version))
    }

    /// Raises `max_ts` to a fresh timestamp, and records that for this term and range version.
    pub(crate) fn synced(&self, s: &ReplicaStatus, now: Ts) {
        let mut seen = self.0.lock();
        seen.max = seen.max.max(now);
        seen.synced.insert(s.region.id, (s.term, s.region.epoch.version));
    }
}

impl Drop for CommitGuard {
    fn drop(&mut self) {
        let mut s = self.tracker.0.lock();
        for k in self.keys.drain(..) {
            s.quick.remove(&(k, self.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn soon<T>(work: impl Future<Output = T>) -> Option<T> {
        let rt = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        rt.block_on(async { tokio::time::timeout(Duration::from_millis(20), work).await.ok() })
    }

    #[test]
    fn turns_come_in_order_and_pass_over_who_left() {
        let turns = KeyLatches::new();
        let key = || vec![b"a".to_vec()];
        let first = soon(turns.take(key())).unwrap();
        assert!(soon(turns.take(key())).is_none());
        assert!(soon(turns.take(vec![b"other".to_vec()])).is_some());
        drop(first);
        assert!(soon(turns.take(key())).is_some());
        assert!(turns.0.lock().waiting.is_empty());
    }

    #[test]
    fn reads_wait_for_commits_that_did_not_see_them() {
        let h = ReadTracker::default();
        let quick = h.begin(&[b"b".to_vec()]);
        h.reads(Ts(9));
        h.reads(Ts::MAX);
        assert_eq!(h.latest(), Ts(9));
        assert!(soon(h.wait(b"a", b"c")).is_none());
        assert!(soon(h.wait(b"c", b"")).is_some());
        drop(quick);
        assert!(soon(h.wait(b"a", b"c")).is_some());
    }
}
