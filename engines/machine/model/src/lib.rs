//! The samples and findings of the host engine.
//!
//! A [`Sample`] holds raw counters; an [`Interval`] turns two of them into rates. `None` is an unknown value, which is
//! never shown as zero. Sizes are in bytes. Names come from other programs and may contain control characters.

mod cgroup;
mod change;
mod container;
pub mod details;
pub mod evidence;
mod finding;
mod graph;
mod interval;
mod network;
pub mod postmortem;
mod process;
mod sample;
mod snapshot;
mod storage;
pub mod stores;
mod system;
mod workload;

pub use cgroup::{Cgroup, Throttling, Unit};
pub use change::{Change, ChangeKind, is_runtime, related_changes};
pub use container::{container_id, short_container_id};
pub use finding::{Culprit, Finding, FindingEvent};
pub use graph::{Edge, edges, edges_from_calls};
pub use interval::Interval;
pub use network::{Interface, Protocol, Socket, SocketState, TcpCounters};
pub use process::{OomKill, Process, ProcessExit, ProcessId, ProcessInfo, ProcessIo};
pub use sample::{Machine, Sample};
pub use snapshot::{HostSnapshot, HostState, TrendPoint};
pub use storage::{DeletedFile, Disk, Filesystem, FilesystemUsage};
pub use system::{Cpu, CpuTimes, KernelTables, Memory, Pressure, PressureLine, Pressures, Usage};
pub use workload::{Container, Volume};
