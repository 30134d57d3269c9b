//! The queues between a Worker's callers and its thread.

use std::{
    collections::{BTreeMap, VecDeque},
    future::{poll_fn, ready},
    mem,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Instant,
};

use futures::{FutureExt, channel::oneshot, future::BoxFuture};
use parking_lot::{Condvar, Mutex};
use qd_worker_model::{Event, Handler, HandlerError, Outbound, Request, Response};

const MAX_QUEUED: usize = 8192;

/// The sender of a request's result. Dropping it reports [`HandlerError::Unavailable`].
pub(super) type Reply = oneshot::Sender<Result<Response, HandlerError>>;

/// The cause of a request's scope.
pub(super) enum Input {
    Request(Request),
    Event(Box<Event>),
}

pub(super) struct Job {
    pub(super) input: Input,
    pub(super) outbound: Arc<dyn Outbound>,
    pub(super) reply: Reply,
}

/// The requests that an isolate has started, by the IDs of their scopes.
#[derive(Default)]
pub(super) struct Replies {
    /// The scope of the latest turn, or `None` while the script loads.
    pub(super) running: Option<u64>,
    requests: BTreeMap<u64, StartedRequest>,
    /// Results that wait for the end of the batch, so that the callers' thread is woken once.
    outbox: Vec<(Reply, Result<Response, HandlerError>)>,
}

struct StartedRequest {
    /// The method and path, for the message about an exceeded limit.
    label: String,
    reply: Option<Reply>,
}

impl Replies {
    pub(super) fn insert(&mut self, id: u64, label: String, reply: Reply) {
        let reply = Some(reply);
        self.requests.insert(id, StartedRequest { label, reply });
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.requests.remove(&id);
    }

    pub(super) fn label(&self, id: u64) -> Option<&str> {
        Some(&self.requests.get(&id)?.label)
    }

    /// Queues the result of a request, unless it has one or its client is gone.
    pub(super) fn settle(&mut self, id: u64, result: Result<Response, HandlerError>) {
        if let Some(reply) = self.requests.get_mut(&id).and_then(|request| request.reply.take()) {
            self.outbox.push((reply, result));
        }
    }

    /// Returns whether a client is still connected and has no response yet.
    pub(super) fn has_waiting_client(&self) -> bool {
        let mut replies = self.requests.values().filter_map(|request| request.reply.as_ref());
        replies.any(|reply| !reply.is_canceled())
    }

    /// Returns the requests whose clients have left since the last call.
    pub(super) fn take_cancelled(&mut self, cx: &mut Context<'_>) -> Vec<u64> {
        let mut take = |request: &mut StartedRequest| request.reply.take_if(|reply| reply.poll_canceled(cx).is_ready());
        let requests = self.requests.iter_mut();
        requests
            .filter_map(|(&id, request)| take(request).map(|_| id))
            .collect()
    }

    pub(super) fn flush(&mut self) {
        for (reply, result) in self.outbox.drain(..) {
            let _ = reply.send(result);
        }
    }
}

#[derive(Default)]
struct Queues {
    jobs: VecDeque<Job>,
    /// The IDs of operations whose futures can make progress.
    woken: Vec<u64>,
    is_closed: bool,
    /// The network of Durable Objects, once the host has activated the Worker.
    outbound: Option<Arc<dyn Outbound>>,
    is_retired: bool,
}

/// The stage of a Worker's Durable Objects that its host wants.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Loaded,
    Active,
    Retired,
}

#[derive(Default)]
pub(super) struct Inbox {
    queues: Mutex<Queues>,
    changed: Condvar,
    /// Becomes true when no further request can arrive.
    pub(super) closed: tokio::sync::watch::Sender<bool>,
}

impl Inbox {
    pub(super) fn pop(&self) -> Option<Job> {
        self.queues.lock().jobs.pop_front()
    }

    pub(super) fn has_jobs(&self) -> bool {
        !self.queues.lock().jobs.is_empty()
    }

    pub(super) fn take_woken(&self) -> Vec<u64> {
        mem::take(&mut self.queues.lock().woken)
    }

    pub(super) fn phase(&self) -> Phase {
        match &*self.queues.lock() {
            queues if queues.is_retired => Phase::Retired,
            queues if queues.outbound.is_some() => Phase::Active,
            _ => Phase::Loaded,
        }
    }

    pub(super) fn outbound(&self) -> Option<Arc<dyn Outbound>> {
        self.queues.lock().outbound.clone()
    }

    /// Changes the phase, and wakes the event loop to notice it.
    fn change_phase(&self, change: impl FnOnce(&mut Queues)) {
        let mut queues = self.queues.lock();
        change(&mut queues);
        queues.woken.push(0);
        self.changed.notify_one();
    }

    /// Waits for work or the deadline. Returns false instead if the Worker is idle and no request can arrive.
    pub(super) fn wait(&self, deadline: Option<Instant>, is_idle: bool) -> bool {
        let mut queues = self.queues.lock();
        if queues.jobs.is_empty() && queues.woken.is_empty() {
            match deadline {
                _ if is_idle && queues.is_closed => return false,
                Some(deadline) => drop(self.changed.wait_until(&mut queues, deadline)),
                None => self.changed.wait(&mut queues),
            }
        }
        true
    }

    /// Waits for a request. Returns false if none can arrive.
    pub(super) fn wait_for_job(&self) -> bool {
        let mut queues = self.queues.lock();
        self.changed
            .wait_while(&mut queues, |queues| queues.jobs.is_empty() && !queues.is_closed);
        !queues.jobs.is_empty()
    }

    /// Refuses further requests.
    pub(super) fn close(&self) {
        self.queues.lock().is_closed = true;
        self.closed.send_replace(true);
        self.changed.notify_one();
    }

    pub(super) fn waker(self: &Arc<Self>, operation: u64) -> Waker {
        Arc::new(OperationWaker(self.clone(), operation)).into()
    }
}

struct OperationWaker(Arc<Inbox>, u64);

impl Wake for OperationWaker {
    fn wake(self: Arc<Self>) {
        self.0.queues.lock().woken.push(self.1);
        self.0.changed.notify_one();
    }
}

/// Wakes the Worker's thread when it is dropped.
struct NotifyGuard(Arc<Inbox>);

impl Drop for NotifyGuard {
    fn drop(&mut self) {
        self.0.changed.notify_one();
    }
}

pub(super) struct JsHandler(pub(super) Arc<Inbox>);

impl JsHandler {
    fn queue(&self, input: Input, outbound: Arc<dyn Outbound>) -> BoxFuture<'static, Result<Response, HandlerError>> {
        let (reply, mut result) = oneshot::channel();
        let mut queues = self.0.queues.lock();
        if queues.is_closed || queues.jobs.len() >= MAX_QUEUED {
            return ready(Err(HandlerError::Unavailable)).boxed();
        }
        queues.jobs.push_back(Job { input, outbound, reply });
        let (mut notify, mut has_yielded) = (Some(NotifyGuard(self.0.clone())), false);
        poll_fn(move |cx| {
            // Yielding once lets the caller's other tasks queue their requests, so one wake-up serves them all.
            if !mem::replace(&mut has_yielded, true) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            notify.take();
            result
                .poll_unpin(cx)
                .map(|result| result.unwrap_or(Err(HandlerError::Unavailable)))
        })
        .boxed()
    }
}

impl Handler for JsHandler {
    fn fetch(
        &self,
        request: Request,
        outbound: Arc<dyn Outbound>,
    ) -> BoxFuture<'static, Result<Response, HandlerError>> {
        self.queue(Input::Request(request), outbound)
    }

    fn invoke(&self, event: Event, outbound: Arc<dyn Outbound>) -> BoxFuture<'static, Result<Response, HandlerError>> {
        self.queue(Input::Event(Box::new(event)), outbound)
    }

    fn activate(&self, outbound: Arc<dyn Outbound>) {
        self.0.change_phase(|queues| queues.outbound = Some(outbound));
    }

    fn retire(&self) {
        self.0.change_phase(|queues| queues.is_retired = true);
    }
}

impl Drop for JsHandler {
    fn drop(&mut self) {
        self.retire();
        self.0.close();
    }
}
