//! The recent flows, bounded in number and bytes. They are stored off the session's thread.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use qd_core::{Wake, input_priority::yielding};

use crate::{
    FlowOrigin, FlowRecord, StoredFlow,
    errors::{CauseCounts, NOT_CAPTURED},
};

const MAX_FLOWS: usize = 10_000;
/// Applies to each of the two lists.
const MAX_BYTES: usize = 16 << 20;
/// Failed flows are also stored in a list of their own, so that they outlive the others.
const MAX_ERRORS: usize = 1000;

type ListRunning = Arc<dyn Fn() -> Vec<StoredFlow> + Send + Sync>;

/// The totals of a [`FlowStore`].
#[derive(Debug, Default, Clone, Copy)]
pub struct FlowCounts {
    /// The proxy's requests, including missed ones.
    pub requests: u64,
    /// The errors among them.
    pub errors: u64,
    /// The flows ever stored, which is also the last sequence number.
    pub total: u64,
    /// The flows that are stored now.
    pub stored: u64,
    /// The flows that were missed because the tap's queue was full.
    pub dropped: u64,
}

/// The contents of a [`FlowStore`]. Both lists are ordered by sequence number.
#[derive(Debug, Default)]
pub(crate) struct StoreState {
    pub(crate) flows: VecDeque<Arc<StoredFlow>>,
    pub(crate) errors: VecDeque<Arc<StoredFlow>>,
    bytes: usize,
    error_bytes: usize,
    pub(crate) counts: FlowCounts,
    /// All errors, and the failed fetches of requests that a Worker answered nevertheless.
    pub(crate) causes: CauseCounts,
    pub(crate) covered_causes: CauseCounts,
}

impl StoreState {
    fn push(&mut self, mut flow: StoredFlow, evicted: &mut Vec<Arc<StoredFlow>>) {
        self.counts.total += 1;
        flow.seq = self.counts.total;
        let flow = Arc::new(flow);
        let mut append = |list: &mut VecDeque<Arc<StoredFlow>>, bytes: &mut usize, max_len: usize| {
            *bytes += flow.size;
            list.push_back(Arc::clone(&flow));
            while list.len() > max_len || *bytes > MAX_BYTES && list.len() > 1 {
                let Some(oldest) = list.pop_front() else { break };
                *bytes -= oldest.size;
                evicted.push(oldest);
            }
        };
        append(&mut self.flows, &mut self.bytes, MAX_FLOWS);
        self.counts.stored = self.flows.len() as u64;
        if let Some(source) = &flow.source {
            self.counts.requests += u64::from(source.http_version() != "TCP" && !flow.is_fetch());
            self.counts.errors += u64::from(flow.is_failed);
        }
        if flow.is_failed {
            self.causes.add(flow.cause(), 1);
        } else if flow.is_covered() {
            self.covered_causes.add(flow.cause(), 1);
        } else {
            return;
        }
        append(&mut self.errors, &mut self.error_bytes, MAX_ERRORS);
    }
}

/// Returns the entry with this sequence number in an ordered list.
pub(crate) fn find_mut(flows: &mut VecDeque<Arc<StoredFlow>>, seq: u64) -> Option<&mut Arc<StoredFlow>> {
    let index = flows.binary_search_by_key(&seq, |flow| flow.seq).ok()?;
    flows.get_mut(index)
}

/// The flows of one pane. Clones share them.
#[derive(Clone)]
pub struct FlowStore(Arc<Shared>);

struct Shared {
    state: Mutex<StoreState>,
    has_unread: AtomicBool,
    is_eager: AtomicBool,
    running: Mutex<Option<ListRunning>>,
    wake: Wake,
}

impl FlowStore {
    /// Creates an empty store. `wake` is called for the first new flow after each update of the lists.
    pub fn new(wake: Wake) -> Self {
        let (has_unread, is_eager) = Default::default();
        Self(Arc::new(Shared {
            state: Mutex::default(),
            has_unread,
            is_eager,
            running: Mutex::default(),
            wake,
        }))
    }

    /// Sets the function that lists the flows which have been running for a while, oldest first.
    pub fn set_running(&self, list: impl Fn() -> Vec<StoredFlow> + Send + Sync + 'static) {
        *self.0.running.lock() = Some(Arc::new(list));
    }

    /// Counts flows that were missed, and the errors among them.
    pub fn count_dropped(&self, flows: u64, errors: u64) {
        let mut state = self.0.state.lock();
        state.counts.dropped += flows;
        state.counts.requests += flows;
        state.counts.errors += errors;
        state.causes.add(NOT_CAPTURED, errors);
    }

    /// Stores finished flows.
    pub fn insert(&self, flows: impl Iterator<Item = StoredFlow>) {
        // Flows are built and freed outside the lock, which drawing needs.
        let flows: Vec<StoredFlow> = yielding(flows).collect();
        if self.0.is_eager.load(Ordering::Relaxed) {
            yielding(&flows).for_each(|flow| _ = (flow.record(), flow.target()));
        }
        let (mut state, mut evicted) = (self.0.state.lock(), Vec::new());
        flows.into_iter().for_each(|flow| state.push(flow, &mut evicted));
        drop(state);
        yielding(evicted).for_each(drop);
        if !self.0.has_unread.swap(true, Ordering::AcqRel) {
            (self.0.wake)();
        }
    }

    /// Stores flows that were loaded from a file.
    pub fn load(&self, records: Vec<FlowRecord>) {
        self.insert(records.into_iter().map(|record| StoredFlow::from_record(record, None)));
    }

    /// Stores a flow that was observed outside the proxy.
    pub fn add_observed(&self, record: FlowRecord, origin: Arc<dyn FlowOrigin>) {
        self.insert(std::iter::once(StoredFlow::from_record(record, Some(origin))));
    }

    /// Returns the totals.
    pub fn counts(&self) -> FlowCounts {
        self.0.state.lock().counts
    }

    /// Returns snapshots of the flows that have been running for a while, oldest first.
    pub(crate) fn running(&self) -> Vec<Arc<StoredFlow>> {
        let running = self.0.running.lock().clone();
        running.iter().flat_map(|list| list()).map(Arc::new).collect()
    }

    /// Sets whether records are built in the background, so that a filter does not build them on the session's thread.
    pub(crate) fn set_eager(&self, runtime: &tokio::runtime::Handle, is_eager: bool) {
        if !self.0.is_eager.swap(is_eager, Ordering::Relaxed) && is_eager {
            let flows = self.flows();
            runtime.spawn_blocking(move || flows.iter().for_each(|flow| _ = (flow.record(), flow.target())));
        }
    }

    /// Reads the contents under the lock. The next new flow wakes the session again.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&StoreState) -> R) -> R {
        self.0.has_unread.store(false, Ordering::Release);
        read(&self.0.state.lock())
    }

    /// Changes a flow's mark or comment. Returns the new flow, or `None` if it is not stored.
    pub(crate) fn annotate(&self, seq: u64, change: impl FnOnce(&mut FlowRecord)) -> Option<Arc<StoredFlow>> {
        let state = &mut *self.0.state.lock();
        let entries: Vec<_> = [&mut state.flows, &mut state.errors]
            .into_iter()
            .filter_map(|flows| find_mut(flows, seq))
            .collect();
        let old: &StoredFlow = entries.first()?;
        let mut record = old.record().clone();
        change(&mut record);
        record.changed();
        let new = Arc::new(old.with_record(record));
        entries.into_iter().for_each(|entry| *entry = Arc::clone(&new));
        Some(new)
    }

    /// Removes the flows that are not marked. The totals stay.
    pub(crate) fn clear_unmarked(&self, marked: &[u64]) {
        let state = &mut *self.0.state.lock();
        for (list, bytes) in [
            (&mut state.flows, &mut state.bytes),
            (&mut state.errors, &mut state.error_bytes),
        ] {
            list.retain(|flow| marked.contains(&flow.seq));
            *bytes = list.iter().map(|flow| flow.size).sum();
        }
        state.counts.stored = state.flows.len() as u64;
    }

    /// Returns all flows, oldest first.
    pub(crate) fn flows(&self) -> Vec<Arc<StoredFlow>> {
        self.0.state.lock().flows.iter().cloned().collect()
    }

    /// Returns all records, including those of fetches. They are built outside the lock.
    pub fn records(&self) -> Vec<FlowRecord> {
        self.flows().iter().flat_map(|flow| flow.records()).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    pub(crate) fn record(path: &str, status: u16, body: usize) -> FlowRecord {
        let mut record = FlowRecord::default();
        (record.path, record.status) = (path.to_owned(), Some(status));
        record.class = Some(qd_proxy_policy::class::of_http(status));
        record.response.body = vec![b'x'; body];
        record
    }

    #[test]
    fn the_session_is_woken_once_per_read() {
        let wakes = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&wakes);
        let store = FlowStore::new(Arc::new(move || _ = counter.fetch_add(1, Ordering::SeqCst)));
        store.load(vec![record("/", 200, 0)]);
        store.load(vec![record("/", 200, 0)]);
        assert_eq!(wakes.load(Ordering::SeqCst), 1);
        assert_eq!(store.read(|state| state.counts.total), 2);
        store.load(vec![record("/", 200, 0)]);
        assert_eq!(wakes.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn missed_flows_are_counted_as_requests_but_not_as_stored() {
        let store = FlowStore::new(Arc::new(|| ()));
        store.load((0..MAX_FLOWS + 2).map(|_| record("/", 200, 0)).collect());
        store.count_dropped(5, 3);
        let counts = store.counts();
        assert_eq!((counts.total, counts.stored), (10_002, 10_000));
        assert_eq!((counts.requests, counts.errors, counts.dropped), (5, 3, 5));
    }

    #[test]
    fn errors_with_large_bodies_are_bounded_in_bytes() {
        let store = FlowStore::new(Arc::new(|| ()));
        store.load((0..100).map(|_| record("/", 500, 1 << 20)).collect());
        store.load((0..100).map(|_| record("/", 200, 1 << 20)).collect());
        store.read(|state| assert_eq!((state.errors.len(), state.errors[14].seq), (15, 100)));
    }

    #[test]
    fn the_store_is_bounded_and_errors_stay_longer() {
        let store = FlowStore::new(Arc::new(|| ()));
        store.load(vec![record("/bad", 500, 0)]);
        store.load((0..100).map(|_| record("/big", 200, 1 << 20)).collect());
        store.read(|state| {
            assert!(state.bytes <= MAX_BYTES, "{}", state.bytes);
            assert_eq!((state.counts.total, state.errors.len()), (101, 1));
            assert_eq!(state.flows[0].seq + state.flows.len() as u64, 102);
        });
        let new = store
            .annotate(1, |record| record.notes.comment = "slow".to_owned())
            .unwrap();
        assert_eq!(new.record().notes.comment, "slow");
        assert!(store.annotate(2, |_| ()).is_none(), "the flow was evicted");
        store.load((0..MAX_FLOWS + 7).map(|_| record("/", 200, 0)).collect());
        assert_eq!(store.flows().len(), MAX_FLOWS);
    }
}
