//! Rows of CSV and TSV (RFC 4180). A quote is special only at the start of a cell.

use std::borrow::Cow;
use std::ops::Range;

use memchr::memchr;
use smallvec::SmallVec;

use super::fields::{Field, FieldValue, Parsed, typed_with_units};
use super::header::{self, LevelRule};
use super::level::{self, ERROR, INFO, Level, UNKNOWN, WARN};
use super::{Lookup, Quick, Shape, csv_bare_quotes, embedded, http, json, message};
use crate::records::FENCE;
use crate::records::catalog::LevelScale;
use crate::stamp::{self, Stamp, Zone};

#[derive(Debug, Clone)]
pub(super) struct Cell {
    /// The text without quotes and padding.
    pub span: Range<usize>,
    pub is_quoted: bool,
    /// Whether its closing quote is on a later line.
    pub is_open: bool,
}

pub(super) type Cells = SmallVec<Cell, 16>;

/// Returns the first quote from `i` on that is not doubled.
fn closing_quote(b: &[u8], mut i: usize) -> Option<usize> {
    loop {
        i += memchr(b'"', &b[i..])?;
        if b.get(i + 1) != Some(&b'"') {
            return Some(i);
        }
        i += 2;
    }
}

pub(super) fn cells(b: &[u8], delimiter: u8) -> impl Iterator<Item = Cell> {
    let mut i = 0;
    std::iter::from_fn(move || {
        let start = i + b.get(i..)?.iter().take_while(|c| **c == b' ').count();
        let quote = (b.get(start) == Some(&b'"')).then(|| closing_quote(b, start + 1).unwrap_or(b.len()));
        let from = quote.unwrap_or(start);
        i = memchr(delimiter, &b[from..]).map_or(b.len(), |n| from + n) + 1;
        let end = start + b[start..i - 1].trim_ascii_end().len();
        // If text follows the closing quote, the quotes are a part of the value.
        let quote = quote.filter(|quote| quote + 1 >= end);
        Some(Cell {
            span: quote.map_or(start..end, |quote| start + 1..quote),
            is_quoted: quote.is_some(),
            is_open: quote == Some(b.len()),
        })
    })
}

/// Parses a number as a spreadsheet writes it, such as `-1.500,25` with the decimal mark `,`.
pub(super) fn local_number(text: &str, mark: char) -> Option<f64> {
    let (sign, text) = text.strip_prefix('-').map_or((1.0, text), |text| (-1.0, text));
    let (whole, fraction) = text.split_once(mark).unwrap_or((text, "0"));
    let groups = Vec::from_iter(whole.split([',', '.', ' ', '\u{a0}', '\u{202f}']));
    let is_digits = |text: &&str| !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit());
    let is_grouped = groups[0].len() <= 3 && !whole.starts_with('0') && groups[1..].iter().all(|it| it.len() == 3);
    if !groups.iter().chain([&fraction]).all(is_digits) || groups.len() > 1 && !is_grouped {
        return None;
    }
    Some(sign * format!("{}.{fraction}", groups.concat()).parse::<f64>().ok()?)
}

/// Returns whether a row has a value in a column. Kibana writes `-` for none.
fn is_set(line: &[u8], row: &[Cell], column: usize) -> bool {
    row.get(column)
        .is_some_and(|cell| !matches!(&line[cell.span.clone()], b"" | b"-" | b"null"))
}

/// Returns the members of a cell that is a JSON object, under names such as `labels.app`.
fn object_members<'a>(cell: &Field<'_>) -> Vec<Field<'a>> {
    let FieldValue::Str(text) = &cell.value else {
        return Vec::new();
    };
    let mut members = Vec::new();
    json::flatten(text, &mut members);
    let renamed = members.into_iter().map(|member| Field {
        name: format!("{}.{}", cell.name, member.name).into(),
        ..member.detach(text)
    });
    renamed.collect()
}

/// Returns the characters of a time that are the same in all rows.
pub(super) fn time_shape(text: &[u8]) -> Vec<u8> {
    // Some writers leave out a fraction that is zero, so a dot does not count.
    text.iter()
        .copied()
        .filter(|c| !c.is_ascii_alphanumeric() && *c != b'.')
        .collect()
}

/// The columns of a source, and the positions of those with a known meaning.
#[derive(Debug, Clone, Default)]
pub(super) struct Columns {
    pub delimiter: u8,
    /// Whether lines that start with `#` describe the table, as in Zeek's logs.
    pub has_directives: bool,
    /// Whether the quotes inside a cell are not doubled. See [`csv_bare_quotes`].
    pub has_bare_quotes: bool,
    pub names: Vec<String>,
    /// The header and any title above it.
    pub header_lines: Vec<Vec<u8>>,
    /// The parts of the date, if `time` has only the time of day.
    pub date: Range<usize>,
    pub time: Option<usize>,
    /// The punctuation of the sampled times, which tells a row from a line in a quoted cell that starts with a time.
    pub time_shapes: Vec<Vec<u8>>,
    pub level: Option<usize>,
    /// The columns that give the level if `level` has none. The earlier one wins.
    pub fallback_levels: Vec<usize>,
    /// The meaning of the numbers in `level`. Without one, those up to 7 are syslog's.
    pub level_scale: Option<LevelScale>,
    pub status: Option<usize>,
    pub message: Option<usize>,
    /// The columns that are shown if the message is empty. The earlier one wins.
    pub fallback_messages: Vec<usize>,
    /// The columns that make a row an error unless they are empty.
    pub error_if: Vec<usize>,
    /// Whether the message is read as a program's own line. It is not if the user chose the format.
    pub has_wrapped_lines: bool,
    /// Whether times without a zone are in UTC.
    pub is_utc: bool,
    /// The decimal mark of each column, if its numbers need [`local_number`].
    pub decimal_marks: Vec<Option<char>>,
}

impl Columns {
    /// Whether a line is a header, an empty row or the end of a block of Markdown.
    pub(super) fn is_filler(&self, line: &[u8]) -> bool {
        line.iter().all(|c| *c == self.delimiter || *c == b' ')
            || line == FENCE
            || self.header_lines.iter().any(|it| it == line)
            || self.has_directives && line.starts_with(b"#")
    }

    /// Returns the cells of a row with bare quotes, or `None` for any other.
    fn bare_cells(&self, line: &[u8]) -> Option<Cells> {
        (self.has_bare_quotes && line.starts_with(b"\""))
            .then(|| csv_bare_quotes::cells(line, self.delimiter, self.names.len()))
    }

    /// Returns all cells of a row, even those beyond the last column.
    pub(super) fn all_cells(&self, line: &[u8]) -> Cells {
        self.bare_cells(line)
            .unwrap_or_else(|| cells(line, self.delimiter).collect())
    }

    /// Returns whether a row ends in an open quote.
    pub(super) fn is_partial(&self, line: &[u8]) -> bool {
        self.all_cells(line).last().is_some_and(|cell| cell.is_open)
    }

    /// Returns a row's cells. The last column takes any excess, as a message with unquoted delimiters needs.
    fn row(&self, line: &[u8]) -> Cells {
        if let Some(row) = self.bare_cells(line) {
            return row;
        }
        let mut all = cells(line, self.delimiter);
        let mut row: Cells = all.by_ref().take(self.names.len()).collect();
        if let Some(last) = row.last_mut().filter(|last| !last.is_quoted)
            && all.any(|cell| !cell.span.is_empty())
        {
            last.span.end = line.len();
        }
        row
    }

    fn stamp(&self, line: &[u8], row: &[Cell]) -> Option<Stamp> {
        let text = |cell: &Cell| &line[cell.span.clone()];
        let time = row.get(self.time?)?;
        let found = match row.get(self.date.clone())? {
            [] => stamp::parse(text(time)),
            date => stamp::parse(&Vec::from_iter(date.iter().chain([time]).map(text)).join(&b' ')),
        };
        let (mut stamp, _) = found?;
        if self.is_utc && stamp.zone == Zone::Unstated {
            stamp.zone = Zone::Offset(0);
        }
        Some(stamp)
    }

    fn read_level(&self, text: &[u8]) -> Level {
        let text = json::unquoted(json::unquoted(text));
        self.level_scale
            .map_or_else(|| super::user::level(text), |scale| scale.read(text))
    }

    /// Returns the column of a row's message: the first of the candidates that is not empty.
    fn message_column(&self, line: &[u8], row: &[Cell]) -> Option<usize> {
        let mut candidates = self.message.iter().chain(&self.fallback_messages).copied();
        candidates.find(|column| is_set(line, row, *column)).or(self.message)
    }

    /// Returns the time and the level that a row's message would have in a file.
    fn wrapped(&self, line: &[u8], row: &[Cell]) -> Option<Quick> {
        let cell = row.get(self.message_column(line, row).filter(|_| self.has_wrapped_lines)?)?;
        let mut text = Cow::Borrowed(&line[cell.span.clone()]);
        if cell.is_quoted && !self.has_bare_quotes && memchr(b'"', &text).is_some() {
            text = Cow::Owned(crate::decode::text(&text).replace("\"\"", "\"").into_bytes());
        }
        let mut quick = message::stored(&text);
        let status = || http::may_have_status(&text, 1).then(|| http::status(&text)).flatten();
        quick.level = match quick.level {
            UNKNOWN => status().map_or(UNKNOWN, level::status),
            INFO | WARN if status() >= Some(500) => ERROR,
            stated => stated,
        };
        Some(quick)
    }

    pub(super) fn quick(&self, line: &[u8], following: &[u8]) -> Option<Quick> {
        let mut row = (!self.is_filler(line)).then(|| self.row(line))?;
        let (is_partial, mut line) = (row.last()?.is_open, Cow::Borrowed(line));
        if is_partial {
            line = Cow::Owned(self.join(&line, following.split(|c| *c == b'\n')));
            row = self.row(&line);
        }
        let stamp = self.stamp(&line, &row);
        let text = |column: Option<usize>| Some(&line[row.get(column?)?.span.clone()]);
        let status = text(self.status).and_then(http::code);
        let in_message = || {
            let message = text(self.message.or(self.time.map(|time| time + 1)));
            message.map_or(UNKNOWN, |text| header::level(text, LevelRule::Strict))
        };
        let known = |level: Level| (level != UNKNOWN).then_some(level);
        let stated = if self.error_if.iter().any(|column| is_set(&line, &row, *column)) {
            Some(ERROR)
        } else {
            let mut fallbacks = self
                .fallback_levels
                .iter()
                .filter_map(|column| level::word(text(Some(*column))?));
            let own = text(self.level).map(|text| self.read_level(text));
            own.and_then(known).or_else(|| fallbacks.next()).or(own)
        };
        let wrapped = self.wrapped(&line, &row);
        let level =
            crate::records::combined_level(stated.and_then(known), wrapped.and_then(|quick| known(quick.level)));
        let stamp = stamp.or(wrapped
            .and_then(|quick| quick.stamp)
            .filter(|stamp| self.time.is_none() && !stamp.is_weak));
        let level = match (level.or(stated).unwrap_or_else(in_message), status) {
            (UNKNOWN, Some(status)) => level::status(status),
            (INFO | WARN, Some(500..)) => ERROR,
            (stated, _) => stated,
        };
        (is_partial || stamp.is_some() || row.len() * 2 > self.names.len()).then(|| Quick {
            is_partial,
            status,
            ..Quick::new(stamp, level).with_shape(Shape::Record)
        })
    }

    fn has_usual_time(&self, line: &[u8], row: &[Cell]) -> bool {
        let shape = self
            .time
            .and_then(|column| row.get(column))
            .map(|cell| time_shape(&line[cell.span.clone()]));
        shape.is_some_and(|shape| self.time_shapes.contains(&shape)) && self.stamp(line, row).is_some()
    }

    /// Reads a line that follows an open quote, and returns whether one is open after it. Returns `None` for a whole
    /// row with a time, so that a stray quote does not swallow the rows after it.
    pub(super) fn continue_cell(&self, line: &[u8]) -> Option<bool> {
        if self.has_bare_quotes {
            return csv_bare_quotes::continue_cell(line, self.delimiter, self.names.len());
        }
        let row = self.row(line);
        let quote = closing_quote(line, 0);
        let is_closed = quote.is_some_and(|at| line.get(at + 1).is_none_or(|c| *c == self.delimiter));
        if !is_closed && row.len() == self.names.len() && self.has_usual_time(line, &row) {
            return None;
        }
        Some(quote.is_none_or(|at| cells(&line[at + 1..], self.delimiter).any(|cell| cell.is_open)))
    }

    /// Returns a row that ends in an open quote, with the lines that complete it.
    pub(super) fn join<'a>(&self, first: &[u8], later: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
        let mut row = first.to_vec();
        for line in later {
            let Some(is_open) = self.continue_cell(line) else { break };
            row.push(b'\n');
            row.extend_from_slice(line);
            if !is_open {
                break;
            }
        }
        row
    }

    fn value<'a>(&self, line: &'a str, column: usize, cell: &Cell) -> FieldValue<'a> {
        match &line[cell.span.clone()] {
            "" => FieldValue::Null,
            text if cell.is_quoted && !self.has_bare_quotes && text.contains('"') => {
                let text = text.replace("\"\"", "\"");
                // Datadog writes each value as a JSON string.
                let decoded = self
                    .has_wrapped_lines
                    .then(|| serde_json::from_str::<String>(&text).ok());
                FieldValue::Str(decoded.flatten().unwrap_or(text).into())
            }
            text => {
                let mark = self.decimal_marks.get(column).copied().flatten();
                let number = mark.and_then(|mark| local_number(text, mark));
                number.map_or_else(|| typed_with_units(text), FieldValue::Float)
            }
        }
    }

    /// Looks up a column. Returns `None` if the row has none of that name.
    pub(super) fn field<'a>(&self, line: &'a str, name: &str) -> Option<Lookup<'a>> {
        let row = self.row(line.as_bytes());
        if row.last()?.is_open {
            return Some(Lookup::NeedsParse);
        }
        let Some(column) = self.names.iter().position(|other| other == name) else {
            // A cell may be a JSON object with that member.
            return (self.has_wrapped_lines && name.contains('.')).then_some(Lookup::NeedsParse);
        };
        let cell = row.get(column)?;
        Some(Lookup::Found(self.value(line, column, cell), &line[cell.span.clone()]))
    }

    /// Returns the name and span of each cell of a row.
    pub(super) fn spans(&self, line: &[u8]) -> Vec<(Cow<'_, str>, std::ops::Range<usize>)> {
        if self.is_filler(line) {
            return Vec::new();
        }
        let row = self.row(line);
        let named = self.names.iter().zip(&row);
        named.map(|(name, cell)| (name.into(), cell.span.clone())).collect()
    }

    pub(super) fn fields<'a>(&self, line: &'a str) -> Parsed<'a> {
        let row = self.row(line.as_bytes());
        let named = self.names.iter().zip(&row).enumerate();
        let fields = Vec::from_iter(named.map(|(column, (name, cell))| Field {
            name: Cow::Owned(name.clone()),
            value: self.value(line, column, cell),
            span: Some(cell.span.clone()),
        }));
        let message = self
            .message_column(line.as_bytes(), &row)
            .and_then(|column| fields.get(column));
        let mut parsed = Parsed {
            body: message.and_then(|field| field.span.clone()).unwrap_or(0..line.len()),
            unescaped: message.and_then(|field| match &field.value {
                FieldValue::Str(Cow::Owned(text)) => Some(text.clone()),
                _ => None,
            }),
            fields,
        };
        if self.has_wrapped_lines {
            // The members of the message get their plain names below.
            let others = parsed
                .fields
                .iter()
                .filter(|cell| cell.span.as_ref() != Some(&parsed.body));
            let members = Vec::from_iter(others.flat_map(object_members));
            embedded::append(&mut parsed.fields, members);
        }
        if self.has_wrapped_lines && self.message.is_some() {
            message::with_record(parsed, line)
        } else {
            parsed
        }
    }
}
