//! The output of a headless build. One thread writes it, so that a stalled reader cannot keep tasks from being stopped.

use std::collections::HashMap;
use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use qd_build::{BuildSnapshot, Phase, Task, Update};
use qd_build_graph::{ActionState, InputMode, LogMode, Operation, ProcessControl};
use qd_command::{Failure, output};
use qd_core::HumanDuration;
use qd_os::text::escape_controls;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGPIPE};

const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// Without a terminal, progress is printed after this long without output.
const SILENCE_INTERVAL: Duration = Duration::from_secs(10);
/// The time that tasks get to stop after a signal, as under turbo. After Ctrl-C at a terminal there is no limit.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// A signal this soon after the first is a copy of it, such as the one that `npm run` forwards.
const REPEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The size at which a task's grouped output is printed before the task has ended.
const MAX_GROUP_SIZE: usize = 16 << 20;

pub(super) enum Message {
    Text(String),
    Error(String),
    End,
}

#[derive(Clone)]
pub(super) struct Printer {
    pub(super) cancel: Arc<AtomicBool>,
    /// The signal that cancelled the build, or 0.
    signal: Arc<AtomicUsize>,
    sender: mpsc::SyncSender<Message>,
    log_mode: Option<LogMode>,
    /// The output of the tasks in progress, with `--log-order=grouped`.
    groups: Option<Arc<Mutex<HashMap<String, String>>>>,
    /// Whether groups have the markers of GitHub Actions.
    has_markers: bool,
    has_prefix: bool,
    is_json: bool,
    uses_stderr: bool,
}

type Writer = mpsc::Receiver<io::Result<()>>;

impl Printer {
    /// Creates a printer, and the queue for [`Self::start`].
    pub(super) fn new(args: &super::BuildArgs, is_buck: bool) -> (Self, mpsc::Receiver<Message>) {
        let (cancel, signal, (sender, queue)) = (Arc::default(), Arc::default(), mpsc::sync_channel(256));
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty() && !is_buck);
        let order = args.log_order.clone().or_else(|| variable("TURBO_LOG_ORDER"));
        let order = order.as_deref().unwrap_or("auto");
        let has_markers = order != "stream" && variable("GITHUB_ACTIONS").is_some();
        let printer = Self {
            cancel,
            signal,
            sender,
            log_mode: args.output_logs,
            groups: (has_markers || order == "grouped").then(Arc::default),
            has_markers,
            has_prefix: args
                .log_prefix
                .as_deref()
                .filter(|it| *it != "auto")
                .map_or(!has_markers, |it| it == "task"),
            is_json: args.json,
            uses_stderr: args.run || args.show_output,
        };
        (printer, queue)
    }

    /// Makes the first signal stop the tasks, and a later one kill them.
    pub(super) fn handle_signals(&self, control: ProcessControl) -> io::Result<()> {
        let mut signals = signal_hook::iterator::Signals::new(qd_command::stop_signals())?;
        let (printer, mut first) = (self.clone(), None::<Instant>);
        std::thread::Builder::new().spawn(move || {
            for number in &mut signals {
                if let Some(first) = first {
                    if first.elapsed() > REPEAT_INTERVAL {
                        control.set_stop_timeout(Some(Duration::ZERO));
                    }
                    continue;
                }
                first = Some(Instant::now());
                let is_attended = number == SIGINT && io::stdin().is_terminal();
                control.set_stop_timeout(Some(if is_attended { Duration::MAX } else { STOP_TIMEOUT }));
                printer.signal.store(number as usize, Relaxed);
                printer.cancel.store(true, Relaxed);
                if is_attended {
                    printer.send(Message::Error("stopping the tasks; Ctrl-C again kills them".to_owned()));
                }
            }
        })?;
        Ok(())
    }

    fn send(&self, mut message: Message) {
        while let Err(mpsc::TrySendError::Full(again)) = self.sender.try_send(message) {
            if self.cancel.load(Relaxed) {
                return;
            }
            message = again;
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    pub(super) fn print(&self, update: Update<'_>) {
        let (task, event, lines) = match update {
            Update::Started(task) => (task, "started", ""),
            Update::Output(task, lines) => (task, "output", lines),
            Update::Finished(task) if task.is_listed() => (task, "finished", ""),
            Update::Warning(message) => return self.send(Message::Error(format!("warning: {message}"))),
            Update::Planned(Err(error)) => return self.send(Message::Error(error.to_string())),
            _ => return,
        };
        let (id, result) = (&task.action.id, &task.result);
        if self.is_json {
            let mut line = json!({"event": event, "task": id, "state": result.state, "text": lines});
            if lines.is_empty() {
                line = json!({
                    "event": event, "task": id, "state": result.state, "hash": result.key.map(|key| key.to_string()),
                    "reasons": result.reasons, "source": result.source, "exit_code": result.exit_code,
                    "duration_ms": result.duration.map(|time| time.as_millis() as u64), "error": result.error,
                });
            }
            return self.send(Message::Text(output::json_line(&line)));
        }
        let mode = self.log_mode.unwrap_or(task.action.log_mode);
        let heading = |task: &Task| match (task.result.state, task.result.key) {
            (ActionState::Cached, Some(key)) => format!("{} {key:.16}\n", task.why(0)),
            (_, Some(key)) => format!("cache miss, executing {key:.16}: {}\n", task.why(3)),
            (_, None) => String::new(),
        };
        let text = match (update, result.state, mode) {
            (Update::Started(_), _, LogMode::Full | LogMode::NewOnly | LogMode::HashOnly) => heading(task),
            (Update::Output(..), _, LogMode::Full) | (Update::Output(..), ActionState::Running, LogMode::NewOnly) => {
                lines.to_owned()
            }
            (Update::Finished(_), ActionState::Failed, _) => {
                let log = (mode == LogMode::ErrorsOnly).then(|| heading(task) + &task.log());
                log.unwrap_or_default() + "failed: " + result.error.as_deref().unwrap_or("-")
            }
            _ => String::new(),
        };
        let prefix = if self.has_prefix {
            format!("{id}: ")
        } else {
            String::new()
        };
        let text = String::from_iter(text.lines().flat_map(|line| [&prefix, line, "\n"]));
        let text = self.group(task, text, matches!(update, Update::Finished(_)));
        if !text.is_empty() {
            self.send(Message::Text(escape_controls(&text).into_owned()));
        }
    }

    /// Adds text to a task's group, and returns what is due. A task that has no end or waits for input has no group.
    fn group(&self, task: &Task, text: String, is_last: bool) -> String {
        let action = &task.action;
        let is_interactive = matches!(&action.operation, Operation::Run(it) if it.input == InputMode::Terminal);
        let Some(groups) = self
            .groups
            .as_ref()
            .filter(|_| !action.is_persistent && !is_interactive)
        else {
            return text;
        };
        let mut groups = groups.lock().unwrap_or_else(PoisonError::into_inner);
        let group = groups.remove(&action.id).unwrap_or_default() + &text;
        if !is_last && group.len() < MAX_GROUP_SIZE {
            groups.insert(action.id.clone(), group);
            String::new()
        } else if !self.has_markers || group.is_empty() {
            group
        } else if task.result.state == ActionState::Failed {
            // GitHub folds groups, which would hide the error.
            format!("{}\n{group}", action.id)
        } else {
            format!("::group::{}\n{group}::endgroup::\n", action.id)
        }
    }

    pub(super) fn print_summary(&self, state: &BuildSnapshot, is_watching: bool) {
        if self.is_json {
            let line = json!({
                "event": "summary", "success": state.is_success(), "tasks": state.counts(), "error": state.error,
                "duration_ms": state.duration.map(|time| time.as_millis() as u64), "warnings": state.warnings,
                "critical_path": Vec::from_iter(state.critical_path.iter().map(|task| &task.action.id)),
            });
            self.send(Message::Text(output::json_line(&line)));
        } else if state.duration.is_some() {
            self.send(Message::Text(format!("\n{}", escape_controls(&state.summary()))));
        }
        if is_watching && state.phase == Phase::Ended {
            self.send(Message::Error("watching for changes; Ctrl-C stops".to_owned()));
        }
    }

    /// Starts the thread that writes. It cancels the build when the output is closed.
    pub(super) fn start(
        &self,
        queue: mpsc::Receiver<Message>,
        snapshot: Box<dyn Fn() -> BuildSnapshot + Send>,
    ) -> io::Result<Writer> {
        let (printer, (done, writer)) = (self.clone(), mpsc::channel());
        std::thread::Builder::new().spawn(move || {
            let (stdout, stderr) = (io::stdout(), io::stderr());
            let fd = if printer.uses_stderr {
                stderr.as_fd()
            } else {
                stdout.as_fd()
            };
            let result = printer.write(fd, &queue, &snapshot);
            printer.cancel.fetch_or(result.is_err(), Relaxed);
            done.send(result)
        })?;
        Ok(writer)
    }

    fn write(
        &self,
        fd: BorrowedFd<'_>,
        queue: &mpsc::Receiver<Message>,
        snapshot: &dyn Fn() -> BuildSnapshot,
    ) -> io::Result<()> {
        let mut out = io::BufWriter::new(std::fs::File::from(fd.try_clone_to_owned()?));
        let is_live = fd.is_terminal() && !self.is_json && std::env::var_os("TERM").is_none_or(|name| name != "dumb");
        let (mut status_time, mut has_status) = (Instant::now(), false);
        loop {
            let message = queue.try_recv().or_else(|_| {
                out.flush()
                    .map(|()| queue.recv_timeout(STATUS_INTERVAL).ok())
                    .map_err(Some)?
                    .ok_or(None)
            });
            if message.is_ok() && std::mem::take(&mut has_status) {
                out.write_all(b"\r\x1b[K")?;
            }
            if message.is_ok() && !is_live {
                status_time = Instant::now();
            }
            match message {
                Ok(Message::Text(text)) => out.write_all(text.as_bytes())?,
                Ok(Message::Error(text)) => out.flush().map(|()| output::print_stderr(&text))?,
                Ok(Message::End) => return out.flush(),
                Err(Some(error)) => return Err(error),
                // Only a reader that is gone makes a descriptor ready when no event is requested.
                Err(None) if poll(&mut [PollFd::new(&fd, PollFlags::empty())], Some(&Timespec::default())) == Ok(1) => {
                    return Err(io::ErrorKind::BrokenPipe.into());
                }
                Err(None) => {}
            }
            if self.is_json || status_time.elapsed() < if is_live { STATUS_INTERVAL } else { SILENCE_INTERVAL } {
                continue;
            }
            status_time = Instant::now();
            let Some(status) = status(&snapshot()) else { continue };
            if is_live {
                let columns = rustix::termios::tcgetwinsize(fd).map_or(0, |size| size.ws_col);
                let width = usize::from(if columns > 0 { columns } else { 80 });
                write!(out, "\r{}\x1b[K", qd_ui::fit(&status, width - 1, "..."))?;
                has_status = true;
            } else {
                writeln!(out, "{}", escape_controls(&status))?;
            }
        }
    }

    /// Waits for the output to be written, and fails with the status of a signal or of a failed write.
    pub(super) fn finish(&self, writer: Writer) -> Result<(), Failure> {
        self.send(Message::End);
        let mut result = writer.recv_timeout(STATUS_INTERVAL);
        while matches!(result, Err(mpsc::RecvTimeoutError::Timeout)) && !self.cancel.load(Relaxed) {
            result = writer.recv_timeout(STATUS_INTERVAL);
        }
        let signal = self.signal.load(Relaxed);
        match (signal, result.or_else(|_| writer.recv_timeout(STATUS_INTERVAL))) {
            (signal @ 1.., _) => Err(Failure::new(128 + signal as u8, "")),
            (_, Ok(Err(error))) if error.kind() == io::ErrorKind::BrokenPipe => {
                Err(Failure::new(128 + SIGPIPE as u8, ""))
            }
            (_, Ok(Err(error))) => Err(Failure::failed(format!("cannot write the build's output: {error}"))),
            _ => Ok(()),
        }
    }
}

/// Describes a build in progress in one line.
fn status(state: &BuildSnapshot) -> Option<String> {
    let running = state
        .selected()
        .filter(|task| task.result.state == ActionState::Running)
        .take(8)
        .map(|task| {
            let seconds = Duration::from_secs(task.elapsed().unwrap_or_default().as_secs());
            format!(" | {} {}", task.action.id, HumanDuration(seconds))
        });
    match state.phase {
        Phase::Planning => Some("reading the build files".to_owned()),
        Phase::Running => Some(state.progress() + &String::from_iter(running)),
        _ => None,
    }
}
