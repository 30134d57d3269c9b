//! Timestamps as logs spell them.
//!
//! [`parse`] recognises one by its shape, without allocating. [`crate::resolve::Resolver`] then supplies what the text leaves
//! open: the zone, the year or date, and the order of day and month. Second 60 is the first of the next minute, as in POSIX.

mod clock;
mod common;
mod date;
mod zone;

pub use date::DateOrder;
pub(crate) use date::{NumericDate, civil, days, valid_days};
pub(crate) use zone::{Abbreviation, Zone};

/// Nanoseconds in a second.
pub const SECOND: i64 = 1_000_000_000;
pub(crate) const DAY: i64 = 86_400;
/// The value of a time that is not known.
pub const NONE: i64 = i64::MIN;
/// The placeholder year of dates without one. It is a leap year.
pub(crate) const NO_YEAR: i64 = 1972;
/// Unix times that are taken for timestamps: 2001 to 2100.
const EPOCH_RANGE: std::ops::Range<i64> = 1_000_000_000..4_102_444_800;

/// The part that a timestamp leaves out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Missing {
    /// The timestamp has a full date.
    #[default]
    Nothing,
    /// It has a month and a day.
    Year,
    /// It is only a time of day.
    Date,
}

/// The parts of a timestamp as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// Civil seconds since 1970. Without a year they are within [`NO_YEAR`], and without a date within one day.
    pub secs: i64,
    pub nanos: u32,
    pub zone: Zone,
    pub missing: Missing,
    /// The numbers of a date that can be read in several orders. `secs` has the first valid reading.
    pub numeric: Option<NumericDate>,
    /// Whether other data often has this shape: a bare number, a date without a clock, a clock without a date.
    pub is_weak: bool,
}

impl Stamp {
    pub(crate) fn utc(secs: i64, nanos: u32) -> Stamp {
        Stamp {
            secs,
            nanos,
            zone: Zone::Offset(0),
            missing: Missing::Nothing,
            numeric: None,
            is_weak: false,
        }
    }

    /// Returns the civil seconds with a numeric date read in `order`, if it is valid in that order.
    pub(crate) fn seconds(&self, order: DateOrder) -> i64 {
        let day = self.numeric.and_then(|numeric| numeric.days(order));
        day.map_or(self.secs, |day| day * DAY + self.secs.rem_euclid(DAY))
    }
}

/// Returns the byte at `i`, or 0 past the end.
#[inline]
fn at(b: &[u8], i: usize) -> u8 {
    b.get(i).copied().unwrap_or(0)
}

/// Returns the value and the number of the digits at `i`, reading at most 19.
#[inline]
fn digits(b: &[u8], i: usize) -> (i64, usize) {
    let (mut value, mut count) = (0i64, 0);
    while count < 19 && at(b, i + count).is_ascii_digit() {
        value = value.wrapping_mul(10).wrapping_add(i64::from(at(b, i + count) - b'0'));
        count += 1;
    }
    (value, count)
}

/// Parses a number of one or two digits. Returns it and its end.
#[inline]
fn small(b: &[u8], i: usize) -> Option<(i64, usize)> {
    let digit = |i| Some(i64::from(at(b, i).wrapping_sub(b'0'))).filter(|d| *d < 10);
    match (digit(i)?, digit(i + 1)) {
        (ones, None) => Some((ones, i + 1)),
        (tens, Some(ones)) => digit(i + 2).is_none().then_some((tens * 10 + ones, i + 2)),
    }
}

/// Returns where a clock would start after a date that ends at `i`.
fn after_separator(b: &[u8], mut i: usize) -> usize {
    if matches!(at(b, i), b'T' | b't' | b'.') {
        return i + 1;
    }
    let limit = i + 4;
    while i < limit
        && matches!(
            at(b, i),
            b' ' | b'\t' | b'_' | b':' | b'-' | b',' | b';' | b'|' | b'@' | b'"' | b'[' | b']' | b'/'
        )
    {
        i += 1;
    }
    if at(b, i) == b'a' && at(b, i + 1) == b't' && at(b, i + 2) == b' ' {
        i + 3
    } else {
        i
    }
}

/// Parses a date, usually followed by a clock and perhaps by a zone.
fn date_first(b: &[u8]) -> Option<(Stamp, usize)> {
    let (date, date_end) = date::parse(b)?;
    let mut stamp = Stamp {
        secs: date.days * DAY,
        nanos: 0,
        zone: Zone::Unstated,
        missing: date.missing,
        numeric: date.numeric,
        is_weak: false,
    };
    let start = after_separator(b, date_end);
    let compact = || {
        let is_allowed = date.is_compact || at(b, date_end) == b'T';
        clock::compact(b, start).filter(|_| is_allowed)
    };
    let Some(clock) = clock::parse(b, start).or_else(compact) else {
        // Digits here may be a clock in an unknown spelling, which must not be read as midnight.
        let is_alone =
            !at(b, date_end).is_ascii_alphanumeric() && !at(b, start).is_ascii_digit() && at(b, date_end).is_ascii();
        stamp.is_weak = true;
        return (is_alone && date.can_stand_alone).then_some((stamp, date_end));
    };
    stamp.secs += clock.seconds;
    stamp.nanos = clock.nanos;
    stamp.is_weak = date.is_compact && date_end == 6 && at(b, start + 2).is_ascii_digit();
    let (zone, zone_end) = zone::parse(b, clock.end, stamp.secs);
    if date.missing == Missing::Year && date.numeric.is_none() {
        return with_trailing_year(b, stamp, clock.end, (zone, zone_end));
    }
    stamp.zone = zone;
    Some((stamp, zone_end))
}

/// Completes `Mar 4 15:00:00`, which `ctime` and `date` follow with a year and syslog with a host name.
fn with_trailing_year(
    b: &[u8],
    mut stamp: Stamp,
    clock_end: usize,
    (mut zone, mut end): (Zone, usize),
) -> Option<(Stamp, usize)> {
    if zone == Zone::Unstated && at(b, end) == b' ' {
        let capitals = b[end + 1..].iter().take_while(|c| c.is_ascii_uppercase()).count();
        if (3..=5).contains(&capitals) {
            (zone, end) = (Zone::Unknown, end + 1 + capitals);
        }
    }
    let (year, count) = digits(b, end + 1);
    if at(b, end) == b' ' && count == 4 && (1970..2200).contains(&year) && !at(b, end + 5).is_ascii_alphabetic() {
        let (_, month, day) = civil(stamp.secs.div_euclid(DAY));
        stamp.secs = valid_days(year, month, day)? * DAY + stamp.secs.rem_euclid(DAY);
        stamp.missing = Missing::Nothing;
        end += 5;
        if zone == Zone::Unstated {
            (zone, end) = zone::parse(b, end, stamp.secs);
        }
    } else if at(b, clock_end) == b' ' && !matches!(zone, Zone::Offset(_)) {
        return Some((stamp, clock_end));
    }
    stamp.zone = zone;
    Some((stamp, end))
}

/// Parses a clock, perhaps followed by a date.
fn clock_first(b: &[u8]) -> Option<(Stamp, usize)> {
    let clock = clock::parse(b, 0).filter(|clock| clock.can_stand_alone)?;
    if at(b, clock.end) == b':' && at(b, clock.end + 3) == b':' {
        // A MAC address.
        return None;
    }
    let mut stamp = Stamp {
        secs: clock.seconds,
        nanos: clock.nanos,
        zone: Zone::Unstated,
        missing: Missing::Date,
        numeric: None,
        is_weak: true,
    };
    let start = after_separator(b, clock.end);
    let Some((date, end)) = b
        .get(start..)
        .and_then(date::parse)
        .filter(|(date, _)| date.can_stand_alone)
    else {
        return Some((stamp, clock.end));
    };
    stamp.secs += date.days * DAY;
    (stamp.missing, stamp.numeric, stamp.is_weak) = (date.missing, date.numeric, false);
    Some((stamp, start + end))
}

/// Parses Unix time in seconds, milliseconds, microseconds or nanoseconds, and `YYYYMMDDhhmmss`.
fn number(b: &[u8]) -> Option<(Stamp, usize)> {
    let (value, count) = digits(b, 0);
    let (mut stamp, end) = match count {
        10 => {
            let (nanos, end) = clock::fraction(b, 10);
            (Stamp::utc(value, nanos), end)
        }
        13 | 16 | 19 => {
            let scale = 10i64.pow(count as u32 - 10);
            (
                Stamp::utc(value / scale, (value % scale * (SECOND / scale)) as u32),
                count,
            )
        }
        14 => {
            let day = valid_days(
                value / 10_000_000_000,
                value / 100_000_000 % 100,
                value / 1_000_000 % 100,
            )?;
            let clock = clock::compact(b, 8)?;
            let mut stamp = Stamp::utc(day * DAY + clock.seconds, clock.nanos);
            let end;
            (stamp.zone, end) = zone::parse(b, clock.end, stamp.secs);
            (stamp, end)
        }
        // zap prints `1.7726364e+09`.
        1 if at(b, 1) == b'.' => {
            let (nanos, end) = clock::fraction(b, 1);
            let exponent = [&b"e+09"[..], b"E9", b"e9"]
                .into_iter()
                .find(|e| b[end..].starts_with(e))?;
            let rest = b.get(11..end).map_or(0, |rest| {
                digits(&rest[..rest.len().min(9)], 0).0 * SECOND / 10i64.pow(rest.len().min(9) as u32)
            });
            (
                Stamp::utc(value * SECOND + i64::from(nanos), rest as u32),
                end + exponent.len(),
            )
        }
        _ => return None,
    };
    stamp.is_weak = true;
    (EPOCH_RANGE.contains(&stamp.secs) && !at(b, end).is_ascii_alphanumeric()).then_some((stamp, end))
}

/// `@40000000…`: the external TAI64N label of 24 hexadecimal digits.
fn tai64n(b: &[u8]) -> Option<(Stamp, usize)> {
    let digits = std::str::from_utf8(b.get(1..25)?).ok()?;
    let secs = i64::from_str_radix(digits.get(..16)?, 16).ok()?.checked_sub(1 << 62)?;
    let nanos = u32::from_str_radix(digits.get(16..)?, 16)
        .ok()
        .filter(|n| *n < 1_000_000_000)?;
    // A label counts ten seconds more than POSIX did when leap seconds began.
    Some((Stamp::utc(secs - 10, nanos), 25))
}

/// Parses `MMDD hh:mm:ss.ffffff` or `YYYYMMDD hh:mm:ss`, as glog writes it after the letter of the level.
pub(crate) fn glog(b: &[u8]) -> Option<(Stamp, usize)> {
    match digits(b, 0) {
        (_, 8) => date_first(b),
        (value, 4) if at(b, 4) == b' ' => {
            let clock = clock::parse(b, 5)?;
            let mut stamp = Stamp::utc(
                valid_days(NO_YEAR, value / 100, value % 100)? * DAY + clock.seconds,
                clock.nanos,
            );
            (stamp.zone, stamp.missing) = (Zone::Unstated, Missing::Year);
            Some((stamp, clock.end))
        }
        _ => None,
    }
}

/// Parses the timestamp at the start of `b`. Returns it and its length.
pub(crate) fn parse(b: &[u8]) -> Option<(Stamp, usize)> {
    if let Some(found) = common::parse(b) {
        return Some(found);
    }
    match at(b, 0) {
        b'0'..=b'9' if at(b, 1) == b':' || at(b, 2) == b':' => clock_first(b),
        b'0'..=b'9' => date_first(b).or_else(|| number(b)),
        b'@' => tai64n(b),
        b'A'..=b'Z' | b'a'..=b'z' => date_first(b),
        _ => None,
    }
}

/// Parses a whole text with a strptime format.
pub(crate) fn parse_with_format(text: &str, format: &str) -> Option<Stamp> {
    let parts = jiff::fmt::strtime::parse(format, text).ok()?;
    if let Some(instant) = parts.timestamp() {
        return Some(Stamp::utc(
            instant.as_second(),
            u32::try_from(instant.subsec_nanosecond()).ok()?,
        ));
    }
    let (day, missing) = match (parts.to_date(), parts.month(), parts.day()) {
        (Ok(date), ..) => (
            days(date.year().into(), date.month().into(), date.day().into()),
            Missing::Nothing,
        ),
        (_, Some(month), Some(day)) => (valid_days(NO_YEAR, month.into(), day.into())?, Missing::Year),
        _ => (0, Missing::Date),
    };
    let time = parts.to_time().unwrap_or_default();
    let seconds = i64::from(time.hour()) * 3600 + i64::from(time.minute()) * 60 + i64::from(time.second());
    Some(Stamp {
        zone: parts
            .offset()
            .map_or(Zone::Unstated, |offset| Zone::Offset(offset.seconds())),
        missing,
        ..Stamp::utc(day * DAY + seconds, u32::try_from(time.subsec_nanosecond()).ok()?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve::Resolver;
    use jiff::tz::TimeZone;
    use proptest::prelude::*;

    fn resolver(modified: i64) -> Resolver {
        Resolver::new(TimeZone::UTC, DateOrder::MonthFirst, modified)
    }

    /// Returns the instant and the rest of the text.
    fn read(text: &str) -> Option<(String, &str)> {
        let (stamp, end) = parse(text.as_bytes())?;
        let instant = resolver(days(2026, 11, 4) * DAY * SECOND).resolve(&stamp);
        Some((qd_core::Timestamp(instant).to_string(), &text[end..]))
    }

    #[test]
    fn spellings_of_one_instant() {
        for text in [
            "2026-03-04T15:07:09Z",
            "2026-03-04 15:07:09",
            "2026/3/4 15:7:9",
            "2026.03.04 15.07.09",
            "2026-03-04-15.07.09",
            "2026-03-04_15-07-09",
            "2026/03/04 - 15:07:09",
            "2026-03-04\t15:07:09",
            "2026-03-04\",\"15:07:09",
            "2026-03-04][15:07:09",
            "2026-03-04 3:07:09 PM",
            "2026-03-04 03:07:09 p.m.",
            "2026-03-04T16:07:09+01:00",
            "2026-03-04T16:07:09+01",
            "2026-03-04 20:37:09 +0530",
            "2026-03-04 16:07:09 +0100 CET",
            "2026-03-04 16:07:09 UTC+1",
            "2026-03-05 02:07:09 AEDT",
            "2026-063T15:07:09",
            "2026-Mar-04 15:07:09",
            "2026 Mar  4 15:07:09",
            "2026年3月4日 15:07:09",
            "20260304T150709Z",
            "20260304-15:7:9",
            "20260304150709",
            "260304 150709",
            "260304 15:07:09",
            "03/04/2026 15:07:09",
            "3/4/2026, 3:07:09 PM",
            "3/4/26 3:07:09\u{202f}PM",
            "03-04 15:07:09",
            "04/Mar/2026:16:07:09 +0100",
            "04-Mar-2026 16:07:09 Europe/Berlin",
            "04-MAR-26 03.07.09 PM",
            "4 March 2026 at 15:07:09",
            "4. März 2026 15:07:09",
            "04 Mar 15:07:09",
            "Mar  4 15:07:09",
            "mars 04 15:07:09",
            "Mar 04, 2026 3:07:09 PM",
            "March 4th 2026, 3:07:09 pm",
            "Mar 4, 2026 @ 15:07:09",
            "Wed Mar  4 15:07:09 2026",
            "Wed Mar  4 10:07:09 AM EST 2026",
            "Wed Mar  4 16:07:09 2026 +0100",
            "Wed, 04 Mar 2026 15:07:09 GMT",
            "Wed 2026-03-04 15:07:09 UTC",
            "Wednesday, March 4, 2026 3:07:09 PM",
            "Wed Mar 04 2026 16:07:09 GMT+0100",
            "15:07:09 2026-03-04",
            "1772636829",
            "1772636829000",
            "1772636829000000000",
            "1.772636829e+09",
        ] {
            let line = format!("{text} INFO x");
            assert_eq!(
                read(&line),
                Some(("2026-03-04T15:07:09Z".to_owned(), " INFO x")),
                "{text}"
            );
        }
    }

    #[test]
    fn fractions_and_ends() {
        for (text, instant, rest) in [
            ("2026-11-01 10:20:30,123 INFO", "2026-11-01T10:20:30.123Z", " INFO"),
            ("2026-11-01 10:20:30,10.0.0.1", "2026-11-01T10:20:30Z", ",10.0.0.1"),
            ("2026-11-01 10:20:30.5 +03 [7]", "2026-11-01T07:20:30.5Z", " [7]"),
            (
                "2026-11-01 10:20:30 -10 degrees",
                "2026-11-01T10:20:30Z",
                " -10 degrees",
            ),
            ("2026-11-01 10:20 x", "2026-11-01T10:20:00Z", " x"),
            ("2026-11-01 12:20:30 AM", "2026-11-01T00:20:30Z", ""),
            ("2026-11-01 ERROR", "2026-11-01T00:00:00Z", " ERROR"),
            ("20171224-0:10:10:48|a", "2017-12-24T00:10:10.048Z", "|a"),
            ("20120702.102240,672:DEBUG", "2012-07-02T10:22:40.672Z", ":DEBUG"),
            ("25.12.2025 10:20:30", "2025-12-25T10:20:30Z", ""),
            ("Nov  3 09:23:38 EST app: x", "2026-11-03T09:23:38Z", " EST app: x"),
            ("Nov  3 09:23:38 pm-1 app: x", "2026-11-03T09:23:38Z", " pm-1 app: x"),
            ("Dec  3 09:23:38.25 host", "2025-12-03T09:23:38.25Z", " host"),
            ("3:04PM INF", "2026-11-03T15:04:00Z", " INF"),
            ("1697048351.000001 x", "2023-10-11T18:19:11.000001Z", " x"),
            ("1.6970483512500e+09 x", "2023-10-11T18:19:11.25Z", " x"),
            ("2016-12-31T23:59:60Z leap", "2017-01-01T00:00:00Z", " leap"),
            ("@40000000433225833b6e1a8c x", "2005-09-22T03:31:05.9970715Z", " x"),
        ] {
            assert_eq!(read(text), Some((instant.to_owned(), rest)), "{text}");
        }
    }

    #[test]
    fn other_data_is_not_a_timestamp() {
        for text in [
            "hello",
            "2026-13-01 00:00:00",
            "2026-02-30 00:00:00",
            "2026-03-04 15h07",
            "1.2.10 released",
            "10.0.0.1 - -",
            "00:11:22:33:44:55",
            "12:30 lunch",
            "9876543210 is an ID",
            "May 4 be a good day",
            "134681 node-246",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn a_format_reads_other_spellings() {
        let stamp = parse_with_format("15h07 04|03|2026", "%Hh%M %d|%m|%Y").unwrap();
        assert_eq!(stamp.secs, days(2026, 3, 4) * DAY + 15 * 3600 + 7 * 60);
        assert_eq!(parse_with_format("15h07", "%Hh%M").unwrap().missing, Missing::Date);
        assert_eq!(parse_with_format("noon", "%Hh%M"), None);
    }

    proptest! {
        #[test]
        fn nothing_panics(bytes in prop::collection::vec(any::<u8>(), 0..40), near in any::<i64>()) {
            if let Some((stamp, end)) = parse(&bytes) {
                prop_assert!(end <= bytes.len());
                resolver(near).resolve(&stamp);
            }
            let _ = glog(&bytes);
        }

        #[test]
        fn digits_do_not_panic(text in "[-0-9:./T,Z@+ ADJMPSabenov年]{0,40}", near in any::<i64>()) {
            if let Some((stamp, end)) = parse(text.as_bytes()) {
                prop_assert!(end <= text.len());
                resolver(near).resolve(&stamp);
            }
        }

        #[test]
        fn civil_and_days_agree(day in -100_000i64..100_000) {
            let (y, m, d) = civil(day);
            prop_assert_eq!(days(y, m, d), day);
        }
    }
}
