//! The scheduler of a build, and the persistent commands that outlive it.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    num::NonZero,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Once, OnceLock},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::{
    Action, ActionPreview, ActionResult, ActionState, BuildResult, CancelToken, Command, Digest, Event, Graph,
    Observer, Operation, ResultSource, RunOptions,
    build::Build,
    disk,
    files::Workspace,
    owners::Owners,
    process::{POLL_INTERVAL, Watchdog},
};

const MAX_JOBS: usize = 1024;

/// The runner of graphs. Dropping it stops its persistent actions.
pub struct Executor {
    options: RunOptions,
    observer: Arc<dyn Observer>,
    services: Mutex<HashMap<String, Service>>,
    /// The ignore rules and owners as of the last build, for [`Executor::is_input`].
    tree: OnceLock<(Workspace, Owners)>,
}

/// A persistent command.
struct Service {
    command: Command,
    key: Option<Digest>,
    cancel: CancelToken,
    /// The token of the build that started the command, which its failure stops.
    stopped_build: Arc<Mutex<Option<CancelToken>>>,
    thread: JoinHandle<ActionResult>,
}

/// The progress of a build.
struct Queue {
    /// For each action, the number of dependencies that have not succeeded.
    waiting: Vec<usize>,
    ready: BTreeSet<usize>,
    running: Vec<usize>,
    results: Vec<Option<ActionResult>>,
}

/// Runs `work` on up to `jobs` threads. Cache hits need only one for each core, so the others start when one of those
/// calls its argument, which it does before it waits for a command, a server or another build.
fn run_workers(jobs: usize, work: &(impl Fn(&dyn Fn()) + Sync)) {
    let first = jobs.min(thread::available_parallelism().map_or(1, NonZero::get));
    let (builder, once) = (|| thread::Builder::new().name("build".to_owned()), &Once::new());
    thread::scope(|scope| {
        // If a thread cannot start, the build is only slower.
        let start_others = move || {
            once.call_once(|| (first..jobs).for_each(|_| drop(builder().spawn_scoped(scope, || work(&|| ())))));
        };
        (1..first).for_each(|_| drop(builder().spawn_scoped(scope, move || work(&start_others))));
        work(&start_others);
    });
}

impl Executor {
    /// Creates an executor that reports to `observer`. Nothing is read or started yet.
    pub fn new(options: RunOptions, observer: Arc<dyn Observer>) -> Self {
        Self {
            options,
            observer,
            services: Mutex::default(),
            tree: OnceLock::new(),
        }
    }

    /// Returns the options of the next build.
    pub fn options_mut(&mut self) -> &mut RunOptions {
        &mut self.options
    }

    /// Runs a graph until every action that is not persistent has ended. An action waits while another build of
    /// the checkout writes or needs its outputs.
    ///
    /// Persistent actions stay `Running`. The next call keeps those whose command is unchanged, and stops the others.
    /// A cancelled build, or a failure without `continue_on_failure`, stops only those that this call started.
    pub fn run(&mut self, graph: &Graph, cancel: &CancelToken) -> BuildResult {
        let (started, actions) = (Instant::now(), graph.actions());
        self.stop_services(&|id, service| {
            let action = graph.index(id).map(|index| &actions[index]);
            service.thread.is_finished() || !action.is_some_and(|action| service.runs(action))
        });
        let mut build = Build::new(graph, &self.options, &*self.observer, cancel.child());
        build.begin();
        let waiting: Vec<usize> = (0..actions.len())
            .map(|index| graph.dependencies(index).len())
            .collect();
        let ready = (0..actions.len()).filter(|&index| waiting[index] == 0).collect();
        let queue = Mutex::new(Queue {
            waiting,
            ready,
            running: Vec::new(),
            results: vec![None; actions.len()],
        });
        let changed = Condvar::new();
        let jobs = self.options.jobs.min(actions.len()).min(MAX_JOBS);
        run_workers(jobs, &|before_wait| self.work(&build, &queue, &changed, before_wait));
        let mut results = queue.into_inner().results;
        let is_stopped = build.cancel.is_cancelled();
        let ended = self.stop_services(&|_, service| {
            service.stopped_build.lock().take().is_some() && is_stopped || service.thread.is_finished()
        });
        for result in ended {
            if let Some(index) = graph.index(&result.id) {
                results[index] = Some(result);
            }
        }
        let results: Vec<_> = (0..actions.len())
            .map(|index| {
                results[index]
                    .clone()
                    .unwrap_or_else(|| self.skip(graph, index, &results))
            })
            .collect();
        build.check_state(build.workspace.save());
        build.warn_once("evict entries from", &build.store.directory, build.store.evict());
        build.claims = None;
        let Build { workspace, owners, .. } = build;
        self.tree = OnceLock::from((workspace, owners));
        let durations: Vec<_> = results
            .iter()
            .map(|result| result.duration.unwrap_or_default())
            .collect();
        BuildResult {
            critical_path: graph.critical_path(&durations),
            actions: results,
            duration: started.elapsed(),
        }
    }

    /// Performs ready actions until none is left. Two whose output globs overlap never run together.
    fn work(&self, build: &Build<'_>, queue: &Mutex<Queue>, changed: &Condvar, before_wait: &dyn Fn()) {
        let (graph, mut queue) = (build.graph, queue.lock());
        while !build.cancel.is_cancelled() {
            let is_free = |&index: &usize| !queue.running.iter().any(|&other| graph.shares_outputs(index, other));
            let Some(index) = queue.ready.iter().copied().find(is_free) else {
                if queue.running.is_empty() {
                    break;
                }
                changed.wait(&mut queue);
                continue;
            };
            queue.ready.remove(&index);
            queue.running.push(index);
            if !queue.ready.is_empty() {
                changed.notify_one();
            }
            let result = MutexGuard::unlocked(&mut queue, || {
                catch_unwind(AssertUnwindSafe(|| self.perform(build, index, before_wait)))
            });
            let result = result.unwrap_or_else(|_| {
                let (id, error) = (graph.actions()[index].id.clone(), Some("internal error".to_owned()));
                ActionResult {
                    id,
                    state: ActionState::Failed,
                    error,
                    ..ActionResult::default()
                }
            });
            queue.running.retain(|&other| other != index);
            let unblocks = result.state.is_success() || self.options.runs_dependents_of_failures;
            if let Some(claims) = &build.claims {
                claims.finish(graph, index, !unblocks);
            }
            for &dependent in graph.dependents(index).iter().filter(|_| unblocks) {
                queue.waiting[dependent] -= 1;
                if queue.waiting[dependent] == 0 {
                    queue.ready.insert(dependent);
                }
            }
            queue.results[index] = Some(result);
        }
        changed.notify_all();
    }

    fn perform(&self, build: &Build<'_>, index: usize, before_wait: &dyn Fn()) -> ActionResult {
        let mut result = build.perform(index, before_wait);
        let action = &build.graph.actions()[index];
        if let (ActionState::Running, Operation::Run(command)) = (result.state, &action.operation) {
            if action.is_interruptible {
                self.stop_services(&|id, service| id == action.id && service.key != result.key);
            }
            result.source = Some(ResultSource::Local);
            let key = result.key.unwrap_or_default();
            self.observer.on_event(Event::Started {
                id: &result.id,
                key,
                reasons: &result.reasons,
            });
            match self.start_service(build, action, command, result.clone()) {
                Ok(()) => return result,
                Err(error) => result.fail(&error, &build.cancel),
            }
        }
        if result.state == ActionState::Failed && !self.options.continue_on_failure {
            build.cancel.cancel();
        }
        self.observer.on_event(Event::Finished(&result));
        result
    }

    /// Returns the result of an action that never started in this build.
    fn skip(&self, graph: &Graph, index: usize, results: &[Option<ActionResult>]) -> ActionResult {
        let mut result = ActionResult {
            id: graph.actions()[index].id.clone(),
            ..ActionResult::default()
        };
        if self.services.lock().contains_key(&result.id) {
            self.observer.on_event(Event::Started {
                id: &result.id,
                key: Digest::default(),
                reasons: &[],
            });
            return ActionResult {
                state: ActionState::Running,
                ..result
            };
        }
        let has_failed = |&other: &usize| {
            results[other]
                .as_ref()
                .is_some_and(|it| it.state == ActionState::Failed)
        };
        let failed = graph
            .ancestors(index)
            .into_iter()
            .filter(has_failed)
            .min()
            .map(|other| &graph.actions()[other].id);
        result.state = ActionState::Skipped;
        result.error = Some(failed.map_or_else(
            || "the build stopped".to_owned(),
            |id| format!("dependency {id} failed"),
        ));
        self.observer.on_event(Event::Finished(&result));
        result
    }

    fn start_service(
        &self,
        build: &Build<'_>,
        action: &Action,
        command: &Command,
        mut result: ActionResult,
    ) -> io::Result<()> {
        let (id, mut services) = (result.id.clone(), self.services.lock());
        if services.contains_key(&id) {
            return Ok(());
        }
        let (cancel, stopped_build) = (CancelToken::default(), Arc::new(Mutex::new(Some(build.cancel.clone()))));
        let (observer, key, stops) = (self.observer.clone(), result.key, !self.options.continue_on_failure);
        let launch = build.launch(action, key.unwrap_or_default())?;
        let shared = (command.clone(), cancel.clone(), stopped_build.clone());
        let thread = thread::Builder::new().name("build-service".to_owned()).spawn(move || {
            let ((command, cancel, build), started) = (shared, Instant::now());
            let mut on_output = |bytes: &[u8]| observer.on_event(Event::Log { id: &result.id, bytes });
            let status = Watchdog::spawn(None).and_then(|mut it| it.run(&command, &launch, &cancel, &mut on_output));
            if let Err(error) = status.and_then(|status| result.set_status(status, &cancel)) {
                result.fail(&error, &cancel);
                build.lock().iter().filter(|_| stops).for_each(CancelToken::cancel);
            }
            result.duration = Some(started.elapsed());
            observer.on_event(Event::Finished(&result));
            result
        })?;
        services.insert(
            id,
            Service {
                command: command.clone(),
                key,
                cancel,
                stopped_build,
                thread,
            },
        );
        Ok(())
    }

    fn stop_services(&self, is_selected: &dyn Fn(&str, &Service) -> bool) -> Vec<ActionResult> {
        let stopped: Vec<_> = self
            .services
            .lock()
            .extract_if(|id, service| is_selected(id, service))
            .collect();
        stopped.iter().for_each(|(_, service)| service.cancel.cancel());
        stopped
            .into_iter()
            .filter_map(|(_, service)| service.thread.join().ok())
            .collect()
    }

    /// Waits until the persistent actions have ended, and returns their results. A cancellation stops them, as does the
    /// failure of one without `continue_on_failure`.
    pub fn wait_persistent(&mut self, cancel: &CancelToken) -> Vec<ActionResult> {
        let mut results: Vec<ActionResult> = Vec::new();
        let mut pause = Duration::ZERO;
        while !self.services.lock().is_empty() {
            thread::sleep(std::mem::replace(&mut pause, POLL_INTERVAL));
            let has_failed = results.iter().any(|result| result.state == ActionState::Failed);
            let stops = cancel.is_cancelled() || has_failed && !self.options.continue_on_failure;
            results.extend(self.stop_services(&|_, service| stops || service.thread.is_finished()));
        }
        results
    }

    /// Predicts each action's key and cache status, by index. Runs and writes nothing.
    pub fn dry_run(&self, graph: &Graph, with_git_hashes: bool) -> Vec<ActionPreview> {
        let build = Build::new(graph, &self.options, &*self.observer, CancelToken::default());
        let mut previews = vec![ActionPreview::default(); graph.actions().len()];
        for &index in &graph.order {
            let preview = &mut previews[index];
            preview.id.clone_from(&graph.actions()[index].id);
            preview.error = build
                .preview(index, with_git_hashes, preview)
                .err()
                .map(|error| error.to_string());
        }
        previews
    }

    /// Returns whether a change of this root-relative path calls for another build. Unlike [`Graph::is_affected_by`],
    /// it is false for sources that git ignores and for files that are as an action left them.
    pub fn is_input(&self, graph: &Graph, path: &str) -> bool {
        let (workspace, owners) = self.tree.get_or_init(|| {
            let workspace = Workspace::open(graph.root(), CancelToken::default());
            let owners = Owners::open(&workspace.state);
            (workspace, owners)
        });
        let (git, location) = (workspace.git(), workspace.resolve(path));
        let is_ignored = |as_directory| git.matches(&git.rules(disk::split(path).0), path, as_directory);
        let is_source = git.is_tracked(path) || git.has_tracked_below(path) || !is_ignored(location.is_dir());
        let is_intact = |(_, digest)| {
            workspace
                .file(path, false)
                .is_ok_and(|it| it.is_some_and(|it| it.digest == digest))
        };
        (graph.selects(path, is_source) || workspace.is_linked(path)) && !owners.get(path).is_some_and(is_intact)
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.stop_services(&|_, _| true);
    }
}

impl Service {
    fn runs(&self, action: &Action) -> bool {
        action.is_persistent && matches!(&action.operation, Operation::Run(command) if *command == self.command)
    }
}
