//! One reading of the whole machine.

use std::{sync::Arc, time::Duration};

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{
    Cgroup, Cpu, DeletedFile, Disk, Filesystem, Interface, KernelTables, Memory, OomKill, Pressures, Process,
    ProcessExit, ProcessId, Socket, SocketState, TcpCounters, Unit,
};

/// Facts that rarely change while the machine runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The host name.
    pub hostname: String,
    /// The kernel release.
    pub kernel: String,
    /// The boot ID. Counters and process IDs of different boots are unrelated.
    pub boot_id: String,
    /// The wall-clock time of the boot.
    pub boot_time: Timestamp,
    /// The number of online CPUs.
    pub cpus: u32,
    /// The pid of the process that took the sample.
    pub sampler_pid: u32,
}

/// One reading of the whole machine. Unchanged parts share their `Arc` with the previous sample.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The wall-clock time.
    pub time: Timestamp,
    /// The time since boot. Rates use it, since the wall clock can jump.
    pub uptime: Duration,
    /// The machine.
    pub machine: Arc<Machine>,
    /// CPU times and load.
    pub cpu: Option<Cpu>,
    /// Memory and swap.
    pub memory: Option<Memory>,
    /// Pressure stall information.
    pub pressure: Pressures,
    /// The kernel's tables of fixed size.
    pub tables: KernelTables,
    /// TCP counters of the sampler's network namespace.
    pub tcp: Option<TcpCounters>,
    /// The processes, by ascending pid.
    pub processes: Vec<Arc<Process>>,
    /// The processes that failed since the previous sample.
    pub exits: Vec<ProcessExit>,
    /// The OOM kills since the previous sample. The first sample has the recent ones of the kernel's log.
    pub oom_kills: Vec<OomKill>,
    /// The block devices, by name.
    pub disks: Vec<Disk>,
    /// The mounted file systems that store data, by mount point.
    pub filesystems: Vec<Filesystem>,
    /// Deleted files that are still open.
    pub deleted_files: Arc<Vec<DeletedFile>>,
    /// The network interfaces, by name.
    pub interfaces: Vec<Interface>,
    /// The sockets, listeners first.
    pub sockets: Arc<Vec<Socket>>,
    /// The cgroups, by path.
    pub cgroups: Vec<Arc<Cgroup>>,
    /// The systemd units, by name.
    pub units: Arc<Vec<Unit>>,
    /// What is hidden, stale or cut off in this sample and why, one sentence each.
    pub notices: Vec<String>,
}

impl Sample {
    /// Returns the processes that have an application. A serialized sample lacks those, so they are stored beside it.
    #[must_use]
    pub fn applications(&self) -> Vec<(ProcessId, Arc<str>)> {
        let processes = self.processes.iter();
        processes
            .filter_map(|process| Some((process.id, process.info.application.clone()?)))
            .collect()
    }

    /// Adds the result of [`Self::applications`] to a sample that has been deserialized.
    pub fn restore_applications(&mut self, applications: Vec<(ProcessId, Arc<str>)>) {
        for (id, name) in applications {
            if let Ok(index) = self.processes.binary_search_by_key(&id, |process| process.id) {
                Arc::make_mut(&mut Arc::make_mut(&mut self.processes[index]).info).application = Some(name);
            }
        }
    }

    /// Returns the process that has this pid now.
    #[must_use]
    pub fn process_by_pid(&self, pid: u32) -> Option<&Arc<Process>> {
        let index = self
            .processes
            .binary_search_by_key(&pid, |process| process.id.pid)
            .ok()?;
        self.processes.get(index)
    }

    /// Returns this process, and never another one that reuses its pid.
    #[must_use]
    pub fn process(&self, id: ProcessId) -> Option<&Arc<Process>> {
        self.process_by_pid(id.pid).filter(|process| process.id == id)
    }

    /// Returns the listening TCP and unix sockets of all network namespaces.
    pub fn listeners(&self) -> impl Iterator<Item = &Socket> {
        self.sockets
            .iter()
            .take_while(|socket| socket.state == SocketState::Listen)
    }

    /// Returns the cgroup with this path.
    #[must_use]
    pub fn cgroup(&self, path: &str) -> Option<&Arc<Cgroup>> {
        let index = self.cgroups.binary_search_by(|cgroup| (*cgroup.path).cmp(path)).ok()?;
        self.cgroups.get(index)
    }

    /// Returns the wall-clock time at which a process started.
    #[must_use]
    pub fn start_time(&self, id: ProcessId) -> Timestamp {
        self.machine.boot_time.after(id.since_boot())
    }
}
