//! Engine handles for panes, the server and the command line.
//!
//! A handle reads published state, sends commands, and requests a restart or stop. It waits for the engine only if the
//! caller awaits, and stays valid whatever happens to the engine.

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::{mpsc, oneshot, watch};

use super::engine::{Engine, ReplyTo, Request};
use super::state::{EngineState, Failure, Health};
use super::supervisor::{Goal, Intent};
use crate::clock::Clock;
use crate::filter::Schema;
use crate::publish::{Wake, WakeGuard, Wakers, WatchCell};
use crate::record::{Record, SourceId};
use crate::stream::{Counters, Hub, Overflow, Receiver};

pub(super) type RequestSender<E> = mpsc::Sender<Request<<E as Engine>::Command, <E as Engine>::Reply>>;

/// State shared by the handles, the supervisor and the engine's context.
pub(super) struct Shared<E: Engine> {
    pub(super) source: SourceId,
    pub(super) schema: Arc<Schema>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) state: WatchCell<EngineState>,
    pub(super) health: WatchCell<Health>,
    pub(super) snapshot: WatchCell<E::Snapshot>,
    pub(super) failure: ArcSwapOption<Failure>,
    pub(super) records: Hub<Record>,
    pub(super) requests: ArcSwapOption<RequestSender<E>>,
    pub(super) intent: watch::Sender<Intent>,
    pub(super) ended: watch::Sender<bool>,
    pub(super) wakers: Wakers,
}

/// The error for a command that got no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The engine takes no commands in its present state.
    #[error("the engine is {0}; restart it first")]
    NotRunning(&'static str),
    /// The command queue is full.
    #[error("the engine is busy: its command queue is full; try again")]
    Busy,
    /// The engine stopped or dropped the request before replying.
    #[error("the engine stopped before replying; the command may or may not have run")]
    Lost,
}

/// A future reply. Await it, poll it with [`PendingReply::try_take`], or block on [`PendingReply::wait`].
#[derive(Debug)]
pub struct PendingReply<R>(oneshot::Receiver<R>);

impl<R> PendingReply<R> {
    /// Returns the result if it is ready. The engine's wakers are called when it becomes ready. Once the reply has been
    /// taken, further calls return [`CallError::Lost`].
    pub fn try_take(&mut self) -> Option<Result<R, CallError>> {
        match self.0.try_recv() {
            Ok(reply) => Some(Ok(reply)),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(CallError::Lost)),
        }
    }

    /// Blocks until the reply arrives. Never call it on a runtime thread.
    pub fn wait(self) -> Result<R, CallError> {
        self.0.blocking_recv().map_err(|_| CallError::Lost)
    }
}

impl<R> Future for PendingReply<R> {
    type Output = Result<R, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map_err(|_| CallError::Lost)
    }
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// An engine of any kind, as the server holds it.
pub trait Handle: Send + Sync + fmt::Debug {
    /// Returns the kind's name.
    fn kind(&self) -> &'static str;
    /// Returns the source name of the engine's records.
    fn source(&self) -> &SourceId;
    /// Returns the fields of its records.
    fn schema(&self) -> Arc<Schema>;
    /// Returns the lifecycle state.
    fn state(&self) -> Arc<EngineState>;
    /// Returns the health that the engine last reported.
    fn health(&self) -> Arc<Health>;
    /// Returns the most recent failure, even if the engine has since recovered.
    fn last_failure(&self) -> Option<Arc<Failure>>;
    /// Returns the newest snapshot; downcast it to the kind's own type.
    fn snapshot_any(&self) -> Arc<dyn Any + Send + Sync>;
    /// A number that grows with every published snapshot.
    fn snapshot_version(&self) -> u64;
    /// Subscribes to future records.
    fn subscribe(&self, capacity: usize, overflow: Overflow) -> Receiver<Record>;
    /// Returns the statistics of each subscriber's queue.
    fn counters(&self) -> Vec<Counters>;
    /// Calls `wake` after each new state, health, snapshot or reply, until the guard is dropped.
    fn on_change(&self, wake: Wake) -> WakeGuard;
    /// Restarts the engine immediately, stopping the current run first. Resets the failure count.
    fn restart(&self);
    /// Stops the current run within `deadline`. The engine can be restarted.
    fn stop(&self, deadline: Duration);
    /// Stops the engine permanently and resolves when it has exited. Dropping the future does not cancel this.
    fn shutdown(&self, deadline: Duration) -> BoxFuture<()>;
    /// Returns `self`, for [`dyn Handle::downcast`].
    fn as_any(&self) -> &dyn Any;
}

impl dyn Handle {
    /// Returns the handle of a known kind of engine, with its commands and snapshots.
    pub fn downcast<E: Engine>(&self) -> Option<&EngineHandle<E>> {
        self.as_any().downcast_ref()
    }
}

/// An engine of a known kind. Clones hold the same engine.
pub struct EngineHandle<E: Engine>(pub(super) Arc<Shared<E>>);

impl<E: Engine> Clone for EngineHandle<E> {
    fn clone(&self) -> Self {
        EngineHandle(Arc::clone(&self.0))
    }
}

impl<E: Engine> fmt::Debug for EngineHandle<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineHandle")
            .field("kind", &E::KIND)
            .field("source", &self.0.source)
            .field("state", &self.0.state.load())
            .finish()
    }
}

impl<E: Engine> EngineHandle<E> {
    /// Sends a command without waiting. An engine that is starting receives it once it is running.
    pub fn call(&self, command: E::Command) -> Result<PendingReply<E::Reply>, CallError> {
        let requests = self.0.requests.load();
        let Some(requests) = requests.as_ref() else {
            return Err(CallError::NotRunning(self.0.state.load().as_str()));
        };
        let (sender, receiver) = oneshot::channel();
        let reply = ReplyTo {
            sender: Some(sender),
            wakers: self.0.wakers.clone(),
        };
        match requests.try_send(Request { command, reply }) {
            Ok(()) => Ok(PendingReply(receiver)),
            Err(mpsc::error::TrySendError::Full(_)) => Err(CallError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(CallError::NotRunning(self.0.state.load().as_str())),
        }
    }

    /// Sends a command and waits for the reply.
    pub async fn ask(&self, command: E::Command) -> Result<E::Reply, CallError> {
        self.call(command)?.await
    }

    /// Returns the newest snapshot.
    pub fn snapshot(&self) -> Arc<E::Snapshot> {
        self.0.snapshot.load()
    }

    /// Returns the published snapshot, to watch it.
    pub fn snapshots(&self) -> &WatchCell<E::Snapshot> {
        &self.0.snapshot
    }

    /// Returns the published state, to watch it.
    pub fn states(&self) -> &WatchCell<EngineState> {
        &self.0.state
    }

    /// Waits for a state that satisfies `wanted`. Returns `None` if the engine is shut down first.
    pub async fn wait_state(&self, wanted: impl Fn(&EngineState) -> bool) -> Option<Arc<EngineState>> {
        let mut changes = self.0.state.watch();
        let mut ended = self.0.ended.subscribe();
        loop {
            changes.borrow_and_update();
            let state = self.0.state.load();
            if wanted(&state) {
                return Some(state);
            }
            if *ended.borrow_and_update() {
                return None;
            }
            tokio::select! {
                _ = changes.changed() => {}
                _ = ended.changed() => {}
            }
        }
    }

    fn intend(&self, change: impl FnOnce(&mut Intent)) {
        self.0.intent.send_modify(|intent| {
            if intent.goal != Goal::Shutdown {
                change(intent);
            }
        });
    }
}

impl<E: Engine> Handle for EngineHandle<E> {
    fn kind(&self) -> &'static str {
        E::KIND
    }

    fn source(&self) -> &SourceId {
        &self.0.source
    }

    fn schema(&self) -> Arc<Schema> {
        Arc::clone(&self.0.schema)
    }

    fn state(&self) -> Arc<EngineState> {
        self.0.state.load()
    }

    fn health(&self) -> Arc<Health> {
        self.0.health.load()
    }

    fn last_failure(&self) -> Option<Arc<Failure>> {
        self.0.failure.load_full()
    }

    fn snapshot_any(&self) -> Arc<dyn Any + Send + Sync> {
        self.0.snapshot.load()
    }

    fn snapshot_version(&self) -> u64 {
        self.0.snapshot.version()
    }

    fn subscribe(&self, capacity: usize, overflow: Overflow) -> Receiver<Record> {
        self.0.records.subscribe(capacity, overflow)
    }

    fn counters(&self) -> Vec<Counters> {
        self.0.records.counters()
    }

    fn on_change(&self, wake: Wake) -> WakeGuard {
        self.0.wakers.add(wake)
    }

    fn restart(&self) {
        self.intend(|intent| {
            intent.restarts += 1;
            intent.goal = Goal::Run;
        });
    }

    fn stop(&self, deadline: Duration) {
        self.intend(|intent| {
            intent.goal = Goal::Stop;
            intent.deadline = deadline;
        });
    }

    fn shutdown(&self, deadline: Duration) -> BoxFuture<()> {
        self.intend(|intent| {
            intent.goal = Goal::Shutdown;
            intent.deadline = deadline;
        });
        let mut ended = self.0.ended.subscribe();
        Box::pin(async move {
            let _ = ended.wait_for(|ended| *ended).await;
        })
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
