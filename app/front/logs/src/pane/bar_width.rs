//! Chooses round times for the bars of the histogram.

use qd_core::{TimeContext, Timestamp};

const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1000 * MILLISECOND;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Each unit in nanoseconds, with its round multiples.
const WIDTHS: [(i64, &[i64]); 6] = [
    (1000, &[1, 2, 5, 10, 20, 50, 100, 200, 500]),
    (MILLISECOND, &[1, 2, 5, 10, 20, 25, 50, 100, 200, 250, 500]),
    (SECOND, &[1, 2, 3, 5, 10, 15, 20, 30]),
    (MINUTE, &[1, 2, 3, 5, 10, 15, 20, 30]),
    (HOUR, &[1, 2, 3, 4, 6, 8, 12]),
    (DAY, &[1, 2, 3, 5, 7, 14, 30, 60, 90, 180, 365]),
];

/// Returns the shortest inclusive range of `bars` bars that covers `from..=to`, and whose bars have a round width and
/// start at round local times. A range that is too long for that stays as it is.
pub(super) fn round_range((from, to): (i64, i64), bars: u16, now: &TimeContext) -> (Timestamp, Timestamp) {
    let first = jiff::Timestamp::from_nanosecond(from.into()).unwrap_or_default();
    let offset = i64::from(now.zone.to_offset(first).seconds()) * SECOND;
    let range = |width: i64| {
        let start = from.checked_sub(from.checked_add(offset)?.rem_euclid(width))?;
        let end = start.checked_add(width.checked_mul(bars.into())? - 1)?;
        (end >= to).then_some((start, end))
    };
    let mut widths = WIDTHS
        .iter()
        .flat_map(|(unit, multiples)| multiples.iter().map(move |multiple| multiple * unit));
    let (start, end) = widths.find_map(range).unwrap_or((from, to));
    (Timestamp(start), Timestamp(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_have_a_round_width_and_start() {
        let now = TimeContext::utc(Timestamp(0));
        // 79 bars of 22.785 s would cover this half hour exactly.
        let (start, end) = round_range((HOUR + 7 * SECOND, HOUR + 30 * MINUTE + 7 * SECOND), 79, &now);
        assert_eq!((start.0, end.0), (HOUR, HOUR + 79 * 30 * SECOND - 1));
        let (start, end) = round_range((i64::MIN, i64::MAX), 79, &now);
        assert_eq!((start.0, end.0), (i64::MIN, i64::MAX));
    }
}
