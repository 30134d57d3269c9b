//! The demo's stand-ins for `supervise` and `svc` of daemontools, so that qd restarts its services as it does others.

use std::{fs, os::unix::net::UnixDatagram, path::Path, process::Command, time::Duration};

use qd_command::{Failure, ResultExt};
use rustix::process::{Pid, Signal, kill_process};

use super::programs::as_child;

/// Relative to a service's directory, whose own path may be too long for a socket.
const CONTROL_SOCKET: &str = "supervise/control";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESTART_DELAY: Duration = Duration::from_millis(300);

/// Runs the script `run` of a directory, again whenever it has ended.
pub(super) fn supervise(dir: &Path) -> Result<(), Failure> {
    std::env::set_current_dir(dir).context(dir.display())?;
    fs::create_dir_all("supervise")?;
    let control = UnixDatagram::bind(CONTROL_SOCKET).context(format_args!("cannot bind {CONTROL_SOCKET}"))?;
    control.set_read_timeout(Some(POLL_INTERVAL))?;
    loop {
        // The temporary directory may be mounted noexec.
        let mut shell = Command::new("/bin/sh");
        let mut child = as_child(&mut shell)
            .arg("run")
            .spawn()
            .context("cannot start /bin/sh")?;
        while child.try_wait()?.is_none() {
            // Until the child is reaped, no other process can have its pid.
            if control.recv(&mut [0]).is_ok() {
                let _exited = kill_process(Pid::from_child(&child), Signal::TERM);
            }
        }
        std::thread::sleep(RESTART_DELAY);
    }
}

/// Makes the supervisor of a directory end its service, which it then starts again.
pub(super) fn restart(dir: &Path) -> Result<(), Failure> {
    let sent = std::env::set_current_dir(dir).and_then(|()| UnixDatagram::unbound()?.send_to(b"t", CONTROL_SOCKET));
    sent.map(drop).context(format_args!("cannot control {}", dir.display()))
}
