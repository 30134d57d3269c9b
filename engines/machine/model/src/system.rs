//! CPU, memory and pressure of the whole machine.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// CPU time by mode, in hundredths of a second. Guest time is part of `user` and `nice`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct CpuTimes {
    /// User mode.
    pub user: u64,
    /// User mode with a positive nice value.
    pub nice: u64,
    /// Kernel mode.
    pub system: u64,
    /// Idle.
    pub idle: u64,
    /// Idle with I/O outstanding.
    pub iowait: u64,
    /// Hardware interrupts.
    pub irq: u64,
    /// Software interrupts.
    pub softirq: u64,
    /// Taken by the hypervisor.
    pub steal: u64,
}

impl CpuTimes {
    /// Returns the time spent running code.
    #[must_use]
    pub fn busy(&self) -> u64 {
        [self.user, self.nice, self.system, self.irq, self.softirq]
            .into_iter()
            .fold(0, u64::saturating_add)
    }

    /// Returns the time in all modes.
    #[must_use]
    pub fn total(&self) -> u64 {
        [self.idle, self.iowait, self.steal]
            .into_iter()
            .fold(self.busy(), u64::saturating_add)
    }
}

/// CPU times and scheduler counters.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Cpu {
    /// The sum over all CPUs.
    pub total: CpuTimes,
    /// Each online CPU.
    pub cores: Vec<CpuTimes>,
    /// The load averages over 1, 5 and 15 minutes.
    pub load: [f32; 3],
    /// Runnable threads.
    pub running: u32,
    /// Threads that wait for I/O.
    pub blocked: u32,
    /// Context switches since boot.
    pub context_switches: u64,
    /// Processes and threads created since boot.
    pub forks: u64,
}

/// Memory and swap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Memory {
    /// Usable memory.
    pub total: u64,
    /// The kernel's estimate of what programs can use without swapping.
    pub available: u64,
    /// Unused memory.
    pub free: u64,
    /// The page cache and buffers, with shared memory.
    pub cached: u64,
    /// Shared memory and tmpfs.
    pub shared: u64,
    /// Data that waits for writeback.
    pub dirty: u64,
    /// The kernel's object caches.
    pub slab: u64,
    /// Swap space.
    pub swap_total: u64,
    /// Unused swap space.
    pub swap_free: u64,
    /// Bytes read from swap since boot.
    pub swapped_in: Option<u64>,
    /// Bytes written to swap since boot.
    pub swapped_out: Option<u64>,
    /// Page faults that needed I/O since boot.
    pub major_faults: Option<u64>,
    /// OOM kills since boot.
    pub oom_kills: Option<u64>,
}

/// One line of a pressure file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct PressureLine {
    /// The share of the last 10 seconds, in percent.
    pub avg10: f32,
    /// The share of the last minute, in percent.
    pub avg60: f32,
    /// The whole stalled time.
    pub total: Duration,
}

/// The time that tasks waited for one resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Pressure {
    /// At least one task waited.
    pub some: PressureLine,
    /// All tasks that were not idle waited.
    pub full: Option<PressureLine>,
}

/// Pressure stall information (PSI) of the machine or a cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Pressures {
    /// Waiting for a CPU.
    pub cpu: Option<Pressure>,
    /// Waiting for memory.
    pub memory: Option<Pressure>,
    /// Waiting for I/O.
    pub io: Option<Pressure>,
}

/// The use of a limited resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// The amount in use.
    pub used: u64,
    /// The limit.
    pub limit: u64,
}

/// The kernel's tables of fixed size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct KernelTables {
    /// Open files.
    pub files: Option<Usage>,
    /// Threads, against the lower of `pid_max` and `threads-max`.
    pub threads: Option<Usage>,
    /// Tracked connections.
    pub conntrack: Option<Usage>,
}
