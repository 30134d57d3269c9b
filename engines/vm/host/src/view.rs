//! What people see of an instance: where it is in its life, its numbers, what was asked of it.

use std::time::{Duration, SystemTime};

use qd_vm::{DriveCounts, End, Exits};
use serde_json::{Value, json};

/// Where an instance is in its life.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Life {
    /// It was never started.
    #[default]
    New,
    /// Its vCPUs run.
    Running,
    /// Its vCPUs stand still.
    Paused,
    /// It ended.
    Ended(End),
    /// It could not be started.
    Refused(String),
}

impl Life {
    /// One word.
    pub const fn word(&self) -> &'static str {
        match self {
            Life::New => "not started",
            Life::Running => "running",
            Life::Paused => "paused",
            Life::Ended(End::Reset | End::PowerOff | End::Stopped) => "ended",
            Life::Ended(_) => "crashed",
            Life::Refused(_) => "refused",
        }
    }

    /// Why it does not run, if there is more to say than the word.
    pub fn reason(&self) -> Option<String> {
        match self {
            Life::Ended(end) => Some(end.to_string()),
            Life::Refused(why) => Some(why.clone()),
            _ => None,
        }
    }

    /// Whether there is a machine.
    pub const fn is_alive(&self) -> bool {
        matches!(self, Life::Running | Life::Paused)
    }
}

/// A request that came by the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// When.
    pub at: SystemTime,
    /// The method.
    pub method: String,
    /// The path.
    pub path: String,
    /// The answer's status.
    pub status: u16,
    /// How long it took.
    pub took: Duration,
    /// Why it was refused.
    pub fault: Option<String>,
}

/// A drive or an interface, as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Its name.
    pub id: String,
    /// Its file or tap, and what is special about it.
    pub what: String,
    /// Its rate limiters, each with a label.
    pub limits: Vec<(&'static str, qd_vm::model::config::RateLimiter)>,
}

/// An instance at a moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// Its name.
    pub id: String,
    /// Where it is in its life.
    pub life: Life,
    /// How often it was started.
    pub lives: u64,
    /// How long it runs, or ran.
    pub uptime: Option<Duration>,
    /// From its start to the first byte on its console.
    pub boot: Option<Duration>,
    /// vCPUs.
    pub vcpus: u8,
    /// Memory, in MiB.
    pub mem_mib: u64,
    /// Bytes of its memory that the host holds.
    pub resident: u64,
    /// The kernel's file.
    pub kernel: String,
    /// Its drives.
    pub drives: Vec<Part>,
    /// Its network interfaces.
    pub nets: Vec<Part>,
    /// CPU time of each vCPU.
    pub vcpu_times: Vec<Duration>,
    /// Bytes of memory dirtied so far; `None` without `track_dirty_pages`.
    pub dirtied: Option<u64>,
    /// The balloon's actual and target size in MiB.
    pub balloon_mib: Option<(u32, u32)>,
    /// Exits of its vCPUs.
    pub exits: Exits,
    /// The numbers of its devices.
    pub devices: Vec<DriveCounts>,
    /// All its numbers by Firecracker's names; null when it does not run.
    pub metrics: Value,
    /// Bytes it has said on its console.
    pub console: u64,
    /// Typed bytes that were lost because the guest does not read.
    pub unheard: u64,
    /// The last requests, the newest last.
    pub calls: Vec<Call>,
}

impl View {
    /// As JSON, for programs.
    pub fn json(&self) -> Value {
        let ms = |d: Option<Duration>| d.map(|d| d.as_secs_f64() * 1e3);
        let parts =
            |all: &[Part]| -> Vec<Value> { all.iter().map(|p| json!({ "id": p.id, "what": p.what })).collect() };
        json!({
            "id": self.id, "state": self.life.word(), "reason": self.life.reason(), "pid": std::process::id(),
            "starts": self.lives, "uptime_ms": ms(self.uptime), "boot_ms": ms(self.boot),
            "vcpus": self.vcpus, "mem_size_mib": self.mem_mib, "resident_bytes": self.resident, "kernel": self.kernel,
            "vcpu_time_ms": Vec::from_iter(self.vcpu_times.iter().map(|t| ms(Some(*t)))), "dirtied_bytes": self.dirtied,
            "metrics": self.metrics, "drives": parts(&self.drives), "network_interfaces": parts(&self.nets), "console_bytes": self.console,
        })
    }
}
