//! Runs a child for as long as the session wants it.

use std::{
    io,
    os::{fd::AsFd, unix::process::ExitStatusExt},
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};

use crate::{Channel, channel::wait_readable};

/// The time that a child has between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the child's pipes, and later its exit status. The child is terminated when the channel closes.
pub(super) fn run(command: &mut Command, channel: &Channel) -> io::Result<()> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    let result = supervise(&mut child, channel);
    let _has_exited = child.kill();
    let status = child.wait()?;
    channel.respond(result.map(|()| status.into_raw()))
}

fn supervise(child: &mut Child, channel: &Channel) -> io::Result<()> {
    let pid = Pid::from_child(child);
    let pidfd = pidfd_open(pid, PidfdFlags::empty())?;
    if let (Some(input), Some(output), Some(errors)) = (child.stdin.take(), child.stdout.take(), child.stderr.take()) {
        channel.respond_with(Ok(()), &[input.as_fd(), output.as_fd(), errors.as_fd()])?;
    }
    let [has_exited, _] = wait_readable([pidfd.as_fd(), channel.0.as_fd()], None)?;
    if !has_exited {
        kill_process(pid, Signal::TERM)?;
        wait_readable([pidfd.as_fd()], Some(STOP_TIMEOUT))?;
    }
    Ok(())
}
