//! The verdict in the pane's frame and on its dashboard.

use std::time::Duration;

use qd_core::HumanDuration;
use qd_diagnosis::{Detail, Verdict};
use qd_host_model::HostState;
use qd_kit::{Line, format};
use qd_os::text::escape_line;
use qd_ui::{Role, width};
use qd_watch::{is_problem, verdict_headline};
use qd_watch_rules::DETECTION_TIME;

use super::{HostView, overview::wrapped, rows::severity_role};

impl HostView {
    /// Returns whether the rules have not seen enough samples yet for the lack of findings to mean anything.
    pub(super) fn is_checking(&self) -> bool {
        !self.is_stale
            && self
                .facts
                .window()
                .is_some_and(|it| it.end.since(it.start) < DETECTION_TIME && !it.is_covered())
    }

    /// Returns whether an access log has failures. They precede a finding by some seconds, and may outlast it.
    fn has_failed_requests(&self) -> bool {
        let mut facts = self.facts.window().into_iter().flat_map(|window| &window.facts);
        facts.any(|fact| matches!(&fact.detail, Detail::Serves(requests) if requests.are_failing()))
    }

    /// Returns the checked time, such as `last 1m`.
    fn checked_period(&self) -> Option<String> {
        let seconds = self.assessment.end.since(self.assessment.start).as_secs();
        (seconds > 0 && !self.is_stale).then(|| format!("last {}", HumanDuration(Duration::from_secs(seconds))))
    }

    /// Returns the verdict, its window and the first hidden area, in a few words each.
    pub(super) fn verdict_status(&self) -> Vec<String> {
        let mut parts = vec![match self.assessment.verdict {
            Verdict::Problems => self.assessment.headline(),
            Verdict::NoneFound if self.has_failed_requests() => "requests failed".to_owned(),
            Verdict::NoneFound => "no problems".to_owned(),
            _ if self.is_checking() => return vec!["checking".to_owned()],
            _ => "cannot tell".to_owned(),
        }];
        if self.live_blocker().is_none() {
            parts.extend(self.checked_period());
        }
        let key = if qd_root::is_offered() && self.live_blocker().is_none() {
            '#'
        } else {
            'i'
        };
        let gap = self.assessment.hidden().next().filter(|_| !self.is_checking());
        parts.extend(gap.map(|gap| format!("{} hidden ({key})", escape_line(&gap.area))));
        parts
    }

    pub(super) fn verdict_span(&self, state: &HostState) -> (String, Role) {
        let headline = verdict_headline(&self.assessment, state);
        let worst = state
            .findings
            .iter()
            .filter(|it| is_problem(it))
            .map(|it| it.severity)
            .max();
        match self.assessment.verdict {
            Verdict::Problems => (headline, worst.map_or(Role::TextError, severity_role)),
            Verdict::NoneFound if self.has_failed_requests() => ("! Requests failed".to_owned(), Role::TextWarn),
            Verdict::NoneFound => (format!("\u{2713} {headline}"), Role::TextOk),
            _ if self.is_checking() => ("Checking for problems".to_owned(), Role::TextDim),
            _ => (format!("? {headline}"), Role::TextWarn),
        }
    }

    /// Returns the text that follows the verdict: its time, what was checked, and the machine, as far as they fit.
    pub(super) fn verdict_context(&self, state: &HostState, columns: usize) -> String {
        if self.is_checking() {
            return String::new();
        }
        let (assessment, sample) = (&self.assessment, &state.sample);
        // The frame has the period of a live verdict.
        let mut rest = if self.live_blocker().is_some() || self.is_stale {
            format!(" \u{b7} {}", assessment.period)
        } else {
            String::new()
        };
        let fits = |rest: &str, part: &str| width(rest) + width(part) + 3 <= columns;
        let areas = &assessment.checked;
        let mut lists = (1..=areas.len()).rev().map(|count| match areas.len() - count {
            0 => format!("checked {}", areas.join(", ")),
            more => format!("checked {} and {more} more (i)", areas[..count].join(", ")),
        });
        let further = [
            format!("up {}", HumanDuration(Duration::from_secs(sample.uptime.as_secs()))),
            format!("{} processes", format::grouped(sample.processes.len() as u64)),
            format!("Linux {}", sample.machine.kernel),
        ];
        for part in lists.find(|list| fits(&rest, list)).into_iter().chain(further) {
            if fits(&rest, &part) {
                rest += &format!(" \u{b7} {}", escape_line(&part));
            }
        }
        rest
    }

    /// Returns the first reason for the verdict "cannot tell". The other notices are only counted.
    pub(super) fn gap_lines(&self, columns: u16) -> Vec<Line> {
        let is_reason = self.assessment.verdict != Verdict::Problems && !self.is_checking();
        let gap = self.assessment.hidden().next().filter(|_| is_reason);
        gap.map(|gap| wrapped(&gap.to_string(), columns, Role::TextDim))
            .unwrap_or_default()
    }
}
