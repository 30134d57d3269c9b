//! Turns a request into a graph and the options of its executor, through either front end.

use std::{
    fmt::Display,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
};

use qd_build_graph::{Action, CacheStatus, Executor, Graph, Operation, PARENTS_VARIABLE, PlanError, RunOptions};
use qd_os::text::shell_quote;
use serde_json::{Value, json};

use crate::remote::{HttpCache, HttpCacheConfig, ReapiConfig, ReapiExecutor};
use crate::request::{BuildRequest, Project, parse_jobs, processors};
use crate::turbo::{EnvMode, Environment, Repository};
use crate::{Listener, cache, tracker::Tracker};

/// turbo's default. Projects rely on it to run more servers and watchers than there are CPUs.
const MIN_TURBO_JOBS: usize = 10;

/// A validated graph with its settings. Creating one runs no task and contacts no server.
pub struct Plan {
    /// The actions.
    pub graph: Graph,
    pub(crate) options: RunOptions,
    /// The problems that do not prevent the build.
    pub warnings: Vec<String>,
    /// The requested BUCK targets.
    pub targets: Vec<crate::buck::Target>,
    /// The front end's own plan, without its actions, if the project has a turbo.json.
    pub(crate) turbo: Option<(Repository, crate::turbo::Plan)>,
}

/// A name that can be built.
#[derive(Debug, Clone, serde::Serialize)]
pub struct Target {
    /// A task of turbo.json, or the label of a BUCK target.
    pub name: String,
    /// `task`, or the target's rule.
    pub kind: String,
    /// The task's description or packages, or the place that declares the target.
    pub description: String,
}

fn turbo_error(error: crate::turbo::Error) -> PlanError {
    PlanError::at(error.location, error.message)
}

fn buck_error(error: crate::buck::Error) -> PlanError {
    PlanError::at(error.location, error.message)
}

fn invalid(error: impl Display) -> PlanError {
    PlanError::new(error.to_string())
}

/// Lists the tasks and targets of the projects around the request's directory. Its targets, if any, are BUCK patterns.
pub fn list_targets(request: &BuildRequest, cancel: &AtomicBool) -> Result<Vec<Target>, PlanError> {
    let mut targets = Vec::new();
    let mut add = |name, kind, description| {
        targets.push(Target {
            name,
            kind,
            description,
        })
    };
    if let Project::Turbo(_) = request.project()? {
        for task in Repository::open(&request.directory).map_err(turbo_error)?.tasks() {
            let description = task.description.unwrap_or_else(|| task.packages.join(", "));
            add(task.name, "task".to_owned(), description);
        }
    }
    let root = crate::buck::find_root(&request.directory);
    if let Some(root) = root.filter(|_| request.is_buck() || request.options.targets.is_empty()) {
        for target in crate::buck::list_targets(&request.for_buck(&root), cancel).map_err(buck_error)? {
            add(
                target.label,
                target.rule,
                format!("{}:{}", target.location.path, target.location.line),
            );
        }
    }
    Ok(targets)
}

/// Fails for the first flag that is given, although only the other kind of project has it.
fn reject(flags: &[(&str, bool)], project: &str) -> Result<(), PlanError> {
    match flags.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(invalid(format_args!("{flag} is unsupported for {project}"))),
        None => Ok(()),
    }
}

/// Returns the key for the artifacts of BUCK actions, if `TURBO_SIGNATURE` asks for signatures.
fn signature_key(request: &BuildRequest) -> Result<Option<Vec<u8>>, PlanError> {
    match request.variable("TURBO_SIGNATURE").as_deref() {
        None | Some("" | "false" | "0") => Ok(None),
        Some("true" | "1") => match request.variable("TURBO_REMOTE_CACHE_SIGNATURE_KEY") {
            Some(key) if !key.is_empty() => Ok(Some(key.into_bytes())),
            _ => Err(invalid("TURBO_SIGNATURE needs TURBO_REMOTE_CACHE_SIGNATURE_KEY")),
        },
        Some(_) => Err(invalid("invalid TURBO_SIGNATURE: expected true, 1, false or 0")),
    }
}

impl Plan {
    /// Reads the build files. Setting `cancel` ends a long evaluation with an error.
    pub fn new(request: &BuildRequest, cancel: &AtomicBool) -> Result<Self, PlanError> {
        Self::create(request, false, cancel)
    }

    /// Reads the build files as [`Plan::new`] does, without running any program that the repository names.
    pub fn for_dry_run(request: &BuildRequest, cancel: &AtomicBool) -> Result<Self, PlanError> {
        Self::create(request, true, cancel)
    }

    fn create(request: &BuildRequest, is_dry: bool, cancel: &AtomicBool) -> Result<Self, PlanError> {
        let flags = &request.options;
        let mut plan = match request.project()? {
            Project::Turbo(_) => Self::for_turbo(request, is_dry)?,
            Project::Buck(root) => Self::for_buck(request, &root, cancel)?,
        };
        let options = &mut plan.options;
        let jobs = if flags.parallel { usize::MAX } else { options.jobs };
        options.jobs = flags.concurrency.unwrap_or(jobs);
        let mode = flags.continue_mode.as_deref();
        options.continue_on_failure = flags.continue_on_failure || mode.is_some_and(|mode| mode != "never");
        options.runs_dependents_of_failures = mode == Some("always");
        options.parents = request.variable(PARENTS_VARIABLE).unwrap_or_default();
        options.lists_outputs = plan.turbo.is_some();
        if flags.remote_only && options.remote_cache.is_none() && options.remote_executor.is_none() {
            return Err(invalid("--remote-only needs a server: give --api or --remote-executor"));
        }
        // turbo's variables concern BUCK targets only if they use its kind of server.
        let reads_variables = plan.turbo.is_some() || flags.api.is_some();
        let project = plan
            .turbo
            .as_ref()
            .map(|(repository, _)| repository.local_cache().clone());
        plan.warnings.extend(cache::configure(
            request,
            reads_variables,
            &project.unwrap_or_default(),
            options,
        )?);
        Ok(plan)
    }

    /// Predicts the build in the form of `turbo --dry=json`, with the reasons of each task that would run.
    pub fn dry_run(self, listener: Listener) -> Result<Value, PlanError> {
        let (executor, graph) = (Executor::new(self.options, Tracker::new(listener)), &self.graph);
        let mut document = json!({"tasks": vec![Value::Null; graph.actions().len()]});
        if let Some((_, mut plan)) = self.turbo {
            plan.actions = graph.actions().to_vec();
            document = plan.dry_run(&executor).map_err(turbo_error)?;
        }
        for (index, (action, preview)) in graph.actions().iter().zip(executor.dry_run(graph, false)).enumerate() {
            let task = &mut document["tasks"][index];
            if task.is_null() {
                let (is_local, is_remote) = (
                    preview.cache == CacheStatus::Local,
                    preview.cache == CacheStatus::Remote,
                );
                let status = if is_local || is_remote { "HIT" } else { "MISS" };
                *task = json!({"taskId": action.id, "dependencies": action.dependencies, "error": preview.error});
                task["hash"] = preview.key.map(|key| key.to_string()).into();
                task["cache"] = json!({"local": is_local, "remote": is_remote, "status": status});
                if let Operation::Run(command) = &action.operation {
                    task["command"] = Vec::from_iter(command.arguments.iter().map(|word| shell_quote(word)))
                        .join(" ")
                        .into();
                }
            }
            task["reasons"] = preview.reasons.iter().map(ToString::to_string).collect();
        }
        Ok(document)
    }

    fn for_turbo(request: &BuildRequest, is_dry: bool) -> Result<Self, PlanError> {
        let flags = &request.options;
        let executor = ("--remote-executor", flags.remote_executor.is_some());
        reject(
            &[("-c", !flags.overrides.is_empty()), ("--test", flags.test), executor],
            "turbo.json tasks",
        )?;
        let repository = Repository::open(&request.directory).map_err(turbo_error)?;
        let variable = |name| request.variable(name).filter(|value| !value.is_empty());
        if variable("TURBO_ROOT_TURBO_JSON").is_some() {
            return Err(invalid(
                "TURBO_ROOT_TURBO_JSON is unsupported: unset it to use the root's turbo.json",
            ));
        }
        if variable("TURBO_LOG_FILE").is_some_and(|value| !matches!(&*value, "false" | "0")) {
            return Err(invalid(
                "TURBO_LOG_FILE is unsupported: unset it, and redirect the output of --json",
            ));
        }
        let mut turbo = crate::turbo::Request::default();
        (turbo.is_dry, turbo.is_parallel, turbo.has_terminal) = (is_dry, flags.parallel, request.has_terminal);
        turbo.global_dependencies.clone_from(&flags.global_deps);
        turbo.cleans_outputs = flags.clean_outputs;
        turbo.ignores_frameworks = flags.framework_inference == Some(false);
        turbo.tasks = if flags.targets.is_empty() {
            vec!["build".to_owned()]
        } else {
            flags.targets.clone()
        };
        (turbo.filters, turbo.arguments) = (flags.filter.clone(), flags.arguments.clone());
        (turbo.affected, turbo.only, turbo.env) = (flags.affected, flags.only, request.env.iter().cloned().collect());
        let mode = |name: &String| {
            if name == "loose" {
                EnvMode::Loose
            } else {
                EnvMode::Strict
            }
        };
        turbo.env_mode = flags.env_mode.as_ref().map(mode);
        let mut plan = repository.plan(&turbo).map_err(turbo_error)?;

        let mut env: Environment = turbo.env;
        let timeout = flags.remote_cache_timeout.map(|seconds| seconds.to_string());
        let given = [
            ("TURBO_REMOTE_CACHE_TIMEOUT", &timeout),
            ("TURBO_API", &flags.api),
            ("TURBO_TOKEN", &flags.token),
            ("TURBO_TEAM", &flags.team),
        ];
        env.extend(
            given
                .iter()
                .filter_map(|(name, value)| Some((name.into(), value.as_ref()?.into()))),
        );
        let remote = repository.remote_cache(&env).map_err(turbo_error)?;
        let mut options = RunOptions::default();
        let jobs = variable("TURBO_CONCURRENCY").map(|text| parse_jobs(&text)).transpose();
        let jobs = jobs.map_err(|cause| invalid(format_args!("invalid TURBO_CONCURRENCY: {cause}")))?;
        options.jobs = jobs
            .or(repository.concurrency(processors()))
            .unwrap_or(options.jobs.max(MIN_TURBO_JOBS));
        if let Some(api) = remote.url {
            let mut config = HttpCacheConfig::default();
            (config.api, config.token, config.timeout) = (api, remote.token, remote.timeout);
            (config.team_slug, config.team_id) = (remote.team_slug, remote.team_id);
            config.signature_key = remote.signature_key;
            options.remote_cache = Some(Arc::new(HttpCache::new(config).map_err(invalid)?));
        }
        Ok(Self {
            graph: Graph::new(repository.root(), std::mem::take(&mut plan.actions))?,
            options,
            warnings: [plan.warnings.clone(), remote.warnings].concat(),
            targets: Vec::new(),
            turbo: Some((repository, plan)),
        })
    }

    fn for_buck(request: &BuildRequest, root: &Path, cancel: &AtomicBool) -> Result<Self, PlanError> {
        let flags = &request.options;
        let selectors = [
            ("--filter", !flags.filter.is_empty()),
            ("--affected", flags.affected),
            ("--only", flags.only),
            ("--parallel", flags.parallel),
            ("--summarize", flags.summarize == Some(true)),
            ("--global-deps", !flags.global_deps.is_empty()),
            ("--framework-inference", flags.framework_inference.is_some()),
            ("--remote-cache-timeout", flags.remote_cache_timeout.is_some()),
        ];
        reject(&selectors, "BUCK targets")?;
        reject(&[("--env-mode", flags.env_mode.is_some())], "BUCK targets")?;
        if flags.targets.is_empty() {
            return Err(invalid("no target is given: name one, or //... for all"));
        }
        let mut plan = crate::buck::plan(&request.for_buck(root), cancel).map_err(buck_error)?;
        if flags.test && plan.targets.iter().all(|target| target.test.is_none()) {
            return Err(invalid(format_args!("no tests found in {}", flags.targets.join(" "))));
        }
        for target in plan.targets.iter().filter(|_| flags.test) {
            let Some(mut command) = target.test.clone() else {
                continue;
            };
            command.arguments.extend_from_slice(&flags.arguments);
            let mut action = Action::default();
            (action.id, action.location) = (format!("{} (test)", target.label), Some(target.location.clone()));
            (action.dependencies, action.operation) = (target.actions.clone(), Operation::Run(command));
            plan.actions.push(action);
        }

        let mut options = RunOptions::default();
        options.jobs = plan.threads.unwrap_or(options.jobs);
        let platform = plan.execution_platform.as_ref();
        if let Some(mebibytes) = platform.and_then(|platform| platform.max_cache_upload_mebibytes) {
            for action in &mut plan.actions {
                action.max_upload_size.get_or_insert(mebibytes.saturating_mul(1 << 20));
            }
        }
        let needs_server = platform.is_some_and(|platform| platform.remote_enabled && !platform.local_enabled);
        let has_address = plan.remote_client.keys().any(|key| key.ends_with("address"));
        let may_use_server =
            flags.remote_only || platform.is_some_and(|it| it.remote_enabled || it.remote_cache_enabled);
        if flags.remote_executor.is_some() || needs_server || (has_address && may_use_server) {
            if let Some(key) = plan.exposed_key.as_ref().filter(|_| flags.remote_executor.is_none()) {
                return Err(invalid(format_args!(
                    "cannot use `buck2_re_client.{key}` with a server that only the repository names, because it may \
                     hold your credentials: name the server with --remote-executor or -c"
                )));
            }
            let mut config = ReapiConfig::default();
            for (key, value) in &plan.remote_client {
                let value = qd_os::path::expand_with(value, |name| request.variable(name));
                config.set(key, &value).map_err(invalid)?;
            }
            flags
                .remote_executor
                .iter()
                .for_each(|address| config.set_address(address));
            config
                .properties
                .extend(platform.into_iter().flat_map(|platform| platform.properties.clone()));
            config.requires_execution = needs_server;
            if let Some(platform) = platform.filter(|_| flags.remote_executor.is_none()) {
                config.is_cache_only = platform.remote_cache_enabled && !platform.remote_enabled;
                config.is_read_only = !platform.allow_cache_uploads;
                config.skips_cache = platform.remote_cache_disabled;
            }
            options.remote_executor = Some(Arc::new(ReapiExecutor::new(config).map_err(invalid)?));
            options.remote_only = needs_server;
        }
        if let Some(api) = flags.api.clone() {
            let mut config = HttpCacheConfig::default();
            (config.api, config.token) = (api, flags.token.clone().or_else(|| request.variable("TURBO_TOKEN")));
            config.team_slug = flags.team.clone().or_else(|| request.variable("TURBO_TEAM"));
            config.team_id = request.variable("TURBO_TEAMID").filter(|id| !id.is_empty());
            config.signature_key = signature_key(request)?;
            options.remote_cache = Some(Arc::new(HttpCache::new(config).map_err(invalid)?));
        }
        let (graph, warnings, targets) = (Graph::new(root, plan.actions)?, plan.messages, plan.targets);
        Ok(Self {
            graph,
            options,
            warnings,
            targets,
            turbo: None,
        })
    }
}
