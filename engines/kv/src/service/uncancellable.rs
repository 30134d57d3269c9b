//! A future that completes even if its caller is cancelled.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A future that runs in its caller's task, and moves to a task of its own if it is dropped before completion.
pub(super) struct Uncancellable<T: Send + 'static>(Option<Pin<Box<dyn Future<Output = T> + Send>>>);

impl<T: Send + 'static> Uncancellable<T> {
    pub(super) fn new(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Some(Box::pin(work)))
    }
}

impl<T: Send + 'static> Future for Uncancellable<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Some(work) = &mut self.0 else { return Poll::Pending };
        let output = ready!(work.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(output)
    }
}

impl<T: Send + 'static> Drop for Uncancellable<T> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take()
            && !std::thread::panicking()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(work);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn work_completes_after_its_caller_is_cancelled() {
        let ((start, started), (finish, finished)) = (oneshot::channel(), oneshot::channel());
        let work = Uncancellable::new(async move { finish.send(started.await.unwrap()).unwrap() });
        assert!(work.now_or_never().is_none());
        start.send(7).unwrap();
        assert_eq!(finished.await, Ok(7));
    }
}
