//! The document of `--dry=json`, in turbo's field names.

use std::collections::{BTreeMap, BTreeSet};
use std::{path::PathBuf, sync::Arc};

use qd_build_graph::{Action, ActionPreview, CacheStatus, Executor, FileSet, Graph};
use serde_json::{Value, json};

use crate::turbo::config::{Definition, items};
use crate::turbo::env::{GlobalEnv, Names, TaskEnv};
use crate::turbo::{Environment, Error, Plan, Repository, Request, git::Git};

/// The facts about a plan that its actions do not have.
pub(crate) struct Summary {
    root: PathBuf,
    /// The fields that do not depend on files.
    document: Value,
    pub(crate) global_files: Vec<Arc<FileSet>>,
    pub(crate) tasks: BTreeMap<String, TaskSummary>,
    arguments: Vec<String>,
}

pub(crate) struct TaskSummary {
    pub(crate) name: String,
    pub(crate) package: String,
    pub(crate) directory: String,
    pub(crate) script: Option<String>,
    pub(crate) definition: Definition,
    pub(crate) env: TaskEnv,
    pub(crate) inputs: Vec<Arc<FileSet>>,
    /// The digest of the package's part of the lock file.
    pub(crate) locked: Option<String>,
}

impl Summary {
    pub(crate) fn new(
        repository: &Repository,
        request: &Request,
        packages: &BTreeSet<usize>,
        env: &GlobalEnv<'_>,
        global_files: Vec<Arc<FileSet>>,
        locked: Option<&String>,
    ) -> Summary {
        let (config, workspace) = (&repository.config, &repository.workspace);
        let variables = variables(&config.global_env, &config.global_pass_through_env, &env.names);
        let document = json!({
            "version": "1",
            "monorepo": !workspace.is_single_package(),
            "packages": packages.iter().map(|index| &workspace.packages[*index].name).collect::<BTreeSet<_>>(),
            "envMode": env.mode.map_or(json!("infer"), |mode| json!(mode)),
            "frameworkInference": !request.ignores_frameworks,
            "globalCacheInputs": {
                "environmentVariables": variables,
                "hashOfExternalDependencies": locked.map_or("", String::as_str),
                "engines": workspace.packages[0].manifest["engines"],
            },
        });
        let (root, arguments) = (repository.root.clone(), request.arguments.clone());
        Summary {
            root,
            document,
            global_files,
            tasks: BTreeMap::new(),
            arguments,
        }
    }
}

impl Repository {
    /// Returns the `scm` object of a run's summary, with git's commit and branch if there are any.
    pub fn scm_summary(&self, env: &Environment) -> Value {
        let git = Git::open(&self.root, env, false).ok();
        let line = |options, revisions| git.as_ref()?.line(options, revisions);
        let (commit, branch) = (
            line("rev-list --max-count=1", &["HEAD"][..]),
            line("branch --show-current", &[]),
        );
        json!({"type": "git", "sha": commit, "branch": branch})
    }
}

impl Plan {
    /// Returns turbo's `--dry=json` document, with our keys as hashes and without the values of variables.
    ///
    /// It reads every input and writes nothing. `actions` must be as planned.
    pub fn dry_run(&self, executor: &Executor) -> Result<Value, Error> {
        let summary = &self.summary;
        let graph = |actions| Graph::new(&summary.root, actions).map_err(|e| Error::at(e.location, e.message));
        let planned = graph(self.actions.clone())?;
        // turbo lists global inputs apart from each task's own, so a second graph has one action for each list.
        let lists = summary
            .tasks
            .values()
            .map(|task| &task.inputs)
            .chain([&summary.global_files]);
        let lists = lists.enumerate().map(|(index, inputs)| {
            let mut action = Action::default();
            (action.id, action.inputs) = (index.to_string(), inputs.clone());
            action
        });
        let mut lists = executor.dry_run(&graph(lists.collect())?, true);
        let mut document = summary.document.clone();
        document["globalCacheInputs"]["files"] = hashes(&lists.pop().unwrap_or_default(), "")?;
        let mut tasks = Vec::new();
        let previews = executor.dry_run(&planned, false).into_iter().zip(lists);
        for (index, (task, (preview, list))) in summary.tasks.values().zip(previews).enumerate() {
            let ids = |indices: &[usize]| {
                indices
                    .iter()
                    .map(|i| &planned.actions()[*i].id)
                    .collect::<BTreeSet<_>>()
            };
            let (definition, action) = (&task.definition, &planned.actions()[index]);
            let outputs = |is_negated: bool| {
                let patterns = items(&definition.outputs)
                    .iter()
                    .filter(|text| text.starts_with('!') == is_negated);
                let patterns = patterns.map(|text| text.trim_start_matches('!'));
                let up = "../".repeat(task.directory.split_terminator('/').count());
                let patterns: BTreeSet<_> = patterns
                    .map(|text| text.replace(crate::turbo::config::ROOT_PREFIX, &up))
                    .collect();
                (!patterns.is_empty()).then_some(patterns)
            };
            let (is_local, is_remote) = (
                preview.cache == CacheStatus::Local,
                preview.cache == CacheStatus::Remote,
            );
            let status = if is_local || is_remote { "HIT" } else { "MISS" };
            tasks.push(json!({
                "taskId": action.id,
                "task": task.name,
                "package": task.package,
                "directory": task.directory,
                "hash": preview.key.map(|key| key.to_string()),
                "hashOfExternalDependencies": task.locked.as_deref().unwrap_or_default(),
                "cache": { "local": is_local, "remote": is_remote, "status": status },
                "command": task.script.as_deref().unwrap_or("<NONEXISTENT>"),
                "cliArguments": summary.arguments,
                "dependencies": ids(planned.dependencies(index)),
                "dependents": ids(planned.dependents(index)),
                "with": items(&definition.with),
                "inputs": hashes(&list, &task.directory)?,
                "outputs": outputs(false),
                "excludedOutputs": outputs(true),
                "framework": task.env.framework,
                "envMode": task.env.mode,
                "environmentVariables": variables(items(&definition.env), &definition.pass_through_env, &task.env.names),
                "resolvedTaskDefinition": {
                    "cache": definition.cache != Some(false),
                    "persistent": definition.persistent == Some(true),
                    "outputLogs": action.log_mode,
                    "interactive": definition.interactive == Some(true),
                    "interruptible": definition.interruptible == Some(true),
                    "dependsOn": sorted(items(&definition.depends_on)),
                    "inputs": sorted(items(&definition.inputs)),
                    "outputs": sorted(items(&definition.outputs)),
                    "env": sorted(items(&definition.env)),
                    "passThroughEnv": definition.pass_through_env.as_deref().map(sorted),
                },
            }));
        }
        document["tasks"] = tasks.into();
        Ok(document)
    }
}

fn sorted(list: &[String]) -> BTreeSet<&String> {
    list.iter().collect()
}

fn variables(env: &[String], passed: &Option<Vec<String>>, names: &Names) -> Value {
    json!({
        "specified": { "env": sorted(env), "passThroughEnv": passed.as_deref().map(sorted) },
        "configured": names.configured,
        "inferred": names.inferred,
        "passthrough": passed.as_ref().map(|_| &names.pass_through),
    })
}

/// Returns the git blob ID of each input, by its path from `directory`.
fn hashes(list: &ActionPreview, directory: &str) -> Result<Value, Error> {
    let relative = |path: &str| {
        let shared = directory
            .split_terminator('/')
            .zip(path.split('/'))
            .take_while(|(a, b)| a == b)
            .count();
        let up = directory.split_terminator('/').skip(shared).map(|_| "..");
        up.chain(path.split('/').skip(shared)).collect::<Vec<_>>().join("/")
    };
    let paths = list.inputs.iter().map(|input| relative(&input.path));
    list.error.clone().map_or_else(
        || Ok(paths.zip(list.git_hashes.iter().cloned()).collect()),
        |e| Err(Error::new(e)),
    )
}
