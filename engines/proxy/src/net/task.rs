//! Helpers that keep the request path's futures small and its system calls together.

use std::{future::poll_fn, task::Poll};

use futures::future::BoxFuture;

/// Creates a future on the heap, in a stack frame of its own.
///
/// With `Box::pin`, the future's size is added to the caller's stack frame, whose pages are probed on every poll.
#[inline(never)]
pub(crate) fn boxed<'a, F: Future + Send + 'a>(create: impl FnOnce() -> F) -> BoxFuture<'a, F::Output> {
    Box::pin(create())
}

/// Lets the tasks that are already runnable go first. Unlike `yield_now`, this does not poll the reactor.
///
/// Called before a write, it makes a busy worker parse a batch of messages and then send them in a row. The parser
/// stays in the CPU's caches, and the receiving process is woken once per batch instead of once per message.
pub(crate) async fn yield_to_batch() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
