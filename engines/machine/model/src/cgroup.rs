//! Control groups and systemd units.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use crate::Pressures;

/// The counters of a CPU quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Throttling {
    /// Periods in which the cgroup ran.
    pub periods: u64,
    /// Periods in which it used up the quota.
    pub throttled_periods: u64,
    /// The time that it was stopped.
    pub throttled_time: Duration,
}

/// A cgroup, with its descendants. Cgroups of the same path in different hierarchies are merged.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Cgroup {
    /// The path, which starts with `/`.
    pub path: Arc<str>,
    /// The number of threads.
    pub tasks: Option<u64>,
    /// The limit on threads.
    pub task_limit: Option<u64>,
    /// The CPU time.
    pub cpu_time: Option<Duration>,
    /// The quota, in CPUs.
    pub cpu_limit: Option<f64>,
    /// The quota's counters.
    pub throttling: Option<Throttling>,
    /// Charged memory, with the page cache.
    pub memory: Option<u64>,
    /// Charged memory that cannot simply be dropped: all but the page cache of files.
    pub working_set: Option<u64>,
    /// The hard limit on memory.
    pub memory_limit: Option<u64>,
    /// Its processes that the OOM killer ended.
    pub oom_kills: Option<u64>,
    /// Bytes read from block devices.
    pub read_bytes: Option<u64>,
    /// Bytes written to block devices.
    pub write_bytes: Option<u64>,
    /// Pressure stall information.
    pub pressure: Pressures,
}

/// A systemd unit. Without `systemctl`, only its name and cgroup are known.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Unit {
    /// The name, such as `nginx.service`.
    pub name: String,
    /// Its cgroup, while it has processes.
    pub cgroup: Option<Arc<str>>,
    /// The description.
    pub description: Option<String>,
    /// `ActiveState`, such as `active` or `failed`.
    pub active_state: Option<String>,
    /// `SubState`, such as `running` or `auto-restart`.
    pub sub_state: Option<String>,
    /// `Result`, such as `exit-code` or `oom-kill`.
    pub result: Option<String>,
    /// Automatic restarts.
    pub restarts: Option<u32>,
    /// The time since boot of its last change of state.
    pub changed_at: Option<Duration>,
}
