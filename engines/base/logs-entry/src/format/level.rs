//! The words and numbers that name levels.

use qd_core::Severity;

/// A level as a small number: the severities from 0 to 5, and [`UNKNOWN`].
pub type Level = u8;
/// No level is known.
pub const UNKNOWN: Level = 6;
/// The number of levels, including [`UNKNOWN`].
pub const LEVELS: usize = 7;

pub(crate) const TRACE: Level = 0;
pub(crate) const DEBUG: Level = 1;
/// The level of informational entries.
pub const INFO: Level = 2;
pub(crate) const WARN: Level = 3;
pub(crate) const ERROR: Level = 4;
pub(crate) const FATAL: Level = 5;

/// Returns the severity of a level, or `None` for [`UNKNOWN`].
#[inline]
pub fn severity(level: Level) -> Option<Severity> {
    Severity::ALL.get(usize::from(level)).copied()
}

/// Returns the level that a whole word names, in any case.
#[inline]
pub(crate) fn word(word: &[u8]) -> Option<Level> {
    // Most words are rejected by their first two letters.
    let [first, second, _, ..] = *word else { return None };
    let is_possible = matches!(
        &[first | 0x20, second | 0x20],
        b"al"
            | b"co"
            | b"cr"
            | b"db"
            | b"de"
            | b"dp"
            | b"em"
            | b"er"
            | b"fa"
            | b"fi"
            | b"ft"
            | b"in"
            | b"lo"
            | b"no"
            | b"pa"
            | b"pn"
            | b"se"
            | b"si"
            | b"st"
            | b"su"
            | b"sy"
            | b"tr"
            | b"ve"
            | b"vr"
            | b"wa"
            | b"wr"
    );
    if !is_possible {
        return None;
    }
    let mut lower = [0; 13];
    let lower = lower.get_mut(..word.len())?;
    lower
        .iter_mut()
        .zip(word)
        .for_each(|(to, from)| *to = from.to_ascii_lowercase());
    Some(match &*lower {
        b"trace" | b"trce" | b"trac" | b"trc" | b"verbose" | b"vrb" | b"finest" | b"silly" => TRACE,
        b"debug" | b"dbug" | b"debu" | b"dbg" | b"fine" | b"finer" => DEBUG,
        [b'd', b'e', b'b', b'u', b'g', b'1'..=b'5'] => DEBUG,
        b"info" | b"inf" | b"information" | b"informational" | b"notice" | b"note" => INFO,
        b"log" | b"statement" | b"config" | b"success" | b"system" => INFO,
        b"warn" | b"warning" | b"wrn" => WARN,
        b"error" | b"erro" | b"eror" | b"err" | b"severe" | b"fail" => ERROR,
        b"fatal" | b"fata" | b"ftl" | b"critical" | b"crit" | b"alert" | b"emerg" | b"emergency" => FATAL,
        b"panic" | b"dpanic" | b"pani" | b"pnc" => FATAL,
        _ => return None,
    })
}

/// Returns the level in a field that is known to hold one: a word, a letter or a number.
pub(crate) fn value(text: &[u8], numbers: fn(i64) -> Level) -> Level {
    let text = text.trim_ascii();
    match text {
        [b'0'..=b'9', ..] => std::str::from_utf8(text)
            .ok()
            .and_then(|text| text.parse().ok())
            .map_or(UNKNOWN, numbers),
        // MongoDB numbers its debug levels.
        [first] | [first, b'1'..=b'5'] => letter(first.to_ascii_uppercase()).unwrap_or(UNKNOWN),
        // Go's slog writes `INFO+2` between its levels.
        _ => text
            .split(|c| matches!(c, b'+' | b'-' | b'.'))
            .next()
            .and_then(word)
            .unwrap_or(UNKNOWN),
    }
}

/// A single letter, as glog, Redis-like and Android logs have it.
pub(crate) fn letter(letter: u8) -> Option<Level> {
    Some(match letter {
        b'T' | b'V' => TRACE,
        b'D' => DEBUG,
        b'I' | b'N' => INFO,
        b'W' => WARN,
        b'E' => ERROR,
        b'F' | b'C' | b'A' => FATAL,
        _ => return None,
    })
}

/// A syslog severity: 0 is an emergency, 7 is for debugging.
pub(crate) fn syslog(severity: i64) -> Level {
    match severity {
        0..=2 => FATAL,
        3 => ERROR,
        4 => WARN,
        5 | 6 => INFO,
        7 => DEBUG,
        _ => UNKNOWN,
    }
}

/// Returns the level of a number: 0 to 4 from debug to fatal, tens as in Bunyan and pino, or hundreds as in Monolog.
pub(crate) fn number(value: i64) -> Level {
    match value {
        0..=4 => value as Level + DEBUG,
        5..=9 => FATAL,
        10..=19 => TRACE,
        20..=29 => DEBUG,
        30..=39 => INFO,
        40..=49 => WARN,
        50..=59 => ERROR,
        60..=69 | 500..=600 => FATAL,
        100..=199 => DEBUG,
        200..=299 => INFO,
        300..=399 => WARN,
        400..=499 => ERROR,
        _ => UNKNOWN,
    }
}

/// Returns the level of a number of Python's `logging`.
pub(crate) fn python(value: i64) -> Level {
    (value / 10).clamp(0, 5) as Level
}

/// Returns the level of a Windows event. 0 is `LogAlways`, which audits have, and 6 to 19 are a provider's own.
/// Larger numbers are Monolog's or pino's, whose tables may have the same columns.
pub(crate) fn windows(value: i64) -> Level {
    match value {
        1 => FATAL,
        2 => ERROR,
        3 => WARN,
        5 => DEBUG,
        20.. => number(value),
        _ => INFO,
    }
}

/// Returns the level of an OpenTelemetry severity number.
pub(crate) fn open_telemetry(value: i64) -> Level {
    if (1..=24).contains(&value) {
        ((value - 1) / 4) as Level
    } else {
        UNKNOWN
    }
}

/// The level of an HTTP status: server errors are errors, client errors are warnings.
pub(crate) fn status(status: u16) -> Level {
    match status / 100 {
        5 => ERROR,
        4 => WARN,
        1..=3 => INFO,
        _ => UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_the_shared_ones() {
        for text in [
            "trace", "Debug", "INFO", "notice", "WARNING", "err", "critical", "emerg", "severe", "panic",
        ] {
            let expected: Severity = text.parse().unwrap();
            assert_eq!(word(text.as_bytes()).and_then(severity), Some(expected), "{text}");
        }
        assert_eq!(word(b"information desk"), None);
    }
}
