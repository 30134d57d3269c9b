//! Runs a short command under a deadline.

use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use qd_os::descriptors::{memory_file, read_whole};

/// Returns the trimmed output of a command that succeeds within `timeout`. One that takes longer is killed.
pub(crate) fn output(command: &mut Command, timeout: Duration) -> Option<String> {
    // A pipe would stay open for as long as any descendant lives.
    let out = memory_file(&[]).ok()?;
    command
        .stdin(Stdio::null())
        .stdout(out.try_clone().ok()?)
        .stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    let deadline = Instant::now() + timeout;
    while matches!(child.try_wait(), Ok(None)) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
    let _already_exited = child.kill();
    child.wait().ok().filter(|status| status.success())?;
    Some(String::from_utf8_lossy(&read_whole(&out).ok()?).trim().to_owned())
}
