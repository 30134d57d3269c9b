//! The messages of a `ProxyCommand`, which explain why a login through it has failed.

use std::{os::unix::fs::FileExt, path::Path};

use qd_ssh::Connection;
use tempfile::NamedTempFile;

use super::{HostError, channel::PROXY_FAILED};
use crate::printable;

const MAX_BYTES: u64 = 4096;
const MAX_LINES: usize = 4;

/// A private file that exists during one login.
pub(super) struct ProxyLog(NamedTempFile);

impl ProxyLog {
    /// Returns `None` if the connection has no `ProxyCommand`, or no file can be created.
    pub(super) fn create(connection: &Connection) -> Option<Self> {
        let directory = connection.has_proxy_command().then(qd_ssh::socket_dir)??;
        NamedTempFile::with_prefix_in("proxy", directory).ok().map(Self)
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    fn last_lines(&self) -> Option<String> {
        let length = self.0.as_file().metadata().ok()?.len();
        let mut bytes = vec![0; length.min(MAX_BYTES) as usize];
        self.0
            .as_file()
            .read_exact_at(&mut bytes, length.saturating_sub(MAX_BYTES))
            .ok()?;
        let lines = bytes.split(|byte| *byte == b'\n').map(printable);
        let lines = Vec::from_iter(lines.filter(|line| !line.is_empty()));
        (!lines.is_empty()).then(|| lines[lines.len().saturating_sub(MAX_LINES)..].join("; "))
    }

    /// Adds the last messages to a failure to connect.
    pub(super) fn explain(&self, error: HostError) -> HostError {
        let (HostError::Link(_) | HostError::Timeout(..), Some(messages)) = (&error, self.last_lines()) else {
            return error;
        };
        let text = match error.to_string().as_str() {
            PROXY_FAILED => format!("ProxyCommand failed: {messages}"),
            cause => format!("{cause}; ProxyCommand: {messages}"),
        };
        if qd_ssh::is_refusal(&messages) {
            HostError::Login(text)
        } else {
            HostError::Link(text)
        }
    }
}
