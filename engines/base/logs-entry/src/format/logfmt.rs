//! Lines of `key=value` pairs.

use std::borrow::Cow;
use std::ops::Range;

use memchr::{memchr, memmem};

use super::fields::{Field, FieldValue, Parsed, typed_with_units};
use super::level::{self, UNKNOWN};
use super::pairs::is_key_byte;
use super::text::{closing, unescape};
use super::{Quick, Shape, embedded};
use crate::stamp;

const BODY_KEYS: [&str; 3] = ["msg", "message", "event"];
/// The number of pairs that are searched for the time and the level.
const MAX_HEADER_PAIRS: usize = 64;
/// The text before auditd's time, as in `msg=audit(1772636400.123:45)`.
const AUDIT_MARK: &[u8] = b" msg=audit(";

fn is_time_key(key: &[u8]) -> bool {
    matches!(key, b"time" | b"ts" | b"t" | b"timestamp" | b"@timestamp")
}

pub(super) fn is_level_key(key: &[u8]) -> bool {
    matches!(
        key,
        b"level" | b"lvl" | b"severity" | b"loglevel" | b"log_level" | b"log.level"
    )
}

/// Whether the first word is a pair.
pub(super) fn starts_with_pair(line: &[u8]) -> bool {
    let length = line.iter().take_while(|c| is_key_byte(**c)).count();
    length > 0 && line.get(length) == Some(&b'=')
}

/// Calls `each` with the key, value and value span of each `key=value` or `key="va lue"` until it returns false.
/// Returns the number of pairs and the number of other words.
pub fn pairs<'a>(
    line: &'a str,
    start: usize,
    each: &mut dyn FnMut(&'a str, &'a str, Range<usize>) -> bool,
) -> (usize, usize) {
    // The spans end at ASCII bytes, so they have whole characters.
    pair_spans(line.as_bytes(), start, |key, value| {
        each(&line[key], &line[value.clone()], value)
    })
}

/// As [`pairs`] for bytes that need not be UTF-8, with the spans of the key and the value.
#[inline(always)]
fn pair_spans(b: &[u8], mut i: usize, mut each: impl FnMut(Range<usize>, Range<usize>) -> bool) -> (usize, usize) {
    let (mut good, mut bad) = (0, 0);
    while i < b.len() {
        if matches!(b[i], b' ' | b'\t' | b',' | b'{' | b'}') {
            i += 1;
            continue;
        }
        let start = i;
        // A call of `memchr` costs more than most keys do.
        i += b[i..].iter().take_while(|c| !matches!(c, b'=' | b' ' | b'"')).count();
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
        if !each(key, span) {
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
    let (mut stamp, mut level, mut date) = (None, None, None::<&[u8]>);
    let mut seen = 0;
    let (good, bad) = pair_spans(line, 0, |key, value| {
        let (key, value) = (&line[key], &line[value]);
        seen += 1;
        if stamp.is_none() && is_time_key(key) {
            // FortiGate has `date=2026-03-04 time=15:00:00`.
            let joined = date.and_then(|date| stamp::parse(&[date, b" ", value].concat()));
            stamp = joined.or_else(|| stamp::parse(value)).map(|(stamp, _)| stamp);
        } else if level.is_none() && is_level_key(key) {
            level = Some(level::value(value, |_| UNKNOWN));
        } else if key == b"date" {
            date = Some(value);
        }
        (stamp.is_none() || level.is_none()) && seen < MAX_HEADER_PAIRS
    });
    let audit = || stamp::parse(&line[memmem::find(line, AUDIT_MARK)? + AUDIT_MARK.len()..]).map(|(stamp, _)| stamp);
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
