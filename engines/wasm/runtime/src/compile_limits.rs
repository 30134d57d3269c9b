//! The CPU time and memory that one compilation may use.

use std::{env, fs, num::NonZeroU64, path::Path};

use rustix::process::{Resource, getrlimit};

use crate::Error;

const DEFAULT_CPU_SECONDS: u64 = 300;
const DEFAULT_MEMORY_MIB: u64 = 2048;
/// The default on a machine that has nearly no memory left. The compiler's process needs a part of it to start.
const MIN_MEMORY_MIB: u64 = 128;

/// The limits of the compiler's process.
#[derive(Clone, Copy)]
pub(crate) struct CompileLimits {
    pub(crate) cpu_seconds: u64,
    pub(crate) memory_mib: u64,
}

impl CompileLimits {
    /// Returns the limits from the environment or the defaults, but none above this process's own.
    pub(crate) fn read() -> Result<Self, Error> {
        let cpu_seconds = variable("QD_WASM_COMPILE_SECONDS")?.unwrap_or(DEFAULT_CPU_SECONDS);
        let memory_mib = variable("QD_WASM_COMPILE_MIB")?.unwrap_or_else(default_memory_mib);
        let inherited = |resource| getrlimit(resource).current.unwrap_or(u64::MAX);
        Ok(Self {
            cpu_seconds: cpu_seconds.min(inherited(Resource::Cpu)),
            memory_mib: memory_mib.min(inherited(Resource::Data) >> 20),
        })
    }
}

fn variable(name: &'static str) -> Result<Option<u64>, Error> {
    let Some(value) = env::var_os(name).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let number = value.to_string_lossy().parse::<NonZeroU64>();
    Ok(Some(number.map_err(|_| Error::InvalidLimit(name))?.get()))
}

/// Leaves a quarter of the available memory to others. systemd and Kubernetes stop a whole service after the kernel has
/// killed one of its processes, so the compiler has to fail before that.
fn default_memory_mib() -> u64 {
    let machine = read_field(Path::new("/proc/meminfo"), "MemAvailable:").map(|kib| kib << 10);
    let available = machine.into_iter().chain(cgroup_available_bytes()).min();
    available.map_or(DEFAULT_MEMORY_MIB, |bytes| {
        ((bytes >> 20) / 4 * 3).clamp(MIN_MEMORY_MIB, DEFAULT_MEMORY_MIB)
    })
}

/// Returns the least unused memory of this process's cgroup (v2) and its ancestors, if one of them has a limit.
fn cgroup_available_bytes() -> Option<u64> {
    let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = cgroups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let available = Path::new(own).ancestors().filter_map(|cgroup| {
        let dir = Path::new("/sys/fs/cgroup").join(cgroup);
        let limit = read_field(&dir.join("memory.max"), "")?;
        Some(limit.saturating_sub(read_field(&dir.join("memory.stat"), "anon ")?))
    });
    available.min()
}

/// Returns the number after `prefix` in the first line of a file that starts with it.
fn read_field(file: &Path, prefix: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(prefix))?;
    rest.split_whitespace().next()?.parse().ok()
}
