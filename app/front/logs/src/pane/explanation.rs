//! Counts, in the background, what each term matches while no line passes the filters.

use std::time::{Duration, Instant};

use qd_logs_view::{Job, TermCounts};

use super::{Context, LogView};

/// The shortest time between two counts while logs grow.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Explanation {
    /// The view's revision and its number of lines when the count started.
    revision: u64,
    lines: u64,
    started: Instant,
    job: Option<Job<TermCounts>>,
    text: String,
}

impl LogView {
    /// Returns a line for each term, each after a newline. It is empty until the count has finished.
    pub(super) fn explain_no_match(&mut self, cx: &mut Context) -> String {
        let (revision, lines, now) = (self.revision, self.snapshot().lines, qd_kit::now());
        let mut old = self.explanation.take().filter(|old| old.revision == revision);
        if let Some(old) = &mut old
            && let Some(result) = old.job.as_ref().and_then(Job::poll)
        {
            // The pane reports an unreadable source itself.
            let described = result.map(|counts| counts.describe(&now)).unwrap_or_default();
            old.text = String::from_iter(described.iter().flat_map(|line| ["\n", line]));
            old.job = None;
        }
        let explanation = match old {
            Some(old) if old.lines == lines => old,
            Some(old) if old.started.elapsed() < REFRESH_INTERVAL => {
                cx.redraw_in(REFRESH_INTERVAL.saturating_sub(old.started.elapsed()));
                old
            }
            old => Explanation {
                revision,
                lines,
                started: Instant::now(),
                job: self.logs.count_terms(&now).ok(),
                text: old.map(|old| old.text).unwrap_or_default(),
            },
        };
        self.explanation.insert(explanation).text.clone()
    }
}
