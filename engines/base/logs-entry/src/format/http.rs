//! Finds the response status in an access log of any layout: JSON, pairs or text.
//!
//! A number counts as a status only beside a request's method or path, so a job's `status=500` is not one.

use std::ops::Range;

use super::text::{closing, starts_with_any, word_end};
use super::{access, elb, json, level, logfmt};

/// The depth of JSON objects that is searched, as in `http.response.status_code`.
const MAX_DEPTH: usize = 3;
/// The number of words that may precede the method.
const MAX_WORDS: usize = 32;
/// The number of words that may follow the target before the status.
const MAX_WORDS_AFTER_TARGET: usize = 10;

/// Parses a status from 100 to 599.
#[inline]
pub(super) fn code(text: &[u8]) -> Option<u16> {
    matches!(text, [b'1'..=b'5', b'0'..=b'9', b'0'..=b'9'])
        .then(|| text.iter().fold(0, |sum, c| sum * 10 + u16::from(c - b'0')))
}

/// Returns false if a line has no number from `hundreds` × 100 to 599. This is much faster than [`status`].
pub(super) fn may_have_status(line: &[u8], hundreds: u8) -> bool {
    const LANES: usize = 16;
    // Without branches, the compiler tests all lanes at once.
    let is_digit = |c: u8| c.wrapping_sub(b'0') < 10;
    let is_edge = |c: u8| !is_digit(c) & (c != b'.');
    let is_start = |before: u8, c: [u8; 3]| {
        is_edge(before) & (c[0].wrapping_sub(b'0' + hundreds) <= 5 - hundreds) & is_digit(c[1]) & is_digit(c[2])
    };
    let has_number = |b: &[u8; LANES + 4]| {
        (0..LANES).fold(false, |found, i| {
            found | (is_start(b[i], [b[i + 1], b[i + 2], b[i + 3]]) & is_edge(b[i + 4]))
        })
    };
    let Some(last @ [.., before, a, b, c]) = line.last_chunk::<{ LANES + 4 }>() else {
        return true;
    };
    let mut rest = line;
    while let Some(chunk) = rest.first_chunk() {
        if has_number(chunk) {
            return true;
        }
        rest = &rest[LANES..];
    }
    has_number(last) || is_start(*before, [*a, *b, *c]) || code(&line[..3]).is_some()
}

#[inline]
fn is_method(word: &[u8]) -> bool {
    matches!(
        word,
        b"GET" | b"POST" | b"PUT" | b"DELETE" | b"PATCH" | b"HEAD" | b"OPTIONS" | b"CONNECT" | b"PROPFIND"
    )
}

/// Applies `test` to the last part of a dotted key, in lower case and without separators.
fn is_key(key: &[u8], test: fn(&[u8]) -> bool) -> bool {
    let last = key.rsplit(|c| *c == b'.').next().unwrap_or(key);
    let (mut name, mut length) = ([0; 24], 0);
    for (to, from) in name.iter_mut().zip(last.iter().filter(|c| c.is_ascii_alphabetic())) {
        (*to, length) = (from.to_ascii_lowercase(), length + 1);
    }
    test(&name[..length])
}

fn is_status_name(name: &[u8]) -> bool {
    let rest = name.strip_suffix(b"code").unwrap_or(name);
    let rest = rest.strip_suffix(b"status").unwrap_or(rest);
    let rest = rest.strip_prefix(b"http").unwrap_or(rest);
    matches!(
        rest,
        b"" | b"response" | b"resp" | b"res" | b"request" | b"downstream" | b"edgeresponse" | b"elb" | b"sc"
    )
}

fn is_target_name(name: &[u8]) -> bool {
    name.ends_with(b"uri") || matches!(name, b"path" | b"requestpath" | b"url" | b"request" | b"route")
}

/// The fields of a record that make it a request.
#[derive(Default)]
struct RequestFields<'a> {
    status: Option<u16>,
    /// The value of a bare `code`, which counts only if there is no status.
    code: Option<u16>,
    has_request: bool,
    message: &'a [u8],
}

impl<'a> RequestFields<'a> {
    /// Takes a field. Returns whether more are needed.
    #[inline(always)]
    fn add(&mut self, key: &[u8], value: &'a [u8]) -> bool {
        let first_word = || {
            value[..value.len().min(9)]
                .split(|c| *c == b' ')
                .next()
                .unwrap_or(value)
        };
        match value.first() {
            Some(b'1'..=b'5') if key == b"code" => self.code = code(value),
            Some(b'1'..=b'5') if self.status.is_none() && matches!(value, [_, _, _] | [_, _, _, b' ', ..]) => {
                self.status = code(&value[..3]).filter(|_| key == b"status" || is_key(key, is_status_name));
            }
            Some(b'/') if !self.has_request => self.has_request = is_key(key, is_target_name),
            Some(b'C'..=b'P') => self.has_request |= is_method(first_word()),
            _ => {}
        }
        if matches!(key, b"message" | b"msg" | b"log" | b"event") {
            self.message = value;
        }
        self.status.is_none() || !self.has_request
    }

    fn add_object(&mut self, object: &'a [u8], depth: usize) {
        json::visit_members(
            object,
            0,
            #[inline(always)]
            |key, value| {
                let is_about_other =
                    || matches!(key, b"upstream" | b"err" | b"error" | b"headers" | b"query" | b"body");
                if value.starts_with(b"{") && depth < MAX_DEPTH && !is_about_other() {
                    self.add_object(value, depth + 1);
                }
                self.add(key, json::unquoted(value))
            },
        );
    }

    fn add_pairs(&mut self, text: &'a [u8]) {
        let mut i = 0;
        while let Some(equals) = text.get(i..).and_then(|rest| memchr::memchr(b'=', rest)).map(|n| i + n) {
            let key = text[i..equals]
                .rsplit(|c| matches!(c, b' ' | b'{'))
                .next()
                .unwrap_or_default();
            let value = if text.get(equals + 1) == Some(&b'"') {
                i = closing(text, equals + 2).unwrap_or(text.len());
                &text[equals + 2..i]
            } else {
                i = word_end(text, equals);
                bare(&text[equals + 1..i])
            };
            // A URL's query is the client's text.
            if !key.contains(&b'?') && !self.add(key, value) {
                return;
            }
        }
    }

    /// Takes the `label:value` columns of LTSV.
    fn add_labelled(&mut self, text: &'a [u8]) {
        for column in text.split(|c| *c == b'\t') {
            if let Some(colon) = memchr::memchr(b':', column) {
                self.add(&column[..colon], &column[colon + 1..]);
            }
        }
    }

    fn status(&self) -> Option<u16> {
        let has_method = || self.message.split(|c| *c == b' ').take(2).any(is_method);
        let status = self.status.or(self.code).filter(|_| self.has_request || has_method());
        status.or_else(|| positional(self.message))
    }
}

/// Removes the quotes, brackets and punctuation around a word.
#[inline]
fn bare(mut word: &[u8]) -> &[u8] {
    while let [b'"' | b'\\' | b'[' | b'(' | b'\'' | b'{', rest @ ..]
    | [rest @ .., b'"' | b'\\' | b']' | b')' | b'\'' | b',' | b':' | b'}'] = word
    {
        word = rest;
    }
    word
}

/// Returns the status among the words after a request's target.
fn after_target<'a>(words: impl Iterator<Item = &'a [u8]>) -> Option<u16> {
    let mut words = words.map(bare).peekable();
    let mut is_expected = true;
    for _ in 0..MAX_WORDS_AFTER_TARGET {
        let word = words.next()?;
        if let Some(status) = code(word.strip_prefix(b"status=").unwrap_or(word)).filter(|_| is_expected)
            && !matches!(words.peek().copied(), Some(b"ms" | b"bytes" | b"B" | b"us"))
        {
            return Some(status);
        }
        is_expected =
            word.starts_with(b"HTTP") || matches!(word, b"-" | b"->" | b"=>" | b"status" | b"responded" | b"returned");
    }
    None
}

/// Returns the status beside `METHOD TARGET` in text.
fn positional(text: &[u8]) -> Option<u16> {
    // Every method, `Completed` and `Sent` have one of these letters.
    memchr::memchr2(b'T', b'D', text).or_else(|| memchr::memchr2(b'C', b'S', text))?;
    let mut words = text
        .split(|c| matches!(c, b' ' | b'\t' | b'|'))
        .filter(|word| !word.is_empty());
    let mut before: [&[u8]; 2] = [b""; 2];
    // A status that only its reason phrase, or a dash, separates from this word.
    let mut named = None;
    for _ in 0..MAX_WORDS {
        let raw = words.next()?;
        let word = bare(raw);
        if is_method(word) {
            let target = bare(words.next()?);
            if !target.starts_with(b"/") && !target.contains(&b':') && !target.starts_with(b"http") {
                return None;
            }
            // Gin and Fiber have columns, and Squid has `TCP_MISS/503 BYTES`.
            let column = || {
                text.split(|c| *c == b'|')
                    .nth(1)
                    .and_then(|column| code(column.trim_ascii()))
            };
            // A number before a quoted request is more often a size.
            let leading = code(before[1]).filter(|_| raw == word).or(named);
            let squid = before[0].rsplit(|c| *c == b'/').next();
            return match squid.filter(|_| before[0].contains(&b'/') && starts_with_any(before[0], "TCP_|NONE|TAG_")) {
                Some(status) => code(status),
                None => after_target(words).or_else(column).or(leading),
            };
        }
        // Rails and Phoenix log the response on a line of its own.
        let is_response = match before[0] {
            b"Completed" => word.first().is_some_and(u8::is_ascii_uppercase) && words.clone().any(|word| word == b"in"),
            b"Sent" => word == b"in",
            _ => false,
        };
        if is_response {
            return code(before[1]);
        }
        let is_reason = matches!(raw, b"OK" | [b'A'..=b'Z', .., b'a'..=b'z']) && level::word(raw).is_none();
        let is_separator = is_reason || raw == b"-" && code(before[0]).is_some();
        named = code(before[1]).or(named).filter(|_| is_separator);
        before = [before[1], word];
    }
    None
}

/// Returns the status of the response, if this line of a program logs a request.
pub(super) fn status(line: &[u8]) -> Option<u16> {
    let (line, mut fields) = (line.trim_ascii(), RequestFields::default());
    if line.starts_with(b"{") {
        fields.add_object(line, 0);
        return fields.status();
    }
    if !may_have_status(line, 1) {
        return None;
    }
    if !logfmt::starts_with_pair(line) {
        let known = access::quick(line)
            .or_else(|| access::haproxy_quick(line))
            .or_else(|| elb::quick(line));
        if let Some(status) = known.and_then(|quick| quick.status).or_else(|| positional(line)) {
            return Some(status);
        }
        if let Some(open) = memchr::memchr(b'{', line) {
            fields.add_object(&line[open..], 0);
        } else if line.contains(&b'\t') {
            fields.add_labelled(line);
        }
    }
    fields.add_pairs(line);
    fields.status()
}

/// Returns the status of a request that is logged as text.
pub(super) fn text_status(text: &[u8]) -> Option<u16> {
    may_have_status(text, 1).then(|| positional(text))?
}

/// Returns the spans of the method and the path of a request that is logged as text.
pub(super) fn request(text: &str) -> Option<[Range<usize>; 2]> {
    let b = text.as_bytes();
    let span = |word: &[u8]| {
        let start = word.as_ptr().addr() - b.as_ptr().addr();
        start..start + word.len()
    };
    let is_separator = |c: &u8| matches!(c, b' ' | b'\t' | b'|');
    // Every method has one of these letters.
    memchr::memchr2_iter(b'T', b'D', b).take(MAX_WORDS).find_map(|at| {
        let start = at - b[..at].iter().rev().take_while(|c| c.is_ascii_alphabetic()).count();
        let mut words = b[start..]
            .split(is_separator)
            .map(bare)
            .filter(|word| !matches!(*word, b"" | b"-"));
        let method = words.next().filter(|word| is_method(word))?;
        let target = words.next()?.split(|c| *c == b'?').next()?;
        let skipped = if starts_with_any(target, "http://|https://") {
            memchr::memchr_iter(b'/', target).nth(2)?
        } else {
            0
        };
        target[skipped..]
            .starts_with(b"/")
            .then(|| [span(method), span(&target[skipped..])])
    })
}

/// Returns the index after a request such as `"GET / HTTP/1.1"`, if columns follow it.
pub(super) fn quoted_request_end(text: &str) -> Option<usize> {
    let b = text.as_bytes();
    let ends_request = |end: &usize| {
        let before = b[..end - 1]
            .trim_ascii_end()
            .rsplit(|c| matches!(c, b' ' | b'"'))
            .next();
        b.get(*end) == Some(&b' ') && before.is_some_and(|word| word.starts_with(b"HTTP/"))
    };
    memchr::memchr_iter(b'"', b).map(|quote| quote + 1).find(ends_request)
}
