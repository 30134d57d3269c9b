//! The description of one action. Paths are relative to the project's root and separated by `/`.

use std::{collections::BTreeMap, ffi::OsString, sync::Arc, time::SystemTime};

use serde::{Deserialize, Serialize};

/// A position in a build file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The file.
    pub path: String,
    /// The line, from 1.
    pub line: u32,
}

/// A node of the graph: a turbo task, or one step of a BUCK rule.
#[derive(Debug, Clone, Default)]
pub struct Action {
    /// The unique name, such as `web#build` or `//app:main (link)`.
    pub id: String,
    /// The place that declares the action.
    pub location: Option<Location>,
    /// The IDs of the actions that must succeed first.
    pub dependencies: Vec<String>,
    /// Whether the keys of the dependencies are part of this action's key. Otherwise, only the files in `inputs` are.
    pub inherits_keys: bool,
    /// The work to do.
    pub operation: Operation,
    /// The files that are part of the key. They are listed and hashed after the dependencies have ended.
    pub inputs: Vec<Arc<FileSet>>,
    /// Further named parts of the key, such as a compiler's identity or a task's definition.
    pub settings: BTreeMap<String, String>,
    /// The files that the action produces.
    pub outputs: Outputs,
    /// Whether the files of earlier runs that match [`Outputs::Globs`] stay, as under turbo. Neither a run nor a restore
    /// then deletes a file.
    pub keeps_old_outputs: bool,
    /// Whether a successful result is stored and reused.
    pub is_cacheable: bool,
    /// The size in bytes from which the result of a local run is not uploaded to a server. With 0, none is.
    pub max_upload_size: Option<u64>,
    /// Whether the action runs until it is stopped. Nothing may depend on it, and it does not count against the job limit.
    pub is_persistent: bool,
    /// Whether a persistent action is restarted by a build in which its key differs.
    pub is_interruptible: bool,
    /// The files from which `settings` were computed, with their modification times. If one has changed by the end of
    /// the command, the result is not stored.
    pub settings_files: Vec<(String, SystemTime)>,
    /// Where the action may run.
    pub placement: Placement,
    /// The part of its log that a headless build prints.
    pub log_mode: LogMode,
}

/// The work of an action.
#[derive(Debug, Clone, Default)]
pub enum Operation {
    /// Nothing. The action still has a key, so it passes changes on.
    #[default]
    None,
    /// Runs a program.
    Run(Command),
    /// Writes a file.
    Write {
        /// The file.
        path: String,
        /// Its content.
        content: Vec<u8>,
        /// Whether it is executable.
        is_executable: bool,
    },
}

/// A program with its complete environment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Command {
    /// The program and its arguments. No shell interprets them.
    pub arguments: Vec<String>,
    /// The working directory. Empty means the root.
    pub directory: String,
    /// The variables that are part of the key.
    pub env: BTreeMap<String, OsString>,
    /// The variables that a local run also gets. They are not part of the key, and are never sent to a server.
    pub pass_through_env: Arc<BTreeMap<OsString, OsString>>,
    /// The variable in which a local run gets the first 16 digits of the key.
    pub key_variable: Option<String>,
    /// The standard input of a local run.
    pub input: InputMode,
    /// Whether the command is supervised as turbo does a script: it runs until all its processes have closed its
    /// output, and is stopped with SIGINT instead of SIGTERM.
    pub is_script: bool,
}

/// The standard input of a command. [`ProcessControl`](crate::ProcessControl) writes to an open one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum InputMode {
    /// `/dev/null`.
    #[default]
    Closed,
    /// A pipe that stays open while the command runs.
    Pipe,
    /// A pseudo-terminal without echo. Output that lacks a newline, such as a prompt, gets one after a pause.
    Terminal,
}

/// A selection of files.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum FileSet {
    /// These files, and everything in these directories. A missing one is an error.
    Paths(Vec<String>),
    /// The files that match a pattern in `include` and none in `exclude`, whether or not git ignores them.
    Globs {
        /// Patterns from the root.
        include: Vec<String>,
        /// Patterns from the root.
        exclude: Vec<String>,
    },
    /// The files in a directory that git tracks or would add, except those that match a pattern in `exclude`. A pattern
    /// that matches only a directory's name does not exclude its files.
    Sources {
        /// The directory. Empty means the root.
        directory: String,
        /// Patterns from the root.
        exclude: Vec<String>,
    },
}

/// The files that an action produces.
#[derive(Debug, Clone, Default)]
pub enum Outputs {
    /// No files. The log is still cached.
    #[default]
    None,
    /// Files or directories that belong to this action alone. They are removed before a run, and each must exist after it.
    Paths(Vec<String>),
    /// The files that match a pattern in `include` and none in `exclude`. Sources and other actions' files may match too.
    Globs {
        /// Patterns from the root.
        include: Vec<String>,
        /// Patterns from the root.
        exclude: Vec<String>,
    },
}

/// The machines on which an action may run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// This machine only.
    #[default]
    Local,
    /// This machine or a remote executor.
    Any,
}

/// The part of an action's log that a headless build prints, as in turbo's `outputLogs`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogMode {
    /// All of it, also from the cache.
    #[default]
    Full,
    /// Only the line with the key.
    HashOnly,
    /// All of it, unless it comes from the cache.
    NewOnly,
    /// All of it if the action fails.
    ErrorsOnly,
    /// Nothing.
    None,
}
