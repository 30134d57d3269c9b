//! The Raft thread's input queue.
//!
//! While a commit is delayed, new entries cannot reach the disk yet. They are then queued without waking the thread,
//! which saves a context switch for each.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::mpsc::{self, Receiver, SendError, Sender, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Instant;

use crate::member::Input;

#[derive(Debug, Default)]
struct Waiter {
    thread: OnceLock<Thread>,
    /// Whether the thread will read the queue soon without being woken.
    is_delaying: AtomicBool,
}

#[derive(Clone)]
pub(crate) struct InputSender(Sender<Input>, Arc<Waiter>);

/// The receiving end. It must stay on one thread once that has waited.
pub(crate) struct InputReceiver(Receiver<Input>, Arc<Waiter>);

pub(crate) fn channel() -> (InputSender, InputReceiver) {
    let ((sender, receiver), waiter) = (mpsc::channel(), Arc::<Waiter>::default());
    (
        InputSender(sender, Arc::clone(&waiter)),
        InputReceiver(receiver, waiter),
    )
}

impl InputSender {
    /// Queues an input. Fails if the Raft thread has stopped.
    pub(crate) fn send(&self, input: Input) -> Result<(), SendError<()>> {
        let can_wait = match &input {
            Input::Write(..) => true,
            Input::Messages(all) => all.iter().all(|message| message.appended_entries().is_some()),
            _ => false,
        };
        self.0.send(input).map_err(|_| SendError(()))?;
        // Pairs with the fence in `wait`: either the receiver finds this input, or its state is visible here.
        fence(Ordering::SeqCst);
        if !(can_wait && self.1.is_delaying.load(Ordering::Relaxed))
            && let Some(thread) = self.1.thread.get()
        {
            thread.unpark();
        }
        Ok(())
    }
}

impl InputReceiver {
    pub(crate) fn try_recv(&self) -> Result<Input, TryRecvError> {
        self.0.try_recv()
    }

    /// Returns the next input, waiting until `deadline` at most. With `is_delaying`, new entries do not end the wait.
    pub(crate) fn wait(&self, deadline: Instant, is_delaying: bool) -> Result<Input, TryRecvError> {
        self.1.thread.get_or_init(std::thread::current);
        self.1.is_delaying.store(is_delaying, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        loop {
            match (self.0.try_recv(), deadline.checked_duration_since(Instant::now())) {
                (Err(TryRecvError::Empty), Some(left)) => std::thread::park_timeout(left),
                (received, _) => return received,
            }
        }
    }
}
