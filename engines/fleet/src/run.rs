//! Runs a user's command on a host.

use qd_os::text::shell_quote;
use tokio::io::AsyncReadExt;

use crate::{
    Host, HostError,
    link::{Budget, Channel, Result, Session},
};

/// The most bytes that are kept of a command's output, and of its messages.
pub const MAX_OUTPUT_BYTES: usize = 8 << 20;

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
        let uses_sudo = self.shared.sudo.is_on();
        let session = if uses_sudo {
            Session::CommandShell
        } else {
            Session::Command(command)
        };
        let (mut channel, _permit) = self.open(session).await.map_err(|error| match error {
            HostError::Timeout(..) if !uses_sudo => HostError::Link(format!("{error}; the command may have started")),
            other => other,
        })?;
        if uses_sudo {
            self.elevate(&mut channel).await?;
            let script = format!(
                "echo {} >&2; exec sh -c {} </dev/null\n",
                channel.marker,
                shell_quote(command)
            );
            channel.send(script.as_bytes()).await?;
        }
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
        let ended = Budget::new(self.shared.settings.timeout).spend(finish).await;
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
