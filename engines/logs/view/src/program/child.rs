//! One run of a program that reads a log.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use qd_logs_source::journal::JournalError;
use rustix::process::{Pid, WaitId, WaitIdOptions};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::PipeState;

/// How long to wait, after the end of the output, for the exit and for the rest of stderr.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Longer lines are split.
const MAX_LINE_BYTES: u64 = 4 << 20;

/// The failure of a program.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProgramError {
    /// The program exited. The message includes the last line of its stderr.
    #[error("{message}")]
    Exited { message: String, code: Option<i32> },
    #[error("{0}")]
    Journal(#[from] JournalError),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// A child in its own process group. Dropping it kills the group.
pub(super) struct Child {
    program: String,
    process: std::process::Child,
    state: Arc<PipeState>,
    pub(super) stdin: Sender,
    pub(super) stdout: BufReader<Receiver>,
    stderr: Option<JoinHandle<()>>,
}

/// Replaces `line` with the next one, including its end. Returns false at the end of the input.
pub(super) async fn read_line(from: &mut BufReader<Receiver>, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    Ok(from.take(MAX_LINE_BYTES).read_until(b'\n', line).await? > 0)
}

/// Returns whether [`read_line`] stopped because the input ended within a line.
pub(super) fn is_cut(line: &[u8]) -> bool {
    !line.ends_with(b"\n") && (line.len() as u64) < MAX_LINE_BYTES
}

impl Child {
    /// Starts a command that leads a process group. Its stderr becomes the source's notes, unless `merges_stderr` makes
    /// it a part of the output.
    pub(super) fn spawn(mut command: Command, merges_stderr: bool, state: &Arc<PipeState>) -> io::Result<Child> {
        let program = command.get_program().display().to_string();
        let ((its_stdin, stdin), (stdout, its_stdout)) = (io::pipe()?, io::pipe()?);
        let (stderr, its_stderr) = io::pipe()?;
        let its_stderr = if merges_stderr {
            its_stdout.try_clone()?
        } else {
            its_stderr
        };
        let process = command
            .stdin(Stdio::from(its_stdin))
            .stdout(its_stdout)
            .stderr(its_stderr)
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot start {program}: {error}")))?;
        *state.group.lock() = Some(Pid::from_child(&process));
        let stdin = Sender::from_owned_fd(stdin.into())?;
        let stdout = BufReader::with_capacity(1 << 16, Receiver::from_owned_fd(stdout.into())?);
        let mut stderr = BufReader::new(Receiver::from_owned_fd(stderr.into())?);
        state.stderr_lines.lock().clear();
        let notes = Arc::clone(state);
        let collect = async move {
            let mut line = Vec::new();
            while let Ok(true) = read_line(&mut stderr, &mut line).await {
                notes.push_stderr(&line);
            }
        };
        Ok(Child {
            program,
            process,
            state: Arc::clone(state),
            stdin,
            stdout,
            stderr: Some(tokio::spawn(collect)),
        })
    }

    /// Kills what remains of the group. That comes first, because reaping frees the ID for other processes.
    fn reap(&mut self) -> io::Result<ExitStatus> {
        self.state.kill_group();
        self.process.wait()
    }

    /// Waits for the exit, after the output has ended. Every exit is returned as [`ProgramError::Exited`].
    pub(super) async fn exit(&mut self) -> ProgramError {
        let pid = Pid::from_child(&self.process);
        let stderr = self.stderr.take();
        let exited = async move {
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
            while matches!(rustix::process::waitid(WaitId::Pid(pid), options), Ok(None)) {
                sleep(EXIT_POLL_INTERVAL).await;
            }
            if let Some(stderr) = stderr {
                let _panicked = stderr.await;
            }
        };
        let _timed_out = timeout(EXIT_TIMEOUT, exited).await;
        let status = match self.reap() {
            Ok(status) => status,
            Err(error) => return error.into(),
        };
        let outcome = match (status.code(), status.signal()) {
            (Some(0), _) => "finished: exit status 0".to_owned(),
            (Some(code), _) => format!("failed: exit status {code}"),
            (None, Some(signal)) => format!("was killed by signal {signal}"),
            (None, None) => "exited".to_owned(),
        };
        let cause = self.state.stderr_lines.lock().pop().map(|line| format!(": {line}"));
        ProgramError::Exited {
            message: format!("{} {outcome}{}", self.program, cause.unwrap_or_default()),
            code: status.code(),
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _already_reaped = self.reap();
    }
}
