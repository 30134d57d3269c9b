//! Messages that another format carries: a program's own line inside syslog, a cell, a record or a container's log.
//!
//! Wrappers nest in any order. [`inner_lines`] removes them one at a time, for the level, the fields and the message.

use std::borrow::Cow;

use memchr::memchr_iter;

use super::crash::{self, Headline};
use super::fields::{Field, Parsed};
use super::header::{self, LevelRule};
use super::level::{self, ERROR, INFO, Level, UNKNOWN};
use super::record::{self, Keys};
use super::text::{unescape, without_colours};
use super::{Quick, Shape, access, container, json, klog, logfmt, prose, special, syslog, timed};
use crate::records::combined_level;
use crate::stamp::{self, Stamp};

/// The maximum number of wrappers that are removed from one line, as a store's, a shipper's and a runtime's.
const MAX_WRAPPERS: usize = 6;

/// Returns the message of a line of logfmt that has a time or a level.
fn logfmt_message(line: &[u8]) -> Option<Vec<u8>> {
    logfmt::quick(line, false)?;
    let mut message = None;
    logfmt::pairs(std::str::from_utf8(line).ok()?, 0, &mut |key, value, _| {
        message = matches!(key, "msg" | "message" | "log").then(|| unescape(value).into_owned().into_bytes());
        message.is_none()
    });
    message
}

/// Returns the line inside a record of JSON or logfmt, a JSON string, or a line of CRI.
fn inner_line(line: &[u8]) -> Option<Cow<'_, [u8]>> {
    let line = line.trim_ascii();
    let inner = match line.first()? {
        b'{' => json::bytes(record::raw_message(line)?),
        b'"' => serde_json::from_slice::<String>(line).ok()?.into_bytes().into(),
        b'0'..=b'9' => line[container::cri_fragment(line)?.text].into(),
        _ => logfmt_message(line)?.into(),
    };
    Some(match inner {
        Cow::Borrowed(inner) => without_colours(inner.trim_ascii_end()),
        Cow::Owned(inner) => without_colours(inner.trim_ascii_end()).into_owned().into(),
    })
}

/// Returns the lines that are nested in a line, from the outside in.
pub(super) fn inner_lines(line: &[u8]) -> impl Iterator<Item = Vec<u8>> + use<> {
    let unwrap = |line: &[u8]| inner_line(line).map(Cow::into_owned);
    std::iter::successors(unwrap(line), move |line| unwrap(line)).take(MAX_WRAPPERS)
}

/// Returns the innermost line, if `line` is a wrapper.
pub(super) fn innermost(line: &str) -> Option<String> {
    let inner = inner_lines(line.as_bytes()).last()?;
    Some(crate::decode::text(&inner).into_owned())
}

fn known(level: Level) -> Option<Level> {
    (level != UNKNOWN).then_some(level)
}

/// Gives a wrapper the level of the lines in it, and their time if it has none. It opens at most `depth` wrappers.
fn with_inner_lines(mut outer: Quick, line: &[u8], depth: usize) -> Quick {
    let Some(text) = (depth > 0).then(|| inner_line(line)).flatten() else {
        return outer;
    };
    let inner = as_output(None, &text, outermost(&text));
    let level = match (inner.level, inner.shape) {
        (..ERROR | UNKNOWN, Shape::Crash(_)) => ERROR,
        (level, _) => level,
    };
    outer.level = combined_level(known(outer.level), known(level)).unwrap_or(UNKNOWN);
    outer.stamp = outer.stamp.or(inner.stamp.filter(|stamp| !stamp.is_weak));
    with_inner_lines(outer, &text, depth - 1)
}

/// Completes the reading of a record. One that states its level is opened only if it may be a shipper's, which defaults
/// to info and has escaped JSON in it. Opening every record would halve the speed.
#[inline]
pub(super) fn complete_record(outer: Quick, line: &[u8]) -> Quick {
    let has_escaped_object = || memchr_iter(b'\\', line).any(|at| line[..at].ends_with(b"\"{"));
    if outer.level == UNKNOWN || outer.level <= INFO && has_escaped_object() {
        with_inner_lines(outer, line, MAX_WRAPPERS)
    } else {
        outer
    }
}

/// Reads the message of a store's record, with every line in it.
pub(super) fn stored(line: &[u8]) -> Quick {
    let line = without_colours(line.trim_ascii_end());
    let mut quick = with_inner_lines(as_output(None, &line, outermost(&line)), &line, MAX_WRAPPERS);
    if matches!((quick.level, quick.shape), (..ERROR | UNKNOWN, Shape::Crash(_))) {
        quick.level = ERROR;
    }
    quick
}

/// Returns the level that the message of a store's record has.
pub(super) fn level(line: &[u8]) -> Option<Level> {
    known(stored(line).level)
}

/// Reads a message in one of the formats that are recognisable by their first bytes.
fn structured(text: &[u8]) -> Option<Quick> {
    match text.first()? {
        b'{' => record::own_quick(text, &Keys::default(), true),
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
    let outer = outermost(line);
    if outer.shape == Shape::Record {
        complete_record(outer, line)
    } else {
        outer
    }
}

/// Reads a message without the lines that are nested in it.
#[inline]
fn outermost(line: &[u8]) -> Quick {
    let text = line.trim_ascii_start();
    let is_prose = prose::is_prose(text);
    let known = if is_prose {
        None
    } else {
        structured(text).or_else(|| request(text))
    };
    let quick = known.unwrap_or_else(|| {
        let start = usize::from(text.starts_with(b"["));
        let Some((stamp, length)) = (!is_prose).then(|| stamp::parse(&text[start..])).flatten() else {
            return timed::level_first(text, LevelRule::Strict).unwrap_or(Quick::new(None, UNKNOWN));
        };
        let rest = &text[start + length..];
        if rest.starts_with(b" std") && container::cri_fragment(text).is_some() {
            return Quick::new(Some(stamp), UNKNOWN).with_shape(Shape::Record);
        }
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
    as_output(stamp, &line, quick(&line))
}

/// Adjusts the reading of a line for its being a program's output.
#[inline]
fn as_output(stamp: Option<Stamp>, line: &[u8], mut inner: Quick) -> Quick {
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
    if let Some(inner) = innermost(line) {
        return inner;
    }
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

/// As [`with_fields`] for a store's record, whose message becomes the innermost line.
pub(super) fn with_record<'a>(parsed: Parsed<'a>, line: &'a str) -> Parsed<'a> {
    let mut parsed = with_fields(parsed, line);
    for inner in inner_lines(parsed.body_in(line).as_bytes()) {
        let inner = crate::decode::text(&inner).into_owned();
        let mut found = Vec::from_iter(fields(&inner).into_iter().map(|field| field.detach(&inner)));
        found.retain(|field| parsed.get(&field.name).is_none());
        parsed.fields.append(&mut found);
        parsed.unescaped = Some(inner);
    }
    parsed
}
