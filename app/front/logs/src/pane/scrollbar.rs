//! The scrollbar, with ticks for errors, search matches and marks.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::{Severity, Wake};
use qd_kit::Canvas;
use qd_logs_view::{Anchor, Histogram, Job, Screen, Target, View};
use qd_tty::Rect;
use qd_ui::Role;

use super::{Context, LogView};

/// The shortest time between two updates of the ticks while logs grow.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// A search with more matches gets no ticks, since they would fill the scrollbar.
const MAX_MATCH_TICKS: u64 = 256;
const MAX_MARK_TICKS: usize = 128;
/// Up to this many lines, errors are counted exactly instead of from block summaries.
const MAX_EXACT_LINES: u64 = 50_000;
const ERROR_BUCKETS: usize = 256;

/// The positions of the ticks, as fractions of the shown lines.
#[derive(Default)]
pub(super) struct Ticks {
    errors: Vec<f64>,
    marks: Vec<f64>,
    /// Filled by a thread, which stops when this is dropped.
    matches: Option<Arc<Mutex<Vec<f64>>>>,
    exact: Option<Job<Option<Histogram>>>,
    /// The row count and the time of the last update.
    updated: Option<(u64, Instant)>,
}

impl Ticks {
    pub(super) fn invalidate(&mut self) {
        (self.updated, self.matches, self.exact) = (None, None, None);
    }
}

fn locate_matches(view: &View, wake: &Wake, ticks: &Weak<Mutex<Vec<f64>>>) {
    let mut from = Anchor::Start;
    for _ in 0..MAX_MATCH_TICKS {
        let Ok(Some(pos)) = view.find(Target::Hit, from, true).and_then(Job::wait) else {
            break;
        };
        let Some(ticks) = ticks.upgrade() else { return };
        if let Ok(Some(row)) = view.row_of(pos) {
            ticks.lock().push(row as f64 / view.snapshot().rows.max(1) as f64);
        }
        from = Anchor::At(pos);
    }
    wake();
}

fn error_ticks(h: &Histogram) -> Vec<f64> {
    let counts = (0..h.buckets.len()).map(|b| (h.total(b), h.at_least(b, Severity::Error)));
    error_clusters(&Vec::from_iter(counts))
}

/// Returns the positions of buckets with errors, given the lines and errors of each. If errors are widespread, only
/// buckets with twice the average rate count.
fn error_clusters(counts: &[(u64, u64)]) -> Vec<f64> {
    let total = counts.iter().map(|c| c.0).sum::<u64>().max(1) as f64;
    let errors = counts.iter().map(|c| c.1).sum::<u64>() as f64;
    let with = counts.iter().filter(|c| c.1 > 0).count();
    let everywhere = with * 4 > counts.len();
    // The scrollbar counts lines, not time.
    let mut before = 0;
    let mut out = Vec::new();
    for (lines, bad) in counts {
        let usual = *lines as f64 * errors / total;
        if *bad > 0 && (!everywhere || *bad as f64 >= 2.0 * usual) {
            out.push(before as f64 / total);
        }
        before += lines;
    }
    out
}

impl LogView {
    pub(super) fn draw_scrollbar(&mut self, canvas: &mut Canvas<'_>, area: Rect, screen: &Screen, cx: &mut Context) {
        let (theme, marks) = (canvas.theme, canvas.theme.marks());
        let mut put = |row: u16, glyph, role| {
            canvas
                .frame
                .put_str(area.x, area.y + row.min(area.h - 1), 1, glyph, theme.style(role))
        };
        for row in 0..area.h {
            put(row, marks.vertical, Role::Scrollbar);
        }
        let (total, height) = (self.snapshot().rows.max(1) as f64, f64::from(area.h));
        let top = screen
            .rows
            .first()
            .and_then(|row| self.logs.row_of(row.pos).ok().flatten());
        let Some(fraction) = top.map(|row| row as f64 / total).or(screen.at_end.then_some(1.0)) else {
            return;
        };
        let size = (height * screen.rows.len() as f64 / total).clamp(1.0, height);
        let start = (fraction * height).min(height - size).round() as u16;
        for row in start..start + size.round() as u16 {
            put(row, marks.thumb, Role::ScrollbarThumb);
        }
        self.refresh_ticks(cx);
        let matches = self.ticks.matches.as_ref();
        let matches = matches.map(|ticks| ticks.lock().clone()).unwrap_or_default();
        // Later ticks cover earlier ones.
        for (ticks, role) in [
            (&self.ticks.errors, Role::LogError),
            (&matches, Role::SearchMatch),
            (&self.ticks.marks, Role::TextInfo),
        ] {
            for fraction in ticks {
                put((fraction * height) as u16, marks.tick, role);
            }
        }
    }

    fn refresh_ticks(&mut self, cx: &mut Context) {
        let (snapshot, ticks, logs) = (self.logs.snapshot(), &mut self.ticks, &self.logs);
        if !snapshot.indexed || !snapshot.filtered {
            return;
        }
        if let Some(search) = &snapshot.search
            && ticks.matches.is_none()
            && (1..=MAX_MATCH_TICKS).contains(&search.hits)
            && search.evaluated >= snapshot.lines
        {
            let matches = Arc::default();
            let (logs, wake, weak) = (logs.clone(), Arc::clone(&self.wake), Arc::downgrade(&matches));
            let thread = std::thread::Builder::new().name("logs-hits".to_owned());
            let started = thread.spawn(move || locate_matches(&logs, &wake, &weak));
            ticks.matches = started.is_ok().then_some(matches);
        }
        if let Some(result) = ticks.exact.as_ref().and_then(Job::poll) {
            ticks.exact = None;
            ticks.errors = result.ok().flatten().as_ref().map(error_ticks).unwrap_or_default();
        }
        match ticks.updated {
            Some((rows, _)) if rows == snapshot.rows => return,
            Some((_, at)) if let Some(wait) = REFRESH_INTERVAL.checked_sub(at.elapsed()) => return cx.redraw_in(wait),
            _ => ticks.updated = Some((snapshot.rows, Instant::now())),
        }
        if snapshot.lines <= MAX_EXACT_LINES {
            ticks.exact = logs.histogram_exact(None, ERROR_BUCKETS).ok();
        } else {
            let histogram = logs.histogram(None, ERROR_BUCKETS).ok().flatten();
            ticks.errors = histogram.as_ref().map(error_ticks).unwrap_or_default();
        }
        let marks = self.marks.all.iter();
        let rows = marks.filter_map(|(key, _)| logs.row_of(logs.marked(key).ok()??).ok()?);
        let total = snapshot.rows.max(1) as f64;
        ticks.marks = rows.take(MAX_MARK_TICKS).map(|row| row as f64 / total).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::error_clusters;

    #[test]
    fn errors_are_marked_where_they_stand_out() {
        assert_eq!(error_clusters(&[(10, 0), (10, 1), (20, 0), (0, 0), (10, 0)]), [0.2]);
        // A uniform error rate gets no ticks.
        assert!(error_clusters(&[(10, 1); 8]).is_empty());
        assert_eq!(error_clusters(&[(10, 1), (10, 1), (10, 9), (10, 1)]), [0.5]);
        assert!(error_clusters(&[]).is_empty());
    }
}
