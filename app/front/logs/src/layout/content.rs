//! Arranges a line for reading: its program, its request, its message, and then its other fields.

use std::borrow::Cow;

use qd_core::{Quantity, Record, Severity, Timestamp, ValueRef};
use qd_logs_view::{EntryRows, Format, Row};

use super::{
    Text, Tone,
    header::Header,
    parts::{Pair, Parts, is_request_line, is_worth_parsing, without_colors},
};

const METHOD_NAMES: &[&str] = &[
    "method",
    "request_method",
    "http_method",
    "http.method",
    "req.method",
    "request.method",
    "http.request.method",
    "httpRequest.requestMethod",
    "RequestMethod",
    "cs-method",
];
const PATH_NAMES: &[&str] = &[
    "path",
    "request_uri",
    "uri",
    "url",
    "http.path",
    "http.url",
    "req.url",
    "request.uri",
    "url.path",
    "httpRequest.requestUrl",
    "RequestPath",
    "cs-uri-stem",
];
const STATUS_NAMES: &[&str] = &[
    "status",
    "status_code",
    "statusCode",
    "response_code",
    "http.status",
    "http.status_code",
    "res.statusCode",
    "http.response.status_code",
    "httpRequest.status",
    "DownstreamStatus",
    "sc-status",
];
/// Replaces each tab before a stack frame, which the gutter indents already.
const TAB_INDENT: &str = "  ";
/// The bytes of a message in which repeated fields are looked for.
const MAX_COMPARED_BYTES: usize = 1024;

/// One line, ready for any width.
#[derive(Debug)]
pub(crate) struct Content {
    /// The line's own time, never that of an earlier line.
    pub(crate) time: Option<Timestamp>,
    /// The time of the entry before it, if gaps are shown.
    pub(crate) previous_time: Option<Timestamp>,
    pub(crate) has_date: bool,
    pub(crate) level: Option<Severity>,
    pub(crate) continues: bool,
    pub(crate) text: Text,
}

fn header(row: &Row) -> Header {
    Header {
        time: row.written_time().filter(|_| row.time.is_some()),
        level: row.level.filter(|_| !row.continues),
        is_wrapped: false,
    }
}

impl Content {
    fn new(row: &Row, header: Header, text: Text) -> Self {
        Self {
            time: row.time.filter(|_| header.time.is_some() || row.record().is_some()),
            previous_time: None,
            has_date: header.time.is_none_or(|time| time.has_date()),
            level: header.level,
            continues: row.continues,
            text,
        }
    }

    /// Returns a line as it is in the log.
    pub(crate) fn raw(row: &Row) -> Self {
        Self::new(row, header(row), Text::new(&row.text()))
    }

    /// Arranges a line. `format` is that of its entry's first line, and `source` the name of its source.
    pub(crate) fn readable(row: &Row, format: Option<&Format>, source: &str) -> Self {
        let (header, colored) = (header(row), row.text());
        let mut parts = match (row.record(), format) {
            (Some(record), _) => record_parts(record, &colored, header),
            (None, None) => return Self::raw(row),
            (None, Some(format)) if row.continues => {
                let line = format.unwrap_line(row.bytes());
                let text = line.trim_start_matches('\t');
                return Self::new(
                    row,
                    header,
                    Text::new(&(TAB_INDENT.repeat(line.len() - text.len()) + text)),
                );
            }
            (None, Some(format)) => {
                let line = without_colors(colored.trim_start_matches('\u{feff}'));
                let parts = if is_worth_parsing(&line) {
                    Parts::new(&line, &format.parse(&line), header)
                } else {
                    Parts::from_text(&line, header)
                };
                parts.keeping_colors(&line, &colored)
            }
        };
        let mut text = Text::default();
        push_origin(&mut text, &mut parts, row.format().unwrap_or_default(), source);
        push_request(&mut text, &mut parts, row, source);
        text.push_word(parts.message.trim_end(), Tone::Normal);
        push_pairs(&mut text, parts);
        Self::new(row, header, text)
    }
}

/// Splits a live record, whose fields have no spans.
fn record_parts(record: &Record, body: &str, header: Header) -> Parts {
    let mut parts = Parts::from_message(body, header);
    let start = &body[..body.floor_char_boundary(MAX_COMPARED_BYTES)];
    for (name, value) in record.fields() {
        let pair = Pair::new(name.as_ref(), &value.to_string());
        let is_shown = pair.value == body
            || pair.value.len() > 2 && start.split([' ', '"']).any(|word| word == pair.value)
            || parts.get(&[&pair.name]) == Some(&pair.value)
            || header.is_level_field(&pair.name, &pair.value);
        parts.pairs.extend((!is_shown).then_some(pair));
    }
    parts
}

/// Appends the program or container that a wrapper names, and drops the wrapper's defaults.
fn push_origin(text: &mut Text, parts: &mut Parts, format: &str, source: &str) {
    let (name, pid) = match format {
        "syslog" | "journald" => {
            let program = parts.take(&["SYSLOG_IDENTIFIER", "_COMM", "program"]);
            let pid = program.as_ref().and_then(|_| parts.take(&["_PID", "pid"]));
            (program, pid)
        }
        "compose" => (parts.take(&["container"]), None),
        "prefixed" => (parts.take(&["prefix", "pod"]), None),
        _ => (None, None),
    };
    let (is_container, is_journal) = (matches!(format, "cri" | "docker"), source.starts_with("journal://"));
    if is_journal {
        // The engine has written this header, with the local host's name.
        parts.take(&["host"]);
        parts.take(&["facility"]);
    }
    parts
        .pairs
        .retain(|pair| match (pair.name.as_str(), pair.value.as_str()) {
            ("stream", "stdout") | ("tag", "F") => !is_container,
            ("journal.unit", unit) => name.as_deref() != Some(unit.trim_end_matches(".service")),
            _ => true,
        });
    if let Some(name) = name {
        let pid = pid.map(|pid| format!("[{pid}]")).unwrap_or_default();
        text.push(&format!("{}{pid}:", name.trim_end_matches(':')), Tone::Dim);
    }
}

/// Appends the method, path, status and duration, if the line logs a request that its message does not name.
fn push_request(text: &mut Text, parts: &mut Parts, row: &Row, source: &str) {
    let is_status = |status: &str| matches!(status.parse::<i16>(), Ok(-1..=599));
    let is_new = |path: &str| !parts.message.contains(path);
    if parts
        .get(&["request"])
        .is_some_and(|request| is_request_line(request) && is_new(request))
    {
        let request = parts.take(&["request"]).unwrap_or_default();
        let (start, protocol) = request.split_at(request.find(" HTTP/").unwrap_or(request.len()));
        text.push_word(start, Tone::Normal);
        parts
            .pairs
            .extend(protocol.strip_prefix(' ').map(|name| Pair::new("protocol", name)));
    } else if parts.get(METHOD_NAMES).is_some()
        && parts.get(PATH_NAMES).is_some_and(is_new)
        && parts.get(STATUS_NAMES).is_some_and(is_status)
    {
        for names in [METHOD_NAMES, PATH_NAMES] {
            text.push_word(&parts.take(names).unwrap_or_default(), Tone::Normal);
        }
    } else {
        return;
    }
    if let Some(status) = parts.take(STATUS_NAMES) {
        let tone = match status.parse() {
            Ok(500..=599) => Tone::Level(Severity::Error),
            Ok(400..=499) => Tone::Level(Severity::Warn),
            _ => Tone::Normal,
        };
        text.push_word(&status, tone);
    }
    EntryRows::new(row.clone()).read(source, |entry| {
        let Some(duration) = entry.duration() else { return };
        text.push_word(&ValueRef::Duration(duration).text(), Tone::Normal);
        let mut names = Vec::new();
        entry.each_field(&mut |name, value| {
            names.extend(matches!(value.quantity(), Some(Quantity::Duration(own)) if own == duration).then_some(name));
        });
        parts.take(&names);
    });
}

/// Appends the fields: errors first, and the journal's own last.
fn push_pairs(text: &mut Text, Parts { message, mut pairs }: Parts) {
    let message = &message[..message.floor_char_boundary(MAX_COMPARED_BYTES)];
    if message.contains('=') {
        let shown = Vec::from_iter(message.split(' ').filter_map(|word| word.split_once('=')));
        pairs.retain(|pair| !shown.contains(&(&pair.name, &pair.value)));
    }
    pairs.sort_by_key(|pair| match pair.name.as_str() {
        "err" | "error" | "err.message" | "error.message" => 0,
        name => 1 + name.len() - name.trim_start_matches('_').len(),
    });
    // Without a message, the values are what there is to read.
    let value_tone = if text.as_str().is_empty() {
        Tone::Normal
    } else {
        Tone::Dim
    };
    if value_tone == Tone::Dim && !pairs.is_empty() {
        text.push(" ", Tone::Dim);
    }
    for Pair { name, value } in pairs {
        if name.is_empty() {
            text.push_word(&value, value_tone);
        } else {
            text.push_word(&(name + "="), Tone::Dim);
            text.push(&quoted(&value), value_tone);
        }
    }
}

/// Quotes a value whose end would not be evident.
fn quoted(value: &str) -> Cow<'_, str> {
    let is_delimited = matches!(value.as_bytes(), [b'[', .., b']'] | [b'{', .., b'}']);
    if value.is_empty() || !is_delimited && (value.contains(' ') || value.contains('\n')) {
        Cow::Owned(format!("\"{}\"", value.replace('"', "\\\"")))
    } else {
        Cow::Borrowed(value)
    }
}
