//! Turns the timestamps of a log into instants, supplying the zone, the year and the date where they are left out.

use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use crate::stamp::{Abbreviation, DAY, DateOrder, Missing, NONE, SECOND, Stamp, Zone, civil, valid_days};

/// Seconds that a time without a year may be behind its predecessor before the next year is meant.
const MAX_DELAY: i64 = 60 * DAY;
/// The same for a time without a date.
const MAX_CLOCK_DELAY: i64 = 6 * 3600;
/// The same within the hour that repeats when summer time ends.
const MAX_FOLD_DELAY: i64 = 300;
/// Seconds for which a zone's offset is cached. Zones change their offset only at such boundaries.
const OFFSET_PERIOD: i64 = 900;

impl Missing {
    /// Returns the seconds after which such a timestamp repeats.
    pub fn period(self) -> i64 {
        if self == Missing::Date { DAY } else { 365 * DAY }
    }

    /// Returns the seconds by which such a timestamp may be later than its file's last change, since clocks and zones differ.
    pub fn tolerance(self) -> i64 {
        if self == Missing::Date { 600 } else { 2 * DAY }
    }
}

/// Returns a zone's offset at a civil time, twice. In the hour that repeats, these are the offsets of its two passes.
pub(crate) fn offsets(zone: &TimeZone, civil_seconds: i64) -> (i32, i32) {
    let Ok(as_utc) = jiff::Timestamp::from_second(civil_seconds) else {
        return (0, 0);
    };
    match zone.to_ambiguous_timestamp(Offset::UTC.to_datetime(as_utc)).offset() {
        AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Gap { before: offset, .. } => {
            (offset.seconds(), offset.seconds())
        }
        AmbiguousOffset::Fold { before, after } => (before.seconds(), after.seconds()),
    }
}

/// The state for resolving the timestamps of one log in their order.
#[derive(Debug, Clone)]
pub struct Resolver {
    zone: TimeZone,
    order: DateOrder,
    /// When the log was last changed, in seconds since 1970. The first incomplete timestamp is placed before it.
    modified: i64,
    /// The last timestamp as an instant and as a civil time, in seconds.
    previous: Option<(i64, i64)>,
    /// The last day that was given a year, and the seconds that this added.
    completed: (i64, i64),
    /// The [`OFFSET_PERIOD`] that `offsets` and `abbreviation` are cached for.
    period: i64,
    offsets: (i32, i32),
    abbreviation: Option<Abbreviation>,
}

impl Resolver {
    /// Returns whether a time in nanoseconds is known, and not within hours of a change of the zone's offset.
    pub fn is_unambiguous(&self, time: i64) -> bool {
        let offset = |hours: i64| {
            let at = jiff::Timestamp::from_second(time / SECOND + hours * 3600);
            at.ok().map(|at| self.zone.to_offset(at))
        };
        time != NONE && offset(-3) == offset(3)
    }

    /// `modified` is in nanoseconds since 1970.
    pub fn new(zone: TimeZone, order: DateOrder, modified: i64) -> Resolver {
        Resolver {
            zone,
            order,
            modified: modified.div_euclid(SECOND),
            previous: None,
            completed: (i64::MIN, 0),
            period: i64::MIN,
            offsets: (0, 0),
            abbreviation: None,
        }
    }

    /// Continues after an entry with this instant, in nanoseconds. [`NONE`] changes nothing.
    pub fn resume(&mut self, instant: i64) {
        if instant != NONE {
            let seconds = instant.div_euclid(SECOND);
            self.previous = Some((seconds, self.to_civil(seconds)));
        }
    }

    /// Places the first incomplete timestamp before this instant, in nanoseconds, instead of before the log's last change.
    pub fn set_latest(&mut self, instant: i64) {
        self.modified = instant.div_euclid(SECOND);
    }

    fn to_civil(&self, instant: i64) -> i64 {
        let offset = jiff::Timestamp::from_second(instant).map_or(0, |at| self.zone.to_offset(at).seconds());
        instant + i64::from(offset)
    }

    fn load_offsets(&mut self, civil_seconds: i64) {
        let period = civil_seconds.div_euclid(OFFSET_PERIOD);
        if period != self.period {
            self.period = period;
            self.offsets = offsets(&self.zone, civil_seconds);
            let instant = jiff::Timestamp::from_second(civil_seconds - i64::from(self.offsets.0)).unwrap_or_default();
            self.abbreviation = Abbreviation::find(self.zone.to_offset_info(instant).abbreviation().as_bytes());
        }
    }

    /// Whether the source's own zone uses this abbreviation at a civil time.
    pub(crate) fn is_local(&mut self, abbreviation: Abbreviation, civil_seconds: i64) -> bool {
        self.load_offsets(civil_seconds);
        self.abbreviation == Some(abbreviation)
    }

    /// Returns nanoseconds since 1970, or [`NONE`] outside 1677 to 2262.
    #[inline]
    pub(crate) fn resolve(&mut self, stamp: &Stamp) -> i64 {
        let mut civil_seconds = stamp.seconds(self.order);
        if stamp.missing != Missing::Nothing {
            civil_seconds = self.complete(civil_seconds, stamp.missing);
        }
        let offset = match stamp.zone {
            Zone::Offset(offset) => offset,
            Zone::Abbreviated(name) if self.is_local(name, civil_seconds) => self.offsets.0,
            Zone::Abbreviated(name) => name.offset(),
            Zone::Unstated | Zone::Unknown => {
                self.load_offsets(civil_seconds);
                let (first, second) = self.offsets;
                let first_pass = civil_seconds - i64::from(first);
                let has_passed = self
                    .previous
                    .is_some_and(|(previous, _)| first_pass < previous - MAX_FOLD_DELAY);
                if has_passed { second } else { first }
            }
        };
        let instant = civil_seconds - i64::from(offset);
        self.previous = Some((instant, civil_seconds));
        let nanos = instant.checked_mul(SECOND);
        nanos
            .and_then(|nanos| nanos.checked_add(i64::from(stamp.nanos)))
            .unwrap_or(NONE)
    }

    /// Adds the missing year or date: the first that fits after the previous entry, else the last before the log's change.
    fn complete(&mut self, seconds: i64, missing: Missing) -> i64 {
        let (day, shift) = self.completed;
        if missing == Missing::Year
            && seconds.div_euclid(DAY) == day
            && self
                .previous
                .is_some_and(|(_, previous)| (seconds + shift - previous).abs() < DAY)
        {
            return seconds + shift;
        }
        let completed = self.search(seconds, missing);
        self.completed = (seconds.div_euclid(DAY), completed - seconds);
        completed
    }

    fn search(&self, seconds: i64, missing: Missing) -> i64 {
        let (bound, step) = match self.previous {
            Some((_, previous)) if missing == Missing::Date => (previous - MAX_CLOCK_DELAY, 1),
            Some((_, previous)) => (previous - MAX_DELAY, 1),
            None => (self.to_civil(self.modified) + missing.tolerance(), -1),
        };
        if missing == Missing::Date {
            return bound + step * (step * (seconds - bound)).rem_euclid(DAY);
        }
        let (_, month, day) = civil(seconds.div_euclid(DAY));
        let (year, ..) = civil(bound.div_euclid(DAY));
        // February 29 can be eight years away.
        let days = (0..=8).filter_map(|n| valid_days(year + n * step, month, day));
        let mut candidates = days.map(|day| day * DAY + seconds.rem_euclid(DAY));
        candidates
            .find(|candidate| step * (candidate - bound) >= 0)
            .unwrap_or(seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::parse;

    fn read(zone: &str, modified: &str, texts: &[&str]) -> Vec<String> {
        let modified = modified.parse::<jiff::Timestamp>().unwrap().as_nanosecond() as i64;
        let mut resolver = Resolver::new(TimeZone::get(zone).unwrap(), DateOrder::MonthFirst, modified);
        let resolve =
            |text: &&str| qd_core::Timestamp(resolver.resolve(&parse(text.as_bytes()).unwrap().0)).to_string();
        texts.iter().map(resolve).collect()
    }

    #[test]
    fn the_year_rolls_over_and_late_lines_keep_theirs() {
        let texts = [
            "Dec 31 23:59:59",
            "Jan  1 00:00:00",
            "Dec 31 23:59:59",
            "Feb 29 00:00:00",
        ];
        assert_eq!(
            read("UTC", "2024-03-02T00:00:00Z", &texts),
            [
                "2023-12-31T23:59:59Z",
                "2024-01-01T00:00:00Z",
                "2023-12-31T23:59:59Z",
                "2024-02-29T00:00:00Z"
            ]
        );
    }

    #[test]
    fn a_fresh_line_is_from_now_in_every_zone() {
        for now in ["2025-12-31T23:30:00Z", "2026-01-01T00:30:00Z", "2026-07-01T12:00:00Z"] {
            for zone in [
                "Pacific/Kiritimati",
                "Asia/Kolkata",
                "Europe/Berlin",
                "UTC",
                "America/New_York",
                "Pacific/Pago_Pago",
            ] {
                let local = now.parse::<jiff::Timestamp>().unwrap().in_tz(zone).unwrap();
                for format in ["%b %e %T", "%T"] {
                    assert_eq!(
                        read(zone, now, &[&local.strftime(format).to_string()]),
                        [now],
                        "{zone} {format}"
                    );
                }
            }
        }
    }

    #[test]
    fn summer_time_starts_and_its_last_hour_repeats() {
        let texts = [
            "03-29 01:59:59",
            "03-29 03:00:00",
            "10-25 02:10:00",
            "10-25 02:50:00",
            "10-25 02:10:00",
            "10-25 02:50:00",
        ];
        let expected = [
            "03-29T00:59:59",
            "03-29T01:00:00",
            "10-25T00:10:00",
            "10-25T00:50:00",
            "10-25T01:10:00",
            "10-25T01:50:00",
        ];
        assert_eq!(
            read("Europe/Berlin", "2026-11-01T00:00:00Z", &texts),
            expected.map(|at| format!("2026-{at}Z"))
        );
    }

    #[test]
    fn an_abbreviation_means_the_local_zone_if_that_uses_it() {
        let in_zone = |zone| read(zone, "2026-11-01T00:00:00Z", &["2026-03-04 12:00:00 CST"]);
        assert_eq!(in_zone("Asia/Shanghai"), ["2026-03-04T04:00:00Z"]);
        assert_eq!(in_zone("UTC"), ["2026-03-04T18:00:00Z"]);
    }
}
