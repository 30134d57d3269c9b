//! The line-by-line interface for `qd-logs-view`, which indexes blocks of a file in any order. Other crates use
//! [`crate::Scanner`].

use crate::Entry;
pub use crate::decode;
pub use crate::entry::fields::is_time_or_level;
pub use crate::entry::{EntryParts, parse_line};
pub use crate::format::journald::stated_level;
pub use crate::format::level::{INFO, LEVELS, Level, UNKNOWN, severity};
pub use crate::format::logfmt::pairs as logfmt_pairs;
pub use crate::format::syntax::written_time;
pub use crate::format::text::unescape;
pub use crate::format::{
    CONTINUES, EntryOrder, EntryState, LOOKAHEAD, MAX_ENTRY_BYTES, MAX_TRACE_BYTES, Profile, Reader, SampleLine,
    TraceHints, detect, has_matched, inline_format, may_be_styled, table_format,
};
pub use crate::resolve::Resolver;
pub use crate::rules::source_settings;
pub use crate::settings::SourceSettings;
pub use crate::stamp::{Missing, NONE, SECOND};

/// Exports, and other JSON that is not one record a line.
pub mod records {
    pub use crate::records::{RecordReader, is_needed};
}

/// Returns whether a line, without its wrapper, has the shape of a line of a stack trace.
pub fn is_trace_line(format: &crate::Format, line: &[u8]) -> bool {
    format.is_trace_line(line)
}

/// Returns whether a header or the user's pattern names a format's fields, so that a line alone does not.
pub fn has_unlabelled_fields(format: &crate::Format) -> bool {
    format.has_unlabelled_fields()
}

pub use crate::secret_columns::columns;

/// Returns whether the entry's fields have been parsed already.
#[inline]
pub fn is_parsed(entry: &Entry<'_>) -> bool {
    entry.parsed.get().is_some()
}

/// Returns the entry's level in the form that the index stores.
#[inline]
pub fn level_number(entry: &Entry<'_>) -> Level {
    entry.level
}

/// Sets the number of the entry's first line.
#[inline]
pub fn set_line_number(entry: &mut Entry<'_>, number: Option<u64>) {
    entry.number = number;
}
