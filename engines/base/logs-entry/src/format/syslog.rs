//! Syslog in its dialects: RFC 3164 and 5424, with or without a priority, and with ISO times.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use memchr::{memchr, memchr2, memmem};

use super::fields::{Field, FieldValue, Parsed};
use super::header::{self, LevelRule};
use super::level::{self, UNKNOWN};
use super::text::{as_text, closing, part, unescape, word_end};
use super::{Family, Format, Quick, crash, message, reader, repeats, writer_id};
use crate::stamp::{self, Missing, Stamp};

/// The field with the number of messages that a daemon's summary stands for.
const REPEATED_FIELD: &str = "repeated";

/// The word that every summary has. Most lines lack it, and need not be parsed.
static SUMMARY_WORD: LazyLock<memmem::Finder<'static>> = LazyLock::new(|| memmem::Finder::new(" repeated "));

/// Parses a leading `<PRI>`. Returns the priority and its end.
#[inline]
fn pri(b: &[u8]) -> Option<(i64, usize)> {
    let rest = b.strip_prefix(b"<")?;
    let digits = &rest[..rest.iter().take(4).position(|c| !c.is_ascii_digit())?];
    let value = digits.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    let is_closed = !digits.is_empty() && rest[digits.len()] == b'>';
    (is_closed && value <= 191).then_some((value, digits.len() + 2))
}

/// Returns where the timestamp starts, and whether the line is in the format of RFC 5424.
fn timestamp_start(b: &[u8]) -> (usize, bool) {
    match pri(b) {
        Some((_, end)) if b[end..].starts_with(b"1 ") => (end + 2, true),
        Some((_, end)) => (end, false),
        None => (0, false),
    }
}

pub(super) fn timestamp(b: &[u8]) -> Option<Stamp> {
    stamp::parse(&b[timestamp_start(b).0..]).map(|(stamp, _)| stamp)
}

/// Returns the span of the host, program and process of an RFC 5424 line, and where its message starts.
fn rfc_5424_parts(b: &[u8], time_end: usize) -> (Range<usize>, usize) {
    let mut spaces = (time_end..b.len()).filter(|i| b[*i] == b' ');
    let data = spaces.nth(4).map_or(b.len(), |i| i + 1);
    let mut i = data;
    while let Some(n) = b
        .get(i..)
        .filter(|_| b.get(data) == Some(&b'['))
        .and_then(|rest| memchr(b']', rest))
    {
        i += n + 1;
        if b[i - 2] != b'\\' && b.get(i) != Some(&b'[') {
            break;
        }
    }
    (time_end..data, after_padding(b, b.len().min(i.max(data + 1) + 1)))
}

/// Skips the space that rsyslog leaves before a message of RFC 3164 when it writes RFC 5424.
fn after_padding(b: &[u8], start: usize) -> usize {
    // Further spaces may be the indentation of a sender that adds no padding.
    start + usize::from(b.get(start) == Some(&b' ') && b.get(start + 1) != Some(&b' '))
}

/// Returns a line's time, the span that names its writer, and where its message starts.
#[inline]
fn split(b: &[u8]) -> Option<(Option<Stamp>, Range<usize>, usize)> {
    let (start, is_rfc_5424) = timestamp_start(b);
    let (stamp, length) = stamp::parse(&b[start..]).unzip();
    let end = start + length.unwrap_or(0);
    if is_rfc_5424 {
        let (writer, body) = rfc_5424_parts(b, end);
        return Some((stamp, writer, body));
    }
    let body = stamp.map(|_| Parts::new(b, end).body)?;
    Some((stamp, end..body, body))
}

/// Returns the program's own text in a message, which rsyslog may have quoted in a summary.
#[inline]
fn unquoted(message: &[u8]) -> &[u8] {
    repeats::quoting_summary(message).map_or(message, |summary| &message[summary.text])
}

/// Returns the program's own text in a line.
pub(super) fn body(b: &[u8]) -> Option<&[u8]> {
    b.get(split(b)?.2..).map(unquoted)
}

/// Returns the number in a daemon's summary.
fn repeat_count(b: &[u8]) -> Option<u64> {
    let (_, is_rfc_5424) = timestamp_start(b);
    let (_, writer, body) = split(b)?;
    let program = if is_rfc_5424 {
        b[writer]
            .trim_ascii_start()
            .split(|c| *c == b' ')
            .nth(1)
            .filter(|name| *name != b"-")
    } else {
        Parts::new(b, writer.start).program.map(|span| &b[span])
    };
    repeats::summary(program, &b[body..]).map(|summary| summary.count)
}

impl Format {
    /// Returns the number of messages that a line in this format stands for. See [`crate::Entry::message_count`].
    #[inline]
    pub fn message_count(&self, line: &[u8]) -> u64 {
        let may_be_summary = matches!(self.0.family, Family::Syslog) && SUMMARY_WORD.find(line).is_some();
        let count = may_be_summary.then(|| repeat_count(&reader::clean(line, false)));
        count.flatten().unwrap_or(1)
    }

    /// Returns the field that names the program, in the formats of the system's logs.
    #[inline]
    pub(crate) fn writer_field(&self) -> Option<&'static str> {
        match self.0.family {
            Family::Syslog => Some("program"),
            Family::Journald => Some("SYSLOG_IDENTIFIER"),
            _ => None,
        }
    }
}

/// The parts of an RFC 3164 line after its timestamp.
#[derive(Default)]
struct Parts {
    host: Option<Range<usize>>,
    /// The level of a `facility.level` word, which busybox writes after the host.
    level: Option<level::Level>,
    program: Option<Range<usize>>,
    pid: Option<Range<usize>>,
    body: usize,
}

impl Parts {
    fn new(b: &[u8], mut i: usize) -> Parts {
        let mut parts = Parts::default();
        i += b[i..].iter().take_while(|c| **c == b' ').count();
        // The host is missing in what is sent to /dev/log.
        let end = word_end(b, i);
        if !b[i..end].ends_with(b":") {
            parts.host = Some(i..end);
            i = b.len().min(end + 1);
        }
        let mut end = word_end(b, i);
        if b[i..end].last().is_some_and(u8::is_ascii_lowercase) && b[i..end].contains(&b'.') {
            parts.level = Some(header::level(&b[i..end], LevelRule::Strict)).filter(|level| *level != UNKNOWN);
            if parts.level.is_some() {
                i = b.len().min(end + 1);
                end = word_end(b, i);
            }
        }
        parts.body = i;
        let Some(name_end) = memchr2(b':', b'[', &b[i..end])
            .map(|n| i + n)
            .filter(|name_end| *name_end > i)
        else {
            return parts;
        };
        let mut after = name_end;
        if b[name_end] == b'[' {
            let Some(close) = memchr(b']', &b[name_end..end]).map(|n| name_end + n) else {
                return parts;
            };
            (parts.pid, after) = (Some(name_end + 1..close), close + 1);
        }
        after += usize::from(b.get(after) == Some(&b':'));
        parts.body = after + usize::from(b.get(after) == Some(&b' '));
        parts.program = Some(i..name_end);
        parts
    }
}

/// Reads the time and the level. The level is the priority's; without one, it is the level that the message states.
pub(super) fn quick(b: &[u8]) -> Option<Quick> {
    if let Some((priority, _)) = pri(b) {
        let (stamp, writer, body) = split(b)?;
        return Some(Quick {
            writer: writer_id(b[writer].trim_ascii_end()),
            ..message::prioritised(stamp, level::syslog(priority & 7), unquoted(&b[body..]))
        });
    }
    let is_iso = b.get(10) == Some(&b'T') && b[0].is_ascii_digit();
    if !is_iso && !b.first()?.is_ascii_alphabetic() {
        return None;
    }
    let (stamp, end) = stamp::parse(b)?;
    if !matches!(b.get(end..)?, [b' ', first, ..] if first.is_ascii_alphanumeric()) {
        return None;
    }
    let parts = Parts::new(b, end);
    let is_name = |span: &Range<usize>| {
        let is_plain = |c: &u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'.' | b'/' | b'(' | b')');
        b[span.clone()].iter().all(is_plain) && level::word(&b[span.clone()]).is_none()
    };
    let is_syslog = match (&parts.host, &parts.program) {
        (Some(host), Some(program)) if is_iso => {
            // A clock, or an address with its port, is no program.
            let is_number = matches!(b[program.end..], [b':', b'0'..=b'9', ..]);
            is_name(host)
                && is_name(program)
                && !is_number
                && (parts.pid.is_some() || !crash::is_part(&b[host.start..]))
        }
        _ if is_iso || stamp.missing != Missing::Year => false,
        (Some(name), _) | (None, Some(name)) => level::word(&b[name.clone()]).is_none(),
        (None, None) => false,
    };
    // A logger's `thread ERROR: text` has the shape of a host and a program.
    let stated = || parts.program.clone().and_then(|program| level::word(&b[program]));
    is_syslog.then(|| {
        let text = unquoted(&b[parts.body..]);
        let mut quick = match parts.level.or_else(stated) {
            Some(level) => message::prioritised(None, level, text),
            None => message::quick(text),
        };
        (quick.stamp, quick.writer) = (Some(stamp), writer_id(b[end..parts.body].trim_ascii_end()));
        quick
    })
}

pub(super) fn fields(line: &str) -> Option<Parsed<'_>> {
    let b = line.as_bytes();
    let mut fields = Vec::with_capacity(8);
    if let Some((value, end)) = pri(b) {
        let number = |name, value| Field {
            name: Cow::Borrowed(name),
            value: FieldValue::Int(value),
            span: Some(1..end - 1),
        };
        fields.extend([number("facility", value >> 3), number("priority", value & 7)]);
    }
    let (mut i, is_rfc_5424) = timestamp_start(b);
    if is_rfc_5424 {
        i = word_end(b, i) + 1;
        for name in ["host", "program", "pid", "msgid"] {
            let end = word_end(b, i);
            fields.extend(if name == "pid" {
                part(line, name, i..end)
            } else {
                as_text(line, name, i..end)
            });
            i = end + 1;
        }
        i = 1 + if b.get(i) == Some(&b'-') {
            i + 1
        } else {
            structured(line, i, &mut fields)
        };
        i = after_padding(b, i);
    } else {
        let parts = Parts::new(b, i + stamp::parse(&b[i..])?.1);
        fields.extend(parts.host.and_then(|span| as_text(line, "host", span)));
        fields.extend(parts.program.and_then(|span| as_text(line, "program", span)));
        fields.extend(parts.pid.and_then(|span| part(line, "pid", span)));
        i = parts.body;
    }
    let start = line.floor_char_boundary(i);
    let program = fields
        .iter()
        .find(|field| field.name == "program" && field.value != FieldValue::Null);
    let program = program.and_then(|field| b.get(field.span.clone()?));
    let mut body = start..b.len();
    if let Some(summary) = repeats::summary(program, &b[start..]) {
        fields.push(Field {
            name: Cow::Borrowed(REPEATED_FIELD),
            value: FieldValue::Int(summary.count.cast_signed()),
            span: None,
        });
        body = start + summary.text.start..start + summary.text.end;
    }
    let parsed = Parsed {
        fields,
        body,
        unescaped: None,
    };
    Some(message::with_fields(parsed, line))
}

/// Parses RFC 5424 structured data (`[id key="value" …]…`) at `i`. Returns its end.
fn structured<'a>(line: &'a str, mut i: usize, fields: &mut Vec<Field<'a>>) -> usize {
    let b = line.as_bytes();
    while b.get(i) == Some(&b'[') {
        let stop = memchr2(b' ', b']', &b[i..]).map_or(b.len(), |n| i + n);
        let id = line.get(i + 1..stop).unwrap_or("");
        i = stop;
        while b.get(i) == Some(&b' ') {
            let Some(equals) = memchr(b'=', &b[i..]).map(|n| i + n) else {
                return b.len();
            };
            let Some(end) = closing(b, equals + 2) else {
                return b.len();
            };
            if let (Some(key), Some(value)) = (line.get(i + 1..equals), line.get(equals + 2..end)) {
                fields.push(Field {
                    name: Cow::Owned(format!("{id}.{key}")),
                    value: FieldValue::Str(unescape(value)),
                    span: Some(equals + 2..end),
                });
            }
            i = end + 1;
        }
        if b.get(i) != Some(&b']') {
            return b.len();
        }
        i += 1;
    }
    i
}
