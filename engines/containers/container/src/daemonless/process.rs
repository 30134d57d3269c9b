//! Processes, signals and namespaces.

use std::{
    fs::{self, File},
    os::fd::{AsFd, OwnedFd},
    time::{Duration, Instant},
};

use qd_core::{Clock, RealClock, Timestamp};
use qd_os::process::{Field, Stat, pids, to_pid};
use rustix::{
    mount::MountPropagationFlags,
    process::{Pid, PidfdFlags, Signal},
    thread::UnshareFlags,
};

use crate::daemonless::{Container, Error, error::IoContext};

/// The names of signals 1 to 31 on x86-64 and aarch64.
const SIGNAL_NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT \
    STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
/// `SIGRTMIN` as Docker and glibc number it.
const FIRST_REALTIME_SIGNAL: i32 = 34;
const LAST_SIGNAL: i32 = 64;

/// Parses a signal such as `TERM`, `SIGTERM`, `SIGRTMIN+3` or `15`.
///
/// # Errors
/// When there is no such signal.
pub fn parse_signal(text: &str) -> Result<i32, Error> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let named = SIGNAL_NAMES.split(' ').zip(1..).find(|(known, _)| *known == name);
    let number = match name.strip_prefix("RTMIN") {
        Some("") => Some(FIRST_REALTIME_SIGNAL),
        Some(offset) => offset.parse::<u8>().ok().map(|n| FIRST_REALTIME_SIGNAL + i32::from(n)),
        None => named.map(|(_, number)| number).or_else(|| text.parse().ok()),
    };
    number
        .filter(|number| (1..=LAST_SIGNAL).contains(number))
        .ok_or_else(|| {
            Error::Invalid(format!(
                "invalid signal `{text}`: expected a name such as TERM, or 1-64"
            ))
        })
}

pub(crate) fn now() -> Timestamp {
    RealClock::new().now().wall
}

pub(crate) fn is_rootless() -> bool {
    !rustix::process::geteuid().is_root()
}

pub(crate) fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim().to_owned()
}

/// Polls `condition` and returns whether it became true in time.
pub(crate) fn wait_until(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !condition() {
        if start.elapsed() >= timeout {
            return false;
        }
        std::thread::sleep((start.elapsed() / 4).clamp(Duration::from_millis(1), Duration::from_millis(50)));
    }
    true
}

/// A handle that never refers to a later process with the same ID. It becomes readable when the process exits.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) pidfd: OwnedFd,
    pub(crate) pid: Pid,
    pub(crate) start_ticks: u64,
}

impl Process {
    pub(crate) fn open(number: u32) -> Option<Self> {
        let pid = to_pid(number)?;
        let pidfd = rustix::process::pidfd_open(pid, PidfdFlags::empty()).ok()?;
        let start_ticks = Stat::read(number)?.get(Field::StartTime)?;
        Some(Self {
            pidfd,
            pid,
            start_ticks,
        })
    }

    /// Returns the first process of a container unless it has exited.
    pub(crate) fn from_container(container: &Container) -> Option<Self> {
        let run = container.run.as_ref().filter(|run| run.boot_id == boot_id())?;
        Self::open(container.pid?).filter(|process| process.start_ticks == run.start_ticks && !process.has_exited())
    }

    pub(crate) fn has_exited(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let mut fds = [PollFd::new(&self.pidfd, PollFlags::IN)];
        poll(&mut fds, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Sends a signal. A process that has exited is not an error.
    pub(crate) fn signal(&self, number: i32) -> Result<(), Error> {
        parse_signal(&number.to_string())?;
        // SAFETY: the number is a valid signal. It goes to another program, so our libc's reserved ones do not matter.
        #[allow(unsafe_code)]
        let signal = unsafe { Signal::from_raw_unchecked(number) };
        match rustix::process::pidfd_send_signal(&self.pidfd, signal) {
            Err(rustix::io::Errno::SRCH) => Ok(()),
            result => result.context(format_args!("signal process {}", self.pid)),
        }
    }

    /// Joins the namespace `/proc/PID/ns/KIND`. The caller must have one thread.
    pub(crate) fn join_namespace(&self, kind: &str) -> Result<(), Error> {
        let operation = format!("join the container's {kind} namespace");
        let namespace = File::open(format!("/proc/{}/ns/{kind}", self.pid)).context(&operation)?;
        rustix::thread::move_into_link_name_space(namespace.as_fd(), None).context(&operation)
    }
}

/// Kills every process that sees a mount whose source is `label`, and returns whether there was one.
pub(crate) fn kill_by_mount(label: &str) -> bool {
    let (source, mut found) = (format!(" {label} "), false);
    for pid in pids() {
        if let Some(process) = Process::open(pid)
            && let Ok(mounts) = fs::read(format!("/proc/{pid}/mountinfo"))
            && String::from_utf8_lossy(&mounts).contains(&source)
        {
            found |= process.signal(libc::SIGKILL).is_ok();
        }
    }
    found
}

pub(crate) fn unshare(flags: UnshareFlags) -> rustix::io::Result<()> {
    // SAFETY: only `FILES` can invalidate another thread's descriptors, and it is excluded.
    #[allow(unsafe_code)]
    unsafe {
        rustix::thread::unshare_unsafe(flags - UnshareFlags::FILES)
    }
}

/// Creates a mount namespace that follows the host's mounts and keeps its own private.
pub(crate) fn create_mount_namespace() -> Result<(), Error> {
    let downstream = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
    let has_sys_admin = rustix::thread::capabilities(None)
        .is_ok_and(|sets| sets.effective.contains(rustix::thread::CapabilitySet::SYS_ADMIN));
    unshare(UnshareFlags::NEWNS)
        .and_then(|()| rustix::mount::mount_change("/", downstream))
        .context(if has_sys_admin {
            "create a mount namespace (a security module, such as a restriction of user namespaces, may forbid it)"
        } else {
            "create a mount namespace (it needs CAP_SYS_ADMIN or unrestricted user namespaces)"
        })
}

/// Creates a user namespace whose root is the current user. The caller must have one thread.
pub(crate) fn create_user_namespace() -> Result<(), Error> {
    let (uid, gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let create = || {
        unshare(UnshareFlags::NEWUSER)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("0 {uid} 1"))?;
        fs::write("/proc/self/gid_map", format!("0 {gid} 1"))
    };
    let check = if uid == 0 { "Check" } else { "Run as root, or check" };
    create().map_err(|error| {
        Error::run(format!(
            "cannot create a user namespace: {error}. {check} the sysctls user.max_user_namespaces, \
             kernel.unprivileged_userns_clone and kernel.apparmor_restrict_unprivileged_userns"
        ))
    })
}

/// Continues in a child with its own session, default signal actions and only the standard streams open.
///
/// The process must have one thread and must not own further descriptors.
#[allow(unsafe_code)]
pub(crate) fn daemonize() -> Result<(), Error> {
    let names = |dir| Vec::from_iter(fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.file_name()));
    if names("/proc/self/task").len() != 1 {
        return Err(Error::run("the monitor needs /proc and a single thread"));
    }
    // SAFETY: the process has one thread, so the child inherits no lock that is held.
    match unsafe { libc::fork() } {
        0 => {}
        -1 => return Err(std::io::Error::last_os_error()).context("start the monitor"),
        _ => std::process::exit(0),
    }
    let descriptors = names("/proc/self/fd");
    let numbers = descriptors.iter().filter_map(|name| name.to_str()?.parse::<i32>().ok());
    for fd in numbers.filter(|fd| *fd > 2) {
        // SAFETY: no value in this process owns the descriptor. The one of the listing itself fails with `EBADF`.
        unsafe { libc::close(fd) };
    }
    for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGCHLD] {
        // SAFETY: the default action runs no code of ours.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
    rustix::process::umask(0o022.into());
    rustix::process::setsid().context("start the monitor")?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).context("start the monitor")
}
