//! Repeated file access from an engine's loop. A blocked thread of the shared runtime would stall every engine.

use std::time::Duration;

use tokio::{task::JoinHandle, time::Instant};

/// The longest that a loop waits for a call that it has just started.
const WAIT: Duration = Duration::from_millis(100);
/// After this long, a call is taken to be blocked by its file system.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A periodic call on the runtime's blocking threads. At most one is unfinished, so a hung mount holds one thread.
#[derive(Debug)]
pub struct BlockingPoll<T> {
    running: Option<(JoinHandle<T>, Instant)>,
}

impl<T> Default for BlockingPoll<T> {
    fn default() -> Self {
        Self { running: None }
    }
}

impl<T: Send + 'static> BlockingPoll<T> {
    /// Starts `call` and waits briefly for its result. If an earlier call was unfinished then, this returns that one's
    /// result instead, or `None` at once while it still runs. A panic of the call continues here.
    pub async fn poll(&mut self, call: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        if self.running.as_ref().is_some_and(|(task, _)| !task.is_finished()) {
            return None;
        }
        let start = || (tokio::task::spawn_blocking(call), Instant::now());
        let (task, _) = self.running.get_or_insert_with(start);
        let result = tokio::time::timeout(WAIT, task).await.ok()?;
        self.running = None;
        match result {
            Ok(value) => Some(value),
            Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
        }
    }

    /// Returns whether a call has been running for so long that its file system does not respond.
    #[must_use]
    pub fn is_hung(&self) -> bool {
        let is_overdue =
            |(task, started): &(JoinHandle<T>, Instant)| !task.is_finished() && started.elapsed() >= TIMEOUT;
        self.running.as_ref().is_some_and(is_overdue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_blocked_call_is_not_repeated_and_its_result_arrives_later() {
        let (release, released) = std::sync::mpsc::channel();
        let mut calls = BlockingPoll::default();
        assert_eq!(calls.poll(move || released.recv().unwrap()).await, None);
        assert_eq!(calls.poll(|| 2).await, None);
        calls.running.as_mut().unwrap().1 -= TIMEOUT;
        assert!(calls.is_hung());

        release.send(1).unwrap();
        let late = async {
            loop {
                match calls.poll(|| 2).await {
                    Some(value) => break value,
                    None => tokio::time::sleep(Duration::from_millis(1)).await,
                }
            }
        };
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), late).await.unwrap(), 1);
        assert!(!calls.is_hung());
    }
}
