//! Sets up the process of a command that runs an engine.

use crate::Failure;

/// Starts an async runtime whose threads have this name.
pub fn runtime(name: &str, workers: usize) -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(|e| Failure::failed(format!("cannot start the async runtime: {e}")))
}

/// Raises the soft limit on open files to the hard one: the usual 1,024 is too few for many connections, files or VMs.
pub fn raise_descriptor_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Each engine copes with running out of descriptors.
    let _unchanged = setrlimit(Resource::Nofile, limit);
}

/// Returns whether the process was started with `nohup`, which a handler would defeat.
pub fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| {
        u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & (1 << (signal_hook::consts::SIGHUP - 1)) != 0)
    })
}
