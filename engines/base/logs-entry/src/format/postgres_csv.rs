//! PostgreSQL's `csvlog`. A file of it is a table without a header. Inside a wrapper, its records are read as text.

use std::ops::Range;

use super::csv::Columns;
use super::fields::Field;
use super::fold::{Dialect, quoted_length};
use super::level::{self, Level};
use super::statement::Statement;
use super::text::{contains, part};
use super::{Family, Format, SampleLine};
use crate::stamp;

const FORMAT_NAME: &str = "postgres_csv";
/// The columns by their documented names, except that `user`, `db` and `pid` are named as in the text log.
#[rustfmt::skip]
const COLUMNS: [&str; 26] = [
    "log_time", "user", "db", "pid", "connection_from", "session_id", "session_line_num", "command_tag",
    "session_start_time", "virtual_transaction_id", "transaction_id", "error_severity", "sql_state_code", "message",
    "detail", "hint", "internal_query", "internal_query_pos", "context", "query", "query_pos", "location",
    "application_name", "backend_type", "leader_pid", "query_id",
];
/// The number of columns up to version 12. Version 13 has one more, and later ones have all.
const MIN_COLUMNS: usize = 23;
const SEVERITY: usize = 11;
const SQL_STATE: usize = 12;
const MESSAGE: usize = 13;
const QUERY: usize = 19;
/// A table has at least this many records for each other timestamped line. A sample may start inside a statement.
const MIN_RECORDS_PER_OTHER_LINE: usize = 10;

/// Returns the spans of the columns with their quotes, if this is a record. The first has any prefix, and the time.
fn columns(record: &[u8]) -> Option<Vec<Range<usize>>> {
    memchr::memchr_iter(b',', record).nth(MESSAGE - 1)?;
    let mut start = 0;
    let next = || {
        let rest = record.get(start..)?;
        let is_quoted = rest.starts_with(b"\"");
        let quoted = if is_quoted { quoted_length(rest, false) } else { 0 };
        let end = memchr::memchr(b',', &rest[quoted..]).map_or(record.len(), |at| start + quoted + at);
        Some(std::mem::replace(&mut start, end + 1)..end)
    };
    let columns = Vec::from_iter(std::iter::from_fn(next).take(COLUMNS.len()));
    columns.get(MESSAGE)?;
    let severity = &record[columns[SEVERITY].clone()];
    let is_severity = severity.first()?.is_ascii_uppercase() && level::word(severity).is_some();
    (is_severity && columns[SQL_STATE].len() == 5).then_some(columns)
}

/// Returns whether a line starts a record, after any prefix.
pub(super) fn is_record(line: &[u8]) -> bool {
    columns(line).is_some()
}

/// Returns the level of a record, which may lack its time.
pub(super) fn level(record: &[u8]) -> Option<Level> {
    level::word(&record[columns(record)?[SEVERITY].clone()])
}

/// Returns whether a line of a table of this kind continues a quoted cell, so that its commas separate no columns.
pub(crate) fn is_inside_cell(format: &Format, line: &[u8]) -> bool {
    format.name() == FORMAT_NAME && !is_record(line)
}

/// Returns the format of a source that consists of records.
pub(super) fn detect(lines: &[SampleLine<'_>]) -> Option<Format> {
    // An export of the documented table has a header, which names its columns.
    if contains(lines.first()?.text, "log_time,") {
        return None;
    }
    let (mut records, mut others, mut width) = (0, 0, None);
    let mut is_in_quotes = false;
    for line in lines.iter().map(|line| line.text) {
        let time_end = stamp::parse(line).map(|(_, end)| end);
        // The first column may end with a zone that qd does not know.
        let is_zone = |rest: &[u8]| rest.trim_ascii_start().iter().all(u8::is_ascii_alphabetic);
        let is_time = |column: &Range<usize>| line.get(time_end?..column.end).map(is_zone);
        let record = time_end.and_then(|_| columns(line).filter(|columns| is_time(&columns[0]) == Some(true)));
        let has_odd_quotes = memchr::memchr_iter(b'"', line).count() % 2 == 1;
        if let Some(columns) = record {
            records += 1;
            width = width.max(Some(columns.len()).filter(|count| *count >= MIN_COLUMNS && !has_odd_quotes));
            is_in_quotes = has_odd_quotes;
        } else {
            others += usize::from(time_end.is_some() && !is_in_quotes);
            is_in_quotes ^= has_odd_quotes;
        }
    }
    if records == 0 || records < others * MIN_RECORDS_PER_OTHER_LINE {
        return None;
    }
    let names = &COLUMNS[..width.unwrap_or(COLUMNS.len())];
    let table = Columns {
        delimiter: b',',
        names: names.iter().map(|name| (*name).to_owned()).collect(),
        time: Some(0),
        level: Some(SEVERITY),
        message: Some(MESSAGE),
        ..Columns::default()
    };
    Some(Format::new(FORMAT_NAME, Family::Csv(table), true))
}

fn unquoted(column: &str) -> String {
    let inner = column
        .strip_prefix('"')
        .map(|rest| rest.strip_suffix('"').unwrap_or(rest));
    inner.unwrap_or(column).replace("\"\"", "\"")
}

/// Returns the fields in the first line of a record that is read as text. Columns of free text are left out.
pub(super) fn wrapped_fields(line: &str) -> Option<Vec<Field<'_>>> {
    let named = COLUMNS.into_iter().zip(columns(line.as_bytes())?).enumerate();
    let is_label = |index: usize| !matches!(index, 0 | MESSAGE..=QUERY);
    let fields = named
        .filter(|(index, (_, span))| is_label(*index) && !span.is_empty())
        .filter_map(|(_, (name, span))| {
            let quote = usize::from(matches!(line.as_bytes()[span.clone()], [b'"', .., b'"']));
            part(line, name, span.start + quote..span.end - quote)
        });
    Some(fields.collect())
}

/// Returns the statement of a whole record. `start` is where it starts in the message, if that logs one.
pub(super) fn statement(record: &str, start: Option<usize>) -> Option<Statement> {
    let columns = columns(record.as_bytes())?;
    if let Some(text) = start.and_then(|start| record.get(start..columns[MESSAGE].end)) {
        return Some(Statement::subject(&unquoted(&format!("\"{text}")), Dialect::Standard));
    }
    let query = columns.get(QUERY).filter(|span| !span.is_empty())?;
    Some(Statement::context(&unquoted(&record[query.clone()])))
}
