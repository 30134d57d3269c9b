//! The [`Engine`] trait and its [`Context`].
//!
//! An engine publishes snapshots, emits records, handles requests and stops on request. It does not know its consumers,
//! and must never block a runtime thread.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle as Runtime;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use super::handle::Shared;
use super::state::{EngineState, Health};
use super::unwind::{CatchUnwind, Panic, catch};
use crate::clock::{Clock, Instant};
use crate::filter::Schema;
use crate::publish::{Wakers, WatchCell};
use crate::record::{Record, RecordBuilder, Severity, SourceId};
use crate::stream::Hub;

/// A background service without a user interface.
///
/// Each run is one call of [`Engine::run`] with a fresh copy of the configuration, so no state leaks from a failed run
/// into the next.
pub trait Engine: Sized + Send + 'static {
    /// The configuration, retained for restarts.
    type Config: Clone + Send + Sync + 'static;
    /// A command sent to the engine.
    type Command: Send + 'static;
    /// The response to a command.
    type Reply: Send + 'static;
    /// The state that panes read. The default is shown until the first one is published.
    type Snapshot: Default + Send + Sync + 'static;
    /// The error that ends a run.
    type Error: std::error::Error + Send + 'static;

    /// The kind's name: `vm`, `proxy`, `kv`, `logs`.
    const KIND: &'static str;

    /// Returns the fields of its records, for filters and completion.
    fn schema() -> Schema;

    /// Runs the engine once. It should initialize, call [`Context::running`], and work until [`Context::next`] returns
    /// `None` or its [`StopToken`] is set, then finish pending work. Returning `Ok` earlier means that the job is done.
    /// Threads not started by [`Context::thread`] must have exited when this returns.
    fn run(config: Self::Config, cx: Context<Self>) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Signals that an engine should stop. Clones observe the same signal.
#[derive(Debug, Clone)]
pub struct StopToken(pub(super) watch::Receiver<bool>);

impl StopToken {
    /// Returns whether a stop was requested or the supervisor is gone.
    pub fn is_set(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }

    /// Waits until it is set.
    pub async fn wait(&mut self) {
        // An error means that the supervisor is gone, which is a request to stop too.
        let _ = self.0.wait_for(|set| *set).await;
    }
}

/// A command and its reply channel.
#[derive(Debug)]
pub struct Request<C, R> {
    /// The command.
    pub command: C,
    /// The reply channel.
    pub reply: ReplyTo<R>,
}

/// The reply channel of one request. If it is dropped unused, the caller gets an error.
pub struct ReplyTo<R> {
    pub(super) sender: Option<oneshot::Sender<R>>,
    pub(super) wakers: Wakers,
}

impl<R> ReplyTo<R> {
    /// Sends the reply. It is discarded if the caller no longer waits.
    pub fn send(mut self, reply: R) {
        if let Some(sender) = self.sender.take() {
            let _ = sender.send(reply);
        }
    }

    /// Whether the caller still waits.
    pub fn is_wanted(&self) -> bool {
        self.sender.as_ref().is_some_and(|sender| !sender.is_closed())
    }
}

impl<R> Drop for ReplyTo<R> {
    fn drop(&mut self) {
        // Complete or close the channel before waking anyone to check it.
        drop(self.sender.take());
        self.wakers.wake();
    }
}

impl<R> fmt::Debug for ReplyTo<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyTo").field("wanted", &self.is_wanted()).finish()
    }
}

pub(super) type Tasks = Arc<Mutex<JoinSet<()>>>;

/// The services available to an engine during one run.
pub struct Context<E: Engine> {
    pub(super) shared: Arc<Shared<E>>,
    pub(super) requests: mpsc::Receiver<Request<E::Command, E::Reply>>,
    pub(super) stop: StopToken,
    pub(super) faults: mpsc::Sender<Panic>,
    pub(super) tasks: Tasks,
    pub(super) runtime: Runtime,
}

impl<E: Engine> fmt::Debug for Context<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("kind", &E::KIND)
            .field("source", self.source())
            .finish()
    }
}

impl<E: Engine> Context<E> {
    /// Marks the engine as running. The first [`Context::next`] also does this.
    pub fn running(&self) {
        if matches!(*self.shared.state.load(), EngineState::Starting) {
            self.shared.state.publish(EngineState::Running { since: self.now() });
            if *self.shared.health.load() == Health::default() {
                self.set_health(Health::healthy());
            }
        }
    }

    /// Waits for the next request; `None` when it is time to stop. May be dropped and called again (`select!`).
    pub async fn next(&mut self) -> Option<Request<E::Command, E::Reply>> {
        self.running();
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            () = stop.wait() => None,
            request = self.requests.recv() => request,
        }
    }

    /// Returns the next queued request without waiting, even while stopping.
    pub fn try_next(&mut self) -> Option<Request<E::Command, E::Reply>> {
        self.requests.try_recv().ok()
    }

    /// A token that is set when it is time to stop.
    pub fn stop_token(&self) -> StopToken {
        self.stop.clone()
    }

    /// Publishes a snapshot for panes.
    pub fn publish(&self, snapshot: E::Snapshot) {
        self.shared.snapshot.publish(snapshot);
    }

    /// Returns the published snapshot, for tasks and threads of the engine that publish by themselves.
    pub fn snapshot(&self) -> WatchCell<E::Snapshot> {
        self.shared.snapshot.clone()
    }

    /// Returns the stream of records that it emits, for tasks and threads of the engine.
    pub fn records(&self) -> Hub<Record> {
        self.shared.records.clone()
    }

    /// Emits a record, waiting for readers whose policy is to block.
    pub async fn emit(&self, record: Record) {
        self.shared.records.send(record).await;
    }

    /// Starts a record with this engine's source and the current time.
    pub fn record(&self, severity: Severity) -> RecordBuilder {
        Record::build(self.source(), self.now(), severity)
    }

    /// Reports the engine's health.
    pub fn set_health(&self, health: Health) {
        if *self.shared.health.load() != health {
            self.shared.health.publish(health);
        }
    }

    /// Returns the source name of the engine's records.
    pub fn source(&self) -> &SourceId {
        &self.shared.source
    }

    /// Returns the current time.
    pub fn now(&self) -> Instant {
        self.shared.clock.now()
    }

    /// Returns the clock.
    pub fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.shared.clock)
    }

    /// Returns the runtime it runs on.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Spawns a task that is aborted when this run ends. If the task panics, the run fails.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let faults = self.faults.clone();
        let task = async move {
            if let Err(panic) = CatchUnwind::new(task).await {
                let _ = faults.try_send(panic);
            }
        };
        let mut tasks = self.tasks.lock();
        // Reap finished tasks, which would otherwise accumulate during a long run.
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(task, &self.runtime);
    }

    /// Starts a thread for blocking work. It must return soon after its token is set. If it panics, the run fails.
    pub fn thread(
        &self,
        name: &str,
        work: impl FnOnce(StopToken) + Send + 'static,
    ) -> std::io::Result<std::thread::JoinHandle<()>> {
        let faults = self.faults.clone();
        let stop = self.stop.clone();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            if let Err(panic) = catch(|| work(stop)) {
                let _ = faults.try_send(panic);
            }
        })
    }
}
