//! Container logs: Docker's json-file driver, the CRI format and `docker compose logs`.
//!
//! The level is the one that the program's own line states, whichever stream it was written to.

use std::ops::Range;

use super::fields::Parsed;
use super::level::UNKNOWN;
use super::text::{as_text, word_end};
use super::{Quick, Shape, json, message, trace, writer_id};
use crate::stamp::{self, Stamp};

/// The length at which Docker splits a line.
const DOCKER_FRAGMENT_BYTES: usize = 16 << 10;

/// The part of a program's line that one record holds.
pub(super) struct Fragment {
    /// The span of the text in the record, with any JSON escapes.
    pub text: Range<usize>,
    pub writer: u32,
    pub is_partial: bool,
}

#[inline]
fn wrapped(stamp: Option<Stamp>, writer: &[u8], line: &[u8]) -> Quick {
    let mut quick = message::wrapped(stamp, line);
    quick.writer = writer_id(writer);
    if quick.shape == Shape::Text && trace::is_trace(line.trim_ascii_end()) {
        quick.shape = Shape::Trace;
    }
    quick
}

/// Reads a line as dockerd writes it, if the message has no escape but its line feed.
fn usual_docker(line: &[u8]) -> Option<Quick> {
    let rest = line.strip_prefix(br#"{"log":""#)?;
    let (message, rest) = rest.split_at(memchr::memchr2(b'\\', b'"', rest)?);
    let rest = rest.strip_prefix(br#"\n","stream":""#)?;
    let time = rest.get(6..)?.strip_prefix(br#"","time":""#)?;
    Some(wrapped(Some(stamp::parse(time)?.0), &rest[..6], message))
}

pub(super) fn docker(line: &[u8]) -> Option<Quick> {
    line.first().filter(|first| **first == b'{')?;
    if let Some(quick) = usual_docker(line) {
        return Some(quick);
    }
    let (mut log, mut stream, mut time) = (None, None, None);
    json::members(line, 0, &mut |key, value| {
        match key {
            b"log" => log = Some(value),
            b"stream" => stream = Some(value),
            b"time" => time = Some(value),
            _ => {}
        }
        log.is_none() || stream.is_none() || time.is_none()
    })?;
    let (log, stream) = (log.filter(|log| log.starts_with(b"\""))?, json::unquoted(stream?));
    let stamp = stamp::parse(time?.get(1..)?)?.0;
    Some(Quick {
        is_partial: is_docker_partial(json::unquoted(log)),
        ..wrapped(Some(stamp), stream, &json::bytes(log))
    })
}

/// Whether the escaped text of a record fills Docker's buffer and has no line feed at its end.
fn is_docker_partial(text: &[u8]) -> bool {
    let is_escape = |before: &[u8]| before.iter().rev().take_while(|c| **c == b'\\').count() % 2 == 1;
    text.len() >= DOCKER_FRAGMENT_BYTES && !text.strip_suffix(b"n").is_some_and(is_escape)
}

pub(super) fn docker_fragment(line: &[u8]) -> Option<Fragment> {
    let [log, stream] = json::find(line, [b"log", b"stream"]);
    let text = json::unquoted(log?);
    let start = text.as_ptr() as usize - line.as_ptr() as usize;
    Some(Fragment {
        text: start..start + text.len(),
        writer: writer_id(stream?),
        is_partial: is_docker_partial(text),
    })
}

/// Returns the time, and where the stream, the tag and the message start.
fn cri_parts(line: &[u8]) -> Option<(Stamp, [usize; 3])> {
    line.first().filter(|first| first.is_ascii_digit())?;
    let stream = word_end(&line[..line.len().min(40)], 0) + 1;
    let [
        b's',
        b't',
        b'd',
        b'o' | b'e',
        b'u' | b'r',
        b't' | b'r',
        b' ',
        b'F' | b'P',
        rest @ ..,
    ] = line.get(stream..)?
    else {
        return None;
    };
    let (stamp, _) = stamp::parse(line).filter(|_| matches!(rest, [] | [b' ' | b':', ..]))?;
    Some((
        stamp,
        [stream, stream + 7, line.len().min(word_end(line, stream + 7) + 1)],
    ))
}

pub(super) fn cri(line: &[u8]) -> Option<Quick> {
    let (stamp, [stream, tag, body]) = cri_parts(line)?;
    Some(Quick {
        is_partial: line[tag] == b'P',
        ..wrapped(Some(stamp), &line[stream..tag], &line[body..])
    })
}

pub(super) fn cri_fragment(line: &[u8]) -> Option<Fragment> {
    let (_, [stream, tag, body]) = cri_parts(line)?;
    Some(Fragment {
        text: body..line.len(),
        writer: writer_id(&line[stream..tag]),
        is_partial: line[tag] == b'P',
    })
}

pub(super) fn cri_fields(line: &str) -> Option<Parsed<'_>> {
    let (_, [stream, tag, body]) = cri_parts(line.as_bytes())?;
    let fields = [
        as_text(line, "stream", stream..tag - 1),
        as_text(line, "tag", tag..word_end(line.as_bytes(), tag)),
    ];
    let parsed = Parsed {
        fields: fields.into_iter().flatten().collect(),
        body: body..line.len(),
        unescaped: None,
    };
    Some(message::with_fields(parsed, line))
}

/// Splits `web-1  | text`. Returns where the name ends and where the text starts.
pub(super) fn compose_parts(line: &[u8]) -> Option<(usize, usize)> {
    let end = line
        .iter()
        .take_while(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'.'))
        .count();
    let bar = end + line[end..].iter().take_while(|c| **c == b' ').count();
    // A container with a name of its own has no number, and at least two spaces.
    let is_numbered = matches!(
        &line[..end],
        [.., b'-' | b'_', b'0'..=b'9'] | [.., b'-' | b'_', _, b'0'..=b'9']
    );
    let is_name = line.first()?.is_ascii_lowercase() && super::level::word(&line[..end]).is_none();
    let is_padded = bar - end >= if is_numbered { 1 } else { 2 };
    (is_name && is_padded && matches!(&line[bar..], [b'|'] | [b'|', b' ', ..])).then(|| (end, line.len().min(bar + 2)))
}

/// Returns where the program's line starts, after the timestamp that `--timestamps` may have put at `start`.
pub(super) fn skip_timestamp(line: &[u8], start: usize) -> usize {
    let text = &line[start..];
    if text.get(10) != Some(&b'T') {
        return start;
    }
    let has_nanoseconds = text
        .get(20..29)
        .is_some_and(|digits| digits.iter().all(u8::is_ascii_digit));
    match stamp::parse(text) {
        Some((_, length))
            if has_nanoseconds && matches!(text.get(length), None | Some(b' '))
                || text[length..].starts_with(b" {") =>
        {
            line.len().min(start + length + 1)
        }
        _ => start,
    }
}

/// Reads a line whose first `body` bytes name its writer.
pub(super) fn after_name(line: &[u8], body: usize) -> Quick {
    let (name, text) = (line[..body].trim_ascii_end(), &line[body..]);
    let start = skip_timestamp(line, body);
    if start > body {
        let quick = wrapped(stamp::parse(text).map(|(stamp, _)| stamp), name, &line[start..]);
        // The timestamp may be the program's own, with a level that only counts after one.
        let is_unread = quick.level == UNKNOWN && matches!(quick.shape, Shape::Text | Shape::Indented);
        return is_unread
            .then(|| wrapped(None, name, text))
            .filter(|own| own.level != UNKNOWN)
            .unwrap_or(quick);
    }
    let quick = wrapped(None, name, text);
    match (quick.level == UNKNOWN).then(|| stamp::parse(text)) {
        Some(Some((_, length))) if text.get(10) == Some(&b'T') => {
            wrapped(quick.stamp, name, text.get(length + 1..).unwrap_or_default())
        }
        _ => quick,
    }
}

pub(super) fn compose(line: &[u8]) -> Option<Quick> {
    Some(after_name(line, compose_parts(line)?.1))
}

pub(super) fn compose_fields(line: &str) -> Option<Parsed<'_>> {
    let (end, body) = compose_parts(line.as_bytes())?;
    let parsed = Parsed {
        fields: as_text(line, "container", 0..end).into_iter().collect(),
        body: skip_timestamp(line.as_bytes(), body)..line.len(),
        unescaped: None,
    };
    Some(message::with_fields(parsed, line))
}
