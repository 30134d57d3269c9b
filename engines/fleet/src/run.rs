//! Runs a user's command on a host.

use std::{
    fs::File,
    io,
    ops::Range,
    os::unix::fs::FileExt,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use qd_os::text::shell_quote;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::ChildStdin,
    sync::OwnedSemaphorePermit,
};

use crate::{
    Host, HostError,
    link::{Budget, Channel, Result, SETUP_TIMEOUT, Session, within},
};

/// The most bytes that are kept of a command's output, and of its messages.
pub const MAX_OUTPUT_BYTES: usize = 8 << 20;
const INPUT_CHUNK_BYTES: usize = 256 << 10;
/// How long output that is under way is still read after an interruption.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The standard input of a command. Each host receives all of it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum RunInput {
    /// Data in memory.
    Bytes(Arc<Vec<u8>>),
    /// A range of a file's bytes. The file's offset does not move.
    File(Arc<File>, Range<u64>),
}

impl RunInput {
    /// Fails only if the input cannot be read, since a command need not read all of it.
    async fn write_to(&self, mut stdin: ChildStdin) -> io::Result<()> {
        match self {
            Self::Bytes(bytes) => drop(stdin.write_all(bytes).await),
            Self::File(file, range) => {
                for offset in range.clone().step_by(INPUT_CHUNK_BYTES) {
                    let length = (range.end - offset).min(INPUT_CHUNK_BYTES as u64) as usize;
                    let (file, mut chunk) = (Arc::clone(file), vec![0; length]);
                    let read = move || file.read_exact_at(&mut chunk, offset).map(|()| chunk);
                    let chunk = tokio::task::spawn_blocking(read).await??;
                    if stdin.write_all(&chunk).await.is_err() {
                        break;
                    }
                }
            }
        }
        Ok(())
    }
}

/// The result of a command that has started. Hosts with equal ones are folded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RunOutput {
    /// Its standard output.
    pub stdout: Vec<u8>,
    /// Its standard error.
    pub stderr: Vec<u8>,
    /// Its exit status, if that is known.
    pub status: Option<u8>,
    /// Why the result is incomplete.
    pub problem: Option<String>,
}

/// Returns what was written to standard error after the marker, without ssh's banner and the start-up files' messages.
pub(crate) fn own_messages(channel: &Channel) -> (Vec<u8>, bool) {
    let (messages, line) = (channel.stderr.borrow(), format!("{}\n", channel.marker));
    let start = messages
        .bytes
        .windows(line.len())
        .position(|window| window == line.as_bytes());
    (
        messages.bytes[start.map_or(0, |at| at + line.len())..].to_vec(),
        messages.is_cut,
    )
}

impl Host {
    /// Runs shell text without input: in the login shell as ssh does, or through sudo in `sh`. It is never repeated.
    pub async fn run(&self, command: &str) -> Result<RunOutput> {
        self.run_until(command, None, std::future::pending()).await
    }

    /// Starts a command. Its channel then carries only the command's own input and output.
    async fn start_command(
        &self,
        text: &str,
        has_input: bool,
        is_sent: &AtomicBool,
    ) -> Result<(Channel, OwnedSemaphorePermit)> {
        if !self.shared.sudo.is_on() {
            return self
                .open(Session::Command {
                    text,
                    has_input,
                    is_sent,
                })
                .await;
        }
        let (mut channel, permit) = self.open(Session::CommandShell).await?;
        self.elevate(&mut channel).await?;
        let (marker, redirection) = (&channel.marker, if has_input { "" } else { " </dev/null" });
        let script = format!(
            "echo {marker} >&2; echo {marker}; exec sh -c {}{redirection}\n",
            shell_quote(text)
        );
        is_sent.store(true, Ordering::Relaxed);
        channel.send(script.as_bytes()).await?;
        // The shell would read earlier input together with its script.
        within("sudo", SETUP_TIMEOUT, channel.skip_to_marker()).await?;
        Ok((channel, permit))
    }

    /// Like [`Host::run`], with input. Once `stop` completes, it returns the output so far, or an error that states
    /// whether the command may have started.
    pub async fn run_until(
        &self,
        command: &str,
        input: Option<&RunInput>,
        stop: impl Future<Output = ()>,
    ) -> Result<RunOutput> {
        let (mut stop, is_sent) = (pin!(stop), AtomicBool::new(false));
        let unconfirmed = |cause: &str| {
            let state = if is_sent.load(Ordering::Relaxed) {
                "may have started"
            } else {
                "was not started"
            };
            HostError::Link(format!("{cause}; the command {state}"))
        };
        let (mut channel, _permit) = tokio::select! {
            biased;
            () = &mut stop => return Err(unconfirmed("interrupted")),
            started = self.start_command(command, input.is_some(), &is_sent) => match started {
                Err(error @ HostError::Timeout(..)) => return Err(unconfirmed(&error.to_string())),
                other => other?,
            },
        };
        let pipe = input.and_then(|input| Some((input, channel.stdin.take()?)));
        let feed = async {
            match pipe {
                Some((input, stdin)) => input.write_to(stdin).await,
                None => Ok(()),
            }
        };
        let interrupted = async {
            stop.await;
            tokio::time::sleep(DRAIN_TIMEOUT).await;
            "interrupted; the command has started and may still be running".to_owned()
        };
        let (mut output, mut dropped) = (RunOutput::default(), 0);
        let finish = async {
            let _same_as_the_end = (&mut channel.stdout)
                .take(MAX_OUTPUT_BYTES as u64)
                .read_to_end(&mut output.stdout)
                .await;
            // The command must not be stopped by a full pipe.
            dropped = tokio::io::copy(&mut channel.stdout, &mut tokio::io::sink())
                .await
                .unwrap_or(0);
            Ok(channel.wait().await)
        };
        let mut budget = Budget::new(self.shared.settings.timeout);
        let ended = tokio::select! {
            Err(error) = feed => Err(HostError::Request(format!("the command got only a part of its input: {error}"))),
            ended = budget.spend(finish) => ended,
            reason = interrupted => Err(HostError::Request(reason)),
        };
        let is_cut;
        (output.stderr, is_cut) = own_messages(&channel);
        output.problem = match ended {
            Ok(Some(code @ 0..255)) => {
                output.status = Some(code as u8);
                (is_cut || dropped > 0).then(|| "only the first 8 MiB of the output were kept".to_owned())
            }
            Ok(_) => Some("the connection was lost, or the command was killed or exited with 255".to_owned()),
            Err(HostError::Timeout(_, limit)) => Some(format!(
                "{}; it may still be running",
                HostError::Timeout("the command", limit)
            )),
            Err(error) => Some(error.to_string()),
        };
        Ok(output)
    }
}
