//! An instance's status for display: lifecycle state, statistics and recent requests.

use std::time::{Duration, SystemTime};

use qd_vm::{DriveCounts, Exits, StopReason};
use serde_json::{Value, json};

/// The lifecycle state of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum LifecycleState {
    /// Never started.
    #[default]
    New,
    /// The vCPUs are running.
    Running,
    /// The vCPUs are paused.
    Paused,
    /// The machine has stopped or crashed.
    Ended(StopReason),
    /// Configuration or startup failed.
    Refused(String),
}

impl LifecycleState {
    /// Returns the state's name, as shown in panes and JSON.
    pub const fn as_str(&self) -> &'static str {
        match self {
            LifecycleState::New => "not started",
            LifecycleState::Running => "running",
            LifecycleState::Paused => "paused",
            LifecycleState::Ended(StopReason::Reset | StopReason::PowerOff | StopReason::Stopped) => "ended",
            LifecycleState::Ended(_) => "crashed",
            LifecycleState::Refused(_) => "refused",
        }
    }

    /// Returns why the machine stopped or failed to start.
    pub fn reason(&self) -> Option<String> {
        match self {
            LifecycleState::Ended(end) => Some(end.to_string()),
            LifecycleState::Refused(why) => Some(why.clone()),
            _ => None,
        }
    }

    /// Returns whether the machine is running or paused.
    pub const fn is_alive(&self) -> bool {
        matches!(self, LifecycleState::Running | LifecycleState::Paused)
    }
}

/// An entry in the API request history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestRecord {
    /// The time of arrival.
    pub at: SystemTime,
    /// The method.
    pub method: String,
    /// The path.
    pub path: String,
    /// The HTTP status code.
    pub status: u16,
    /// The latency.
    pub took: Duration,
    /// The error message, if it failed.
    pub fault: Option<String>,
}

/// A drive or an interface, as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceInfo {
    /// Its name.
    pub id: String,
    /// Its file or tap, with a note if it is read-only.
    pub what: String,
    /// Its rate limiters, each with a label.
    pub limits: Vec<(&'static str, qd_vm::model::config::RateLimiter)>,
}

/// The status of an instance at one point in time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// Its name.
    pub id: String,
    /// The lifecycle state.
    pub life: LifecycleState,
    /// The number of starts.
    pub lives: u64,
    /// The duration of the current or last run.
    pub uptime: Option<Duration>,
    /// From its start to the first byte on its console.
    pub boot: Option<Duration>,
    /// vCPUs.
    pub vcpus: u8,
    /// Memory, in MiB.
    pub mem_mib: u64,
    /// Resident guest memory in bytes.
    pub resident: u64,
    /// The kernel's file.
    pub kernel: String,
    /// Its drives.
    pub drives: Vec<DeviceInfo>,
    /// Its network interfaces.
    pub nets: Vec<DeviceInfo>,
    /// CPU time of each vCPU.
    pub vcpu_times: Vec<Duration>,
    /// Bytes of memory dirtied so far; `None` without `track_dirty_pages`.
    pub dirtied: Option<u64>,
    /// The balloon's actual and target size in MiB.
    pub balloon_mib: Option<(u32, u32)>,
    /// Exits of its vCPUs.
    pub exits: Exits,
    /// Counters for each device.
    pub devices: Vec<DriveCounts>,
    /// All metrics, with Firecracker's names. Null when the machine is not running.
    pub metrics: Value,
    /// Bytes of console output.
    pub console: u64,
    /// Input bytes dropped because the guest was not reading.
    pub unheard: u64,
    /// The last requests, the newest last.
    pub calls: Vec<RequestRecord>,
}

impl View {
    /// Returns the status as JSON.
    pub fn json(&self) -> Value {
        let ms = |d: Option<Duration>| d.map(|d| d.as_secs_f64() * 1e3);
        let parts =
            |all: &[DeviceInfo]| -> Vec<Value> { all.iter().map(|p| json!({ "id": p.id, "what": p.what })).collect() };
        json!({
            "id": self.id, "state": self.life.as_str(), "reason": self.life.reason(), "pid": std::process::id(),
            "starts": self.lives, "uptime_ms": ms(self.uptime), "boot_ms": ms(self.boot),
            "vcpus": self.vcpus, "mem_size_mib": self.mem_mib, "resident_bytes": self.resident, "kernel": self.kernel,
            "vcpu_time_ms": Vec::from_iter(self.vcpu_times.iter().map(|t| ms(Some(*t)))), "dirtied_bytes": self.dirtied,
            "metrics": self.metrics, "drives": parts(&self.drives), "network_interfaces": parts(&self.nets), "console_bytes": self.console,
        })
    }
}
