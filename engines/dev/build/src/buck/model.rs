//! The request and its results. Paths are relative to the root unless stated otherwise.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    path::PathBuf,
};

use qd_build_graph::{Action, Command, Location};
use serde::{Deserialize, Serialize};

/// The targets to evaluate, and everything that the result depends on besides files.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The absolute path of the project, from [`find_root`](crate::buck::find_root).
    pub root: PathBuf,
    /// The directory that patterns such as `:b` and `a:b` start from. Empty means the root.
    pub directory: String,
    /// Target patterns. The default is `//...`.
    pub patterns: Vec<String>,
    /// Configuration values as `section.key=value` or `cell//section.key=value`.
    pub overrides: Vec<String>,
    /// The user's environment. Actions get only a few of its variables.
    pub env: BTreeMap<OsString, OsString>,
    /// Whether the targets in the `tests` attribute of a requested target are requested too.
    pub includes_tests: bool,
}

/// The actions that build the requested targets.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Exactly the actions that the targets' outputs and commands need.
    pub actions: Vec<Action>,
    /// The requested targets.
    pub targets: Vec<Target>,
    /// The `[buck2_re_client]` section, such as `engine_address` and `instance_name`. `$NAME` is not expanded.
    pub remote_client: BTreeMap<String, String>,
    /// A key of that section that would send a credential of the user's to a server that only the project names.
    pub exposed_key: Option<String>,
    /// The number of actions at a time, if `build.threads` limits it.
    pub threads: Option<usize>,
    /// The first platform of `build.execution_platforms`, if that is set.
    pub execution_platform: Option<ExecutionPlatform>,
    /// Files whose change, creation or removal requires a new plan.
    pub watched_files: BTreeSet<String>,
    /// Directories in which a new or removed entry requires a new plan. Empty means the root.
    pub watched_directories: BTreeSet<String>,
    /// The lines that build files printed, and warnings.
    pub messages: Vec<String>,
}

/// A requested target.
#[derive(Debug, Clone)]
pub struct Target {
    /// The name, such as `//app:main`, or `cell//app:main` outside the root cell.
    pub label: String,
    /// The call that declares the target.
    pub location: Location,
    /// The default outputs.
    pub outputs: Vec<String>,
    /// The IDs of the actions that produce the outputs and the files of `run` and `test`.
    pub actions: Vec<String>,
    /// The command that runs the target. Its paths are relative to the root.
    pub run: Option<Command>,
    /// The command that tests the target, in the root. Exit status 0 means that the test passed.
    pub test: Option<Command>,
}

/// A declared target that has not been analysed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetSummary {
    /// The name, as in [`Target::label`].
    pub label: String,
    /// The name of its rule, such as `cxx_binary`.
    pub rule: String,
    /// The call that declares the target.
    pub location: Location,
}

/// The `CommandExecutorConfig` of an execution platform.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutionPlatform {
    /// Whether actions may run on this machine. Actions with `local_only` always do.
    pub local_enabled: bool,
    /// Whether actions may run on the server.
    pub remote_enabled: bool,
    /// Whether results are looked up on the server, even if actions cannot run there.
    #[serde(default)]
    pub remote_cache_enabled: bool,
    /// Whether `remote_cache_enabled` is `False` rather than unset. The server then runs every command.
    #[serde(default)]
    pub remote_cache_disabled: bool,
    /// The size from which the results of local actions are not uploaded.
    pub max_cache_upload_mebibytes: Option<u64>,
    /// Whether the results of local actions are uploaded to a server that only caches.
    #[serde(default)]
    pub allow_cache_uploads: bool,
    /// The `remote_execution_properties`, which select a worker.
    pub properties: BTreeMap<String, String>,
}
