//! The rows of a table after filtering and sorting.

use std::{cmp::Ordering, sync::Arc};

use qd_core::{Bytes, Value};
use qd_host_model::{Edge, HostState, edges};
use qd_services::{ServiceFinder, Services};

use crate::{Item, Query, Row, Sort, TableKind, edge_json, services::ServiceRows, tree};

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) item: Item,
    /// The number of ancestors in a tree.
    pub(crate) depth: Option<usize>,
    /// False for a row that is only listed for its descendants, or that was inserted.
    pub(crate) is_match: bool,
}

/// The rows that match a [`Query`] in one state of the machine.
#[derive(Debug, Clone)]
pub struct Table {
    kind: TableKind,
    state: Arc<HostState>,
    entries: Vec<Entry>,
    matches: usize,
    total: usize,
    services: Option<Arc<ServiceRows>>,
}

impl Table {
    /// Selects and orders the rows. Services have no work and no problems: see [`Table::from_services`].
    #[must_use]
    pub fn new(kind: TableKind, state: &Arc<HostState>, query: &Query) -> Self {
        if kind == TableKind::Services {
            let (services, items) = ServiceRows::new(ServiceFinder::new(&state.sample).list(), false);
            return Self::from_items(kind, state, query, items, Some(Arc::new(services)));
        }
        Self::from_items(kind, state, query, kind.items(state), None)
    }

    /// Selects and orders services that were found with the state's facts.
    #[must_use]
    pub fn from_services(services: Services, state: &Arc<HostState>, query: &Query) -> Self {
        let (services, items) = ServiceRows::new(services, true);
        Self::from_items(TableKind::Services, state, query, items, Some(Arc::new(services)))
    }

    fn from_items(
        kind: TableKind,
        state: &Arc<HostState>,
        query: &Query,
        mut items: Vec<Item>,
        services: Option<Arc<ServiceRows>>,
    ) -> Self {
        if let Some(scope) = &query.scope {
            items.retain(|item| scope.contains(item));
        }
        let (total, filter) = (items.len(), query.filter.at(state.sample.time));
        let row = |index: usize| {
            let mut row = Row::new(kind, state, &items[index]);
            row.listed = services.as_ref().and_then(|services| services.get(row.item));
            row
        };
        let is_match = |index: &usize| filter.matches(&row(*index).fields());
        let mut matches: Vec<_> = (0..total).filter(is_match).collect();

        let order = query.order(kind);
        let values = |sort: &Sort| Vec::from_iter((0..total).map(|index| row(index).value(sort.column)));
        let keys: Vec<_> = order.iter().map(|sort| (values(sort), sort.is_descending)).collect();
        let by_keys = |a: &usize, b: &usize| {
            let by_key =
                |(values, is_descending): &(Vec<Value>, bool)| compare(&values[*a], &values[*b], *is_descending);
            keys.iter().map(by_key).find(|order| order.is_ne()).unwrap_or(a.cmp(b))
        };
        let limit = filter.limit().map(|limit| limit.try_into().unwrap_or(usize::MAX));
        if let Some(limit) = limit.or(query.limit).filter(|limit| *limit < matches.len()) {
            matches.select_nth_unstable_by(limit, by_keys);
            matches.truncate(limit);
        }
        let entries = if query.is_tree && kind.has_tree() {
            tree::arrange(&items, &matches, &by_keys)
        } else {
            matches.sort_unstable_by(by_keys);
            let entry = |index: &usize| Entry {
                item: items[*index].clone(),
                depth: None,
                is_match: true,
            };
            matches.iter().map(entry).collect()
        };
        Self {
            kind,
            state: Arc::clone(state),
            entries,
            matches: matches.len(),
            total,
            services,
        }
    }

    /// Inserts a row at an index or the end, for an item that the state lacks, such as a process that has exited.
    pub fn insert(&mut self, index: usize, item: Item) {
        let entry = Entry {
            item,
            depth: None,
            is_match: false,
        };
        self.entries.insert(index.min(self.entries.len()), entry);
    }

    /// Returns the kind.
    #[must_use]
    pub fn kind(&self) -> TableKind {
        self.kind
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of listed rows that match the filter themselves.
    #[must_use]
    pub fn matches(&self) -> usize {
        self.matches
    }

    /// Returns the number of rows in the scope, before filtering.
    #[must_use]
    pub fn total(&self) -> usize {
        self.total
    }

    /// Returns the row at an index.
    #[must_use]
    pub fn row(&self, index: usize) -> Option<Row<'_>> {
        let entry = self.entries.get(index)?;
        let mut row = self.row_for(&entry.item);
        (row.depth, row.is_match) = (entry.depth, entry.is_match);
        Some(row)
    }

    /// Returns the row of an item of this kind, also of one that the filter hides.
    #[must_use]
    pub fn row_for<'a>(&'a self, item: &'a Item) -> Row<'a> {
        let mut row = Row::new(self.kind, &self.state, item);
        row.listed = self.services.as_ref().and_then(|services| services.get(item));
        row
    }

    /// Returns the rows in order.
    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> + Clone {
        (0..self.len()).filter_map(|index| self.row(index))
    }

    /// Returns the index of the row with this [`Item::key`].
    #[must_use]
    pub fn position(&self, key: &str) -> Option<usize> {
        // The keys of the long tables start with a number, which is cheaper to compare than to format.
        let number = key.split(' ').next().and_then(|word| word.parse::<u64>().ok());
        let is_candidate = |item: &Item| match item {
            Item::Process(process) => Some(process.id.pid.into()) == number,
            _ => item.as_socket().is_none_or(|socket| Some(socket.cookie) == number),
        };
        let mut items = self.entries.iter().map(|entry| &entry.item);
        items.position(|item| is_candidate(item) && item.key() == key)
    }

    /// Returns [`Table::select_edges`] for a recording without facts.
    #[must_use]
    pub fn edges(&self) -> Vec<Edge> {
        self.select_edges(edges(&self.state.sample, &self.state.findings))
    }

    /// Returns the connections of the listed processes or services, or `all` if no row is filtered out.
    #[must_use]
    pub fn select_edges(&self, mut all: Vec<Edge>) -> Vec<Edge> {
        if self.matches < self.total {
            all.retain(|edge| self.entries.iter().any(|entry| entry.item.has_edge(edge)));
        }
        all
    }

    /// Returns [`Table::to_json_with_edges`] for a recording without facts.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let edges = (self.kind == TableKind::Services).then(|| self.edges());
        self.to_json_with_edges(&edges.unwrap_or_default())
    }

    /// Returns the rows as a JSON array. A service also has its `connections` among `edges`.
    #[must_use]
    pub fn to_json_with_edges(&self, edges: &[Edge]) -> serde_json::Value {
        let object = |row: Row<'_>| {
            let mut object = row.to_json();
            if self.kind == TableKind::Services {
                object["connections"] = edges
                    .iter()
                    .filter(|edge| row.item.has_edge(edge))
                    .map(edge_json)
                    .collect();
            }
            object
        };
        self.rows().map(object).collect()
    }
}

/// Orders two values of one column.
fn compare(a: &Value, b: &Value, is_descending: bool) -> Ordering {
    let number = |value: &Value| match *value {
        Value::Bool(value) => f64::from(u8::from(value)),
        Value::Int(n) => n as f64,
        Value::Uint(n) | Value::Bytes(Bytes(n)) => n as f64,
        Value::Float(n) => n,
        Value::Duration(duration) => duration.as_secs_f64(),
        Value::Time(at) => at.0 as f64,
        Value::Null | Value::Str(_) | Value::Blob(_) => 0.0,
    };
    let order = match (a, b) {
        (Value::Null, _) | (_, Value::Null) => return (*a == Value::Null).cmp(&(*b == Value::Null)),
        (Value::Str(a), Value::Str(b)) => a.cmp(b),
        _ => number(a).total_cmp(&number(b)),
    };
    if is_descending { order.reverse() } else { order }
}
