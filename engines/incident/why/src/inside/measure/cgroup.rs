//! The limits of cgroups of either version, and how they were enforced.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use qd_inspect::{
    Dir,
    cgroup::{cpu_limit, throttled_time},
    fields::{self, assigned, line_after},
};

use crate::inside::observation::{CgroupState, KernelLimit};

const FILES: &str = "cpu.stat cpu.weight cpu.shares memory.events memory.high memory.max memory.stat memory.failcnt \
    memory.limit_in_bytes pids.max pids.current pids.events cgroup.events freezer.state io.max io.stat \
    blkio.throttle.io_service_bytes blkio.throttle.io_serviced";
/// The keys of `io.max` and `io.stat`, and then version 1's limit file, counter file and operation.
const IO_LIMITS: [[&str; 5]; 4] = [
    [
        "rbps",
        "rbytes",
        "blkio.throttle.read_bps_device",
        "io_service_bytes",
        "Read",
    ],
    [
        "wbps",
        "wbytes",
        "blkio.throttle.write_bps_device",
        "io_service_bytes",
        "Write",
    ],
    [
        "riops",
        "rios",
        "blkio.throttle.read_iops_device",
        "io_serviced",
        "Read",
    ],
    [
        "wiops",
        "wios",
        "blkio.throttle.write_iops_device",
        "io_serviced",
        "Write",
    ],
];

/// The files of one cgroup at one time.
pub(super) struct Snapshot {
    directory: PathBuf,
    files: BTreeMap<&'static str, String>,
}

/// Returns a value of a line such as `8:0 rbps=1 wbps=max`.
fn device_value(text: &str, device: &str, key: &str) -> Option<u64> {
    assigned(line_after(text, device)?, key)
}

impl Snapshot {
    pub(super) fn read(directory: &Path) -> Self {
        let dir = Dir::open(directory);
        let names = FILES.split(' ').chain(IO_LIMITS.map(|it| it[2]));
        Self {
            files: names.map(|name| (name, dir.table(name).unwrap_or_default())).collect(),
            directory: directory.into(),
        }
    }

    fn text(&self, file: &str) -> &str {
        self.files.get(file).map_or("", |it| it.trim())
    }

    fn number(&self, file: &str) -> Option<u64> {
        self.text(file).parse().ok()
    }

    fn path(&self, file: &str) -> String {
        self.directory.join(file).display().to_string()
    }

    /// Reads the cgroup again, and adds its limits to `state`.
    pub(super) fn compare(&self, seconds: f64, state: &mut CgroupState) {
        let now = Self::read(&self.directory);
        let increase = |read: &dyn Fn(&Self) -> Option<u64>| {
            read(&now)
                .zip(read(self))
                .map_or(0, |(new, old)| new.saturating_sub(old))
        };
        let count = |file: &str, key: &str| increase(&|snapshot| fields::value(snapshot.text(file), key));
        let number = |file: &str| now.number(file).map(|number| number as f64);
        let limit = |file: &str, value, used, hits| KernelLimit {
            file: now.path(file),
            value,
            used,
            hits,
        };

        let throttled = increase(&|snapshot| throttled_time(snapshot.text("cpu.stat"))?.as_micros().try_into().ok());
        let throttled = throttled as f64 / 1e6;
        if let Some((cpus, file)) = cpu_limit(&Dir::open(&self.directory))
            && state.cpu.as_ref().is_none_or(|known| known.used < throttled)
        {
            state.cpu = Some(limit(file, cpus, throttled, count("cpu.stat", "nr_throttled")));
        }
        let refaults = ["", "_file", "_anon"].map(|it| count("memory.stat", &format!("workingset_refault{it}")));
        for (file, hits) in [
            ("memory.high", count("memory.events", "high")),
            ("memory.max", count("memory.events", "max")),
            (
                "memory.limit_in_bytes",
                increase(&|snapshot| snapshot.number("memory.failcnt")),
            ),
        ] {
            if let Some(value) = number(file)
                && hits > 0
                && state.memory.as_ref().is_none_or(|it| value < it.value)
            {
                state.memory = Some(limit(file, value, refaults.iter().sum::<u64>() as f64, hits));
            }
        }
        if let Some((value, used)) = number("pids.max").zip(number("pids.current"))
            && state.tasks.as_ref().is_none_or(|it| value - used < it.value - it.used)
        {
            state.tasks = Some(limit("pids.max", value, used, count("pids.events", "max")));
        }
        for [key, counter, old_file, old_counter, operation] in IO_LIMITS {
            for file in ["io.max", old_file] {
                for (device, rest) in now.text(file).lines().filter_map(|it| it.split_once(' ')) {
                    let value = device_value(now.text(file), device, key).or(rest.parse().ok());
                    let total = increase(&|it| device_value(it.text("io.stat"), device, counter))
                        + count(
                            &format!("blkio.throttle.{old_counter}"),
                            &format!("{device} {operation}"),
                        );
                    let used = total as f64 / seconds;
                    if let Some(value) = value.map(|it| it as f64)
                        && state
                            .io
                            .as_ref()
                            .is_none_or(|(_, it)| it.used / it.value < used / value)
                    {
                        state.io = Some((key, limit(file, value, used, 0)));
                    }
                }
            }
        }
        for (file, default) in [("cpu.weight", 100.0), ("cpu.shares", 1024.0)] {
            if let Some(weight) = number(file).filter(|it| *it <= default / 4.0) {
                state.low_weight = Some(format!("{file} {weight}"));
            }
        }
        for (file, mark) in [("cgroup.events", "frozen 1"), ("freezer.state", "FROZEN")] {
            if self.text(file).contains(mark) && now.text(file).contains(mark) {
                state.frozen.get_or_insert(now.path(file));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_give_the_same_limits() {
        for files in [
            "cpu.max>5000 100000|cpu.stat>throttled_usec #000000|memory.high>64|memory.max>max|memory.events>high #|\
             io.max>8:0 rbps=max wbps=100|io.stat>8:0 rbytes=1 wbytes=#00",
            "cpu.cfs_quota_us>5000|cpu.cfs_period_us>100000|cpu.stat>throttled_time #000000000|memory.failcnt>#|\
             memory.limit_in_bytes>64|blkio.throttle.write_bps_device>8:0 100|blkio.throttle.io_service_bytes>8:0 Write #00",
        ] {
            let (directory, mut state) = (tempfile::tempdir().unwrap(), CgroupState::default());
            let write = |count| {
                for (name, text) in files.split('|').filter_map(|it| it.split_once('>')) {
                    std::fs::write(directory.path().join(name), text.replace('#', count)).unwrap();
                }
            };
            write("1");
            let before = Snapshot::read(directory.path());
            write("3");
            before.compare(2.0, &mut state);
            assert_eq!(state.cpu.map(|it| (it.value, it.used)), Some((0.05, 2.0)));
            assert_eq!(state.memory.map(|it| (it.value, it.hits)), Some((64.0, 2)));
            assert_eq!(
                state.io.map(|(key, it)| (key, it.value, it.used)),
                Some(("wbps", 100.0, 100.0))
            );
        }
    }
}
