//! The files of one cgroup in one hierarchy.

use std::time::Duration;

use qd_host_model::{Cgroup, Throttling, details::CgroupDetails};
use qd_inspect::{
    Dir,
    cgroup::{cpu_limit, throttled_time},
    fields::{assigned, values},
};

use crate::{devices::Devices, system::pressures};

/// Cgroup v1 writes "no limit" as a number near 2^63.
const V1_UNLIMITED: u64 = 1 << 62;

/// The controllers of a hierarchy.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Controllers {
    pub(super) is_v2: bool,
    pub(super) cpuacct: bool,
    cpu: bool,
    memory: bool,
    blkio: bool,
    pids: bool,
    is_systemd: bool,
}

impl Controllers {
    pub(super) fn v2() -> Self {
        Self {
            is_v2: true,
            ..Self::default()
        }
    }

    /// Parses a comma-separated list. Returns `None` if it names nothing that is sampled.
    pub(super) fn v1(list: &str) -> Option<Self> {
        let has = |name: &str| list.split(',').any(|item| item == name);
        let controllers = Self {
            is_v2: false,
            cpuacct: has("cpuacct"),
            cpu: has("cpu"),
            memory: has("memory"),
            blkio: has("blkio"),
            pids: has("pids"),
            is_systemd: has("name=systemd"),
        };
        (controllers != Self::default()).then_some(controllers)
    }

    /// Reads only the CPU time, which shows whether anything in the cgroup has run.
    pub(super) fn cpu_time(self, dir: &Dir) -> Option<Duration> {
        if self.is_v2 {
            values(&dir.text("cpu.stat").ok()?, ["usage_usec"])[0].map(Duration::from_micros)
        } else {
            dir.number("cpuacct.usage").map(Duration::from_nanos)
        }
    }

    /// Sets the counters that this hierarchy has.
    pub(super) fn read_counters(self, dir: &Dir, devices: &Devices, cgroup: &mut Cgroup) {
        let text = |name: &str| dir.text(name).unwrap_or_default();
        if self.is_v2 || self.cpu {
            let stat = text("cpu.stat");
            let [usage, periods, throttled] = values(&stat, ["usage_usec", "nr_periods", "nr_throttled"]);
            set(&mut cgroup.cpu_time, usage.map(Duration::from_micros));
            let time = throttled_time(&stat);
            if let (Some(periods), Some(throttled_periods), Some(throttled_time)) = (periods, throttled, time) {
                cgroup.throttling = Some(Throttling {
                    periods,
                    throttled_periods,
                    throttled_time,
                });
            }
        }
        if self.cpuacct {
            set(&mut cgroup.cpu_time, self.cpu_time(dir));
        }
        if self.is_v2 || self.pids {
            set(&mut cgroup.tasks, dir.number("pids.current"));
        }
        if self.is_v2 {
            read_memory(
                dir,
                ["memory.current", "memory.events"],
                ["active_file", "inactive_file"],
                cgroup,
            );
            if let Ok(stat) = dir.table("io.stat") {
                cgroup.read_bytes = Some(sum_devices(&stat, devices, |line| assigned(line, "rbytes")));
                cgroup.write_bytes = Some(sum_devices(&stat, devices, |line| assigned(line, "wbytes")));
            }
            cgroup.pressure = pressures(dir, ["cpu.pressure", "memory.pressure", "io.pressure"]);
        }
        if self.memory {
            let cache_names = ["total_active_file", "total_inactive_file"];
            read_memory(
                dir,
                ["memory.usage_in_bytes", "memory.oom_control"],
                cache_names,
                cgroup,
            );
        }
        if self.blkio
            && let Ok(stat) = dir.table("blkio.throttle.io_service_bytes_recursive")
            // Some kernels count only for devices that have a limit, so a file without devices does not mean zero.
            && stat.contains(':')
        {
            let sum = |operation: &str| sum_devices(&stat, devices, |line| line.strip_prefix(operation)?.parse().ok());
            (cgroup.read_bytes, cgroup.write_bytes) = (Some(sum("Read ")), Some(sum("Write ")));
        }
    }

    /// Sets `memory.high` and the event counts that this hierarchy has, for the controllers that `cgroup` shows.
    pub(super) fn read_details(self, dir: &Dir, cgroup: &Cgroup, reads_limits: bool, details: &mut CgroupDetails) {
        let count = |file: &str, name: &str| values(&dir.text(file).ok()?, [name])[0];
        if self.is_v2 && reads_limits && cgroup.memory.is_some() {
            details.memory_high = dir.number("memory.high");
        }
        if self.is_v2
            && details.memory_high.is_some()
            && let Some(total) = count("memory.events", "high")
        {
            details.high_events.total = total;
        }
        if (self.is_v2 || self.pids)
            && cgroup.tasks.is_some()
            && let Some(total) = count("pids.events", "max")
        {
            details.refused_tasks.total = total;
        }
    }

    /// Sets the limits that this hierarchy has. `max` and `-1` do not parse, and so leave a limit unset.
    pub(super) fn read_limits(self, dir: &Dir, cgroup: &mut Cgroup) {
        if self.is_v2 || self.cpu {
            set(&mut cgroup.cpu_limit, cpu_limit(dir).map(|(cpus, _)| cpus));
        }
        if self.is_v2 {
            set(&mut cgroup.memory_limit, dir.number("memory.max"));
        }
        if self.memory {
            set(
                &mut cgroup.memory_limit,
                dir.number("memory.limit_in_bytes")
                    .filter(|limit| *limit < V1_UNLIMITED),
            );
        }
        if self.is_v2 || self.pids {
            set(&mut cgroup.task_limit, dir.number("pids.max"));
        }
    }
}

fn set<T>(field: &mut Option<T>, value: Option<T>) {
    if value.is_some() {
        *field = value;
    }
}

fn read_memory(dir: &Dir, [usage_file, events_file]: [&str; 2], cache_names: [&str; 2], cgroup: &mut Cgroup) {
    let Some(usage) = dir.number::<u64>(usage_file) else {
        return;
    };
    cgroup.memory = Some(usage);
    if let [Some(active), Some(inactive)] = values(&dir.text("memory.stat").unwrap_or_default(), cache_names) {
        cgroup.working_set = Some(usage.saturating_sub(active).saturating_sub(inactive));
    }
    [cgroup.oom_kills] = values(&dir.text(events_file).unwrap_or_default(), ["oom_kill"]);
}

/// Adds up lines that start with a device number. Stacked devices repeat the I/O of the others, so they count only if
/// there are no others.
fn sum_devices(text: &str, devices: &Devices, value: impl Fn(&str) -> Option<u64>) -> u64 {
    let sum = |is_stacked: bool| {
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        let lines = lines.filter(|(device, _)| devices.is_stacked(device) == is_stacked);
        lines.filter_map(|(_, rest)| value(rest)).reduce(u64::saturating_add)
    };
    sum(false).or_else(|| sum(true)).unwrap_or(0)
}
