//! The session that a probe runs in.

use qd_command::session::{holder, runs, session_owner};
use qd_probe_loader::child_pids;

pub(super) fn server_pid() -> Option<u32> {
    child_pids(holder()?).into_iter().find(|pid| runs(*pid, "server"))
}

/// Returns whether the session is another user's, as it is under sudo.
pub(super) fn is_foreign() -> bool {
    let owner = session_owner().or_else(|| std::env::var("SUDO_UID").ok()?.parse().ok());
    owner.is_some_and(|uid| uid != rustix::process::geteuid().as_raw())
}
