//! The object table, which is filtered and sorted here so that only visible rows are formatted, and the pickers.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use qd_core::{Filter, Schema, Timestamp, filter::FieldType};
use qd_kit::{Column, InputError, Row, RowSource};
use qd_kube::{ColumnType, RowHealth, Scope, Snapshot, Table};
use qd_ui::Role;

/// The widths to which long names and other texts are cut before a column is dropped.
const MIN_NAME_WIDTH: u16 = 20;
const MIN_NAMESPACE_WIDTH: u16 = 11;
const MAX_COLUMN_WIDTH: usize = 200;

pub(super) const NO_COLUMNS: &[Column] = &[Column::new("", 20, FieldType::Text, "")];
pub(super) const KIND_COLUMNS: &[Column] = &[
    Column::new("name", 26, FieldType::Keyword, "the resource type").up_to(36),
    Column::new("short", 10, FieldType::Text, "its short names").up_to(14),
    Column::new("group", 20, FieldType::Keyword, "its API group").up_to(36),
    Column::new("scope", 10, FieldType::Keyword, "namespace or cluster").values(&["namespace", "cluster"]),
];
pub(super) const NAME_COLUMNS: &[Column] = &[
    Column::new("name", 20, FieldType::Text, "the name").up_to(80),
    Column::new("", 7, FieldType::Keyword, "").alias("state"),
];

/// The subject of a row in any tab.
#[derive(Clone)]
pub(crate) enum Item {
    Object(Arc<qd_kube::Row>),
    Kind(String),
    Namespace(Scope),
    Context(String),
}

#[derive(Default)]
pub(super) struct ObjectList {
    pub(super) table: Option<Arc<Table>>,
    /// The rows after filtering and sorting; `None` if the table is shown as it is.
    selection: Option<Vec<Arc<qd_kube::Row>>>,
    pub(super) filter_text: String,
    filter: Filter,
    pub(super) sort_column: Option<usize>,
    /// The marked rows by key.
    pub(super) marked: BTreeMap<Box<str>, Arc<qd_kube::Row>>,
    pub(super) now: Timestamp,
    pub(super) is_stale: bool,
}

impl ObjectList {
    /// Returns the table's fields. Before they are known, any field is accepted.
    pub(super) fn schema(&self) -> Schema {
        self.table
            .as_ref()
            .map_or_else(|| Schema::empty().open(), |table| table.schema())
    }

    pub(super) fn set_filter(&mut self, text: &str) -> Result<(), InputError> {
        self.filter = Filter::checked(text, &self.schema(), &qd_kit::now())?;
        text.trim().clone_into(&mut self.filter_text);
        self.sync();
        Ok(())
    }

    pub(super) fn shown(&self) -> &[Arc<qd_kube::Row>] {
        let all = self.table.as_ref().map(|table| &table.rows);
        self.selection.as_ref().or(all).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the filter's result may change with time alone.
    pub(super) fn has_age_filter(&self) -> bool {
        let mut columns = self.table.iter().flat_map(|table| &table.columns);
        self.filter.slides()
            || columns.any(|column| column.column_type == ColumnType::Age && self.filter_text.contains(&column.field))
    }

    /// Applies the filter and the order, and forgets the marks of deleted objects.
    pub(super) fn sync(&mut self) {
        self.selection = None;
        let Some(table) = &self.table else { return };
        let order = self.sort_column.and_then(|index| {
            let column = table.columns.get(index)?;
            let is_count = matches!(column.column_type, ColumnType::Number | ColumnType::Restarts);
            let text = format!("sort:{}{}", if is_count { "-" } else { "" }, column.field);
            Filter::new(&text, &table.schema(), &qd_kit::now()).ok()
        });
        let filters = [&self.filter].into_iter().chain(&order);
        for filter in filters.filter(|filter| !filter.is_empty()) {
            let rows = self.selection.get_or_insert_with(|| table.rows.clone());
            table.select(rows, filter, self.now);
        }
        self.marked.retain(|key, marked| {
            table
                .position(key)
                .is_ok_and(|index| table.rows[index].uid == marked.uid)
        });
    }

    /// Returns columns that fit their cells. kubectl's wide ones appear only when nothing else has to be cut.
    pub(super) fn columns(&self) -> Vec<Column> {
        let Some(table) = self.table.as_ref().filter(|table| !table.columns.is_empty()) else {
            return NO_COLUMNS.to_vec();
        };
        let mut used = 2_u16;
        let column = |(index, column): (usize, &qd_kube::Column)| {
            let longest = table.max_len(index).max(column.title.len());
            let full = longest.min(MAX_COLUMN_WIDTH) as u16 + 2;
            let least = if column.field == "namespace" {
                MIN_NAMESPACE_WIDTH
            } else {
                MIN_NAME_WIDTH
            };
            let fitted = Column::named(column.title.clone(), least.min(full - 1)).up_to(full);
            used = used.saturating_add(full);
            if column.is_wide {
                fitted.from_table_width(used)
            } else {
                fitted
            }
        };
        table.columns.iter().enumerate().map(column).collect()
    }
}

impl RowSource<Item> for ObjectList {
    fn row_count(&self) -> usize {
        self.shown().len()
    }

    fn row(&self, index: usize) -> Option<Cow<'_, Row<Item>>> {
        let (table, object) = (self.table.as_ref()?, self.shown().get(index)?);
        let role = match object.health {
            _ if self.is_stale => Role::TextDim,
            RowHealth::Failing => Role::TextError,
            RowHealth::Warning => Role::TextWarn,
            RowHealth::Finished => Role::TextDim,
            _ => Role::Text,
        };
        let mut row = Row::new(&*object.key, Item::Object(Arc::clone(object))).role(role);
        row.time = qd_core::Fields::time(&table.fields(object, self.now));
        row.is_marked = self.marked.contains_key(&object.key);
        let cells = (0..table.columns.len()).map(|column| object.text(column, self.now));
        let row = cells.fold(row, |row, text| row.cell(text, qd_core::Value::Null));
        Some(Cow::Owned(row))
    }

    fn position(&self, key: &str) -> Option<usize> {
        match &self.selection {
            Some(rows) => rows.iter().position(|row| &*row.key == key),
            None => self.table.as_ref()?.position(key).ok(),
        }
    }
}

pub(super) fn kinds(snapshot: &Snapshot) -> Vec<Row<Item>> {
    let mut resources = Vec::from_iter(&snapshot.catalog.resources);
    resources.sort_by(|a, b| a.name.cmp(&b.name));
    let rows = resources.into_iter().map(|resource| {
        Row::new(resource.full_name(), Item::Kind(resource.full_name()))
            .text(&resource.name)
            .text(resource.short_names.join(","))
            .text(&resource.group)
            .text(if resource.is_namespaced { "namespace" } else { "cluster" })
    });
    rows.collect()
}

fn choice(name: &str, item: Item, is_active: bool) -> Row<Item> {
    Row::new(name, item)
        .text(name)
        .text(if is_active { "active" } else { "" })
        .accent(Role::TextOk)
}

pub(super) fn namespaces(snapshot: &Snapshot) -> Vec<Row<Item>> {
    let active = &snapshot.target.scope;
    let own = Vec::from_iter(Some(active.name().to_owned()).filter(|name| !name.is_empty()));
    let mut rows = vec![choice(
        "all namespaces",
        Item::Namespace(Scope::All),
        *active == Scope::All,
    )];
    for name in snapshot.catalog.namespaces.as_ref().unwrap_or(&own) {
        let item = Item::Namespace(Scope::Namespace(name.clone()));
        rows.push(choice(name, item, name == active.name()));
    }
    rows
}

pub(super) fn contexts(snapshot: &Snapshot) -> Vec<Row<Item>> {
    let active = snapshot.context.as_ref();
    let row = |name: &String| choice(name, Item::Context(name.clone()), active == Some(name));
    snapshot.contexts.iter().map(row).collect()
}
