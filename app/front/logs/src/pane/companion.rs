//! The pane on a service's tab: it reads only the ends of its logs, and sums up their errors for its frame.

use std::{sync::Arc, time::Duration};

use qd_core::{Severity, Timestamp, Wake};
use qd_kit::{
    format::{clock, plural},
    now,
};
use qd_logs_view::Anchor;
use tokio::{runtime::Handle, sync::Notify, task::JoinSet};

use super::{LogView, folded::FOLDED_LINES};

/// Each draw folds the last lines again, so a busy log must not cause one for every line.
const MIN_WAKE_INTERVAL: Duration = Duration::from_millis(500);
/// A time of day without its date is clear up to this age.
const MAX_UNDATED_AGE: Duration = Duration::from_secs(12 * 3600);
const RECENT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct CompanionState {
    pub(super) is_focused: bool,
    changed: Arc<Notify>,
    /// The task that passes `changed` on to the session. Dropping the set stops it.
    waker: JoinSet<()>,
    /// The number of lines when the errors were counted.
    counted: Option<u64>,
    /// The times of the errors among the last lines.
    errors: Vec<Option<Timestamp>>,
    /// The time of the first of those lines, unless the log starts there.
    cut_at: Option<Timestamp>,
    last_line_at: Option<Timestamp>,
}

impl CompanionState {
    pub(super) fn start(wake: Wake, runtime: &Handle) -> Self {
        let mut state = Self::default();
        let changed = Arc::clone(&state.changed);
        let pass_on = async move {
            loop {
                changed.notified().await;
                wake();
                tokio::time::sleep(MIN_WAKE_INTERVAL).await;
            }
        };
        state.waker.spawn_on(pass_on, runtime);
        state
    }

    /// Returns the function that new lines call. It wakes the session at a bounded rate.
    fn limited_wake(&self) -> Wake {
        let changed = Arc::clone(&self.changed);
        Arc::new(move || changed.notify_one())
    }

    /// Returns the errors of the last minute in a few words, if there are any.
    fn error_summary(&self, now: Timestamp) -> Option<String> {
        let is_recent = |time: &Timestamp| now.since(*time) <= RECENT;
        let recent = self.errors.iter().flatten().filter(|time| is_recent(time)).count() as u64;
        let undated = self.errors.iter().filter(|time| time.is_none()).count() as u64;
        if recent > 0 {
            let is_minimum = self.cut_at.as_ref().is_some_and(is_recent);
            let bound = if is_minimum { "\u{2265}" } else { "" };
            return Some(format!("\u{2717} {bound}{} in 1 min", plural(recent, "error")));
        }
        (undated > 0).then(|| format!("{} near the end", plural(undated, "error")))
    }
}

impl LogView {
    /// Makes the session poll the pane whenever its logs change.
    pub(super) fn watch_logs(&mut self) {
        let wake = match &mut self.companion {
            Some(state) => {
                state.counted = None;
                state.limited_wake()
            }
            None => Arc::clone(&self.wake),
        };
        self.wake_guard = self.logs.published().on_change(wake);
    }

    /// Counts the errors among the last lines, if there are new ones. It also runs while the pane is folded.
    pub(super) fn count_errors(&mut self) {
        let Some(state) = &mut self.companion else { return };
        let lines = self.logs.snapshot().lines;
        if state.counted == Some(lines) {
            return;
        }
        let Ok(screen) = self.logs.rows(Anchor::End, FOLDED_LINES, 0) else {
            return;
        };
        let entries = screen.rows.iter().filter(|row| !row.continues);
        let errors = entries.filter(|row| row.level >= Some(Severity::Error));
        state.errors = errors.map(|row| row.time).collect();
        state.cut_at = screen.rows.iter().find_map(|row| row.time).filter(|_| !screen.at_start);
        state.last_line_at = screen.rows.iter().rev().find_map(|row| row.time);
        state.counted = Some(lines);
    }

    /// Returns the summary for the frame, while the pane follows its logs and they are all there.
    pub(super) fn companion_status(&self) -> Option<String> {
        let (state, service) = self.companion.as_ref().zip(self.service.as_ref())?;
        if self.locations.is_empty() {
            return Some(if service.problems.is_empty() { "" } else { "no log" }.to_owned());
        }
        let is_interrupted = self.follow_summary().is_some_and(|text| text != "following");
        let is_plain = self.nav.is_following && !is_interrupted && self.filter_text().is_empty();
        let at = now().at;
        let is_today = |time: &Timestamp| at.since(*time) < MAX_UNDATED_AGE;
        let last_line = || Some(format!("last line {}", clock(state.last_line_at.filter(is_today)?)));
        state.error_summary(at).or_else(last_line).filter(|_| is_plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_leave_the_summary_after_a_minute() {
        let at = |second| Timestamp(0).after(Duration::from_secs(second));
        let state = CompanionState {
            errors: vec![Some(at(10)), Some(at(50))],
            cut_at: Some(at(5)),
            ..CompanionState::default()
        };
        let summaries = [60, 100, 200].map(|second| state.error_summary(at(second)));
        assert_eq!(
            summaries.each_ref().map(Option::as_deref),
            [Some("✗ ≥2 errors in 1 min"), Some("✗ 1 error in 1 min"), None]
        );
    }
}
