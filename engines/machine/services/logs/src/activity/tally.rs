//! Counts the entries and errors of one log by the second.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use qd_core::{Severity, Timestamp};
use qd_logs_entry::ScannedEntry;

pub(super) const HISTORY_MINUTES: u32 = 10;
pub(super) const MINUTE: Duration = Duration::from_secs(60);
/// A rate is estimated from a part of a minute only if that is this long, or has [`MIN_ESTIMATE_LINES`].
const MIN_ESTIMATE_TIME: Duration = Duration::from_secs(10);
const MIN_ESTIMATE_LINES: f64 = 2.0;
const MAX_LAST_ENTRIES: usize = 40;
const MAX_MESSAGE_BYTES: usize = 2000;

/// The entries of one minute.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Rate {
    /// All entries.
    pub lines: f64,
    /// Those that report a failure.
    pub errors: f64,
    /// Whether it is scaled up from a part of the entries.
    pub is_estimate: bool,
}

impl Rate {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            lines: self.lines + other.lines,
            errors: self.errors + other.errors,
            is_estimate: self.is_estimate || other.is_estimate,
        }
    }
}

/// An entry as one line.
#[derive(Debug, Clone)]
pub struct EntrySummary {
    /// Its time.
    pub time: Option<Timestamp>,
    /// Its level.
    pub level: Option<Severity>,
    /// Whether it reports a failure.
    pub is_error: bool,
    /// Its message, which may have control characters.
    pub message: String,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Tally {
    seconds: BTreeMap<Timestamp, Rate>,
    /// The time from which all entries were counted.
    pub(super) covered_from: Timestamp,
    /// The time of the last read.
    pub(super) covered_to: Timestamp,
    pub(super) last_error: Option<EntrySummary>,
    pub(super) last_entries: VecDeque<EntrySummary>,
}

fn summarize(entry: &ScannedEntry<'_>, time: Option<Timestamp>, is_error: bool) -> EntrySummary {
    let message = match entry.http_status().zip(entry.field("path")) {
        Some((status, path)) => format!("{status} {} {path}", entry.field("method").unwrap_or_default()),
        None => entry.message(),
    };
    let mut lines = message.lines();
    // Python prints the exception last.
    let line = if message.starts_with("Traceback") {
        lines.next_back()
    } else {
        lines.next()
    };
    let line = line.unwrap_or_default();
    EntrySummary {
        time,
        level: entry.level(),
        is_error,
        message: line[..line.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned(),
    }
}

impl Tally {
    /// Counts an entry that was sampled from `weight` entries. One without a time can only become the last error.
    pub(super) fn add(&mut self, entry: &ScannedEntry<'_>, is_error: bool, time: Option<Timestamp>, weight: f64) {
        if is_error {
            self.last_error = Some(summarize(entry, time, true));
        }
        if let Some(time) = time {
            let second = self
                .seconds
                .entry(Timestamp(time.0 - time.0 % 1_000_000_000))
                .or_default();
            let messages = weight * entry.message_count() as f64;
            *second = second.plus(Rate {
                lines: messages,
                errors: if is_error { messages } else { 0.0 },
                is_estimate: weight > 1.0,
            });
        }
    }

    /// Stores an entry among the last ones.
    pub(super) fn store(&mut self, entry: &ScannedEntry<'_>, is_error: bool) {
        if self.last_entries.len() == MAX_LAST_ENTRIES {
            self.last_entries.pop_front();
        }
        self.last_entries.push_back(summarize(entry, entry.time(), is_error));
    }

    /// Returns the time of the oldest entry that was counted.
    pub(super) fn first_time(&self) -> Option<Timestamp> {
        self.seconds.keys().next().copied()
    }

    /// Ends a read, and drops the counts that are older than the history.
    pub(super) fn advance(&mut self, now: Timestamp) {
        self.covered_to = now;
        self.seconds = self.seconds.split_off(&now.before(MINUTE * HISTORY_MINUTES));
    }

    /// Returns the rate of the minute that ended `age` minutes before the last read, unless too little of it was read.
    pub(super) fn rate(&self, age: u32) -> Option<Rate> {
        let end = self.covered_to.before(MINUTE * age);
        let start = end.before(MINUTE).max(self.covered_from).min(end);
        let sum = self
            .seconds
            .range(start..end)
            .fold(Rate::default(), |sum, (_, second)| sum.plus(*second));
        let covered = end.since(start);
        (covered >= MIN_ESTIMATE_TIME || sum.lines >= MIN_ESTIMATE_LINES).then(|| {
            let scale = MINUTE.as_secs_f64() / covered.as_secs_f64().max(1.0);
            Rate {
                lines: sum.lines * scale,
                errors: sum.errors * scale,
                is_estimate: sum.is_estimate || covered < MINUTE,
            }
        })
    }
}
