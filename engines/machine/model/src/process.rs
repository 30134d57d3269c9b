//! Processes, and their exits.

use std::{sync::Arc, time::Duration};

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

/// The length to which the kernel truncates the name of a process.
const NAME_BYTES: usize = 15;
/// Node.js gives its first thread this name, or `node-MainThread`, and the kernel reports that as the process's.
const MAIN_THREAD: &str = "MainThread";

/// The identity of a process. A pid alone can be reused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProcessId {
    /// The pid in the sampler's namespace.
    pub pid: u32,
    /// The start time in hundredths of a second since boot: field 22 of `/proc/PID/stat`.
    pub start_ticks: u64,
}

impl ProcessId {
    /// Returns the time between the boot and the start of the process.
    #[must_use]
    pub fn since_boot(self) -> Duration {
        Duration::from_millis(self.start_ticks.saturating_mul(10))
    }
}

/// The attributes of a process that rarely change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcessInfo {
    /// The kernel's name for it, of at most 15 bytes for a user process.
    pub name: String,
    /// The arguments. A kernel thread or zombie has none, and `None` means that they were not read.
    pub command: Option<Vec<String>>,
    /// The effective user.
    pub uid: Option<u32>,
    /// That user's name.
    pub user: Option<String>,
    /// The path of its most specific cgroup.
    pub cgroup: Option<Arc<str>>,
    /// Its other cgroups apart from the root, where cgroup v1 hierarchies differ.
    pub other_cgroups: Vec<Arc<str>>,
    /// The systemd unit in its cgroup path.
    pub unit: Option<String>,
    /// The soft limit on open files.
    pub fd_limit: Option<u64>,
    /// Whether it is a kernel thread.
    pub is_kernel_thread: bool,
    /// The name of its application, if another one runs the same command. One from its directory starts with `/`.
    ///
    /// It is no part of the serialized layout, which earlier releases have fixed:
    /// see [`Sample::applications`](crate::Sample::applications).
    #[serde(skip)]
    pub application: Option<Arc<str>>,
}

impl ProcessInfo {
    /// Returns the untruncated name, or `None` if the name may be truncated and the command line does not have it.
    #[must_use]
    pub fn whole_name(&self) -> Option<&str> {
        if let Some(prefix) = self.name.strip_suffix(MAIN_THREAD) {
            let program = || self.command.as_ref()?.first()?.rsplit('/').next();
            return prefix.strip_suffix('-').or_else(program);
        }
        if self.name.len() < NAME_BYTES {
            return Some(&self.name);
        }
        // The truncation may have split a character.
        let kept = self.name.strip_suffix('\u{fffd}').unwrap_or(&self.name);
        // A script comes after its interpreter and at most one option.
        let arguments = self.command.iter().flatten().take(3);
        // A server may replace its arguments by a title, such as `NAME: worker`.
        let paths = arguments.flat_map(|argument| argument.split(' ').take(1).chain([argument.as_str()]));
        let mut names = paths.filter_map(|path| path.rsplit('/').next()?.split([' ', ':']).next());
        names.find(|name| name.starts_with(kept))
    }

    /// Returns the whole name if it is known, and otherwise the kernel's.
    #[must_use]
    pub fn display_name(&self) -> &str {
        self.whole_name().unwrap_or(&self.name)
    }
}

/// The storage I/O of a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcessIo {
    /// Bytes fetched from storage.
    pub read_bytes: u64,
    /// Bytes sent to storage, or dirtied in the page cache.
    pub write_bytes: u64,
    /// Dirtied bytes that were discarded before writeback.
    pub cancelled_write_bytes: u64,
}

/// A process. Its counters cover all of its threads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Process {
    /// Its identity.
    pub id: ProcessId,
    /// The parent's pid.
    pub ppid: u32,
    /// Its name, command, user and cgroup.
    pub info: Arc<ProcessInfo>,
    /// The state letter of `ps`, such as `R`, `S`, `D` or `Z`.
    pub state: char,
    /// The nice value.
    pub nice: i8,
    /// The number of threads. It is 0 for a process that ended before it was sampled, of which only the identity, parent
    /// and `info` are known.
    pub threads: u32,
    /// The CPU time in user and kernel mode.
    pub cpu_time: Duration,
    /// The part of it in kernel mode.
    pub system_time: Duration,
    /// The CPU time of the children that it has waited for.
    pub children_cpu_time: Duration,
    /// Resident memory.
    pub rss: u64,
    /// The size of its address space.
    pub virtual_size: u64,
    /// Memory that is swapped out.
    pub swap: Option<u64>,
    /// Page faults that needed I/O.
    pub major_faults: u64,
    /// Storage I/O. The kernel adds that of children when they are waited for.
    pub io: Option<ProcessIo>,
    /// The number of open descriptors.
    pub fds: Option<u32>,
    /// The kernel function that it waits in, in state `D`.
    pub wait_channel: Option<Arc<str>>,
}

/// A process that ended with a non-zero status or by a signal.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcessExit {
    /// When it ended.
    pub time: Timestamp,
    /// Its pid.
    pub pid: u32,
    /// The parent's pid.
    pub ppid: Option<u32>,
    /// Its name.
    pub name: Option<String>,
    /// The exit status, if it exited and that is known.
    pub code: Option<i32>,
    /// The signal, if it was killed and that is known.
    pub signal: Option<i32>,
    /// How long it ran.
    pub lifetime: Option<Duration>,
    /// Its position in the sequence of processes that its parent started. Only differences are meaningful.
    pub sibling_index: Option<u32>,
    /// Whether it is known to be a copy of its parent that ran no other program, as a subshell or worker is.
    pub is_fork: bool,
    /// Its last known state.
    pub process: Option<Arc<Process>>,
}

/// A process that the OOM killer ended.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OomKill {
    /// When it was killed.
    pub time: Timestamp,
    /// Its pid.
    pub pid: Option<u32>,
    /// Its name.
    pub name: Option<String>,
    /// The cgroup whose limit was reached, or `None` for the machine's memory.
    pub cgroup: Option<Arc<str>>,
    /// Its resident memory at that time.
    pub rss: Option<u64>,
    /// Its last known state.
    pub process: Option<Arc<Process>>,
    /// Whether the victim is a guess from the counters, because the kernel's log is unreadable.
    pub is_inferred: bool,
}
