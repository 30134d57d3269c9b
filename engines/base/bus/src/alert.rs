//! Alerts: a threshold on the records that match a filter within a sliding window. The caller supplies the time.
//!
//! | setting | meaning |
//! | --- | --- |
//! | `name` | the alert's name |
//! | `filter` | which records count |
//! | `above`, or `below` | a count (`5`), a rate (`10/s`) or a percentage (`5%`); default: `above` 0 |
//! | `of` | the records that a percentage is relative to |
//! | `within` | the window, 1 s to 24 h; default: one minute |

use std::collections::VecDeque;
use std::time::Duration;

use qd_core::{Filter, HumanDuration, Mono, Record, TimeContext};

use crate::{RuleError, Settings, filter, invalid};

/// The number of steps in which the window slides.
const BUCKETS: u64 = 20;

#[derive(Debug)]
enum Measure {
    Count,
    Rate,
    /// A percentage of the records that match this filter.
    Share(Filter),
}

#[derive(Debug, Default)]
struct Bucket {
    number: u64,
    matched: u64,
    total: u64,
}

/// A change of an alert's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transition {
    /// The threshold was crossed.
    Fired,
    /// The value is back within the threshold.
    Resolved,
}

/// An alert rule and its counts.
#[derive(Debug)]
pub struct Alert {
    settings: Settings,
    filter: Filter,
    measure: Measure,
    threshold: f64,
    /// For `below`: the time at which the first window is full. The alert cannot fire earlier.
    below_from: Option<Mono>,
    window: Duration,
    buckets: VecDeque<Bucket>,
    firing: bool,
    newest: Option<Record>,
}

impl Alert {
    /// Creates an alert that starts counting at `since`. Fails if a setting is invalid or missing.
    pub fn new(settings: &Settings, now: &TimeContext, since: Mono) -> Result<Self, RuleError> {
        let get = |name| settings.get(name).map(String::as_str);
        get("filter").ok_or_else(|| invalid("filter", "required for an alert, for example status:>=500"))?;
        let window = qd_core::parse_duration(get("within").unwrap_or("1m")).map_err(|e| invalid("within", e))?;
        if !(1..=86_400).contains(&window.as_secs()) {
            return Err(invalid("within", "invalid window: expected 1s to 24h"));
        }
        let (side, text) = match (get("above"), get("below")) {
            (Some(_), Some(_)) => return Err(invalid("below", "cannot be combined with `above`")),
            (None, Some(text)) => ("below", text),
            (text, None) => ("above", text.unwrap_or("0")),
        };
        let (number, measure) = match (text.strip_suffix('%'), text.strip_suffix("/s"), get("of")) {
            (Some(number), _, Some(_)) => (number, Measure::Share(filter(settings, "of", now)?)),
            (Some(_), _, None) => return Err(invalid("of", "required with a percentage threshold")),
            (None, _, Some(_)) => return Err(invalid("of", "requires a percentage threshold, such as 5%")),
            (None, Some(number), None) => (number, Measure::Rate),
            (None, None, None) => (text, Measure::Count),
        };
        let threshold = number.trim().parse().ok().filter(|n: &f64| n.is_finite() && *n >= 0.0);
        Ok(Self {
            settings: settings.clone(),
            filter: filter(settings, "filter", now)?,
            measure,
            threshold: threshold.ok_or_else(|| {
                invalid(
                    side,
                    format!("invalid threshold `{text}`: expected a value such as 5, 10/s or 5%"),
                )
            })?,
            below_from: get("below").map(|_| Mono(since.0 + window.as_nanos() as u64)),
            window,
            buckets: VecDeque::new(),
            firing: false,
            newest: None,
        })
    }

    /// Returns the settings as declared.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the alert's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.settings.get("name").map_or("", String::as_str)
    }

    /// Whether the threshold was crossed at the last [`Alert::evaluate`].
    #[must_use]
    pub fn is_firing(&self) -> bool {
        self.firing
    }

    /// Whether the alert is idle: its state cannot change until a record matches.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        !self.firing && self.below_from.is_none() && self.buckets.iter().all(|b| b.matched == 0)
    }

    /// Returns the last record that matched.
    #[must_use]
    pub fn evidence(&self) -> Option<&Record> {
        self.newest.as_ref()
    }

    /// Advances the window to `now` and returns the index of the current bucket.
    fn slide(&mut self, now: Mono) -> u64 {
        let number = now.0 / (self.window.as_nanos() as u64 / BUCKETS);
        while self.buckets.front().is_some_and(|b| b.number + BUCKETS <= number) {
            self.buckets.pop_front();
        }
        number
    }

    /// Counts a record, and returns whether the alert stopped being idle. Records of alerts are ignored, or an alert on
    /// `level:error` would keep itself firing.
    pub fn observe(&mut self, record: &Record, now: Mono) -> bool {
        let matched = match &self.measure {
            Measure::Share(of) if of.matches(record) => self.filter.matches(record),
            Measure::Count | Measure::Rate if self.filter.matches(record) => true,
            _ => return false,
        };
        if record.source().as_str() == crate::SESSION && record.get("alert").is_some() {
            return false;
        }
        let needs_wake = matched && self.is_at_rest();
        let number = self.slide(now);
        if self.buckets.back().is_none_or(|b| b.number < number) {
            self.buckets.push_back(Bucket {
                number,
                ..Bucket::default()
            });
        }
        if let Some(bucket) = self.buckets.back_mut() {
            bucket.total += 1;
            bucket.matched += u64::from(matched);
        }
        if matched {
            self.newest = Some(record.clone());
        }
        needs_wake
    }

    /// Returns the value over the window, in the threshold's unit. A percentage of no records is 0.
    #[must_use]
    pub fn value(&self) -> f64 {
        let sum = |of: fn(&Bucket) -> u64| self.buckets.iter().map(of).sum::<u64>() as f64;
        match self.measure {
            Measure::Count => sum(|b| b.matched),
            Measure::Rate => sum(|b| b.matched) / self.window.as_secs_f64(),
            Measure::Share(_) => 100.0 * sum(|b| b.matched) / sum(|b| b.total).max(1.0),
        }
    }

    /// Compares the window that ends now with the threshold.
    pub fn evaluate(&mut self, now: Mono) -> Option<Transition> {
        self.slide(now);
        let firing = match self.below_from {
            Some(from) => now.0 >= from.0 && self.value() < self.threshold,
            None => self.value() > self.threshold,
        };
        let changed = std::mem::replace(&mut self.firing, firing) != firing;
        changed.then_some(if firing {
            Transition::Fired
        } else {
            Transition::Resolved
        })
    }

    /// Formats the value and the rule: `42% in 10s (fires above 5%): status:>=500`.
    #[must_use]
    pub fn describe(&self) -> String {
        let unit = match self.measure {
            Measure::Count => "",
            Measure::Rate => "/s",
            Measure::Share(_) => "%",
        };
        let side = if self.below_from.is_some() { "below" } else { "above" };
        let (value, window) = ((self.value() * 10.0).round() / 10.0, HumanDuration(self.window));
        format!(
            "{value}{unit} in {window} (fires {side} {}{unit}): {}",
            self.threshold, self.filter
        )
    }
}

#[cfg(test)]
mod tests {
    use qd_core::{Instant, Severity, SourceId, Timestamp};

    use super::*;

    fn alert(words: &str) -> Result<Alert, RuleError> {
        let pairs = words
            .split(' ')
            .filter_map(|w| w.split_once('='))
            .map(|(k, v)| (k.to_owned(), v.to_owned()));
        Alert::new(&pairs.collect(), &TimeContext::utc(Timestamp(0)), Mono(0))
    }

    /// Feeds ten requests per second, with the given failures, and returns the transition after each second.
    fn run(words: &str, failures: &[u16]) -> String {
        let mut alert = alert(words).unwrap();
        let second = |(n, failed): (usize, &u16)| {
            let now = Mono(n as u64 * 1_000_000_000);
            for i in 0..10 {
                let record = Record::build(&SourceId::new("p"), Instant::default(), Severity::Info);
                alert.observe(
                    &record.field("status", if i < *failed { 503 } else { 200 }).finish(),
                    now,
                );
            }
            match alert.evaluate(now) {
                Some(Transition::Fired) => 'F',
                Some(Transition::Resolved) => 'R',
                None => '.',
            }
        };
        failures.iter().enumerate().map(second).collect()
    }

    #[test]
    fn counts_rates_and_shares_cross_their_thresholds_once_each_way() {
        let failures = [0, 2, 2, 6, 0, 0, 0];
        assert_eq!(run("filter=status:503 within=2s", &failures), ".F...R.");
        assert_eq!(run("filter=status:503 within=2s above=4", &failures), "...F.R.");
        assert_eq!(run("filter=status:503 within=2s above=3/s", &failures), "...FR..");
        assert_eq!(
            run("filter=status:503 within=2s above=15% of=status:*", &failures),
            "..F..R."
        );
        assert_eq!(run("filter=status:503 within=2s below=1", &failures), ".....F.");
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (words, setting) in [
            ("above=1", "filter"),
            ("filter=exit:>abc", "filter"),
            ("filter=x above=many", "above"),
            ("filter=x above=NaN", "above"),
            ("filter=x above=5%", "of"),
            ("filter=x within=0s", "within"),
            ("filter=x above=1 below=2", "below"),
        ] {
            assert_eq!(alert(words).unwrap_err().setting, setting, "{words}");
        }
    }
}
