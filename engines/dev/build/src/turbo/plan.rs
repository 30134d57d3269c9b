//! Converts tasks into actions.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    sync::Arc,
};

use qd_build_graph::{Action, Command, FileSet, InputMode as Stdin, Operation, Outputs};
use ring::digest::{SHA256, digest};

use crate::turbo::config::{InputMode, items};
use crate::turbo::dry::{Summary, TaskSummary};
use crate::turbo::env::{GlobalEnv, TaskEnv};
use crate::turbo::lockfile::CurrentLockfile;
use crate::turbo::tasks::{Task, TaskId};
use crate::turbo::workspace::DEPENDENCY_KEYS;
use crate::turbo::{Error, Plan, Repository, Request, files, source::child};

impl Repository {
    /// Returns the actions for a request. Only `--affected` and filters with a git range run a program, `git`.
    ///
    /// Cycles and dependencies on persistent tasks are left to [`qd_build_graph::Graph::new`].
    pub fn plan(&self, request: &Request) -> Result<Plan, Error> {
        let mut warnings = self.configs().flat_map(|config| config.warnings.clone()).collect();
        let lockfile = CurrentLockfile::read(&self.root, &self.workspace);
        let selection = self.select_tasks(request, lockfile.as_ref(), &mut warnings)?;
        let used = BTreeSet::from_iter(selection.tasks.keys().map(|id| id.0).chain([0]));
        let lock_digest = |index| Some((index, lockfile.as_ref()?.content.digest(index)?));
        let locked = BTreeMap::from_iter(used.into_iter().filter_map(lock_digest));
        let (lock_files, mut global_files) = (self.lock_files(), self.global_files(request)?);
        global_files.extend((!locked.contains_key(&0)).then(|| Arc::clone(&lock_files)));
        let env = GlobalEnv::new(&self.config, request)?;
        let mut summary = Summary::new(self, request, &selection.packages, &env, global_files, locked.get(&0));
        let packages = &self.workspace.packages;
        let mut global_inputs = summary.global_files.clone();
        for index in self.global_packages() {
            let (directory, exclude) = (packages[index].directory.clone(), Vec::new());
            global_inputs.push(Arc::new(FileSet::Sources { directory, exclude }));
        }
        let settings = self.global_settings();
        let mut actions = Vec::new();
        for (id, task) in &selection.tasks {
            let (package, definition) = (&packages[id.0], &task.definition);
            let env = env.for_task(package, definition);
            let mut action = self.action(id, task, &env, request)?;
            action.settings.extend(settings.clone());
            let inputs = self.inputs(package, definition)?;
            action.inputs = [&global_inputs[..], &inputs].concat();
            match (&lockfile, locked.get(&0), locked.get(&id.0)) {
                (Some(file), Some(root), Some(own)) => {
                    let name = file.name;
                    action.settings.insert(format!("{name} (root)"), root.clone());
                    action.settings.insert(format!("{name} (package)"), own.clone());
                    action.settings_files.push((name.to_owned(), file.modified));
                }
                _ => action.inputs.insert(0, Arc::clone(&lock_files)),
            }
            if definition
                .deferred_inputs
                .iter()
                .any(|group| group.mode == InputMode::DependencyOutputs)
            {
                for id in &task.dependencies {
                    action
                        .inputs
                        .extend(files::globs(self.outputs(id, &selection.tasks[id])?));
                }
            }
            // pnpm can keep a lock file in each package.
            let lock_file = child(&package.directory, "pnpm-lock.yaml");
            if self.workspace.manager == "pnpm" && self.root.join(&lock_file).is_file() {
                action.inputs.push(Arc::new(FileSet::Paths(vec![lock_file])));
            }
            let script = definition.is_excluded.then_some("<OPT OUT>").or(package.script(&id.1));
            let (name, script) = (id.1.clone(), script.map(str::to_owned));
            let (package, directory, definition) =
                (package.name.clone(), package.directory.clone(), definition.clone());
            summary.tasks.insert(
                action.id.clone(),
                TaskSummary {
                    name,
                    package,
                    directory,
                    script,
                    definition,
                    env,
                    inputs,
                    locked: locked.get(&id.0).cloned(),
                },
            );
            actions.push(action);
        }
        actions.sort_by(|a, b| a.id.cmp(&b.id));
        warnings.sort();
        warnings.dedup();
        Ok(Plan {
            actions,
            warnings,
            summary,
        })
    }

    /// Returns the settings of the root that are part of every key.
    fn global_settings(&self) -> BTreeMap<String, String> {
        let manifest = &self.workspace.packages[0].manifest;
        let keys = DEPENDENCY_KEYS.iter().chain(&["engines", "packageManager"]);
        let declared = keys.filter_map(|key| Some((format!("root {key}"), manifest.get(key)?.to_string())));
        let env = ("globalEnv".to_owned(), sorted(&self.config.global_env));
        let passed = self.config.global_pass_through_env.as_ref();
        declared
            .chain([env])
            .chain(passed.map(|list| ("globalPassThroughEnv".to_owned(), sorted(list))))
            .collect()
    }

    fn outputs(&self, id: &TaskId, task: &Task) -> Result<files::Patterns, Error> {
        let directory = &self.workspace.packages[id.0].directory;
        files::resolve(directory, items(&task.definition.outputs), &task.definition.location)
    }

    /// Returns a task's action without its inputs and the global settings.
    fn action(&self, id: &TaskId, task: &Task, env: &TaskEnv, request: &Request) -> Result<Action, Error> {
        let (package, name, definition) = (&self.workspace.packages[id.0], &id.1, &task.definition);
        let script = package.script(name).filter(|_| !definition.is_excluded);
        let mut action = Action {
            id: self.name(id),
            ..Action::default()
        };
        action.location.clone_from(&definition.location);
        action.dependencies = task.dependencies.iter().map(|id| self.name(id)).collect();
        action.dependencies.sort();
        action.inherits_keys = true;
        action.is_persistent = definition.persistent == Some(true) && script.is_some();
        action.is_cacheable = definition.cache != Some(false) && !action.is_persistent;
        action.is_interruptible = definition.interruptible == Some(true);
        action.log_mode = definition.output_logs.unwrap_or_default();
        // `inputs` can exclude package.json, so the scripts are part of the key on their own.
        let scripts = ["pre", "", "post"].map(|prefix| package.script(&format!("{prefix}{name}")).unwrap_or_default());
        let settings = [
            ("script", scripts.join("\n").trim().to_owned()),
            ("outputs", sorted(items(&definition.outputs))),
            ("env", sorted(items(&definition.env))),
            ("passThroughEnv", sorted(items(&definition.pass_through_env))),
            ("envMode", format!("{:?}", env.mode)),
        ];
        action.settings = settings.map(|(key, value)| (key.to_owned(), value)).into();
        let mut command = Command::default();
        for (variable, is_received) in &env.hashed {
            let value = request.env.get(OsStr::new(variable)).cloned().unwrap_or_default();
            if *is_received && script.is_some() {
                command.env.insert(variable.clone(), value);
            } else {
                action.settings.insert(
                    format!("${variable}"),
                    format!("{:?}", digest(&SHA256, value.as_bytes())),
                );
            }
        }
        let Some(script) = script else { return Ok(action) };
        if id.0 == 0 && is_recursive(script, name) {
            let message = format!(
                "task `{}` would loop: its script in package.json runs the same task",
                action.id
            );
            return Err(Error::at(action.location, message));
        }
        let manager = self.workspace.manager;
        command.arguments = [manager, "run", name].map(str::to_owned).into();
        let is_requested = request
            .tasks
            .iter()
            .any(|text| self.task_id(id.0, text).as_ref() == Some(id));
        if is_requested && !request.arguments.is_empty() {
            command.arguments.extend((manager == "npm").then(|| "--".to_owned()));
            command.arguments.extend_from_slice(&request.arguments);
        }
        command.directory.clone_from(&package.directory);
        command.pass_through_env = Arc::clone(&env.pass_through);
        (command.is_script, command.key_variable) = (true, Some("TURBO_HASH".to_owned()));
        if definition.interactive == Some(true) {
            // Its result depends on what the user types.
            (command.input, action.is_cacheable) = (Stdin::Terminal, false);
        } else if action.is_persistent || request.has_terminal {
            command.input = Stdin::Pipe;
        }
        action.operation = Operation::Run(command);
        let (include, exclude) = self.outputs(id, task)?;
        if !include.is_empty() {
            action.outputs = Outputs::Globs { include, exclude };
            action.keeps_old_outputs = !(request.cleans_outputs && action.is_cacheable);
        }
        Ok(action)
    }
}

/// Returns whether a root script passes its own name to `turbo` or `qd build`, without a filter.
fn is_recursive(script: &str, task: &str) -> bool {
    script.split(['&', ';', '|']).any(|command| {
        let words: Vec<_> = command.split_whitespace().collect();
        let start = words
            .windows(2)
            .position(|pair| pair[0] == "turbo" || pair == ["qd", "build"]);
        let arguments = start.map_or(&[][..], |at| &words[at + 1 + usize::from(words[at] == "qd")..]);
        arguments.contains(&task)
            && !arguments
                .iter()
                .any(|word| word.starts_with("--filter") || word.starts_with("-F"))
    })
}

fn sorted(list: &[String]) -> String {
    let mut list = list.to_vec();
    list.sort();
    format!("{list:?}")
}
