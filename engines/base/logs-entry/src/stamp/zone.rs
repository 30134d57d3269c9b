//! The zone of a timestamp.

use jiff::tz::TimeZone;

use super::{at, digits};

/// Abbreviations with their usual offsets in minutes.
#[rustfmt::skip]
const ABBREVIATIONS: [(&str, i16); 46] = [
    ("WET", 0), ("WEST", 60), ("BST", 60), ("CET", 60), ("CEST", 120), ("MEZ", 60), ("MESZ", 120),
    ("EET", 120), ("EEST", 180), ("SAST", 120), ("IDT", 180), ("MSK", 180), ("PKT", 300), ("IST", 330),
    ("WIB", 420), ("HKT", 480), ("SGT", 480), ("AWST", 480), ("JST", 540), ("KST", 540), ("ACST", 570),
    ("ACDT", 630), ("AEST", 600), ("AEDT", 660), ("NZST", 720), ("NZDT", 780), ("BRT", -180), ("EST", -300),
    ("EDT", -240), ("CST", -360), ("CDT", -300), ("MST", -420), ("MDT", -360), ("PST", -480), ("PDT", -420),
    ("AKST", -540), ("AKDT", -480), ("HST", -600), ("WAT", 60), ("CAT", 120), ("EAT", 180), ("WIT", 540), ("AST", -240),
    ("ADT", -180), ("NST", -210), ("NDT", -150),
];
/// The abbreviations that are also words. One is a zone only at the end of a field, or before a pid in brackets.
const WORDS: [&[u8]; 8] = [b"WAT", b"CAT", b"EAT", b"WIT", b"AST", b"ADT", b"NST", b"NDT"];
/// The areas of the tz database.
const AREAS: [&str; 9] = [
    "Africa/",
    "America/",
    "Arctic/",
    "Asia/",
    "Atlantic/",
    "Australia/",
    "Europe/",
    "Indian/",
    "Pacific/",
];

/// A zone as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Zone {
    Unstated,
    /// Seconds east of UTC.
    Offset(i32),
    Abbreviated(Abbreviation),
    /// An abbreviation that is not in the table.
    Unknown,
}

/// An entry of the table of abbreviations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Abbreviation(u8);

impl Abbreviation {
    pub(crate) fn find(name: &[u8]) -> Option<Abbreviation> {
        let index = ABBREVIATIONS.iter().position(|(known, _)| known.as_bytes() == name)?;
        Some(Abbreviation(index as u8))
    }

    pub(crate) fn as_str(self) -> &'static str {
        ABBREVIATIONS[usize::from(self.0)].0
    }

    /// Returns the usual offset in seconds.
    pub(crate) fn offset(self) -> i32 {
        i32::from(ABBREVIATIONS[usize::from(self.0)].1) * 60
    }

    /// Whether several populous zones share it: CST is also China's, and IST Ireland's and Israel's.
    pub(crate) fn is_ambiguous(self) -> bool {
        matches!(self.as_str(), "CST" | "IST")
    }
}

/// Parses `+01:00`, `+0100`, `+01` or `+1`. Returns the seconds, the end, and whether it has minutes.
#[inline]
fn offset(b: &[u8], i: usize) -> Option<(i32, usize, bool)> {
    let sign = match at(b, i) {
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let (hours, minutes, end) = match digits(b, i + 1) {
        (value, 4) => (value / 100, Some(value % 100), i + 5),
        (hours, count @ (1 | 2)) => match digits(b, i + count + 2) {
            (minutes, 2) if at(b, i + count + 1) == b':' => (hours, Some(minutes), i + count + 4),
            _ => (hours, None, i + count + 1),
        },
        _ => return None,
    };
    let seconds = hours * 3600 + minutes.unwrap_or(0) * 60;
    (hours <= 18 && minutes.unwrap_or(0) <= 59).then_some((sign * seconds as i32, end, minutes.is_some()))
}

fn ends_field(rest: &[u8]) -> bool {
    let is_prose = rest.starts_with(b", ");
    !is_prose
        && matches!(
            rest,
            [] | [b',' | b'"' | b']' | b'\t', ..] | [b' ', b'[', b'0'..=b'9', ..]
        )
}

/// Parses `Z`, `UTC`, `GMT+1` or an abbreviation.
#[inline]
fn letters(b: &[u8], i: usize) -> Option<(Zone, usize)> {
    let rest = b.get(i..)?;
    let count = rest.iter().take(5).take_while(|c| c.is_ascii_uppercase()).count();
    if at(rest, count).is_ascii_alphanumeric() {
        return None;
    }
    let end = i + count;
    match &rest[..count] {
        b"Z" => Some((Zone::Offset(0), end)),
        b"UTC" | b"GMT" => {
            Some(offset(b, end).map_or((Zone::Offset(0), end), |(seconds, end, _)| (Zone::Offset(seconds), end)))
        }
        name @ [_, _, b'T'] if WORDS.contains(&name) && !ends_field(&rest[count..]) => None,
        name @ ([_, _, b'T' | b'K' | b'Z' | b'B'] | [_, _, _, b'T' | b'Z']) => {
            Some((Zone::Abbreviated(Abbreviation::find(name)?), end))
        }
        _ => None,
    }
}

/// Parses a name such as `Europe/Berlin`, which PHP writes.
fn named(b: &[u8], i: usize, civil_seconds: i64) -> Option<(Zone, usize)> {
    let rest = b.get(i..)?;
    AREAS.iter().find(|area| rest.starts_with(area.as_bytes()))?;
    let count = rest
        .iter()
        .take_while(|c| c.is_ascii_alphabetic() || matches!(c, b'/' | b'_' | b'-'))
        .count();
    let zone = TimeZone::get(std::str::from_utf8(&rest[..count]).ok()?).ok()?;
    let (seconds, _) = crate::resolve::offsets(&zone, civil_seconds);
    Some((Zone::Offset(seconds), i + count))
}

/// Parses the zone after a clock that ends at `i`. Returns it and its end, which is `i` if there is none.
#[inline]
pub(super) fn parse(b: &[u8], i: usize, civil_seconds: i64) -> (Zone, usize) {
    let start = i + usize::from(at(b, i) == b' ');
    let found = match at(b, start) {
        b'+' | b'-' => offset(b, start).and_then(|(seconds, end, has_minutes)| {
            // Hours alone may be the first word of the message, as in `-10 degrees`.
            let is_last = start == i || !(at(b, end + 1).is_ascii_alphabetic() || at(b, end).is_ascii_alphabetic());
            // Go repeats the zone: `+0100 CET`.
            let repeated = (at(b, end) == b' ').then(|| letters(b, end + 1)).flatten();
            let is_zone = has_minutes || end == start + 3 && is_last;
            is_zone.then(|| (Zone::Offset(seconds), repeated.map_or(end, |(_, end)| end)))
        }),
        b'z' if start == i && !at(b, i + 1).is_ascii_alphanumeric() => Some((Zone::Offset(0), i + 1)),
        b'A'..=b'Z' if at(b, start + 1).is_ascii_lowercase() => named(b, start, civil_seconds),
        b'A'..=b'Z' => letters(b, start),
        _ => None,
    };
    found.unwrap_or((Zone::Unstated, i))
}
