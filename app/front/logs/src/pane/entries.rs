//! Reads the whole entries that lines belong to, and their typed fields.

use std::{cmp::Reverse, collections::HashMap};

use qd_core::{Quantity, TypedValue, ValueRef, filter::FieldType};
use qd_logs_view::{Anchor, Entry, EntryJoiner, EntryRows, MAX_ROWS, Row};

use super::LogView;

/// The numbers of lines that are read, in turn, to find one end of an entry.
const SEARCH_LINES: [usize; 3] = [2, 128, MAX_ROWS];
const MAX_SAMPLED_FIELDS: usize = 512;

/// A field of one entry.
pub(super) struct EntryField {
    pub(super) name: String,
    /// The value as it was written.
    pub(super) text: String,
    /// The filter for this value, if filters can name the field.
    pub(super) term: Option<String>,
}

impl EntryField {
    pub(super) fn new(entry: &Entry<'_>, name: &str, value: TypedValue<'_>) -> Self {
        let text = value.text().into_owned();
        let exact = match (value.value(), entry.level()) {
            (_, Some(level)) if matches!(name, "level" | "severity") => level.name(),
            // The text of a derived duration may be rounded.
            (ValueRef::Duration(duration), _) if qd_core::parse_duration(&text).ok() != Some(duration) => {
                &format!("{}ns", duration.as_nanos())
            }
            _ => &text,
        };
        let term = qd_logs_stats::filter_term(name, exact);
        Self {
            name: name.to_owned(),
            text,
            term,
        }
    }
}

/// A field of the entries near the cursor.
pub(super) struct SampledField {
    pub(super) name: String,
    /// The type of its values, unless all are missing.
    pub(super) kind: Option<FieldType>,
    pub(super) entries: u64,
}

fn field_type(value: TypedValue<'_>) -> Option<FieldType> {
    Some(match (value.value(), value.quantity()) {
        _ if value.is_missing() => return None,
        (ValueRef::Bool(_), _) => FieldType::Bool,
        (_, Some(Quantity::Duration(_))) => FieldType::Duration,
        (_, Some(_)) => FieldType::Number,
        _ => FieldType::Keyword,
    })
}

/// Calls `each` for the derived fields of the entry's request, which [`Entry::each_field`] does not list.
fn each_request_field(entry: &Entry<'_>, each: &mut dyn FnMut(&str, TypedValue<'_>)) {
    for name in qd_logs_view::REQUEST_FIELDS {
        if entry.parsed().get(name).is_none()
            && let Some(value) = entry.value(name)
        {
            each(name, value);
        }
    }
}

impl LogView {
    /// Returns the first line of a line's entry, if it is within reach.
    pub(super) fn entry_start(&self, row: &Row) -> Option<Row> {
        if !row.continues {
            return Some(row.clone());
        }
        SEARCH_LINES.into_iter().find_map(|count| {
            let before = self.logs.rows(Anchor::At(row.pos), count, 0).ok()?.rows;
            before
                .into_iter()
                .rfind(|other| !other.continues && other.pos.source == row.pos.source)
        })
    }

    /// Returns the entry that a line belongs to.
    pub(super) fn entry_of(&self, row: &Row) -> EntryRows {
        let first = self.entry_start(row).unwrap_or_else(|| row.clone());
        let whole = SEARCH_LINES.into_iter().find_map(|count| {
            let rows = self.logs.rows(Anchor::At(first.pos), 0, count).ok()?.rows;
            let mut entry = EntryRows::new(rows.first().filter(|row| row.pos == first.pos)?.clone());
            let may_continue = rows[1..].iter().all(|row| entry.push(row)) && rows.len() == count;
            (!may_continue || count == MAX_ROWS).then_some(entry)
        });
        whole.unwrap_or_else(|| EntryRows::new(first))
    }

    pub(super) fn read_entry<T>(&self, row: &Row, read: impl FnOnce(&Entry<'_>) -> T) -> T {
        self.entry_of(row).read(&self.source_name(row.pos.source), read)
    }

    /// Calls `each` with the entries that start in these consecutive lines, and with their first lines.
    pub(super) fn each_entry_in(&self, rows: &[Row], each: &mut dyn FnMut(&Row, &Entry<'_>)) {
        let mut joiner = EntryJoiner::default();
        let mut entries = Vec::from_iter(rows.iter().filter_map(|row| joiner.push(row)));
        entries.extend(joiner.finish().map(|last| self.entry_of(last.first())));
        for rows in entries.iter().filter(|rows| !rows.first().continues) {
            rows.read(&self.source_name(rows.first().pos.source), |entry| {
                each(rows.first(), entry)
            });
        }
    }

    pub(super) fn entry_fields(&self, row: &Row) -> Vec<EntryField> {
        let mut fields = Vec::new();
        self.read_entry(row, |entry| {
            entry.each_field(&mut |name, value| fields.push(EntryField::new(entry, name, value)));
        });
        fields
    }

    /// Returns the entry's fields, and then those that are derived for its request.
    pub(super) fn filterable_fields(&self, row: &Row) -> Vec<EntryField> {
        let mut fields = self.entry_fields(row);
        self.read_entry(row, |entry| {
            each_request_field(entry, &mut |name, value| {
                fields.push(EntryField::new(entry, name, value))
            });
        });
        fields
    }

    /// Returns the fields of the entries in these lines, the most frequent first.
    pub(super) fn sampled_fields(&self, rows: &[Row]) -> Vec<SampledField> {
        let (mut fields, mut indexes) = (Vec::<SampledField>::new(), HashMap::<String, usize>::new());
        self.each_entry_in(rows, &mut |_, entry| {
            let mut add = |name: &str, value: TypedValue<'_>| {
                let kind = field_type(value);
                if let Some(field) = indexes.get(name).map(|index| &mut fields[*index]) {
                    field.entries += 1;
                    field.kind = match (field.kind, kind) {
                        (Some(earlier), Some(kind)) if earlier != kind => Some(FieldType::Any),
                        (earlier, kind) => earlier.or(kind),
                    };
                } else if fields.len() < MAX_SAMPLED_FIELDS {
                    indexes.insert(name.to_owned(), fields.len());
                    fields.push(SampledField {
                        name: name.to_owned(),
                        kind,
                        entries: 1,
                    });
                }
            };
            entry.each_field(&mut |name, value| add(name, value));
            each_request_field(entry, &mut add);
        });
        fields.sort_by_key(|field| Reverse(field.entries));
        fields
    }
}
