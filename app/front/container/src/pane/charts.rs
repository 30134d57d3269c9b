//! The recent usage of containers, and its charts.

use std::collections::{HashMap, VecDeque};

use qd_container::ContainerRow;
use qd_core::Timestamp;
use qd_kit::{Canvas, Chart, Unit};
use qd_tty::Rect;
use qd_ui::Role;

const MAX_SECONDS: u64 = 300;
/// The seconds for which a sample stands. A longer pause is a gap in the chart.
const SAMPLE_SECONDS: u64 = 5;
/// The smallest size of one chart.
const MIN_WIDTH: u16 = 32;
pub(super) const MIN_HEIGHT: u16 = 5;
/// The title, unit, colour and least full scale of each chart.
const CHARTS: [(&str, Unit, Role, f64); 4] = [
    ("cpu", Unit::Percent, Role::TextInfo, 10.0),
    ("memory", Unit::Bytes, Role::TextOk, 1e6),
    ("net/s", Unit::Bytes, Role::TextInfo, 1e4),
    ("disk/s", Unit::Bytes, Role::TextOk, 1e5),
];

/// The Unix time in seconds, and a value for each of [`CHARTS`].
type Point = (u64, [Option<f32>; 4]);

/// The last five minutes of the containers that were near the selection.
#[derive(Default)]
pub(super) struct UsageHistory(HashMap<String, VecDeque<Point>>);

fn seconds(time: Timestamp) -> u64 {
    time.since(Timestamp(0)).as_secs()
}

impl UsageHistory {
    /// Stores the current usage of some rows, and drops old points.
    pub(super) fn record(&mut self, rows: &mut dyn Iterator<Item = &ContainerRow>, now: Timestamp) {
        let now = seconds(now);
        for row in rows {
            let usage = row.usage;
            let [memory, net, disk] = [usage.memory, usage.net_rate, usage.disk_rate].map(|n| n.map(|n| n as f32));
            let values = [usage.cpu.map(|cpu| cpu as f32), memory, net, disk];
            let points = self.0.entry(row.container.id.clone()).or_default();
            // This also removes the points after a clock that was set back.
            while points.pop_back_if(|(second, _)| *second >= now).is_some() {}
            points.push_back((now, values));
        }
        self.0.retain(|_, points| {
            while points.pop_front_if(|(second, _)| *second + MAX_SECONDS < now).is_some() {}
            !points.is_empty()
        });
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }

    /// Returns one value for each second since the first point.
    fn values(&self, id: &str, chart: usize, now: u64) -> Vec<Option<f64>> {
        let (mut all, mut points) = (Vec::new(), self.0.get(id).into_iter().flatten().peekable());
        while let Some((start, values)) = points.next() {
            let end = points.peek().map_or(now + 1, |(next, _)| *next);
            let value = |second| values[chart].filter(|_| second < start + SAMPLE_SECONDS).map(f64::from);
            all.extend((*start..end.min(start + MAX_SECONDS)).map(value));
        }
        all
    }

    /// Draws as many charts as fit. CPU and memory come first, and the others are left out while they have no values.
    pub(super) fn draw(&self, id: &str, canvas: &mut Canvas<'_>, area: Rect) {
        let (now, mut charts) = (qd_kit::now().at, Vec::new());
        for (index, (title, unit, role, scale)) in CHARTS.into_iter().enumerate() {
            let values = self.values(id, index, seconds(now));
            if index < 2 || values.iter().any(Option::is_some) {
                charts.push(Chart::from_values(title, unit, role, values, now).min_scale(scale));
            }
        }
        let columns = (area.w / MIN_WIDTH).clamp(1, 2);
        let rows = (area.h / MIN_HEIGHT).min((charts.len() as u16).div_ceil(columns));
        let Some(height) = area.h.checked_div(rows) else { return };
        let width = area.w / columns;
        for (index, chart) in (0..rows * columns).zip(&charts) {
            let (x, y) = (area.x + index % columns * width, area.y + index / columns * height);
            chart.draw(canvas, Rect::new(x + 1, y, width.saturating_sub(2), height));
        }
    }
}
