//! Runs the monitor in the child `qd traffic-worker`, so that the probe is never loaded into a session's server.
//!
//! The child reads a [`MonitorConfig`] and then [`Control`]s, and writes [`Event`]s, each as a line of JSON. None of its
//! input is used as a path, program or address. It exits when its input closes.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Write},
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::PathBuf,
    process::{Command, Stdio},
    sync::mpsc::{self, Receiver},
};

use qd_probe_loader::{Capability, require};
use qd_root::Worker;
use serde::{Serialize, de::DeserializeOwned};

use crate::{Control, Event, FoldPath, MonitorConfig};

const MAX_INPUT_BYTES: u64 = 16 << 10;
const MAX_EVENT_BYTES: u64 = 16 << 20;

fn write_line(output: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    output.write_all((serde_json::to_string(value)? + "\n").as_bytes())
}

fn read_line<T: DeserializeOwned>(input: &mut dyn BufRead, limit: u64) -> io::Result<Option<T>> {
    let mut line = String::new();
    input.take(limit).read_line(&mut line)?;
    Ok((!line.is_empty()).then(|| serde_json::from_str(&line)).transpose()?)
}

/// Serves the standard input and output, as the child.
pub fn serve(scope: Option<PathBuf>, fold_path: FoldPath) -> io::Result<()> {
    let config = read_line(&mut io::stdin().lock(), MAX_INPUT_BYTES)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let (sender, controls) = mpsc::sync_channel(256);
    std::thread::Builder::new().spawn(move || {
        while let Ok(Some(control)) = read_line(&mut io::stdin().lock(), MAX_INPUT_BYTES) {
            let _is_stuck = sender.try_send(control);
        }
        // The probe must end even if the loop is stuck in a read.
        std::process::exit(0)
    })?;
    crate::run(MonitorConfig { scope, ..config }, fold_path, &controls, &mut |event| {
        write_line(&mut io::stdout(), &event).is_ok()
    })
}

/// Does the same as [`crate::run`], in a child if the root view is on or this process could load the probe.
pub fn run(
    config: MonitorConfig,
    fold_path: FoldPath,
    controls: Receiver<Control>,
    emit: &mut dyn FnMut(Event) -> bool,
) -> io::Result<()> {
    if let Some(helper) = qd_root::current() {
        let (_child, pipes) = helper.worker(Worker::Traffic)?;
        drop(helper);
        return relay(pipes, &config, controls, emit);
    }
    if !config.may_trace || require(&Capability::TRACING).is_err() {
        return crate::run(config, fold_path, &controls, emit);
    }
    let mut command = Command::new(qd_inspect::kernel::OWN_EXECUTABLE);
    command.arg0("qd").arg(Worker::Traffic.subcommand());
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let result = match (child.stdin.take(), child.stdout.take(), child.stderr.take()) {
        (Some(input), Some(output), Some(errors)) => {
            relay([input.into(), output.into(), errors.into()], &config, controls, emit)
        }
        _ => Err(io::ErrorKind::BrokenPipe.into()),
    };
    let _has_exited = child.kill();
    child.wait()?;
    result
}

fn relay(
    pipes: [OwnedFd; 3],
    config: &MonitorConfig,
    controls: Receiver<Control>,
    emit: &mut dyn FnMut(Event) -> bool,
) -> io::Result<()> {
    let [mut input, output, errors] = pipes.map(File::from);
    write_line(&mut input, config)?;
    let forward = move || controls.iter().try_for_each(|control| write_line(&mut input, &control));
    std::thread::Builder::new()
        .name("qd-traffic-in".into())
        .spawn(forward)?;
    let mut output = BufReader::new(output);
    while let Some(event) = read_line(&mut output, MAX_EVENT_BYTES)? {
        if !emit(event) {
            return Ok(());
        }
    }
    let message = io::read_to_string(errors.take(MAX_INPUT_BYTES))?;
    Err(io::Error::other(
        Some(message.trim())
            .filter(|it| !it.is_empty())
            .unwrap_or("qd traffic-worker has exited"),
    ))
}
