//! The events and results of a build.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

/// A SHA-256 digest. `Display` prints 64 hexadecimal digits, or fewer with a precision: `{:.16}`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&hex::encode(self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// The type and mode of a file, as far as git distinguishes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileKind {
    /// A regular file.
    Regular,
    /// A regular file that its owner may execute.
    Executable,
    /// A symbolic link. Its content is its target's name.
    Symlink,
    /// An empty directory. It occurs only among [`Outputs::Paths`](crate::Outputs::Paths) and
    /// [`FileSet::Paths`](crate::FileSet::Paths).
    Directory,
}

/// A hashed input. A link in [`FileSet::Paths`](crate::FileSet::Paths) that leads to a file is reported as that file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InputFile {
    /// The path from the root.
    pub path: String,
    /// The type and mode.
    pub kind: FileKind,
    /// The SHA-256 of the content.
    pub digest: Digest,
    /// The content's length in bytes.
    pub size: u64,
}

/// The state of an action.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActionState {
    /// It waits for its dependencies or for a job slot.
    #[default]
    Pending,
    /// Its command runs.
    Running,
    /// It ran and succeeded, or had nothing to do.
    Succeeded,
    /// Its result came from a cache.
    Cached,
    /// It failed.
    Failed,
    /// It did not start, because a dependency failed or the build stopped.
    Skipped,
    /// It was stopped while it ran.
    Cancelled,
}

impl ActionState {
    /// Returns whether dependents may run.
    pub fn is_success(self) -> bool {
        matches!(self, Self::Succeeded | Self::Cached)
    }

    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Cached => "cached",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The origin of an action's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResultSource {
    /// A run on this machine.
    Local,
    /// The local cache.
    LocalCache,
    /// The remote cache, or the remote executor's action cache.
    RemoteCache,
    /// A run on the remote executor.
    Remote,
}

/// One cause of a run. Differences are relative to the action's last successful result in this checkout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind", content = "name")]
pub enum Reason {
    /// No earlier result is recorded.
    FirstRun,
    /// The options forbid reading the cache.
    Forced,
    /// The action is persistent or not cacheable.
    NotCacheable,
    /// Nothing changed, but the entry was evicted or never stored.
    NotInCache,
    /// The entry is damaged, in the given way.
    CorruptEntry(String),
    /// The program, its arguments, its directory or the content to write changed.
    CommandChanged,
    /// This input is new.
    FileAdded(String),
    /// The content of this input changed.
    FileChanged(String),
    /// The executable bit or the type of this input changed.
    FileModeChanged(String),
    /// This input is gone.
    FileRemoved(String),
    /// The variable of this name was set, unset or changed.
    VariableChanged(String),
    /// The setting of this name changed.
    SettingChanged(String),
    /// The key or the outputs of this dependency changed, or it was added or removed.
    DependencyChanged(String),
    /// This number of further differences is not listed.
    More(usize),
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FirstRun => write!(formatter, "first run"),
            Self::Forced => write!(formatter, "forced"),
            Self::NotCacheable => write!(formatter, "not cacheable"),
            Self::NotInCache => write!(formatter, "cache entry evicted or not stored"),
            Self::CorruptEntry(cause) => write!(formatter, "corrupt cache entry: {cause}"),
            Self::CommandChanged => write!(formatter, "command changed"),
            Self::FileAdded(path) => write!(formatter, "{path} added"),
            Self::FileChanged(path) => write!(formatter, "{path} changed"),
            Self::FileModeChanged(path) => write!(formatter, "mode of {path} changed"),
            Self::FileRemoved(path) => write!(formatter, "{path} removed"),
            Self::VariableChanged(name) => write!(formatter, "variable {name} changed"),
            Self::SettingChanged(name) => write!(formatter, "setting {name} changed"),
            Self::DependencyChanged(id) => write!(formatter, "dependency {id} changed"),
            Self::More(count) => write!(formatter, "{count} more"),
        }
    }
}

/// The outcome of one action.
#[derive(Debug, Clone, Default)]
pub struct ActionResult {
    /// The action's ID.
    pub id: String,
    /// The final state, or `Running` for a persistent action.
    pub state: ActionState,
    /// The key, if the inputs were hashed.
    pub key: Option<Digest>,
    /// The time from hashing the inputs to storing or restoring the outputs. `None` if it never started.
    pub duration: Option<Duration>,
    /// The time at which `duration` starts.
    pub started: Option<SystemTime>,
    /// The paths of the files that it wrote or restored, with [`RunOptions::lists_outputs`](crate::RunOptions).
    pub outputs: Vec<String>,
    /// The time that the original run took, for a result from the local or remote cache.
    pub saved: Option<Duration>,
    /// The command's exit code, if it ran and exited.
    pub exit_code: Option<i32>,
    /// The signal that ended the command.
    pub signal: Option<i32>,
    /// The origin of the result. `None` if there was nothing to do or it never started.
    pub source: Option<ResultSource>,
    /// The causes of the run, at most 21. Empty if it did not run.
    pub reasons: Vec<Reason>,
    /// The cause of the failure or the skip, such as `exited with code 2`.
    pub error: Option<String>,
}

/// The outcome of a build.
#[derive(Debug, Clone, Default)]
pub struct BuildResult {
    /// The results, in the order of [`Graph::actions`](crate::Graph::actions).
    pub actions: Vec<ActionResult>,
    /// The indices of the chain of dependencies that took longest, first action first.
    pub critical_path: Vec<usize>,
    /// The elapsed time.
    pub duration: Duration,
}

impl BuildResult {
    /// Returns whether every action succeeded or is persistent and still running.
    pub fn is_success(&self) -> bool {
        self.actions
            .iter()
            .all(|action| action.state.is_success() || action.state == ActionState::Running)
    }
}

/// A step of a build. Actions are named by ID, because a persistent one outlives its graph.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// An action missed the cache and starts. It is repeated in each build for a persistent action that is kept.
    Started {
        /// The action.
        id: &'a str,
        /// Its key.
        key: Digest,
        /// The causes of the run.
        reasons: &'a [Reason],
    },
    /// An action was restored from a cache. Its stored log follows, then `Finished`.
    Restored {
        /// The action.
        id: &'a str,
        /// Its key.
        key: Digest,
        /// The cache.
        source: ResultSource,
    },
    /// A chunk of standard output and error. It may end inside a line or a character, and is not redacted or escaped.
    Log {
        /// The action.
        id: &'a str,
        /// The chunk.
        bytes: &'a [u8],
    },
    /// An action reached its final state. Every action gets this event once, also a skipped one.
    Finished(&'a ActionResult),
    /// A problem that does not fail the build.
    Warning {
        /// The action, if the problem concerns only one.
        id: Option<&'a str>,
        /// The description.
        message: &'a str,
    },
}

/// The receiver of a build's events. Worker threads call it concurrently, and wait for it.
pub trait Observer: Send + Sync {
    /// Handles one event.
    fn on_event(&self, event: Event<'_>);
}

/// The presence of an action's result in the caches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CacheStatus {
    /// The action would run, or has nothing to do.
    #[default]
    Miss,
    /// The local cache has the result.
    Local,
    /// Only the remote cache has the result.
    Remote,
}

/// The prediction of a dry run for one action.
#[derive(Debug, Clone, Default)]
pub struct ActionPreview {
    /// The action's ID.
    pub id: String,
    /// The key. `None` if it depends on the outputs of an action that has yet to run, or after an error.
    pub key: Option<Digest>,
    /// The inputs as they are on disk now, sorted by path.
    pub inputs: Vec<InputFile>,
    /// The git blob SHA-1 of each input in hexadecimal, in the same order, if requested.
    pub git_hashes: Vec<String>,
    /// The cache that has the result.
    pub cache: CacheStatus,
    /// The causes for which the action would run.
    pub reasons: Vec<Reason>,
    /// The reason why the inputs cannot be hashed.
    pub error: Option<String>,
}
