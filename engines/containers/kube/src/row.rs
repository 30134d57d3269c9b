//! The rows of a table, and their fields for filters.

use qd_core::{Bytes, Fields, Timestamp, ValueRef, kube_quantity::parse_quantity};

use crate::{
    Column, ColumnType, ObjectName,
    age::{format_age, parse_age},
    table::parse_ratio,
};

/// How well an object is doing, judged by its cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowHealth {
    /// No cell shows a problem.
    Ok,
    /// It has completed successfully.
    Finished,
    /// It is starting, terminating or not fully ready, or is a warning event.
    Warning,
    /// It has crashed, keeps crashing or cannot start, or is a workload with no ready pod.
    Failing,
}

impl RowHealth {
    /// Returns the value of the `health` field.
    pub fn as_str(self) -> &'static str {
        match self {
            RowHealth::Ok => "ok",
            RowHealth::Finished => "finished",
            RowHealth::Warning => "warning",
            RowHealth::Failing => "failing",
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Cell {
    /// The part that does not change with time.
    pub(crate) text: Box<str>,
    /// The start of an age that is shown in place of the text, or after it if there is one.
    pub(crate) since: Option<Timestamp>,
    /// The text for filters, if it differs: all lines, of which `text` has the first, or both meanings of `health`.
    pub(crate) whole: Option<Box<str>>,
}

impl Cell {
    pub(crate) fn fixed(text: String) -> Cell {
        Cell {
            text: text.into(),
            since: None,
            whole: None,
        }
    }

    fn searched_text(&self) -> &str {
        self.whole.as_deref().unwrap_or(&self.text)
    }

    pub(crate) fn max_len(&self) -> usize {
        match self.since {
            None => self.text.len(),
            Some(_) if self.text.is_empty() => "2y364d".len(),
            Some(_) => self.text.len() + " (9m59s ago)".len(),
        }
    }
}

/// One object of a [`Table`].
#[derive(Debug, Clone)]
pub struct Row {
    /// `NAMESPACE/NAME`, which orders rows as the server does. The namespace may be empty.
    pub key: Box<str>,
    /// The object's UID; empty for kinds that the server computes.
    pub uid: Box<str>,
    /// The object's creation time.
    pub created: Option<Timestamp>,
    /// Its health.
    pub health: RowHealth,
    pub(crate) generation: i64,
    /// `KIND/NAME` of the Deployment, StatefulSet or DaemonSet that controls it.
    pub(crate) workload: Option<Box<str>>,
    pub(crate) cells: Box<[Cell]>,
    /// The time at which its restarts stop counting, and its health from then on.
    pub(crate) recovery: Option<(Timestamp, RowHealth)>,
}

impl Row {
    /// Returns the namespace, which is empty for a cluster-wide object.
    pub fn namespace(&self) -> &str {
        self.key.split_once('/').unwrap_or_default().0
    }

    /// Returns the object's name.
    pub fn name(&self) -> &str {
        self.key.split_once('/').unwrap_or_default().1
    }

    /// Returns the Deployment, StatefulSet or DaemonSet that controls the object, according to its metadata.
    pub fn workload(&self) -> Option<ObjectName> {
        let (kind, name) = self.workload.as_ref()?.split_once('/')?;
        Some(ObjectName::new(kind, self.namespace(), name))
    }

    /// Returns a cell as kubectl would print it at `now`. It may contain control characters.
    pub fn text(&self, column: usize, now: Timestamp) -> String {
        match self.cells.get(column) {
            Some(Cell {
                text,
                since: Some(since),
                ..
            }) if text.is_empty() => format_age(now.since(*since)),
            Some(Cell {
                text,
                since: Some(since),
                ..
            }) => format!("{text} ({} ago)", format_age(now.since(*since))),
            cell => cell.map(|cell| cell.text.to_string()).unwrap_or_default(),
        }
    }
}

/// A [`Row`] as input for a filter.
#[derive(Debug, Clone, Copy)]
pub struct RowFields<'a> {
    pub(crate) columns: &'a [Column],
    pub(crate) row: &'a Row,
    pub(crate) now: Timestamp,
}

impl Fields for RowFields<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let Some((column, cell)) = self
            .columns
            .iter()
            .zip(&self.row.cells)
            .find(|(column, _)| column.field == name)
        else {
            return Some(ValueRef::Str(match name {
                "name" => self.row.name(),
                "namespace" => self.row.namespace(),
                "health" => self.row.health.as_str(),
                _ => return None,
            }));
        };
        Some(match column.column_type {
            ColumnType::Text => ValueRef::Str(cell.searched_text()),
            ColumnType::Number | ColumnType::Restarts => ValueRef::Float(cell.text.parse().ok()?),
            ColumnType::Cpu | ColumnType::Percent => {
                ValueRef::Float(cell.text.trim_end_matches(['m', '%']).parse().ok()?)
            }
            ColumnType::Memory => ValueRef::Bytes(Bytes(parse_quantity(&cell.text)? as u64)),
            ColumnType::Ratio => ValueRef::Float(parse_ratio(&cell.text)?),
            ColumnType::Age => ValueRef::Duration(
                cell.since
                    .map(|since| self.now.since(since))
                    .or_else(|| parse_age(&cell.text))?,
            ),
        })
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.row.cells.iter().any(|cell| found(cell.searched_text()))
    }

    fn time(&self) -> Option<Timestamp> {
        match self.field("last_seen") {
            Some(ValueRef::Duration(age)) => Some(self.now.before(age)),
            _ => self.row.created,
        }
    }
}
