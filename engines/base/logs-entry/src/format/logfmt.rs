//! Lines of `key=value` pairs.

use std::borrow::Cow;
use std::ops::Range;

use memchr::{memchr, memchr3};

use super::fields::{Field, FieldValue, Parsed, typed_with_units};
use super::level::{self, UNKNOWN};
use super::text::{closing, unescape};
use super::{Quick, Shape, embedded};
use crate::stamp;

const TIME_KEYS: [&str; 5] = ["time", "ts", "t", "timestamp", "@timestamp"];
const BODY_KEYS: [&str; 3] = ["msg", "message", "event"];
/// The number of pairs that are searched for the time and the level.
const MAX_HEADER_PAIRS: usize = 64;

pub(super) fn is_level_key(key: &[u8]) -> bool {
    matches!(
        key,
        b"level" | b"lvl" | b"severity" | b"loglevel" | b"log_level" | b"log.level"
    )
}

/// Whether the first word is a pair.
pub(super) fn starts_with_pair(line: &[u8]) -> bool {
    let is_key = |c: &&u8| c.is_ascii_alphanumeric() || matches!(c, b'_' | b'.' | b'-' | b'@');
    let length = line.iter().take_while(is_key).count();
    length > 0 && line.get(length) == Some(&b'=')
}

/// Calls `each` with the key, value and value span of each `key=value` or `key="va lue"` until it returns false.
/// Returns the number of pairs and the number of other words.
pub fn pairs<'a>(
    line: &'a str,
    mut i: usize,
    each: &mut dyn FnMut(&'a str, &'a str, Range<usize>) -> bool,
) -> (usize, usize) {
    let b = line.as_bytes();
    let (mut good, mut bad) = (0, 0);
    while i < b.len() {
        if matches!(b[i], b' ' | b'\t' | b',' | b'{' | b'}') {
            i += 1;
            continue;
        }
        let start = i;
        i = memchr3(b'=', b' ', b'"', &b[i..]).map_or(b.len(), |n| i + n);
        if b.get(i) != Some(&b'=') || i == start {
            bad += 1;
            i += 1;
            continue;
        }
        let key = start..i;
        let span = if b.get(i + 1) == Some(&b'"') {
            let end = closing(b, i + 2).unwrap_or(b.len());
            let span = i + 2..end;
            i = end + 1;
            span
        } else {
            let end = memchr(b' ', &b[i..]).map_or(b.len(), |n| i + n);
            let span = i + 1..end;
            i = end;
            span
        };
        good += 1;
        if let (Some(key), Some(value)) = (line.get(key), line.get(span.start.min(b.len())..span.end))
            && !each(key, value, span)
        {
            break;
        }
    }
    (good, bad)
}

/// Reads the time and the level. Only a source's main format takes lines that have neither.
#[inline]
pub(super) fn quick(line: &[u8], is_main: bool) -> Option<Quick> {
    starts_with_pair(line).then(|| read_header(line, is_main))?
}

fn read_header(line: &[u8], is_main: bool) -> Option<Quick> {
    let (mut stamp, mut level, mut date) = (None, None, None);
    let mut seen = 0;
    let text = crate::decode::text(line);
    let (good, bad) = pairs(&text, 0, &mut |key, value, _| {
        seen += 1;
        if stamp.is_none() && TIME_KEYS.contains(&key) {
            // FortiGate has `date=2026-03-04 time=15:00:00`.
            let joined = date.and_then(|date| stamp::parse(format!("{date} {value}").as_bytes()));
            stamp = joined
                .or_else(|| stamp::parse(value.as_bytes()))
                .map(|(stamp, _)| stamp);
        } else if level.is_none() && is_level_key(key.as_bytes()) {
            level = Some(level::value(value.as_bytes(), |_| UNKNOWN));
        } else if key == "date" {
            date = Some(value);
        }
        (stamp.is_none() || level.is_none()) && seen < MAX_HEADER_PAIRS
    });
    // auditd has `msg=audit(1772636400.123:45)`.
    let audit = || stamp::parse(text.split_once(" msg=audit(")?.1.as_bytes()).map(|(stamp, _)| stamp);
    let stamp = stamp.or_else(audit);
    let is_entry = stamp.is_some() || level.is_some_and(|level| level != UNKNOWN) || is_main && good >= 2 && bad == 0;
    is_entry.then(|| Quick::new(stamp, level.unwrap_or(UNKNOWN)).with_shape(Shape::Record))
}

/// Corrects the fields of a line that has words or punctuation between its pairs.
fn reread_as_text<'a>(line: &'a str, fields: &mut Vec<Field<'a>>) {
    let start = |field: &Field<'_>| field.span.as_ref().map(|span| span.start);
    let mut further = Vec::new();
    fields.retain(|field| !field.name.contains(['?', '(', '[']));
    embedded::scan(line, line, &mut |found| {
        // The value may start after a quote or bracket that logfmt does not know.
        let is_same = |field: &&mut Field<'a>| {
            field.name == found.name && start(field).zip(start(&found)).is_some_and(|(a, b)| a.abs_diff(b) <= 1)
        };
        // The fields are in the order of the line.
        let first = fields.partition_point(|field| start(field).map(|start| start + 1) < start(&found));
        match fields[first..].iter_mut().take(2).find(is_same) {
            Some(field) => *field = found,
            None => further.push(found),
        }
    });
    embedded::append(fields, further);
}

/// All pairs of a line of logfmt.
pub(super) fn fields(line: &str) -> Option<Parsed<'_>> {
    let mut fields = Vec::with_capacity(12);
    let mut body = 0..line.len();
    let mut unescaped = None;
    let (good, bad) = pairs(line, 0, &mut |key, value, span| {
        if BODY_KEYS.contains(&key) && unescaped.is_none() && body.start == 0 {
            body = span.clone();
            if value.contains('\\') {
                unescaped = Some(unescape(value).into_owned());
            }
        }
        let quoted = span.start > 0 && line.as_bytes().get(span.start - 1) == Some(&b'"');
        let value = if quoted {
            FieldValue::Str(unescape(value))
        } else {
            typed_with_units(value)
        };
        fields.push(Field {
            name: Cow::Borrowed(key),
            value,
            span: Some(span),
        });
        true
    });
    let is_punctuated = |field: &Field<'_>| {
        let span = field.span.clone().filter(|span| !line[..span.start].ends_with('"'));
        span.is_some_and(|span| line[span].bytes().any(|c| matches!(c, b',' | b';' | b'|' | b'\t')))
    };
    let has_brackets = fields.iter().any(|field| field.name.starts_with(['(', '[']));
    if bad > 0 || has_brackets || fields.first().is_some_and(is_punctuated) {
        reread_as_text(line, &mut fields);
    }
    (good > bad || starts_with_pair(line.as_bytes())).then_some(Parsed {
        fields,
        body,
        unescaped,
    })
}
