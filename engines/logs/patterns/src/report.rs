//! Patterns with their counts, and the rules for "new" and "rising".

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use qd_catalog::Exception;
use qd_core::{Severity, Timestamp};

const TREND_BARS: i128 = 10;
/// By default the recent period is the last quarter of the log, but no longer than this.
const MAX_DEFAULT_PERIOD: Duration = Duration::from_secs(3600);
/// The baseline is at most this many times as long as the recent period.
const BASELINE_PERIODS: u32 = 24;
/// A rising pattern has at least this multiple of its baseline rate.
const RISING_FACTOR: f64 = 2.0;
/// Its count also exceeds the expected one by this many standard deviations of a Poisson process.
const RISING_DEVIATIONS: f64 = 4.0;

/// The patterns of a log.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The patterns, most frequent first.
    pub patterns: Vec<PatternSummary>,
    /// The number of entries read.
    pub entries: u64,
    /// The number of entries that matched no pattern after the limit was reached.
    pub ungrouped: u64,
    /// The start of the recent period. `None` if no entry has a timestamp.
    pub since: Option<Timestamp>,
}

/// The entries of one template. Errors, warnings and other entries are summarised separately.
#[derive(Debug, Clone)]
pub struct PatternSummary {
    /// The message with `<*>` for the parts that vary. It may contain control characters.
    pub template: String,
    /// A filter for these entries, for [`compile_filter`](crate::compile_filter).
    pub filter: String,
    /// The number of entries.
    pub count: u64,
    /// The highest level.
    pub level: Option<Severity>,
    /// The earliest timestamp.
    pub first: Option<Timestamp>,
    /// The latest timestamp.
    pub last: Option<Timestamp>,
    /// Estimated counts in ten equal parts of the report's time span. Empty if no entry has a timestamp.
    pub trend: Vec<u64>,
    /// The change since [`Report::since`], if any.
    pub change: Option<Change>,
    /// Up to 2 KiB of the first line that matched, or 8 KiB of an exception's entry. It may contain control characters.
    pub example: String,
    /// The first exception, if this is a group of exceptions. The template is then its description.
    pub exception: Option<Arc<Exception>>,
}

impl PatternSummary {
    /// Draws the trend with one block character per count. Zero is a blank.
    pub fn sparkline(&self) -> String {
        const BARS: [char; 8] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇'];
        let peak = self.trend.iter().copied().fold(1, u64::max);
        // Full blocks would touch those of the row above.
        self.trend
            .iter()
            .map(|count| BARS[(count * 7).div_ceil(peak) as usize])
            .collect()
    }
}

/// The difference between a pattern's recent period and its past.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The pattern did not occur before.
    New,
    /// Its rate has at least doubled, by more than random variation explains.
    Rising,
}

impl Change {
    /// Returns `new` or `rising`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Rising => "rising",
        }
    }
}

/// The time span of a report, divided at `since`.
#[derive(Clone, Copy)]
pub(crate) struct Periods {
    start: Timestamp,
    pub(crate) since: Timestamp,
    end: Timestamp,
}

impl Periods {
    pub(crate) fn new(start: Timestamp, since: Option<Timestamp>, end: Timestamp) -> Self {
        // Nothing is new in a log whose entries all have the same time.
        let earliest = start.after(Duration::from_nanos(1));
        let default = end.before((end.since(start) / 4).min(MAX_DEFAULT_PERIOD)).max(earliest);
        Self {
            start,
            since: since.unwrap_or(default),
            end,
        }
    }

    pub(crate) fn bars(self) -> impl Iterator<Item = RangeInclusive<i64>> {
        let (start, end) = (i128::from(self.start.0), i128::from(self.end.0));
        let edge = move |bar| start + (end + 1 - start) * bar / TREND_BARS;
        (0..TREND_BARS).map(move |bar| edge(bar) as i64..=(edge(bar + 1) - 1) as i64)
    }

    pub(crate) fn change(self, first: Timestamp, count: impl Fn(RangeInclusive<i64>) -> u64) -> Option<Change> {
        if first >= self.since {
            return Some(Change::New);
        }
        // Many logs have whole seconds.
        let period = self.end.since(self.since).max(Duration::from_secs(1));
        let from = self.since.before(period * BASELINE_PERIODS).max(self.start);
        let expected = count(from.0..=self.since.0 - 1) as f64 * period.div_duration_f64(self.since.since(from));
        let recent = count(self.since.0..=self.end.0) as f64;
        let is_significant = recent >= expected + RISING_DEVIATIONS * (expected + 1.0).sqrt();
        (is_significant && recent >= RISING_FACTOR * expected).then_some(Change::Rising)
    }
}
