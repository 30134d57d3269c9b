//! The pool of member clients, and the state shared by the tasks that use it.
//!
//! Reads fail over from member to member. Writes fail over only if the request was certainly not sent.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use prost::Message;
use qd_core::Timestamp;
use qd_kv_view::{CommandError, Event, EventKind, Job, NodeId, Writes};
use tokio::sync::Notify;

use crate::etcd::rpc::{Client, RpcError};

/// A client for one member.
#[derive(Clone)]
pub(crate) struct MemberRoute {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) client: Client,
}

/// State shared between tasks and the engine loop.
#[derive(Default)]
pub(crate) struct MemberPool {
    /// The leader first, then members that responded recently, then the rest.
    pub(crate) routes: ArcSwap<Vec<MemberRoute>>,
    /// Long-running operations in progress.
    pub(crate) jobs: Mutex<Vec<Arc<Mutex<Job>>>>,
    /// User actions since the last published status.
    pub(crate) done: Mutex<Vec<Event>>,
    /// Whether this pane may write.
    pub(crate) writes: Mutex<Writes>,
    /// The latest polled revision.
    pub(crate) revision: AtomicU64,
    /// Signalled when this state changes or an action completes.
    pub(crate) changed: Notify,
}

/// Converts the error of a read, or of a write that certainly had no effect.
pub(crate) fn read_error(fault: &RpcError) -> CommandError {
    match fault {
        RpcError::Unreached(_) | RpcError::Unverified(_) | RpcError::Lost(_) => {
            CommandError::Unavailable(fault.message())
        }
        _ => CommandError::Refused(fault.message()),
    }
}

/// Converts the error of a write, whose outcome may be unknown.
pub(crate) fn write_error(fault: &RpcError) -> CommandError {
    match fault {
        RpcError::Lost(why) => CommandError::Unknown(why.clone()),
        _ => read_error(fault),
    }
}

impl MemberPool {
    /// Returns the client for one member.
    pub(crate) fn to(&self, node: NodeId) -> Result<MemberRoute, CommandError> {
        let routes = self.routes.load();
        let route = routes.iter().find(|w| w.node == node).cloned();
        route.ok_or_else(|| CommandError::Refused(format!("member {node:x} not found")))
    }

    /// Tries each member in turn until one responds.
    pub(crate) async fn read<A, B>(&self, path: &'static str, message: A, within: Duration) -> Result<B, RpcError>
    where
        A: Message + Clone + 'static,
        B: Message + Default + 'static,
    {
        let mut last = RpcError::Unreached("cannot connect to any member".to_owned());
        for route in self.routes.load_full().iter() {
            match route.client.call(path, message.clone(), within).await {
                Err(f @ (RpcError::Unreached(_) | RpcError::Lost(_))) => last = f,
                Err(RpcError::Unverified(_)) => {}
                answer => return answer,
            }
        }
        Err(last)
    }

    /// Sends to the first member that accepts a connection.
    pub(crate) async fn write<A, B>(&self, path: &'static str, message: A, within: Duration) -> Result<B, RpcError>
    where
        A: Message + Clone + 'static,
        B: Message + Default + 'static,
    {
        let mut last = RpcError::Unreached("cannot connect to any member".to_owned());
        for route in self.routes.load_full().iter() {
            match route.client.call(path, message.clone(), within).await {
                Err(f @ RpcError::Unreached(_)) => last = f,
                Err(RpcError::Unverified(_)) => {}
                answer => return answer,
            }
        }
        Err(last)
    }

    /// Records a user action for the timeline.
    pub(crate) fn note(&self, at: Timestamp, node: Option<NodeId>, text: &str) {
        self.done.lock().push(Event {
            at,
            kind: EventKind::Action,
            severity: qd_core::Severity::Info,
            node,
            region: None,
            text: text.to_owned(),
        });
        self.changed.notify_one();
    }

    /// Lists a long-running operation until the guard is dropped.
    pub(crate) fn job(self: &Arc<Self>, what: String) -> JobGuard {
        let job = Arc::new(Mutex::new(Job {
            what,
            done: 0,
            total: None,
        }));
        self.jobs.lock().push(Arc::clone(&job));
        self.changed.notify_one();
        JobGuard {
            pool: Arc::clone(self),
            job,
        }
    }
}

/// Removes its job from the list when dropped.
pub(crate) struct JobGuard {
    pool: Arc<MemberPool>,
    job: Arc<Mutex<Job>>,
}

impl JobGuard {
    /// Updates the progress, in bytes.
    pub(crate) fn at(&self, done: u64, left: u64) {
        let mut job = self.job.lock();
        (job.done, job.total) = (done, Some(done.saturating_add(left)));
    }
}

impl Drop for JobGuard {
    fn drop(&mut self) {
        self.pool.jobs.lock().retain(|j| !Arc::ptr_eq(j, &self.job));
        self.pool.changed.notify_one();
    }
}
