//! The flows that match the filter, as row sources for the Live and Errors tabs.

use std::{
    borrow::Cow,
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Filter, Schema, input_priority::yielding};
use qd_kit::{InputError, Row, RowSource};
use qd_proxy::telemetry::{self, tilde::is_tilde};

use super::{
    columns::{ColumnSpec, FlowColumns},
    paths::{ListVersion, PathKey},
    rows::Item,
    store::{FlowStore, StoredFlow, find_mut},
};

const RUNNING_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The number of rows on each side of the selection that may be on the screen.
const NEARBY_ROWS: usize = 100;

/// The columns of a list, and the function that builds its rows.
pub(super) type RowFormat = (&'static [ColumnSpec], BuildRow);
type BuildRow = fn(&Arc<StoredFlow>) -> Row<Item>;

/// Finished flows followed by running ones, in ascending sequence numbers. A row's key is its sequence number.
pub(crate) struct FlowList {
    pub(super) finished: VecDeque<Arc<StoredFlow>>,
    pub(super) running: Vec<Arc<StoredFlow>>,
    pub(super) columns: FlowColumns,
    format: BuildRow,
}

impl FlowList {
    fn new((columns, format): RowFormat) -> Self {
        Self {
            finished: VecDeque::new(),
            running: Vec::new(),
            columns: FlowColumns::new(columns),
            format,
        }
    }

    fn get(&self, index: usize) -> Option<&Arc<StoredFlow>> {
        self.finished
            .get(index)
            .or_else(|| self.running.get(index - self.finished.len()))
    }

    /// Compares the rows around the one with this key, or else the newest. Returns whether the columns have changed.
    pub(super) fn observe_columns(&mut self, key: Option<&str>) -> bool {
        let index = key.and_then(|key| self.position(key)).unwrap_or(self.newest());
        let mut has_changed = false;
        for index in index.saturating_sub(NEARBY_ROWS)..=index + NEARBY_ROWS {
            let Some(flow) = self.get(index).cloned() else { break };
            has_changed |= self.columns.observe(&flow);
        }
        has_changed
    }

    /// Returns whether a finished flow is older than all that are listed.
    pub(super) fn has_evicted(&self, flow: &StoredFlow) -> bool {
        self.finished.front().is_none_or(|first| flow.seq < first.seq) && flow.running().is_none()
    }
}

impl RowSource<Item> for FlowList {
    fn row_count(&self) -> usize {
        self.finished.len() + self.running.len()
    }

    fn row(&self, index: usize) -> Option<Cow<'_, Row<Item>>> {
        Some(Cow::Owned((self.format)(self.get(index)?)))
    }

    /// A flow that is no longer listed resolves to the next one.
    fn position(&self, key: &str) -> Option<usize> {
        let seq: u64 = key.parse().ok()?;
        let is_before = |flow: &Arc<StoredFlow>| flow.seq < seq;
        Some(self.finished.partition_point(is_before) + self.running.partition_point(is_before))
    }

    fn newest(&self) -> usize {
        self.finished.len().saturating_sub(1)
    }
}

/// The lists of both tabs, and the filter that they share. Each flow is matched once.
pub(super) struct FlowLists {
    pub(super) live: FlowList,
    pub(super) errors: FlowList,
    pub(super) filter_text: String,
    /// Changes whenever the running flows are replaced by newer snapshots.
    pub(super) running_version: u64,
    /// The fields that a filter may name.
    pub(super) schema: Schema,
    filter: Option<Filter>,
    /// Limits the lists to one row of the Paths tab.
    pub(super) path: Option<PathKey>,
    rebuilds: u64,
    /// The sequence number of the last flow that was matched.
    last_seq: u64,
    polled_at: Option<Instant>,
    store: FlowStore,
    runtime: tokio::runtime::Handle,
}

impl FlowLists {
    pub(super) fn new(store: FlowStore, runtime: tokio::runtime::Handle, [live, errors]: [RowFormat; 2]) -> Self {
        Self {
            live: FlowList::new(live),
            errors: FlowList::new(errors),
            filter_text: String::new(),
            running_version: 0,
            schema: telemetry::schema(),
            filter: None,
            path: None,
            rebuilds: 0,
            last_seq: 0,
            polled_at: None,
            store,
            runtime,
        }
    }

    /// Replaces the filter and rebuilds the lists. An empty text removes it.
    pub(super) fn set_filter(&mut self, text: &str) -> Result<(), InputError> {
        self.filter = match text.trim() {
            "" => None,
            _ if is_tilde(text) => Some(telemetry::filter(text, &qd_kit::now())?),
            _ => Some(Filter::checked(text, &self.schema, &qd_kit::now())?),
        };
        text.trim().clone_into(&mut self.filter_text);
        self.rebuild();
        Ok(())
    }

    pub(super) fn set_path(&mut self, path: Option<PathKey>) {
        if self.path != path {
            self.path = path;
            self.rebuild();
        }
    }

    fn rebuild(&mut self) {
        self.live.finished.clear();
        self.errors.finished.clear();
        (self.last_seq, self.polled_at, self.rebuilds) = (0, None, self.rebuilds + 1);
        self.update(None);
    }

    pub(super) fn version(&self) -> ListVersion {
        (self.rebuilds, self.last_seq)
    }

    /// Adds new flows and removes evicted ones.
    ///
    /// If `selected` is a running flow, it stays listed until its finished version is, whose sequence number is then
    /// returned.
    pub(super) fn update(&mut self, selected: Option<&Arc<StoredFlow>>) -> Option<u64> {
        let matches = |flow: &Arc<StoredFlow>| {
            self.path.as_ref().is_none_or(|path| path.matches(flow))
                && self.filter.as_ref().is_none_or(|filter| flow.matches(filter))
        };
        let changes = |flows: &VecDeque<Arc<StoredFlow>>| {
            let new = flows.range(flows.partition_point(|flow| flow.seq <= self.last_seq)..);
            (
                flows.front().map_or(u64::MAX, |first| first.seq),
                Vec::from_iter(new.cloned()),
            )
        };
        let (last_seq, live, errors) = self
            .store
            .read(|state| (state.total, changes(&state.flows), changes(&state.errors)));
        self.last_seq = last_seq;
        let mut evicted = Vec::new();
        for (list, (first, new)) in [(&mut self.live.finished, live), (&mut self.errors.finished, errors)] {
            evicted.extend(list.drain(..list.partition_point(|flow| flow.seq < first)));
            list.extend(new.into_iter().filter(matches));
        }
        if !evicted.is_empty() {
            // Freeing hundreds of flows would delay the echo of a key.
            self.runtime.spawn(async move { yielding(evicted).for_each(drop) });
        }

        let running = &mut self.live.running;
        if self.polled_at.is_none_or(|at| at.elapsed() >= RUNNING_POLL_INTERVAL) {
            (self.polled_at, self.running_version) = (Some(Instant::now()), self.running_version + 1);
            *running = self.store.running().into_iter().filter(matches).collect();
            running.sort_by_key(|flow| flow.seq);
        }
        running.retain(|flow| flow.outcome().is_none());

        let (selected, source) = (selected?, selected?.running()?);
        // IDs start again when the engine restarts.
        let is_same = |flow: &&Arc<StoredFlow>| {
            flow.source
                .as_ref()
                .is_some_and(|other| other.id == source.id && other.at() == source.at())
        };
        let finished = self.live.finished.iter().rev().find(is_same).map(|flow| flow.seq);
        if let (None, Err(index)) = (finished, running.binary_search_by_key(&selected.seq, |flow| flow.seq)) {
            running.insert(index, Arc::clone(selected));
        }
        finished
    }

    /// Replaces a flow that was annotated.
    pub(super) fn replace(&mut self, new: &Arc<StoredFlow>) {
        for list in [&mut self.live.finished, &mut self.errors.finished] {
            if let Some(entry) = find_mut(list, new.seq) {
                *entry = Arc::clone(new);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pane::{rows, store::tests::record};

    #[tokio::test]
    async fn one_filter_applies_to_both_lists_and_to_new_flows() {
        let store = FlowStore::new(Arc::new(|| ()));
        let mut lists = FlowLists::new(store.clone(), tokio::runtime::Handle::current(), rows::FLOW_FORMATS);
        store.load(vec![record("/a", 200, 0), record("/b", 500, 0), record("/a", 500, 0)]);
        lists.set_filter("path:/a").unwrap();
        assert!(lists.set_filter("status:abc").is_err());
        store.load(vec![record("/a", 503, 0), record("/b", 200, 0)]);
        lists.update(None);
        assert_eq!((lists.live.row_count(), lists.errors.row_count()), (3, 2));
        assert_eq!((lists.live.position("2"), lists.live.position("4")), (Some(1), Some(2)));
        assert_eq!(lists.errors.row(1).unwrap().cell_text(1), "503");
    }
}
