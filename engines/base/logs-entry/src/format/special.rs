//! Formats whose level is not a word on the entry's first line.

use std::borrow::Cow;
use std::sync::LazyLock;

use memchr::memmem;
use regex::Regex;

use super::Quick;
use super::fields::{Field, Parsed, captures, typed};
use super::level::{self, UNKNOWN};
use crate::stamp::{self, Missing, Stamp};

static REDIS: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^\[?(?P<pid>[0-9]+)(?:\]|:(?P<role>[A-Z])) .*? (?P<mark>[.*#-]) (?P<body>.*)$").ok());

/// Reads `1:M 04 Mar 2026 15:00:00.000 # text`, or the same with `[1]` in front, as before Redis 3.
pub(super) fn redis(line: &[u8]) -> Option<Quick> {
    let line = line.strip_prefix(b"[").unwrap_or(line);
    let digits = line.iter().take_while(|c| c.is_ascii_digit()).count();
    let ([b':', b'X' | b'C' | b'S' | b'M', b' ', rest @ ..] | [b']', b' ', rest @ ..]) = &line[digits..] else {
        return None;
    };
    let (stamp, end) = stamp::parse(rest)?;
    let level = match rest[end..] {
        [b' ', b'.' | b'-', b' ', ..] => level::DEBUG,
        [b' ', b'*', b' ', ..] => level::INFO,
        [b' ', b'#', b' ', ..] => level::WARN,
        _ => return None,
    };
    Some(Quick::new(Some(stamp), level))
}

pub(super) fn redis_fields(line: &str) -> Option<Parsed<'_>> {
    captures(line, REDIS.as_ref()?)
}

/// Reads the default format of `java.util.logging`, whose second line starts with the level.
pub(super) fn java_util_logging(line: &[u8], following: &[u8]) -> Option<Quick> {
    let length = following.iter().take_while(|c| c.is_ascii_uppercase()).count();
    if following.get(length) != Some(&b':') || !line.first()?.is_ascii_alphabetic() {
        return None;
    }
    let level = level::word(&following[..length])?;
    let (stamp, _) = stamp::parse(line).filter(|(stamp, _)| stamp.missing == Missing::Nothing && !stamp.is_weak)?;
    Some(Quick::new(Some(stamp), level))
}

/// Reads the first line of an entry of `journalctl -o export`.
pub(super) fn journal_export(line: &[u8], following: &[u8]) -> Option<Quick> {
    let cursor = line.strip_prefix(b"__CURSOR=")?;
    let digits = cursor[memmem::find(cursor, b";t=")? + 3..]
        .split(|c| !c.is_ascii_hexdigit())
        .next()?;
    let micros = i64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
    let mut lines = following.split(|c| *c == b'\n').take_while(|line| !line.is_empty());
    let priority = lines.find_map(|line| line.strip_prefix(b"PRIORITY="));
    Some(Quick::new(
        Some(Stamp::utc(micros / 1_000_000, (micros % 1_000_000 * 1_000) as u32)),
        priority.map_or(UNKNOWN, |priority| level::value(priority, level::syslog)),
    ))
}

pub(super) fn journal_export_fields(line: &str) -> Option<Parsed<'_>> {
    let (name, value) = line.split_once('=')?;
    let from = name.len() + 1;
    Some(Parsed {
        fields: vec![Field {
            name: Cow::Borrowed(name),
            value: typed(value),
            span: Some(from..line.len()),
        }],
        body: if name == "MESSAGE" {
            from..line.len()
        } else {
            0..line.len()
        },
        unescaped: None,
    })
}
