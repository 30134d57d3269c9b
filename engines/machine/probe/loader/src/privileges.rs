//! Checks of capabilities and kernel features, made before anything is loaded.

use std::{fs, path::Path};

use aya::Btf;
use rustix::{
    process::{Resource, Rlimit, getrlimit, setrlimit},
    thread::{CapabilitySet, capabilities},
};

use crate::LoadError;

const KERNEL_BTF: &str = "/sys/kernel/btf/vmlinux";

/// A capability that a probe may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// Loading programs and creating maps.
    Bpf,
    /// Tracing programs and perf events.
    Perfmon,
    /// Network programs.
    NetAdmin,
    /// Access to other users' files below `/proc/PID`.
    SysPtrace,
    /// Uprobes on most kernels.
    SysAdmin,
}

impl Capability {
    /// The capabilities of every tracing program.
    pub const TRACING: [Self; 2] = [Self::Bpf, Self::Perfmon];

    /// Returns the name in capabilities(7).
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bpf => "CAP_BPF",
            Self::Perfmon => "CAP_PERFMON",
            Self::NetAdmin => "CAP_NET_ADMIN",
            Self::SysPtrace => "CAP_SYS_PTRACE",
            Self::SysAdmin => "CAP_SYS_ADMIN",
        }
    }

    /// Returns the capabilities of which the kernel accepts any one.
    fn alternatives(self) -> CapabilitySet {
        match self {
            Self::Bpf => CapabilitySet::BPF | CapabilitySet::SYS_ADMIN,
            Self::Perfmon => CapabilitySet::PERFMON | CapabilitySet::SYS_ADMIN,
            Self::NetAdmin => CapabilitySet::NET_ADMIN,
            Self::SysPtrace => CapabilitySet::SYS_PTRACE,
            Self::SysAdmin => CapabilitySet::SYS_ADMIN,
        }
    }

    pub(crate) fn list(all: &[Self]) -> String {
        let names: Vec<_> = all.iter().map(|capability| capability.as_str()).collect();
        match names.split_last() {
            Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
            _ => names.concat(),
        }
    }
}

/// Fails with the capabilities that this process lacks. Also raises the limit on locked memory, which maps count
/// against before Linux 5.11.
pub fn require(needed: &[Capability]) -> Result<(), LoadError> {
    let sets = capabilities(None).map_err(|error| LoadError::failed("read the process's capabilities", &error))?;
    let is_missing = |capability: &Capability| !sets.effective.intersects(capability.alternatives());
    let missing: Vec<_> = needed.iter().copied().filter(is_missing).collect();
    if !missing.is_empty() {
        return Err(LoadError::Capabilities(missing));
    }
    let is_initial = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    if !fs::read_to_string("/proc/self/uid_map").map_or(true, is_initial) {
        return Err(LoadError::Unsupported(format!(
            "a probe needs {} on the host, and this process is in a user namespace, as in a rootless container",
            Capability::list(needed)
        )));
    }
    let raise = |limit| {
        let (current, maximum) = (limit, limit);
        setrlimit(Resource::Memlock, Rlimit { current, maximum })
    };
    let _unchanged = raise(None).or_else(|_| raise(getrlimit(Resource::Memlock).maximum));
    Ok(())
}

/// Reads the running kernel's type information.
pub fn kernel_btf() -> Result<Btf, LoadError> {
    if !Path::new(KERNEL_BTF).exists() {
        return Err(LoadError::Unsupported(format!(
            "{KERNEL_BTF} not found: probes need a kernel with BTF (CONFIG_DEBUG_INFO_BTF) and a mounted /sys"
        )));
    }
    Btf::from_sys_fs().map_err(|error| LoadError::failed(format!("read {KERNEL_BTF}"), &error))
}
