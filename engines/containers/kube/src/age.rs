//! Ages and timestamps in Kubernetes' formats.

use std::time::Duration;

use qd_core::Timestamp;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const YEAR: u64 = 365 * DAY;
const UNITS: [(char, u64); 5] = [('s', 1), ('m', MINUTE), ('h', HOUR), ('d', DAY), ('y', YEAR)];
/// The upper bound of each range, its index in `UNITS`, and whether the next smaller unit is shown too.
const RANGES: [(u64, usize, bool); 8] = [
    (2 * MINUTE, 0, false),
    (10 * MINUTE, 1, true),
    (3 * HOUR, 1, false),
    (8 * HOUR, 2, true),
    (2 * DAY, 2, false),
    (8 * DAY, 3, true),
    (2 * YEAR, 3, false),
    (8 * YEAR, 4, true),
];

/// Formats an age as kubectl does: `90s`, `5m30s`, `47h`, `3d2h`.
pub fn format_age(age: Duration) -> String {
    let seconds = age.as_secs();
    let (_, index, has_minor) = RANGES
        .into_iter()
        .find(|range| seconds < range.0)
        .unwrap_or((0, 4, false));
    let ((letter, unit), (minor_letter, minor_unit)) = (UNITS[index], UNITS[index.saturating_sub(1)]);
    match seconds % unit / minor_unit {
        minor @ 1.. if has_minor => format!("{}{letter}{minor}{minor_letter}", seconds / unit),
        _ => format!("{}{letter}", seconds / unit),
    }
}

/// Returns the shortest age that is formatted as `text`.
pub(crate) fn parse_age(text: &str) -> Option<Duration> {
    let mut parts = text.split_inclusive(|c: char| !c.is_ascii_digit());
    let seconds = parts.try_fold(0_u64, |sum, part| {
        let (number, unit) = UNITS
            .iter()
            .find_map(|(letter, unit)| Some((part.strip_suffix(*letter)?, unit)))?;
        sum.checked_add(number.parse::<u64>().ok()?.checked_mul(*unit)?)
    });
    seconds.filter(|_| !text.is_empty()).map(Duration::from_secs)
}

/// Parses an RFC 3339 timestamp.
pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    text.parse::<jiff::Timestamp>()
        .ok()?
        .as_nanosecond()
        .try_into()
        .ok()
        .map(Timestamp)
}

pub(crate) fn now() -> Timestamp {
    Timestamp(jiff::Timestamp::now().as_nanosecond().try_into().unwrap_or(i64::MAX))
}
