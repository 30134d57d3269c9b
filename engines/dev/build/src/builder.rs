//! Runs builds one after another, and decides whether changed files need another.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use qd_build_graph::{ActionState, Digest, Executor, Graph, PlanError, ProcessControl, RunOptions};
use qd_search_live::TreeWatcher;

use crate::{BuildRequest, BuildSnapshot, Listener, Phase, Plan, Update, tracker::Tracker};

const UNWATCHED_DIRECTORIES: [&str; 4] = ["node_modules", ".qd", ".turbo", crate::buck::OUTPUT_DIRECTORY];
/// The limit on consecutive builds that each changed their own inputs.
const MAX_SELF_TRIGGERED_BUILDS: usize = 4;

/// The owner of a project's running tasks. Dropping it ends them.
pub struct Builder {
    pub(crate) tracker: Arc<Tracker>,
    executor: Executor,
    plan: Option<Plan>,
    keys: Vec<(String, Option<Digest>)>,
    watcher: Option<TreeWatcher>,
    /// Whether the watcher's next batch accumulated while a build ran.
    has_just_built: bool,
    self_triggered_builds: usize,
}

/// Returns the part of `graph` that these actions need.
fn subgraph(graph: &Graph, mut pending: Vec<usize>) -> Result<Graph, PlanError> {
    let mut needed = BTreeSet::new();
    while let Some(index) = pending.pop() {
        pending.extend(
            needed
                .insert(index)
                .then(|| graph.dependencies(index))
                .into_iter()
                .flatten(),
        );
    }
    Graph::new(
        graph.root(),
        needed.into_iter().map(|index| graph.actions()[index].clone()).collect(),
    )
}

impl Builder {
    /// Creates a builder that has run nothing.
    pub fn new(listener: Listener) -> Self {
        Self::with_tracker(Tracker::new(listener))
    }

    pub(crate) fn with_tracker(tracker: Arc<Tracker>) -> Self {
        let executor = Executor::new(RunOptions::default(), tracker.clone());
        Self {
            tracker,
            executor,
            plan: None,
            keys: Vec::new(),
            watcher: None,
            has_just_built: false,
            self_triggered_builds: 0,
        }
    }

    /// Returns a function that copies the current state, on any thread.
    pub fn snapshots(&self) -> impl Fn() -> BuildSnapshot + Send + use<> {
        let tracker = Arc::clone(&self.tracker);
        move || tracker.read(BuildSnapshot::clone)
    }

    /// Returns the handle on the input and the shutdown of the tasks.
    pub fn control(&self) -> ProcessControl {
        self.tracker.control.clone()
    }

    /// Returns the plan of the latest build, if it had one.
    pub fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()
    }

    /// Plans and builds. It returns when only persistent tasks still run. `only` limits it to one action and its
    /// dependencies.
    pub fn build(&mut self, request: &BuildRequest, only: Option<&str>, cancel: &Arc<AtomicBool>) -> BuildSnapshot {
        self.tracker.change(|state| {
            (state.phase, state.error, state.duration) = (Phase::Planning, None, None);
            (state.warnings, state.critical_path, state.builds) = (Vec::new(), Vec::new(), state.builds + 1);
            state.summary_file = None;
            state.requested.clone_from(&request.options.targets);
        });
        (self.plan, self.has_just_built) = (None, true);
        let error = self.run(request, only, cancel).err();
        let is_cancelled = cancel.load(Ordering::Relaxed);
        let error = error.filter(|_| !is_cancelled).map(|error| {
            let error = PlanError::at(error.location, self.tracker.redact(error.message));
            (self.tracker.listener)(Update::Planned(Err(&error)));
            error.to_string()
        });
        self.tracker.change(|state| {
            (state.phase, state.error) = (if is_cancelled { Phase::Cancelled } else { Phase::Ended }, error);
            state.clone()
        })
    }

    fn run(&mut self, request: &BuildRequest, only: Option<&str>, cancel: &Arc<AtomicBool>) -> Result<(), PlanError> {
        let root = request.root()?;
        if self
            .tracker
            .change(|state| std::mem::replace(&mut state.root, root.clone()))
            != root
            || !request.options.watch
        {
            self.watcher = None;
        }
        // It starts first, so that no edit during the build is missed.
        if request.options.watch && self.watcher.is_none() {
            let variable = request.variable("TURBO_CACHE_DIR").filter(|path| !path.is_empty());
            let cache = request.options.cache_dir.clone().or(variable.map(Into::into));
            let cache = cache.map(|directory| root.join(directory));
            let skip = move |path: &Path| {
                UNWATCHED_DIRECTORIES.iter().any(|name| path.ends_with(name)) || Some(path) == cache.as_deref()
            };
            let watcher = TreeWatcher::new(&root, false, Box::new(skip));
            let failed = |error| PlanError::new(format!("cannot watch {}: {error}", root.display()));
            self.watcher = Some(watcher.map_err(failed)?);
        }
        self.check_watch_limit();
        let plan = self.plan.insert(Plan::new(request, cancel)?);
        let part = only.map(|id| {
            let index = plan
                .graph
                .index(id)
                .ok_or_else(|| PlanError::new(format!("task {id} not found")))?;
            // The executor would stop a persistent task that is left out.
            let is_running = |id| {
                self.tracker
                    .task(id)
                    .is_some_and(|task| task.result.state == ActionState::Running)
            };
            let running = plan
                .graph
                .actions()
                .iter()
                .enumerate()
                .filter(|(_, action)| is_running(&action.id));
            subgraph(&plan.graph, running.map(|(index, _)| index).chain([index]).collect())
        });
        let part = part.transpose()?;
        let graph = part.as_ref().unwrap_or(&plan.graph);
        self.tracker.start(&plan.graph, graph);
        plan.warnings
            .iter()
            .for_each(|warning| self.tracker.warn(warning.clone()));
        if self.tracker.read(|state| state.counts().total == 0) && plan.turbo.is_some() {
            self.tracker
                .warn("no task ran: no selected package has a script of this name".to_owned());
        }
        *self.executor.options_mut() = plan.options.clone();
        self.executor.options_mut().control = self.tracker.control.clone();
        let (started, result) = (SystemTime::now(), self.executor.run(graph, &Arc::clone(cancel).into()));
        let path = result
            .critical_path
            .iter()
            .filter_map(|index| self.tracker.task(&graph.actions().get(*index)?.id));
        let path = path
            .filter(|task| task.is_listed() && task.result.duration.is_some())
            .collect();
        self.tracker
            .change(|state| (state.critical_path, state.duration) = (path, Some(result.duration)));
        if plan.options.lists_outputs {
            match plan.write_summary(request, started, &result) {
                Ok(path) => self.tracker.change(|state| state.summary_file = Some(path)),
                Err(error) => self.tracker.warn(format!("cannot write the run's summary: {error}")),
            }
        }
        self.keys = result
            .actions
            .into_iter()
            .map(|action| (action.id, action.key))
            .collect();
        Ok(())
    }

    /// Waits until the persistent tasks have ended. Setting `cancel` ends them.
    pub fn wait_persistent(&mut self, cancel: &Arc<AtomicBool>) {
        self.executor.wait_persistent(&Arc::clone(cancel).into());
    }

    fn check_watch_limit(&self) {
        if self.watcher.as_ref().is_some_and(TreeWatcher::is_limit_reached) {
            self.tracker
                .warn("some directories are not watched: raise fs.inotify.max_user_watches".to_owned());
        }
    }

    /// Waits up to `timeout` for changed files, and returns whether they change the graph or a task's key. Fails unless
    /// the latest request had `watch` set and the project can still be watched.
    pub fn needs_build(
        &mut self,
        request: &BuildRequest,
        timeout: Duration,
        cancel: &AtomicBool,
    ) -> Result<bool, PlanError> {
        let root = self.tracker.read(|state| state.root.clone());
        let failed = |cause: String| PlanError::new(format!("cannot watch {}: {cause}", root.display()));
        let watcher = self
            .watcher
            .as_mut()
            .ok_or_else(|| failed("the watcher did not start".to_owned()))?;
        let is_from_build = std::mem::take(&mut self.has_just_built);
        let changes = watcher.wait(if is_from_build { Duration::ZERO } else { timeout });
        let changes = changes.map_err(|error| failed(error.to_string()))?.unwrap_or_default();
        self.check_watch_limit();
        let mut paths = changes
            .paths
            .iter()
            .filter_map(|path| path.strip_prefix(&root).ok()?.to_str());
        let cause = paths.find(|path| match &self.plan {
            Some(Plan {
                turbo: Some((repository, _)),
                graph,
                ..
            }) => repository.is_plan_input(path) || self.executor.is_input(graph, path),
            // Any new file may match a glob, or be the one that the failed plan lacked.
            _ => true,
        });
        let is_needed = (cause.is_some() || changes.has_overflowed) && self.is_outdated(request, cancel);
        self.self_triggered_builds = if is_needed && is_from_build {
            self.self_triggered_builds + 1
        } else {
            0
        };
        if self.self_triggered_builds > MAX_SELF_TRIGGERED_BUILDS {
            let cause = cause.unwrap_or("an input");
            self.tracker.warn(format!(
                "{cause} changed during each of the last builds, so the next waits for another change; \
                 if a task writes it, list it in the task's outputs"
            ));
            return Ok(false);
        }
        Ok(is_needed)
    }

    fn is_outdated(&self, request: &BuildRequest, cancel: &AtomicBool) -> bool {
        match Plan::new(request, cancel) {
            Err(error) => self.tracker.read(|state| state.error != Some(error.to_string())),
            Ok(mut plan) => {
                (plan.options.remote_cache, plan.options.remote_executor) = (None, None);
                let previews = Executor::new(plan.options, Tracker::new(Box::new(|_| {}))).dry_run(&plan.graph, false);
                let keys = Vec::from_iter(previews.into_iter().map(|preview| (preview.id, preview.key)));
                self.plan.is_none() || keys != self.keys || keys.iter().any(|(_, key)| key.is_none())
            }
        }
    }
}
