//! Estimates when a file system runs out of space or inodes.

use std::{collections::VecDeque, time::Duration};

use qd_host_model::details::FillTrend;

/// The windows, in measurements and longest first. Each third of a window must show a rise.
const WINDOWS: [usize; 3] = [30, 9, 3];
/// The window for a slow rise, in minutes.
const SLOW_WINDOW: usize = 15;
const MINUTE: Duration = Duration::from_secs(60);
/// A rise that leaves more time than this is not reported. The second value applies to a slow rise.
const HORIZON: Duration = Duration::from_secs(3600);
const SLOW_HORIZON: Duration = Duration::from_secs(24 * 3600);
/// The highest ratio between the fastest and the slowest third that counts as steady.
const STEADY_RATIO: f64 = 4.0;
/// A longer pause ends a rise.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// For how long the use must exceed its earlier peak to count as rising. Rotated logs stay below it.
const PEAK_RETENTION: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Default)]
struct Point {
    time: Duration,
    used: u64,
}

/// The recent use of one resource, newest first.
#[derive(Default)]
pub(super) struct UsageHistory {
    recent: VecDeque<Point>,
    minutes: VecDeque<Point>,
    /// The highest recent use after which some was freed.
    peak: Point,
    rose_at: Duration,
    pub(super) trend: Option<FillTrend>,
}

impl UsageHistory {
    pub(super) fn push(&mut self, time: Duration, used: u64, free: u64) {
        let point = Point { time, used };
        if time.saturating_sub(self.peak.time) > PEAK_RETENTION {
            self.peak = Point::default();
        }
        match self.recent.front() {
            Some(last) if used > last.used => self.rose_at = time,
            // A clean-up of a file system that was filling up is no sign of rotation.
            Some(last) if last.used - used > free / 2 => self.peak = Point::default(),
            Some(last) if used < last.used && last.used >= self.peak.used => self.peak = *last,
            _ => {}
        }
        self.recent.truncate(WINDOWS[0]);
        self.recent.push_front(point);
        if self
            .minutes
            .front()
            .is_none_or(|last| time.saturating_sub(last.time) >= MINUTE)
        {
            self.minutes.truncate(SLOW_WINDOW);
            self.minutes.push_front(point);
        }

        let is_rising = used > self.peak.used && time.saturating_sub(self.rose_at) <= MAX_PAUSE;
        let fast = WINDOWS.iter().find_map(|window| measure(&self.recent, *window, free));
        let fast = fast.filter(|trend| is_rising && trend.remaining <= HORIZON);
        let slow = measure(&self.minutes, SLOW_WINDOW, free)
            .filter(|trend| trend.remaining <= SLOW_HORIZON && time.saturating_sub(self.rose_at) <= MINUTE);
        self.trend = fast.or(slow).map(|mut trend| {
            // A burst on top of a slow rise has not lasted as long as that.
            if let Some(earlier) = self.trend.filter(|earlier| trend.rate <= STEADY_RATIO * earlier.rate) {
                trend.since = trend.since.min(earlier.since);
            }
            trend
        });
    }
}

/// Returns the trend over the last `window` intervals, if the use rose steadily in them.
fn measure(points: &VecDeque<Point>, window: usize, free: u64) -> Option<FillTrend> {
    let rate = |new: usize, old: usize| {
        let (new, old) = (points.get(new)?, points.get(old)?);
        (new.used > old.used && new.time > old.time)
            .then(|| (new.used - old.used) as f64 / (new.time - old.time).as_secs_f64())
    };
    let third = window / 3;
    let mut rates = [rate(0, third)?, rate(third, 2 * third)?, rate(2 * third, window)?];
    rates.sort_by(f64::total_cmp);
    let mut trend = FillTrend::default();
    trend.rate = rate(0, window)?;
    trend.since = points.get(window)?.time;
    trend.remaining = Duration::try_from_secs_f64(free as f64 / trend.rate).ok()?;
    (rates[2] <= STEADY_RATIO * rates[0]).then_some(trend)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the start and the remaining seconds of the trend after each second, for a capacity of 10,000.
    fn trends(seconds: u64, used: impl Fn(u64) -> u64) -> Vec<Option<(u64, u64)>> {
        let mut history = UsageHistory::default();
        let step = |second| {
            history.push(Duration::from_secs(second), used(second), 10_000 - used(second));
            history.trend.map(|it| (it.since.as_secs(), it.remaining.as_secs()))
        };
        (0..=seconds).map(step).collect()
    }

    #[test]
    fn a_steady_rise_gives_the_time_until_full_and_ends_with_it() {
        let found = trends(60, |second| 100 * second.min(50));
        assert_eq!(
            [found[2], found[3], found[50], found[56]],
            [None, Some((0, 97)), Some((0, 50)), None]
        );
    }

    #[test]
    fn rises_in_steps_and_slow_rises_take_longer() {
        assert_eq!(trends(9, |second| second / 3 * 300)[9], Some((0, 91)));
        assert_eq!(trends(900, |second| second)[899..], [None, Some((0, 9100))]);
    }

    #[test]
    fn single_writes_and_rotation_are_no_trend() {
        assert!(
            trends(60, |second| second + 5000 * u64::from(second > 20))
                .iter()
                .all(Option::is_none)
        );
        assert!(
            trends(2000, |second| second % 20 * 100)[20..]
                .iter()
                .all(Option::is_none)
        );
    }

    #[test]
    fn a_rise_after_a_clean_up_is_found_again() {
        assert_eq!(trends(95, |second| second % 90 * 100)[95], Some((90, 95)));
    }
}
