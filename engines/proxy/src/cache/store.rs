//! The index of entries and the memory budget.
//!
//! A hit takes only the read lock of one shard. Every change holds the mutex of [`State`]. Eviction gives entries that
//! were used a second chance, so that a hit need not reorder a list.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use lru::LruCache;
use parking_lot::{Mutex, RwLock};
use qd_core::Mono;
use qd_proxy_wire::Fields;
use tokio::sync::watch;

use crate::cache::{entry::Entry, fetch::FetchOutcome};

const SHARDS: usize = 16;
const MAX_VARIANTS: usize = 32;
const MAX_UNCACHEABLE_KEYS: NonZeroUsize = NonZeroUsize::MIN.saturating_add(4095);

/// A share of the memory budget, which is returned on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    reserved: Arc<AtomicUsize>,
    pub(crate) bytes: usize,
}

impl Reservation {
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.reserved.fetch_sub(self.bytes.saturating_sub(bytes), Relaxed);
        self.bytes = self.bytes.min(bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A fetch for which other requests wait.
#[derive(Debug)]
pub(crate) struct Flight {
    pub(crate) id: u64,
    pub(crate) started: Mono,
    pub(crate) outcome: watch::Sender<FetchOutcome>,
}

/// The fetches in progress for one key.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    pub(crate) count: usize,
    /// Increased by a purge. A fetch that began under another generation stores nothing.
    pub(crate) generation: u64,
}

#[derive(Debug)]
pub(crate) struct State {
    /// All entries by ID, in the order of eviction.
    queue: LruCache<u64, Arc<Entry>>,
    stored_bytes: usize,
    evictions: u64,
    pub(crate) last_id: u64,
    pub(crate) fetches: HashMap<Box<[u8]>, Fetches>,
    /// Keyed by a hash of the key and the variant.
    pub(crate) flights: HashMap<u64, Flight>,
    /// The time of the last response that waiting requests could not have used, keyed like `flights`.
    pub(crate) uncacheable: LruCache<u64, Mono>,
}

/// The size of a cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// Stored responses.
    pub entries: usize,
    /// Bytes of entries, fills in progress, and removed entries that clients are still reading.
    pub bytes: usize,
    /// Entries removed for lack of space.
    pub evictions: u64,
}

/// The variants of each key, oldest first.
type Shard = RwLock<HashMap<Box<[u8]>, Vec<Arc<Entry>>>>;

#[derive(Debug)]
pub(crate) struct Store {
    shards: [Shard; SHARDS],
    pub(crate) hasher: RandomState,
    reserved: Arc<AtomicUsize>,
    pub(crate) state: Mutex<State>,
}

impl Store {
    pub(crate) fn new() -> Store {
        Store {
            shards: Default::default(),
            hasher: RandomState::new(),
            reserved: Arc::default(),
            state: Mutex::new(State {
                queue: LruCache::unbounded(),
                stored_bytes: 0,
                evictions: 0,
                last_id: 0,
                fetches: HashMap::new(),
                flights: HashMap::new(),
                uncacheable: LruCache::new(MAX_UNCACHEABLE_KEYS),
            }),
        }
    }

    fn shard(&self, key: &[u8]) -> &Shard {
        &self.shards[self.hasher.hash_one(key) as usize % SHARDS]
    }

    /// Returns the newest variant that `accepts` admits.
    pub(crate) fn find(&self, key: &[u8], accepts: impl Fn(&Entry) -> bool) -> Option<Arc<Entry>> {
        let shard = self.shard(key).read();
        shard.get(key)?.iter().rfind(|entry| accepts(entry)).cloned()
    }

    pub(crate) fn empty_reservation(&self) -> Reservation {
        Reservation {
            reserved: Arc::clone(&self.reserved),
            bytes: 0,
        }
    }

    /// Adds `bytes` to a reservation, evicting entries as needed. Returns false if they do not fit.
    pub(crate) fn reserve(&self, state: &mut State, to: &mut Reservation, bytes: usize, capacity: usize) -> bool {
        let mut second_chances = state.queue.len();
        while let excess @ 1.. = self
            .reserved
            .load(Relaxed)
            .saturating_add(bytes)
            .saturating_sub(capacity)
        {
            let oldest = state.queue.peek_lru().map(|(_, entry)| Arc::clone(entry));
            let Some(oldest) = oldest.filter(|_| excess <= state.stored_bytes) else {
                return false;
            };
            if second_chances > 0 && oldest.is_used.swap(false, Relaxed) {
                second_chances -= 1;
                state.queue.promote(&oldest.id);
            } else {
                state.evictions += 1;
                self.remove(state, &oldest);
            }
        }
        self.reserved.fetch_add(bytes, Relaxed);
        to.bytes += bytes;
        true
    }

    /// Adds an entry in place of the variants that `request` selects.
    pub(crate) fn insert(&self, state: &mut State, entry: &Arc<Entry>, request: &Fields) {
        state.stored_bytes += entry.overhead() + entry.body.len();
        state.queue.put(entry.id, Arc::clone(entry));
        let mut shard = self.shard(&entry.key).write();
        let variants = shard.entry(entry.key.clone()).or_default();
        let mut replaced: Vec<_> = variants
            .iter()
            .filter(|old| old.has_variant(request))
            .cloned()
            .collect();
        if replaced.is_empty() && variants.len() >= MAX_VARIANTS {
            state.evictions += 1;
            replaced.extend(variants.first().cloned());
        }
        variants.push(Arc::clone(entry));
        drop(shard);
        replaced.iter().for_each(|old| self.remove(state, old));
    }

    pub(crate) fn remove(&self, state: &mut State, entry: &Entry) {
        if state.queue.pop(&entry.id).is_none() {
            return;
        }
        state.stored_bytes -= entry.overhead() + entry.body.len();
        let mut shard = self.shard(&entry.key).write();
        if let Some(variants) = shard.get_mut(&entry.key) {
            variants.retain(|other| other.id != entry.id);
            if variants.is_empty() {
                shard.remove(&entry.key);
            }
        }
    }

    /// Removes all variants of a key, and defeats its fetches in progress.
    pub(crate) fn invalidate(&self, key: &[u8]) {
        let state = &mut *self.state.lock();
        if let Some(fetches) = state.fetches.get_mut(key) {
            fetches.generation += 1;
        }
        while let Some(entry) = self.find(key, |_| true) {
            self.remove(state, &entry);
        }
    }

    /// Invalidates every key that `matches` selects, and returns the number of entries removed.
    pub(crate) fn purge(&self, matches: &dyn Fn(&[u8]) -> bool) -> usize {
        let mut state = self.state.lock();
        for (_, fetches) in state.fetches.iter_mut().filter(|(key, _)| matches(key)) {
            fetches.generation += 1;
        }
        let entries = state.queue.iter().map(|(_, entry)| entry);
        let purged: Vec<_> = entries.filter(|entry| matches(&entry.key)).cloned().collect();
        purged.iter().for_each(|entry| self.remove(&mut state, entry));
        // Misses need the lock, so the memory is freed after it is released.
        drop(state);
        purged.len()
    }

    pub(crate) fn usage(&self) -> Usage {
        let state = self.state.lock();
        Usage {
            entries: state.queue.len(),
            bytes: self.reserved.load(Relaxed),
            evictions: state.evictions,
        }
    }
}
