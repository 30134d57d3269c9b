//! The thread of a monitor. It reads the server itself, or through the root helper's worker while that can see more.

use std::{
    ops::ControlFlow,
    sync::{
        Arc, Weak,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use qd_core::{
    Clock,
    retry::{Backoff, RetryPolicy},
    supervise::Request,
};
use qd_root::Connection;
use tokio::sync::mpsc::Sender;

use super::{
    Command, MonitorConfig, Observer, Reply, View,
    publisher::failed_snapshot,
    sampler::{Sampler, is_login_error},
    worker::RootWorker,
};
use crate::{
    connection::Target,
    control,
    error::Reading,
    model::Snapshot,
    verdict::{Health, Verdict},
    views,
};

/// The longest time until a change of the root view or the exit of its worker is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) enum Input {
    Show(Vec<View>),
    LogIn(Arc<Target>),
    Request(Request<Command, Reply>),
}

/// The engine's run has ended.
struct Stopped;

/// Returns whether a server belongs to another user of this machine, so that the root view shows more of it.
pub fn needs_root(target: &Target) -> bool {
    let own_uid = rustix::process::geteuid().as_raw();
    matches!(target, Target::Local(server) if server.uid != Some(own_uid)) && !qd_root::is_root()
}

pub(super) struct Backend {
    target: Target,
    shown: Vec<View>,
    observer: Arc<dyn Observer>,
    inbox: Receiver<Input>,
    output: Sender<Snapshot>,
    clock: Arc<dyn Clock>,
    worker_restarts: Backoff,
    /// A helper whose worker could not log in. The user may have a password, which root has not.
    refused_helper: Weak<Connection>,
}

impl Backend {
    pub(super) fn new(
        config: &MonitorConfig,
        inbox: Receiver<Input>,
        output: Sender<Snapshot>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            target: Target::clone(&config.target.load()),
            shown: config.views.load().to_vec(),
            observer: Arc::clone(&config.observer),
            inbox,
            output,
            clock,
            worker_restarts: RetryPolicy::RECONNECT.backoff(),
            refused_helper: Weak::new(),
        }
    }

    pub(super) fn run(mut self) {
        loop {
            let flow = match self.helper() {
                Some((helper, service)) => self.read_as_root(helper, &service),
                None => self.read_directly(),
            };
            if flow.is_break() {
                return;
            }
        }
    }

    /// Returns the root helper and the server's service, if that is to read it.
    fn helper(&self) -> Option<(Arc<Connection>, String)> {
        let Target::Local(server) = &self.target else {
            return None;
        };
        let helper = qd_root::current().filter(|_| needs_root(&self.target))?;
        let is_refused = Arc::as_ptr(&helper) == self.refused_helper.as_ptr();
        (!is_refused).then(|| (helper, server.service.clone()))
    }

    /// Waits for the next input. A change of the views or the login is also stored.
    fn receive(&mut self, timeout: Duration) -> ControlFlow<Stopped, Option<Input>> {
        match self.inbox.recv_timeout(timeout.min(CHECK_INTERVAL)) {
            Ok(input) => {
                match &input {
                    Input::Show(shown) => self.shown.clone_from(shown),
                    Input::LogIn(target) => self.target.clone_from(target),
                    Input::Request(_) => {}
                }
                ControlFlow::Continue(Some(input))
            }
            Err(RecvTimeoutError::Timeout) => ControlFlow::Continue(None),
            Err(RecvTimeoutError::Disconnected) => ControlFlow::Break(Stopped),
        }
    }

    fn send(&self, snapshot: Snapshot) -> ControlFlow<Stopped> {
        match self.output.blocking_send(snapshot) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(Stopped),
        }
    }

    /// Samples in this process until the root view starts.
    fn read_directly(&mut self) -> ControlFlow<Stopped> {
        let mut sampler = Sampler::new(self.target.clone(), self.shown.clone(), Arc::clone(&self.clock));
        while self.helper().is_none() {
            let has_worked = sampler.step();
            if has_worked {
                self.send(sampler.snapshot().clone())?;
            }
            // A further view may be due.
            let timeout = if has_worked {
                Duration::ZERO
            } else {
                sampler.idle_time()
            };
            match self.receive(timeout)? {
                Some(Input::Show(shown)) => sampler.show(shown),
                Some(Input::LogIn(_)) => sampler.log_in(self.target.clone()),
                Some(Input::Request(request)) => {
                    // The command's own duration then fits into the time before the sample counts as stale.
                    sampler.refresh();
                    self.send(sampler.snapshot().clone())?;
                    request.reply.send(self.execute(&request.command, &mut sampler));
                }
                None => {}
            }
        }
        ControlFlow::Continue(())
    }

    fn execute(&self, command: &Command, sampler: &mut Sampler) -> Reply {
        match command {
            Command::End(request) => {
                let result = sampler.reader().and_then(|reader| control::end(reader, request));
                let sessions = match &sampler.snapshot().sessions {
                    Reading::Read(_, sessions) => sessions.as_slice(),
                    Reading::Pending | Reading::Failed(_) => &[],
                };
                let session = sessions.iter().find(|session| request.matches(session));
                self.observer.session_ended(request, session, &result);
                Reply::Ended(result)
            }
            Command::Explain(session) => Reply::Plan(
                sampler
                    .reader()
                    .and_then(|reader| views::explain(reader.client(), session)),
            ),
        }
    }

    /// Passes on the snapshots of one run of the worker. If that fails during the root view, it then waits a while.
    fn read_as_root(&mut self, helper: Arc<Connection>, service: &str) -> ControlFlow<Stopped> {
        let started = RootWorker::start(&helper, service, &self.shown, self.output.clone());
        let used_helper = Arc::downgrade(&helper);
        drop(helper);
        let error = match started {
            Ok(mut worker) => {
                while worker.is_running() {
                    match self.receive(CHECK_INTERVAL)? {
                        Some(Input::Show(shown)) => worker.show(&shown),
                        Some(Input::Request(request)) => request.reply.send(Reply::NeedsSudo),
                        Some(Input::LogIn(_)) | None => {}
                    }
                }
                worker.into_error()
            }
            Err(error) => error.into(),
        };
        if is_login_error(&error) {
            self.refused_helper = used_helper;
        }
        if self.helper().is_none() {
            self.worker_restarts.reset();
            return ControlFlow::Continue(());
        }
        // The failure is qd's own, and says nothing about the server.
        let verdict = Verdict {
            health: Health::Unknown,
            headline: format!("cannot read it as root: {error}"),
            error: Some(error.clone()),
            ..Verdict::default()
        };
        self.send(failed_snapshot(self.clock.now().wall, verdict, &error))?;
        let retry_at = Instant::now() + self.worker_restarts.next_delay();
        while let Some(remaining) = retry_at.checked_duration_since(Instant::now())
            && self.helper().is_some()
        {
            if let Some(Input::Request(request)) = self.receive(remaining)? {
                request.reply.send(Reply::NeedsSudo);
            }
        }
        ControlFlow::Continue(())
    }
}
