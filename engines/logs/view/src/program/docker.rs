//! The log that `docker logs` prints. Each new run of the program continues the last one.

use std::os::unix::process::CommandExt;
use std::process::Command;

use qd_core::Timestamp;
use qd_core::follow::{FollowStatus, LogSource, ReadEnd, ReplayFilter, join_docker_chunks};
use qd_core::retry::Retry;
use tokio::io::AsyncWriteExt;

use super::Output;
use super::child::{Child, ProgramError, is_cut, read_line};

/// The length at which Docker splits a line.
const DOCKER_CHUNK_BYTES: usize = 16 << 10;

pub(super) struct DockerLog {
    container: String,
    filter: ReplayFilter,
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

impl DockerLog {
    pub(super) fn new(container: String, output: Output) -> DockerLog {
        DockerLog {
            container,
            filter: ReplayFilter::default(),
            output,
            lines: 0,
            has_opened: false,
        }
    }

    /// Appends a line of the program's output to `text`, unless it is a repetition or the program's own message.
    fn convert(&mut self, line: &[u8], text: &mut Vec<u8>) {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        match split_time(line) {
            Some((time, _)) if !self.filter.admit(Some(time), line) => return,
            Some((_, start)) if line.len() > DOCKER_CHUNK_BYTES => {
                text.extend_from_slice(&join_docker_chunks(line)[start..]);
            }
            Some((_, start)) => text.extend_from_slice(&line[start..]),
            None => return self.output.state.push_stderr(line),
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
}

impl LogSource for DockerLog {
    type Error = ProgramError;

    async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd, ProgramError> {
        let mut command = Command::new("docker");
        command.args(["logs", if self.output.follows { "-ft" } else { "-t" }]);
        command.args(self.filter.resume_at().map(|second| format!("--since={second}")));
        command.arg(&self.container).process_group(0);
        let child = Child::spawn(command, true, &self.output.state)?;
        self.filter.rewind();
        let exit = status.during(self.copy(child)).await?;
        let is_success = matches!(exit, ProgramError::Exited { code: Some(0), .. });
        self.has_opened |= is_success || self.lines > 0;
        if !is_success {
            Err(exit)
        } else if self.output.follows {
            Ok(ReadEnd::Waiting(format!("container {} is not running", self.container)))
        } else {
            Ok(ReadEnd::Finished)
        }
    }

    fn progress(&self) -> u64 {
        self.lines
    }

    fn retry(&self, error: &ProgramError) -> Retry {
        let can_resume = self.has_opened || !error.to_string().to_lowercase().contains("no such container");
        Retry::when(self.output.follows && can_resume)
    }
}
