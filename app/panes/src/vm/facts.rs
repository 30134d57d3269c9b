//! A machine in lines: its state, its numbers, its parts, what was asked of it. For the side panel and the views.

use std::{sync::Arc, time::Duration};

use qd_core::{Bytes, HumanDuration, Now, Timestamp};
use qd_ui::Role;
use qd_vm_host::{Call, Life, Part, Seen, View, model::config::TokenBucket, shelf::Kept};

/// A line of pieces with their looks.
pub(super) type Line = Vec<(String, Role)>;

/// Text without control characters: ids and paths come from files and clients.
pub(super) fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

fn dim(text: impl Into<String>) -> (String, Role) {
    (text.into(), Role::TextDim)
}

fn plain(text: impl Into<String>) -> (String, Role) {
    (text.into(), Role::Text)
}

/// A time of running, in whole seconds.
pub(super) fn uptime(d: Duration) -> String {
    let s = d.as_secs();
    match (s / 3600, s / 60 % 60, s % 60) {
        (0, 0, s) => format!("{s}s"),
        (0, m, s) => format!("{m}m{s:02}s"),
        (h, m, _) if h < 48 => format!("{h}h{m:02}m"),
        (h, ..) => format!("{}d{}h", h / 24, h % 24),
    }
}

/// The role of a state.
pub(super) fn role_of(life: &Life) -> Role {
    match life.word() {
        "running" => Role::TextOk,
        "paused" => Role::TextWarn,
        "crashed" | "refused" => Role::TextError,
        _ => Role::TextDim,
    }
}

/// A file, or that it has no name.
pub(super) fn file(path: &str) -> String {
    if path.starts_with("/proc/") && path.contains("/fd/") {
        return "(temporary)".to_owned();
    }
    clean(path)
}

/// The shortest interval that rates are computed over.
const MIN_INTERVAL: Duration = Duration::from_millis(500);

/// Two samples of one run of a machine, from which rates are computed.
#[derive(Debug, Default)]
pub(super) struct Rates {
    older: Arc<View>,
    newer: Arc<View>,
}

impl Rates {
    /// Takes a new sample.
    pub(super) fn take(&mut self, view: &Arc<View>) {
        let last = &self.newer;
        if (&last.id, last.lives) != (&view.id, view.lives) || view.uptime < last.uptime {
            (self.older, self.newer) = (Arc::clone(view), Arc::clone(view));
        } else if view.uptime >= last.uptime.map(|t| t + MIN_INTERVAL) {
            self.older = std::mem::replace(&mut self.newer, Arc::clone(view));
        }
    }

    /// How fast a counter grows; 0 until two samples have it.
    fn per_second(&self, counter: impl Fn(&View) -> Option<u64>) -> u64 {
        let rate = || {
            let interval = self.newer.uptime?.checked_sub(self.older.uptime?)?;
            let growth = counter(&self.newer)?.checked_sub(counter(&self.older)?)?;
            u64::try_from((u128::from(growth) * 1000).checked_div(interval.as_millis())?).ok()
        };
        rate().unwrap_or(0)
    }
}

type Counter = fn(&View) -> u64;

const EXITS: [(&str, Counter); 6] = [
    ("port reads", |v| v.exits.io_in),
    ("port writes", |v| v.exits.io_out),
    ("mmio reads", |v| v.exits.mmio_read),
    ("mmio writes", |v| v.exits.mmio_write),
    ("signals", |v| v.exits.interrupted),
    ("others", |v| v.exits.other),
];

/// The counters of a drive and of a network interface, as labels and Firecracker's metric names.
const DEVICE_METRICS: [(&str, &str); 11] = [
    ("reads", "read_count"),
    ("read bytes", "read_bytes"),
    ("writes", "write_count"),
    ("write bytes", "write_bytes"),
    ("throttled", "rate_limiter_throttled_events"),
    ("rx packets", "rx_packets_count"),
    ("rx bytes", "rx_bytes_count"),
    ("rx throttled", "rx_rate_limiter_throttled"),
    ("tx packets", "tx_packets_count"),
    ("tx bytes", "tx_bytes_count"),
    ("tx throttled", "tx_rate_limiter_throttled"),
];

/// A counter's total and rate, unless it is 0. A label that ends in `bytes` gets units.
fn counter_row(label: &str, v: &View, rates: &Rates, counter: impl Fn(&View) -> Option<u64>) -> Option<Line> {
    let show = |n: u64| {
        if label.ends_with("bytes") {
            Bytes(n).to_string()
        } else {
            n.to_string()
        }
    };
    let total = show(counter(v).filter(|n| *n > 0)?);
    let rate = show(rates.per_second(counter));
    Some(vec![
        dim(format!("  {label:<12}")),
        plain(format!("{total:>10}{rate:>10}/s")),
    ])
}

/// The whole machine in lines.
pub(super) fn lines(seen: &Seen, rates: &Rates) -> Vec<Line> {
    let v = &seen.view;
    let life = seen.instance.life();
    let mut state = vec![(life.word().to_owned(), role_of(&life))];
    let word = if life.is_alive() { "for" } else { "after" };
    state.extend(v.uptime.map(|up| plain(format!(" {word} {}", uptime(up)))));
    let mut out = vec![state];
    out.extend(life.reason().map(|why| vec![(clean(&why), role_of(&life))]));
    let mut row = |name: &str, value: String| out.push(vec![dim(format!("{name:<8}")), plain(value)]);
    if let Some(boot) = v.boot {
        row("boot", format!("{} to the first byte", HumanDuration(boot)));
    }
    row("vcpus", v.vcpus.to_string());
    let percent = |i: usize| rates.per_second(|v| u64::try_from(v.vcpu_times.get(i)?.as_millis()).ok()) / 10;
    let loads: Vec<String> = (0..v.vcpu_times.len())
        .map(|i| format!("{}%", percent(i).min(100)))
        .collect();
    for some in loads.chunks(4) {
        row("load", some.join(" "));
    }
    row("memory", format!("{} MiB", v.mem_mib));
    if v.resident > 0 {
        row("rss", Bytes(v.resident).to_string());
    }
    if v.dirtied.is_some() {
        row("dirty", format!("{}/s", Bytes(rates.per_second(|v| v.dirtied))));
    }
    if let Some((actual, target)) = v.balloon_mib {
        row("balloon", format!("{actual} MiB, target {target} MiB"));
    }
    if !v.kernel.is_empty() {
        row("kernel", file(&v.kernel));
    }
    if v.lives > 1 {
        row("starts", v.lives.to_string());
    }
    if v.unheard > 0 {
        row("dropped", format!("{} bytes of input", v.unheard));
    }
    if life.is_alive() {
        out.push(vec![dim("exits")]);
        out.extend(
            EXITS
                .iter()
                .filter_map(|(label, count)| counter_row(label, v, rates, |v| Some(count(v)))),
        );
    }
    for (kind, parts) in [("block", &v.drives), ("net", &v.nets)] {
        out.extend(parts.iter().flat_map(|part| device(kind, part, v, rates)));
    }
    if let Some(socket) = &seen.socket {
        out.push(vec![dim("api "), plain(clean(&socket.display().to_string()))]);
    }
    out.extend(v.calls.iter().rev().take(5).rev().map(call));
    out
}

/// A drive or a network interface with its limits and counters. `kind` is the prefix of its metrics group.
fn device(kind: &str, part: &Part, v: &View, rates: &Rates) -> Vec<Line> {
    let mut out = vec![vec![
        dim(kind),
        plain(format!(" {} ", clean(&part.id))),
        dim(file(&part.what)),
    ]];
    let rate = |b: TokenBucket| {
        b.size
            .saturating_mul(1000)
            .checked_div(b.refill_time)
            .filter(|_| b.size > 0)
    };
    for (label, limiter) in &part.limits {
        let bytes = limiter.bandwidth.and_then(rate).map(|n| Bytes(n).to_string());
        let ops = limiter.ops.and_then(rate).map(|n| format!("{n} ops"));
        let limits = bytes.into_iter().chain(ops);
        out.extend(limits.map(|limit| vec![dim(format!("  {label:<12}")), plain(format!("{limit:>20}/s"))]));
    }
    let group = format!("{kind}_{}", part.id);
    for (label, name) in DEVICE_METRICS {
        out.extend(counter_row(label, v, rates, |v| {
            v.metrics.get(&group)?.get(name)?.as_u64()
        }));
    }
    let counts = |v: &View| v.devices.iter().find(|d| d.id == part.id).cloned();
    out.extend(counter_row("interrupts", v, rates, |v| {
        Some(counts(v)?.transport.interrupts)
    }));
    if let Some(why) = counts(v).and_then(|d| d.broken) {
        out.push(vec![(format!("  broken: {}", clean(&why)), Role::TextError)]);
    }
    out
}

/// A snapshot in a row of the tree.
pub(super) fn kept(k: &Kept) -> Line {
    vec![
        plain(format!("{}{:<16} ", "  ".repeat(k.depth.min(12)), clean(&k.name))),
        dim(format!("{}  {}", moment(k.at), Bytes(k.bytes))),
    ]
}

/// The time of day.
fn moment(at: std::time::SystemTime) -> String {
    let at = at.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let at = Timestamp(i64::try_from(at.as_nanos()).unwrap_or(i64::MAX));
    at.time_of_day(&Now::local(at).zone).to_string()
}

/// A request in a line.
pub(super) fn call(c: &Call) -> Line {
    let role = if c.fault.is_some() {
        Role::TextError
    } else {
        Role::TextOk
    };
    let mut line = vec![
        dim(format!("  {} ", moment(c.at))),
        (format!("{} ", c.status), role),
        plain(format!("{} {}", clean(&c.method), clean(&c.path))),
    ];
    if let Some(why) = &c.fault {
        line.push((format!("  {}", clean(why)), Role::TextError));
    }
    line
}
