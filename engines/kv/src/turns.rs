//! Whose turn it is: steps of the same keys one after the other, and reads that wait for commits whose timestamp was worked
//! out before the read.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use qd_kv_model::{RegionId, Ts, contains};
use qd_kv_node::Standing;
use qd_kv_txn::{LatchId, Latches};
use tokio::sync::{oneshot, watch};

/// Slots of the latches: keys that share one wait for each other without need.
const SLOTS: usize = 4096;

type Keys = Arc<[Vec<u8>]>;

/// The turns of a node's keys.
#[derive(Debug, Clone)]
pub(crate) struct Turns(Arc<Mutex<Queue>>);

#[derive(Debug)]
struct Queue {
    latches: Latches,
    next: LatchId,
    waiting: HashMap<LatchId, (Keys, oneshot::Sender<()>)>,
}

/// A turn; it ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    turns: Turns,
    id: LatchId,
    keys: Keys,
}

fn refs(keys: &Keys) -> Vec<&[u8]> {
    keys.iter().map(Vec::as_slice).collect()
}

impl Turns {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Queue {
            latches: Latches::new(SLOTS),
            next: 0,
            waiting: HashMap::new(),
        })))
    }

    /// Waits for the turn of stored keys. Whoever gives up waiting leaves the queue.
    pub(crate) async fn take(&self, keys: Vec<Vec<u8>>) -> Turn {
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
            (Turn { turns, id, keys }, wait)
        };
        if let Some(wait) = wait {
            let _ = wait.await;
        }
        turn
    }
}

impl Drop for Turn {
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

/// The latest moment at which a node's keys were read, and commits under way that were given a timestamp behind it.
///
/// Async and one-phase commits take their timestamp from here instead of the clock. Whoever reads raises the moment first and
/// then waits for those that did not see it; whoever commits so is entered first and then looks at the moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Horizon(Arc<Mutex<Seen>>);

#[derive(Debug, Default)]
struct Seen {
    max: Ts,
    next: u64,
    quick: BTreeMap<(Vec<u8>, u64), watch::Receiver<()>>,
    /// In which term and version of a region the moment was brought up to the cluster's time: others may have read before.
    synced: HashMap<RegionId, (u64, u64)>,
}

/// A commit under way; it is over when this is dropped.
#[derive(Debug)]
pub(crate) struct Quick {
    horizon: Horizon,
    id: u64,
    keys: Vec<Vec<u8>>,
    _over: watch::Sender<()>,
}

impl Horizon {
    /// Somebody reads at a moment.
    pub(crate) fn reads(&self, ts: Ts) {
        // Who asks for the newest there is reads at no moment that a commit could come before.
        if ts != Ts::MAX {
            let mut s = self.0.lock();
            s.max = s.max.max(ts);
        }
    }

    /// Waits for commits in a range of stored keys that began before the moment was raised.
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
            // Nothing is ever sent: the end of the sender is the end of the commit.
            while over.changed().await.is_ok() {}
        }
    }

    /// Enters a commit of stored keys.
    pub(crate) fn begin(&self, keys: &[Vec<u8>]) -> Quick {
        let (sender, over) = watch::channel(());
        let mut s = self.0.lock();
        s.next += 1;
        let id = s.next;
        for k in keys {
            s.quick.insert((k.clone(), id), over.clone());
        }
        Quick {
            horizon: self.clone(),
            id,
            keys: keys.to_vec(),
            _over: sender,
        }
    }

    /// The latest moment that was read at.
    pub(crate) fn latest(&self) -> Ts {
        self.0.lock().max
    }

    /// Whether the moment was brought up to the cluster's time since a region is led from here with its present
    /// range: a merge brings keys that were read elsewhere.
    pub(crate) fn is_synced(&self, s: &Standing) -> bool {
        self.0.lock().synced.get(&s.region.id) == Some(&(s.term, s.region.epoch.version))
    }

    /// It was.
    pub(crate) fn synced(&self, s: &Standing, now: Ts) {
        let mut seen = self.0.lock();
        seen.max = seen.max.max(now);
        seen.synced.insert(s.region.id, (s.term, s.region.epoch.version));
    }
}

impl Drop for Quick {
    fn drop(&mut self) {
        let mut s = self.horizon.0.lock();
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
        let turns = Turns::new();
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
        let h = Horizon::default();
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
