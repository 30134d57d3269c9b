//! Rates between two samples.

use std::time::Duration;

use crate::{Cgroup, CpuTimes, Disk, Interface, Pressure, Pressures, Process, Sample, TrendPoint};

/// The time between two samples. A rate is unknown without a previous sample, or when its counter was reset.
#[derive(Debug, Clone, Copy)]
pub struct Interval<'a> {
    /// The earlier sample.
    pub previous: Option<&'a Sample>,
    /// The later sample.
    pub current: &'a Sample,
}

impl<'a> Interval<'a> {
    /// Creates an interval. A previous sample of another boot, or one that is not older, is ignored.
    #[must_use]
    pub fn new(previous: Option<&'a Sample>, current: &'a Sample) -> Self {
        let is_usable = |old: &&Sample| old.machine.boot_id == current.machine.boot_id && old.uptime < current.uptime;
        Self {
            previous: previous.filter(is_usable),
            current,
        }
    }

    /// Returns the length in seconds, which is above zero.
    #[must_use]
    pub fn seconds(&self) -> Option<f64> {
        Some(self.current.uptime.checked_sub(self.previous?.uptime)?.as_secs_f64())
    }

    fn per_second(&self, old: u64, new: u64) -> Option<f64> {
        Some(new.checked_sub(old)? as f64 / self.seconds()?)
    }

    /// Returns a counter's increase per second.
    pub fn rate(&self, counter: impl Fn(&Sample) -> Option<u64>) -> Option<f64> {
        self.per_second(counter(self.previous?)?, counter(self.current)?)
    }

    /// Returns the increase per second of a process's counter. A process that started in the interval counts from zero.
    pub fn process_rate(&self, process: &Process, counter: impl Fn(&Process) -> Option<u64>) -> Option<f64> {
        let previous = self.previous?;
        let old = match previous.process(process.id) {
            Some(old) => counter(old)?,
            // The start time is rounded down to a tick.
            None if process.id.since_boot() + Duration::from_millis(10) >= previous.uptime => 0,
            None => return None,
        };
        self.per_second(old, counter(process)?)
    }

    /// Returns the increase per second of a cgroup's counter.
    pub fn cgroup_rate(&self, cgroup: &Cgroup, counter: impl Fn(&Cgroup) -> Option<u64>) -> Option<f64> {
        self.per_second(counter(self.previous?.cgroup(&cgroup.path)?)?, counter(cgroup)?)
    }

    /// Returns the increase per second of a disk's counter.
    pub fn disk_rate(&self, disk: &Disk, counter: impl Fn(&Disk) -> u64) -> Option<f64> {
        let old = self.previous?.disks.iter().find(|old| old.name == disk.name)?;
        self.per_second(counter(old), counter(disk))
    }

    /// Returns the increase per second of an interface's counter.
    pub fn interface_rate(&self, interface: &Interface, counter: impl Fn(&Interface) -> u64) -> Option<f64> {
        let old = self
            .previous?
            .interfaces
            .iter()
            .find(|old| old.name == interface.name)?;
        self.per_second(counter(old), counter(interface))
    }

    /// Returns a process's CPU use in percent of one CPU.
    #[must_use]
    pub fn process_cpu(&self, process: &Process) -> Option<f64> {
        self.process_rate(process, |process| Some(micros(process.cpu_time)))
            .map(percent_of_second)
    }

    /// Returns a cgroup's CPU use in percent of one CPU.
    #[must_use]
    pub fn cgroup_cpu(&self, cgroup: &Cgroup) -> Option<f64> {
        self.cgroup_rate(cgroup, |cgroup| cgroup.cpu_time.map(micros))
            .map(percent_of_second)
    }

    /// Returns the share of a cgroup's periods in which it was throttled, in percent.
    #[must_use]
    pub fn cgroup_throttled(&self, cgroup: &Cgroup) -> Option<f64> {
        let periods = self.cgroup_rate(cgroup, |cgroup| Some(cgroup.throttling?.periods))?;
        let throttled = self.cgroup_rate(cgroup, |cgroup| Some(cgroup.throttling?.throttled_periods))?;
        Some(if periods > 0.0 {
            100.0 * throttled / periods
        } else {
            0.0
        })
    }

    /// Returns the share of all CPUs' time in a mode, in percent.
    pub fn cpu_percent(&self, mode: impl Fn(&CpuTimes) -> u64) -> Option<f64> {
        let total = self.rate(|sample| Some(sample.cpu.as_ref()?.total.total()))?;
        let part = self.rate(|sample| Some(mode(&sample.cpu.as_ref()?.total)))?;
        (total > 0.0).then(|| (100.0 * part / total).min(100.0))
    }

    /// Returns the share of the interval in which some task waited for a resource, in percent.
    pub fn pressure(&self, resource: impl Fn(&Pressures) -> Option<Pressure>) -> Option<f64> {
        let stalled = self.rate(|sample| Some(micros(resource(&sample.pressure)?.some.total)))?;
        Some(percent_of_second(stalled).min(100.0))
    }

    /// Returns the share of the interval in which a disk had requests, in percent.
    #[must_use]
    pub fn disk_busy(&self, disk: &Disk) -> Option<f64> {
        Some(percent_of_second(self.disk_rate(disk, |disk| micros(disk.busy_time))?).min(100.0))
    }

    /// Returns the mean duration of a disk's requests. It is unknown when none completed.
    #[must_use]
    pub fn disk_latency(&self, disk: &Disk) -> Option<Duration> {
        let requests = self.disk_rate(disk, |disk| disk.reads.saturating_add(disk.writes))?;
        let time = self.disk_rate(disk, |disk| micros(disk.read_time.saturating_add(disk.write_time)))?;
        Duration::try_from_secs_f64(time / 1e6 / requests).ok()
    }

    /// Returns the headline figures.
    #[must_use]
    pub fn trend_point(&self) -> TrendPoint {
        let sample = self.current;
        let disks = |counter: fn(&Disk) -> u64| {
            let disks = sample.disks.iter().filter(|disk| !disk.is_stacked);
            sum(disks.filter_map(|disk| self.disk_rate(disk, counter)))
        };
        // A container has only virtual interfaces.
        let has_device = sample.interfaces.iter().any(|interface| !interface.is_virtual);
        let network = |counter: fn(&Interface) -> u64| {
            let interfaces = sample
                .interfaces
                .iter()
                .filter(|interface| interface.name != "lo" && interface.is_virtual != has_device);
            sum(interfaces.filter_map(|interface| self.interface_rate(interface, counter)))
        };
        let narrow = |value: Option<f64>| value.map(|value| value as f32);
        TrendPoint {
            time: sample.time,
            cpu: narrow(self.cpu_percent(CpuTimes::busy)),
            memory: sample
                .memory
                .map(|memory| memory.total.saturating_sub(memory.available) as f32),
            cpu_pressure: narrow(self.pressure(|pressure| pressure.cpu)),
            memory_pressure: narrow(self.pressure(|pressure| pressure.memory)),
            io_pressure: narrow(self.pressure(|pressure| pressure.io)),
            disk_read: narrow(disks(|disk| disk.read_bytes)),
            disk_write: narrow(disks(|disk| disk.write_bytes)),
            network_in: narrow(network(|interface| interface.rx_bytes)),
            network_out: narrow(network(|interface| interface.tx_bytes)),
        }
    }
}

fn sum(values: impl Iterator<Item = f64>) -> Option<f64> {
    values.reduce(|a, b| a + b)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn percent_of_second(micros: f64) -> f64 {
    micros / 1e4
}
