//! Requests that a pane runs off the session's thread.

use qd_core::Wake;
use qd_kube::Error;
use qd_pane::OpenContext;
use tokio::{runtime::Handle, sync::oneshot, task::JoinHandle};

/// The runtime of a pane's tasks, and the call that makes the session collect their results.
#[derive(Clone)]
pub(crate) struct Spawner {
    pub(crate) runtime: Handle,
    pub(crate) wake: Wake,
}

impl Spawner {
    pub(crate) fn new(context: &OpenContext<'_>) -> Self {
        Self {
            runtime: context.runtime.clone(),
            wake: context.wake.clone(),
        }
    }

    pub(crate) fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Task<T> {
        let (sender, result) = oneshot::channel();
        let wake = self.wake.clone();
        let handle = self.runtime.spawn(async move {
            let _closed = sender.send(work.await);
            wake();
        });
        Task { handle, result }
    }
}

/// A task that stops when this is dropped.
pub(crate) struct Task<T> {
    handle: JoinHandle<()>,
    result: oneshot::Receiver<T>,
}

impl<T> Task<T> {
    /// Takes the result of the task in `slot`, and empties the slot, once the task has ended.
    pub(crate) fn take_result(slot: &mut Option<Self>) -> Option<Result<T, Error>> {
        let result = match slot.as_mut()?.result.try_recv() {
            Ok(value) => Ok(value),
            Err(oneshot::error::TryRecvError::Empty) => return None,
            Err(_) => Err(Error::Unavailable("the request stopped unexpectedly".to_owned())),
        };
        *slot = None;
        Some(result)
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.handle.abort();
    }
}
