//! The selection and order of a table's rows.

use std::sync::Arc;

use qd_core::{Filter, filter::SortOrder};
use qd_host_model::ProcessId;

use crate::{Column, Format, Item, TableKind, is_in_cgroup};

/// The error for a name that is not a column of the table.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown field `{name}` in {table}: expected {expected}")]
pub struct UnknownColumn {
    name: String,
    table: &'static str,
    expected: String,
}

impl UnknownColumn {
    fn new(kind: TableKind, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            table: kind.as_str(),
            expected: Vec::from_iter(kind.columns().iter().map(Column::field)).join(", "),
        }
    }
}

/// A column to sort by. Unknown values come last in either direction.
#[derive(Debug, Clone, Copy)]
pub struct Sort {
    /// The column.
    pub column: &'static Column,
    /// Whether the largest value comes first.
    pub is_descending: bool,
}

impl Sort {
    /// Sorts amounts with the largest first, `yes` before `no`, and anything else in ascending order.
    #[must_use]
    pub fn natural(column: &'static Column) -> Self {
        Self {
            column,
            is_descending: column.format.is_amount() || column.format == Format::Bool,
        }
    }

    /// Parses `FIELD` for the natural order, `+FIELD` for ascending or `-FIELD` for descending.
    pub fn parse(kind: TableKind, text: &str) -> Result<Self, UnknownColumn> {
        let name = text.strip_prefix(['+', '-']).unwrap_or(text);
        let mut sort = Self::natural(kind.column(name).ok_or_else(|| UnknownColumn::new(kind, name))?);
        if name != text {
            sort.is_descending = text.starts_with('-');
        }
        Ok(sort)
    }
}

/// A restriction to the rows that belong to something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// The processes in a cgroup and its descendants.
    Cgroup(Arc<str>),
    /// The processes of a unit.
    Unit(String),
    /// The sockets that a process owns, and those with these sorted inodes, which it shares with their owners.
    Sockets(ProcessId, Vec<u64>),
}

impl Scope {
    pub(crate) fn contains(&self, item: &Item) -> bool {
        match (self, item) {
            (Self::Cgroup(path), Item::Process(process)) => is_in_cgroup(process, path),
            (Self::Unit(name), Item::Process(process)) => process.info.unit.as_ref() == Some(name),
            (Self::Sockets(id, inodes), _) => item
                .as_socket()
                .is_some_and(|socket| socket.owner == Some(*id) || inodes.binary_search(&socket.inode).is_ok()),
            _ => false,
        }
    }
}

/// The rows to list, and their order.
#[derive(Debug, Clone, Default)]
pub struct Query {
    /// The filter, compiled with [`TableKind::schema`]. Its `sort:` and `limit:` apply too.
    pub filter: Filter,
    /// A restriction that applies before the filter.
    pub scope: Option<Scope>,
    /// Sort keys that take precedence over those of the filter.
    pub sort: Vec<Sort>,
    /// The maximum number of matches, unless the filter has a `limit:`.
    pub limit: Option<usize>,
    /// Whether rows are listed below their parents. The ancestors of matches are then listed too.
    pub is_tree: bool,
}

impl Query {
    /// Returns the sort keys, most significant first. A tree has no default order, so that it stays still.
    #[must_use]
    pub fn order(&self, kind: TableKind) -> Vec<Sort> {
        let from_filter = self.filter.sort().iter().filter_map(|key| {
            Some(Sort {
                column: kind.column(&key.field)?,
                is_descending: key.order == SortOrder::Descending,
            })
        });
        let mut order = Vec::from_iter(self.sort.iter().copied().chain(from_filter));
        if order.is_empty() && !self.is_tree {
            let columns = kind.default_order().iter().filter_map(|name| kind.column(name));
            order.extend(columns.map(Sort::natural));
        }
        order
    }
}
