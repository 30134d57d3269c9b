//! Starts a session's holder and first server as forks, without loading the executable again.
//!
//! Loading relocates several MiB of data, which takes milliseconds and makes those pages private. A fork shares them.

use std::{
    ffi::OsString,
    io,
    os::{
        fd::{BorrowedFd, RawFd},
        unix::{ffi::OsStringExt, process::CommandExt},
    },
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
};

use qd_command::output::print_stderr;
use qd_pane::Fronts;
use rustix::process::{Pid, PrctlMmMap, configure_virtual_memory_map};
use signal_hook::consts::{SIGBUS, SIGHUP, SIGSEGV, SIGXFSZ};

/// The signals whose handlers use no descriptor: those of Rust's runtime, and those that a holder only survives.
const HARMLESS_HANDLERS: [i32; 4] = [SIGBUS, SIGSEGV, SIGHUP, SIGXFSZ];
/// The exit status of a Rust program that panics.
const PANIC_STATUS: i32 = 101;

/// The numbers in `/proc/self/stat`, starting with the third field.
struct OwnStat(Vec<u64>);

impl OwnStat {
    fn parse(text: &str) -> Option<Self> {
        let fields = text.rsplit_once(')')?.1.split_ascii_whitespace();
        let stat = Self(fields.map(|field| field.parse().unwrap_or(0)).collect());
        (stat.field(47) != 0).then_some(stat)
    }

    /// Returns a field by its number in proc_pid_stat(5).
    fn field(&self, number: usize) -> u64 {
        self.0.get(number - 3).copied().unwrap_or(0)
    }

    /// Returns whether a fork inherits no lock of another thread, and no handler that writes to a descriptor.
    fn allows_fork(&self) -> bool {
        let (threads, handlers) = (self.field(20), self.field(34));
        let harmless: u64 = HARMLESS_HANDLERS.iter().map(|signal| 1 << (signal - 1)).sum();
        threads == 1 && handlers & !harmless == 0
    }
}

/// Runs `command`, which must be a command line of this build, in a fork. `stdio` replaces the first standard streams.
/// Returns `None` if this process cannot fork, in which case the caller spawns the command.
///
/// The fork closes descriptors as `exec` does, so no static may own one yet.
#[allow(unsafe_code, reason = "forks")]
pub(crate) fn start(fronts: Fronts, command: &mut Command, stdio: &[BorrowedFd<'_>]) -> Option<Pid> {
    let stat = OwnStat::parse(&std::fs::read_to_string("/proc/self/stat").ok()?).filter(OwnStat::allows_fork)?;
    // SAFETY: this is the only thread, so the child can run any code.
    let pid = unsafe { libc::fork() };
    if pid != 0 {
        return (pid > 0).then(|| Pid::from_raw(pid)).flatten();
    }
    // The caller's frames own closed descriptors, so the child must never return or unwind into them.
    let status = catch_unwind(AssertUnwindSafe(|| match prepare(&stat, command, stdio) {
        Ok(args) => crate::exit_status(crate::run(fronts, args)).into(),
        Err(error) => {
            print_stderr(&format!("cannot start the session's process: {error}"));
            1
        }
    }));
    std::process::exit(status.unwrap_or(PANIC_STATUS))
}

/// Gives a fork the state that `command` would start with. Returns its command line.
#[allow(unsafe_code, reason = "changes the environment, and closes descriptors")]
fn prepare(stat: &OwnStat, command: &mut Command, stdio: &[BorrowedFd<'_>]) -> io::Result<Vec<OsString>> {
    use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
    for (fd, replace) in stdio.iter().zip([dup2_stdin, dup2_stdout, dup2_stderr]) {
        replace(*fd)?;
    }
    for (name, value) in command.get_envs() {
        match value {
            // SAFETY: a fork has one thread.
            Some(value) => unsafe { std::env::set_var(name, value) },
            // SAFETY: a fork has one thread.
            None => unsafe { std::env::remove_var(name) },
        }
    }
    let args = Vec::from_iter(std::iter::once("qd".into()).chain(command.get_args().map(OsString::from)));
    if publish_command_line(stat, &args).is_err() {
        return Err(command.exec());
    }
    command.get_current_dir().map(std::env::set_current_dir).transpose()?;
    let entries = std::fs::read_dir("/proc/self/fd")?.collect::<io::Result<Vec<_>>>()?;
    let numbers = entries
        .into_iter()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    // Collecting closes the directory first.
    for fd in Vec::<RawFd>::from_iter(numbers) {
        // SAFETY: the owners of these descriptors are in frames that the fork never returns to.
        unsafe {
            if libc::fcntl(fd, libc::F_GETFD) == libc::FD_CLOEXEC {
                libc::close(fd);
            }
        }
    }
    Ok(args)
}

/// Makes `/proc` show these arguments and the current environment. Clients of every release find sessions by them.
/// Fails on a kernel without `CONFIG_CHECKPOINT_RESTORE`, and needs no privilege.
#[allow(unsafe_code, reason = "sets the addresses that the kernel stores for the process")]
fn publish_command_line(stat: &OwnStat, args: &[OsString]) -> io::Result<()> {
    let variables = std::env::vars_os().map(|(name, value)| OsString::from_iter([name, "=".into(), value]));
    let (args, environment) = (leak_strings(args.iter().cloned()), leak_strings(variables));
    let map = PrctlMmMap {
        start_code: stat.field(26),
        end_code: stat.field(27),
        start_stack: stat.field(28),
        start_data: stat.field(45),
        end_data: stat.field(46),
        start_brk: stat.field(47),
        // SAFETY: a request for address 0 only returns the current break.
        brk: unsafe { libc::syscall(libc::SYS_brk, 0_usize) } as u64,
        arg_start: args.start,
        arg_end: args.end,
        env_start: environment.start,
        env_end: environment.end,
        auxv: std::ptr::null_mut(),
        auxv_size: 0,
        exe_fd: -1,
    };
    // SAFETY: only the two ranges change, and they are never freed. No allocation has moved the break since it was read.
    Ok(unsafe { configure_virtual_memory_map(&map) }?)
}

/// Stores strings for the life of the process, each with a NUL, and returns their addresses.
fn leak_strings(strings: impl Iterator<Item = OsString>) -> std::ops::Range<u64> {
    // An empty list needs a valid address too.
    let mut bytes = Vec::with_capacity(1);
    bytes.extend(strings.flat_map(|string| string.into_vec().into_iter().chain([0])));
    let range = bytes.leak().as_ptr_range();
    range.start.expose_provenance() as u64..range.end.expose_provenance() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_thread_without_signal_pipes_forks() {
        let allows = |threads: u32, handlers: u64| {
            let before = "7 (a) b) R 1 7 7 34816 -1 4194304 1265 0 0 0 0 0 0 0 20 0";
            let text = format!("{before} {threads} {}{handlers} {}", "9 ".repeat(13), "9 ".repeat(18));
            OwnStat::parse(&text).unwrap().allows_fork()
        };
        assert!(allows(1, 0x440) && allows(1, 0x100_0441));
        assert!(!allows(2, 0x440));
        // SIGCHLD and SIGWINCH.
        assert!(!allows(1, 0x1_0440) && !allows(1, 0x800_0440));
        // gVisor reports no addresses.
        assert!(OwnStat::parse(&format!("7 (qd) R {}", "0 ".repeat(49))).is_none());
    }
}
