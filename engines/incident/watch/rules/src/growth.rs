//! Detects steady growth of a figure of each process.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use qd_host_model::{Process, ProcessId, Sample, details::SampleDetails};

use crate::{context::Context, processes::start_time};

const MAX_SERIES: usize = 1024;
/// The windows in which growth is measured, in seconds. Growth in large steps is steady only in a longer one.
const WINDOWS: [f64; 4] = [3.0, 6.0, 12.0, LONG_WINDOW];
const LONG_WINDOW: f64 = 21.0;
const MAX_RECENT_POINTS: usize = 26;
/// The window for slow growth, which has a point per minute.
const SLOW_WINDOW: f64 = 15.0 * 60.0;
const MAX_MINUTE_POINTS: usize = 17;
/// A longer pause, in seconds, ends a rise.
const MAX_PAUSE: f64 = 8.0;
/// A series that has not grown for this many seconds is dropped.
const MAX_IDLE: f64 = 300.0;
/// The highest ratio between the fastest and the slowest part of a window that counts as steady.
const STEADY_RATIO: f64 = 3.0;
/// The same for growth that is as regular as a timer's.
const LINEAR_RATIO: f64 = 1.35;
/// Caches, heaps and pools grow for up to this many seconds after a start or a rise in load.
const WARM_UP_TIME: f64 = 300.0;
/// The share of a limit, in percent, from which growth is no longer expected to level off in time.
pub(crate) const HIGH_USE_PERCENT: f64 = 66.0;

/// Returns whether growth has outlasted a warm-up, or is about to use up its limit. Times are in seconds.
pub(crate) fn is_harmful(duration: f64, used_percent: f64, remaining: f64) -> bool {
    duration >= WARM_UP_TIME || used_percent >= HIGH_USE_PERCENT && remaining <= WARM_UP_TIME
}

/// A figure at one time, with those that help to interpret it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Point {
    pub(crate) time: f64,
    pub(crate) value: f64,
    /// The CPU time in seconds.
    pub(crate) cpu: f64,
    pub(crate) address_space: f64,
    /// The memory that the machine or cgroup cannot drop.
    pub(crate) unreclaimable: f64,
}

/// The change of a figure over one window.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Trend {
    pub(crate) start: Point,
    pub(crate) end: Point,
    /// The fastest part's rate over the slowest one's; infinite if a part did not grow.
    unevenness: f64,
}

impl Trend {
    /// Measures the last `window` seconds in `parts` parts. Returns `None` if the points cover less.
    fn measure(points: &VecDeque<Point>, window: f64, parts: usize) -> Option<Self> {
        let end = *points.back()?;
        let slack = window / parts as f64 * 0.4;
        let first = points
            .iter()
            .rposition(|point| point.time <= end.time - window + slack)?;
        let steps = points.len() - 1 - first;
        let (mut slowest, mut fastest) = (f64::INFINITY, 0.0_f64);
        for part in 0..parts {
            let (a, b) = (
                points[first + steps * part / parts],
                points[first + steps * (part + 1) / parts],
            );
            let rate = if b.time > a.time {
                (b.value - a.value) / (b.time - a.time)
            } else {
                0.0
            };
            (slowest, fastest) = (slowest.min(rate), fastest.max(rate));
        }
        Some(Self {
            start: points[first],
            end,
            unevenness: if slowest > 0.0 {
                fastest / slowest
            } else {
                f64::INFINITY
            },
        })
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.end.time - self.start.time
    }

    pub(crate) fn gain(&self) -> f64 {
        self.end.value - self.start.value
    }

    pub(crate) fn rate(&self) -> f64 {
        self.gain() / self.seconds()
    }

    pub(crate) fn is_linear(&self) -> bool {
        self.unevenness <= LINEAR_RATIO
    }

    pub(crate) fn is_long(&self) -> bool {
        self.seconds() >= LONG_WINDOW - 3.0
    }

    /// Returns whether the process can have grown at this rate since it started with at most `base`.
    pub(crate) fn is_lifelong(&self, process: &Process, base: f64) -> bool {
        let expected = self.rate() * (self.end.time - start_time(process));
        expected >= 0.6 * (self.end.value - base) && expected <= 1.6 * self.end.value
    }
}

/// The history of a figure that has grown.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) process: Arc<Process>,
    recent: VecDeque<Point>,
    minutes: VecDeque<Point>,
    rising_since: f64,
    last_growth: f64,
}

impl Series {
    fn push(&mut self, point: Point) {
        if let Some(last) = self.recent.back().filter(|last| point.value > last.value) {
            if last.time - self.last_growth > MAX_PAUSE {
                self.rising_since = last.time;
            }
            self.last_growth = point.time;
        } else if self.recent.back().is_some_and(|last| point.value < last.value) {
            self.rising_since = point.time;
        }
        let append = |points: &mut VecDeque<Point>, limit: usize| {
            if points.len() >= limit {
                points.pop_front();
            }
            points.push_back(point);
        };
        append(&mut self.recent, MAX_RECENT_POINTS);
        if self.minutes.back().is_none_or(|last| point.time - last.time >= 60.0) {
            append(&mut self.minutes, MAX_MINUTE_POINTS);
        }
    }

    /// Returns the windows of up to 21 seconds in which the figure grew steadily, shortest first.
    pub(crate) fn steady_trends(&self) -> impl Iterator<Item = Trend> {
        let is_growing = self
            .recent
            .back()
            .is_some_and(|last| last.time - self.last_growth <= MAX_PAUSE);
        let windows = WINDOWS.into_iter().filter(move |_| is_growing);
        windows
            .filter_map(|window| Trend::measure(&self.recent, window, 3))
            .filter(|trend| trend.unevenness <= STEADY_RATIO)
    }

    /// Returns the change in the last few seconds, steady or not.
    pub(crate) fn latest_trend(&self) -> Option<Trend> {
        Trend::measure(&self.recent, WINDOWS[1], 3).or_else(|| Trend::measure(&self.recent, WINDOWS[0], 3))
    }

    /// Returns the last 15 minutes if the figure grew steadily in them, by at least `min_gain` and a tenth.
    pub(crate) fn slow_trend(&self, min_gain: f64) -> Option<Trend> {
        Trend::measure(&self.minutes, SLOW_WINDOW, 5)
            .filter(|trend| trend.unevenness <= STEADY_RATIO && trend.gain() >= min_gain.max(trend.end.value / 10.0))
    }

    /// Returns when the growth began.
    pub(crate) fn start(&self, trend: &Trend, base: f64) -> f64 {
        if trend.is_lifelong(&self.process, base) {
            start_time(&self.process)
        } else {
            self.rising_since.min(trend.start.time)
        }
    }
}

/// The processes whose figure has grown lately.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    series: BTreeMap<ProcessId, Series>,
    /// The details of the previous sample.
    details: Arc<SampleDetails>,
}

impl Growth {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Series> {
        self.series.values()
    }

    /// Adds the current sample. `unreclaimable` supplies that field of a [`Point`].
    pub(crate) fn update(
        &mut self,
        context: &Context<'_>,
        value: impl Fn(&Process, &SampleDetails) -> Option<u64>,
        unreclaimable: impl Fn(&Sample, &Process) -> f64,
    ) {
        let details = &context.evidence.details;
        let old_details = std::mem::replace(&mut self.details, Arc::clone(details));
        let Some(previous) = context.interval.previous else {
            return;
        };
        let point = |sample: &Sample, details: &SampleDetails, process: &Process| {
            Some(Point {
                time: sample.uptime.as_secs_f64(),
                value: value(process, details)? as f64,
                cpu: process.cpu_time.as_secs_f64(),
                address_space: process.virtual_size as f64,
                unreclaimable: unreclaimable(sample, process),
            })
        };
        for (old, process) in &context.changes.changed {
            let Some(old) = old.filter(|old| value(process, details) > value(old, &old_details)) else {
                continue;
            };
            if self.series.len() < MAX_SERIES
                && !self.series.contains_key(&process.id)
                && let Some(first) = point(previous, &old_details, old)
            {
                let series = Series {
                    process: Arc::clone(old),
                    recent: VecDeque::from([first]),
                    minutes: VecDeque::from([first]),
                    rising_since: first.time,
                    last_growth: first.time,
                };
                self.series.insert(process.id, series);
            }
        }
        let max_idle = if self.series.len() < MAX_SERIES {
            MAX_IDLE
        } else {
            MAX_PAUSE
        };
        self.series.retain(|id, series| {
            let Some(process) = context.sample.process(*id) else {
                return false;
            };
            let Some(point) = point(context.sample, details, process) else {
                return false;
            };
            series.process = Arc::clone(process);
            series.push(point);
            let has_grown = series.minutes.front().is_some_and(|first| point.value > first.value);
            has_grown && context.now - series.last_growth <= max_idle
        });
    }
}
