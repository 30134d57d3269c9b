//! The engine of a build pane. A thread runs the builds; the engine's task handles commands and publishes snapshots.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use parking_lot::Mutex;
use qd_build_graph::{ActionState, Operation};
use qd_compiler_messages::{Diagnostic, Producer, Range, Store, TaskOutput};
use qd_core::{Context, Engine, Record, Schema, Severity, filter::FieldType};
use tokio::sync::{Notify, oneshot};

use crate::{BuildRequest, BuildSnapshot, Builder, Listener, Phase, Update, list_targets, socket, tracker::Tracker};

const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time that tasks get to stop after a cancellation, as under turbo.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The producer of the diagnostics in build files.
const PLAN_TASK: &str = "build files";

/// The engine. It runs no task until it receives a command or a request on its socket.
#[derive(Debug)]
pub struct BuildEngine;

/// The settings of a [`BuildEngine`].
#[derive(Clone, Default)]
pub struct EngineConfig {
    /// The request of [`Command::Run`], until a shell sends another.
    pub request: BuildRequest,
    /// The path to listen on for [`submit`](crate::submit).
    pub socket: Option<PathBuf>,
    /// The store that receives compilers' messages and errors in build files.
    pub diagnostics: Arc<Store>,
}

/// A command to a [`BuildEngine`].
#[derive(Debug, Clone)]
pub enum Command {
    /// Repeats the latest request.
    Run {
        /// The action to limit the build to, with its dependencies.
        only: Option<String>,
        /// Whether to ignore the cache.
        force: bool,
    },
    /// Builds other tasks or targets. Of the latest request, it drops the arguments and the selection of packages.
    Build(Vec<String>),
    /// Builds and then watches, or stops watching.
    Watch(bool),
    /// Stops the build, the persistent tasks and the watcher. A second one kills the tasks that are still stopping.
    Cancel,
    /// Writes to the standard input of a running task. A failure becomes a warning.
    Input {
        /// The task's ID.
        task: String,
        /// The text, with its newline.
        text: String,
    },
}

/// The refusal of a command that needs an idle engine.
#[derive(Debug, thiserror::Error)]
#[error("a build is already running")]
pub struct CommandError;

enum Job {
    Build {
        request: Box<BuildRequest>,
        only: Option<String>,
        cancel: Arc<AtomicBool>,
        reply: oneshot::Sender<BuildSnapshot>,
    },
    Stop,
    Exit,
}

/// The part of the engine that its task and its connections share.
pub(crate) struct Controller {
    tracker: Arc<Tracker>,
    /// At most one build is queued, because it sets the phase.
    jobs: mpsc::Sender<Job>,
    /// The latest request, and the flag that cancels its builds.
    current: Mutex<(BuildRequest, Arc<AtomicBool>)>,
}

impl Controller {
    fn start(&self, mut request: BuildRequest, only: Option<String>) -> Option<oneshot::Receiver<BuildSnapshot>> {
        let (latest, cancel) = &mut *self.current.lock();
        self.tracker.change(|state| {
            (!state.phase.is_active())
                .then(|| (state.phase, state.is_watching) = (Phase::Planning, request.options.watch))
        })?;
        if cancel.load(Ordering::Relaxed) {
            *cancel = Arc::default();
            self.tracker.control.set_stop_timeout(None);
        }
        *self.tracker.secrets.lock() = Some(request.secrets().into());
        let (reply, result) = oneshot::channel();
        self.jobs
            .send(Job::Build {
                request: Box::new(request.clone()),
                only,
                cancel: Arc::clone(cancel),
                reply,
            })
            .ok()?;
        request.options.force = false;
        *latest = request;
        Some(result)
    }

    /// Starts a shell's build, unless that would disturb the pane's present work.
    pub(crate) fn submit(&self, request: BuildRequest) -> Option<oneshot::Receiver<BuildSnapshot>> {
        let is_busy = self.tracker.read(BuildSnapshot::is_busy);
        if is_busy { None } else { self.start(request, None) }
    }

    pub(crate) fn cancel(&self) {
        let (_, cancel) = &*self.current.lock();
        self.tracker.change(|state| state.is_watching = false);
        if cancel.load(Ordering::Relaxed) {
            self.tracker.control.set_stop_timeout(Some(Duration::ZERO));
        } else {
            self.tracker.control.set_stop_timeout(Some(STOP_TIMEOUT));
            cancel.store(true, Ordering::Relaxed);
            let _thread_ended = self.jobs.send(Job::Stop);
        }
    }

    fn handle(&self, command: Command) -> Result<(), CommandError> {
        let mut request = self.current.lock().0.clone();
        let options = &mut request.options;
        options.watch = self.tracker.read(|state| state.is_watching);
        match command {
            Command::Run { only, force } => {
                options.force = force;
                self.start(request, only).ok_or(CommandError)?;
            }
            Command::Build(targets) => {
                (options.targets, options.arguments, options.filter) = (targets, Vec::new(), Vec::new());
                (options.affected, options.only, options.test) = (false, false, false);
                self.start(request, None).ok_or(CommandError)?;
            }
            Command::Watch(true) => {
                options.watch = true;
                self.start(request, None).ok_or(CommandError)?;
            }
            Command::Watch(false) => self.tracker.change(|state| state.is_watching = false),
            Command::Cancel => self.cancel(),
            Command::Input { task, text } => match self.tracker.control.write(&task, text.as_bytes()) {
                Ok(length) if length == text.len() => {}
                _ => self.tracker.warn(format!(
                    "cannot send the input to {task}: it has ended or does not read"
                )),
            },
        }
        Ok(())
    }
}

/// Runs the jobs. Between them it watches, and lists the targets once.
fn work(tracker: &Arc<Tracker>, jobs: &mpsc::Receiver<Job>, mut request: BuildRequest, mut cancel: Arc<AtomicBool>) {
    let (mut builder, mut is_listed) = (Builder::with_tracker(Arc::clone(tracker)), false);
    loop {
        let is_watching = tracker.read(|state| state.is_watching);
        let timeout = if is_watching {
            Duration::ZERO
        } else if is_listed {
            Duration::MAX
        } else {
            POLL_INTERVAL
        };
        match jobs.recv_timeout(timeout) {
            Ok(Job::Build {
                request: next,
                only,
                cancel: flag,
                reply,
            }) => {
                (request, cancel) = (*next, flag);
                let _no_client = reply.send(builder.build(&request, only.as_deref(), &cancel));
                request.options.force = false;
                // The build files may have been repaired since.
                is_listed &= tracker
                    .change(|state| state.targets.take_if(|targets| targets.is_err()))
                    .is_none();
            }
            Ok(Job::Stop) if tracker.read(|state| state.counts().running == 0) => {}
            Ok(Job::Stop) => {
                builder.wait_persistent(&Arc::new(AtomicBool::new(true)));
                tracker.change(|state| (state.phase == Phase::Ended).then(|| state.phase = Phase::Cancelled));
            }
            Ok(Job::Exit) | Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) if !is_listed => {
                // Evaluating every package can take long, and must not delay a build.
                let (mut all, tracker, cancel) = (request.clone(), Arc::clone(tracker), Arc::clone(&cancel));
                all.options.targets.clear();
                let list = move || {
                    let targets = list_targets(&all, &cancel).map_err(|error| tracker.redact(error.to_string()));
                    tracker.change(|state| state.targets = Some(Arc::new(targets)));
                };
                is_listed = std::thread::Builder::new().spawn(list).is_ok();
            }
            // The watcher starts with a build that is about to be queued.
            Err(RecvTimeoutError::Timeout) if tracker.read(|state| state.phase.is_active()) => std::thread::yield_now(),
            Err(RecvTimeoutError::Timeout) => match builder.needs_build(&request, POLL_INTERVAL, &cancel) {
                Ok(true) if tracker.read(|state| state.is_watching) => drop(builder.build(&request, None, &cancel)),
                Ok(_) => {}
                Err(error) => {
                    tracker.change(|state| state.is_watching = false);
                    tracker.warn(error.to_string());
                }
            },
        }
    }
}

/// Returns a listener that turns ended tasks and plan errors into records and diagnostics.
fn reporter(cx: &Context<BuildEngine>, store: Arc<Store>, root: PathBuf, changed: Arc<Notify>) -> Listener {
    let (records, source, clock) = (cx.records(), cx.source().clone(), cx.clock());
    // The root, and the actions of the latest graph.
    let planned = Mutex::new((root, Vec::<String>::new()));
    Box::new(move |update| {
        let record = |severity| Record::build(&source, clock.now(), severity);
        let producer = |root: &Path| Producer {
            root: root.to_owned(),
            task: Some(PLAN_TASK.into()),
        };
        match update {
            Update::Planned(Ok(graph)) => {
                let ids = graph.actions().iter().map(|action| action.id.clone()).collect();
                let (root, mut gone) = std::mem::replace(&mut *planned.lock(), (graph.root().to_owned(), ids));
                gone.retain(|id| graph.index(id).is_none());
                let is_gone = |task: &str| task == PLAN_TASK || gone.iter().any(|id| id == task);
                store.retain(&|producer| producer.root != root || !producer.task.as_deref().is_some_and(is_gone));
            }
            Update::Planned(Err(error)) => {
                let (root, place) = (planned.lock().0.clone(), error.location.as_ref());
                let finding = Diagnostic {
                    tool: "task",
                    task: Some(PLAN_TASK.into()),
                    path: place.map(|place| root.join(&place.path).into()),
                    range: place.map(|place| Range {
                        line: place.line,
                        column: None,
                        end: None,
                    }),
                    message: error.message.clone(),
                    ..Diagnostic::default()
                };
                store.replace(&producer(&root), vec![finding]);
                records.offer(record(Severity::Error).body(error.to_string()).finish());
            }
            Update::Finished(task) if task.is_listed() => {
                let (id, result) = (task.action.id.as_str(), &task.result);
                let is_failed = result.state == ActionState::Failed;
                let ended = record(if is_failed { Severity::Error } else { Severity::Info });
                let ended = ended
                    .field("task", id)
                    .field("state", result.state.as_str())
                    .field("why", task.why(3));
                let ended = ended
                    .field("duration", result.duration)
                    .field("exit_code", result.exit_code);
                records.offer(
                    ended
                        .body(format!("{id} {}: {}", result.state.as_str(), task.why(3)))
                        .finish(),
                );
                if is_failed || result.state.is_success() {
                    let (root, log) = (&planned.lock().0.clone(), task.log());
                    let directory = match &task.action.operation {
                        Operation::Run(command) => Path::new(&command.directory),
                        _ => root,
                    };
                    let failure = is_failed.then(|| result.error.as_deref().unwrap_or("failed"));
                    let change = store.report_task(&TaskOutput {
                        task: id,
                        root,
                        directory,
                        output: log.as_bytes(),
                        failure,
                    });
                    change
                        .records(&record)
                        .into_iter()
                        .for_each(|record| records.offer(record));
                }
            }
            Update::Warning(message) => records.offer(record(Severity::Warn).body(message).finish()),
            _ => {}
        }
        changed.notify_one();
    })
}

impl Engine for BuildEngine {
    type Config = EngineConfig;
    type Command = Command;
    type Reply = Result<(), CommandError>;
    type Snapshot = BuildSnapshot;
    type Error = std::io::Error;
    const KIND: &'static str = "build";

    fn schema() -> Schema {
        Schema::records()
            .with("task", FieldType::Keyword, "the task or action")
            .with(
                "state",
                FieldType::Keyword,
                "succeeded, cached, failed, skipped or cancelled",
            )
            .with("why", FieldType::Text, "the reason why it ran or did not")
            .with("duration", FieldType::Duration, "the time that it took")
            .with("exit_code", FieldType::Number, "its command's exit code")
            .open()
    }

    async fn run(config: EngineConfig, mut cx: Context<Self>) -> std::io::Result<()> {
        let EngineConfig {
            mut request,
            socket,
            diagnostics,
        } = config;
        let resolve = move || {
            request.directory = request.directory.canonicalize().unwrap_or(request.directory);
            (request.root().unwrap_or_else(|_| request.directory.clone()), request)
        };
        let (root, request) = tokio::task::spawn_blocking(resolve).await?;
        let (changed, cancel) = (Arc::new(Notify::new()), Arc::<AtomicBool>::default());
        let tracker = Tracker::new(reporter(&cx, diagnostics, root.clone(), Arc::clone(&changed)));
        tracker.change(|state| (state.root, state.requested) = (root, request.options.targets.clone()));
        let ((jobs, queue), (alive, ended)) = (mpsc::channel(), oneshot::channel::<()>());
        let current = Mutex::new((request.clone(), Arc::clone(&cancel)));
        let controller = Arc::new(Controller {
            tracker: Arc::clone(&tracker),
            jobs,
            current,
        });
        let warned = Arc::clone(&tracker);
        let listen = move || {
            let path = socket?;
            let failed = |error| warned.warn(format!("cannot listen on {}: {error}", path.display()));
            socket::bind(&path).map_err(failed).ok()
        };
        let listener = tokio::task::spawn_blocking(listen).await?;
        let (snapshot, published) = (cx.snapshot(), Arc::clone(&tracker));
        cx.spawn(async move {
            loop {
                let state = published.read(BuildSnapshot::clone);
                // The pane formats every task of each snapshot.
                let interval = PUBLISH_INTERVAL * (1 + state.tasks.len() / 2500).min(10) as u32;
                // The times of running tasks advance without any event.
                let timeout = if state.counts().running > 0 {
                    Duration::from_secs(1)
                } else {
                    Duration::MAX
                };
                snapshot.publish(state);
                tokio::time::sleep(interval).await;
                let _timed_out = tokio::time::timeout(timeout, changed.notified()).await;
            }
        });
        cx.thread("qd-build", move |_| {
            work(&tracker, &queue, request, cancel);
            drop(alive);
        })?;
        loop {
            tokio::select! {
                request = cx.next() => match request {
                    Some(request) => request.reply.send(controller.handle(request.command)),
                    None => break,
                },
                Some((stream, _)) = async { listener.as_ref()?.0.accept().await.ok() } => {
                    let controller = Arc::clone(&controller);
                    cx.spawn(async { drop(socket::serve(stream, controller).await) });
                }
            }
        }
        // This removes the socket's file, whose directory may hang.
        let removal = tokio::task::spawn_blocking(move || drop(listener));
        controller.cancel();
        // A closing pane waits only briefly.
        controller.tracker.control.set_stop_timeout(None);
        let _ended = (controller.jobs.send(Job::Exit), ended.await, removal.await);
        Ok(())
    }
}
