//! Takes hung directories out of the environment of the commands that examine a sick machine.
//!
//! `PATH` often begins in the home directory, where starting `journalctl` or `systemctl` would then block.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::ArgMatches;
use qd_command::output::print_stderr;
use qd_os::{
    mounts,
    process::{Field, Stat},
};

/// Returns whether a command only examines. Others start sessions or services, which would keep the changed variables.
fn only_examines(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some(("doctor" | "host" | "top" | "why", _)) => true,
        Some(("logs", logs)) => matches!(
            logs.subcommand_name(),
            Some("fields" | "list" | "patterns" | "query" | "show" | "stats" | "tail")
        ),
        _ => false,
    }
}

fn responds(variable: &str, dir: &Path) -> bool {
    let report = |error: &std::io::Error| print_stderr(&format!("ignoring {} in {variable}: {error}", dir.display()));
    mounts::check(dir).inspect_err(report).is_ok()
}

fn usable_path() -> Option<OsString> {
    let all = Vec::from_iter(env::split_paths(&env::var_os("PATH")?));
    let usable = Vec::from_iter(all.iter().filter(|dir| responds("PATH", dir)));
    (usable.len() < all.len()).then(|| env::join_paths(usable).ok())?
}

fn usable_temp_dir() -> Option<OsString> {
    if responds("TMPDIR", &env::temp_dir()) {
        return None;
    }
    let mut others = ["/tmp", "/var/tmp", "/dev/shm"].into_iter().map(PathBuf::from);
    let usable = others.find(|dir| mounts::responds(dir) && dir.is_dir());
    Some(usable.unwrap_or_else(|| mounts::NO_DIRECTORY.into()).into())
}

/// Changes `PATH` and `TMPDIR` if they name directories that hang, and reports that.
#[allow(unsafe_code, reason = "changes the environment")]
pub(crate) fn avoid_hung_directories(matches: &ArgMatches) {
    if !only_examines(matches) {
        return;
    }
    let is_only_thread = || Stat::read(std::process::id()).is_some_and(|stat| stat.get(Field::Threads) == Some(1_u32));
    for (name, value) in [("PATH", usable_path()), ("TMPDIR", usable_temp_dir())] {
        if let Some(value) = value.filter(|_| is_only_thread()) {
            // SAFETY: this is the only thread.
            unsafe { env::set_var(name, value) };
        }
    }
}
