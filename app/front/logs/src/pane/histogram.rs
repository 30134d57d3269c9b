//! The histogram above the lines: their number over time, by level.

use std::time::{Duration, Instant};

use qd_core::{HumanDuration, Severity, Timestamp};
use qd_frame::{ColorDepth, Style};
use qd_kit::{Canvas, format::plural, indent, now, row_at};
use qd_logs_view::{Histogram, Job, Snapshot};
use qd_tty::Rect;
use qd_ui::{Glyphs, ResolvedTheme, Role};

use super::{Context, Fallible, LogView, bar_width::round_range};

/// The shortest time between two updates while logs grow.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time range that can be zoomed to, in nanoseconds.
const MIN_RANGE_NANOS: i64 = 1_000_000;
/// The eighths of a cell.
const BLOCKS: [&str; 9] = [
    " ", "\u{2581}", "\u{2582}", "\u{2583}", "\u{2584}", "\u{2585}", "\u{2586}", "\u{2587}", "\u{2588}",
];

/// The inputs of a histogram. It is rebuilt when they change.
#[derive(PartialEq, Eq)]
struct CacheKey {
    width: u16,
    lines: u64,
    rows: u64,
    is_indexed: bool,
    is_filtered: bool,
}

#[derive(Default)]
pub(super) struct HistogramState {
    is_focused: bool,
    /// The zoomed time range in nanoseconds.
    range: Option<(i64, i64)>,
    /// The selected bar. It starts at that of the selected line.
    selected: Option<usize>,
    /// The time whose bar is selected after a zoom.
    zoomed_at: Option<Timestamp>,
    counts: Option<Histogram>,
    updated: Option<(CacheKey, Instant)>,
    exact: Option<Job<Option<Histogram>>>,
}

impl HistogramState {
    pub(super) fn new() -> Self {
        Self {
            is_focused: true,
            ..Self::default()
        }
    }

    pub(super) fn invalidate(&mut self) {
        (self.counts, self.updated, self.exact) = (None, None, None);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HistogramAction {
    Move(isize),
    ZoomIn,
    ZoomOut,
    Go,
    SwitchFocus,
}

/// Returns the rows for the title, the bars and the axis in a body of this height.
pub(super) fn height(body_rows: u16) -> u16 {
    match body_rows {
        0..=6 => 0,
        7..=12 => 3,
        13..=28 => 5,
        _ => 6,
    }
}

/// Returns how many eighths of one cell of a bar each count fills. Row 0 is the lowest.
fn cell_eighths(counts: [u64; 3], max: u64, cells: u16, row: u16) -> [u64; 3] {
    let eighths = u64::from(cells) * 8;
    let from = u64::from(row) * 8;
    // Rounding up keeps the smallest count visible.
    counts.map(|n| {
        let tall =
            u64::try_from((u128::from(n) * u128::from(eighths)).div_ceil(u128::from(max.max(1)))).unwrap_or(eighths);
        tall.saturating_sub(from).min(8)
    })
}

/// Returns a range around `middle` that is four times shorter or longer, or `None` if it would cover `whole`.
fn zoomed(within: (i64, i64), whole: (i64, i64), middle: i64, inwards: bool) -> Option<(i64, i64)> {
    let length = within.1.saturating_sub(within.0).max(1);
    let length = if inwards {
        (length / 4).max(MIN_RANGE_NANOS)
    } else {
        length.saturating_mul(4)
    };
    if length >= whole.1.saturating_sub(whole.0) {
        return None;
    }
    let from = middle
        .saturating_sub(length / 2)
        .clamp(whole.0, whole.1.saturating_sub(length));
    Some((from, from.saturating_add(length)))
}

/// Returns the times of the earliest and the latest indexed entry, in nanoseconds.
fn whole_range(snapshot: &Snapshot) -> Option<(i64, i64)> {
    let spans = snapshot.sources.iter().filter_map(|source| source.span);
    let spans = spans.map(|(from, to)| (from.0, to.0));
    spans.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}

impl LogView {
    pub(super) fn is_histogram_focused(&self) -> bool {
        self.histogram.as_ref().is_some_and(|state| state.is_focused)
    }

    pub(super) fn focus_histogram(&mut self, is_focused: bool) {
        self.histogram
            .iter_mut()
            .for_each(|state| state.is_focused = is_focused);
    }

    pub(super) fn histogram_action(&mut self, action: HistogramAction) -> Fallible {
        let snapshot = self.snapshot();
        let Some(state) = &mut self.histogram else {
            return Ok(());
        };
        let selected = state.selected.unwrap_or(0);
        match (action, &state.counts) {
            (HistogramAction::SwitchFocus, _) => state.is_focused ^= true,
            (_, None) => {}
            (HistogramAction::Move(step), Some(counts)) => {
                let last = counts.buckets.len().saturating_sub(1);
                state.selected = Some(selected.saturating_add_signed(step).min(last));
            }
            (HistogramAction::Go, Some(counts)) => {
                let start = counts.start_of(selected);
                self.go_to_time(start)?;
                self.focus_histogram(true);
            }
            (HistogramAction::ZoomIn | HistogramAction::ZoomOut, Some(counts)) => {
                let Some(whole) = whole_range(&snapshot) else {
                    return Ok(());
                };
                let middle = counts.start_of(selected).0.saturating_add(counts.width as i64 / 2);
                let is_inwards = action == HistogramAction::ZoomIn;
                state.range = zoomed(state.range.unwrap_or(whole), whole, middle, is_inwards);
                (state.selected, state.zoomed_at) = (None, Some(Timestamp(middle.clamp(whole.0, whole.1))));
                state.invalidate();
            }
        }
        Ok(())
    }

    /// Updates the counts, at most once per [`REFRESH_INTERVAL`] unless the width or the zoom changed.
    pub(super) fn refresh_histogram(&mut self, width: u16, cx: &mut Context) -> Fallible {
        let (snapshot, cursor_time) = (self.snapshot(), self.cursor_time());
        let Some(state) = &mut self.histogram else {
            return Ok(());
        };
        if let Some(Ok(Some(exact))) = state.exact.as_ref().and_then(Job::poll) {
            (state.counts, state.exact) = (Some(exact), None);
        }
        let key = CacheKey {
            width,
            lines: snapshot.lines,
            rows: snapshot.rows,
            is_indexed: snapshot.indexed,
            is_filtered: snapshot.filtered,
        };
        match &state.updated {
            Some((old, _)) if *old == key => return Ok(()),
            Some((old, at)) if old.width == width && at.elapsed() < REFRESH_INTERVAL => {
                cx.redraw_in(REFRESH_INTERVAL.saturating_sub(at.elapsed()));
                return Ok(());
            }
            _ => {}
        }
        let range = state.range.or_else(|| whole_range(&snapshot));
        let range = range.map(|range| round_range(range, width, &now()));
        state.counts = self.logs.histogram(range, width.into())?;
        // Block summaries are only exact without zoom and filters. Otherwise a job counts the lines.
        let is_estimate =
            snapshot.indexed && snapshot.filtered && state.counts.as_ref().is_some_and(|counts| !counts.exact);
        state.exact = is_estimate
            .then(|| self.logs.histogram_exact(range, width.into()).ok())
            .flatten();
        state.updated = Some((key, Instant::now()));
        let selected = state
            .selected
            .or_else(|| bucket_of(state.counts.as_ref()?, state.zoomed_at.take().or(cursor_time)?));
        state.selected = Some(selected.unwrap_or(0).min(usize::from(width).saturating_sub(1)));
        Ok(())
    }

    fn cursor_time(&self) -> Option<Timestamp> {
        self.logs.time_of(self.nav.cursor?).ok()?
    }

    /// Draws it in at least three rows.
    pub(super) fn draw_histogram(&self, canvas: &mut Canvas<'_>, area: Rect) {
        let Some(state) = &self.histogram else { return };
        let Some(counts) = &state.counts else {
            let title = if self.snapshot().progress < 1.0 {
                "histogram: indexing"
            } else {
                "histogram: these lines have no timestamps"
            };
            return canvas.header(area, (&[], 0), title, state.is_focused.into());
        };
        let stacked = |bucket| {
            [
                counts.at_least(bucket, Severity::Error),
                counts.at_least(bucket, Severity::Warn),
                counts.total(bucket),
            ]
        };
        let selected = state.selected.unwrap_or(0);
        let [errors, warnings_and_errors, entries] = stacked(selected);
        let title = format!(
            "{} {}{}, {}, {} \u{b7} {} per bar",
            counts.start_of(selected).date_time(&now().zone),
            if counts.exact { "" } else { "about " },
            crate::field_text::entries(entries),
            plural(errors, "error"),
            plural(warnings_and_errors - errors, "warning"),
            HumanDuration(Duration::from_nanos(counts.width)),
        );
        canvas.header(area, (&[], 0), &title, state.is_focused.into());
        let totals = (0..counts.buckets.len()).map(|bucket| counts.total(bucket));
        let (max, cells) = (totals.max().unwrap_or(0), area.h - 2);
        for x in 0..area.w {
            let bucket = stacked(x.into());
            for row in 0..cells {
                let (glyph, style) = bar(cell_eighths(bucket, max, cells, row), canvas.theme);
                canvas
                    .frame
                    .put_str(area.x + x, area.bottom() - 2 - row, 1, glyph, style);
            }
        }
        if state.is_focused {
            let column = Rect::new(area.x + (selected as u16).min(area.w - 1), area.y + 1, 1, cells);
            canvas.theme.highlight(canvas.frame, column);
        }
        let last_row = row_at(area, usize::from(area.h - 1));
        draw_axis(canvas, last_row, counts, self.cursor_time());
    }
}

fn bucket_of(h: &Histogram, at: Timestamp) -> Option<usize> {
    let b = at.0.checked_sub(h.from.0).filter(|d| *d >= 0)? as u64 / h.width.max(1);
    usize::try_from(b).ok().filter(|b| *b < h.buckets.len())
}

/// Returns the glyph and style of a cell. Errors are stacked lowest, and win if three levels share a cell.
pub(super) fn bar([errors, warnings, filled]: [u64; 3], theme: &ResolvedTheme) -> (&'static str, Style) {
    let block = |eighths: u64| BLOCKS[eighths.min(8) as usize];
    if theme.glyphs() == Glyphs::Ascii {
        let (glyph, role) = match (errors, warnings, filled) {
            (.., 0) => (" ", Role::Text),
            (1.., ..) => ("E", Role::LogError),
            (_, 1.., _) => ("W", Role::LogWarn),
            (.., 1..=3) => (".", Role::LogInfo),
            (.., 4..=7) => (":", Role::LogInfo),
            _ => ("#", Role::LogInfo),
        };
        return (glyph, theme.style(role));
    }
    let (under, role, over) = match (errors, warnings) {
        (1.., _) if warnings > errors => (errors, Role::LogError, Role::LogWarn),
        (1.., _) => (errors, Role::LogError, Role::LogInfo),
        (0, 1..) => (warnings, Role::LogWarn, Role::LogInfo),
        (0, 0) => (filled, Role::LogInfo, Role::LogInfo),
    };
    let mut style = theme.style(role);
    if under < filled && filled == 8 && theme.depth() != ColorDepth::Mono {
        style.bg = theme.style(over).fg;
        return (block(under), style);
    }
    let tall = if under * 2 >= filled { role } else { over };
    (block(filled), theme.style(tall))
}

/// Draws the time labels, and a caret at the selected line's time.
fn draw_axis(canvas: &mut Canvas<'_>, area: Rect, counts: &Histogram, cursor_time: Option<Timestamp>) {
    let (zone, buckets) = (now().zone, counts.buckets.len());
    let spans_days = Duration::from_nanos(counts.width.saturating_mul(buckets as u64)) > Duration::from_secs(86_400);
    let label = |bucket| match counts.start_of(bucket) {
        start if spans_days => format!("{:.16}", start.date_time(&zone)),
        start if counts.width < 1_000_000_000 => format!("{:.12}", start.time_of_day(&zone)),
        start => format!("{:.8}", start.time_of_day(&zone)),
    };
    let labels = (usize::from(area.w) / (label(0).len() + 3)).clamp(1, 6);
    for bucket in (0..labels).map(|index| index * buckets / labels) {
        let text = format!("{}{}", canvas.theme.marks().vertical, label(bucket));
        canvas.text(indent(area, bucket as u16), &text, Role::TextDim);
    }
    if let Some(bucket) = cursor_time.and_then(|time| bucket_of(counts, time)) {
        canvas.text(indent(area, bucket as u16), "^", Role::TextInfo);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_counts_are_visible_and_the_largest_fills_its_bar() {
        // One error in 1,000 lines, in a bar of three cells whose maximum is 10,000.
        assert_eq!(cell_eighths([1, 1, 1000], 10_000, 3, 0), [1, 1, 3]);
        assert_eq!(cell_eighths([1, 1, 1000], 10_000, 3, 1), [0, 0, 0]);
        assert_eq!(cell_eighths([0, 0, 10_000], 10_000, 3, 2), [0, 0, 8]);
        assert_eq!(cell_eighths([0; 3], 0, 3, 0), [0; 3]);
        assert_eq!(cell_eighths([u64::MAX; 3], u64::MAX, 3, 2), [8; 3]);
    }

    #[test]
    fn zooming_stays_inside_and_ends_with_everything() {
        let whole = (0, 1_000_000_000_000);
        let half = zoomed(whole, whole, 900_000_000_000, true);
        assert_eq!(half, Some((750_000_000_000, 1_000_000_000_000)));
        assert_eq!(half.and_then(|w| zoomed(w, whole, 800_000_000_000, false)), None);
        assert_eq!(zoomed((0, 4), whole, 2, true), Some((0, MIN_RANGE_NANOS)));
        assert_eq!(zoomed((0, 0), (0, 0), 0, true), None);
    }
}
