//! The graph of the active sessions by their kind of wait. A time without a sample is blank.

use std::time::Duration;

use qd_database::{history::Load, model::WaitKind};
use qd_kit::{Canvas, Line, format, indent, row_at};
use qd_tty::Rect;
use qd_ui::Role;

use crate::source::Source;

const KINDS: [(WaitKind, &str, Role); 4] = [
    (WaitKind::Lock, "lock", Role::TextError),
    (WaitKind::Cpu, "cpu", Role::TextOk),
    (WaitKind::Io, "i/o", Role::TextInfo),
    (WaitKind::Other, "other", Role::TextWarn),
];
/// The heading and one row for each kind.
pub(super) const MAX_HEIGHT: u16 = 5;

/// A cell with zero to eight eighths filled.
const BARS: [char; 9] = [
    ' ', '\u{2581}', '\u{2582}', '\u{2583}', '\u{2584}', '\u{2585}', '\u{2586}', '\u{2587}', '\u{2588}',
];
const EIGHTHS: usize = BARS.len() - 1;
const SECONDS_PER_BAR: u64 = 2;
/// The columns for a kind's name and latest value.
const LABEL_WIDTH: u16 = 12;
const SPARKLINE_BARS: usize = 14;
/// The least value for the full height, so that one passing statement does not look like a peak.
const MIN_SCALE: f64 = 2.0;

fn read(source: &Source, bars: usize) -> (Duration, Vec<Option<Load>>) {
    let period = Duration::from_secs(SECONDS_PER_BAR * bars as u64);
    (period, source.load(period, bars))
}

/// Returns a bar's height in eighths. Zero gets one, to tell it from a gap, and any more gets at least two.
fn bar_height(value: Option<f64>, scale: f64) -> usize {
    let steps = (EIGHTHS - 1) as f64;
    value.map_or(0, |value| 1 + (value / scale * steps).ceil() as usize)
}

/// Returns all active sessions of the last half minute as a short text, unless there is no sample.
pub(super) fn sparkline(source: &Source) -> Option<String> {
    let (_, loads) = read(source, SPARKLINE_BARS);
    let totals = Vec::from_iter(loads.iter().map(|load| load.map(|load| load.iter().sum::<f64>())));
    let scale = totals.iter().flatten().copied().reduce(f64::max)?.max(MIN_SCALE);
    let bars = totals.iter().map(|total| BARS[bar_height(*total, scale).min(EIGHTHS)]);
    Some(format!("active {}", String::from_iter(bars).trim_start()))
}

/// Returns the bars of one kind. Their baseline is dim.
fn strip(heights: &[usize], role: Role) -> Line {
    let runs = heights.chunk_by(|left, right| (*left > 1) == (*right > 1));
    let span = |run: &[usize]| {
        let cells = run.iter().map(|height| BARS[EIGHTHS.min(*height)]);
        (
            String::from_iter(cells),
            if run[0] > 1 { role } else { Role::PaneFrame },
        )
    };
    runs.map(span).collect()
}

/// Draws a heading and one row for each kind of wait that has occurred, at the bottom of an area. All rows have the same
/// scale. Returns the height used.
pub(super) fn draw(canvas: &mut Canvas<'_>, area: Rect, source: &Source) -> u16 {
    let bars = usize::from(area.w.saturating_sub(LABEL_WIDTH + 2));
    if area.h < MAX_HEIGHT || bars == 0 {
        return 0;
    }
    let (period, loads) = read(source, bars);
    let Some(peak) = loads.iter().flatten().flatten().copied().reduce(f64::max) else {
        return 0;
    };
    let has_occurred = |kind: WaitKind| loads.iter().flatten().any(|load| load[kind as usize] > 0.0);
    let kinds = Vec::from_iter(KINDS.into_iter().filter(|(kind, ..)| has_occurred(*kind)));
    let height = 1 + kinds.len() as u16;
    let area = Rect::new(area.x, area.y + area.h - height, area.w, height);
    let period = format::age(period.as_secs());
    let peak = peak.ceil();
    let heading = format!("active sessions by wait \u{b7} last {period} \u{b7} peak {peak}");
    canvas.section_heading(row_at(area, 0), &heading);
    for (position, (kind, name, role)) in kinds.into_iter().enumerate() {
        let values = Vec::from_iter(loads.iter().map(|load| load.map(|load| load[kind as usize])));
        let heights = Vec::from_iter(values.iter().map(|value| bar_height(*value, peak.max(MIN_SCALE))));
        let row = row_at(area, position + 1);
        let latest = values.last().copied().flatten();
        let latest = latest.map_or_else(|| "-".to_owned(), format::rate);
        canvas.text(indent(row, 1), &format!("{name:<5} {latest:>5}"), role);
        canvas.line(indent(row, LABEL_WIDTH + 1), &strip(&heights, role));
    }
    height
}
