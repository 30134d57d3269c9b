//! The interfaces of remote caches and executors. Their methods block, and several threads call them at once.

use std::{path::Path, time::Duration};

use crate::{Action, CancelToken, Command, Digest, InputFile};

/// The failure of a remote call. The message is shown to the user, so it must hold no token.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RemoteError {
    /// The server is unreachable or denies access. The build warns once and stops using it.
    #[error("{0}")]
    Unavailable(String),
    /// Only this call failed, for example because of a wrong signature or a truncated body.
    #[error("{0}")]
    Failed(String),
}

/// A store of archives by action key. The executor packs, verifies and unpacks them.
pub trait RemoteCache: Send + Sync {
    /// Returns whether the archive exists, for a dry run.
    fn contains(&self, key: &Digest, cancel: &CancelToken) -> Result<bool, RemoteError>;

    /// Downloads the archive to the new file `destination`. Returns false for a miss.
    fn get(&self, key: &Digest, destination: &Path, cancel: &CancelToken) -> Result<bool, RemoteError>;

    /// Uploads the file `archive`. `duration` is the time that the action took.
    fn put(&self, key: &Digest, archive: &Path, duration: Duration, cancel: &CancelToken) -> Result<(), RemoteError>;
}

/// A service that runs commands. It gets only actions with [`Placement::Any`](crate::Placement::Any) whose outputs are
/// not globs.
pub trait RemoteExecutor: Send + Sync {
    /// Runs the command. A command that fails is an outcome, not an error.
    fn execute(&self, request: &RemoteRequest<'_>) -> Result<RemoteOutcome, RemoteError>;

    /// Returns a cached result, or else calls `on_miss` and runs the command. `None` means that the server only
    /// caches, so that the caller has to run the command.
    fn look_up_or_execute(
        &self,
        request: &RemoteRequest<'_>,
        on_miss: &dyn Fn(),
    ) -> Result<Option<RemoteOutcome>, RemoteError> {
        on_miss();
        self.execute(request).map(Some)
    }

    /// Offers the result of a successful local run to the server. The `files` are below the request's root, and sorted.
    /// The request's `staging` must not be used.
    fn store(&self, _request: &RemoteRequest<'_>, _files: &[InputFile], _log: &[u8]) -> Result<(), RemoteError> {
        Ok(())
    }
}

/// A command to run remotely.
#[derive(Debug, Clone, Copy)]
pub struct RemoteRequest<'a> {
    /// The action.
    pub action: &'a Action,
    /// Its command.
    pub command: &'a Command,
    /// The directory that holds the inputs.
    pub root: &'a Path,
    /// The inputs, sorted by path and without duplicates.
    pub inputs: &'a [InputFile],
    /// The root-relative files or directories that the command creates.
    pub outputs: &'a [String],
    /// An empty directory that receives the outputs under their root-relative paths.
    pub staging: &'a Path,
    /// Whether the server must not use a cached result.
    pub skip_cache: bool,
    /// The token that ends the call early, with any error.
    pub cancel: &'a CancelToken,
}

/// The result of a remote command.
#[derive(Debug, Clone, Default)]
pub struct RemoteOutcome {
    /// The exit code.
    pub exit_code: i32,
    /// The standard output, then the standard error.
    pub log: Vec<u8>,
    /// Whether the result came from the server's action cache.
    pub is_cached: bool,
}
