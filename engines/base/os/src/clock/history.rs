//! The times that the wall clock has shown, and how long ago it showed them.

use std::{
    fs::Metadata,
    os::unix::fs::MetadataExt as _,
    time::{Duration, SystemTime},
};

use super::{ClockReading, ClockStep, MIN_STEP, duration, nanos, seconds_to_nanos, system_time, unix_nanos};

const HEADER: &str = "qd-clock 1";
/// Further spans are merged, which makes ages lower but never higher.
const MAX_SPANS: usize = 64;
const MAX_STEPS: usize = 16;
/// How far outside a span a time still belongs to it, since data is not dated at the instant of a reading.
const SPAN_MARGIN: i128 = nanos(Duration::from_secs(60));
/// How long the clock from before a step or a reboot remains an alternative to the current one.
const SETTLE_TIME: i128 = nanos(Duration::from_secs(7 * 86_400));

/// A period without a step or a reboot. All values are nanoseconds.
///
/// A step happens somewhere between two readings, so that interval belongs to both spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    /// The lowest and the highest wall-clock time.
    first: i128,
    last: i128,
    /// The observed time at its start and end.
    start: i128,
    end: i128,
    /// Whether it replaces several spans, so that the order of its wall-clock times is unknown.
    is_merged: bool,
}

/// The history of the wall clock, on a scale of observed time.
///
/// Observed time is the time since boot, added up over the boots in which there was a reading. It never includes a
/// step, or the time for which the machine was off. Its size is bounded, however often the clock is set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClockHistory {
    latest: Option<ClockReading>,
    /// Oldest first. The last one ends with the latest reading.
    spans: Vec<Span>,
    /// The latest steps, each with the observed time at which it was noticed.
    steps: Vec<(i128, ClockStep)>,
}

impl ClockHistory {
    /// Adds a reading, unless it precedes the latest one. Returns whether it is the first, or the first after a step
    /// or a reboot.
    pub fn observe(&mut self, now: ClockReading) -> bool {
        let (wall, start) = (unix_nanos(now.wall), self.observed());
        let passed = match self.latest {
            None => 0,
            Some(latest) if latest.boot_id == now.boot_id && latest.uptime <= now.uptime => {
                nanos(now.uptime - latest.uptime)
            }
            Some(latest) if latest.boot_id == now.boot_id && now.boot_id != 0 => return false,
            // The other boot may be a running machine that shares the directory, so both clocks must agree.
            Some(latest) => nanos(now.uptime).min(wall - unix_nanos(latest.wall)).max(0),
        };
        let end = start + passed;
        if let Some(step) = self.latest.replace(now).and_then(|latest| now.step_since(&latest)) {
            self.steps.drain(..self.steps.len().saturating_sub(MAX_STEPS - 1));
            self.steps.push((end, step));
        }
        if let Some(current) = self.spans.last_mut() {
            (current.last, current.end) = (current.last + passed, end);
            if (current.last - wall).abs() < nanos(MIN_STEP) {
                return false;
            }
        }
        self.spans.push(Span {
            first: wall - passed,
            last: wall,
            start,
            end,
            is_merged: false,
        });
        if self.spans.len() > MAX_SPANS {
            self.merge_spans();
        }
        true
    }

    /// Merges the two past spans that are shortest for their age, so that the error of an age is a share of it.
    fn merge_spans(&mut self) {
        let observed = self.observed();
        let share = |index: &usize| {
            let (older, newer) = (self.spans[index - 1], self.spans[*index]);
            (newer.end - older.start) as f64 / (observed - older.start + 1) as f64
        };
        let past = 1..self.spans.len() - 1;
        let Some(index) = past.min_by(|a, b| share(a).total_cmp(&share(b))) else {
            return;
        };
        let newer = self.spans.remove(index);
        let older = &mut self.spans[index - 1];
        (older.first, older.last) = (older.first.min(newer.first), older.last.max(newer.last));
        (older.end, older.is_merged) = (newer.end, true);
    }

    fn observed(&self) -> i128 {
        self.spans.last().map_or(0, |span| span.end)
    }

    fn wall(&self) -> i128 {
        self.latest.map_or(0, |latest| unix_nanos(latest.wall))
    }

    /// Returns the observed time from the first reading to the latest.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        duration(self.observed())
    }

    /// Returns how long ago, at least, the clock last showed `time`. Returns `None` if the history does not cover it.
    #[must_use]
    pub fn age(&self, time: SystemTime) -> Option<Duration> {
        let (time, observed, wall) = (unix_nanos(time), self.observed(), self.wall());
        let ages = self.spans.iter().enumerate().filter_map(|(index, span)| {
            if (span.first - SPAN_MARGIN..=span.last + SPAN_MARGIN).contains(&time) {
                let within = if span.is_merged { 0 } else { (span.last - time).max(0) };
                return Some(observed - span.end + within);
            }
            // The clock may have shown it between the last reading of one boot and the start of the next.
            let previous = self.spans[..index].last()?;
            (previous.last..span.first)
                .contains(&time)
                .then_some(observed - span.start)
        });
        let age = ages.min()?;
        // The wall clock must agree, unless it was set back to before that time.
        Some(duration(if time <= wall { age.min(wall - time) } else { age }))
    }

    /// Returns the least age of a file whose content is dated `time`, which is usually its modification time.
    ///
    /// If the history does not cover that time, the file has aged since the first reading. A file that was backdated,
    /// as by `touch -d` or `cp -p`, also keeps the age that it was given.
    #[must_use]
    pub fn file_age(&self, time: SystemTime, file: &Metadata) -> Duration {
        self.age(time).unwrap_or_else(|| {
            let time = unix_nanos(time);
            let backdated = (seconds_to_nanos(file.ctime()) - time).max(0);
            duration((self.observed() + backdated).min(self.wall() - time))
        })
    }

    /// Returns the lowest time that the clock showed in the last `age`, so that anything dated earlier is older.
    /// Returns `None` while the history is shorter than `age`.
    #[must_use]
    pub fn cutoff(&self, age: Duration) -> Option<SystemTime> {
        let since = Some(self.observed() - nanos(age)).filter(|since| *since >= 0)?;
        let lowest = |span: &Span| {
            let skipped = if span.is_merged { 0 } else { (since - span.start).max(0) };
            span.first + skipped
        };
        let recent = self.spans.iter().filter(|span| span.end >= since);
        recent.map(lowest).min().map(system_time)
    }

    /// Returns a time that has passed even if the steps of the last week were mistakes.
    ///
    /// An item with an absolute expiry may be hidden by the wall clock, but is only deleted by this time.
    #[must_use]
    pub fn settled_time(&self) -> SystemTime {
        let observed = self.observed();
        let continued = |span: &Span| (if span.is_merged { span.first } else { span.last }) + observed - span.end;
        let earlier = self.spans.iter().rev().skip(1);
        let recent = earlier.filter(|span| observed - span.end < SETTLE_TIME);
        system_time(recent.map(continued).fold(self.wall(), i128::min))
    }

    /// Returns the last 16 steps, oldest first, each with the time since it was noticed.
    pub fn steps(&self) -> impl Iterator<Item = (Duration, ClockStep)> + '_ {
        let steps = self.steps.iter();
        steps.map(|(noticed, step)| (duration(self.observed() - noticed), *step))
    }

    /// Encodes it as lines of text.
    #[must_use]
    pub fn encode(&self) -> String {
        let Some(latest) = self.latest else {
            return String::new();
        };
        let (boot_id, uptime, wall) = (latest.boot_id, nanos(latest.uptime), self.wall());
        let mut text = format!("{HEADER} {boot_id:032x}\nlatest {uptime} {wall}\n");
        for (noticed, step) in &self.steps {
            let sign = if step.is_forward { "" } else { "-" };
            text += &format!("step {noticed} {sign}{} {}\n", nanos(step.size), nanos(step.window));
        }
        for span in &self.spans {
            let kind = if span.is_merged { "merged" } else { "span" };
            text += &format!("{kind} {} {} {} {}\n", span.first, span.last, span.start, span.end);
        }
        text + "end\n"
    }

    /// Decodes the result of [`Self::encode`]. Returns `None` if the text is invalid or incomplete.
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix(HEADER)?.strip_suffix("end\n")?.lines();
        let boot_id = u128::from_str_radix(lines.next()?.trim(), 16).ok()?;
        let mut history = Self::default();
        for line in lines {
            let (kind, values) = line.split_once(' ')?;
            let values = values.split(' ').map(|value| value.parse::<i64>().ok().map(i128::from));
            match (kind, values.collect::<Option<Vec<_>>>()?.as_slice()) {
                ("latest", &[uptime, wall]) => {
                    history.latest = Some(ClockReading::new(boot_id, duration(uptime), system_time(wall)));
                }
                ("step", &[noticed, size, window]) => {
                    history.steps.push((noticed, ClockStep::new(size, duration(window))));
                }
                ("span" | "merged", &[first, last, start, end]) => history.spans.push(Span {
                    first,
                    last,
                    start,
                    end,
                    is_merged: kind == "merged",
                }),
                _ => return None,
            }
        }
        (history.latest.is_some() && !history.spans.is_empty()).then_some(history)
    }
}
