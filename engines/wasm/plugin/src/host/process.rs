//! The programs that a plugin runs in the background.

use std::{io, path::Path, process::Stdio};

use qd_plugin_protocol::{CommandResult, RunCommand};
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::log::Log;

/// The limit for each of standard output and standard error.
const MAX_OUTPUT_BYTES: u64 = 4 << 20;

/// The exit code with which zellij reports a program that could not be started.
pub(crate) const NOT_STARTED: i32 = 2;

/// Kills a process group whose leader has not been reaped.
struct GroupGuard(Option<Pid>);

impl Drop for GroupGuard {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            qd_os::process::signal_group(group, Signal::KILL);
        }
    }
}

async fn read(stream: Option<impl AsyncRead + Unpin>, program: &str, log: &Log) -> io::Result<Vec<u8>> {
    let (mut stream, mut bytes) = (stream.ok_or(io::ErrorKind::BrokenPipe)?, Vec::new());
    (&mut stream).take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await?;
    if stream.read(&mut [0]).await? > 0 {
        // Closing the pipe also ends a program that writes endlessly.
        log.warn_once(format!("the output of {program} was cut at {MAX_OUTPUT_BYTES} bytes"));
    }
    Ok(bytes)
}

/// Runs a program without a shell. Dropping the future kills it and its children.
pub(crate) async fn run(command: &RunCommand, cwd: &Path, log: &Log) -> io::Result<CommandResult> {
    let (program, args) = command.argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut process = tokio::process::Command::new(program);
    process
        .args(args)
        .envs(command.env.iter().map(|pair| (&pair.name, &pair.value)))
        .current_dir(cwd)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0);
    // The start waits for the working directory and the program's file.
    let start = move || {
        let child = process.spawn()?;
        let guard = GroupGuard(child.id().and_then(qd_os::process::to_pid));
        io::Result::Ok((child, guard))
    };
    let (mut child, mut guard) = tokio::task::spawn_blocking(start).await??;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let (stdout, stderr) = tokio::try_join!(read(stdout, program, log), read(stderr, program, log))?;
    let status = child.wait().await;
    guard.0 = None;
    Ok(CommandResult {
        exit_code: status?.code(),
        stdout,
        stderr,
        context: Vec::new(),
    })
}
