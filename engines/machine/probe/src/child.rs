//! The child process of the engine, and the threads that read its output.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::{Clock, Context, Hub, Record, Severity, SourceId};
use qd_os::text::shell_quote;
use qd_root::ProbeRequest;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::sync::Notify;

use crate::{
    LineHandler, Phase, ProbeConfig, ProbeEngine, ProbeState,
    protocol::{EXIT_NO_PERMISSION, SUPERVISED_FLAG, Status},
};

const RUNNING_EXECUTABLE: &str = "/proc/self/exe";
const MAX_LINE_BYTES: u64 = 16 << 20;
const MAX_ERROR_BYTES: usize = 16 << 10;
const MAX_NOTICES: usize = 8;
/// The most records that one probe sends to the bus in a second, so that it cannot fill the recorder.
const MAX_RECORDS_PER_SECOND: u32 = 100;
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a path by which another process can run this build, even after an upgrade has replaced the file.
pub fn executable() -> PathBuf {
    qd_root::executable()
}

/// Returns the command line, for display, that runs qd as root with these arguments.
pub fn sudo_command(arguments: impl IntoIterator<Item = String>) -> String {
    let words = ["sudo".to_owned(), executable().to_string_lossy().into_owned()];
    let quoted = words
        .into_iter()
        .chain(arguments)
        .map(|word| shell_quote(&word).into_owned());
    quoted.collect::<Vec<_>>().join(" ")
}

/// The state of one run, which the reading threads update.
#[derive(Default)]
pub(crate) struct SharedState {
    pub(crate) state: Mutex<ProbeState>,
    pub(crate) changed: Notify,
}

impl SharedState {
    fn update(&self, change: impl FnOnce(&mut ProbeState)) {
        change(&mut self.state.lock());
        self.changed.notify_one();
    }
}

/// A run of `qd probe`. Dropping it closes the child's standard input, which stops it.
pub(crate) struct Child {
    pub(crate) shared: Arc<SharedState>,
    input: Option<File>,
    pidfd: Option<OwnedFd>,
}

impl Child {
    /// Starts the child. An error becomes its state.
    pub(crate) fn start(
        config: &ProbeConfig,
        uses_sudo: bool,
        started: Option<u64>,
        cx: &Context<ProbeEngine>,
    ) -> Self {
        let mut child = Self {
            shared: Arc::default(),
            input: None,
            pidfd: None,
        };
        child
            .shared
            .update(|state| (state.uses_sudo, state.started) = (uses_sudo, started));
        if let Err(error) = child.spawn(config, uses_sudo, started, cx) {
            let program = if uses_sudo { "sudo" } else { "qd probe" };
            child.input = None;
            child.shared.update(|state| {
                state.phase = Phase::Failed {
                    message: format!("cannot run {program}: {error}"),
                    needs_privileges: uses_sudo,
                }
            });
        }
        child
    }

    /// Starts the process, through the helper while the root view is on.
    fn spawn(
        &mut self,
        config: &ProbeConfig,
        uses_sudo: bool,
        started: Option<u64>,
        cx: &Context<ProbeEngine>,
    ) -> io::Result<()> {
        let arguments = arguments(config, started);
        if let Some((helper, request)) = qd_root::current().zip(ProbeRequest::from_arguments(&arguments)) {
            let (process, pipes) = helper.probe(request)?;
            return self.read(config, pipes, move || process.wait(), cx);
        }
        let mut process = command(&arguments, uses_sudo).spawn()?;
        self.pidfd = pidfd_open(Pid::from_child(&process), PidfdFlags::empty()).ok();
        match (process.stdin.take(), process.stdout.take(), process.stderr.take()) {
            (Some(input), Some(output), Some(errors)) => {
                let pipes = [input.into(), output.into(), errors.into()];
                self.read(config, pipes, move || process.wait(), cx)
            }
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    /// Starts the threads that read a process's standard output and error, and then `wait` for it.
    fn read(
        &mut self,
        config: &ProbeConfig,
        pipes: [OwnedFd; 3],
        wait: impl FnOnce() -> io::Result<ExitStatus> + Send + 'static,
        cx: &Context<ProbeEngine>,
    ) -> io::Result<()> {
        let [input, output, errors] = pipes.map(File::from);
        self.input = Some(input);
        let (shared, handler, limiter) = (
            Arc::clone(&self.shared),
            Arc::clone(&config.handler),
            RecordLimiter::new(cx),
        );
        let reader = cx.thread("probe-events", move |_| read_events(output, &handler, limiter, &shared))?;
        let shared = Arc::clone(&self.shared);
        cx.thread("probe-status", move |_| {
            let (reason, error) = read_status(errors, &shared);
            let _panic_is_reported = reader.join();
            let status = wait();
            shared.update(|state| state.phase = final_phase(status, reason, error, state));
        })?;
        Ok(())
    }

    /// Stops the child and waits for its last events. One that does not stop in time is killed.
    pub(crate) async fn stop(&mut self) {
        self.input = None;
        let exit = async {
            while self.shared.state.lock().phase.is_active() {
                self.shared.changed.notified().await;
            }
        };
        if let (Err(_), Some(pidfd)) = (tokio::time::timeout(STOP_TIMEOUT, exit).await, &self.pidfd) {
            // A child of sudo may not be signalled. It has a timeout of its own.
            let _denied = pidfd_send_signal(pidfd, Signal::KILL);
        }
    }
}

/// Returns the arguments after `qd probe`, with the start time of an earlier run's target.
fn arguments(config: &ProbeConfig, started: Option<u64>) -> Vec<String> {
    let (name, options) = config.arguments.split_at(config.arguments.len().min(1));
    let has_started = options.iter().any(|option| option.starts_with("--started"));
    let started = started
        .filter(|_| !has_started)
        .map(|ticks| format!("--started={ticks}"));
    [name, started.as_slice(), options].concat()
}

fn command(arguments: &[String], uses_sudo: bool) -> Command {
    let mut command = Command::new(if uses_sudo { "sudo" } else { RUNNING_EXECUTABLE });
    if uses_sudo {
        command.args(["-n", "--"]).arg(executable());
    } else {
        command.arg0("qd");
    }
    let (name, options) = arguments.split_at(arguments.len().min(1));
    command.arg("probe").args(name).arg("--json");
    command.arg(format!("{SUPERVISED_FLAG}={}", std::process::id()));
    command
        .args(options)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn final_phase(status: io::Result<ExitStatus>, reason: Option<String>, error: String, state: &ProbeState) -> Phase {
    let code = status.as_ref().ok().and_then(ExitStatus::code);
    let has_sudo_refused = state.uses_sudo && state.target.is_none() && error.starts_with("sudo");
    let message = match status {
        Ok(status) if status.success() => return Phase::Ended(reason.unwrap_or_else(|| "stopped".to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotConnected => return Phase::Ended(error.to_string()),
        _ if !error.is_empty() => error,
        Ok(status) => format!("the probe's process ended unexpectedly ({status})"),
        Err(error) => format!("cannot wait for the probe's process: {error}"),
    };
    Phase::Failed {
        message,
        needs_privileges: code == Some(EXIT_NO_PERMISSION.into()) || has_sudo_refused,
    }
}

/// Calls `handle` with each line, or with `None` for one that is too long.
fn for_each_line(input: impl Read, mut handle: impl FnMut(Option<&str>)) {
    let (mut input, mut line) = (BufReader::with_capacity(64 << 10, input), Vec::new());
    while let Ok(length @ 1..) = input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line) {
        if length as u64 == MAX_LINE_BYTES && !line.ends_with(b"\n") {
            let _end_of_input = input.skip_until(b'\n');
            handle(None);
        } else {
            handle(Some(String::from_utf8_lossy(&line).trim_end()));
        }
        line.clear();
    }
}

fn read_events(output: impl Read, handler: &LineHandler, mut limiter: RecordLimiter, shared: &SharedState) {
    for_each_line(output, |line| {
        let Some(line) = line else {
            return shared.update(|state| state.lost += 1);
        };
        let is_omitted = handler(line).is_some_and(|record| !limiter.offer(record));
        shared.update(|state| {
            state.events += 1;
            state.unrecorded += u64::from(is_omitted);
        });
    });
    limiter.report_omitted();
}

/// Returns the reason for the probe's end, and the text that is not a status.
fn read_status(errors: impl Read, shared: &SharedState) -> (Option<String>, String) {
    let (mut end, mut error, mut lost) = (None, String::new(), 0);
    for_each_line(errors, |line| {
        let line = line.unwrap_or_default();
        match serde_json::from_str(line) {
            Ok(Status::Attached { target, started }) => shared.update(|state| {
                (state.phase, state.target, state.started) = (Phase::Attached, Some(target), started);
            }),
            Ok(Status::Lost { total }) => {
                let added = total.saturating_sub(std::mem::replace(&mut lost, total));
                shared.update(|state| state.lost += added);
            }
            Ok(Status::Notice { text }) => shared.update(|state| {
                state.notices.retain(|notice| *notice != text);
                state.notices.push(text);
                state.notices.drain(..state.notices.len().saturating_sub(MAX_NOTICES));
            }),
            Ok(Status::Ended { reason }) => end = Some(reason),
            Err(_) if error.len() < MAX_ERROR_BYTES => error.extend([line.strip_prefix("qd: ").unwrap_or(line), "\n"]),
            Err(_) => {}
        }
    });
    (end, error.trim().to_owned())
}

/// The rate limit of records for the bus. A record with the count of omitted ones marks each gap.
struct RecordLimiter {
    records: Hub<Record>,
    source: SourceId,
    clock: Arc<dyn Clock>,
    window_start: Instant,
    sent: u32,
    omitted: u64,
}

impl RecordLimiter {
    fn new(cx: &Context<ProbeEngine>) -> Self {
        Self {
            records: cx.records(),
            source: cx.source().clone(),
            clock: cx.clock(),
            window_start: Instant::now(),
            sent: 0,
            omitted: 0,
        }
    }

    /// Returns whether the record was sent.
    fn offer(&mut self, record: Record) -> bool {
        if self.window_start.elapsed() >= Duration::from_secs(1) {
            self.report_omitted();
            (self.window_start, self.sent) = (Instant::now(), 0);
        }
        if self.sent == MAX_RECORDS_PER_SECOND {
            self.omitted += 1;
            return false;
        }
        self.sent += 1;
        self.records.offer(record);
        true
    }

    fn report_omitted(&mut self) {
        if let count @ 1.. = std::mem::take(&mut self.omitted) {
            let record = Record::build(&self.source, self.clock.now(), Severity::Warn).field("omitted", count);
            let text =
                format!("{count} probe events were not recorded: the limit is {MAX_RECORDS_PER_SECOND} a second");
            self.records.offer(record.body(text).finish());
        }
    }
}
