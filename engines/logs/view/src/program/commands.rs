//! The logs that `docker logs` and `journalctl` print. Each new run of the program continues the last one.
//!
//! Since systemd 250, `journalctl --follow` prints only the current boot. No option prevents that in all versions:
//! `--boot=all` is ignored in some, and `--merge` is refused in some and adds other machines' entries in the rest. So a
//! run without `--follow` reads the past first.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use qd_core::Timestamp;
use qd_core::follow::{FollowStatus, LogSource, ReadEnd, ReplayFilter, join_docker_chunks};
use qd_core::retry::Retry;
use qd_root::JournalRequest;
use tokio::io::AsyncWriteExt;

use super::child::{Child, Process, ProgramError, is_cut, read_line};
use super::{History, Output, PipeState, words};

/// The length at which Docker splits a line.
const DOCKER_CHUNK_BYTES: usize = 16 << 10;
/// The number of entries in [`History::Recent`].
const RECENT_ENTRIES: u32 = 10_000;
const ACCESS_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The program, and the position in its log.
#[derive(Debug)]
pub(super) enum Position {
    Docker { container: String, filter: ReplayFilter },
    Journal(JournalRequest, History),
}

impl Position {
    pub(super) fn argv(&self, follows: bool) -> Vec<String> {
        match self {
            Position::Docker { container, filter } => {
                let mut argv = words(&["docker", "logs", if follows { "-ft" } else { "-t" }]);
                argv.extend(filter.resume_at().map(|second| format!("--since={second}")));
                argv.push(container.clone());
                argv
            }
            Position::Journal(request, history) => {
                let since = match (history, &request.cursor) {
                    (History::Since(time), None) => Some(format!("--since=@{}", time.0.max(0) / 1_000_000_000)),
                    _ => None,
                };
                [
                    words(&["journalctl"]),
                    request.arguments(follows),
                    Vec::from_iter(since),
                ]
                .concat()
            }
        }
    }
}

pub(super) struct CommandLog {
    position: Position,
    output: Output,
    lines: u64,
    /// Whether a run has found the log.
    has_opened: bool,
}

/// Returns a line's leading timestamp and the offset of its text.
fn split_time(line: &[u8]) -> Option<(Timestamp, usize)> {
    let end = memchr::memchr(b' ', line)?;
    let time: jiff::Timestamp = str::from_utf8(&line[..end]).ok()?.parse().ok()?;
    Some((Timestamp(time.as_nanosecond().try_into().ok()?), end + 1))
}

/// Runs journalctl for its hint about unreadable entries, which JSON output suppresses. [`Child`] records it.
async fn check_journal_access(state: &Arc<PipeState>) -> std::io::Result<()> {
    let mut command = Command::new("journalctl");
    command.arg("--lines=0").process_group(0);
    let (mut child, mut sink) = (Child::spawn(command, false, state)?, tokio::io::sink());
    let _ended_or_timed_out =
        tokio::time::timeout(ACCESS_CHECK_TIMEOUT, tokio::io::copy(&mut child.stdout, &mut sink)).await;
    child.exit().await;
    Ok(())
}

impl CommandLog {
    pub(super) fn new(position: Position, output: Output) -> CommandLog {
        CommandLog {
            position,
            output,
            lines: 0,
            has_opened: false,
        }
    }

    /// Appends a line of the program's output to `text`, unless it is a repetition or the program's own message.
    fn convert(&mut self, line: &[u8], text: &mut Vec<u8>) {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        match &mut self.position {
            Position::Docker { filter, .. } => match split_time(line) {
                Some((time, _)) if !filter.admit(Some(time), line) => return,
                Some((_, start)) if line.len() > DOCKER_CHUNK_BYTES => {
                    text.extend_from_slice(&join_docker_chunks(line)[start..]);
                }
                Some((_, start)) => text.extend_from_slice(&line[start..]),
                None => return self.output.state.push_stderr(line),
            },
            Position::Journal(request, _) => {
                let length = text.len();
                match crate::journal::convert(line, text) {
                    // See `JournalRequest::arguments`.
                    Some(found) if request.cursor.as_ref() == Some(&found) => return text.truncate(length),
                    Some(found) => request.cursor = Some(found),
                    None => {}
                }
            }
        }
        text.push(b'\n');
        self.lines += 1;
    }

    /// Copies the output, and returns how the program exited.
    async fn copy(&mut self, mut child: Child) -> Result<ProgramError, ProgramError> {
        let (mut line, mut text) = (Vec::new(), Vec::new());
        while read_line(&mut child.stdout, &mut line).await? && !is_cut(&line) {
            self.convert(&line, &mut text);
            if !child.stdout.buffer().contains(&b'\n') {
                self.output.pipe.write_all(&std::mem::take(&mut text)).await?;
            }
        }
        let exit = child.exit().await;
        // After a failure, the next run delivers the whole line.
        if !line.is_empty() && matches!(exit, ProgramError::Exited { code: Some(0), .. }) {
            self.convert(&line, &mut text);
        }
        self.output.pipe.write_all(&text).await?;
        Ok(exit)
    }

    /// Copies what a followed journal has so far, from all boots.
    async fn copy_journal_history(&mut self, status: &FollowStatus) -> Result<(), ProgramError> {
        let Position::Journal(request, history) = &self.position else {
            return Ok(());
        };
        let state = Arc::clone(&self.output.state);
        let limit = (*history == History::Recent && request.cursor.is_none()).then_some(RECENT_ENTRIES);
        let child = if let Some(helper) = qd_root::current() {
            // A helper from before an upgrade refuses the request.
            let Ok((child, pipes)) = helper.journal_history(request.clone(), limit) else {
                return Ok(());
            };
            Child::new("journalctl".to_owned(), Process::Root(child), pipes, &state)?
        } else {
            let mut command = Command::new("journalctl");
            match limit {
                Some(limit) => command.args(request.history_arguments(Some(limit))),
                None => command.args(&self.position.argv(false)[1..]),
            };
            command.process_group(0);
            Child::spawn(command, false, &state)?
        };
        let before = self.lines;
        let exit = status.during(self.copy(child)).await?;
        let count = self.lines - before;
        if limit.is_some_and(|limit| count >= u64::from(limit)) {
            state.lacks_history.store(true, Ordering::Relaxed);
            (state.changed)();
        }
        // Without a cursor, the follower would repeat the entries.
        let has_position =
            count == 0 || matches!(&self.position, Position::Journal(request, _) if request.cursor.is_some());
        match exit {
            ProgramError::Exited { code: Some(0), .. } if has_position => Ok(()),
            _ => Err(exit),
        }
    }
}

impl LogSource for CommandLog {
    type Error = ProgramError;

    async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd, ProgramError> {
        let (state, follows) = (Arc::clone(&self.output.state), self.output.follows);
        let is_docker = matches!(self.position, Position::Docker { .. });
        *state.omission.lock() = None;
        let helper = qd_root::current().filter(|_| follows);
        if !is_docker && helper.is_none() && (!follows || crate::journal::is_denied()) {
            check_journal_access(&state).await?;
        }
        if follows {
            self.copy_journal_history(status).await?;
        }
        let child = match (&self.position, helper) {
            (Position::Journal(request, _), Some(helper)) => {
                let (child, pipes) = helper.journal(request.clone())?;
                Child::new("journalctl".to_owned(), Process::Root(child), pipes, &state)?
            }
            (position, _) => {
                let argv = position.argv(follows);
                let mut command = Command::new(&argv[0]);
                command.args(&argv[1..]).process_group(0);
                Child::spawn(command, is_docker, &state)?
            }
        };
        if let Position::Docker { filter, .. } = &mut self.position {
            filter.rewind();
        }
        let exit = status.during(self.copy(child)).await?;
        let is_success = matches!(exit, ProgramError::Exited { code: Some(0), .. });
        self.has_opened |= is_success || self.lines > 0;
        match &self.position {
            _ if is_success && !follows => Ok(ReadEnd::Finished),
            Position::Docker { container, .. } if is_success => {
                Ok(ReadEnd::Waiting(format!("container {container} is not running")))
            }
            _ => Err(exit),
        }
    }

    fn progress(&self) -> u64 {
        self.lines
    }

    fn retry(&self, error: &ProgramError) -> Retry {
        let is_refusal = matches!(error, ProgramError::Exited { code: Some(_), .. });
        let can_resume = match &self.position {
            Position::Docker { .. } => {
                self.has_opened || !error.to_string().to_lowercase().contains("no such container")
            }
            Position::Journal(request, _) => request.cursor.is_some() || self.lines == 0 && !is_refusal,
        };
        Retry::when(self.output.follows && can_resume)
    }
}
