//! The resources of the whole machine: CPU, memory, pressure and the kernel's tables.

use qd_core::{Bytes, Timestamp, Value};
use qd_host_model::{Cpu, CpuTimes, Interval, Memory, Pressure, Pressures, TcpCounters, Usage};

use crate::{Format, column::byte_rate};

/// One further figure of a [`Resource`].
#[derive(Debug, Clone)]
pub struct Metric {
    /// The name in text.
    pub label: &'static str,
    /// The stable name in JSON.
    pub key: &'static str,
    /// The meaning of the value.
    pub format: Format,
    /// The value.
    pub value: Value,
}

impl Metric {
    /// Formats the value.
    #[must_use]
    pub fn text(&self) -> String {
        match (self.format, &self.value) {
            (Format::Number, Value::Float(load)) if self.key.starts_with("load") => format!("{load:.2}"),
            (format, value) => format.text(value, Timestamp::default()),
        }
    }
}

/// A resource of the whole machine.
#[derive(Debug, Clone, Default)]
pub struct Resource {
    /// The name, such as `memory` or `cpu3`.
    pub name: String,
    /// The share in use. For pressure, it is the share of time in which a task waited.
    pub percent: Option<f64>,
    /// The amount in use.
    pub used: Value,
    /// The capacity.
    pub total: Value,
    /// Further figures, most important first.
    pub metrics: Vec<Metric>,
}

impl Resource {
    fn new(name: impl Into<String>, percent: Option<f64>) -> Self {
        Self {
            name: name.into(),
            percent,
            ..Self::default()
        }
    }

    fn with_usage(name: &str, usage: Option<Usage>, convert: fn(u64) -> Value) -> Self {
        let limited = usage.filter(|usage| usage.limit > 0);
        Self {
            used: usage.map(|usage| convert(usage.used)).into(),
            total: usage.map(|usage| convert(usage.limit)).into(),
            ..Self::new(
                name,
                limited.map(|usage| 100.0 * usage.used as f64 / usage.limit as f64),
            )
        }
    }

    fn with(mut self, label: &'static str, key: &'static str, format: Format, value: impl Into<Value>) -> Self {
        self.metrics.push(Metric {
            label,
            key,
            format,
            value: value.into(),
        });
        self
    }

    /// Formats the amount in use and the further figures in one line.
    #[must_use]
    pub fn details(&self) -> String {
        let text = |metric: &Metric| format!("{} {}", metric.label, metric.text());
        let used = Format::Number.text(&self.used, Timestamp::default());
        let amount = match &self.total {
            Value::Null => None,
            Value::Bytes(Bytes(0)) => return "none".to_owned(),
            // systemd raises the limit on open files to the largest possible value.
            Value::Uint(total) if *total >= 1 << 62 => Some(format!("{used}, no limit")),
            total => Some(format!("{used} of {total}")),
        };
        Vec::from_iter(amount.into_iter().chain(self.metrics.iter().map(text))).join("  ")
    }
}

/// Returns the machine's resources, and then each CPU. The names and metrics are the same for every sample.
#[must_use]
pub fn resources(interval: &Interval<'_>) -> Vec<Resource> {
    let (sample, tables) = (interval.current, interval.current.tables);
    let mut all = vec![
        cpu(interval, "cpu".to_owned(), &|cpu| Some(&cpu.total)),
        load(interval),
        memory(interval),
        swap(interval),
        pressure(interval, "cpu_pressure", |pressure| pressure.cpu),
        pressure(interval, "memory_pressure", |pressure| pressure.memory),
        pressure(interval, "io_pressure", |pressure| pressure.io),
        Resource::with_usage("files", tables.files, Value::from),
        Resource::with_usage("threads", tables.threads, Value::from),
        Resource::with_usage("conntrack", tables.conntrack, Value::from),
        tcp(interval),
    ];
    let cpus = Some(sample.machine.cpus).filter(|cpus| *cpus > 0);
    let busy = all[0]
        .percent
        .zip(cpus)
        .map(|(percent, cpus)| percent * f64::from(cpus) / 100.0);
    (all[0].used, all[0].total) = (busy.into(), cpus.into());
    let cores = 0..sample.cpu.as_ref().map_or(0, |cpu| cpu.cores.len());
    // The indexes shift when a CPU goes offline, so rates need the same number in both samples.
    let core = |index| move |cpu: &Cpu| (cpu.cores.len() == cores.end).then_some(index);
    all.extend(
        cores
            .clone()
            .map(|index| cpu(interval, format!("cpu{index}"), &|cpu| cpu.cores.get(core(index)(cpu)?))),
    );
    all
}

fn cpu(interval: &Interval<'_>, name: String, times: &dyn Fn(&Cpu) -> Option<&CpuTimes>) -> Resource {
    let rate = |mode: fn(&CpuTimes) -> u64| interval.rate(|sample| times(sample.cpu.as_ref()?).map(mode));
    let total = rate(CpuTimes::total).filter(|total| *total > 0.0);
    let share = |mode: fn(&CpuTimes) -> u64| Some((100.0 * rate(mode)? / total?).min(100.0));
    let user = share(|times| times.user.saturating_add(times.nice));
    let interrupts = share(|times| times.irq.saturating_add(times.softirq));
    Resource::new(name, share(CpuTimes::busy))
        .with("user", "user_percent", Format::Percent, user)
        .with("sys", "system_percent", Format::Percent, share(|times| times.system))
        .with("iowait", "iowait_percent", Format::Percent, share(|times| times.iowait))
        .with("steal", "steal_percent", Format::Percent, share(|times| times.steal))
        .with("irq", "irq_percent", Format::Percent, interrupts)
}

fn load(interval: &Interval<'_>) -> Resource {
    let cpu = interval.current.cpu.as_ref();
    let average = |index: usize| cpu.map(|cpu| cpu.load[index]);
    let rate = |counter: fn(&Cpu) -> u64| interval.rate(|sample| sample.cpu.as_ref().map(counter));
    let switches = rate(|cpu| cpu.context_switches);
    Resource::new("load", None)
        .with("1m", "load1", Format::Number, average(0))
        .with("5m", "load5", Format::Number, average(1))
        .with("15m", "load15", Format::Number, average(2))
        .with("running", "running", Format::Number, cpu.map(|cpu| cpu.running))
        .with("blocked", "blocked", Format::Number, cpu.map(|cpu| cpu.blocked))
        .with("forks/s", "forks_per_second", Format::Number, rate(|cpu| cpu.forks))
        .with("switches/s", "context_switches_per_second", Format::Number, switches)
}

fn memory(interval: &Interval<'_>) -> Resource {
    let memory = interval.current.memory;
    let usage = memory.map(|memory| Usage {
        used: memory.total.saturating_sub(memory.available),
        limit: memory.total,
    });
    let size = |field: fn(Memory) -> u64| memory.map(field).map(Bytes);
    let faults = interval.rate(|sample| sample.memory?.major_faults);
    let kills = memory.and_then(|memory| memory.oom_kills);
    Resource::with_usage("memory", usage, |n| Bytes(n).into())
        .with("available", "available_bytes", Format::Bytes, size(|m| m.available))
        .with("cache", "cached_bytes", Format::Bytes, size(|m| m.cached))
        .with("free", "free_bytes", Format::Bytes, size(|m| m.free))
        .with("shared", "shared_bytes", Format::Bytes, size(|m| m.shared))
        .with("dirty", "dirty_bytes", Format::Bytes, size(|m| m.dirty))
        .with("slab", "slab_bytes", Format::Bytes, size(|m| m.slab))
        .with("major faults/s", "major_faults_per_second", Format::Number, faults)
        .with("OOM kills", "oom_kills", Format::Number, kills)
}

fn swap(interval: &Interval<'_>) -> Resource {
    let usage = interval.current.memory.map(|memory| Usage {
        used: memory.swap_total.saturating_sub(memory.swap_free),
        limit: memory.swap_total,
    });
    let rate = |counter: fn(Memory) -> Option<u64>| byte_rate(interval.rate(|sample| counter(sample.memory?)));
    Resource::with_usage("swap", usage, |n| Bytes(n).into())
        .with("in/s", "in_bytes_per_second", Format::Bytes, rate(|m| m.swapped_in))
        .with("out/s", "out_bytes_per_second", Format::Bytes, rate(|m| m.swapped_out))
}

fn pressure(interval: &Interval<'_>, name: &str, resource: fn(&Pressures) -> Option<Pressure>) -> Resource {
    let pressure = resource(&interval.current.pressure);
    let (some, full) = (pressure.map(|p| p.some), pressure.and_then(|p| p.full));
    Resource::new(name, interval.pressure(resource))
        .with("some 10s", "some_avg10_percent", Format::Percent, some.map(|l| l.avg10))
        .with("1m", "some_avg60_percent", Format::Percent, some.map(|l| l.avg60))
        .with("full 10s", "full_avg10_percent", Format::Percent, full.map(|l| l.avg10))
        .with("1m", "full_avg60_percent", Format::Percent, full.map(|l| l.avg60))
}

fn tcp(interval: &Interval<'_>) -> Resource {
    let rate = |counter: fn(TcpCounters) -> u64| interval.rate(|sample| sample.tcp.map(counter));
    let established = interval.current.tcp.map(|tcp| tcp.established);
    let (retransmits, resets) = (rate(|tcp| tcp.retransmitted), rate(|tcp| tcp.resets_sent));
    let overflows = interval.rate(|sample| sample.tcp?.listen_overflows);
    Resource::new("tcp", None)
        .with("established", "established", Format::Number, established)
        .with(
            "accepted/s",
            "accepted_per_second",
            Format::Number,
            rate(|t| t.accepted),
        )
        .with("opened/s", "opened_per_second", Format::Number, rate(|t| t.opened))
        .with("retransmits/s", "retransmits_per_second", Format::Number, retransmits)
        .with("resets/s", "resets_per_second", Format::Number, resets)
        .with("overflows/s", "listen_overflows_per_second", Format::Number, overflows)
}
