//! Formats times, and makes foreign text safe for Markdown.

use std::time::Duration;

use qd_core::{HumanDuration, TimeContext, Timestamp};
use qd_os::text::escape_line;
use qd_redact::Redactor;
use qd_watch::markdown::{code_block, code_span};

/// Formats a duration in whole seconds.
pub(crate) fn duration(duration: Duration) -> String {
    HumanDuration(Duration::from_secs(duration.as_secs().max(1))).to_string()
}

pub(crate) struct Formatter<'a> {
    pub(crate) rules: &'a Redactor,
    pub(crate) clock: &'a TimeContext,
}

impl Formatter<'_> {
    /// Redacts a text, and returns it as a code span.
    pub(crate) fn code(&self, text: &str) -> String {
        code_span(&escape_line(&self.rules.text(text)))
    }

    /// Redacts a text, and returns up to `max_lines` of it as a code block.
    pub(crate) fn block(&self, language: &str, text: &str, max_lines: usize) -> String {
        // The lines are redacted together, since the first line of a key marks the others as secret.
        let redacted = self.rules.text(text);
        let mut all = redacted.lines().map(|line| escape_line(&line.replace('\t', "    ")));
        let mut lines = Vec::from_iter(all.by_ref().take(max_lines));
        if let omitted @ 1.. = all.count() {
            lines.push(format!("({omitted} more lines)"));
        }
        code_block(language, &lines.join("\n"))
    }

    pub(crate) fn date(&self, time: Timestamp) -> String {
        format!("{:.10}", time.date_time(&self.clock.zone))
    }

    pub(crate) fn time(&self, time: Timestamp) -> String {
        time.time_of_day(&self.clock.zone)
    }

    /// Returns the zone at a time, as `UTC` or `UTC+01:00`.
    pub(crate) fn zone(&self, time: Timestamp) -> String {
        let at = jiff::Timestamp::from_nanosecond(i128::from(time.0)).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
        let offset = at
            .to_zoned_datetime(self.clock.zone.clone())
            .strftime("%:z")
            .to_string();
        format!("UTC{}", offset.trim_start_matches("+00:00"))
    }

    /// Returns the date, time and zone.
    pub(crate) fn date_time(&self, time: Timestamp) -> String {
        format!("{} {} {}", self.date(time), self.time(time), self.zone(time))
    }

    /// Returns the time alone if it has the date and zone of `stated`.
    pub(crate) fn time_after(&self, time: Timestamp, stated: Timestamp) -> String {
        if self.date(time) == self.date(stated) && self.zone(time) == self.zone(stated) {
            self.time(time)
        } else {
            self.date_time(time)
        }
    }
}
