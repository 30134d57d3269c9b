//! The machine's CPU, memory, disk and network with their history: one row of sparklines, or a chart for each.

use std::time::Duration;

use qd_core::{Bytes, HumanDuration, Timestamp};
use qd_host_model::{Filesystem, HostState, TrendPoint};
use qd_kit::{Line, line};
use qd_os::text::escape_line;
use qd_ui::{Role, fit, width};
use qd_watch_tables::Format;

use super::{
    charts::{MIN_DISK_SCALE, MIN_NETWORK_SCALE, per_second},
    overview::line_width,
    rows::{usage_role, wait_role},
};

const MAX_MOUNT_WIDTH: usize = 12;
const GAP: usize = 3;
const MIN_SPARKLINE_WIDTH: usize = 6;
const MAX_SPARKLINE_WIDTH: usize = 16;
const BLOCKS: [&str; 9] = [
    " ", "\u{2581}", "\u{2582}", "\u{2583}", "\u{2584}", "\u{2585}", "\u{2586}", "\u{2587}", "\u{2588}",
];
/// A smaller file system does not stand for the machine, unless it is the root.
const MIN_DISK_SIZE: u64 = 1 << 30;
const MEMORY_FILESYSTEMS: [&str; 4] = ["tmpfs", "devtmpfs", "ramfs", "hugetlbfs"];

/// One resource.
struct Vital {
    name: String,
    /// The current figure.
    value: (String, Role),
    detail: String,
    pressure: Option<f32>,
    /// One value per second, oldest first.
    history: Vec<Option<f64>>,
    /// For a rate in bytes per second, the least value of the full height. Otherwise the history is in percent.
    rate_scale: Option<f64>,
}

pub(super) struct Vitals {
    all: [Vital; 4],
    load: String,
    /// The time of the last value, in seconds.
    end: u64,
}

pub(super) fn percent_text(percent: Option<f64>) -> String {
    Format::Percent.text(&percent.into(), Timestamp::default())
}

fn percent_span(percent: Option<f64>) -> (String, Role) {
    (
        percent_text(percent),
        percent.and_then(usage_role).unwrap_or(Role::Text),
    )
}

fn rate_text(rate: Option<f32>) -> String {
    rate.map_or_else(|| "-".to_owned(), |rate| format!("{}/s", Bytes(rate as u64)))
}

/// Returns the mount point and use of the fullest of the machine's own disks.
fn fullest_disk<'a>(filesystems: impl Iterator<Item = &'a Filesystem>) -> Option<(&'a str, f64)> {
    let own = filesystems.filter(|it| !it.is_read_only && it.seen_from.is_none());
    let disks = own.filter_map(|it| {
        let is_disk = it.usage?.size >= MIN_DISK_SIZE && !MEMORY_FILESYSTEMS.contains(&it.kind.as_str());
        (is_disk || it.mount_point == "/").then_some((it.mount_point.as_str(), it.usage?.used_percent()?.ceil()))
    });
    disks.max_by(|a, b| a.1.total_cmp(&b.1).then(b.0.len().cmp(&a.0.len())))
}

/// Returns a row with `right` at its end if that fits, and `fill` between the two.
fn spread(mut left: Line, fill: &str, right: (String, Role), columns: usize) -> Line {
    if let Some(gap) = columns.checked_sub(line_width(&left) + width(&right.0) + 2) {
        left.extend([(format!(" {} ", fill.repeat(gap)), Role::PaneFrame), right]);
    }
    left
}

impl Vital {
    /// Returns the seconds in each column of a plot.
    fn step(&self, columns: usize) -> usize {
        (self.history.len() / columns.max(1)).max(1)
    }

    /// Returns each column's mean. Columns start at multiples of the step, so they keep their values as time passes.
    fn means(&self, columns: usize, end: u64) -> Vec<Option<f64>> {
        let step = self.step(columns);
        let (older, newest) = self
            .history
            .split_at(self.history.len().saturating_sub((end % step as u64) as usize + 1));
        let mean = |chunk: &[Option<f64>]| {
            let known = || chunk.iter().flatten().copied();
            known().reduce(|a, b| a + b).map(|sum| sum / known().count() as f64)
        };
        let means = [newest].into_iter().chain(older.rchunks(step)).map(mean);
        let mut values = Vec::from_iter(means.chain(std::iter::repeat(None)).take(columns));
        values.reverse();
        values
    }

    /// Returns the value of a plot's full height.
    fn top(&self, values: &[Option<f64>]) -> f64 {
        self.rate_scale
            .map_or(100.0, |least| values.iter().flatten().copied().fold(least, f64::max))
    }

    /// Draws bars. Zero is a thin line, and a time without a sample is a dot.
    fn plot(&self, values: &[Option<f64>], rows: usize) -> Vec<Line> {
        let top = self.top(values);
        let row = |level: usize| {
            let mut line = Line::new();
            for value in values {
                let (glyph, role) = value.map_or((if level == 0 { "\u{b7}" } else { " " }, Role::PaneFrame), |value| {
                    let eighths = ((value / top * (rows * 8) as f64).round() as usize).max(1);
                    // Only the tip of a bar warns, so that a busy machine's chart does not outshine its problem.
                    let role =
                        usage_role(value).filter(|_| self.rate_scale.is_none() && eighths.div_ceil(8) == level + 1);
                    (
                        BLOCKS[eighths.saturating_sub(level * 8).min(8)],
                        role.unwrap_or(Role::TextInfo),
                    )
                });
                match line.last_mut() {
                    Some((text, last)) if *last == role => text.push_str(glyph),
                    _ => line.push((glyph.to_owned(), role)),
                }
            }
            line
        };
        (0..rows).rev().map(row).collect()
    }

    fn label(&self) -> Line {
        line(format!("{} ", self.name), Role::TextDim)
    }

    fn tile(&self, columns: usize, rows: usize, end: u64) -> Vec<Line> {
        let values = self.means(columns, end);
        let waiting = self
            .pressure
            .and_then(|percent| Some((format!("pressure {percent:.0}%"), wait_role(percent.into())?)));
        let detail = waiting.unwrap_or_else(|| (self.detail.clone(), Role::TextDim));
        let title = spread([self.label(), vec![self.value.clone()]].concat(), " ", detail, columns);
        let span = HumanDuration(Duration::from_secs((self.step(columns) * columns) as u64));
        let top = self
            .rate_scale
            .map_or_else(|| "100%".to_owned(), |_| rate_text(Some(self.top(&values) as f32)));
        let axis = spread(
            line(format!("last {span}"), Role::TextDim),
            "\u{2500}",
            (format!("0\u{2013}{top}"), Role::TextDim),
            columns,
        );
        [vec![title], self.plot(&values, rows.saturating_sub(2)), vec![axis]].concat()
    }
}

impl Vitals {
    pub(super) fn new(state: &HostState, trend: &[TrendPoint]) -> Self {
        let (sample, point) = (&state.sample, state.interval().trend_point());
        let load = sample
            .cpu
            .as_ref()
            .map_or_else(|| "-".to_owned(), |cpu| format!("{:.2}", cpu.load[0]));
        let cpu = Vital {
            name: "cpu".to_owned(),
            value: percent_span(point.cpu.map(f64::from)),
            detail: format!("load {load}"),
            pressure: point.cpu_pressure,
            history: per_second(trend, |point| point.cpu),
            rate_scale: None,
        };
        let sizes = sample
            .memory
            .filter(|it| it.total > 0)
            .map(|it| (it.total.saturating_sub(it.available), it.total));
        let share = |used: Option<f64>| Some(100.0 * used? / sizes?.1 as f64);
        let memory = Vital {
            name: "mem".to_owned(),
            value: percent_span(share(sizes.map(|(used, _)| used as f64))),
            detail: sizes
                .map(|(used, total)| format!("{}/{}", Bytes(used), Bytes(total)))
                .unwrap_or_default(),
            pressure: point.memory_pressure,
            history: per_second(trend, |point| point.memory).into_iter().map(share).collect(),
            rate_scale: None,
        };
        let fullest = fullest_disk(sample.filesystems.iter().map(std::borrow::Borrow::borrow));
        let mount = fullest.map(|(mount, _)| format!(" {}", fit(&escape_line(mount), MAX_MOUNT_WIDTH, "\u{2026}")));
        let io = |point: &TrendPoint| Some(point.disk_read? + point.disk_write?);
        let disk = Vital {
            name: format!("disk{}", mount.unwrap_or_default()),
            value: percent_span(fullest.map(|(_, percent)| percent)),
            detail: format!("I/O {}", rate_text(io(&point))),
            pressure: point.io_pressure,
            history: per_second(trend, io),
            rate_scale: Some(MIN_DISK_SCALE),
        };
        let traffic = |point: &TrendPoint| Some(point.network_in? + point.network_out?);
        let network = Vital {
            name: "net".to_owned(),
            value: (rate_text(traffic(&point)), Role::Text),
            detail: point
                .network_out
                .map(|sent| format!("{} out", rate_text(Some(sent))))
                .unwrap_or_default(),
            pressure: None,
            history: per_second(trend, traffic),
            rate_scale: Some(MIN_NETWORK_SCALE),
        };
        Self {
            all: [cpu, memory, disk, network],
            load,
            end: sample.time.since(Timestamp(0)).as_secs(),
        }
    }

    /// Returns one row with as many figures as fit. Each has a fixed width, so that the row stays still.
    pub(super) fn single_row(&self, columns: usize) -> Line {
        let [cpu, memory, disk, network] = &self.all;
        let figure = |vital: &Vital, bars: usize, size: usize| {
            let plot = vital.plot(&vital.means(bars, self.end), 1).concat();
            let value = format!("{}{:<size$}", if bars > 0 { " " } else { "" }, vital.value.0);
            [vital.label(), plot, line(value, vital.value.1)].concat()
        };
        let row = |count: usize, bars: usize| {
            let load = [
                line("load ", Role::TextDim),
                line(format!("{:<5}", self.load), Role::Text),
            ]
            .concat();
            let parts = [
                figure(cpu, bars, 4),
                figure(memory, bars, 4),
                figure(disk, 0, 4),
                load,
                figure(network, bars, 9),
            ];
            parts[..count].join(&("  ".to_owned(), Role::Text))
        };
        let with_bars = [(5, 3), (4, 2), (3, 2)].into_iter().find_map(|(count, plots)| {
            let bars = (columns.checked_sub(line_width(&row(count, 0)))? / plots).saturating_sub(1);
            (bars >= MIN_SPARKLINE_WIDTH + count - 3).then(|| row(count, bars.min(MAX_SPARKLINE_WIDTH)))
        });
        let plain = || {
            (1..=3)
                .rev()
                .map(|count| row(count, 0))
                .find(|row| line_width(row) <= columns)
        };
        with_bars.or_else(plain).unwrap_or_default()
    }

    /// Returns the rows of four charts side by side.
    pub(super) fn charts(&self, columns: usize, rows: usize) -> Vec<Line> {
        let (size, mut lines) = (columns.saturating_sub(3 * GAP) / 4, vec![Line::new(); rows]);
        for (index, vital) in self.all.iter().enumerate() {
            for (line, part) in lines.iter_mut().zip(vital.tile(size, rows, self.end)) {
                line.push((
                    " ".repeat((index * (size + GAP)).saturating_sub(line_width(line))),
                    Role::Text,
                ));
                line.extend(part);
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use qd_host_model::{FilesystemUsage, ProcessId};

    use super::*;

    fn mount(path: &str, kind: &str, size: u64, quarters: u64) -> Filesystem {
        let used = size / 4 * quarters;
        let usage = FilesystemUsage {
            size,
            used,
            available: size - used,
            ..FilesystemUsage::default()
        };
        Filesystem {
            mount_point: path.to_owned(),
            kind: kind.to_owned(),
            usage: Some(usage),
            ..Filesystem::default()
        }
    }

    #[test]
    fn only_the_machines_own_disks_stand_for_it() {
        let all = [
            mount("/run/small", "tmpfs", 1 << 20, 4),
            mount("/dev/shm", "tmpfs", 1 << 34, 4),
            mount("/mnt/image", "ext4", 1 << 24, 4),
            Filesystem {
                seen_from: Some(ProcessId::default()),
                ..mount("/data", "xfs", 1 << 36, 4)
            },
            mount("/", "overlay", 1 << 28, 1),
            mount("/var", "ext4", 1 << 36, 3),
        ];
        let fullest = [4, 5, 6].map(|count| fullest_disk(all.iter().take(count)));
        assert_eq!(fullest, [None, Some(("/", 25.0)), Some(("/var", 75.0))]);
    }
}
