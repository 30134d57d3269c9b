//! Positions, rows and screens for panes, and conditions on entries.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use qd_core::{Record, Severity, Timestamp};
use qd_logs_entry::internal::{CONTINUES, decode, parse_line, severity, written_time};
use qd_logs_entry::{Entry, Format, Parsed, WrittenTime};

use crate::block::Lines;
use crate::observed::FilterProblem;
use crate::source::Source;

/// The position of a line. It stays valid during indexing, filter changes and file growth, but not after truncation. A
/// stale position resolves to the nearest existing one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Pos {
    /// The source ID.
    pub source: u32,
    /// The source's generation, which increases on truncation.
    pub generation: u32,
    /// The block in which the line starts: 64 KiB of a file, or 256 records of a live source.
    pub block: u64,
    /// The line's index within the block.
    pub line: u32,
}

/// The number of a line in its own source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineNumber {
    /// Counted from the start; the first line is 1.
    At(u64),
    /// Counted from the end; the last line is 1. Used while earlier blocks are not indexed.
    FromEnd(u64),
    /// Neither side is indexed yet.
    Unknown,
}

/// One line for the screen. Cloning copies no text.
#[derive(Debug, Clone)]
pub struct Row {
    /// The line's position.
    pub pos: Pos,
    /// The line number within the source.
    pub number: LineNumber,
    /// The byte offset in the file.
    pub offset: u64,
    /// The entry's timestamp, with the source's clock offset applied.
    pub time: Option<Timestamp>,
    /// The entry's level.
    pub level: Option<Severity>,
    /// Whether the line continues the previous entry, as in a stack trace.
    pub continues: bool,
    /// Whether the line was truncated to [`crate::MAX_LINE`].
    pub cut: bool,
    /// The byte offset in the source, which leaves out holes.
    pub(crate) store_offset: u64,
    /// Its length in the source, which redaction does not change.
    pub(crate) store_len: u32,
    pub(crate) bytes: Bytes,
    pub(crate) format: Option<Format>,
    pub(crate) record: Option<Record>,
    /// The whole line, if this is the first fragment of a split one.
    pub(crate) joined: Option<Arc<str>>,
}

impl Row {
    /// Returns the row of the line at `pos` in its block.
    pub(crate) fn new(source: &Source, lines: &Lines, pos: Pos, number: LineNumber) -> Option<Row> {
        let line = lines.list.get(pos.line as usize)?;
        let in_store = lines.store_range(line);
        let store_offset = in_store.start;
        Some(Row {
            pos,
            number,
            offset: lines.holes.file_offset(store_offset),
            store_offset,
            store_len: (in_store.end - in_store.start) as u32,
            time: source.timestamp(line.time),
            level: severity(line.level),
            continues: line.format == CONTINUES,
            cut: line.cut,
            bytes: lines.data.slice(line.start as usize..(line.start + line.len) as usize),
            format: lines.profile.formats.get(usize::from(line.format)).cloned(),
            record: lines.records.get(pos.line as usize).cloned(),
            joined: lines.joined(line).cloned(),
        })
    }

    /// The raw bytes, without the end of line. They may hold escape sequences: show them through [`crate::sanitize()`].
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the line as text, with replacement characters for bytes that are not UTF-8.
    pub fn text(&self) -> Cow<'_, str> {
        decode::text(&self.bytes)
    }

    /// The name of the format that read it; none for a line that continues an entry.
    pub fn format(&self) -> Option<&str> {
        self.format.as_ref().map(Format::name)
    }

    /// Returns the timestamp in the line itself. [`Row::time`] may be that of an earlier line.
    pub fn written_time(&self) -> Option<WrittenTime> {
        written_time(self.format.as_ref()?, &self.bytes)
    }

    /// Returns the record of a live source's row.
    pub fn record(&self) -> Option<&Record> {
        self.record.as_ref()
    }

    /// Returns the format of an entry's first line.
    pub fn line_format(&self) -> Option<&Format> {
        self.format.as_ref()
    }

    /// Parses the row's typed fields from `text`, or from its record if it has one.
    pub fn parse<'a>(&'a self, text: &'a str) -> Parsed<'a> {
        parse_line(text, self.joined.as_deref(), self.format.as_ref(), self.record.as_ref())
    }
}

/// Rows around a position.
#[derive(Debug, Clone, Default)]
pub struct Screen {
    /// The rows in the order of the view.
    pub rows: Vec<Row>,
    /// The index of the row at, or first after, the requested position.
    pub at: usize,
    /// There is nothing before the first row.
    pub at_start: bool,
    /// There is nothing after the last row.
    pub at_end: bool,
    /// Filters are still being evaluated around here and the screen may be short; a wake-up follows.
    pub pending: bool,
}

/// A condition on entries, used by filters, searches and jumps. Implement it to add another language, such as VRL. It
/// is called on worker threads.
pub trait Predicate: Send + Sync {
    /// Whether the entry matches.
    fn matches(&self, entry: &Entry<'_>) -> bool;

    /// Whether no line in this raw text can match, so that per-line evaluation can be skipped.
    fn rules_out(&self, text: &[u8]) -> bool {
        let _ = text;
        false
    }

    /// Whether evaluating a screenful of blocks is too slow for the UI thread. If so, only workers call it.
    fn slow(&self) -> bool {
        false
    }

    /// Returns a comparison that could not be made on the entries so far.
    fn problem(&self) -> Option<FilterProblem> {
        None
    }

    /// Whether the result may depend on an entry's time or level. If not, a query may leave both unread.
    fn reads_time_or_level(&self) -> bool {
        true
    }

    /// Whether all entries that have the same level give the same result. Entries without a level may differ.
    fn reads_only_level(&self) -> bool {
        false
    }

    /// Returns its terms, if it is written in the shared filter language.
    fn query(&self) -> Option<&qd_core::filter::Query> {
        None
    }

    /// Whether to evaluate single lines rather than whole entries.
    fn by_line(&self) -> bool {
        false
    }
}

impl<F: Fn(&Entry<'_>) -> bool + Send + Sync> Predicate for F {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        self(entry)
    }
}

/// A shared predicate.
pub type SharedPredicate = Arc<dyn Predicate>;

/// A byte range in a line's text.
pub type Span = Range<usize>;
