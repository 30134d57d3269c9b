//! Runs commands for copying, opening URLs and hooks. Each has its own thread, so a slow one blocks nothing.

use std::{
    io::Write,
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
};

/// Limits the threads that hung commands can accumulate.
const MAX_RUNNING: usize = 32;
static RUNNING: AtomicUsize = AtomicUsize::new(0);

/// Counts a command as running until it is dropped.
struct RunningGuard;

impl Drop for RunningGuard {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Runs a shell command with `arguments` from `$1` on and `input` on stdin. `None` in `env` unsets a variable.
pub(crate) fn run(line: &str, arguments: &[&str], env: &[(String, Option<String>)], input: Vec<u8>) {
    let place = RunningGuard;
    if RUNNING.fetch_add(1, Ordering::Relaxed) >= MAX_RUNNING {
        tracing::warn!("skipped a command because {MAX_RUNNING} are already running: {line}");
        return;
    }
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line, "sh"]).args(arguments);
    for (k, v) in env {
        match v {
            Some(v) => command.env(k, v),
            None => command.env_remove(k),
        };
    }
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let line = line.to_owned();
    let spawned = std::thread::Builder::new().name("qd-beside".into()).spawn(move || {
        let _place = place;
        match command.spawn() {
            Ok(mut child) => {
                if let Some(mut stdin) = child.stdin.take() {
                    let _ = stdin.write_all(&input);
                }
                match child.wait() {
                    Ok(status) if !status.success() => tracing::warn!("{line}: {status}"),
                    _ => {}
                }
            }
            Err(e) => tracing::warn!("cannot start {line}: {e}"),
        }
    });
    if let Err(e) = spawned {
        tracing::warn!("cannot start a thread for a command: {e}");
    }
}
