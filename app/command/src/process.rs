//! Sets up the process of a command that runs an engine.

use std::{
    io,
    sync::{Arc, atomic::AtomicBool},
};

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::{Failure, ResultExt};

/// Starts an async runtime whose threads have this name. It has fewer workers if the system allows no more.
pub fn runtime(name: &str, workers: usize) -> Result<tokio::runtime::Runtime, Failure> {
    const FAILED: &str = "cannot start the async runtime";
    let workers = match qd_os::tasks::fewer_than(workers as u64) {
        Some(shortage) if shortage.spare == 0 => return Err(Failure::failed(format!("{FAILED}: {shortage}"))),
        Some(shortage) => shortage.spare as usize,
        None => workers,
    };
    qd_pane::start_runtime(name, workers).context(FAILED)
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
    mask.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & (1 << (SIGHUP - 1)) != 0))
}

/// Returns the signals that stop a command: SIGINT, SIGTERM, and SIGHUP unless it is ignored.
pub fn stop_signals() -> impl Iterator<Item = i32> {
    let hangup = (!is_hangup_ignored()).then_some(SIGHUP);
    [SIGINT, SIGTERM].into_iter().chain(hangup)
}

/// Returns a flag that SIGINT and SIGTERM set, instead of ending the process.
pub fn stop_flag() -> Result<Arc<AtomicBool>, Failure> {
    let flag = Arc::default();
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&flag)).context("cannot install signal handlers")?;
    }
    Ok(flag)
}

/// Keeps the terminal on standard input in raw mode until it is dropped.
pub struct RawModeGuard(Termios);

impl RawModeGuard {
    /// Enables raw mode. Fails if standard input is not a terminal.
    pub fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Self(before))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        let _terminal_may_be_closed = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Names a server of the demo, so that the model of services can tell it from the others. Elsewhere the process keeps
/// its name, by which scripts find it.
///
/// Call it on the main thread. `assets/programs/quarterdeck.kdl` lists the names.
pub fn set_server_name(name: &std::ffi::CStr) {
    if std::env::var_os("QD_HOST_SCOPE").is_some() {
        let _unchanged = rustix::thread::set_name(name);
    }
}
