//! The schedules of CronJobs.

use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use qd_core::cron::Schedule;

/// Earlier runs are not looked for.
const MAX_LOOKBACK: SignedDuration = SignedDuration::from_hours(100 * 24);
/// The largest offset of a time zone.
const MAX_OFFSET: SignedDuration = SignedDuration::from_hours(14);

/// Returns whether `count` runs were due between `start` and `end`. Without a zone, the controller's is unknown, and
/// only the runs count that were due in every zone.
pub(super) fn has_runs(
    schedule: &Schedule,
    count: usize,
    start: Timestamp,
    end: Timestamp,
    zone: Option<TimeZone>,
) -> bool {
    let margin = if zone.is_none() && !schedule.is_hourly() {
        MAX_OFFSET
    } else {
        SignedDuration::ZERO
    };
    let zone = zone.unwrap_or(TimeZone::UTC);
    let mut time = start.clamp(end - MAX_LOOKBACK, end) + margin + SignedDuration::from_mins(1);
    let mut found = 0;
    while time < end - margin && found < count {
        let local = zone.to_datetime(time);
        found += usize::from(schedule.contains(local));
        let minutes = if schedule.contains_hour(local) {
            1
        } else {
            60 - i64::from(local.minute())
        };
        time += SignedDuration::from_mins(minutes);
    }
    found >= count
}

#[cfg(test)]
mod tests {
    use qd_core::cron::Dialect;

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
                Schedule::parse(text, Dialect::Kubernetes).unwrap(),
                start + SignedDuration::from_hours(hours),
            );
            let found = [expected, expected + 1].map(|count| has_runs(&schedule, count, start, end, zone.clone()));
            assert_eq!(found, [true, false], "{text} for {hours} h");
        }
        for text in ["", "@every 1h", "*/0 * * * *", "64 * * * *"] {
            assert!(Schedule::parse(text, Dialect::Kubernetes).is_err(), "{text}");
        }
    }
}
