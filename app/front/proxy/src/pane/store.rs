//! The recent flows, bounded in number and bytes. They are collected from the engine's tap off the session's thread.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use qd_core::{EngineHandle, EngineState, Wake, input_priority::yielding};
pub(crate) use qd_proxy::telemetry::Flow as FlowRecord;
use qd_proxy::{
    ProxyEngine, RunningFlows, TapRequest,
    engine::{Command, Reply},
};

use super::errors::{CauseCounts, NOT_CAPTURED};
pub(crate) use super::stored_flow::StoredFlow;

const MAX_FLOWS: usize = 10_000;
/// Applies to each of the two lists.
const MAX_BYTES: usize = 16 << 20;
/// Failed flows are also stored in a list of their own, so that they outlive the others.
const MAX_ERRORS: usize = 1000;
/// The number of bytes that are captured of each body.
pub(super) const MAX_BODY: usize = 64 * 1024;
const TAP_QUEUE: usize = 8192;
/// The pause between two batches. Larger batches cost less per flow.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The pause before the tap is requested again from an engine that is not running.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Younger running flows are not listed, since most finish before they could be read.
const MIN_RUNNING_AGE: Duration = Duration::from_millis(250);
const MAX_RUNNING: usize = 200;

/// Totals of the proxy's traffic, including missed flows.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct RequestCounts {
    pub(super) requests: u64,
    pub(super) errors: u64,
}

/// The contents of a [`FlowStore`]. Both lists are ordered by sequence number.
#[derive(Debug, Default)]
pub(super) struct StoreState {
    pub(super) flows: VecDeque<Arc<StoredFlow>>,
    pub(super) errors: VecDeque<Arc<StoredFlow>>,
    bytes: usize,
    error_bytes: usize,
    /// The number of flows ever stored, which is also the last sequence number.
    pub(super) total: u64,
    /// The number of flows that were missed because the tap's queue was full.
    pub(super) dropped: u64,
    counts: RequestCounts,
    /// All errors, and the failed fetches of requests that a Worker answered nevertheless.
    pub(super) causes: CauseCounts,
    pub(super) covered_causes: CauseCounts,
}

impl StoreState {
    fn push(&mut self, mut flow: StoredFlow, evicted: &mut Vec<Arc<StoredFlow>>) {
        self.total += 1;
        flow.seq = self.total;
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
        if let Some(source) = &flow.source {
            self.counts.requests += u64::from(source.version != "TCP" && !flow.is_fetch());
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
pub(super) fn find_mut(flows: &mut VecDeque<Arc<StoredFlow>>, seq: u64) -> Option<&mut Arc<StoredFlow>> {
    let index = flows.binary_search_by_key(&seq, |flow| flow.seq).ok()?;
    flows.get_mut(index)
}

fn running_since(handle: &EngineHandle<ProxyEngine>) -> Option<qd_core::Instant> {
    match &*handle.states().load() {
        EngineState::Running { since } => Some(*since),
        _ => None,
    }
}

/// The flows of one pane. Clones share them.
#[derive(Clone)]
pub(crate) struct FlowStore(Arc<Shared>);

struct Shared {
    state: Mutex<StoreState>,
    has_unread: AtomicBool,
    is_eager: AtomicBool,
    running: Mutex<Option<RunningFlows>>,
    wake: Wake,
}

impl FlowStore {
    /// Creates an empty store. `wake` is called for the first new flow after each [`FlowStore::read`].
    pub(crate) fn new(wake: Wake) -> Self {
        let (has_unread, is_eager) = Default::default();
        Self(Arc::new(Shared {
            state: Mutex::default(),
            has_unread,
            is_eager,
            running: Mutex::default(),
            wake,
        }))
    }

    /// Stores the engine's flows until it shuts down, across its restarts.
    pub(super) async fn collect(self, handle: EngineHandle<ProxyEngine>) {
        let mut states = handle.states().watch();
        loop {
            let since = running_since(&handle);
            let request = TapRequest {
                queue: TAP_QUEUE,
                body: MAX_BODY,
            };
            let Ok(Reply::Tap(mut tap)) = handle.ask(Command::Tap(request)).await else {
                let changed = tokio::time::timeout(RETRY_INTERVAL, states.changed()).await;
                if changed.is_ok_and(|result| result.is_err()) {
                    return;
                }
                continue;
            };
            *self.0.running.lock() = Some(tap.going());
            let (mut batch, mut counted) = (Vec::new(), (0, 0));
            loop {
                tokio::select! {
                    flow = tap.next() => {
                        let Some(flow) = flow else { break };
                        batch.push(flow);
                        tap.drain(&mut batch, TAP_QUEUE);
                        let dropped = (tap.dropped(), tap.dropped_errors());
                        self.count_dropped(dropped.0 - counted.0, dropped.1 - counted.1);
                        counted = dropped;
                        // A fetch is part of its parent's row.
                        self.insert(batch.drain(..).filter(|flow| flow.parent().is_none()).map(StoredFlow::new));
                        tokio::time::sleep(BATCH_INTERVAL).await;
                    }
                    // A restarted engine needs a new tap.
                    changed = states.changed() => match changed {
                        Err(_) => return,
                        Ok(()) if running_since(&handle) != since => break,
                        Ok(()) => {}
                    },
                }
            }
        }
    }

    fn count_dropped(&self, flows: u64, errors: u64) {
        let mut state = self.0.state.lock();
        state.dropped += flows;
        state.counts.requests += flows;
        state.counts.errors += errors;
        state.causes.add(NOT_CAPTURED, errors);
    }

    fn insert(&self, flows: impl Iterator<Item = StoredFlow>) {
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
    pub(super) fn load(&self, records: Vec<FlowRecord>) {
        self.insert(records.into_iter().map(|record| StoredFlow::from_record(record, None)));
    }

    /// Stores a flow that was observed outside the proxy.
    pub(crate) fn add_observed(&self, record: FlowRecord, origin: Arc<dyn super::stored_flow::FlowOrigin>) {
        self.insert(std::iter::once(StoredFlow::from_record(record, Some(origin))));
    }

    pub(super) fn counts(&self) -> RequestCounts {
        self.0.state.lock().counts
    }

    /// Returns the number of flows that are stored now.
    pub(crate) fn stored(&self) -> u64 {
        self.read(|state| state.flows.len() as u64)
    }

    /// Returns the number of flows ever stored.
    pub(super) fn total(&self) -> u64 {
        self.read(|state| state.total)
    }

    /// Returns snapshots of the flows that have been running for a while, oldest first.
    pub(super) fn running(&self) -> Vec<Arc<StoredFlow>> {
        let running = self.0.running.lock().clone();
        let flows = running
            .map(|running| running.list(MIN_RUNNING_AGE, MAX_RUNNING))
            .unwrap_or_default();
        let flows = flows.into_iter().filter(|flow| flow.parent().is_none());
        flows.map(StoredFlow::from_running).map(Arc::new).collect()
    }

    /// Sets whether records are built in the background, so that a filter does not build them on the session's thread.
    pub(super) fn set_eager(&self, runtime: &tokio::runtime::Handle, is_eager: bool) {
        if !self.0.is_eager.swap(is_eager, Ordering::Relaxed) && is_eager {
            let flows = self.flows();
            runtime.spawn_blocking(move || flows.iter().for_each(|flow| _ = (flow.record(), flow.target())));
        }
    }

    /// Reads the contents under the lock. The next new flow wakes the session again.
    pub(super) fn read<R>(&self, read: impl FnOnce(&StoreState) -> R) -> R {
        self.0.has_unread.store(false, Ordering::Release);
        read(&self.0.state.lock())
    }

    /// Changes a flow's mark or comment. Returns the new flow, or `None` if it is not stored.
    pub(super) fn annotate(&self, seq: u64, change: impl FnOnce(&mut FlowRecord)) -> Option<Arc<StoredFlow>> {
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

    /// Returns all flows, oldest first.
    pub(super) fn flows(&self) -> Vec<Arc<StoredFlow>> {
        self.0.state.lock().flows.iter().cloned().collect()
    }

    /// Returns all records, including those of fetches. They are built outside the lock.
    pub(super) fn records(&self) -> Vec<FlowRecord> {
        self.flows().iter().flat_map(|flow| flow.records()).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    pub(crate) fn record(path: &str, status: u16, body: usize) -> FlowRecord {
        let mut record = FlowRecord::default();
        (record.path, record.status) = (path.to_owned(), Some(status));
        record.class = Some(qd_proxy::policy::class::of_http(status));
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
        assert_eq!(store.read(|state| state.total), 2);
        store.load(vec![record("/", 200, 0)]);
        assert_eq!(wakes.load(Ordering::SeqCst), 2);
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
            assert_eq!((state.total, state.errors.len()), (101, 1));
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
