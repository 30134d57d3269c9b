//! The machine's CPU, memory, disk and network figures, in one to four rows.

use qd_core::Bytes;
use qd_host_model::HostState;
use qd_host_tables::Format;
use qd_kit::{Line, format, line};
use qd_os::text::escape_line;
use qd_ui::{Role, fit, width};

use super::rows::{meter, usage_role, wait_role};

const LABEL_WIDTH: usize = 8;
/// The width of the text after a gauge, which leaves room for the pressure at 80 columns.
const DETAIL_WIDTH: usize = 37;
const MAX_MOUNT_WIDTH: usize = 12;
/// From this width, a tile has its pressure beside its gauge.
const WIDE_TILE: u16 = 40;
const TILE_GAP: usize = 3;
/// From this width, the single row has gauges.
const MIN_GAUGE_ROW_WIDTH: u16 = 72;

/// A resource that can run out.
struct Gauge {
    name: &'static str,
    percent: Option<f64>,
    detail: String,
    pressure: Option<f64>,
}

pub(super) struct Vitals {
    gauges: [Gauge; 3],
    load: String,
    traffic: String,
    total_traffic: String,
    connections: String,
}

fn percent_text(percent: Option<f64>) -> String {
    Format::Percent.text(&percent.into(), qd_core::Timestamp::default())
}

fn rate_text(rate: Option<f32>) -> String {
    rate.map_or_else(|| "-".to_owned(), |rate| format!("{}/s", Bytes(rate as u64)))
}

fn label(text: &str) -> (String, Role) {
    (format!("{text:<LABEL_WIDTH$}"), Role::TextDim)
}

impl Gauge {
    fn role(&self) -> Option<Role> {
        self.percent.and_then(usage_role)
    }

    fn bar(&self) -> Line {
        let (filled, empty) = meter(self.percent);
        let percent = format!(" {:>4}  ", percent_text(self.percent));
        vec![
            label(self.name),
            (filled, self.role().unwrap_or(Role::TextInfo)),
            (empty, Role::TextDim),
            (percent, self.role().unwrap_or(Role::Text)),
        ]
    }

    /// Returns the name, a bar of half the usual length if it is wanted, and the share.
    fn short(&self, has_bar: bool) -> Line {
        let mut line = line(format!("{} ", self.name), Role::TextDim);
        if has_bar {
            let (filled, empty) = meter(self.percent);
            let (filled, empty) = (filled.chars().step_by(2), empty.chars().skip(1).step_by(2));
            line.push((filled.collect(), self.role().unwrap_or(Role::TextInfo)));
            line.push((empty.chain([' ']).collect(), Role::TextDim));
        }
        let percent = format!("{:<4}  ", percent_text(self.percent));
        line.push((percent, self.role().unwrap_or(Role::Text)));
        line
    }

    fn pressure(&self) -> (String, Role) {
        let role = self.pressure.and_then(wait_role).unwrap_or(Role::TextDim);
        (format!("pressure {}", percent_text(self.pressure)), role)
    }
}

impl Vitals {
    pub(super) fn new(state: &HostState) -> Self {
        let (sample, point) = (&state.sample, state.interval().trend_point());
        let load = sample.cpu.as_ref().map(|cpu| cpu.load.map(|load| format!("{load:.2}")));
        let cpu = Gauge {
            name: "cpu",
            percent: point.cpu.map(f64::from),
            detail: format!(
                "{} \u{b7} load {}",
                format::plural(sample.machine.cpus.into(), "CPU"),
                load.as_ref().map_or_else(|| "-".to_owned(), |load| load.join(" "))
            ),
            pressure: point.cpu_pressure.map(f64::from),
        };

        let mut memory = Gauge {
            name: "memory",
            percent: None,
            detail: String::new(),
            pressure: point.memory_pressure.map(f64::from),
        };
        if let Some(sizes) = sample.memory.filter(|sizes| sizes.total > 0) {
            let used = sizes.total.saturating_sub(sizes.available);
            memory.percent = Some(100.0 * used as f64 / sizes.total as f64);
            memory.detail = format!("{} of {}", Bytes(used), Bytes(sizes.total));
            if sizes.swap_total > 0 {
                let swap = Bytes(sizes.swap_total.saturating_sub(sizes.swap_free));
                memory.detail += &format!(" \u{b7} swap {swap}");
            }
        }

        let writable = sample.filesystems.iter().filter(|filesystem| !filesystem.is_read_only);
        let usages =
            writable.filter_map(|filesystem| Some((filesystem.usage?.used_percent()?, &filesystem.mount_point)));
        let fullest = usages.max_by(|a, b| a.0.total_cmp(&b.0));
        let mount = fullest.map_or_else(|| "-".to_owned(), |(_, mount)| escape_line(mount));
        let disk = Gauge {
            name: "disk",
            percent: fullest.map(|(percent, _)| percent.ceil()),
            detail: format!(
                "{} \u{b7} r {} w {}",
                fit(&mount, MAX_MOUNT_WIDTH, "\u{2026}"),
                rate_text(point.disk_read),
                rate_text(point.disk_write)
            ),
            pressure: point.io_pressure.map(f64::from),
        };

        let (received, sent) = (point.network_in, point.network_out);
        // The list of sockets also has those that are opening or closing, so the state is named.
        let established = sample.tcp.map(|tcp| format::grouped(tcp.established));
        Self {
            gauges: [cpu, memory, disk],
            load: load.map_or_else(|| "-".to_owned(), |[last_minute, ..]| last_minute),
            traffic: format!("in {} \u{b7} out {}", rate_text(received), rate_text(sent)),
            total_traffic: rate_text(received.zip(sent).map(|(received, sent)| received + sent)),
            connections: format!("{} established TCP", established.as_deref().unwrap_or("-")),
        }
    }

    /// Returns one row with as many figures as fit.
    pub(super) fn single_row(&self, columns: u16) -> Line {
        let figure =
            |name: &str, text: &str| vec![(format!("{name} "), Role::TextDim), (format!("{text} "), Role::Text)];
        let has_bars = columns >= MIN_GAUGE_ROW_WIDTH;
        let gauges = self.gauges.iter().map(|gauge| gauge.short(has_bars));
        let mut row = Line::new();
        for part in gauges.chain([figure("load", &self.load), figure(" net", &self.total_traffic)]) {
            let used: usize = row.iter().chain(&part).map(|(text, _)| width(text)).sum();
            if used > usize::from(columns) + 1 {
                break;
            }
            row.extend(part);
        }
        row
    }

    /// Returns one row for each resource.
    pub(super) fn rows(&self) -> Vec<Line> {
        let row = |gauge: &Gauge| {
            let detail = (format!("{:<DETAIL_WIDTH$} ", gauge.detail), Role::Text);
            [gauge.bar(), vec![detail, gauge.pressure()]].concat()
        };
        let network = format!("{} \u{b7} {}", self.traffic, self.connections);
        let network = vec![label("network"), (network, Role::Text)];
        self.gauges.iter().map(row).chain([network]).collect()
    }

    /// Returns the lines of four tiles of this width.
    pub(super) fn tiles(&self, columns: u16) -> Vec<Vec<Line>> {
        let is_wide = columns >= WIDE_TILE;
        let tile = |gauge: &Gauge| {
            if is_wide {
                return vec![
                    [gauge.bar(), vec![gauge.pressure()]].concat(),
                    line(&gauge.detail, Role::Text),
                ];
            }
            // A detail that would touch the next tile gives its first part to the row of the pressure.
            let is_long = width(&gauge.detail) + TILE_GAP > usize::from(columns);
            let (detail, mut pressure) = (gauge.detail.as_str(), vec![gauge.pressure()]);
            let parts = detail.split_once(" \u{b7} ").filter(|_| is_long);
            pressure.extend(parts.map(|(first, _)| (format!(" \u{b7} {first}"), Role::TextDim)));
            let detail = parts.map_or(detail, |(_, rest)| rest);
            vec![gauge.bar(), line(detail, Role::Text), pressure]
        };
        let mut network = vec![
            vec![label("network"), (self.total_traffic.clone(), Role::Text)],
            line(&self.traffic, Role::Text),
        ];
        if is_wide {
            network[0].push((format!("  {}", self.connections), Role::TextDim));
        } else {
            network.push(line(&self.connections, Role::TextDim));
        }
        self.gauges.iter().map(tile).chain([network]).collect()
    }
}
