//! Container logs: Docker's json-file driver, the CRI format and `docker compose logs`.
//!
//! The level is the one that the program's own line states, whichever stream it was written to.

use super::fields::Parsed;
use super::header::LevelRule;
use super::level::UNKNOWN;
use super::text::{as_text, without_colours, word_end};
use super::{Quick, json, message, trace};
use crate::stamp::{self, Stamp};

fn wrapped(stamp: Option<Stamp>, line: &[u8]) -> Quick {
    let line = without_colours(line.trim_ascii_end());
    let inner = message::quick(&line, LevelRule::Strict);
    let is_trace = inner.stamp.is_none() && trace::is_trace(&line);
    Quick {
        stamp: stamp.or(inner.stamp.filter(|stamp| stamp.missing != stamp::Missing::Date)),
        level: if is_trace && line.starts_with(b" ") {
            UNKNOWN
        } else {
            inner.level
        },
        is_trace,
    }
}

/// Reads a line as dockerd writes it, if the message has no escape but its line feed.
fn usual_docker(line: &[u8]) -> Option<Quick> {
    let rest = line.strip_prefix(br#"{"log":""#)?;
    let (message, rest) = rest.split_at(memchr::memchr2(b'\\', b'"', rest)?);
    let rest = rest.strip_prefix(br#"\n","stream":"std"#)?;
    let time = rest.get(3..)?.strip_prefix(br#"","time":""#)?;
    Some(wrapped(Some(stamp::parse(time)?.0), message))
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
    let (log, stamp) = (log.filter(|_| stream.is_some())?, stamp::parse(time?.get(1..)?)?.0);
    let text = crate::decode::text(log);
    text.starts_with('"')
        .then(|| wrapped(Some(stamp), json::text(&text).as_bytes()))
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
    let (stamp, [_, _, body]) = cri_parts(line)?;
    Some(wrapped(Some(stamp), &line[body..]))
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
fn compose_parts(line: &[u8]) -> Option<(usize, usize)> {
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

pub(super) fn compose(line: &[u8]) -> Option<Quick> {
    let (_, body) = compose_parts(line)?;
    let mut quick = wrapped(None, &line[body..]);
    // With `--timestamps`, the program's line follows Docker's timestamp.
    if let (UNKNOWN, Some((_, length))) = (quick.level, stamp::parse(&line[body..])) {
        quick = wrapped(quick.stamp, line.get(body + length + 1..).unwrap_or_default());
    }
    // The lines of several containers are interleaved.
    quick.is_trace = false;
    Some(quick)
}

pub(super) fn compose_fields(line: &str) -> Option<Parsed<'_>> {
    let (end, body) = compose_parts(line.as_bytes())?;
    let parsed = Parsed {
        fields: as_text(line, "container", 0..end).into_iter().collect(),
        body: body..line.len(),
        unescaped: None,
    };
    Some(message::with_fields(parsed, line))
}
