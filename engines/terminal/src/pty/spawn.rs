//! Starts a program on a new pseudo-terminal.
//!
//! The parent never touches the program's file or a remote working directory. The child does, after it has closed the
//! pipe on which the parent waits for it, so a hung mount stops only that child.

use std::{
    ffi::CString,
    io,
    os::{
        fd::{BorrowedFd, OwnedFd},
        unix::{ffi::OsStrExt, process::CommandExt},
    },
    process::Command,
};

use portable_pty::{PtySize, native_pty_system};
use rustix::{
    fs::{Mode, OFlags},
    process::Pid,
};

use super::{SpawnSpec, size_of};
use crate::{ResolvedProgram, TerminalError};

/// Signals that the session may have inherited as ignored, for example from `nohup`.
const RESET_SIGNALS: [libc::c_int; 6] = [
    libc::SIGALRM,
    libc::SIGCHLD,
    libc::SIGHUP,
    libc::SIGINT,
    libc::SIGQUIT,
    libc::SIGTERM,
];
/// The exit status for a program that cannot be started, as in a shell.
const EXIT_NOT_STARTED: libc::c_int = 127;

/// Starts a child on a new PTY. Returns the non-blocking master and the PID.
pub(crate) fn open(spec: &SpawnSpec, resolved: &ResolvedProgram) -> Result<(OwnedFd, Option<Pid>), TerminalError> {
    let (program, arguments) = spec.command.split_first().ok_or(TerminalError::EmptyCommand)?;
    let (master, slave) = open_pty(spec)?;
    let mut command = Command::new(&resolved.executable);
    command.arg0(program).args(arguments);
    for (name, value) in spec.environment() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.envs(resolved.shell.iter().map(|shell| ("SHELL", shell)));
    command.env("PWD", &resolved.cwd);
    let pid = spawn(command, slave, resolved).map_err(|error| TerminalError::Spawn {
        program: program.clone(),
        cwd: resolved.cwd.clone().into(),
        reason: error.to_string(),
    })?;
    Ok((master, qd_os::process::to_pid(pid)))
}

/// Returns the non-blocking master and the slave of a new PTY.
fn open_pty(spec: &SpawnSpec) -> Result<(OwnedFd, OwnedFd), TerminalError> {
    let size = size_of(spec);
    let pair = native_pty_system()
        .openpty(PtySize {
            rows: size.rows,
            cols: size.cols,
            pixel_width: 0,
            pixel_height: 0,
        })
        .map_err(|e| TerminalError::OpenPty(e.root_cause().to_string()))?;
    let raw = pair
        .master
        .as_raw_fd()
        .ok_or_else(|| TerminalError::OpenPty("no file descriptor".to_owned()))?;
    #[allow(unsafe_code)]
    // SAFETY: `pair.master` owns the descriptor and outlives this borrow, which ends with the duplication.
    let borrowed = unsafe { BorrowedFd::borrow_raw(raw) };
    let io = |doing| move |source: io::Error| TerminalError::Io { doing, source };
    let master = borrowed
        .try_clone_to_owned()
        .map_err(io("duplicating its descriptor"))?;
    let flags = rustix::fs::fcntl_getfl(&master).map_err(|e| io("reading its flags")(e.into()))?;
    rustix::fs::fcntl_setfl(&master, flags | OFlags::NONBLOCK).map_err(|e| io("making it non-blocking")(e.into()))?;
    // portable-pty does not expose the descriptor of its own slave.
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let slave = rustix::pty::ptsname(&master, Vec::new())
        .and_then(|name| rustix::fs::open(name.as_c_str(), flags, Mode::empty()))
        .map_err(|e| io("opening its slave")(e.into()))?;
    Ok((master, slave))
}

/// Starts `command` as a session leader with `slave` as its controlling terminal. Returns its PID.
#[allow(unsafe_code, reason = "prepares the child between fork and exec")]
fn spawn(mut command: Command, slave: OwnedFd, resolved: &ResolvedProgram) -> io::Result<u32> {
    command.stdin(slave.try_clone()?).stdout(slave.try_clone()?);
    command.stderr(slave);
    let remote_dir = if resolved.is_remote {
        Some(CString::new(resolved.cwd.as_bytes())?)
    } else {
        // The parent waits for this change, so `/proc` shows the directory as soon as the PID is known.
        command.current_dir(&resolved.cwd);
        None
    };
    let refusal = format!("cannot enter {}\n", resolved.cwd.display());
    let prepare = move || -> io::Result<()> {
        for signal in RESET_SIGNALS {
            // SAFETY: the default action involves no handler.
            unsafe { libc::signal(signal, libc::SIG_DFL) };
        }
        // SAFETY: a zeroed `sigset_t` is the empty set, and the old mask is not requested.
        unsafe { libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut()) };
        rustix::process::setsid()?;
        rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?;
        portable_pty::unix::close_random_fds();
        if let Some(dir) = &remote_dir
            && rustix::process::chdir(dir.as_c_str()).is_err()
        {
            let _unread = rustix::io::write(rustix::stdio::stderr(), refusal.as_bytes());
            signal_hook::low_level::exit(EXIT_NOT_STARTED);
        }
        Ok(())
    };
    // SAFETY: the closure takes no lock of this process. It only makes system calls and allocates, which the
    // allocators support after a fork.
    unsafe { command.pre_exec(prepare) };
    // Dropping the handle neither kills nor reaps the child.
    Ok(command.spawn()?.id())
}
