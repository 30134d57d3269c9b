//! Recognises the header of CSV or TSV, and finds the columns of the time, the level and the message.

use std::collections::HashSet;
use std::ops::Range;

use super::csv::{Cell, Columns, cells, local_number, time_shape};
use super::csv_bare_quotes::has_bare_quote;
use super::fields::{FieldValue, typed_with_units};
use super::level::{self, UNKNOWN};
use super::ranking::{self, Rank};
use super::{Family, Format, SampleLine, message};
use crate::records::catalog::{CATALOG, LevelScale, has_word, is_listed, is_named};
use crate::stamp::{self, Missing, Stamp};

/// The number of lines that may precede the header.
const MAX_TITLE_LINES: usize = 8;
const MAX_SAMPLE_ROWS: usize = 200;
/// The percentage of sampled rows that must have the header's number of cells.
const MIN_REGULAR_PERCENT: usize = 75;

/// Names in lower case and without punctuation. In each list, the earlier name wins.
const TIME: &str = "timestamp datetime time ts logtime eventtime timegenerated timecreated date createdat starttime";
const DATE_PARTS: &str = "year month day date";
const LEVEL: &str = "level loglevel levelname severity errorseverity severitytext leveldisplayname lvl";
const MESSAGE: &str = "message msg body content text log description event";
const STATUS: &str = "status statuscode httpstatus httpstatuscode responsecode responsestatus scstatus";
const REQUEST: &str = "method httpmethod requestmethod path url uri requesturi request endpoint route";
const OTHER: &str = "id name user username host hostname ip service action duration";

/// Whether the user chose the format, so that any first row is the header.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Detected,
    Explicit,
}

/// A possible header with the rows after it.
struct Sample {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

fn texts(line: &[u8], row: impl IntoIterator<Item = Cell>) -> Vec<String> {
    let text = |cell: Cell| crate::decode::text(line[cell.span].trim_ascii()).into_owned();
    row.into_iter().map(text).collect()
}

/// Returns the texts of the first rows among the lines after a header.
fn sample_rows(columns: &Columns, lines: &[SampleLine<'_>]) -> Vec<Vec<String>> {
    let (mut rows, mut rest) = (Vec::new(), lines.iter().map(|line| line.text));
    while let Some(line) = rest.next().filter(|_| rows.len() < MAX_SAMPLE_ROWS) {
        if columns.is_partial(line) {
            let row = columns.join(line, &mut rest);
            rows.push(texts(&row, columns.all_cells(&row)));
        } else if !columns.is_filler(line) && (line.contains(&columns.delimiter) || !line.starts_with(b"#")) {
            rows.push(texts(line, columns.all_cells(line)));
        }
    }
    rows
}

/// Returns the rows of the sample, and sets `has_bare_quotes` if they fit the header only with those.
fn fit_rows(columns: &mut Columns, header: &[u8], lines: &[SampleLine<'_>]) -> Vec<Vec<String>> {
    let width = columns.names.len();
    let misfits = |rows: &[Vec<String>]| rows.iter().filter(|row| row.len() != width).count();
    let rows = sample_rows(columns, lines);
    let is_quoted = width > 1 && cells(header, columns.delimiter).all(|cell| cell.is_quoted);
    let has_bare_quote = |line: &SampleLine<'_>| has_bare_quote(line.text, columns.delimiter);
    // The end of the sample may cut one row.
    if !is_quoted || misfits(&rows) < 2 || !lines.iter().any(has_bare_quote) {
        return rows;
    }
    columns.has_bare_quotes = true;
    let bare = sample_rows(columns, lines);
    columns.has_bare_quotes = bare.len() > 1 && misfits(&bare[..bare.len() - 1]) == 0;
    if columns.has_bare_quotes { bare } else { rows }
}

fn timestamp(text: &str) -> Option<Stamp> {
    let (stamp, length) = stamp::parse(text.as_bytes())?;
    (length == text.len()).then_some(stamp)
}

fn is_name(text: &str) -> bool {
    let is_number = |word: &str| word.len() > 2 && !word.contains(char::is_alphabetic);
    text.len() <= 96
        && text.contains(char::is_alphabetic)
        && !text.contains(['=', '{', '"', '\t', ';'])
        && !text.starts_with(['/', '[', '<'])
        && !text
            .split(' ')
            .any(|word| is_number(word) && word.contains(char::is_numeric))
        && stamp::parse(text.as_bytes()).is_none()
}

/// Returns whether a row's cells are names. Beside a time's name, a few may have a store's punctuation, as in
/// `labels."k8s-pod/app"` and `items{}.id`.
fn are_names(row: &[String]) -> bool {
    let filled = || row.iter().filter(|text| !text.is_empty());
    let odd = || filled().filter(|text| !is_name(text));
    let is_dotted_name = |text: &String| text.starts_with(char::is_alphabetic) && !text.contains([' ', '=', '\t', ';']);
    let has_time_name = || filled().any(|text| is_listed(text, &CATALOG.names.time));
    odd().count() == 0 || has_time_name() && odd().all(is_dotted_name) && odd().count() * 2 < filled().count()
}

/// Returns whether the first line is the header of a table that has only messages.
fn is_single_column(lines: &[SampleLine<'_>], header: &[String]) -> bool {
    let [name] = header else { return false };
    let is_quoted = |line: &SampleLine<'_>| line.text.starts_with(b"\"");
    // `message` alone may be a line of any log, but not above quoted lines.
    let is_store_name = name.starts_with(['@', '_']) && is_listed(name, &CATALOG.names.message);
    let is_message_name =
        !name.contains(' ') && (has_word(name, &CATALOG.names.message) || has_word(name, &CATALOG.words.message));
    is_store_name || is_message_name && lines.get(1).is_some_and(is_quoted)
}

/// Returns distinct names that a filter can spell: `Time taken (ms)` becomes `Time_taken_ms`.
fn field_names(header: &[String]) -> Vec<String> {
    let mut names = Vec::new();
    let mut taken = HashSet::new();
    for (text, number) in header.iter().zip(1..) {
        let words = text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '.' | '-' | '@'));
        let mut name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("_");
        if name.is_empty() {
            name = format!("column{number}");
        }
        while !taken.insert(name.clone()) {
            name = format!("{name}_{number}");
        }
        names.push(name);
    }
    names
}

impl Sample {
    fn values(&self, column: usize) -> impl Iterator<Item = &str> {
        let values = self.rows.iter().filter_map(move |row| row.get(column));
        values.map(String::as_str).filter(|text| !matches!(*text, "" | "-"))
    }

    fn is_mostly(&self, column: usize, test: impl Fn(&str) -> bool) -> bool {
        self.values(column).filter(|text| test(text)).count() * 2 > self.values(column).count()
    }

    /// Returns whether a column's numbers run from 0 for debug to 4. On syslog's scale, most rows would be emergencies.
    fn has_ascending_levels(&self, column: usize) -> bool {
        let number = |text: &str| text.trim_matches('"').parse::<u32>().ok();
        let mut numbers = self.values(column).filter_map(number);
        self.is_mostly(column, |text| number(text) == Some(0)) && numbers.all(|level| level <= 4)
    }

    /// Returns the columns that have one of these names.
    fn named(&self, names: &'static str) -> impl Iterator<Item = usize> {
        names
            .split(' ')
            .filter_map(move |name| self.header.iter().position(|text| is_named(text, name)))
    }

    /// Returns the columns that have one of the names that log stores export.
    fn exported(&self, names: &'static [String]) -> impl Iterator<Item = usize> {
        names
            .iter()
            .filter_map(move |name| self.header.iter().position(|text| is_named(text, name)))
    }

    /// Returns the columns that have a rank, the best first.
    fn ranked(&self, rank: impl Fn(usize) -> Option<Rank>) -> Vec<usize> {
        let mut ranked = Vec::from_iter((0..self.header.len()).filter_map(|column| Some((rank(column)?, column))));
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, column)| column).collect()
    }

    /// Returns the columns most of whose values have a rank, the best first.
    fn ranked_by_values(&self, rank: fn(&str, &str) -> Option<Rank>) -> Vec<usize> {
        self.ranked(|column| {
            let rank_value = |text: &str| rank(&self.header[column], text);
            ranking::column(self.values(column), self.values(column).count(), rank_value)
        })
    }

    /// Finds the roles that only the exports of log stores have, and reads the message as a line of a log.
    fn find_export_roles(&self, columns: &mut Columns) {
        let is_text = |column: &usize| self.is_mostly(*column, |text| text.parse::<f64>().is_err());
        // Splunk's `_raw` is the whole line, of which other columns are parts.
        let raw = self.header.iter().position(|name| name == "_raw");
        // A store may spread its messages over columns, some of which are empty throughout the sample.
        let may_be_text = |column: &usize| is_text(column) || self.values(*column).next().is_none();
        let named = self.ranked(|column| ranking::message_name(&self.header[column]).filter(|_| may_be_text(&column)));
        let by_values = || self.ranked_by_values(|name, text| ranking::message(name, &text.replace("\"\"", "\"")));
        let is_filled = |column: &usize| self.values(*column).next().is_some();
        columns.message = (raw.or(columns.message))
            .or_else(|| named.iter().copied().find(is_filled))
            .or_else(|| by_values().first().copied())
            .or(named.first().copied())
            .or((self.header.len() == 1).then_some(0));
        columns.fallback_messages = named;
        let has_words =
            |column: &usize| self.is_mostly(*column, |text| level::word(text.trim_matches('"').as_bytes()).is_some());
        let levels = self.ranked_by_values(|name, text| Some(ranking::level(name, text.trim_matches('"'))?.0));
        columns.level = (self.exported(&CATALOG.names.level).find(has_words))
            .or(columns.level)
            .or_else(|| levels.into_iter().find(has_words));
        columns.fallback_levels = self.ranked(|column| ranking::level_name(&self.header[column]));
        let ascending = columns.level.filter(|column| self.has_ascending_levels(*column));
        columns.level_scale = ascending.map(|_| LevelScale::Ascending);
        columns.has_wrapped_lines = true;
        // CloudWatch Logs Insights exports UTC without saying so.
        let is_insights = self
            .header
            .iter()
            .any(|name| matches!(&**name, "@message" | "@logStream"));
        let time = columns.time.and_then(|column| self.header.get(column));
        columns.is_utc = is_insights || time.is_some_and(|name| name.contains("UTC"));
        self.apply_table_layout(columns);
    }

    /// Overrides the detected roles if the header is that of a known export.
    fn apply_table_layout(&self, columns: &mut Columns) {
        let has_column = |name: &str| self.header.iter().any(|text| is_named(text, name));
        let has_all = |required: &[String]| required.iter().all(|names| names.split('|').any(has_column));
        let Some(layout) = CATALOG.tables.iter().find(|layout| has_all(&layout.requires)) else {
            return;
        };
        if let Some(time) = self.exported(&layout.time).next() {
            columns.time = Some(time);
            columns.date = 0..0;
        }
        columns.level = self.exported(&layout.level).next().or(columns.level);
        columns.level_scale = layout.level_scale.or(columns.level_scale);
        columns.error_if = self.exported(&layout.error_if).collect();
        let mut messages = self.exported(&layout.message);
        columns.message = messages.next().or(columns.message);
        columns.fallback_messages.splice(..0, messages);
    }

    fn irregular_rows(&self) -> usize {
        let width = self.header.len();
        let ends_with_message = self.named(MESSAGE).next() == Some(width - 1);
        let least = self
            .header
            .iter()
            .rposition(|name| !name.is_empty())
            .map_or(width, |last| last + 1);
        let is_irregular = |row: &&Vec<String>| {
            row.len() < least || !ends_with_message && row.iter().skip(width).any(|text| !text.is_empty())
        };
        self.rows.iter().filter(is_irregular).count()
    }

    /// Whether the first row differs from the others as a header does.
    fn has_header(&self) -> bool {
        let columns = || (0..self.header.len()).filter(|column| !self.header[*column].is_empty());
        let lists = [TIME, LEVEL, MESSAGE, STATUS, REQUEST, OTHER];
        let known = lists.into_iter().flat_map(|names| self.named(names)).count();
        let is_typed = |text: &str| {
            !matches!(typed_with_units(text), FieldValue::Str(_))
                || timestamp(text).is_some()
                || local_number(text, ',').is_some()
        };
        // Headings of groups of columns are above the real header.
        let is_all_names = |row: &Vec<String>| row.iter().all(|text| is_name(text));
        if known < 2 && columns().count() < self.header.len() && self.rows.first().is_some_and(is_all_names) {
            return false;
        }
        if known >= 2 {
            // Some writers leave out empty cells at the end of a row.
            return self.rows.iter().filter(|row| row.len() * 2 > self.header.len()).count() * 2 >= self.rows.len();
        }
        let is_logger = |row: &Vec<String>| matches!(&row[..], [time, rest, ..] if timestamp(time).is_some() && matches!(rest.as_bytes(), [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b' ', ..]));
        // A sentence with commas must not pass as the header of `10:00:00,123 INFO text`.
        (columns().count() > 2 || known > 0 || !self.header.iter().any(|name| name.contains(' ')))
            && !self.rows.first().is_some_and(is_logger)
            && self.irregular_rows() * 100 <= self.rows.len() * (100 - MIN_REGULAR_PERCENT)
            && columns().any(|column| self.is_mostly(column, is_typed))
            && !columns().any(|column| self.values(column).any(|text| text == self.header[column]))
    }

    /// Returns the columns before `time` that make a timestamp only together with it, as in `Jun,14,15:16:01`.
    fn date_before(&self, time: usize) -> Option<Range<usize>> {
        let row = self.rows.first()?.get(..=time)?;
        let is_part = |column: &usize| self.named(DATE_PARTS).any(|other| other == *column);
        let start = (time.saturating_sub(3)..time)
            .filter(is_part)
            .find(|start| timestamp(&row[*start..].join(" ")).is_some())?;
        Some(start..time)
    }

    /// Returns whether the column `zoned` has the times of the column `local`, but with a zone.
    fn adds_zone(&self, local: usize, zoned: usize) -> bool {
        let is_same = |row: &Vec<String>| {
            row.get(local)
                .zip(row.get(zoned))
                .is_some_and(|(local, zoned)| ranking::adds_zone(local, zoned))
        };
        self.rows.iter().all(is_same)
    }

    fn find_roles(&self, columns: &mut Columns) {
        let all = || 0..self.header.len();
        let has = |column: usize, test: fn(Stamp, &str) -> bool| {
            self.is_mostly(column, |text| timestamp(text).is_some_and(|stamp| test(stamp, text)))
        };
        let mentions_time = |column: &usize| self.header[*column].to_lowercase().contains("time");
        let ranked = self.ranked_by_values(ranking::time);
        let named = || {
            self.named(TIME)
                .chain(ranked.iter().copied())
                .chain(all().filter(mentions_time))
        };
        let is_date = |column: &usize| {
            let is_day =
                |text: &str| timestamp(&format!("{text} 10:00:00")).is_some_and(|it| it.secs % stamp::DAY == 36_000);
            self.is_mostly(*column, |text| !text.contains(':') && is_day(text))
        };
        let is_clock = |column: &usize| has(*column, |stamp, _| stamp.missing == Missing::Date);
        let date = named().chain(all()).find(is_date);
        let is_time = |column: &usize| {
            !is_date(column) && self.is_mostly(*column, |text| stamp::parse(text.as_bytes()).is_some())
        };
        columns.time = named()
            .find(|column| is_time(column) && (date.is_some() || !is_clock(column)))
            .or_else(|| all().find(|column| has(*column, |stamp, _| !stamp.is_weak)))
            .or_else(|| named().chain(date.map(|date| date + 1)).find(is_clock))
            .or(date);
        match (columns.time, date) {
            (Some(time), _) if !is_clock(&time) && date != Some(time) => {}
            (Some(time), Some(date)) if time != date => columns.date = date..date + 1,
            _ => {
                if let Some(date) = named().find_map(|time| self.date_before(time)) {
                    (columns.time, columns.date) = (Some(date.end), date);
                }
            }
        }
        if let Some(local) = columns.time.filter(|_| columns.date.is_empty()) {
            columns.time = ranked
                .iter()
                .copied()
                .find(|zoned| self.adds_zone(local, *zoned))
                .or(columns.time);
        }
        let has_levels = |column: &usize| {
            let mut values = self.values(*column).peekable();
            values.peek().is_some() && values.all(|text| level::word(text.as_bytes()).is_some())
        };
        columns.level = self.named(LEVEL).next().or_else(|| all().find(has_levels));
        columns.status = self.named(REQUEST).next().and(self.named(STATUS).next());
        columns.message = self.named(MESSAGE).next();
        columns.decimal_marks = all()
            .map(|column| self.decimal_mark(column, columns.delimiter))
            .collect();
    }

    /// Returns the mark that a column's numbers prove, unless they are all plain. `1,500` alone proves neither.
    fn decimal_mark(&self, column: usize, delimiter: u8) -> Option<char> {
        let is_proven = |mark: char, other: char| {
            let numbers = || self.values(column).filter(|text| local_number(text, mark).is_some());
            numbers().any(|text| text.contains(mark) && local_number(text, other).is_none())
                && numbers().any(|text| text.parse::<f64>().is_err())
        };
        // Between commas, `"1,2"` is more often a list.
        let has_comma = delimiter != b',' && is_proven(',', '.');
        (has_comma != is_proven('.', ',')).then_some(if has_comma { ',' } else { '.' })
    }

    fn warnings(&self, columns: &Columns) -> impl Iterator<Item = String> {
        let width = self.header.len();
        let irregular = (self.irregular_rows() > 0).then(|| {
            format!("some rows do not have the header's {width} columns, so their fields may be missing or misplaced")
        });
        let time = columns
            .time
            .or_else(|| self.named(TIME).next())
            .filter(|_| columns.date.is_empty());
        let unreadable =
            time.and_then(|column| self.values(column).find(|text| stamp::parse(text.as_bytes()).is_none()));
        let unreadable =
            unreadable.map(|text| format!("cannot read the time `{text:.32}`: define a format with a time_format"));
        let is_clock = |text: &str| timestamp(text).is_some_and(|stamp| stamp.missing == Missing::Date);
        let lacks_date = time.is_some_and(|time| self.is_mostly(time, is_clock)) && self.named(DATE_PARTS).count() > 0;
        let date = "cannot read the date, so the file's last change is used: define a format with a time_format";
        irregular
            .into_iter()
            .chain(unreadable)
            .chain(lacks_date.then(|| date.to_owned()))
    }
}

/// Reads the lines as a table whose header is line `at`.
fn table(lines: &[SampleLine<'_>], at: usize, delimiter: u8, choice: Choice) -> Option<(Columns, Sample)> {
    let after_label = lines[at].text.strip_prefix(b"#fields\t");
    let header_line = after_label.unwrap_or(lines[at].text);
    let mut header = texts(header_line, cells(header_line, delimiter));
    let names = || header.iter().filter(|name| !name.is_empty());
    let is_wide_enough = names().count() >= 2 || is_single_column(&lines[at..], &header);
    if !is_wide_enough || choice == Choice::Detected && !are_names(&header) {
        return None;
    }
    let mut columns = Columns {
        delimiter,
        names: field_names(&header),
        has_directives: after_label.is_some(),
        header_lines: lines[..=at].iter().map(|line| line.text.to_vec()).collect(),
        ..Columns::default()
    };
    let rows = fit_rows(&mut columns, header_line, &lines[at + 1..]);
    // Windows' Event Viewer gives its last column, the message, no name.
    let has_quoted_excess = |line: &SampleLine<'_>| {
        cells(line.text, delimiter)
            .nth(header.len())
            .is_some_and(|cell| cell.is_quoted)
    };
    if rows.iter().all(|row| row.len() == header.len() + 1) && lines[at + 1..].iter().any(has_quoted_excess) {
        header.push("message".to_owned());
        columns.names = field_names(&header);
    }
    let sample = Sample { header, rows };
    (choice == Choice::Explicit || sample.header.len() == 1 || sample.has_header()).then(|| {
        sample.find_roles(&mut columns);
        if choice == Choice::Detected {
            sample.find_export_roles(&mut columns);
        }
        let times = columns.time.into_iter().flat_map(|column| sample.values(column));
        columns.time_shapes = times.map(|text| time_shape(text.as_bytes())).collect();
        columns.time_shapes.sort_unstable();
        columns.time_shapes.dedup();
        (columns, sample)
    })
}

/// Returns the format of a source that starts with a header.
pub(super) fn detect(lines: &[SampleLine<'_>], choice: Choice, warnings: &mut Vec<String>) -> Option<Format> {
    for (at, line) in lines.iter().enumerate().take(MAX_TITLE_LINES + 1) {
        let tables = b"\t;,"
            .iter()
            .filter_map(|delimiter| table(lines, at, *delimiter, choice));
        // Of equally wide tables the last wins, and commas are the most usual.
        if let Some((columns, sample)) = tables.max_by_key(|(columns, _)| columns.names.len()) {
            let filled = |line: &SampleLine<'_>| {
                cells(line.text, columns.delimiter)
                    .filter(|it| !it.span.is_empty())
                    .count()
            };
            // A title is narrower than the table.
            if lines[..at].iter().any(|line| filled(line) >= columns.names.len()) {
                return None;
            }
            warnings.extend(sample.warnings(&columns));
            let name = if columns.delimiter == b'\t' { "tsv" } else { "csv" };
            return Some(Format::new(name, Family::Csv(columns), true));
        }
        // A table after an entry is a part of an ordinary log.
        let entry = message::quick(line.text);
        if entry.stamp.is_some() || entry.level != UNKNOWN {
            break;
        }
    }
    None
}
