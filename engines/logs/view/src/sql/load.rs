//! Reads the columns that a statement needs from the entries of a view.

use std::collections::HashMap;

use qd_core::TypedValue;
use qd_logs_entry::internal::is_parsed;
use qd_logs_entry::{Entry, Result};
use regex::bytes::Regex;

use super::collation::Collation;
use super::column::{Column, ColumnType, Profile};
use super::plan::Plan;
use super::store::{CHUNK_BYTES, Cell, Chunk, ChunkStore, Rows, end_row};
use crate::stream::parallel::{Detail, SegmentSink};
use crate::view::View;

/// The number of fields that become columns.
pub(super) const MAX_FIELD_COLUMNS: usize = 1000;
/// The number of entries that are checked for a field which a column hides.
const MAX_CHECKED_ENTRIES: u64 = 1000;

/// A column that every log has. It hides a field of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FixedColumn {
    Line,
    Time,
    Level,
    Source,
    Body,
    Fields,
}

impl FixedColumn {
    pub(super) const ALL: [FixedColumn; 6] = [
        Self::Line,
        Self::Time,
        Self::Level,
        Self::Source,
        Self::Body,
        Self::Fields,
    ];

    pub(super) fn name<'a>(self) -> &'a str {
        match self {
            Self::Line => "line",
            Self::Time => "time",
            Self::Level => "level",
            Self::Source => "source",
            Self::Body => "body",
            Self::Fields => "fields",
        }
    }

    fn column(self, plan: &Plan) -> Column {
        let kind = match self {
            Self::Line => ColumnType::Integer,
            Self::Time => ColumnType::Text(Collation::Timestamp),
            Self::Level => ColumnType::Text(Collation::Level),
            _ => ColumnType::Text(Collation::Binary),
        };
        Column::new(self.name(), kind, plan.fixed.iter().position(|fixed| *fixed == self))
    }

    fn write(self, entry: &Entry<'_>, row: &mut Vec<u8>) {
        let json;
        let cell = match self {
            Self::Line => entry
                .number()
                .map_or(Cell::Null, |number| Cell::Integer(number as i64, b"")),
            Self::Time => entry.time().map_or(Cell::Null, |time| Cell::Time(time.0)),
            Self::Level => entry
                .level()
                .map_or(Cell::Null, |level| Cell::Text(level.name().as_bytes())),
            Self::Source => Cell::Text(entry.source().as_bytes()),
            Self::Body => Cell::Text(entry.message().as_bytes()),
            Self::Fields => {
                json = serde_json::Value::Object(entry.fields_json()).to_string();
                Cell::Text(json.as_bytes())
            }
        };
        cell.write(row);
    }
}

/// A field's name in a statement. SQL ignores its case.
#[derive(Clone)]
struct FieldName<'a> {
    written: &'a str,
    lower: String,
    /// Matches the lines that may spell it in another way, so that the others need not be parsed.
    mention: Option<Regex>,
}

impl<'a> FieldName<'a> {
    fn new(written: &'a str) -> Self {
        let last_word = written.rsplit(|c: char| !c.is_ascii_alphanumeric() && c != '_').next();
        FieldName {
            written,
            lower: written.to_ascii_lowercase(),
            mention: last_word.and_then(|word| Regex::new(&format!(r"(?i-u)\b{word}\b")).ok()),
        }
    }

    /// Returns the entry's spelling and value, for an entry that lacks the name as it is written.
    fn find_other_case<'e>(&'e self, entry: &'e Entry<'_>) -> Option<(&'e str, TypedValue<'e>)> {
        if self.lower != self.written
            && let Some(value) = entry.value(&self.lower)
        {
            return Some((&self.lower, value));
        }
        let mut found = None;
        if is_parsed(entry)
            || self
                .mention
                .as_ref()
                .is_none_or(|it| it.is_match(entry.text().as_bytes()))
        {
            entry.each_field(&mut |name, value| {
                if name.eq_ignore_ascii_case(self.written) {
                    found = Some((name, value));
                }
            });
        }
        found
    }
}

/// Encodes consecutive entries. The alignment keeps those of different threads out of the same cache line.
#[derive(Clone)]
#[repr(align(128))]
struct Loader<'a> {
    plan: &'a Plan,
    store: &'a ChunkStore,
    names: Vec<FieldName<'a>>,
    /// One for each of `names`, or for each field that was found if all are loaded.
    profiles: Vec<Profile>,
    /// If all fields are loaded, the index in `profiles` of each spelling.
    indexes: HashMap<String, usize, foldhash::fast::RandomState>,
    has_too_many_fields: bool,
    /// A column that hides a field of the first entries.
    hiding: Option<FixedColumn>,
    buffer: Vec<u8>,
    chunks: Vec<Chunk>,
    count: u64,
}

impl<'a> Loader<'a> {
    fn new(plan: &'a Plan, store: &'a ChunkStore) -> Self {
        let names = Vec::from_iter(
            plan.fields
                .iter()
                .filter(|_| !plan.has_all_fields)
                .map(|name| FieldName::new(name)),
        );
        Loader {
            plan,
            store,
            profiles: vec![Profile::default(); names.len()],
            names,
            indexes: HashMap::default(),
            has_too_many_fields: false,
            hiding: None,
            buffer: Vec::new(),
            chunks: Vec::new(),
            count: 0,
        }
    }

    /// Returns the index of a field's profile, which is added when the field is first seen.
    fn index(&mut self, name: &str) -> Option<usize> {
        if let Some(index) = self.indexes.get(name) {
            return Some(*index);
        }
        if name.contains('\0')
            || FixedColumn::ALL
                .iter()
                .any(|fixed| fixed.name().eq_ignore_ascii_case(name))
        {
            return None;
        }
        let lower = name.to_ascii_lowercase();
        let index = self.indexes.get(&lower).copied().unwrap_or(self.profiles.len());
        if index == MAX_FIELD_COLUMNS {
            self.has_too_many_fields = true;
            return None;
        }
        if index == self.profiles.len() {
            self.profiles.push(Profile::default());
        }
        self.indexes.extend([(name.to_owned(), index), (lower, index)]);
        Some(index)
    }

    fn write_all_fields<'e>(&mut self, entry: &'e Entry<'_>) {
        let plan = self.plan;
        let is_named = |name: &str| plan.fields.iter().any(|field| field == name);
        let mut values: Vec<Option<(&str, TypedValue<'e>)>> = vec![None; self.profiles.len()];
        let mut set = |name: &'e str, value| {
            let Some(index) = self.index(name) else { return };
            values.resize(self.profiles.len(), None);
            if values[index].is_none_or(|(earlier, _)| earlier == name || is_named(name)) {
                values[index] = Some((name, value));
            }
        };
        entry.each_field(&mut set);
        // These derived fields are not listed.
        for derived in std::iter::once("duration_ms").chain(crate::REQUEST_FIELDS) {
            if plan.fields.iter().any(|name| name.eq_ignore_ascii_case(derived))
                && let Some(value) = entry.value(derived)
            {
                set(derived, value);
            }
        }
        for (value, profile) in values.into_iter().zip(&mut self.profiles) {
            match value {
                Some((name, value)) => profile.write(name, &value, &mut self.buffer),
                None => Cell::Null.write(&mut self.buffer),
            }
        }
    }

    /// Appends the rows of a loader with the same fields.
    fn merge(&mut self, later: Loader<'_>) {
        self.count += later.count;
        self.hiding = self.hiding.or(later.hiding);
        self.chunks.extend(later.chunks);
        self.profiles
            .iter_mut()
            .zip(later.profiles)
            .for_each(|(own, other)| own.merge(other));
    }
}

impl SegmentSink for Loader<'_> {
    fn add(&mut self, entry: &Entry<'_>) -> Result<()> {
        // The entries that are not stored still determine the columns and their types.
        let (is_stored, start) = (self.count < self.plan.max_rows, self.buffer.len());
        for fixed in self.plan.fixed.iter().filter(|_| is_stored) {
            fixed.write(entry, &mut self.buffer);
        }
        if self.plan.has_all_fields {
            self.write_all_fields(entry);
        } else if self.count < MAX_CHECKED_ENTRIES && self.hiding.is_none() {
            let hides = |fixed: &FixedColumn| self.plan.fixed.contains(fixed) && entry.value(fixed.name()).is_some();
            self.hiding = [FixedColumn::Source, FixedColumn::Line].into_iter().find(hides);
        }
        for (name, profile) in self.names.iter().zip(&mut self.profiles) {
            if let Some(value) = &entry.value(name.written) {
                profile.write(name.written, value, &mut self.buffer);
            } else if let Some((spelling, value)) = &name.find_other_case(entry) {
                profile.write(spelling, value, &mut self.buffer);
            } else {
                Cell::Null.write(&mut self.buffer);
            }
        }
        end_row(&mut self.buffer);
        if !is_stored {
            self.buffer.truncate(start);
        }
        self.count += 1;
        if self.buffer.len() >= CHUNK_BYTES {
            self.chunks.push(self.store.append(&self.buffer)?);
            self.buffer.clear();
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<()> {
        self.chunks.push(self.store.append(&std::mem::take(&mut self.buffer))?);
        Ok(())
    }
}

/// The contents of the table `log`.
pub(super) struct LogData {
    pub columns: Vec<Column>,
    pub rows: Rows,
    pub count: u64,
    /// A message that describes what was left out, if anything was.
    pub note: Option<String>,
    pub warning: Option<String>,
}

/// Loads at most `limit` entries.
pub(super) fn load(view: &View, plan: &Plan, limit: u64, cancelled: &dyn Fn() -> bool) -> Result<LogData> {
    let shared = view.shared();
    shared.finish_opening();
    let store = ChunkStore::new(&shared.options.spill_dir);
    let (mut loader, mut note) = (Loader::new(plan, &store), None);
    let is_sequential = limit != u64::MAX
        || plan.has_all_fields
        || plan.fixed.contains(&FixedColumn::Line)
        || plan.needs_order && shared.sources.all().len() > 1;
    if is_sequential {
        view.each_entry(cancelled, &mut |entry| {
            if loader.count == limit {
                note = Some(format!("only the first {limit} entries were loaded"));
                return Ok(false);
            }
            loader.add(entry).map(|()| true)
        })?;
        loader.finish()?;
    } else {
        let is_timed = plan.fixed.contains(&FixedColumn::Time) || plan.fixed.contains(&FixedColumn::Level);
        let detail = if is_timed {
            Detail::Everything
        } else {
            Detail::FieldsOnly
        };
        for part in view.fold_segments(detail, cancelled, || loader.clone())? {
            loader.merge(part);
        }
    }
    let Loader {
        profiles,
        chunks,
        count,
        has_too_many_fields,
        hiding,
        ..
    } = loader;
    let mut columns = Vec::from(FixedColumn::ALL.map(|fixed| fixed.column(plan)));
    columns.extend(
        profiles
            .into_iter()
            .zip(plan.fixed.len()..)
            .filter_map(|(profile, slot)| Column::from_profile(profile, slot)),
    );
    let too_many = has_too_many_fields.then(|| format!("only the first {MAX_FIELD_COLUMNS} fields became columns"));
    Ok(LogData {
        warning: hiding.map(FixedColumn::name).map(|name| {
            format!("the column {name} is where an entry was read; the log's own field is fields->>'{name}'")
        }),
        columns,
        rows: Rows { store, chunks },
        count,
        note: note.or(too_many),
    })
}
