//! Counts by fields and time, and the table that queries return.

use std::collections::HashMap;
use std::time::Duration;

use qd_core::{Timestamp, Value};
use serde_json::{Map, json};

use crate::error::Result;
use crate::export::{body, number};
use crate::row::Row;
use crate::stream::Order;
use crate::view::View;

/// The maximum number of distinct groups. Entries in further groups are only counted in total.
pub const MAX_GROUPS: usize = 100_000;

/// A table of results.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Table {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The rows.
    pub rows: Vec<Vec<Value>>,
    /// A message that describes omitted data, if any.
    pub note: Option<String>,
    /// A warning about a likely mistake in the query.
    pub warning: Option<String>,
}

impl Table {
    /// Returns each row as a JSON object. Of columns with the same name the last keeps it, and the others get a suffix
    /// such as `_1`.
    pub fn json(&self) -> Vec<serde_json::Value> {
        let mut names: Vec<String> = Vec::new();
        for (index, column) in self.columns.iter().enumerate() {
            let (mut name, mut suffix) = (column.clone(), 0);
            while self.columns[index + 1..].contains(&name) || names.contains(&name) {
                suffix += 1;
                name = format!("{column}_{suffix}");
            }
            names.push(name);
        }
        let cell = |value: &Value| match value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(value) => json!(value),
            Value::Int(value) => json!(value),
            Value::Uint(value) => json!(value),
            Value::Float(value) => json!(value),
            other => json!(other.to_string()),
        };
        let row = |row: &Vec<Value>| {
            let members = names.iter().cloned().zip(row.iter().map(cell));
            serde_json::Value::Object(members.collect::<Map<_, _>>())
        };
        self.rows.iter().map(row).collect()
    }
}

/// The time bucket and the displayed field values.
type Group = (Option<i64>, Vec<String>);

/// The grouping of a count query.
#[derive(Debug, Clone, Default)]
pub struct Aggregate {
    /// The fields to group by, which may include `level`, `source` and `format`.
    pub by: Vec<String>,
    /// The width of time buckets, to group by time as well.
    pub bucket: Option<Duration>,
    /// The maximum number of groups, largest first (earliest first with `bucket`). 0 means no limit.
    pub limit: usize,
}

fn lookup(row: &Row, source: &str, text: &str, parsed: &crate::Parsed<'_>, name: &str) -> Value {
    match name {
        "level" => row.level.map_or(Value::Null, |level| level.name().into()),
        _ => match parsed.get(name) {
            Some(value) => value.as_ref().to_value(),
            None if name == "source" => source.into(),
            None if name == "format" => row.format().unwrap_or("plain").into(),
            None if name == "body" || name == "message" => body(parsed, text).into(),
            None if name == "time" => row.time.map_or(Value::Null, Value::from),
            None if name == "line" => number(row).map_or(Value::Null, Value::Uint),
            None => Value::Null,
        },
    }
}

impl View {
    pub(crate) fn source_names(&self) -> HashMap<u32, String> {
        self.shared().sources().iter().map(|s| (s.id, s.name.clone())).collect()
    }

    /// Counts the filtered entries by fields and time. Reads all of them, so do not call this on the UI thread.
    pub fn aggregate(&self, what: &Aggregate, cancelled: &dyn Fn() -> bool) -> Result<Table> {
        let names = self.source_names();
        let width = what.bucket.map(|b| (b.as_nanos() as i64).max(1));
        let mut groups: HashMap<Group, (Vec<Value>, u64)> = HashMap::new();
        let mut other = 0;
        if what.by.is_empty() && what.bucket.is_none() {
            groups.insert(Group::default(), Default::default());
        }
        self.visit(Order::Any, cancelled, &mut |row| {
            if row.continues {
                return Ok(true);
            }
            let at = width.and_then(|width| row.time.map(|t| t.0.div_euclid(width).saturating_mul(width)));
            let source = names.get(&row.pos.source).map_or("", String::as_str);
            let values: Vec<Value> = if what.by.is_empty() {
                Vec::new()
            } else {
                let text = row.text();
                let parsed = row.parse(&text);
                what.by
                    .iter()
                    .map(|name| lookup(row, source, &text, &parsed, name))
                    .collect()
            };
            let key = (at, values.iter().map(ToString::to_string).collect());
            if groups.len() >= MAX_GROUPS && !groups.contains_key(&key) {
                other += 1;
            } else {
                groups.entry(key).or_insert((values, 0)).1 += 1;
            }
            Ok(true)
        })?;
        let mut found: Vec<_> = groups.into_iter().collect();
        found.sort_by(|((at, x), (_, n)), ((to, y), (_, m))| at.cmp(to).then(m.cmp(n)).then(x.cmp(y)));
        let mut columns: Vec<String> = what.bucket.iter().map(|_| "time".to_owned()).collect();
        columns.extend(what.by.iter().cloned());
        columns.push("count".to_owned());
        if what.limit > 0 {
            found.truncate(what.limit);
        }
        let rows = found.into_iter().map(|((at, _), (values, count))| {
            let time = what.bucket.map(|_| at.map_or(Value::Null, |at| Timestamp(at).into()));
            time.into_iter().chain(values).chain([Value::Uint(count)]).collect()
        });
        Ok(Table {
            columns,
            rows: rows.collect(),
            note: (other > 0).then(|| format!("{other} entries in further groups are not listed")),
            warning: None,
        })
    }
}
