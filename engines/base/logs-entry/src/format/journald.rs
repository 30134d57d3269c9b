//! The lines of `journalctl -o json`.

use std::borrow::Cow;

use super::fields::Parsed;
use super::level::{self, Level, UNKNOWN};
use super::{Quick, json, message, record, writer_id};
use crate::stamp;

/// Decodes a field. journalctl writes text with control characters or invalid UTF-8 as an array of bytes.
fn decode(raw: &[u8]) -> Cow<'_, [u8]> {
    match raw.first() {
        Some(b'[') => serde_json::from_slice(raw).map_or(Cow::Borrowed(raw), Cow::Owned),
        _ => json::bytes(raw),
    }
}

pub(super) fn payload(line: &[u8]) -> Option<Cow<'_, [u8]>> {
    json::find(line, [b"MESSAGE", b""])[0].map(decode)
}

/// Whether the program chose an entry's priority. All lines of a service's standard output get the same one.
fn has_own_priority(transport: Option<&[u8]>) -> bool {
    transport.is_some_and(|transport| transport != b"stdout")
}

/// Returns the level in a message that overrides the journal's priority.
pub fn stated_level(text: &str, transport: Option<&str>) -> Option<Level> {
    let level =
        (!has_own_priority(transport.map(str::as_bytes))).then(|| message::wrapped(None, text.as_bytes()).level);
    level.filter(|level| *level != UNKNOWN)
}

pub(super) fn quick(line: &[u8]) -> Option<Quick> {
    let (mut time, mut text, mut priority, mut transport, mut pid) = (None, None, None, None, None);
    json::members(line, 0, &mut |key, value| {
        match key {
            b"__REALTIME_TIMESTAMP" => time = Some(json::unquoted(value)),
            b"MESSAGE" => text = Some(value),
            b"PRIORITY" => priority = Some(json::unquoted(value)),
            b"_TRANSPORT" => transport = Some(json::unquoted(value)),
            b"_PID" => pid = Some(value),
            _ => return true,
        }
        [time, text, priority, transport, pid].contains(&None)
    });
    let (stamp, _) = stamp::parse(time?)?;
    let text = decode(text.unwrap_or(b"null"));
    let priority = priority.map_or(UNKNOWN, |priority| level::value(priority, level::syslog));
    let mut quick = if priority != UNKNOWN && has_own_priority(transport) {
        message::prioritised(Some(stamp), priority, &text)
    } else {
        message::wrapped(Some(stamp), &text)
    };
    if quick.level == UNKNOWN {
        quick.level = priority;
    }
    quick.writer = writer_id(pid.unwrap_or_default());
    Some(quick)
}

pub(super) fn fields(line: &str) -> Parsed<'_> {
    let mut parsed = record::fields(line, &record::Keys::default());
    if line.get(parsed.body.clone()).is_some_and(|body| body.starts_with('[')) {
        parsed.unescaped = payload(line.as_bytes()).map(|text| crate::decode::text(text.trim_ascii_end()).into_owned());
    }
    message::with_fields(parsed, line)
}
