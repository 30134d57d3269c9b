//! The tasks that a request selects, with their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use crate::turbo::config::{Definition, items};
use crate::turbo::filter::{History, Selector, combine};
use crate::turbo::lockfile::CurrentLockfile;
use crate::turbo::workspace::reachable;
use crate::turbo::{Error, Repository, Request, git::Git};

/// A package's index and a task's name.
pub(crate) type TaskId = (usize, String);

pub(crate) struct Task {
    pub(crate) definition: Definition,
    pub(crate) dependencies: BTreeSet<TaskId>,
}

/// The selected packages and the graph of their tasks.
pub(crate) struct Selection {
    pub(crate) packages: BTreeSet<usize>,
    pub(crate) tasks: BTreeMap<TaskId, Task>,
}

impl Repository {
    /// Returns `package#task`, or only the task's name in a single-package repository.
    pub(crate) fn name(&self, (index, task): &TaskId) -> String {
        if self.workspace.is_single_package() {
            return task.clone();
        }
        format!("{}#{task}", self.workspace.packages[*index].name)
    }

    /// Resolves `package#task`, or `task` in the package at `index`. Returns `None` for an unknown package.
    pub(crate) fn task_id(&self, index: usize, text: &str) -> Option<TaskId> {
        match text.split_once('#') {
            Some((package, task)) => Some((*self.workspace.indices.get(package)?, task.to_owned())),
            None => Some((index, text.to_owned())),
        }
    }

    pub(crate) fn select_tasks(
        &self,
        request: &Request,
        lockfile: Option<&CurrentLockfile>,
        warnings: &mut Vec<String>,
    ) -> Result<Selection, Error> {
        let has_filter = !request.filters.is_empty();
        for (flag, applies) in [
            ("affectedUsingTaskInputs", request.affected),
            ("filterUsingTasks", has_filter),
        ] {
            if let Some(location) = self.config.flags.get(flag).filter(|_| applies) {
                let message = format!("the future flag `{flag}` is unsupported: name the tasks without a selection");
                return Err(Error::at(location.clone(), message));
            }
        }
        let uses_git = request.affected || request.filters.iter().any(|text| text.contains('['));
        let git = Git::open(&self.root, &request.env, request.is_dry && uses_git)?;
        let history = History {
            git: &git,
            lockfile,
            global_dependencies: &request.global_dependencies,
        };
        let mut selectors = request
            .filters
            .iter()
            .map(|text| Selector::parse(text))
            .collect::<Result<Vec<_>, _>>()?;
        selectors.extend((!has_filter).then(Selector::default));
        let mut results = selectors
            .iter()
            .map(|s| self.select(s, &history))
            .collect::<Result<Vec<_>, _>>()?;
        // Exclusions alone start from the selection without a filter, which depends on the user's directory.
        let mut candidates = self.select(&Selector::default(), &history)?;
        candidates.retain(|index| *index != 0 || !self.config.is_legacy);
        let has_tags = selectors.iter().any(|selector| selector.tag.is_some());
        let mut packages = if !has_tags {
            combine(&selectors, &results, candidates)
        } else if selectors.iter().all(|selector| selector.is_negated) {
            candidates
        } else {
            self.all_packages()
        };
        if request.affected {
            match self.affected(&history)? {
                Some(affected) => packages = &packages & &affected,
                None => {
                    warnings.push("--affected: no common history with a base; all packages count as changed".into())
                }
            }
        }
        let named = request.tasks.iter().filter(|text| text.contains('#'));
        packages.extend(named.filter_map(|text| Some(self.task_id(0, text)?.0)));
        // Naming one task of an excluded package does not select its others.
        let is_excluded = |index: &usize| {
            let mut pairs = selectors.iter().zip(&results);
            !has_tags && pairs.any(|(selector, result)| selector.is_negated && result.contains(index))
        };
        let mut entries = BTreeSet::new();
        for text in &request.tasks {
            entries.extend(
                self.entries(text)?
                    .into_iter()
                    .filter(|(index, _)| packages.contains(index) && (text.contains('#') || !is_excluded(index))),
            );
        }
        let mut tasks = self.expand(&entries, request)?;
        if has_tags {
            let graph: Vec<_> = tasks.iter().collect();
            let requested: BTreeSet<_> = (0..graph.len())
                .filter(|node| entries.contains(graph[*node].0))
                .collect();
            let is_edge = |from: usize, to: usize| graph[from].1.dependencies.contains(graph[to].0);
            let dependencies = |node| reachable(node, &|a| (0..graph.len()).filter(|b| is_edge(a, *b)).collect());
            let dependents = |node| reachable(node, &|a| (0..graph.len()).filter(|b| is_edge(*b, a)).collect());
            for (selector, result) in selectors.iter().zip(&mut results) {
                let mut matches = requested.clone();
                matches.retain(|node| result.contains(&graph[*node].0.0));
                if let Some(tag) = &selector.tag {
                    matches.retain(|node| self.has_tag(graph[*node].0.0, graph[*node].1, tag));
                    matches = selector.expand(matches, &dependencies, &dependents);
                }
                *result = matches;
            }
            entries = combine(&selectors, &results, requested)
                .iter()
                .map(|node| graph[*node].0.clone())
                .collect();
            packages = entries.iter().map(|(index, _)| *index).collect();
            tasks = self.expand(&entries, request)?;
        }
        Ok(Selection { packages, tasks })
    }

    fn has_tag(&self, index: usize, task: &Task, tag: &String) -> bool {
        let config = self.workspace.packages[index]
            .config
            .as_ref()
            .or((index == 0).then_some(&self.config));
        items(&task.definition.tags).contains(tag) || config.is_some_and(|config| config.tags.contains(tag))
    }

    /// Returns the tasks of all packages that a name on the command line stands for.
    fn entries(&self, text: &str) -> Result<BTreeSet<TaskId>, Error> {
        let all = self.all_packages().into_iter();
        let mut ids: BTreeSet<_> = all.filter_map(|index| self.task_id(index, text)).collect();
        ids.retain(|(index, task)| self.definition(*index, task).is_some_and(|task| !task.is_excluded));
        if ids.is_empty() {
            let names: Vec<_> = self.task_names().into_iter().collect();
            let message = format!(
                "task `{text}` not found in {}; it defines: {}",
                self.config.path,
                names.join(", ")
            );
            return Err(Error::new(message));
        }
        let has_script = |(index, task): &TaskId| self.workspace.packages[*index].script(task).is_some();
        if self.config.flags.contains_key("strictTaskEntrypointSelection") && ids.iter().any(has_script) {
            ids.retain(has_script);
        }
        Ok(ids)
    }

    /// Adds the tasks that `dependsOn` and `with` name, directly or not.
    fn expand(&self, entries: &BTreeSet<TaskId>, request: &Request) -> Result<BTreeMap<TaskId, Task>, Error> {
        // With `--only`, turbo 1 compares the text in `dependsOn`, and turbo 2 the task that it stands for.
        let is_named = |text: &&String| request.tasks.iter().any(|task| task == text.trim_start_matches('^'));
        let (checks_text, checks_task) = (
            request.only && self.config.is_legacy,
            request.only && !self.config.is_legacy,
        );
        let mut tasks = BTreeMap::new();
        let mut pending: Vec<_> = entries.iter().map(|id| (id.clone(), None)).collect();
        while let Some((id, origin)) = pending.pop() {
            if tasks.contains_key(&id) {
                continue;
            }
            let missing = || Error::at(origin, format!("task `{}` not found in any turbo.json", self.name(&id)));
            let definition = self.definition(id.0, &id.1).ok_or_else(missing)?;
            let resolve = |index, text: &str| {
                let unknown = || {
                    Error::at(
                        definition.location.clone(),
                        format!("the package of `{text}` was not found"),
                    )
                };
                self.task_id(index, text).ok_or_else(unknown)
            };
            let mut dependencies = BTreeSet::new();
            for text in items(&definition.depends_on)
                .iter()
                .filter(|text| !checks_text || is_named(text))
            {
                let Some(text) = text.strip_prefix('^') else {
                    dependencies.insert(resolve(id.0, text)?);
                    continue;
                };
                let is_ordered = !(request.is_parallel && self.config.is_legacy);
                for index in self.workspace.packages[id.0].dependencies.iter().filter(|_| is_ordered) {
                    dependencies.insert(resolve(*index, text)?);
                }
            }
            dependencies.retain(|id| !checks_task || entries.contains(id));
            for text in items(&definition.with) {
                pending.push((resolve(id.0, text)?, definition.location.clone()));
            }
            let added = dependencies.iter().filter(|id| !tasks.contains_key(*id));
            pending.extend(added.map(|id| (id.clone(), definition.location.clone())));
            let is_persistent = |(index, name): &TaskId| {
                self.workspace.packages[*index].script(name).is_some()
                    && self
                        .definition(*index, name)
                        .is_some_and(|task| task.persistent == Some(true))
            };
            dependencies.retain(|id| !(request.is_parallel && is_persistent(id)));
            tasks.insert(
                id,
                Task {
                    definition,
                    dependencies,
                },
            );
        }
        Ok(tasks)
    }
}
