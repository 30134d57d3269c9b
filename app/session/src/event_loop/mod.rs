//! The sources of the loop's events: descriptors, signals, HTTP requests and finished background work.

mod reactor;
mod signals;

use std::{
    io,
    path::PathBuf,
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use qd_core::Wake;
use qd_pane::{Console, Page};
use tokio::sync::oneshot;

use crate::{
    error::Result,
    process::heap::{self, STARTUP_TIME},
};
pub(crate) use reactor::{Interest, Reactor, Ready, Registration, Token};
pub(crate) use signals::Signal;
use signals::Signals;

/// The part of an action that runs in the background. Returns its output.
pub(crate) type BackgroundTask = Box<dyn FnOnce() -> Result<String> + Send>;
type Completion<S> = Box<dyn FnOnce(&mut S) + Send>;
type PageRequest = (Page, oneshot::Sender<String>);
type Channel<T> = (mpsc::Sender<T>, mpsc::Receiver<T>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RunState {
    Running,
    /// The session ends, for this reason.
    Ending(String),
    /// Another build takes over.
    Upgrading {
        exe: PathBuf,
        /// The checkpoint format that it reads, if known.
        form: Option<u8>,
    },
}

/// How long the loop may sleep: the least of the limits so far.
#[derive(Default)]
pub(crate) struct Timeout(pub(crate) Option<Duration>);

impl Timeout {
    pub(crate) fn limit(&mut self, limit: impl Into<Option<Duration>>) {
        self.0 = self.0.into_iter().chain(limit.into()).min();
    }

    pub(crate) fn limit_to(&mut self, deadline: Option<Instant>) {
        self.limit(deadline.map(|at| at.saturating_duration_since(Instant::now())));
    }
}

/// The state of the loop. Other threads can post calls that run on its thread with an `S`.
pub(crate) struct EventLoop<S> {
    reactor: Reactor,
    signals: Signals,
    state: RunState,
    completions: Channel<Completion<S>>,
    pages: Channel<PageRequest>,
    /// The background part of the last action, until it is started.
    task: Option<BackgroundTask>,
    /// When to release the memory that start-up used.
    release_due: Option<Instant>,
}

impl<S: 'static> EventLoop<S> {
    pub(crate) fn new() -> io::Result<Self> {
        let (reactor, signals) = (Reactor::new()?, Signals::new()?);
        reactor.add(&signals.read, Token::Signal, Interest::Read)?;
        Ok(Self {
            reactor,
            signals,
            state: RunState::Running,
            completions: mpsc::channel(),
            pages: mpsc::channel(),
            task: None,
            release_due: Some(Instant::now() + STARTUP_TIME),
        })
    }

    pub(crate) fn reactor(&self) -> &Reactor {
        &self.reactor
    }

    pub(crate) fn waker(&self) -> Wake {
        self.reactor.waker()
    }

    pub(crate) fn wait(&mut self, timeout: &Timeout, ready: &mut Vec<Ready>) -> io::Result<()> {
        self.reactor.wait(timeout.0, ready)
    }

    pub(crate) fn take_signals(&self) -> Vec<Signal> {
        self.signals.take()
    }

    pub(crate) fn state(&self) -> &RunState {
        &self.state
    }

    pub(crate) fn is_running(&self) -> bool {
        self.state == RunState::Running
    }

    /// Stops the loop after this round.
    pub(crate) fn stop(&mut self, state: RunState) {
        self.state = state;
    }

    /// Ends the session after this round.
    pub(crate) fn end(&mut self, reason: &str) {
        self.stop(RunState::Ending(reason.to_owned()));
    }

    /// Returns the function with which the HTTP service requests a page.
    pub(crate) fn console(&self) -> Console {
        let (requests, wake) = (self.pages.0.clone(), self.waker());
        Arc::new(move |page, reply| {
            // Sending fails once the session has ended.
            if requests.send((page, reply)).is_ok() {
                wake();
            }
        })
    }

    pub(crate) fn next_page_request(&self) -> Option<PageRequest> {
        self.pages.1.try_recv().ok()
    }

    /// Returns a function that posts a call from any thread. The call is dropped if the session has ended.
    pub(crate) fn poster(&self) -> impl Fn(Completion<S>) + Send + Sync + use<S> {
        let (completions, wake) = (self.completions.0.clone(), self.waker());
        move |call| {
            let _ = completions.send(call);
            wake();
        }
    }

    pub(crate) fn next_completion(&self) -> Option<Completion<S>> {
        self.completions.1.try_recv().ok()
    }

    /// Runs `work` on a new thread, and posts `then` with its result.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
        then: impl FnOnce(&mut S, Result<T>) + Send + 'static,
    ) -> Result<()> {
        let post = self.poster();
        let spawned = std::thread::Builder::new().name("qd-background".into()).spawn(move || {
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work))
                .unwrap_or_else(|panic| Err(qd_pane::panic_message(&*panic).into()));
            post(Box::new(move |state| then(state, result)));
        });
        spawned.map_err(|e| format!("cannot start a background thread: {e}"))?;
        Ok(())
    }

    /// Leaves the rest of the current action to a background thread.
    pub(crate) fn set_task(&mut self, task: BackgroundTask) {
        self.task = Some(task);
    }

    pub(crate) fn take_task(&mut self) -> Option<BackgroundTask> {
        self.task.take()
    }

    /// Releases the memory that start-up used, or returns when that is due.
    pub(crate) fn release_memory(&mut self, now: Instant) -> Option<Instant> {
        if self.release_due.take_if(|at| now >= *at).is_some() {
            heap::trim();
        }
        self.release_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_limit_is_the_timeout() {
        let mut timeout = Timeout::default();
        timeout.limit(None);
        assert_eq!(timeout.0, None);
        [5, 2, 9]
            .into_iter()
            .for_each(|secs| timeout.limit(Duration::from_secs(secs)));
        timeout.limit_to(None);
        assert_eq!(timeout.0, Some(Duration::from_secs(2)));
        timeout.limit_to(Some(Instant::now()));
        assert_eq!(timeout.0, Some(Duration::ZERO));
    }

    #[test]
    fn a_background_panic_wakes_the_loop_as_an_error() {
        let mut event_loop = EventLoop::<String>::new().unwrap();
        let work = || -> Result<()> { panic!("out of luck") };
        event_loop
            .spawn(work, |text, result| *text = result.unwrap_err().to_string())
            .unwrap();
        let (mut ready, mut text) = (Vec::<Ready>::new(), String::new());
        while !ready.iter().any(|ready| ready.token == Token::Wake) {
            event_loop.take_signals();
            event_loop.wait(&Timeout(None), &mut ready).unwrap();
        }
        event_loop.next_completion().unwrap()(&mut text);
        assert_eq!(text, "out of luck");
    }
}
