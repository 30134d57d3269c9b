//! Runs ruff in a child process, and previews, applies and undoes its fixes.
//!
//! [`LintEngine`] checks a project when it starts and when files change. It puts the findings, or the error of a failed
//! run, into a [`qd_compiler_messages::Store`] under the producer with the project's root and no task.
//!
//! The child never writes, not even a cache, so it can be killed at any time. Only [`LintCommand::Apply`] and
//! [`LintCommand::Undo`] change files, through the journal of [`qd_search_live::replace`]. Each project has its own
//! journals in that format, in `lint/<hash of the root>` below the state directory.

mod check;
mod engine;
mod preview;
mod ruff;

pub use engine::{LintCommand, LintConfig, LintEngine, LintReply, LintStatus};
pub use preview::{FileDiff, FixKind, FixScope, Preview};
pub use qd_search_live::replace::Report;

/// An error of a run or a command. Its texts come from ruff, so escape them for a terminal.
#[derive(Debug, thiserror::Error)]
pub enum LintError {
    /// The child cannot be started or read.
    #[error("cannot run {program}: {source}")]
    Run {
        /// The executable.
        program: String,
        /// The cause.
        source: std::io::Error,
    },
    /// ruff reported an error, such as an invalid configuration. The text may have several lines.
    #[error("{0}")]
    Failed(String),
    /// ruff was ended by a signal or a panic.
    #[error("ruff crashed ({0})")]
    Crashed(String),
    /// The fix cannot be previewed.
    #[error("cannot fix: {0}")]
    Unfixable(&'static str),
    /// A source file cannot be read.
    #[error("cannot read the file: {0}")]
    Read(#[from] std::io::Error),
    /// The journal cannot be used, or there is nothing to undo.
    #[error(transparent)]
    Journal(#[from] qd_search_live::replace::ReplaceError),
}

/// Runs work that may block outside the runtime's threads, and passes on its panic.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| error.try_into_panic())
    {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
