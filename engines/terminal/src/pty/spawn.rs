//! Starts a program on a new pseudo-terminal.

use std::{
    ffi::OsString,
    io,
    os::fd::{BorrowedFd, OwnedFd},
    path::Path,
};

use portable_pty::{CommandBuilder, PtySize, native_pty_system};
use rustix::{fs::OFlags, process::Pid};

use super::{SpawnSpec, size_of};
use crate::{
    TerminalError,
    program::{check_program, directory, environment},
};

/// Starts a child on a new PTY. Returns the non-blocking master and the PID.
pub(crate) fn open(spec: &SpawnSpec) -> Result<(OwnedFd, Option<Pid>), TerminalError> {
    let program = spec
        .command
        .first()
        .filter(|p| !p.is_empty())
        .ok_or(TerminalError::EmptyCommand)?;
    let size = size_of(spec);
    let mut command = CommandBuilder::from_argv(spec.command.iter().map(OsString::from).collect());
    environment(&mut command, spec);
    let cwd = directory(spec.cwd.as_deref(), command.get_env("HOME").map(Path::new));
    command.env("PWD", &cwd);
    command.cwd(&cwd);
    check_program(program, &cwd, command.get_env("PATH"))?;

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

    let child = pair.slave.spawn_command(command).map_err(|e| TerminalError::Spawn {
        program: program.clone(),
        cwd: cwd.clone(),
        reason: e.root_cause().to_string(),
    })?;
    // Dropping the handle neither kills nor reaps the child. Only the PID is needed.
    let pid = child.process_id().and_then(qd_os::process::to_pid);
    Ok((master, pid))
}
