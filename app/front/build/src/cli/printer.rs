//! The output of a headless build. One thread writes it, so that a stalled reader cannot keep tasks from being stopped.

use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use qd_build::{BuildSnapshot, Phase, Task, Update};
use qd_build_graph::{ActionState, LogMode};
use qd_command::{Failure, output};
use qd_core::HumanDuration;
use qd_os::text::escape_controls;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;
use signal_hook::consts::SIGPIPE;

const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// Without a terminal, progress is printed after this long without output.
const SILENCE_INTERVAL: Duration = Duration::from_secs(10);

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
    is_json: bool,
    uses_stderr: bool,
}

type Writer = mpsc::Receiver<io::Result<()>>;

impl Printer {
    /// Installs the signal handlers, and returns the queue for [`Self::start`].
    pub(super) fn new(args: &super::BuildArgs) -> io::Result<(Self, mpsc::Receiver<Message>)> {
        let (cancel, signal, (sender, queue)) = (Arc::default(), Arc::default(), mpsc::sync_channel(256));
        for number in qd_command::stop_signals() {
            signal_hook::flag::register_usize(number, Arc::clone(&signal), number as usize)?;
            signal_hook::flag::register(number, Arc::clone(&cancel))?;
        }
        let printer = Self {
            cancel,
            signal,
            sender,
            log_mode: args.output_logs,
            is_json: args.json,
            uses_stderr: args.run || args.show_output,
        };
        Ok((printer, queue))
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
            _ => return,
        };
        let text = String::from_iter(text.lines().flat_map(|line| [id, ": ", line, "\n"]));
        self.send(Message::Text(escape_controls(&text).into_owned()));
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
