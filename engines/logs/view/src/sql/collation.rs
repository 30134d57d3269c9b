//! The orders of text columns.

use std::borrow::Cow;
use std::cmp::Ordering;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Collation {
    Binary,
    Timestamp,
    /// By the usual name, so `WARNING` equals `warn`.
    Level,
    /// Numbers by value, then other text. Only the same text is equal, so `007` is not `7`.
    Number,
    /// Runs of digits by value, so `1.10` follows `1.9`.
    Version,
}

impl Collation {
    /// Those that SQLite lacks.
    pub(super) const CUSTOM: [Collation; 4] = [Self::Level, Self::Timestamp, Self::Number, Self::Version];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Binary => "binary",
            Self::Timestamp => "timestamp",
            Self::Level => "level",
            Self::Number => "number",
            Self::Version => "version",
        }
    }

    pub(super) fn compare(self, a: &str, b: &str) -> Ordering {
        match self {
            Self::Binary => a.cmp(b),
            Self::Timestamp => time_key(&in_utc(a)).cmp(time_key(&in_utc(b))),
            Self::Level => level_key(a).cmp(level_key(b)),
            Self::Number => {
                let key = |text| sqlite_number(text).unwrap_or(f64::INFINITY);
                key(a).total_cmp(&key(b)).then_with(|| a.cmp(b))
            }
            Self::Version => version_key(a).cmp(version_key(b)).then_with(|| a.cmp(b)),
        }
    }
}

/// Returns the number to which a numeric column would convert this text.
pub(super) fn sqlite_number(text: &str) -> Option<f64> {
    let is_numeric = |byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-');
    let text = text.trim_ascii();
    text.bytes().all(is_numeric).then(|| text.parse().ok())?
}

fn level_key(text: &str) -> &str {
    text.parse::<qd_core::Severity>().map_or(text, |level| level.name())
}

/// Converts a time that has an offset, or lacks its seconds, to the form of the `time` column.
fn in_utc(text: &str) -> Cow<'_, str> {
    let clock = text.get("2027-01-02T".len()..).unwrap_or_default();
    let needs_conversion = match clock.strip_suffix('Z') {
        Some(clock) => clock.len() < "11:30:00".len(),
        None => clock.contains(['+', '-']),
    };
    // PostgreSQL and Go write a space before the offset.
    let parse = || {
        text.replace(" +", "+")
            .replace(" -", "-")
            .parse::<jiff::Timestamp>()
            .ok()
    };
    let time = needs_conversion.then(parse).flatten();
    time.map_or(Cow::Borrowed(text), |time| time.to_string().into())
}

/// Normalises an RFC 3339 time. As plain text, `00.5Z` would come before `00Z`, and a space would differ from the `T`.
fn time_key(text: &str) -> impl Iterator<Item = u8> {
    let text = text.trim_end_matches('Z');
    let text = if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    };
    text.bytes().map(|byte| if byte == b' ' { b'T' } else { byte })
}

fn version_key(text: &str) -> impl Iterator<Item = (usize, &[u8])> {
    let bytes = match text.as_bytes() {
        bytes @ [b'v', b'0'..=b'9', ..] => &bytes[1..],
        bytes => bytes,
    };
    bytes
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
        .map(|run| {
            if !run[0].is_ascii_digit() {
                return (usize::MAX, run);
            }
            let zeros = run.iter().take_while(|digit| **digit == b'0').count();
            (run.len() - zeros, &run[zeros..])
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_compare_by_their_instant() {
        for text in [
            "2027-01-02T11:30:00+01:00",
            "2027-01-02 11:30:00 +0100",
            "2027-01-02 05:30-05",
            "2027-01-02T10:30Z",
            "2027-01-02 10:30:00",
        ] {
            let order = |logged| Collation::Timestamp.compare(logged, text);
            let orders = [
                "2027-01-02T10:29:59.9Z",
                "2027-01-02T10:30:00Z",
                "2027-01-02T10:30:00.1Z",
            ]
            .map(order);
            assert_eq!(orders, [Ordering::Less, Ordering::Equal, Ordering::Greater], "{text}");
        }
    }
}
