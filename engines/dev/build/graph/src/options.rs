//! The settings of a build, and its cancellation.

use std::{
    num::NonZero,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::{ProcessControl, RemoteCache, RemoteExecutor};

/// The settings of an [`Executor`](crate::Executor).
#[derive(Clone)]
pub struct RunOptions {
    /// The maximum number of actions in progress. Default: the number of CPUs.
    pub jobs: usize,
    /// Whether actions that do not depend on a failed one still run (`--continue`).
    pub continue_on_failure: bool,
    /// Whether, with `continue_on_failure`, the dependents of a failed action run too. They bypass the caches.
    pub runs_dependents_of_failures: bool,
    /// Whether results list their outputs.
    pub lists_outputs: bool,
    /// The value of [`PARENTS_VARIABLE`](crate::PARENTS_VARIABLE) in the environment of the user's command.
    pub parents: String,
    /// The handle on the running commands.
    pub control: ProcessControl,
    /// Whether to run every action without reading a cache. Results are still stored.
    pub force: bool,
    /// Whether to store no results. Existing ones are still used, as with turbo's `--no-cache`.
    pub no_cache: bool,
    /// Whether to ignore the local cache's entries, and to fail an action on a remote's error instead of running it here.
    pub remote_only: bool,
    /// Whether results are looked up in the local cache. Default: true.
    pub reads_local_cache: bool,
    /// Whether results are stored in the local cache. Default: true.
    pub writes_local_cache: bool,
    /// Whether local results are offered to the remote executor's action cache. Default: true.
    pub writes_action_cache: bool,
    /// The cache's directory. A relative path starts at the root. Default: `.qd/cache`.
    pub cache_directory: PathBuf,
    /// The size in bytes above which the least recently used entries are removed. Default: 10 GiB.
    pub max_cache_size: u64,
    /// The time without use after which an entry is removed. Default: no limit.
    pub max_cache_age: Option<Duration>,
    /// The cache that is read after the local one, and written with it.
    pub remote_cache: Option<Arc<dyn RemoteCache>>,
    /// The executor of commands with [`Placement::Any`](crate::Placement::Any).
    pub remote_executor: Option<Arc<dyn RemoteExecutor>>,
}

impl Default for RunOptions {
    fn default() -> Self {
        Self {
            jobs: std::thread::available_parallelism().map_or(1, NonZero::get),
            continue_on_failure: false,
            runs_dependents_of_failures: false,
            lists_outputs: false,
            parents: String::new(),
            control: ProcessControl::default(),
            force: false,
            no_cache: false,
            remote_only: false,
            reads_local_cache: true,
            writes_local_cache: true,
            writes_action_cache: true,
            cache_directory: PathBuf::from(".qd/cache"),
            max_cache_size: 10 << 30,
            max_cache_age: None,
            remote_cache: None,
            remote_executor: None,
        }
    }
}

/// A flag that stops a build. Clones share it, and it cannot be reset.
#[derive(Debug, Clone, Default)]
pub struct CancelToken {
    flag: Arc<AtomicBool>,
    parent: Option<Arc<AtomicBool>>,
}

impl CancelToken {
    /// Requests the stop. Commands get their signal within 50 ms, and SIGKILL after the timeout of [`ProcessControl`].
    pub fn cancel(&self) {
        self.flag.store(true, Ordering::Relaxed);
    }

    /// Returns whether a stop was requested.
    pub fn is_cancelled(&self) -> bool {
        self.flag.load(Ordering::Relaxed) || self.parent.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed))
    }

    /// Returns a token that is cancelled with this one, and can also be cancelled alone.
    pub(crate) fn child(&self) -> Self {
        Self {
            flag: Arc::default(),
            parent: Some(self.flag.clone()),
        }
    }
}

/// Wraps a flag that a signal handler sets.
impl From<Arc<AtomicBool>> for CancelToken {
    fn from(flag: Arc<AtomicBool>) -> Self {
        Self { flag, parent: None }
    }
}
