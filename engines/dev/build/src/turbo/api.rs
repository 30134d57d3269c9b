//! The planner's requests, results and errors.

use std::{collections::BTreeMap, ffi::OsString, fmt, time::Duration};

use qd_build_graph::{Action, Location};
use serde::{Deserialize, Serialize};

/// The variables of the user's shell.
pub type Environment = BTreeMap<OsString, OsString>;

/// The arguments of `turbo run`.
#[derive(Clone, Default)]
pub struct Request {
    /// Task names such as `build`, `web#build` or `//#lint`.
    pub tasks: Vec<String>,
    /// The values of `--filter`.
    pub filters: Vec<String>,
    /// Whether to select only the packages that differ from the base branch, and their dependents.
    pub affected: bool,
    /// Whether to leave out the dependencies that were not requested.
    pub only: bool,
    /// The value of `--env-mode`. The default comes from `TURBO_ENV_MODE` and turbo.json.
    pub env_mode: Option<EnvMode>,
    /// The arguments after `--`, for the scripts of the requested tasks.
    pub arguments: Vec<String>,
    /// The environment. The planner never reads that of its own process.
    pub env: Environment,
    /// Whether the plan is for a dry run. git then starts no program that the repository names.
    pub is_dry: bool,
    /// Whether `--parallel` is given. No task then waits for a persistent one, or with turbo 1 for `^task`.
    pub is_parallel: bool,
    /// Whether the user is at a terminal. The input of every script then stays open, not only that of persistent ones.
    pub has_terminal: bool,
    /// The values of `--global-deps`.
    pub global_dependencies: Vec<String>,
    /// Whether to leave out the variables of frameworks, as with `--framework-inference=false`.
    pub ignores_frameworks: bool,
    /// Whether `--clean-outputs` is given. A cacheable task's old outputs are then removed before a run or a restore.
    pub cleans_outputs: bool,
}

/// The variables that a script receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EnvMode {
    /// Only those that turbo.json names, and common system variables.
    Strict,
    /// All of them.
    Loose,
}

/// The result of planning.
pub struct Plan {
    /// One action for each task, sorted by ID. The list is empty if the filters select no task.
    pub actions: Vec<Action>,
    /// Messages for the user, such as settings that have no effect here.
    pub warnings: Vec<String>,
    pub(crate) summary: crate::turbo::dry::Summary,
}

/// A task name that can be requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RunnableTask {
    /// The name, such as `build`.
    pub name: String,
    /// The packages that have both a definition and a script for it. The root package is `//`.
    pub packages: Vec<String>,
    /// The `description` in turbo.json.
    pub description: Option<String>,
}

/// The local cache's settings in turbo.json, as written. Variables and flags override them.
#[derive(Debug, Clone, Default)]
pub struct LocalCacheSettings {
    /// `cacheDir`, from the root.
    pub directory: Option<String>,
    /// `cacheMaxAge`, such as `7d`.
    pub max_age: Option<String>,
    /// `cacheMaxSize`, such as `10GB`.
    pub max_size: Option<String>,
}

/// The remote cache settings from turbo.json, `.turbo/config.json` and the environment, in rising precedence.
#[derive(Clone, Default)]
pub struct RemoteCacheSettings {
    /// The server. `None` means that no remote cache is configured, or that it is disabled.
    pub url: Option<String>,
    /// The bearer token. It comes from the same place as `url`, or the user has named the server.
    pub token: Option<String>,
    /// The `slug` parameter.
    pub team_slug: Option<String>,
    /// The `teamId` parameter, which is also signed.
    pub team_id: Option<String>,
    /// The HMAC key, if `remoteCache.signature` is set.
    pub signature_key: Option<Vec<u8>>,
    /// The time limit of a request. `None` means the default, and zero means no limit.
    pub timeout: Option<Duration>,
    /// Messages for the user, such as the reason why `url` is `None` although a server is named.
    pub warnings: Vec<String>,
}

/// An invalid repository or request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    /// The message, without the location.
    pub message: String,
    /// The place of the cause, if it is in a file.
    pub location: Option<Location>,
}

impl Error {
    pub(crate) fn new(message: impl Into<String>) -> Error {
        Error::at(None, message)
    }

    pub(crate) fn at(location: Option<Location>, message: impl Into<String>) -> Error {
        let message = message.into();
        Error { message, location }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Some(Location { path, line }) => write!(f, "{path}:{line}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}
