//! Joins rows into entries, for callers that read a view row by row.

use qd_logs_entry::Entry;
use qd_logs_entry::internal::{EntryParts, UNKNOWN};

use crate::row::{LineNumber, Row};

/// The rows of one entry. They hold on to their blocks of the log, each of 64 KiB or more.
#[derive(Debug, Clone)]
pub struct EntryRows {
    first: Row,
    rest: Vec<Row>,
}

impl EntryRows {
    /// Starts an entry with its first row.
    pub fn new(first: Row) -> EntryRows {
        EntryRows {
            first,
            rest: Vec::new(),
        }
    }

    /// Adds a row if it continues this entry, and returns whether it does.
    pub fn push(&mut self, row: &Row) -> bool {
        let continues = row.continues && row.pos.source == self.first.pos.source;
        self.rest.extend(continues.then(|| row.clone()));
        continues
    }

    /// Joins the entries that are the parts of one stack trace.
    pub fn from_parts(parts: Vec<EntryRows>) -> Option<EntryRows> {
        parts.into_iter().reduce(|mut whole, part| {
            whole.rest.push(part.first);
            whole.rest.extend(part.rest);
            whole
        })
    }

    /// Returns the first row.
    pub fn first(&self) -> &Row {
        &self.first
    }

    /// Returns all rows.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        std::iter::once(&self.first).chain(&self.rest)
    }

    /// Calls `read` with the entry, as filters see it. `source` is the name of its source.
    pub fn read<T>(&self, source: &str, read: impl FnOnce(&Entry<'_>) -> T) -> T {
        let (first, mut whole) = (&self.first, self.first.text());
        let head_length = whole.len();
        for row in &self.rest {
            whole.to_mut().extend(["\n", &row.text()]);
        }
        let parts = EntryParts {
            source,
            number: match first.number {
                LineNumber::At(number) => Some(number),
                LineNumber::FromEnd(_) | LineNumber::Unknown => None,
            },
            time: first.time,
            level: first.level.map_or(UNKNOWN, |level| level as u8),
            format: first.format.as_ref(),
            record: first.record.as_ref(),
            head: &whole[..head_length],
            joined: first.joined.as_deref(),
            whole: &whole,
        };
        read(&parts.into_entry())
    }
}

/// Groups a sequence of rows into entries.
#[derive(Debug, Default)]
pub struct EntryJoiner(Option<EntryRows>);

impl EntryJoiner {
    /// Adds a row, and returns the entry before it if that is complete. A row that continues an entry which was not
    /// added starts one.
    pub fn push(&mut self, row: &Row) -> Option<EntryRows> {
        if self.0.as_mut().is_some_and(|entry| entry.push(row)) {
            return None;
        }
        self.0.replace(EntryRows::new(row.clone()))
    }

    /// Returns the last entry.
    pub fn finish(&mut self) -> Option<EntryRows> {
        self.0.take()
    }
}
