//! The time of day of a timestamp.

use super::{at, digits, small};

/// The nanoseconds that each decimal of a second stands for.
const DECIMAL_NANOS: [u32; 9] = [100_000_000, 10_000_000, 1_000_000, 100_000, 10_000, 1000, 100, 10, 1];

pub(super) struct Clock {
    /// Seconds since midnight.
    pub seconds: i64,
    pub nanos: u32,
    pub end: usize,
    /// Whether it is recognisable without a date: it has seconds, or AM or PM.
    pub can_stand_alone: bool,
}

/// Parses a fraction after `.` or `,`. Returns the nanoseconds and the end, which is `i` if there is no fraction.
#[inline]
pub(super) fn fraction(b: &[u8], i: usize) -> (u32, usize) {
    if !matches!(at(b, i), b'.' | b',') || !at(b, i + 1).is_ascii_digit() {
        return (0, i);
    }
    let (mut nanos, mut end) = (0, i + 1);
    for (digit, scale) in b[end..].iter().take_while(|c| c.is_ascii_digit()).zip(DECIMAL_NANOS) {
        nanos += u32::from(digit - b'0') * scale;
        end += 1;
    }
    while at(b, end).is_ascii_digit() {
        end += 1;
    }
    // After a comma, an address or a decimal number is the next column of a table.
    let is_column = at(b, i) == b',' && at(b, end) == b'.' && at(b, end + 1).is_ascii_digit();
    if is_column { (0, i) } else { (nanos, end) }
}

/// Parses AM or PM. Returns the hours that it adds and its end.
#[inline]
pub(super) fn meridiem(b: &[u8], i: usize) -> Option<(i64, usize)> {
    let i = match b.get(i..)? {
        [b' ', ..] => i + 1,
        // No-break spaces, which Java and JavaScript print here.
        [0xc2, 0xa0, ..] => i + 2,
        [0xe2, 0x80, 0xaf, ..] => i + 3,
        _ => i,
    };
    let hours = match at(b, i) {
        b'a' | b'A' => 0,
        b'p' | b'P' => 12,
        _ => return None,
    };
    let end = match &b[i + 1..] {
        [b'.', b'm' | b'M', b'.', ..] => i + 4,
        [b'm' | b'M', ..] => i + 2,
        _ => return None,
    };
    let is_word = at(b, end).is_ascii_alphanumeric() || matches!(at(b, end), b'-' | b'_' | b'.');
    (!is_word).then_some((hours, end))
}

/// Parses `h:mm`, or `h:mm:ss` with colons, dots or dashes, then a fraction and AM or PM.
#[inline]
pub(super) fn parse(b: &[u8], i: usize) -> Option<Clock> {
    let (mut hour, i) = small(b, i)?;
    let separator = at(b, i);
    let (minute, minute_end) = small(b, i + 1).filter(|_| matches!(separator, b':' | b'.' | b'-' | b'_'))?;
    let seconds = small(b, minute_end + 1).filter(|_| at(b, minute_end) == separator);
    let (second, nanos, mut end) = match seconds {
        // Some programs put milliseconds after a third colon, and do not pad them.
        Some((second, end)) if at(b, end) == b':' => match digits(b, end + 1) {
            (millis, count @ 1..=3) if is_last_number(b, end + 1 + count) => {
                (second, millis as u32 * 1_000_000, end + 1 + count)
            }
            _ => (second, 0, end),
        },
        Some((second, end)) => {
            let (nanos, end) = fraction(b, end);
            (second, nanos, end)
        }
        None if separator == b':' && minute_end == i + 3 => (0, 0, minute_end),
        None => return None,
    };
    let half = meridiem(b, end).filter(|_| hour <= 12);
    if let Some((hours, after)) = half {
        (hour, end) = (hour % 12 + hours, after);
    }
    (hour <= 24 && minute <= 59 && second <= 60).then_some(Clock {
        seconds: hour * 3600 + minute * 60 + second,
        nanos,
        end,
        can_stand_alone: seconds.is_some() || half.is_some(),
    })
}

fn is_last_number(b: &[u8], end: usize) -> bool {
    let continues = matches!(at(b, end), b':' | b'.') && at(b, end + 1).is_ascii_digit();
    !continues && !at(b, end).is_ascii_alphabetic()
}

/// Parses `hhmmss` and a fraction.
pub(super) fn compact(b: &[u8], i: usize) -> Option<Clock> {
    let (value, 6) = digits(b, i) else { return None };
    let (hour, minute, second) = (value / 10_000, value / 100 % 100, value % 100);
    let (nanos, end) = fraction(b, i + 6);
    (hour <= 23 && minute <= 59 && second <= 60).then_some(Clock {
        seconds: hour * 3600 + minute * 60 + second,
        nanos,
        end,
        can_stand_alone: false,
    })
}
