//! Counts by fields and time, and the table that queries return.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use qd_core::filter::FieldType;
use qd_core::{Timestamp, TypedValue, Value, ValueRef};
use qd_logs_entry::internal::is_time_or_level;
use qd_logs_entry::{Entry, Result};
use serde_json::{Map, json};

use crate::filter::FilterSet;
use crate::repeats::RepeatCount;
use crate::segment::Segment;
use crate::stream::Scope;
use crate::stream::parallel::{Detail, query_threads};
use crate::view::View;

/// The maximum number of distinct groups. Entries in further groups are only counted in total.
pub const MAX_GROUPS: usize = 100_000;
/// The number of entries whose field names are offered for an unknown one.
const MAX_SAMPLED_ENTRIES: usize = 200;
const MAX_SAMPLED_SOURCES: usize = 16;
const MAX_SAMPLED_FIELDS: usize = 500;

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

struct Group {
    bucket: Option<i64>,
    values: Vec<Value>,
    count: u64,
}

/// Counts by group. A key is the bucket and each value's text, followed by 0xff, which UTF-8 does not have.
#[derive(Default)]
struct Counter {
    groups: HashMap<Box<[u8]>, Group, foldhash::fast::RandomState>,
    /// The number of entries in groups beyond the limit.
    unlisted: u64,
    repeats: RepeatCount,
    key: Vec<u8>,
}

/// Returns the value that stands for a group. A duration keeps its text, which printing would round.
fn group_label(value: TypedValue<'_>) -> Value {
    let text = value.text();
    match value.lossless() {
        ValueRef::Duration(_) if value.value().text() != text => (*text).into(),
        other => other.to_value(),
    }
}

impl Counter {
    fn add(&mut self, entry: &Entry<'_>, by: &[String], width: Option<i64>) {
        let bucket = width
            .zip(entry.time())
            .map(|(width, at)| at.0.div_euclid(width).saturating_mul(width));
        let count = entry.message_count();
        self.repeats.merge(RepeatCount::from_entry(entry));
        self.key.clear();
        if width.is_some() {
            self.key.extend_from_slice(&bucket.unwrap_or(i64::MIN).to_le_bytes());
        }
        for name in by {
            if let Some(value) = entry.group_value(name) {
                self.key.extend_from_slice(group_text(value).as_bytes());
            }
            self.key.push(0xff);
        }
        if let Some(group) = self.groups.get_mut(&*self.key) {
            group.count += count;
            return;
        }
        let values = by
            .iter()
            .map(|name| entry.group_value(name).map_or(Value::Null, group_label))
            .collect();
        self.groups.insert((*self.key).into(), Group { bucket, values, count });
    }

    /// Moves the counts of another thread here. A group is either counted whole or not listed.
    fn take_from(&mut self, other: &mut Counter) {
        self.repeats.merge(std::mem::take(&mut other.repeats));
        for (key, group) in other.groups.drain() {
            if let Some(known) = self.groups.get_mut(&key) {
                known.count += group.count;
            } else if self.groups.len() < MAX_GROUPS {
                self.groups.insert(key, group);
            } else {
                self.unlisted += group.count;
            }
        }
    }
}

/// Returns the text by which a value is grouped: as written, except that the numbers `1.5` and `1.50` are one group.
#[inline]
pub fn group_text(value: TypedValue<'_>) -> std::borrow::Cow<'_, str> {
    match value.value() {
        ValueRef::Float(_) => value.lossless().text(),
        _ => value.text(),
    }
}

impl View {
    pub(crate) fn source_names(&self) -> HashMap<u32, String> {
        self.shared()
            .sources
            .all()
            .iter()
            .map(|s| (s.id, s.name.clone()))
            .collect()
    }

    /// Returns the message for a field in which no filtered entry has a value, with similar names from the first entries.
    pub fn describe_missing_field(&self, name: &str) -> String {
        let mut schema = crate::schema();
        for source in self.shared().sources.all().iter().take(MAX_SAMPLED_SOURCES) {
            let mut left = MAX_SAMPLED_ENTRIES;
            // The query has reported any error.
            let _ = Segment::new(source).run(&FilterSet::default(), &mut |block| {
                Ok(block.each_entry(Scope::All, &mut |entry, _| {
                    entry.each_field(&mut |name, _| {
                        if schema.fields().len() < MAX_SAMPLED_FIELDS && schema.get(name).is_none() {
                            schema = std::mem::take(&mut schema).with(name.to_owned(), FieldType::Any, "");
                        }
                    });
                    left -= 1;
                    left > 0
                }))
            });
        }
        match schema.get(name) {
            Some(_) => format!("no matching entry has a value in the field `{name}`"),
            None => schema.unknown_field(name),
        }
    }

    /// Returns the number of filtered entries. Reads all of them, so do not call this on the UI thread.
    pub fn count_entries(&self) -> Result<u64> {
        let counts = self.fold_entries(Scope::Matching, &|| false, || 0, |count, _, _| *count += 1)?;
        Ok(counts.into_iter().sum())
    }

    /// Returns the number of entries in `text` that would pass the filters, if it were a source of this name.
    pub fn count_entries_in(&self, name: &str, text: Vec<u8>) -> Result<u64> {
        let shared = self.shared();
        let trial = View::for_queries(shared.options.clone())?;
        if let Some(redactor) = shared.settings.redactor() {
            trial.redact_with(redactor.clone());
        }
        trial.set_extractors(self.extractors());
        // Cached results belong to the sources of this view.
        let mut filters = self.save_filters();
        let level = filters.level.iter_mut().map(|(_, matcher)| matcher);
        for matcher in filters
            .filters
            .iter_mut()
            .map(|filter| &mut filter.matcher)
            .chain(level)
        {
            *matcher = Arc::new(matcher.without_cache());
        }
        trial.add_reader(name, Box::new(std::io::Cursor::new(text)))?;
        trial.restore_filters(&filters);
        trial.count_entries()
    }

    /// Counts the messages of the filtered entries by fields and time. Reads all of them, so do not call this on the UI
    /// thread.
    pub fn aggregate(&self, what: &Aggregate, cancelled: &dyn Fn() -> bool) -> Result<Table> {
        let width = what.bucket.map(|b| (b.as_nanos() as i64).max(1));
        let (total, share) = (Mutex::new(Counter::default()), MAX_GROUPS / query_threads());
        let add = |counter: &mut Counter, entry: &Entry<'_>, _| {
            counter.add(entry, &what.by, width);
            if counter.groups.len() >= share {
                total.lock().take_from(counter);
            }
        };
        let mut counters = vec![Counter::default()];
        if what.by.iter().any(|name| name == "line") {
            self.each_entry(cancelled, &mut |entry| {
                add(&mut counters[0], entry, true);
                Ok(true)
            })?;
        } else {
            let is_timed = width.is_some() || what.by.iter().any(|name| is_time_or_level(name));
            let detail = if is_timed {
                Detail::Everything
            } else {
                Detail::FieldsOnly
            };
            counters = self.fold(Scope::Matching, detail, cancelled, Counter::default, add)?;
        }
        let mut total = total.into_inner();
        counters.iter_mut().for_each(|counter| total.take_from(counter));
        let mut groups = Vec::from_iter(total.groups);
        groups.sort_by(|(x, a), (y, b)| {
            let by_text = || x.split(|c| *c == 0xff).cmp(y.split(|c| *c == 0xff));
            a.bucket.cmp(&b.bucket).then(b.count.cmp(&a.count)).then_with(by_text)
        });
        let is_missing =
            |n: &usize| !groups.is_empty() && groups.iter().all(|(_, group)| group.values[*n] == Value::Null);
        let warning = (0..what.by.len())
            .find(is_missing)
            .map(|n| self.describe_missing_field(&what.by[n]))
            .or_else(|| total.repeats.notice());
        if what.limit > 0 {
            groups.truncate(what.limit);
        }
        let mut rows = Vec::from_iter(groups.into_iter().map(|(_, group)| {
            let time = width.map(|_| group.bucket.map_or(Value::Null, |at| Timestamp(at).into()));
            Vec::from_iter(time.into_iter().chain(group.values).chain([Value::Uint(group.count)]))
        }));
        if rows.is_empty() && what.by.is_empty() && width.is_none() {
            rows.push(vec![Value::Uint(0)]);
        }
        let time = width.map(|_| "time".to_owned());
        Ok(Table {
            columns: time
                .into_iter()
                .chain(what.by.iter().cloned())
                .chain(["count".to_owned()])
                .collect(),
            rows,
            note: (total.unlisted > 0).then(|| format!("{} entries in further groups are not listed", total.unlisted)),
            warning,
        })
    }
}
