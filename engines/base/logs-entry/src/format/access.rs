//! Access logs: the common and combined formats of web servers, and haproxy's.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use memchr::memchr;
use regex::Regex;

use super::Quick;
use super::access_tail::{Tail, columns};
use super::fields::{Field, FieldValue, Parsed, typed};
use super::level::{self, UNKNOWN};
use super::text::{closing, word_end};
use crate::stamp::{self, Stamp};

static HAPROXY: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let pattern = concat!(
        r"(?:^| )(?P<client>\S+):(?P<client_port>[0-9]+) \[[^\]]+\] (?P<frontend>\S+) (?P<backend>[^/ ]+)/(?P<server>\S+) ",
        r"(?:[-0-9]+/)+\+?(?P<duration_ms>[-0-9]+) (?:(?P<status>[-0-9]+) )?\+?(?P<bytes>[0-9]+) (?:\S+ \S+ )?",
        r#"(?P<termination>[-A-Za-z]{2,4}) [0-9/+]+ [0-9/]+(?:.*? "(?P<body>(?P<method>\S+) (?P<path>[^ ?"]+)[^"]*))?"#,
    );
    Regex::new(pattern).ok()
});

/// Returns the index of the `[` before the time.
#[inline(always)]
fn time_bracket(b: &[u8]) -> Option<usize> {
    let head = &b[..b.len().min(512)];
    let mut i = memchr(b'[', head)?;
    // An IPv6 address in brackets may come first.
    for _ in 0..3 {
        if matches!(
            b.get(i + 1..),
            Some([_, b'/', ..] | [_, _, b'/', ..] | [b'1' | b'2', _, _, _, b'-', ..])
        ) {
            return Some(i);
        }
        i += 1 + memchr(b'[', &head[i + 1..])?;
    }
    None
}

/// Returns the time and the index after its `]`.
#[inline]
pub(super) fn timestamp(b: &[u8]) -> Option<(Stamp, usize)> {
    // A line that starts with a date is a logger's, with a request as its message.
    if matches!(b, [b'1' | b'2', _, _, b'0'..=b'9', b'-' | b'/', ..]) {
        return None;
    }
    let open = time_bracket(b)?;
    let (stamp, length) = stamp::parse(&b[open + 1..])?;
    let close = open + 1 + length;
    (b.get(close) == Some(&b']')).then_some((stamp, close + 1))
}

/// Reads the time, and the level by the status.
pub(super) fn quick(b: &[u8]) -> Option<Quick> {
    let (stamp, end) = timestamp(b)?;
    if !b[end..].starts_with(b" \"") {
        return None;
    }
    let status = closing(b, end + 2).and_then(|quote| b[quote + 1..].strip_prefix(b" ")?.get(..3));
    Some(Quick::request(Some(stamp), status.unwrap_or_default()))
}

#[inline]
fn value<'a>(name: &str, text: &'a str) -> FieldValue<'a> {
    match name {
        _ if text == "-" => FieldValue::Null,
        "client" | "vhost" | "ident" | "user" | "method" | "path" | "query" | "protocol" | "referer" | "agent"
        | "request_id" => FieldValue::Str(Cow::Borrowed(text)),
        _ => typed(text),
    }
}

/// The three parts of a line: the client, the request and the rest.
struct Parts<'a> {
    line: &'a [u8],
    client_end: usize,
    request: Range<usize>,
}

impl<'a> Parts<'a> {
    #[inline]
    fn new(line: &'a [u8]) -> Option<Parts<'a>> {
        let client_end = time_bracket(line)?;
        let start = client_end + memchr(b']', &line[client_end..])? + 3;
        let request = start..closing(line, start).unwrap_or(line.len());
        (line.get(start - 1) == Some(&b'"')).then_some(Parts {
            line,
            client_end,
            request,
        })
    }

    fn client(&self) -> impl Iterator<Item = (&'static str, Range<usize>)> {
        let mut words: Vec<Range<usize>> = Vec::new();
        let mut i = 0;
        while i < self.client_end {
            let end = word_end(self.line, i).min(self.client_end);
            match words.last_mut() {
                _ if end == i => {}
                // A list of forwarded addresses is one field.
                Some(last) if self.line[last.end - 1] == b',' => last.end = end,
                _ => words.push(i..end),
            }
            i = end + 1;
        }
        let names: &[&'static str] = match words.len() {
            1 => &["client"],
            2 => &["client", "user"],
            3 => &["client", "ident", "user"],
            _ => &["vhost", "client", "ident", "user"],
        };
        names.iter().copied().zip(words)
    }

    #[inline]
    fn request(&self) -> impl Iterator<Item = (&'static str, Range<usize>)> {
        request_fields(self.line, self.request.clone())
    }
}

/// Returns the columns after the request.
#[inline]
pub(super) fn tail(line: &str) -> Option<Tail<'_>> {
    Some(Tail::new(line, Parts::new(line.as_bytes())?.request.end + 1))
}

/// Splits `METHOD TARGET PROTOCOL` into fields.
#[inline]
pub(super) fn request_fields(line: &[u8], request: Range<usize>) -> impl Iterator<Item = (&'static str, Range<usize>)> {
    let Range { start, end } = request;
    let b = &line[..end];
    let method_end = word_end(b, start);
    let fields = (method_end < end).then(|| {
        let target = method_end + 1;
        let last_space = memchr::memrchr(b' ', &b[target..]).map(|n| target + n);
        let stop = last_space
            .filter(|space| b[space + 1..].starts_with(b"HTTP/"))
            .unwrap_or(end);
        let query = memchr(b'?', &b[target..stop]).map(|n| target + n);
        [
            Some(("method", start..method_end)),
            Some(("path", target..query.unwrap_or(stop))),
            query.map(|query| ("query", query + 1..stop)),
            (stop < end).then_some(("protocol", stop + 1..end)),
        ]
    });
    fields.unwrap_or_default().into_iter().flatten()
}

/// Returns one field and its text, parsing only the part of the line that has it.
pub(super) fn field<'a>(line: &'a str, name: &str) -> Option<(FieldValue<'a>, &'a str)> {
    let parts = Parts::new(line.as_bytes())?;
    let is_wanted = |(found, _): &(&str, Range<usize>)| *found == name;
    let span = match name {
        "client" | "vhost" | "ident" | "user" => parts.client().find(is_wanted).map(|(_, span)| span),
        "method" | "path" | "query" | "protocol" => parts.request().find(is_wanted).map(|(_, span)| span),
        "status" => columns(parts.line, parts.request.end + 1).next(),
        _ => {
            let mut wanted = None;
            Tail::new(line, parts.request.end + 1).each_field(&mut |found, span| {
                if found == name {
                    wanted = Some(span);
                }
            });
            wanted
        }
    }?;
    line.get(span).map(|text| (value(name, text), text))
}

pub(super) fn fields(line: &str) -> Option<Parsed<'_>> {
    let parts = Parts::new(line.as_bytes())?;
    let mut fields = Vec::with_capacity(12);
    let mut add = |name: Cow<'static, str>, span: Range<usize>| {
        fields.extend(line.get(span.clone()).map(|text| Field {
            value: value(&name, text),
            name,
            span: Some(span),
        }));
    };
    for (name, span) in parts.client().chain(parts.request()) {
        add(Cow::Borrowed(name), span);
    }
    Tail::new(line, parts.request.end + 1).each_field(&mut add);
    Some(Parsed {
        fields,
        body: parts.request.clone(),
        unescaped: None,
    })
}

/// Reads a line of haproxy's HTTP or TCP log. The level follows from the status; -1 means that there was no response.
pub(super) fn haproxy_quick(b: &[u8]) -> Option<Quick> {
    let (stamp, end) = timestamp(b)?;
    let mut words = b[end..].split(|c| *c == b' ').skip(2);
    let (backend, timers) = (words.next()?, words.next()?);
    let is_timers = timers.iter().all(|c| matches!(c, b'0'..=b'9' | b'/' | b'-' | b'+'));
    let quick = match (timers.iter().filter(|c| **c == b'/').count(), words.next()?) {
        (4, b"-1") => Quick::new(Some(stamp), level::ERROR),
        (4, status) => Quick::request(Some(stamp), status),
        (2, _) => Quick::new(Some(stamp), UNKNOWN),
        _ => return None,
    };
    (is_timers && backend.contains(&b'/')).then_some(quick)
}

pub(super) fn haproxy_fields(line: &str) -> Option<Parsed<'_>> {
    super::fields::captures(line, HAPROXY.as_ref()?)
}
