//! The schedules of CronJobs.

use jiff::{SignedDuration, Timestamp, tz::TimeZone};

const MONTHS: &str = "jan feb mar apr may jun jul aug sep oct nov dec";
const WEEKDAYS: &str = "sun mon tue wed thu fri sat";
/// Earlier runs are not looked for.
const MAX_LOOKBACK: SignedDuration = SignedDuration::from_hours(100 * 24);
/// The largest offset of a time zone.
const MAX_OFFSET: SignedDuration = SignedDuration::from_hours(14);

/// The allowed values of each field, as bits.
pub(super) struct Schedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both kinds of day are restricted, so that either may match.
    matches_either_day: bool,
    depends_on_zone: bool,
}

fn parse_field(text: &str, first: usize, last: usize, names: &str) -> Option<u64> {
    let number = |text: &str| {
        let named = names
            .split_whitespace()
            .position(|name| name.eq_ignore_ascii_case(text));
        named
            .map(|index| first + index)
            .or(text.parse().ok())
            .filter(|it| (first..=last).contains(it))
    };
    text.split(',').try_fold(0, |bits, part| {
        let (range, step) = part.split_once('/').unwrap_or((part, "1"));
        let range = match range.split_once('-') {
            Some((start, end)) => number(start)?..=number(end)?,
            None if matches!(range, "*" | "?") => first..=last,
            None if part.contains('/') => number(range)?..=last,
            None => number(range)?..=number(range)?,
        };
        Some(
            range
                .step_by(step.parse().ok().filter(|step| *step > 0)?)
                .fold(bits, |bits, value| bits | 1 << value),
        )
    })
}

impl Schedule {
    /// Parses five fields or a macro such as `@daily`. Returns `None` for other forms.
    pub(super) fn parse(text: &str) -> Option<Schedule> {
        let text = match text {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            text => text,
        };
        let [minutes, hours, days, months, weekdays] = *Vec::from_iter(text.split_whitespace()) else {
            return None;
        };
        let is_any = |field: &str| matches!(field, "*" | "?" | "*/1");
        Some(Schedule {
            minutes: parse_field(minutes, 0, 59, "")?,
            hours: parse_field(hours, 0, 23, "")?,
            days: parse_field(days, 1, 31, "")?,
            months: parse_field(months, 1, 12, MONTHS)?,
            weekdays: parse_field(weekdays, 0, 6, WEEKDAYS)?,
            matches_either_day: !is_any(days) && !is_any(weekdays),
            depends_on_zone: ![hours, days, months, weekdays].into_iter().all(is_any),
        })
    }

    /// Returns whether `count` runs were due between `start` and `end`. Without a zone, the controller's is unknown,
    /// and only the runs count that were due in every zone.
    pub(super) fn has_runs(&self, count: usize, start: Timestamp, end: Timestamp, zone: Option<TimeZone>) -> bool {
        let margin = if zone.is_none() && self.depends_on_zone {
            MAX_OFFSET
        } else {
            SignedDuration::ZERO
        };
        let (zone, has) = (zone.unwrap_or(TimeZone::UTC), |bits: u64, value: i8| {
            bits >> value & 1 == 1
        });
        let (mut time, mut found) = (
            start.clamp(end - MAX_LOOKBACK, end) + margin + SignedDuration::from_mins(1),
            0,
        );
        while time < end - margin && found < count {
            let local = zone.to_datetime(time);
            let days = [
                has(self.days, local.day()),
                has(self.weekdays, local.weekday().to_sunday_zero_offset()),
            ];
            let is_day = if self.matches_either_day {
                days[0] || days[1]
            } else {
                days[0] && days[1]
            };
            let is_hour = is_day && has(self.months, local.month()) && has(self.hours, local.hour());
            found += usize::from(is_hour && has(self.minutes, local.minute()));
            time += SignedDuration::from_mins(if is_hour { 1 } else { 60 - i64::from(local.minute()) });
        }
        found >= count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_runs_are_counted() {
        // A Friday.
        let start: Timestamp = "2026-01-02T09:00:00Z".parse().unwrap();
        for (text, hours, zone, expected) in [
            ("*/20 * * * *", 1, None, 2),
            ("0 9 * * mon-fri", 71, Some(TimeZone::UTC), 0),
            ("0 9 * * mon-fri", 73, Some(TimeZone::UTC), 1),
            ("0 9 * * mon-fri", 73, None, 0),
            ("0 0 3 * SUN", 72, Some(TimeZone::UTC), 2),
            ("0 0 31 feb *", 9000, None, 0),
            ("@daily", 72, None, 2),
        ] {
            let (schedule, end) = (
                Schedule::parse(text).unwrap(),
                start + SignedDuration::from_hours(hours),
            );
            let found = [expected, expected + 1].map(|count| schedule.has_runs(count, start, end, zone.clone()));
            assert_eq!(found, [true, false], "{text} for {hours} h");
        }
        for text in ["", "@every 1h", "*/0 * * * *", "64 * * * *"] {
            assert!(Schedule::parse(text).is_none(), "{text}");
        }
    }
}
