//! Loads eBPF objects, selects the traced processes and reads ring buffers.
//!
//! An object includes `bpf/probe.h`, is compiled by `bpf/build` and embedded with [`include_bytes_aligned`].
//! [`Probe::load`] loads it for a [`Target`]. Nothing is pinned, so everything detaches when the process exits.
//! A [`Throttle`] measures the cost of an object that includes `bpf/cost.h`, and keeps it within a [`Budget`].

mod budget;
mod cgroup;
mod error;
mod event;
mod privileges;
mod probe;
mod target;
mod throttle;

pub use aya::include_bytes_aligned;
pub use budget::{Budget, Overhead, ParseBudgetError, Usage};
pub use cgroup::Cgroup;
pub use error::LoadError;
pub use event::{Header, KernelClock, c_string, split_event};
pub use privileges::{Capability, kernel_btf, require};
pub use probe::{Object, Probe, Progress};
pub use target::{Target, child_pids, parent_pid, start_ticks};
pub use throttle::Throttle;
