//! One row as values, text, JSON and filter input.

use std::cell::OnceCell;

use qd_core::{Fields, Timestamp, Value, ValueRef};
use qd_host_model::{HostState, Interval};
use qd_services::Service;
use serde_json::{Map, json};

use crate::{
    Column, Format, Item, TableKind,
    column::to_json,
    services::{self, ListedService},
};

/// Deeper rows of a tree are indented no further.
const MAX_INDENT: usize = 12;

/// An item with the samples that its rates come from.
#[derive(Debug, Clone, Copy)]
pub struct Row<'a> {
    /// The item.
    pub item: &'a Item,
    /// The number of its ancestors, in a tree.
    pub depth: Option<usize>,
    /// False if it is listed although it does not match the query.
    pub is_match: bool,
    kind: TableKind,
    interval: Interval<'a>,
    pub(crate) listed: Option<ListedService<'a>>,
}

impl<'a> Row<'a> {
    /// Creates a row of any item of this kind, even one that the state lacks. Its rates are then unknown.
    #[must_use]
    pub fn new(kind: TableKind, state: &'a HostState, item: &'a Item) -> Self {
        Self {
            item,
            depth: None,
            is_match: true,
            kind,
            interval: state.interval(),
            listed: None,
        }
    }

    /// Returns the service, for a row that a table of services has returned.
    #[must_use]
    pub fn service(&self) -> Option<&'a Service> {
        self.listed.map(|listed| listed.service)
    }

    /// Returns its service, as far as that is known without reading files, as labels with their values. Empty lists are left out.
    #[must_use]
    pub fn service_details(&self) -> Vec<(&'static str, Vec<String>)> {
        let Some(service) = self.service() else {
            return Vec::new();
        };
        let [rate, errors, source] = ["req", "errors", "source"].map(|name| self.named_text(name));
        let work = match (service.work.rate, service.work.failure_share()) {
            (Some(_), Some(_)) => format!("{rate} a second, {errors} failed; source: {source}"),
            (Some(_), None) => format!("{rate} a second, share of failures unknown; source: {source}"),
            (None, _) => "unknown: no log has its successes and failures".to_owned(),
        };
        let cell = |name: &'static str| (name, vec![self.named_text(name)]);
        let callers = service.callers.iter().map(|peer| services::peer_text(peer, false));
        let upstreams = service.upstreams.iter().map(|peer| services::peer_text(peer, true));
        let mut details = vec![
            cell("service"),
            (
                "also named",
                Vec::from_iter(service.other_names().into_iter().map(str::to_owned)),
            ),
            cell("state"),
            cell("failing"),
            ("work", vec![work]),
            cell("backlog"),
            cell("kind"),
            cell("endpoint"),
            ("listens", service.addresses()),
            ("callers", callers.collect()),
            ("upstreams", upstreams.collect()),
        ];
        details.retain(|(_, values)| !values.is_empty());
        details
    }

    /// Returns the value in a column.
    #[must_use]
    pub fn value(&self, column: &Column) -> Value {
        match column.service_value.zip(self.listed) {
            Some((value, listed)) => value(&listed),
            None => (column.value)(self.item, &self.interval),
        }
    }

    /// Returns the text in a column. In a tree, the first column is indented.
    #[must_use]
    pub fn text(&self, column: &Column) -> String {
        let own = column.text.and_then(|text| text(self.item, &self.interval));
        let own = own.or_else(|| column.service_text?(&self.listed?));
        let text = own.unwrap_or_else(|| column.format.text(&self.value(column), self.interval.current.time));
        match self.depth {
            Some(depth @ 1..) if self.kind.column_index(column.field()) == Some(0) => {
                let name = match self.item {
                    Item::Cgroup(_) => text.rsplit('/').next().unwrap_or(&text),
                    _ => &text,
                };
                format!("{}{name}", "  ".repeat(depth.min(MAX_INDENT)))
            }
            _ => text,
        }
    }

    /// Returns the text in the column with this name, or a dash if there is no such column.
    #[must_use]
    pub fn named_text(&self, name: &str) -> String {
        let column = self.kind.column(name);
        column.map_or_else(|| "-".to_owned(), |column| self.text(column))
    }

    /// Returns an object with every column in base units, and null for unknown values.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let columns = self.kind.columns().iter().filter(|column| !column.key.is_empty());
        let mut object: Map<_, _> = columns
            .map(|column| (column.key.to_owned(), to_json(&self.value(column))))
            .collect();
        let mut add = |key: &str, value| object.insert(key.to_owned(), value);
        match self.item {
            Item::Finding(finding) => add("evidence", json!(finding.evidence)),
            Item::Process(process) => add("arguments", json!(process.info.command)),
            Item::Resource(resource) => {
                let metrics = resource.metrics.iter();
                let metrics = metrics.map(|metric| (metric.key, to_json(&metric.value)));
                add("details", metrics.collect())
            }
            Item::Service(service) => {
                add("ports", json!(service.ports()));
                add("addresses", json!(service.addresses()))
            }
            _ => None,
        };
        if let Some(service) = self.service() {
            for (key, value) in services::json_fields(service) {
                add(key, value);
            }
        }
        if let Some(depth) = self.depth {
            add("depth", depth.into());
        }
        object.into()
    }

    /// Returns the row as input for a filter.
    #[must_use]
    pub fn fields(self) -> impl Fields + 'a {
        RowFields {
            row: self,
            values: OnceCell::new(),
        }
    }
}

/// Computes only the values that a filter requests.
struct RowFields<'a> {
    row: Row<'a>,
    values: OnceCell<Vec<OnceCell<Value>>>,
}

impl Fields for RowFields<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let (columns, index) = (self.row.kind.columns(), self.row.kind.column_index(name)?);
        let values = self.values.get_or_init(|| vec![OnceCell::new(); columns.len()]);
        Some(values[index].get_or_init(|| self.row.value(&columns[index])).as_ref())
    }

    /// Searches names and IDs. A number would otherwise match amounts by chance.
    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        let is_searched = |column: &&Column| {
            // A name selects a service, and not its peers or all services whose figures come from a "log".
            let is_about_others = column.service_value.is_some() && !["service", "names"].contains(&column.label);
            matches!(column.format, Format::Name | Format::Text) && !is_about_others
                || column.format == Format::Id && column.field() == "pid"
        };
        let mut columns = self.row.kind.columns().iter().filter(is_searched);
        columns.any(|column| found(&self.row.value(column).as_ref().text()))
    }

    fn has_whole_process_name(&self) -> bool {
        let Row { item, interval, .. } = self.row;
        let process = item.process_id().and_then(|id| interval.current.process(id));
        process.is_some_and(|process| process.info.whole_name().is_some())
    }

    fn time(&self) -> Option<Timestamp> {
        match self.row.item {
            Item::Finding(finding) => Some(finding.since),
            Item::Process(process) => Some(self.row.interval.current.start_time(process.id)),
            _ => None,
        }
    }
}
