//! Messages that another format carries: a program's own line inside syslog, or behind a container's timestamp.

use super::crash::{self, Headline};
use super::fields::{Field, Parsed};
use super::header::{self, LevelRule};
use super::level::{self, Level, UNKNOWN};
use super::record::{self, Keys};
use super::text::without_colours;
use super::{Quick, Shape, access, json, klog, logfmt, special, syslog, timed};
use crate::stamp::{self, Stamp};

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

/// Reads a message of any format.
pub(super) fn quick(line: &[u8]) -> Quick {
    let text = line.trim_ascii_start();
    let known = structured(text).or_else(|| request(text));
    let quick = known.unwrap_or_else(|| {
        let start = usize::from(text.starts_with(b"["));
        let Some((stamp, length)) = stamp::parse(&text[start..]) else {
            return timed::level_first(text, LevelRule::Strict).unwrap_or(Quick::new(None, UNKNOWN));
        };
        let rest = &text[start + length..];
        let quick = Quick::new(Some(stamp), header::level(rest, LevelRule::Lenient));
        match after_timestamp(rest)
            .filter(|_| quick.level >= level::ERROR)
            .and_then(crash::headline)
        {
            Some(Headline::Failure) => quick.with_shape(Shape::Crash(Headline::Failure)),
            _ => quick,
        }
    });
    if quick.stamp.is_some() || known.is_some() && text.len() == line.len() {
        return quick;
    }
    quick.with_shape(Shape::from_text(line))
}

/// Reads a line of a program's output. `stamp` is the wrapper's.
#[inline]
pub(super) fn wrapped(stamp: Option<Stamp>, line: &[u8]) -> Quick {
    let line = without_colours(line.trim_ascii_end());
    let mut inner = quick(&line);
    inner.stamp = stamp.or(inner.stamp.filter(|stamp| stamp.missing != stamp::Missing::Date));
    // One space may pad a level. After more, `error:` is a line of a dump.
    if inner.shape == Shape::Indented && !matches!(*line, [b' ', b'A'..=b'Z', ..]) {
        inner.level = UNKNOWN;
    } else if inner.shape == Shape::Indented && inner.level != UNKNOWN {
        inner.shape = Shape::Text;
    }
    inner
}

/// Reads a message whose level is its syslog priority.
#[inline]
pub(super) fn prioritised(stamp: Option<Stamp>, level: Level, line: &[u8]) -> Quick {
    let shape = if line.starts_with(b"{\"") {
        Shape::Record
    } else {
        Shape::from_text(line)
    };
    Quick::new(stamp, level).with_shape(shape)
}

/// Removes the separator from the text after a timestamp. Indentation stays.
#[inline]
pub(super) fn after_timestamp(rest: &[u8]) -> Option<&[u8]> {
    match rest {
        [b' ', text @ ..] | [b']' | b':', b' ', text @ ..] => Some(text),
        [] => Some(rest),
        _ => None,
    }
}

/// Removes the punctuation that ends a header's field.
fn after_field(text: &str) -> &str {
    let text = text.trim_start_matches([']', ')', '"', '>', '!', ',', ';']);
    text.trim_start_matches([' ', '\t', ']', ':', '|', '-'])
}

fn without_timestamp(text: &str) -> Option<&str> {
    let text = text.strip_prefix('[').unwrap_or(text);
    text.get(stamp::parse(text.as_bytes())?.1..).map(after_field)
}

/// Returns the message in the text after a timestamp.
pub(super) fn text_after_timestamp(rest: &str, rule: LevelRule) -> String {
    plain_text(after_field(rest), rule)
}

/// Returns the message of a program's line in any format, without its time and level.
pub(super) fn text(line: &str) -> String {
    plain_text(line, LevelRule::Strict)
}

fn plain_text(line: &str, rule: LevelRule) -> String {
    let b = line.as_bytes();
    let parsed = if b.starts_with(b"{") {
        Some(record::fields(line, &Keys::default()))
    } else if logfmt::quick(b, false).is_some() {
        logfmt::fields(line)
    } else if klog::quick(b).is_some() {
        klog::fields(line)
    } else if special::redis(b).is_some() {
        special::redis_fields(line)
    } else {
        access::quick(b).and_then(|_| access::fields(line))
    };
    if let Some(parsed) = parsed {
        return parsed.body_in(line).to_owned();
    }
    let (text, rule) = without_timestamp(line).map_or((line, rule), |text| (text, LevelRule::Lenient));
    let stated = header::level(text.as_bytes(), rule);
    if stated == UNKNOWN || crash::headline(text.as_bytes()).is_some() {
        return text.to_owned();
    }
    // A name such as `uvicorn.error` may come before the level.
    let is_level = |word: &&str| {
        let last = word
            .rsplit('.')
            .next()
            .filter(|last| !last.contains(char::is_lowercase));
        level::word(last.unwrap_or(word).as_bytes()) == Some(stated)
    };
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '_'));
    let Some(word) = words
        .filter(|word| !word.is_empty())
        .take(2 * header::MAX_FIELDS)
        .find(is_level)
    else {
        return text.to_owned();
    };
    let rest = after_field(&text[word.as_ptr() as usize - text.as_ptr() as usize + word.len()..]);
    without_timestamp(rest)
        .filter(|_| rule == LevelRule::Strict)
        .unwrap_or(rest)
        .to_owned()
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
    let mut inner: Vec<Field<'a>> = match &parsed.unescaped {
        Some(body) => fields(body).into_iter().map(|field| field.detach(body)).collect(),
        None => fields(line.get(parsed.body.clone()).unwrap_or(""))
            .into_iter()
            .map(|field| field.shifted(parsed.body.start))
            .collect(),
    };
    inner.retain(|field| parsed.get(&field.name).is_none());
    parsed.fields.append(&mut inner);
    parsed
}

/// As [`with_fields`], and makes the message of a JSON body the entry's.
pub(super) fn with_record<'a>(parsed: Parsed<'a>, line: &'a str) -> Parsed<'a> {
    let mut parsed = with_fields(parsed, line);
    let body = parsed.body_in(line);
    if body.starts_with('{') {
        let message = record::fields(body, &Keys::default()).body_in(body).to_owned();
        parsed.unescaped = Some(message);
    }
    parsed
}
