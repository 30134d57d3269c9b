//! Messages that another format carries: a program's own line inside syslog, or behind a container's timestamp.

use super::fields::{Field, Parsed};
use super::header::{self, LevelRule};
use super::level::{Level, UNKNOWN};
use super::record::{self, Keys};
use super::{Quick, access, json, klog, logfmt, special, syslog, timed};
use crate::stamp;

/// Reads a message in one of the formats that are recognisable by their first bytes.
fn structured(text: &[u8]) -> Option<Quick> {
    match text.first()? {
        b'{' => record::quick(text, &Keys::default(), true),
        b'<' => syslog::quick(text),
        _ => klog::quick(text)
            .or_else(|| special::redis(text))
            .or_else(|| logfmt::quick(text, false)),
    }
}

fn request(text: &[u8]) -> Option<Quick> {
    access::timestamp(text)?;
    access::quick(text).or_else(|| access::haproxy_quick(text))
}

/// Reads a message of any format. `rule` applies unless it has a timestamp of its own.
pub(super) fn quick(text: &[u8], rule: LevelRule) -> Quick {
    let text = text.trim_ascii_start();
    structured(text).or_else(|| request(text)).unwrap_or_else(|| {
        let start = usize::from(text.starts_with(b"["));
        match stamp::parse(&text[start..]) {
            Some((stamp, length)) => {
                Quick::new(Some(stamp), header::level(&text[start + length..], LevelRule::Lenient))
            }
            None => timed::level_first(text, rule).unwrap_or(Quick::new(None, UNKNOWN)),
        }
    })
}

pub(super) fn level(text: &[u8], rule: LevelRule) -> Level {
    quick(text, rule).level
}

fn fields(text: &str) -> Vec<Field<'_>> {
    let b = text.as_bytes();
    let parsed = if b.starts_with(b"{") {
        let mut fields = Vec::new();
        json::flatten(text, &mut fields);
        return fields;
    } else if logfmt::starts_with_pair(b) {
        logfmt::fields(text)
    } else if klog::quick(b).is_some() {
        klog::fields(text)
    } else if access::quick(b).is_some() {
        access::fields(text)
    } else {
        access::haproxy_quick(b).and_then(|_| access::haproxy_fields(text))
    };
    parsed.map(|parsed| parsed.fields).unwrap_or_default()
}

/// Adds the fields of the body, if that is structured. Fields of the outer format keep their values.
pub(super) fn with_fields<'a>(mut parsed: Parsed<'a>, line: &'a str) -> Parsed<'a> {
    let start = parsed.body.start;
    let shifted = |mut field: Field<'a>| {
        field.span = field.span.map(|span| span.start + start..span.end + start);
        field
    };
    let mut inner: Vec<Field<'a>> = match &parsed.unescaped {
        Some(body) => fields(body).into_iter().map(Field::detach).collect(),
        None => fields(line.get(parsed.body.clone()).unwrap_or(""))
            .into_iter()
            .map(shifted)
            .collect(),
    };
    inner.retain(|field| parsed.get(&field.name).is_none());
    parsed.fields.append(&mut inner);
    parsed
}
