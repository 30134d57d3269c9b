//! The supervisor, which starts, monitors and restarts engines.
//!
//! Each engine has a supervising task and runs in a separate one, so an engine that never yields cannot make its
//! supervisor miss a deadline. Requests arrive through a watch channel: the newest wins, and no queue can overflow.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::runtime::Handle as Runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, timeout};

use super::engine::{Context, Engine, StopToken, Tasks};
use super::handle::{EngineHandle, Handle, Shared};
use super::state::{EngineState, Failure, FailureKind, Health, Policy, Restart, StopReason};
use super::unwind::{self, CatchUnwind, Panic};
use crate::clock::Clock;
use crate::publish::{Wakers, WatchCell};
use crate::record::SourceId;
use crate::stream::Hub;

/// Time allowed for an aborted task to exit.
const ABORT_TIMEOUT: Duration = Duration::from_millis(250);

/// The desired state of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Run,
    Stop,
    Shutdown,
}

/// The most recent request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Intent {
    pub(super) goal: Goal,
    pub(super) restarts: u64,
    pub(super) deadline: Duration,
}

/// An error from the supervisor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SupervisorError {
    /// The supervisor is shutting down.
    #[error("cannot start {kind} engine `{source_name}`: the session is shutting down")]
    Closing {
        /// The kind of the engine.
        kind: &'static str,
        /// Its name.
        source_name: String,
    },
}

struct Child {
    handle: Arc<dyn Handle>,
    task: JoinHandle<()>,
}

struct Children {
    list: Vec<Child>,
    closing: bool,
}

/// Starts and supervises engines on a runtime. Clones share the engines.
#[derive(Clone)]
pub struct Supervisor {
    runtime: Runtime,
    clock: Arc<dyn Clock>,
    children: Arc<Mutex<Children>>,
}

impl std::fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Supervisor").field("engines", &self.handles()).finish()
    }
}

impl Supervisor {
    /// Creates a supervisor. Installs the panic hook that keeps engine panics off the terminal.
    pub fn new(runtime: Runtime, clock: Arc<dyn Clock>) -> Supervisor {
        unwind::install();
        Supervisor {
            runtime,
            clock,
            children: Arc::new(Mutex::new(Children {
                list: Vec::new(),
                closing: false,
            })),
        }
    }

    /// Starts an engine and keeps it alive by `policy`. Can be called from any thread.
    pub fn start<E: Engine>(
        &self,
        source: SourceId,
        config: E::Config,
        policy: Policy,
    ) -> Result<EngineHandle<E>, SupervisorError> {
        self.start_with::<E, _>(source, config, policy, E::run)
    }

    /// Starts an engine as [`Supervisor::start`] does, but calls `run` in place of [`Engine::run`] for every run.
    pub fn start_with<E: Engine, F: Future<Output = Result<(), E::Error>> + Send + 'static>(
        &self,
        source: SourceId,
        config: E::Config,
        policy: Policy,
        run: impl Fn(E::Config, Context<E>) -> F + Send + Sync + 'static,
    ) -> Result<EngineHandle<E>, SupervisorError> {
        let run: RunFn<E> = Arc::new(move |cx| Box::pin(run(config.clone(), cx)));
        let mut children = self.children.lock();
        if children.closing {
            return Err(SupervisorError::Closing {
                kind: E::KIND,
                source_name: source.to_string(),
            });
        }
        children.list.retain(|child| !child.task.is_finished());
        let wakers = Wakers::default();
        let shared = Arc::new(Shared::<E> {
            source,
            schema: Arc::new(E::schema()),
            clock: Arc::clone(&self.clock),
            state: WatchCell::with_wakers(EngineState::Starting, wakers.clone()),
            health: WatchCell::with_wakers(Health::default(), wakers.clone()),
            snapshot: WatchCell::with_wakers(E::Snapshot::default(), wakers.clone()),
            failure: ArcSwapOption::empty(),
            records: Hub::default(),
            requests: ArcSwapOption::empty(),
            intent: watch::Sender::new(Intent {
                goal: Goal::Run,
                restarts: 0,
                deadline: policy.stop_deadline,
            }),
            ended: watch::Sender::new(false),
            wakers,
        });
        let handle = EngineHandle(Arc::clone(&shared));
        let life = Lifecycle {
            shared,
            run,
            policy,
            runtime: self.runtime.clone(),
            failures: 0,
        };
        // Prepare the first run here, so that a command sent right after this call is not rejected.
        let first = life.begin();
        let task = self.runtime.spawn(life.live(first));
        children.list.push(Child {
            handle: Arc::new(handle.clone()),
            task,
        });
        Ok(handle)
    }

    /// Every engine that was not shut down, in the order they were started.
    pub fn handles(&self) -> Vec<Arc<dyn Handle>> {
        let children = self.children.lock();
        children
            .list
            .iter()
            .filter(|c| !c.task.is_finished())
            .map(|c| Arc::clone(&c.handle))
            .collect()
    }

    /// Shuts down all engines concurrently, each within `deadline`, and waits for them. Later starts fail.
    pub async fn shutdown(&self, deadline: Duration) {
        let list = {
            let mut children = self.children.lock();
            children.closing = true;
            std::mem::take(&mut children.list)
        };
        let endings: Vec<_> = list.iter().map(|child| child.handle.shutdown(deadline)).collect();
        for ending in endings {
            ending.await;
        }
        for child in list {
            let _ = child.task.await;
        }
    }

    /// As [`Supervisor::shutdown`], for a thread outside the runtime. Never call it on a runtime's thread.
    pub fn shutdown_blocking(&self, deadline: Duration) {
        self.runtime.block_on(self.shutdown(deadline));
    }
}

/// A run in progress.
struct ActiveRun {
    task: JoinHandle<Result<Result<(), String>, Panic>>,
    stop: watch::Sender<bool>,
    faults: mpsc::Receiver<Panic>,
    tasks: Tasks,
    begun: Instant,
}

/// The result of a run.
enum Outcome {
    Finished,
    Failed(Failure),
    CutOff,
}

type RunFuture<E> = std::pin::Pin<Box<dyn Future<Output = Result<(), <E as Engine>::Error>> + Send>>;
type RunFn<E> = Arc<dyn Fn(Context<E>) -> RunFuture<E> + Send + Sync>;

struct Lifecycle<E: Engine> {
    shared: Arc<Shared<E>>,
    run: RunFn<E>,
    policy: Policy,
    runtime: Runtime,
    failures: u32,
}

/// Formats an error and its causes on one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        // Some errors already include their cause.
        if !text.ends_with(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = error.source();
    }
    text
}

impl<E: Engine> Lifecycle<E> {
    fn set(&self, state: EngineState) {
        self.shared.state.publish(state);
    }

    fn failure(&self, kind: FailureKind, message: String, place: Option<String>) -> Failure {
        let failure = Failure {
            kind,
            message,
            place,
            at: self.shared.clock.now(),
        };
        self.shared.failure.store(Some(Arc::new(failure.clone())));
        failure
    }

    fn begin(&self) -> ActiveRun {
        let (request_sender, requests) = mpsc::channel(self.policy.command_queue.max(1));
        let (stop, stop_token) = watch::channel(false);
        let (fault_sender, faults) = mpsc::channel(1);
        let tasks: Tasks = Arc::new(Mutex::new(JoinSet::new()));
        let cx = Context {
            shared: Arc::clone(&self.shared),
            requests,
            stop: StopToken(stop_token),
            faults: fault_sender,
            tasks: Arc::clone(&tasks),
            runtime: self.runtime.clone(),
        };
        self.set(EngineState::Starting);
        self.shared.requests.store(Some(Arc::new(request_sender)));
        let run = Arc::clone(&self.run);
        // The call itself may panic before there is a future, so it happens inside the caught one.
        let run = CatchUnwind::new(async move { run(cx).await.map_err(|error| chain(&error)) });
        let task = self.runtime.spawn(run);
        let begun = {
            // The timer belongs to the runtime, and this may be another thread.
            let _inside = self.runtime.enter();
            Instant::now()
        };
        ActiveRun {
            task,
            stop,
            faults,
            tasks,
            begun,
        }
    }

    /// Supervises the engine from its first run until shutdown.
    async fn live(mut self, first: ActiveRun) {
        let mut intents = self.shared.intent.subscribe();
        let mut seen = 0;
        let mut next = Some(first);
        loop {
            let intent = *intents.borrow_and_update();
            if intent.restarts != seen {
                self.failures = 0;
                seen = intent.restarts;
            }
            let life = match (intent.goal, next.take()) {
                (Goal::Shutdown, None) => {
                    self.rest();
                    break;
                }
                (Goal::Stop, None) => {
                    self.rest();
                    if intents.changed().await.is_err() {
                        break;
                    }
                    continue;
                }
                (_, Some(life)) => life,
                (Goal::Run, None) => self.begin(),
            };
            let begun = life.begun;
            let (outcome, asked) = self.watch(life, &mut intents, seen).await;
            self.settle(outcome, asked, begun.elapsed(), &mut intents, seen).await;
        }
        self.shared.ended.send_replace(true);
        self.shared.wakers.wake();
    }

    /// Marks an engine that is backing off as stopped. A crashed engine stays crashed.
    fn rest(&self) {
        if matches!(*self.shared.state.load(), EngineState::BackingOff { .. }) {
            self.set(EngineState::Stopped(StopReason::Asked));
        }
    }

    /// Waits until the run ends or a request ends it. Also returns whether the end was requested.
    async fn watch(&self, mut life: ActiveRun, intents: &mut watch::Receiver<Intent>, seen: u64) -> (Outcome, bool) {
        let mut asked = false;
        let outcome = loop {
            let intent = *intents.borrow_and_update();
            if intent.goal != Goal::Run || intent.restarts != seen {
                asked = true;
                let deadline = if intent.goal == Goal::Run {
                    self.policy.stop_deadline
                } else {
                    intent.deadline
                };
                self.set(EngineState::Stopping);
                life.stop.send_replace(true);
                break match timeout(deadline, &mut life.task).await {
                    Ok(result) => self.outcome(result),
                    Err(_) => Outcome::CutOff,
                };
            }
            tokio::select! {
                result = &mut life.task => break self.outcome(result),
                Some(panic) = life.faults.recv() => {
                    break Outcome::Failed(self.failure(FailureKind::Panic, panic.message, panic.place));
                }
                // An error is impossible while this task holds the sender.
                _ = intents.changed() => {}
            }
        };
        // A panic in a helper task or thread may be the real reason why the engine returned.
        let outcome = match (life.faults.try_recv(), outcome) {
            (Ok(panic), Outcome::Finished) => {
                Outcome::Failed(self.failure(FailureKind::Panic, panic.message, panic.place))
            }
            (_, outcome) => outcome,
        };
        self.shared.requests.store(None);
        life.stop.send_replace(true);
        life.task.abort();
        // Wait briefly for the aborted task, so that two runs overlap only if one never yields.
        if !life.task.is_finished() {
            let _ = timeout(ABORT_TIMEOUT, &mut life.task).await;
        }
        let mut helpers = std::mem::take(&mut *life.tasks.lock());
        let _ = timeout(ABORT_TIMEOUT, helpers.shutdown()).await;
        self.shared.health.publish(Health::default());
        (outcome, asked)
    }

    fn outcome(&self, result: Result<Result<Result<(), String>, Panic>, tokio::task::JoinError>) -> Outcome {
        match result {
            Ok(Ok(Ok(()))) => Outcome::Finished,
            Ok(Ok(Err(message))) => Outcome::Failed(self.failure(FailureKind::Error, message, None)),
            Ok(Err(panic)) => Outcome::Failed(self.failure(FailureKind::Panic, panic.message, panic.place)),
            Err(error) => match error.try_into_panic() {
                Ok(payload) => Outcome::Failed(self.failure(FailureKind::Panic, unwind::message(&*payload), None)),
                Err(_) => Outcome::CutOff,
            },
        }
    }

    /// Publishes the outcome of a run and waits until the next one is due.
    async fn settle(
        &mut self,
        outcome: Outcome,
        asked: bool,
        lasted: Duration,
        intents: &mut watch::Receiver<Intent>,
        seen: u64,
    ) {
        let failure = match (outcome, asked) {
            (Outcome::Failed(failure), false) => failure,
            (outcome, true) => {
                self.set(EngineState::Stopped(match outcome {
                    Outcome::Finished => StopReason::Asked,
                    Outcome::Failed(failure) => StopReason::Failed(failure),
                    Outcome::CutOff => StopReason::CutOff,
                }));
                return;
            }
            (outcome, false) => {
                let ending = if matches!(outcome, Outcome::CutOff) {
                    StopReason::CutOff
                } else {
                    StopReason::Finished
                };
                self.set(EngineState::Stopped(ending));
                return next_intent(intents, seen).await;
            }
        };
        if lasted >= self.policy.healthy_after {
            self.failures = 0;
        }
        self.failures = self.failures.saturating_add(1);
        let given_up = self.policy.max_failures.is_some_and(|max| self.failures > max);
        if given_up || self.policy.restart == Restart::Never {
            self.set(EngineState::Crashed(failure));
            return next_intent(intents, seen).await;
        }
        let delay = self.policy.backoff.delay(self.failures);
        let nanos = u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
        let retry_at = crate::time::Mono(self.shared.clock.now().mono.0.saturating_add(nanos));
        self.set(EngineState::BackingOff {
            failure,
            attempt: self.failures,
            retry_at,
        });
        // Wait for the delay to pass or for a request.
        let _ = timeout(delay, next_intent(intents, seen)).await;
    }
}

/// Waits for a new stop, shutdown or restart request.
async fn next_intent(intents: &mut watch::Receiver<Intent>, seen: u64) {
    let _ = intents
        .wait_for(|intent| intent.goal != Goal::Run || intent.restarts != seen)
        .await;
}
