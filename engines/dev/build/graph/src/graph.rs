//! The validated graph of actions.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{
    Action, FileSet, GlobMatcher, Location, Operation, Outputs,
    disk::{is_normal, is_reserved, is_within, parents},
    glob::Pattern,
};

/// An error in the build files. Nothing has run when it is reported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{message}", .location.as_ref().map(|at| format!("{}:{}: ", at.path, at.line)).unwrap_or_default())]
pub struct PlanError {
    /// The description, without the location.
    pub message: String,
    /// The place of the error.
    pub location: Option<Location>,
}

impl PlanError {
    /// Creates an error that has no location.
    pub fn new(message: impl Into<String>) -> Self {
        Self::at(None, message)
    }

    /// Creates an error that is displayed as `path:line: message`.
    pub fn at(location: impl Into<Option<Location>>, message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            location: location.into(),
        }
    }
}

/// An acyclic graph of actions. An index is an action's position in [`Graph::actions`].
#[derive(Debug, Clone)]
pub struct Graph {
    root: PathBuf,
    actions: Vec<Action>,
    indices: HashMap<String, usize>,
    pub(crate) nodes: Vec<Node>,
    /// The distinct file sets with their patterns.
    pub(crate) sets: Vec<(Arc<FileSet>, GlobMatcher)>,
    /// The indices, each after its dependencies.
    pub(crate) order: Vec<usize>,
}

/// The resolved references of an action.
#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    dependencies: Vec<usize>,
    dependents: Vec<usize>,
    /// Indices of [`Graph::sets`].
    pub(crate) inputs: Vec<usize>,
    /// The patterns of [`Outputs::Globs`].
    pub(crate) outputs: GlobMatcher,
}

impl Graph {
    /// Validates the actions and keeps their order. `root` is the absolute path of the project.
    ///
    /// # Errors
    /// For a duplicate ID, an unknown or persistent dependency, a cycle, an invalid glob, a path that leaves the root,
    /// and [`Outputs::Paths`] that overlap.
    pub fn new(root: impl Into<PathBuf>, actions: Vec<Action>) -> Result<Self, PlanError> {
        let error = |action: &Action, cause| PlanError::at(action.location.clone(), format!("{}: {cause}", action.id));
        let mut indices = HashMap::new();
        for (index, action) in actions.iter().enumerate() {
            if indices.insert(action.id.clone(), index).is_some() {
                return Err(error(action, "duplicate action".to_owned()));
            }
        }
        let mut nodes = vec![Node::default(); actions.len()];
        let (mut sets, mut set_indices, mut producers) = (Vec::new(), HashMap::new(), BTreeMap::new());
        for (index, action) in actions.iter().enumerate() {
            let glob =
                |include, exclude| GlobMatcher::new(include, exclude).map_err(|it| error(action, it.to_string()));
            let check = |paths: &[String], allows_root: bool| {
                let invalid = paths
                    .iter()
                    .find(|path| !(is_normal(path) || allows_root && path.is_empty()));
                let message = |path| format!("invalid path `{path}`: expected a normalized path inside the project");
                invalid.map_or(Ok(()), |path| Err(error(action, message(path))))
            };
            for id in &action.dependencies {
                let &other = indices
                    .get(id)
                    .ok_or_else(|| error(action, format!("dependency {id} not found")))?;
                if actions[other].is_persistent {
                    return Err(error(
                        action,
                        format!("cannot depend on {id}, which is persistent and never ends"),
                    ));
                }
                if nodes[other].dependents.last() != Some(&index) {
                    nodes[other].dependents.push(index);
                    nodes[index].dependencies.push(other);
                }
            }
            for set in &action.inputs {
                let position = *set_indices.entry(&**set).or_insert(sets.len());
                nodes[index].inputs.push(position);
                if position == sets.len() {
                    let matcher = match &**set {
                        FileSet::Paths(paths) => check(paths, true).map(|()| GlobMatcher::default()),
                        FileSet::Globs { include, exclude } => glob(include, exclude),
                        FileSet::Sources { directory, exclude } => {
                            check(std::slice::from_ref(directory), true)?;
                            GlobMatcher::excluding_files(exclude).map_err(|cause| error(action, cause.to_string()))
                        }
                    };
                    sets.push((set.clone(), matcher?));
                }
            }
            match &action.operation {
                Operation::Run(run) if run.arguments.is_empty() => return Err(error(action, "empty command".into())),
                Operation::Run(run) => check(std::slice::from_ref(&run.directory), true)?,
                Operation::Write { path, .. } => check(std::slice::from_ref(path), false)?,
                Operation::None => {}
            }
            if let Outputs::Globs { include, exclude } = &action.outputs {
                nodes[index].outputs = glob(include, exclude)?;
            }
            check(action.output_paths(), false)?;
            for path in action.output_paths() {
                if let Some(other) = producers.insert(path.as_str(), action) {
                    return Err(error(
                        action,
                        format!("output {path} is also an output of {}", other.id),
                    ));
                }
            }
        }
        for (path, action) in &producers {
            if let Some((outer, other)) = parents(path).find_map(|parent| producers.get_key_value(parent)) {
                return Err(error(
                    action,
                    format!("output {path} lies inside {outer}, an output of {}", other.id),
                ));
            }
        }
        let order = sort(&actions, &nodes)?;
        Ok(Self {
            root: root.into(),
            actions,
            indices,
            nodes,
            sets,
            order,
        })
    }

    /// Returns the directory at which all paths start.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the actions in the order in which they were given.
    pub fn actions(&self) -> &[Action] {
        &self.actions
    }

    /// Looks up an action by its ID.
    pub fn index(&self, id: &str) -> Option<usize> {
        self.indices.get(id).copied()
    }

    /// Returns the direct dependencies, without duplicates.
    pub fn dependencies(&self, index: usize) -> &[usize] {
        self.nodes.get(index).map_or(&[], |node| &node.dependencies)
    }

    /// Returns the actions that depend directly on this one.
    pub fn dependents(&self, index: usize) -> &[usize] {
        self.nodes.get(index).map_or(&[], |node| &node.dependents)
    }

    /// Returns the chain with the largest total duration, first action first. `durations` is by index.
    pub fn critical_path(&self, durations: &[Duration]) -> Vec<usize> {
        let mut totals = vec![Duration::ZERO; self.actions.len()];
        let longest = |indices: &[usize], totals: &[Duration]| {
            indices
                .iter()
                .rev()
                .copied()
                .filter(|&index| !totals[index].is_zero())
                .max_by_key(|&index| totals[index])
        };
        for &index in &self.order {
            let before = longest(self.dependencies(index), &totals).map_or(Duration::ZERO, |other| totals[other]);
            totals[index] = before.saturating_add(durations.get(index).copied().unwrap_or_default());
        }
        let previous = |&index: &usize| longest(self.dependencies(index), &totals);
        let mut path: Vec<usize> = std::iter::successors(longest(&self.order, &totals), previous).collect();
        path.reverse();
        path
    }

    /// Returns whether a change of this root-relative file or directory can change an input.
    /// [`Executor::is_input`](crate::Executor::is_input) also knows ignore rules and generated files.
    pub fn is_affected_by(&self, path: &str) -> bool {
        self.selects(path, true)
    }

    /// Returns whether a file set can contain `path` or something below it. `is_source` is false if git ignores it.
    pub(crate) fn selects(&self, path: &str, is_source: bool) -> bool {
        let is_related = |other: &String| is_within(path, other) || is_within(other, path);
        let is_installed = path.split('/').any(|name| name == "node_modules");
        let is_selected = |pattern: &Pattern| {
            (pattern.names_node_modules || !is_installed)
                && (pattern.is_match(path) || pattern.can_match_below(path) && !self.root.join(path).is_file())
        };
        let contains = |(set, matcher): &(Arc<FileSet>, GlobMatcher)| match &**set {
            _ if matcher.is_tree_excluded(path) || matcher.is_excluded(path) && self.root.join(path).is_file() => false,
            FileSet::Paths(paths) => paths.iter().any(is_related),
            FileSet::Globs { .. } => matcher.include.iter().any(is_selected),
            FileSet::Sources { directory, .. } => is_source && !is_installed && is_related(directory),
        };
        !path.split('/').any(is_reserved)
            && self.sets.iter().any(contains)
            && !self
                .actions
                .iter()
                .flat_map(Action::output_paths)
                .any(|output| is_within(path, output))
    }

    /// Returns whether a path is among the outputs of any action.
    pub(crate) fn is_output(&self, path: &str) -> bool {
        self.nodes.iter().any(|node| node.outputs.is_match(path))
            || self
                .actions
                .iter()
                .flat_map(Action::output_paths)
                .any(|output| is_within(path, output))
    }

    /// Returns the direct and indirect dependencies.
    pub(crate) fn ancestors(&self, index: usize) -> HashSet<usize> {
        let (mut found, mut pending) = (HashSet::new(), vec![index]);
        while let Some(next) = pending.pop() {
            pending.extend(self.dependencies(next).iter().filter(|&&other| found.insert(other)));
        }
        found
    }

    /// Returns whether the output globs of two actions can match the same file.
    pub(crate) fn shares_outputs(&self, first: usize, second: usize) -> bool {
        self.nodes[first].outputs.overlaps(&self.nodes[second].outputs)
    }
}

impl Action {
    pub(crate) fn output_paths(&self) -> &[String] {
        if let Outputs::Paths(paths) = &self.outputs {
            paths
        } else {
            &[]
        }
    }
}

/// Sorts topologically, or reports a cycle with the location of each of its actions.
fn sort(actions: &[Action], nodes: &[Node]) -> Result<Vec<usize>, PlanError> {
    let mut waiting: Vec<usize> = nodes.iter().map(|node| node.dependencies.len()).collect();
    let mut order: Vec<usize> = (0..nodes.len()).filter(|&index| waiting[index] == 0).collect();
    let mut position = 0;
    while let Some(&index) = order.get(position) {
        position += 1;
        for &dependent in &nodes[index].dependents {
            waiting[dependent] -= 1;
            order.extend((waiting[dependent] == 0).then_some(dependent));
        }
    }
    let (mut path, mut positions) = (Vec::new(), HashMap::new());
    let mut next = waiting.iter().position(|&count| count > 0);
    while let Some(index) = next {
        if let Some(start) = positions.insert(index, path.len()) {
            let describe = |action: &&Action| match &action.location {
                Some(at) => format!("{} ({}:{}) -> ", action.id, at.path, at.line),
                None => format!("{} -> ", action.id),
            };
            let cycle: String = path[start..].iter().map(describe).collect();
            let Action { id, location, .. } = &actions[index];
            return Err(PlanError::at(
                location.clone(),
                format!("dependency cycle: {cycle}{id}"),
            ));
        }
        path.push(&actions[index]);
        next = nodes[index]
            .dependencies
            .iter()
            .copied()
            .find(|&other| waiting[other] > 0);
    }
    Ok(order)
}
