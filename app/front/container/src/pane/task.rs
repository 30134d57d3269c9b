//! Requests that run beside the session's thread.

use std::{pin::Pin, sync::Arc};

use qd_core::Wake;
use tokio::{
    runtime::Handle,
    sync::mpsc::{self, UnboundedReceiver, UnboundedSender},
    task::JoinHandle,
};

/// The runtime for a pane's tasks, and the way to draw their results.
#[derive(Clone)]
pub(super) struct Spawner {
    pub(super) runtime: Handle,
    pub(super) wake: Wake,
}

/// A task's end of the queue to its pane.
pub(super) struct Output<T>(UnboundedSender<T>, Wake);

/// A running task and its results. Dropping it cancels the task.
pub(super) struct Task<T>(UnboundedReceiver<T>, JoinHandle<()>);

impl Spawner {
    pub(super) fn spawn<T, F: Future<Output = ()> + Send + 'static>(
        &self,
        work: impl FnOnce(Output<T>) -> F,
    ) -> Task<T> {
        let (sender, receiver) = mpsc::unbounded_channel();
        Task(
            receiver,
            self.start(Box::pin(work(Output(sender, Arc::clone(&self.wake))))),
        )
    }

    fn start(&self, work: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
        let wake = Arc::clone(&self.wake);
        self.runtime.spawn(async move {
            work.await;
            wake();
        })
    }
}

impl<T> Output<T> {
    pub(super) fn send(&self, value: T) {
        let _pane_may_have_closed = self.0.send(value);
        (self.1)();
    }
}

impl<T> Task<T> {
    pub(super) fn try_take(&mut self) -> Option<T> {
        self.0.try_recv().ok()
    }

    /// Returns whether the task has ended and all its results have been taken.
    pub(super) fn is_finished(&self) -> bool {
        self.0.is_closed() && self.0.is_empty()
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.1.abort();
    }
}
