//! One ssh process, with bounded reads of its output.

use std::{process::Stdio, time::Duration};

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout},
    sync::watch,
    task::JoinSet,
};

use super::{HostError, Result, within};
use crate::printable;

/// The time for a step that prepares a request.
pub(crate) const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// What a login shell's start-up files may print.
const MAX_PREAMBLE_BYTES: usize = 1 << 20;
/// How long ssh's exit and last message are awaited after its output has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const PROXY_FAILED: &str = "the jump host or ProxyCommand cannot reach it";

/// The start of what was written to standard error.
#[derive(Default)]
pub(crate) struct Messages {
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_cut: bool,
}

/// A session on a host. Dropping it ends ssh.
pub(crate) struct Channel {
    child: Child,
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: BufReader<ChildStdout>,
    pub(crate) stderr: watch::Receiver<Messages>,
    pub(crate) tasks: JoinSet<()>,
    /// A random word, which no log or start-up file contains.
    pub(crate) marker: String,
    /// The part of a line that has been read.
    line: Vec<u8>,
    /// Whether the login has succeeded. From then on, ssh's process group may have the shared connection's proxy.
    pub(super) is_established: bool,
}

impl Channel {
    pub(super) fn spawn(ssh: std::process::Command, marker: String, max_stderr_bytes: usize) -> Result<Self> {
        let mut ssh = tokio::process::Command::from(ssh);
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let started = ssh.kill_on_drop(true).spawn();
        let mut child = started.map_err(|error| HostError::Link(format!("cannot start ssh: {error}")))?;
        let pipes = child.stdout.take().zip(child.stderr.take());
        let (stdout, mut pipe) = pipes.ok_or_else(|| HostError::Link("ssh has no output".to_owned()))?;
        let ((messages, stderr), mut tasks) = (watch::channel(Messages::default()), JoinSet::new());
        tasks.spawn(async move {
            let mut chunk = [0; 1024];
            while let Ok(length @ 1..) = pipe.read(&mut chunk).await {
                messages.send_modify(|all| {
                    let kept = length.min(max_stderr_bytes - all.bytes.len());
                    all.bytes.extend(&chunk[..kept]);
                    all.is_cut |= kept < length;
                });
            }
        });
        Ok(Self {
            stdin: child.stdin.take(),
            stdout: BufReader::new(stdout),
            child,
            stderr,
            tasks,
            marker,
            line: Vec::new(),
            is_established: false,
        })
    }

    /// Writes to the session. If it has ended, the next read reports why.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        let write = async |stdin: &mut ChildStdin| Ok(stdin.write_all(bytes).await.is_ok());
        if let Some(stdin) = &mut self.stdin
            && !within("sending", SETUP_TIMEOUT, write(stdin)).await?
        {
            self.stdin = None;
        }
        Ok(())
    }

    /// Returns the next line without its end, or `None` when the output has ended. It can be cancelled without loss.
    pub(crate) async fn read_line(&mut self, max_bytes: usize) -> Result<Option<Vec<u8>>> {
        let room = (max_bytes + 1).saturating_sub(self.line.len()) as u64;
        let _same_as_the_end = (&mut self.stdout).take(room).read_until(b'\n', &mut self.line).await;
        if self.line.pop_if(|byte| *byte == b'\n').is_some() {
            return Ok(Some(std::mem::take(&mut self.line)));
        }
        if self.line.len() > max_bytes {
            let limit = qd_core::Bytes(max_bytes as u64);
            return Err(HostError::Request(format!("the host sent a line of more than {limit}")));
        }
        Ok(Some(std::mem::take(&mut self.line)).filter(|rest| !rest.is_empty()))
    }

    /// Skips output up to a line that is the marker.
    pub(crate) async fn skip_to_marker(&mut self) -> Result<()> {
        let (mut skipped, mut last) = (0, Vec::new());
        while let Some(line) = self.read_line(MAX_PREAMBLE_BYTES).await? {
            skipped += line.len() + 1;
            if line == self.marker.as_bytes() {
                return Ok(());
            } else if skipped > MAX_PREAMBLE_BYTES {
                return Err(HostError::Login("the login shell printed more than 1 MiB".to_owned()));
            } else if !line.is_empty() {
                last = line;
            }
        }
        Err(match (self.exit_status().await, self.last_message()) {
            // ssh's own failures have the status 255.
            (Some(code @ ..255), message) => {
                let cause = message.or(Some(printable(&last))).filter(|text| !text.is_empty());
                let cause = cause.unwrap_or_else(|| format!("exit status {code}"));
                HostError::Request(format!("the account runs no shell: {cause}"))
            }
            _ => self.describe_failure(),
        })
    }

    /// Runs commands in the session's shell, and returns their output.
    pub(crate) async fn run(&mut self, script: &str, max_bytes: usize, limit: Duration) -> Result<Vec<u8>> {
        let end = format!("\n{}\n", self.marker);
        let text = format!("{{ {script}\n}} </dev/null 2>/dev/null; echo; echo {}\n", self.marker);
        self.send(text.as_bytes()).await?;
        let mut output = Vec::new();
        let read = async {
            // Nothing follows the marker until the next command.
            while !output.ends_with(end.as_bytes()) {
                output.reserve(4096);
                if !matches!(self.stdout.read_buf(&mut output).await, Ok(1..)) {
                    return Err(self.failure().await);
                } else if output.len() > max_bytes + end.len() {
                    let limit = qd_core::Bytes(max_bytes as u64);
                    return Err(HostError::Request(format!("the host sent more than {limit}")));
                }
            }
            Ok(())
        };
        within("a command", limit, read).await?;
        output.truncate(output.len() - end.len());
        Ok(output)
    }

    /// Waits until ssh has exited, and briefly for the rest of its messages.
    pub(crate) async fn wait(&mut self) -> Option<i32> {
        let code = self.child.wait().await.ok()?.code();
        // An old ssh keeps standard error open while it shares the connection.
        let _closed_or_timed_out = tokio::time::timeout(EXIT_TIMEOUT, self.stderr.wait_for(|_| false)).await;
        code
    }

    /// Returns the exit status, after the output has ended.
    pub(crate) async fn exit_status(&mut self) -> Option<i32> {
        tokio::time::timeout(EXIT_TIMEOUT * 2, self.wait()).await.ok()?
    }

    /// Returns why the output has ended.
    pub(crate) async fn failure(&mut self) -> HostError {
        match (self.exit_status().await, self.last_message()) {
            (Some(code @ ..255), message) => {
                let cause = message.map_or_else(String::new, |text| format!(": {text}"));
                HostError::Request(format!("the program there exited with status {code}{cause}"))
            }
            _ => self.describe_failure(),
        }
    }

    pub(crate) fn last_message(&self) -> Option<String> {
        let messages = self.stderr.borrow();
        let mut lines = messages.bytes.rsplit(|byte| *byte == b'\n').map(printable);
        let is_cause = |line: &String| !line.is_empty() && !qd_ssh::is_noise(line) && !line.contains(&self.marker);
        lines.find(is_cause)
    }

    pub(super) fn describe_failure(&self) -> HostError {
        if self.is_established {
            return HostError::Link("the connection was lost".to_owned());
        }
        let all = String::from_utf8_lossy(&self.stderr.borrow().bytes).into_owned();
        let text = explain(&all, self.last_message());
        if qd_ssh::is_refusal(&all) {
            HostError::Login(text)
        } else {
            HostError::Link(text)
        }
    }
}

/// Shortens ssh's message to its cause, without the host's name, so that equal failures can be folded.
fn explain(all: &str, last: Option<String>) -> String {
    let last = last.unwrap_or_else(|| "ssh exited without a message".to_owned());
    let cause = last.rsplit(": ").next().unwrap_or_default().trim_end_matches('.');
    if all.contains("HOST IDENTIFICATION HAS CHANGED") {
        "the host key has changed; ssh to the host shows details".to_owned()
    } else if cause == "Host key verification failed" {
        "the host key is unknown or was not accepted".to_owned()
    } else if all.contains("during banner exchange") {
        "sshd does not respond: timed out".to_owned()
    } else if last.contains("UNKNOWN port 65535") {
        PROXY_FAILED.to_owned()
    } else if last.starts_with("ssh: Could not resolve") {
        format!("cannot resolve the name: {cause}")
    } else if last.starts_with("ssh: connect to host") || cause.starts_with("Permission denied") {
        cause.to_owned()
    } else {
        last
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        // A `ProxyCommand` that hangs would outlive ssh. The ID is known only until the process is reaped.
        if let Some(pid) = self
            .child
            .id()
            .and_then(qd_os::process::to_pid)
            .filter(|_| !self.is_established)
        {
            qd_os::process::signal_group(pid, rustix::process::Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Channel {
        let mut sh = std::process::Command::new("sh");
        std::os::unix::process::CommandExt::process_group(sh.args(["-c", script]), 0);
        Channel::spawn(sh, "mark".to_owned(), 100).unwrap()
    }

    #[tokio::test]
    async fn output_is_returned_exactly_and_bounded() {
        let mut channel = shell("exec sh");
        assert_eq!(
            channel.run("printf 'a\\0\\nb'", 4, SETUP_TIMEOUT).await.unwrap(),
            b"a\0\nb"
        );
        let error = channel.run("yes", 100_000, SETUP_TIMEOUT).await.unwrap_err();
        assert!(error.to_string().starts_with("the host sent more than"), "{error}");
        let error = shell("cat /dev/zero").read_line(1000).await.unwrap_err();
        assert!(error.to_string().contains("a line of more than"), "{error}");
    }

    #[tokio::test]
    async fn a_failed_login_has_its_cause() {
        let link = |text: &str| HostError::Link(text.to_owned());
        let login = |text: &str| HostError::Login(text.to_owned());
        for (script, expected) in [
            (
                "echo 'ssh: connect to host a port 22: Connection refused' >&2; exit 255",
                link("Connection refused"),
            ),
            (
                "echo 'a@b: Permission denied (publickey).' >&2; exit 255",
                login("Permission denied (publickey)"),
            ),
            ("printf '\\033[2Jodd' >&2; exit 255", link("\\x1b[2Jodd")),
            (
                "echo Not available; exit 1",
                HostError::Request("the account runs no shell: Not available".to_owned()),
            ),
            ("yes", login("the login shell printed more than 1 MiB")),
        ] {
            assert_eq!(shell(script).skip_to_marker().await, Err(expected));
        }
    }
}
