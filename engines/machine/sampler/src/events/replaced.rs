//! Exits without any help from the kernel: a process that was replaced by the same command.

use std::{sync::Arc, time::Duration};

use qd_host_model::{Process, ProcessExit, Sample};

use crate::events::by_pid;

/// The most ended processes that are examined in one sample.
const MAX_CANDIDATES: usize = 32;
/// A process that ran longer did not fail at its start.
const MAX_LIFETIME: Duration = Duration::from_secs(60);
/// Programs that loops run in order to wait.
const WAITING_PROGRAMS: &[&str] = &[
    "sleep",
    "usleep",
    "timeout",
    "inotifywait",
    "iostat",
    "ping",
    "top",
    "vmstat",
];

/// Returns the ended processes whose parent ran their command once before this sample, and runs it once now.
pub(crate) fn find(sample: &Sample, earlier: &[Arc<Process>], vanished: &[&Arc<Process>]) -> Vec<ProcessExit> {
    let lifetime = |process: &Process| sample.uptime.saturating_sub(process.id.since_boot());
    let is_replaced = |old: &Process| {
        let is_same = |other: &&Arc<Process>| other.ppid == old.ppid && other.info.command == old.info.command;
        // A worker has its parent's command, and pools replace their workers routinely.
        let is_worker = by_pid(earlier, old.ppid).is_none_or(|parent| parent.info.command == old.info.command);
        !is_worker
            && earlier.iter().filter(is_same).count() == 1
            && sample.processes.iter().filter(is_same).count() == 1
    };
    vanished
        .iter()
        .filter(|old| old.info.command.as_ref().is_some_and(|command| !command.is_empty()))
        .filter(|old| lifetime(old) <= MAX_LIFETIME && !WAITING_PROGRAMS.contains(&old.info.name.as_str()))
        .take(MAX_CANDIDATES)
        .filter(|old| is_replaced(old))
        .map(|old| ProcessExit {
            time: sample.time,
            pid: old.id.pid,
            ppid: Some(old.ppid),
            name: Some(old.info.name.clone()),
            process: Some(Arc::clone(old)),
            ..ProcessExit::default()
        })
        .collect()
}
