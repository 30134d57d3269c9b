//! ArcSight's Common Event Format.

use std::borrow::Cow;

use memchr::memchr;

use super::Quick;
use super::fields::{Field, Parsed, typed};
use super::level::{self, UNKNOWN};
use super::text::part;
use crate::stamp;

/// Level of a CEF line by its severity (0 to 10, or a word); the time is in front (syslog) or in `rt=`/`end=`.
pub(super) fn quick(b: &[u8]) -> Option<Quick> {
    let at = memchr::memmem::find(&b[..b.len().min(256)], b"CEF:")?;
    let mut bars = 0;
    let (mut i, mut start, mut end) = (at, at, at);
    while i < b.len() && bars < 7 {
        i += memchr(b'|', &b[i..])?;
        if b[i - 1] != b'\\' {
            bars += 1;
            if bars == 6 {
                start = i + 1;
            }
            end = i;
        }
        i += 1;
    }
    let severity = b.get(start..end)?;
    let level = match std::str::from_utf8(severity)
        .ok()
        .and_then(|text| text.parse::<i64>().ok())
    {
        Some(0..=3) => level::INFO,
        Some(4..=6) => level::WARN,
        Some(7 | 8) => level::ERROR,
        Some(9 | 10) => level::FATAL,
        Some(_) => UNKNOWN,
        None => match severity.first().map(|c| c | 0x20) {
            Some(b'l') => level::INFO,
            Some(b'm') => level::WARN,
            Some(b'h') => level::ERROR,
            Some(b'v') => level::FATAL,
            _ => UNKNOWN,
        },
    };
    let stamp = match super::syslog::timestamp(&b[..at]) {
        Some(stamp) => Some(stamp),
        None => {
            let rest = b.get(i..).unwrap_or(&[]);
            let key = [&b"rt="[..], b"end=", b"start="].into_iter();
            key.filter_map(|key| memchr::memmem::find(rest, key).map(|n| n + key.len()))
                .find_map(|n| stamp::parse(&rest[n..]))
                .map(|(stamp, _)| stamp)
        }
    };
    Some(Quick::new(stamp, level))
}

pub(super) fn fields(line: &str) -> Option<Parsed<'_>> {
    let at = line.find("CEF:")?;
    let b = line.as_bytes();
    let mut fields = Vec::new();
    let mut body = 0..line.len();
    let names = [
        "cef_version",
        "vendor",
        "product",
        "device_version",
        "signature",
        "name",
        "severity",
    ];
    let mut start = at + 4;
    for name in names {
        let mut end = start;
        loop {
            end += memchr(b'|', b.get(end..)?)?;
            if b[end - 1] != b'\\' {
                break;
            }
            end += 1;
        }
        if name == "name" {
            body = start..end;
        }
        fields.extend(part(line, name, start..end));
        start = end + 1;
    }
    // Values may contain spaces, so each extends to the word before the next `=`.
    let rest = line.get(start..)?;
    let equals: Vec<usize> = memchr::memchr_iter(b'=', rest.as_bytes())
        .filter(|i| *i > 0 && rest.as_bytes()[i - 1] != b'\\')
        .collect();
    for (n, equal) in equals.iter().enumerate() {
        let key = rest[..*equal].rfind(' ').map_or(0, |i| i + 1);
        let end = match equals.get(n + 1) {
            Some(next) => rest[..*next].rfind(' ').unwrap_or(*next).max(equal + 1),
            None => rest.trim_end().len().max(equal + 1),
        };
        if let (Some(name), Some(value)) = (rest.get(key..*equal), rest.get(equal + 1..end)) {
            fields.push(Field {
                name: Cow::Borrowed(name),
                value: typed(value),
                span: Some(start + equal + 1..start + end),
            });
        }
    }
    Some(Parsed {
        fields,
        body,
        unescaped: None,
    })
}
