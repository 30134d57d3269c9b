//! Finds the session that a command runs in from its ancestors, since sudo removes the session's variables.

use std::{fs, os::unix::fs::MetadataExt};

use qd_probe_loader::{child_pids, parent_pid};

fn runs(pid: u32, subcommand: &str) -> bool {
    // Reading the arguments of another program can block.
    fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"qd\n")
        && fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|words| words.split(|byte| *byte == 0).nth(1) == Some(subcommand.as_bytes()))
}

/// Returns the process that is the parent of the session's shells and of its server.
fn holder() -> Option<u32> {
    std::iter::successors(parent_pid(std::process::id()), |pid| parent_pid(*pid)).find(|pid| runs(*pid, "hold"))
}

pub(super) fn server_pid() -> Option<u32> {
    child_pids(holder()?).into_iter().find(|pid| runs(*pid, "server"))
}

/// Returns whether the session is another user's, as it is under sudo.
pub(super) fn is_foreign() -> bool {
    let owner = holder()
        .and_then(|pid| fs::metadata(format!("/proc/{pid}/task")).ok())
        .map(|process| process.uid());
    let owner = owner.or_else(|| std::env::var("SUDO_UID").ok()?.parse().ok());
    owner.is_some_and(|uid| uid != rustix::process::geteuid().as_raw())
}
