//! Recognises qd's own processes.

use qd_host_model::{Process, Sample};

/// The subcommands that run a user's workload.
const ENGINES: [&str; 8] = ["proxy", "kv", "vm", "worker", "pod", "container", "build", "run"];

/// Returns whether a process is qd's sampler, session, client, root helper or collector.
#[must_use]
pub fn is_console(sample: &Sample, process: &Process) -> bool {
    let info = &process.info;
    let program = info.command.iter().flatten().next().unwrap_or(&info.name);
    let is_qd = program.rsplit('/').next() == Some("qd") || program.contains("/quarterdeck/collector-");
    let mut arguments = info.command.iter().flatten().skip(1);
    process.id.pid == sample.machine.sampler_pid || is_qd && !arguments.any(|word| ENGINES.contains(&word.as_str()))
}

/// Returns whether a process's calls to a store are those of qd's panes, and so no part of the store's work.
#[must_use]
pub fn is_store_viewer(sample: &Sample, process: &Process) -> bool {
    // Under another name, as in the demo, this executable is a service like any other.
    let has_own_name = process.info.name == "qd" || process.id.pid == sample.machine.sampler_pid;
    has_own_name && is_console(sample, process)
}
