//! Runs a user's command on a host.

use std::{
    convert::Infallible,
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
    io::{AsyncBufReadExt, AsyncWriteExt},
    process::ChildStdin,
    sync::{OwnedSemaphorePermit, watch},
};

use crate::{
    Host, HostError,
    link::{Budget, Channel, Messages, Result, SETUP_TIMEOUT, Session, within},
};

/// The most bytes that are kept of a command's output, and of its messages.
pub const MAX_OUTPUT_BYTES: usize = 8 << 20;
const INPUT_CHUNK_BYTES: usize = 256 << 10;
/// How long output that is under way is still read after an interruption.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The standard input of a command. Each host receives all of it.
#[derive(Debug, Clone)]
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

/// The progress of a command. The chunks of each stream add up to a prefix of that stream in the [`RunOutput`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunEvent {
    /// The command is about to start. Without this event, it has certainly not run.
    Starting,
    /// A chunk of standard output.
    Stdout(Vec<u8>),
    /// A chunk of standard error.
    Stderr(Vec<u8>),
}

/// Returns the offset after the marker's line.
fn marker_end(bytes: &[u8], marker: &str) -> Option<usize> {
    let line = format!("{marker}\n");
    let start = bytes.windows(line.len()).position(|window| window == line.as_bytes())?;
    Some(start + line.len())
}

/// Returns what was written to standard error after the marker, without ssh's banner and the start-up files' messages.
pub(crate) fn own_messages(channel: &Channel) -> (Vec<u8>, bool) {
    let messages = channel.stderr.borrow();
    let start = marker_end(&messages.bytes, &channel.marker).unwrap_or(0);
    (messages.bytes[start..].to_vec(), messages.is_cut)
}

/// Reports the same messages as they arrive.
async fn report_messages(
    mut messages: watch::Receiver<Messages>,
    marker: String,
    report: impl Fn(RunEvent),
) -> Infallible {
    let mut offset = None;
    messages.mark_changed();
    while messages.changed().await.is_ok() {
        let bytes = &messages.borrow_and_update().bytes;
        if let Some(start) = offset
            .or_else(|| marker_end(bytes, &marker))
            .filter(|start| *start < bytes.len())
        {
            report(RunEvent::Stderr(bytes[start..].to_vec()));
            offset = Some(bytes.len());
        }
    }
    std::future::pending().await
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
        on_start: impl FnOnce(),
    ) -> Result<(Channel, OwnedSemaphorePermit)> {
        if !self.shared.sudo.is_on() {
            let (mut channel, permit) = self.open(Session::Command(text)).await?;
            on_start();
            channel.send(b"\n").await?;
            channel.stdin.take_if(|_| !has_input);
            return Ok((channel, permit));
        }
        let (mut channel, permit) = self.open(Session::CommandShell).await?;
        self.elevate(&mut channel).await?;
        let (marker, redirection) = (&channel.marker, if has_input { "" } else { " </dev/null" });
        let script = format!(
            "echo {marker} >&2; echo {marker}; exec sh -c {}{redirection}\n",
            shell_quote(text)
        );
        on_start();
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
        self.run_with_events(command, input, stop, drop).await
    }

    /// Like [`Host::run_until`], and reports the progress meanwhile.
    pub async fn run_with_events(
        &self,
        command: &str,
        input: Option<&RunInput>,
        stop: impl Future<Output = ()>,
        report: impl Fn(RunEvent),
    ) -> Result<RunOutput> {
        let (mut stop, is_sent) = (pin!(stop), AtomicBool::new(false));
        let on_start = || {
            is_sent.store(true, Ordering::Relaxed);
            report(RunEvent::Starting);
        };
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
            started = self.start_command(command, input.is_some(), on_start) => match started {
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
        let messages = report_messages(channel.stderr.clone(), channel.marker.clone(), &report);
        let finish = async {
            // Reading continues past the limit, since a full pipe would stop the command.
            while let Ok(chunk @ [_, ..]) = channel.stdout.fill_buf().await {
                let length = chunk.len();
                let kept = &chunk[..length.min(MAX_OUTPUT_BYTES - output.stdout.len())];
                dropped += length - kept.len();
                if !kept.is_empty() {
                    output.stdout.extend(kept);
                    report(RunEvent::Stdout(kept.to_vec()));
                }
                channel.stdout.consume(length);
            }
            Ok(channel.wait().await)
        };
        let mut budget = Budget::new(self.shared.settings.timeout);
        let ended = tokio::select! {
            Err(error) = feed => Err(HostError::Request(format!("the command got only a part of its input: {error}"))),
            ended = budget.spend(finish) => ended,
            never = messages => match never {},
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
