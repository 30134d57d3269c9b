//! Columns and rows of tables. A cell has a text for display and a typed value for filters and sorting.

use std::{borrow::Cow, cmp::Ordering, time::Duration};

use qd_core::{
    Bytes, Fields, Schema, Severity, Timestamp, Value, ValueRef,
    filter::{FieldType, TextSearch},
};
use qd_ui::Role;

use crate::{Sort, format};

/// A table column, which is also a filter field.
#[derive(Debug, Clone)]
pub struct Column {
    pub(crate) name: Cow<'static, str>,
    pub(crate) width: u16,
    pub(crate) kind: FieldType,
    doc: &'static str,
    alias: Option<&'static str>,
    values: &'static [&'static str],
    pub(crate) max_width: Option<u16>,
    pub(crate) min_table_width: u16,
    pub(crate) keeps_end: bool,
    pub(crate) is_main: bool,
    /// The direction, if the view orders its rows by this column.
    pub(crate) is_descending: Option<bool>,
}

impl Column {
    /// Creates a column. `width` is that of a usual cell plus one, and `doc` appears in filter completions.
    #[must_use]
    pub const fn new(name: &'static str, width: u16, kind: FieldType, doc: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            width,
            kind,
            doc,
            alias: None,
            values: &[],
            max_width: None,
            min_table_width: 0,
            keeps_end: false,
            is_main: false,
            is_descending: None,
        }
    }

    /// Creates a column whose name is only known at run time.
    #[must_use]
    pub fn named(name: String, width: u16) -> Self {
        Self {
            name: name.into(),
            ..Self::new("", width, FieldType::Any, "")
        }
    }

    /// Adds another field name for filters, for a header such as `req/s` that is not a valid one.
    #[must_use]
    pub const fn alias(mut self, alias: &'static str) -> Self {
        self.alias = Some(alias);
        self
    }

    /// Declares the usual values. A filter for any other is refused, unless a row has it.
    #[must_use]
    pub const fn values(mut self, values: &'static [&'static str]) -> Self {
        self.values = values;
        self
    }

    /// Lets it grow to this width. A table with such columns shares its spare width equally among them.
    #[must_use]
    pub const fn up_to(mut self, width: u16) -> Self {
        self.max_width = Some(width);
        self
    }

    /// Hides it in a narrower table, unless the table is sorted by it or scrolled sideways.
    #[must_use]
    pub const fn from_table_width(mut self, width: u16) -> Self {
        self.min_table_width = width;
        self
    }

    /// Cuts a long text at its start instead of its end, as suits paths.
    #[must_use]
    pub const fn keep_end(mut self) -> Self {
        self.keeps_end = true;
        self
    }

    /// Makes it the main column in place of the first. Others are dropped until it fits or has half of the table.
    #[must_use]
    pub const fn main(mut self) -> Self {
        self.is_main = true;
        self
    }

    /// Declares that the view returns its rows in ascending order of this column, which the heading then shows.
    #[must_use]
    pub const fn ascending(mut self) -> Self {
        self.is_descending = Some(false);
        self
    }

    /// Like [`Column::ascending`], for the largest value first.
    #[must_use]
    pub const fn descending(mut self) -> Self {
        self.is_descending = Some(true);
        self
    }

    pub(crate) fn is_numeric(&self) -> bool {
        matches!(self.kind, FieldType::Number | FieldType::Duration | FieldType::Bytes)
    }

    pub(crate) fn field_names(&self) -> impl Iterator<Item = &str> {
        let is_valid = |name: &&str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_.".contains(c));
        Some(&*self.name).filter(is_valid).into_iter().chain(self.alias)
    }

    /// Returns the filter fields of a table.
    #[must_use]
    pub fn schema(columns: &[Column]) -> Schema {
        Self::schema_with_rows::<()>(columns, &[])
    }

    /// Returns the filter fields, with the values that `rows` have besides the declared ones.
    pub(crate) fn schema_with_rows<T>(columns: &[Column], rows: &[Row<T>]) -> Schema {
        let mut schema = Schema::empty();
        for (index, column) in columns.iter().enumerate() {
            let cells = rows.iter().filter_map(|row| row.cells.get(index));
            let seen = cells
                .map(|cell| cell.value.as_ref().text().into_owned())
                .filter(|text| !text.is_empty());
            for name in column.field_names() {
                schema = schema.with(name.to_owned(), column.kind, column.doc);
                if !column.values.is_empty() {
                    let declared = column.values.iter().map(|value| (*value).to_owned());
                    schema = schema.with_values(name.to_owned(), declared.chain(seen.clone()));
                }
            }
            if column.kind == FieldType::Text {
                schema = schema.with_text_search(TextSearch::UnknownNames);
            }
        }
        schema
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Cell {
    pub(crate) text: String,
    pub(crate) value: Value,
    pub(crate) role: Option<Role>,
}

/// A table row that stands for an item of type `T`. The builder methods append one cell each.
#[derive(Debug, Clone)]
pub struct Row<T> {
    /// Identifies the row, so that the selection stays on it when other rows change.
    pub key: String,
    /// The item, for actions and details.
    pub item: T,
    /// The timestamp, for the time cursor and `since:` filters.
    pub time: Option<Timestamp>,
    /// Whether a mark is drawn before the row.
    pub is_marked: bool,
    pub(crate) role: Role,
    pub(crate) section: Option<&'static str>,
    pub(crate) cells: Vec<Cell>,
}

impl<T> Row<T> {
    /// Creates a row without cells.
    pub fn new(key: impl Into<String>, item: T) -> Self {
        Self {
            key: key.into(),
            item,
            time: None,
            is_marked: false,
            role: Role::Text,
            section: None,
            cells: Vec::new(),
        }
    }

    /// Converts the item.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Row<U> {
        Row {
            key: self.key,
            item: convert(self.item),
            time: self.time,
            is_marked: self.is_marked,
            role: self.role,
            section: self.section,
            cells: self.cells,
        }
    }

    /// Appends a cell whose text differs from its value.
    #[must_use]
    pub fn cell(mut self, text: impl Into<String>, value: impl Into<Value>) -> Self {
        self.cells.push(Cell {
            text: text.into(),
            value: value.into(),
            role: None,
        });
        self
    }

    /// Appends a text cell.
    #[must_use]
    pub fn text(self, text: impl Into<String>) -> Self {
        let text = text.into();
        let value = Value::from(text.as_str());
        self.cell(text, value)
    }

    /// Appends a formatted value, or a dash if it is unknown.
    #[must_use]
    pub fn value<V: Into<Value> + Copy>(self, value: Option<V>, format: impl FnOnce(V) -> String) -> Self {
        self.cell(value.map_or_else(|| "-".to_owned(), format), value)
    }

    /// Appends a count.
    #[must_use]
    pub fn count(self, n: impl Into<Option<u64>>) -> Self {
        self.value(n.into(), format::count)
    }

    /// Appends a size.
    #[must_use]
    pub fn bytes(self, n: impl Into<Option<u64>>) -> Self {
        self.value(n.into().map(Bytes), |size| size.to_string())
    }

    /// Appends a duration.
    #[must_use]
    pub fn duration(self, duration: impl Into<Option<Duration>>) -> Self {
        self.value(duration.into(), format::duration)
    }

    /// Appends a rate.
    #[must_use]
    pub fn rate(self, n: impl Into<Option<f64>>) -> Self {
        self.value(n.into(), format::rate)
    }

    /// Sets the role of the last cell.
    #[must_use]
    pub fn accent(mut self, role: Role) -> Self {
        if let Some(cell) = self.cells.last_mut() {
            cell.role = Some(role);
        }
        self
    }

    /// Sets the role of the cells without an accent.
    #[must_use]
    pub fn role(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    /// Lists it under a heading, which adjacent rows share. A sorted or very low table has no headings.
    #[must_use]
    pub fn section(mut self, heading: &'static str) -> Self {
        self.section = Some(heading);
        self
    }

    /// Returns the displayed text of a cell.
    #[must_use]
    pub fn cell_text(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", |cell| &cell.text)
    }

    /// Returns the row as input for a filter.
    pub fn fields<'a>(&'a self, columns: &'a [Column]) -> impl Fields + 'a {
        RowFields(self, columns)
    }

    pub(crate) fn number(&self, column: usize) -> Option<f64> {
        match self.cells.get(column)?.value {
            Value::Int(n) => Some(n as f64),
            Value::Uint(n) | Value::Bytes(Bytes(n)) => Some(n as f64),
            Value::Float(n) => Some(n),
            Value::Duration(duration) => Some(duration.as_secs_f64()),
            Value::Time(time) => Some(time.0 as f64),
            _ => None,
        }
    }

    /// Orders two rows by a column of this type. Unknown numbers come last in both directions.
    pub(crate) fn compare(&self, other: &Self, sort: Sort, kind: FieldType) -> Ordering {
        let rank = |row: &Self| match kind {
            FieldType::Severity => row
                .cell_text(sort.column)
                .parse::<Severity>()
                .ok()
                .map(|level| f64::from(level as u8)),
            _ => row.number(sort.column),
        };
        let order = match (rank(self), rank(other)) {
            (Some(a), Some(b)) => a.total_cmp(&b),
            (None, None) => self.cell_text(sort.column).cmp(other.cell_text(sort.column)),
            (a, b) => return a.is_none().cmp(&b.is_none()),
        };
        if sort.is_descending { order.reverse() } else { order }
    }
}

/// Returns the heading above each of these adjacent rows, if it starts a section.
pub(crate) fn section_headings<'a, T: 'a>(
    rows: impl IntoIterator<Item = &'a Row<T>>,
) -> impl Iterator<Item = Option<&'static str>> {
    rows.into_iter().scan(None, |previous, row| {
        let starts_section = std::mem::replace(previous, row.section) != row.section;
        Some(row.section.filter(|_| starts_section))
    })
}

/// Sorts stably. It orders indexes, so that the binary has one copy of the algorithm instead of one for each pane.
pub(crate) fn sort<T>(items: &mut Vec<T>, compare: impl Fn(&T, &T) -> Ordering) {
    fn order(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
        let mut order: Vec<_> = (0..count).collect();
        order.sort_by(|a, b| compare(*a, *b));
        order
    }
    let order = order(items.len(), &|a, b| compare(&items[a], &items[b]));
    let mut unsorted: Vec<_> = items.drain(..).map(Some).collect();
    items.extend(order.into_iter().filter_map(|index| unsorted[index].take()));
}

struct RowFields<'a, T>(&'a Row<T>, &'a [Column]);

impl<T> Fields for RowFields<'_, T> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let index = self
            .1
            .iter()
            .position(|column| column.field_names().any(|field| field == name))?;
        Some(self.0.cells.get(index)?.value.as_ref())
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        // A cell's text may be an abbreviation of its value.
        self.0.cells.iter().any(|cell| {
            found(&cell.text)
                || matches!(cell.value, Value::Str(_) | Value::Blob(_)) && found(&cell.value.as_ref().text())
        })
    }

    fn time(&self) -> Option<Timestamp> {
        self.0.time
    }
}

/// Rows by index. Implement it for lists that are too long to format as a whole.
pub trait RowSource<T: Clone> {
    /// Returns the number of rows.
    fn row_count(&self) -> usize;

    /// Returns a row. Only visible rows are requested.
    fn row(&self, index: usize) -> Option<Cow<'_, Row<T>>>;

    /// Returns the index of the row with this key.
    fn position(&self, key: &str) -> Option<usize>;

    /// Returns the index of the row that is selected in follow mode.
    fn newest(&self) -> usize {
        self.row_count().saturating_sub(1)
    }
}

impl<T: Clone> RowSource<T> for Vec<Row<T>> {
    fn row_count(&self) -> usize {
        self.len()
    }

    fn row(&self, index: usize) -> Option<Cow<'_, Row<T>>> {
        self.get(index).map(Cow::Borrowed)
    }

    fn position(&self, key: &str) -> Option<usize> {
        self.iter().position(|row| row.key == key)
    }
}
