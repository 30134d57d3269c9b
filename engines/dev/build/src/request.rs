//! The description of a build, and the project that it refers to.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use qd_build_graph::PlanError;
use serde::{Deserialize, Serialize};

const TURBO: &str = "turbo.json options";
const BUCK: &str = "BUCK options";
const REMOTE: &str = "Remote options";

/// The flags of `qd build` that select and run tasks.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
pub struct BuildOptions {
    /// Tasks of turbo.json (build, web#test) or BUCK targets (//app:main, :main, //...) (default: build)
    #[arg(value_name = "TASK|TARGET")]
    pub targets: Vec<String>,
    /// Arguments for the requested tasks' scripts, or for the program of --run or --test
    #[arg(last = true, value_name = "ARGUMENT")]
    pub arguments: Vec<String>,
    /// Build again whenever an input changes
    #[arg(long)]
    pub watch: bool,
    /// After a failure, run nothing more, the tasks that do not depend on it (the flag alone), or all (default: never)
    #[arg(long = "continue", value_name = "WHEN", value_parser = ["never", "dependencies-successful", "always"])]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "dependencies-successful")]
    #[serde(default)]
    pub continue_mode: Option<String>,
    /// The same as --continue
    #[arg(long = "keep-going", hide = true)]
    pub continue_on_failure: bool,
    /// Run every task, whatever the cache holds
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, default_value_t = false)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub force: bool,
    /// Store no results; existing ones are still used
    #[arg(long)]
    pub no_cache: bool,
    /// Caches to read (r) and write (w), such as local:rw,remote:r; one that is left out is off
    /// (default: $TURBO_CACHE, or all)
    #[arg(long, value_name = "ACCESS", value_parser = crate::cache::parse_flag)]
    pub cache: Option<String>,
    /// Tasks at a time: a number, or a share of the CPUs such as 50% (default: one for each CPU; for turbo.json, its
    /// `concurrency` or at least 10)
    #[arg(short = 'j', long, value_name = "N", value_parser = parse_jobs)]
    pub concurrency: Option<usize>,
    /// Cache directory, from the project's root (default: $TURBO_CACHE_DIR, turbo.json's `cacheDir`, or .qd/cache)
    #[arg(long, value_name = "DIR")]
    pub cache_dir: Option<PathBuf>,
    /// Size above which the least recently used results are removed (default: $TURBO_CACHE_MAX_SIZE, turbo.json's
    /// `cacheMaxSize`, or 10GiB)
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| text.parse().map(|qd_core::Bytes(size)| size))]
    pub cache_max_size: Option<u64>,
    /// Select packages as turbo does: web, web..., ./apps/*, [HEAD^1]; repeatable
    #[arg(short = 'F', long, value_name = "SELECTOR", help_heading = TURBO)]
    pub filter: Vec<String>,
    /// Select the packages that differ from the base branch, and their dependents
    #[arg(long, help_heading = TURBO)]
    pub affected: bool,
    /// Leave out the dependencies of the requested tasks
    #[arg(long, help_heading = TURBO)]
    pub only: bool,
    /// Pass scripts only the declared variables, or all (default: from turbo.json)
    #[arg(long, value_name = "MODE", value_parser = ["strict", "loose"], help_heading = TURBO)]
    pub env_mode: Option<String>,
    /// Run any number of tasks at a time unless --concurrency is given, and do not wait for persistent ones
    #[arg(long, help_heading = TURBO)]
    #[serde(default)]
    pub parallel: bool,
    /// Remove the files that earlier builds of a cacheable task created, before it runs or is restored
    #[arg(long, help_heading = TURBO)]
    #[serde(default)]
    pub clean_outputs: bool,
    /// Write a JSON summary of the run to .turbo/runs (default: $TURBO_RUN_SUMMARY)
    #[arg(long, value_name = "BOOL", hide_possible_values = true, help_heading = TURBO)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(default)]
    pub summarize: Option<bool>,
    /// Files that every task depends on, as a glob from the root; repeatable
    #[arg(long, value_name = "GLOB", help_heading = TURBO)]
    #[serde(default)]
    pub global_deps: Vec<String>,
    /// Hash and pass on the variables of each package's framework (default: true)
    #[arg(long, value_name = "BOOL", hide_possible_values = true, help_heading = TURBO)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(default)]
    pub framework_inference: Option<bool>,
    /// Override a value of .buckconfig; repeatable
    #[arg(short = 'c', long = "buckconfig", value_name = "SECTION.KEY=VALUE", help_heading = BUCK)]
    pub overrides: Vec<String>,
    /// Also run the tests among the targets and in their `tests` attributes
    #[arg(long, help_heading = BUCK)]
    pub test: bool,
    /// Turborepo remote cache (default: $TURBO_API)
    #[arg(long, value_name = "URL", help_heading = REMOTE)]
    pub api: Option<String>,
    /// Bearer token of the remote cache (default: $TURBO_TOKEN, which other users cannot see)
    #[arg(long, help_heading = REMOTE)]
    pub token: Option<String>,
    /// Team slug in the remote cache (default: $TURBO_TEAM)
    #[arg(long, value_name = "SLUG", help_heading = REMOTE)]
    pub team: Option<String>,
    /// Seconds without progress after which a request to the remote cache fails (default: $TURBO_REMOTE_CACHE_TIMEOUT)
    #[arg(long, value_name = "SECONDS", help_heading = REMOTE)]
    #[serde(default)]
    pub remote_cache_timeout: Option<u64>,
    /// Remote Execution API server for BUCK actions (default: `[buck2_re_client]` in .buckconfig)
    #[arg(long, value_name = "URL", help_heading = REMOTE)]
    pub remote_executor: Option<String>,
    /// Ignore the local cache, and fail if the remote cache or executor does
    #[arg(long, help_heading = REMOTE)]
    pub remote_only: bool,
    /// Upload nothing to the remote cache (default: $TURBO_REMOTE_CACHE_READ_ONLY)
    #[arg(long, help_heading = REMOTE)]
    #[serde(default)]
    pub remote_cache_read_only: bool,
}

pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

pub(crate) fn parse_jobs(text: &str) -> Result<usize, &'static str> {
    let number = text.strip_suffix('%').unwrap_or(text).parse::<u16>().ok();
    match number.filter(|number| *number > 0).map(usize::from) {
        Some(percent) if text.ends_with('%') => Ok((processors() * percent / 100).max(1)),
        number => number.ok_or("expected a positive number, or a percentage such as 50%"),
    }
}

/// Everything that a build depends on besides files. It holds secrets, so it must never be stored or logged.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct BuildRequest {
    /// The flags.
    pub options: BuildOptions,
    /// The absolute directory from which the project and relative targets are found.
    pub directory: PathBuf,
    /// The environment of the user's shell.
    pub env: Vec<(OsString, OsString)>,
    /// Whether the user is at a terminal. The standard input of every script then stays open, as under turbo.
    #[serde(default)]
    pub has_terminal: bool,
}

/// The root of a project, by the kind of its build files.
pub(crate) enum Project {
    Turbo(PathBuf),
    Buck(PathBuf),
}

impl BuildRequest {
    /// Creates a request with the environment of this process.
    pub fn new(mut options: BuildOptions, directory: PathBuf) -> Self {
        options.continue_on_failure |= options.continue_mode.as_ref().is_some_and(|mode| mode != "never");
        let env = std::env::vars_os().collect();
        Self {
            options,
            directory,
            env,
            has_terminal: false,
        }
    }

    /// Returns the root of the project that has the targets. Fails if there is none.
    pub fn root(&self) -> Result<PathBuf, PlanError> {
        self.project().map(|(Project::Turbo(root) | Project::Buck(root))| root)
    }

    /// Returns whether the targets are those of BUCK files.
    pub fn is_buck(&self) -> bool {
        matches!(self.project(), Ok(Project::Buck(_)))
    }

    pub(crate) fn project(&self) -> Result<Project, PlanError> {
        let (directory, targets) = (&self.directory, &self.options.targets);
        // As a BUCK pattern, an unset variable would select the whole package.
        if targets.iter().any(String::is_empty) {
            return Err(PlanError::new(
                "invalid empty name: expected a task or a target".to_owned(),
            ));
        }
        // Script names such as `test:unit` have colons too.
        let is_label = |name: &&String| {
            (name.contains("//") || name.starts_with(':') || name.ends_with("...")) && !name.contains('#')
        };
        let missing = |file| PlanError::new(format!("{file} not found in {} or above it", directory.display()));
        let buck = || crate::buck::find_root(directory).map(Project::Buck);
        if targets.iter().any(|name| is_label(&name)) {
            let fix = "create an empty one in the project's root";
            return buck().ok_or_else(|| PlanError::new(format!("{}: {fix}", missing(".buckconfig"))));
        }
        let turbo = crate::turbo::find_root(directory).map(Project::Turbo);
        turbo.or_else(buck).ok_or_else(|| missing("turbo.json or .buckconfig"))
    }

    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let (_, value) = self.env.iter().find(|(key, _)| key == name)?;
        Some(value.to_string_lossy().into_owned())
    }

    /// Returns the token and the values of the variables with secret names, longest first.
    pub(crate) fn secrets(&self) -> Vec<String> {
        let values = self.env.iter().filter_map(|(name, value)| {
            let is_secret = qd_redact::is_secret_field(name.to_str()?, value.as_encoded_bytes());
            value.to_str().filter(|_| is_secret)
        });
        let lines = values.chain(self.options.token.as_deref()).flat_map(str::lines);
        // A shorter value would also match ordinary words and numbers.
        let mut secrets = Vec::from_iter(lines.filter(|line| line.len() >= 6).map(str::to_owned));
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        secrets
    }

    pub(crate) fn for_buck(&self, root: &Path) -> crate::buck::Request {
        let mut request = crate::buck::Request {
            directory: self
                .directory
                .strip_prefix(root)
                .unwrap_or(Path::new(""))
                .display()
                .to_string(),
            ..crate::buck::Request::default()
        };
        (request.root, request.env) = (root.to_owned(), self.env.iter().cloned().collect());
        (request.patterns, request.overrides) = (self.options.targets.clone(), self.options.overrides.clone());
        request.includes_tests = self.options.test;
        request
    }
}
