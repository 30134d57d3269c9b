//! Resource usage, computed from two samples of a container's counters.

use std::time::{Duration, Instant};

use qd_core::Timestamp;
use serde_json::Value;

use crate::model::{entries, items, parse_time};

/// The resource usage of a container. `None` is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    /// Percent of one CPU, since the previous sample.
    pub cpu: Option<f64>,
    /// Memory in bytes without inactive file pages, as in `docker stats`.
    pub memory: Option<u64>,
    /// The number of processes and threads.
    pub pids: Option<u64>,
    /// Bytes received since the start.
    pub received: Option<u64>,
    /// Bytes sent since the start.
    pub sent: Option<u64>,
    /// Bytes read from block devices since the start.
    pub read: Option<u64>,
    /// Bytes written to block devices since the start.
    pub written: Option<u64>,
    /// Bytes received and sent per second.
    pub net_rate: Option<u64>,
    /// Bytes read and written per second.
    pub disk_rate: Option<u64>,
}

/// The counters of a container at one time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) taken_at: Instant,
    /// The daemon's time of reading, which unlike `taken_at` does not include the request's latency.
    read_at: Option<Timestamp>,
    pub(crate) cpu_time: Option<Duration>,
    pub(crate) usage: Usage,
}

fn sum<'a>(values: impl Iterator<Item = &'a Value>) -> Option<u64> {
    values.filter_map(Value::as_u64).reduce(u64::saturating_add)
}

impl Sample {
    pub(crate) fn empty() -> Self {
        Self {
            taken_at: Instant::now(),
            read_at: None,
            cpu_time: None,
            usage: Usage::default(),
        }
    }

    /// Parses a daemon's statistics. Daemons send zero for the CPU, memory and process counters that they cannot read.
    pub(crate) fn from_stats(stats: &Value) -> Self {
        let positive = |value: &Value| value.as_u64().filter(|number| *number > 0);
        let memory = &stats["memory_stats"];
        let inactive = ["total_inactive_file", "inactive_file"].map(|name| memory["stats"][name].as_u64());
        let inactive = inactive.into_iter().flatten().next().unwrap_or(0);
        let network = |name: &str| sum(entries(&stats["networks"]).map(|(_, interface)| &interface[name]));
        let disk = |operation: &str| {
            let is_wanted = |entry: &&Value| {
                entry["op"]
                    .as_str()
                    .is_some_and(|op| op.eq_ignore_ascii_case(operation))
            };
            let all = items(&stats["blkio_stats"]["io_service_bytes_recursive"]);
            sum(all.filter(is_wanted).map(|entry| &entry["value"]))
        };
        Self {
            taken_at: Instant::now(),
            read_at: stats["read"].as_str().and_then(parse_time),
            cpu_time: positive(&stats["cpu_stats"]["cpu_usage"]["total_usage"]).map(Duration::from_nanos),
            usage: Usage {
                memory: positive(&memory["usage"]).map(|total| total.checked_sub(inactive).unwrap_or(total)),
                pids: positive(&stats["pids_stats"]["current"]),
                received: network("rx_bytes"),
                sent: network("tx_bytes"),
                read: disk("read"),
                written: disk("write"),
                ..Usage::default()
            },
        }
    }

    /// Adds the rates since an earlier sample. A counter that went back has no rate.
    pub(crate) fn with_rates(mut self, earlier: &Self) -> Self {
        let elapsed = match self.read_at.zip(earlier.read_at) {
            Some((now, before)) => now.since(before),
            None => self.taken_at.saturating_duration_since(earlier.taken_at),
        };
        if elapsed.is_zero() {
            return self;
        }
        let rate = |counter: fn(&Self) -> Option<u64>| {
            Some(counter(&self)?.checked_sub(counter(earlier)?)? as f64 / elapsed.as_secs_f64())
        };
        let cpu = rate(|sample| sample.cpu_time?.as_nanos().try_into().ok());
        let net = rate(|sample| sample.usage.received?.checked_add(sample.usage.sent?));
        let disk = rate(|sample| sample.usage.read?.checked_add(sample.usage.written?));
        self.usage.cpu = cpu.map(|nanos| (nanos / 1e6).round() / 10.0);
        (self.usage.net_rate, self.usage.disk_rate) = (net.map(|rate| rate as u64), disk.map(|rate| rate as u64));
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_cgroup_versions_give_the_same_usage() {
        let v1 = json!({"inactive_file": 1, "total_inactive_file": 30});
        for (memory, operations) in [
            (v1, ["Read", "Write", "Total"]),
            (json!({"inactive_file": 30}), ["read", "write", "rios"]),
        ] {
            let disk = operations.iter().zip([5, 7, 12]).cycle().take(6);
            let disk = Vec::from_iter(disk.map(|(op, value)| json!({"op": op, "value": value})));
            let Sample { usage, .. } = Sample::from_stats(&json!({
                "memory_stats": {"usage": 100, "stats": memory}, "blkio_stats": {"io_service_bytes_recursive": disk},
            }));
            assert_eq!(
                (usage.memory, usage.read, usage.written),
                (Some(70), Some(10), Some(14))
            );
        }
    }
}
