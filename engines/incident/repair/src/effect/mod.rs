//! Observes what a restart or reload did to a service.
//!
//! A plan's [`Sign`] states what will show that it worked. An [`Observer`] notes the state before the commands, and then
//! polls the [`processes`] and [`logs`]. [`judge`] decides from these observations alone. [`unapplied`] finds the changes
//! that a reload leaves out without a message. The caller words the [`Outcome`].

mod judge;
mod logs;
mod processes;
mod sign;
mod unapplied;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use qd_core::Timestamp;
use qd_host_model::{ProcessId, Sample};
use qd_os::clock::ClockReading;

use self::{
    judge::{History, Observation, Status, Workers},
    logs::LogReader,
    processes::{ProcessReader, ProcessState},
};
pub use self::{
    sign::{Evidence, ProcessSource, Sign},
    unapplied::UnappliedChange,
};
use crate::config_files::Version;
use crate::{ManagedService, Plan, Verb};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time for which a command that has failed may still end the service, or have its error logged.
const FAILURE_DELAY: Duration = Duration::from_millis(500);

/// The reason why a change is not known to have worked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Doubt {
    /// Nothing is known that would show it.
    NoKnownSign,
    /// The program's line was not found in the logs that this user can read.
    NoLogLine,
    /// The service had no process before the change, and has none now.
    NoProcess,
    /// Its manager has not finished the change, or its processes keep changing.
    Unfinished,
    /// New processes run, but so do old ones.
    OldProcesses,
    /// The new process listens on none of the ports of the old one, nor on another.
    NotListening,
    /// The new process runs, but has logged that it rejects a part of its configuration.
    LoggedRefusal,
    /// The program has reloaded, but a file has changed in a way that may need a restart.
    MayNeedRestart,
    /// The program has reloaded, but this setting makes it keep the application's code.
    Preloaded(String),
}

/// The effect of a restart or reload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The plan's sign was observed, and the service still runs.
    Done,
    /// Nothing shows a failure, and nothing shows success.
    Unconfirmed(Doubt),
    /// The service runs without a change that only a restart applies.
    NotApplied,
    /// The service runs, and has rejected all or part of its configuration.
    Refused,
    /// The processes that had to be replaced still run, and no new one does.
    Unchanged,
    /// The service has exited, and may have been started again.
    Exited,
    /// A command has failed.
    CommandFailed {
        /// Its exit status.
        status: i32,
        /// Whether the service runs now, if that is known.
        is_running: Option<bool>,
    },
}

/// An effect with the facts that explain it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The effect.
    pub effect: Effect,
    /// The lines of the service's log that give the reason, or that report an ignored setting. They are redacted.
    pub quotations: Vec<String>,
    /// The changed files that a reload does not apply, or may not.
    pub unapplied: Vec<UnappliedChange>,
}

/// The state of a service before a plan's commands run.
pub struct Observer<'a> {
    service: &'a ManagedService,
    plan: &'a Plan,
    processes: ProcessReader<'a>,
    logs: LogReader,
    clock: ClockReading,
    before: ProcessState,
    /// The master process, which may be a child of the process that its manager knows.
    server: Option<ProcessId>,
    workers: Vec<ProcessId>,
    /// The TCP ports of all programs in the server's network namespace.
    namespace_ports: BTreeSet<u16>,
}

fn wall_time(clock: &ClockReading) -> Timestamp {
    Timestamp(0).after(clock.wall.duration_since(UNIX_EPOCH).unwrap_or_default())
}

impl<'a> Observer<'a> {
    /// Notes the current state. Call it just before [`Plan::run`]. `sample` returns a new sample of the machine.
    #[must_use]
    pub fn start(service: &'a ManagedService, plan: &'a Plan, sample: fn() -> Arc<Sample>) -> Self {
        let processes = ProcessReader::new(&plan.sign.processes, &service.machine, sample);
        let before = processes.read().unwrap_or_default();
        let master = service.master().map(|master| master.id);
        let server = master
            .filter(|id| processes::is_running(*id))
            .or(before.main_processes.first().copied());
        let workers = server.map(|server| processes::workers(server, plan.sign.retiring_title()));
        let namespace_ports = server.map(processes::namespace_ports);
        let clock = ClockReading::now();
        Self {
            service,
            plan,
            processes,
            logs: LogReader::open(service, &plan.sign, server, wall_time(&clock)),
            clock,
            before,
            server,
            workers: workers.unwrap_or_default(),
            namespace_ports: namespace_ports.unwrap_or_default(),
        }
    }

    /// Waits for the effect of commands that have ended with `status`. `versions` returns a file's, oldest first.
    pub fn finish(mut self, status: i32, versions: &dyn Fn(&str) -> Vec<Version>) -> Outcome {
        let started = Instant::now();
        let mut history = History {
            had_process: self.server.is_some(),
            observations: Vec::new(),
        };
        let effect = loop {
            std::thread::sleep(if status == 0 { POLL_INTERVAL } else { FAILURE_DELAY });
            history.observations.push(self.observe(started));
            if let Some(effect) = history.judge(self.plan.verb, &self.plan.sign, status) {
                break effect;
            }
        };
        let mut outcome = Outcome {
            quotations: history.quotations(&effect),
            effect,
            unapplied: Vec::new(),
        };
        if let Some(server) = self.server.filter(|id| processes::is_running(*id))
            && self.plan.verb == Verb::Reload
            && matches!(
                outcome.effect,
                Effect::Done | Effect::Unconfirmed(_) | Effect::NotApplied
            )
        {
            let started_at = wall_time(&self.clock).before(self.clock.uptime.saturating_sub(server.since_boot()));
            outcome.unapplied = self.service.unapplied_changes(server, started_at, versions);
            let preload_setting = self.service.preload_setting();
            outcome.effect = judge::with_unapplied(outcome.effect, &outcome.unapplied, preload_setting);
        }
        outcome
    }

    fn observe(&mut self, started: Instant) -> Observation {
        let state = self.processes.read();
        let status = self.status(state.as_ref());
        let current = state.map(|state| state.main_processes).unwrap_or_default();
        let new = Vec::from_iter(current.iter().copied().filter(|id| self.is_new(*id)));
        let has_old_process = match self.plan.sign.processes {
            // A name may also select a copy that was started by hand.
            ProcessSource::Named(_) => self.server.is_some_and(processes::is_running),
            _ => current.iter().any(|id| self.before.main_processes.contains(id)),
        };
        let lines = self.logs.read();
        Observation {
            elapsed: started.elapsed(),
            status,
            has_old_process,
            lacks_ports: new.first().is_some_and(|id| self.lacks_ports(*id)),
            new_processes: new.iter().map(|id| id.pid).collect(),
            workers: self.compare_workers(),
            lines,
        }
    }

    fn status(&self, state: Option<&ProcessState>) -> Status {
        match state {
            None => Status::Unknown,
            // systemd can start a unit again faster than it is polled.
            Some(state) if self.plan.verb == Verb::Reload && state.runs != self.before.runs => Status::Failed,
            Some(state) => state.status,
        }
    }

    fn is_new(&self, id: ProcessId) -> bool {
        // A start time is rounded down to a hundredth of a second.
        let is_recent = id.since_boot().saturating_add(Duration::from_millis(10)) >= self.clock.uptime;
        is_recent && !self.before.main_processes.contains(&id)
    }

    /// Returns whether a server has yet to listen. Any new port counts, since the change may have been to the port.
    fn lacks_ports(&self, id: ProcessId) -> bool {
        let own = self.service.service.tcp_addresses();
        let is_own = |port: &u16| own.iter().any(|address| address.port() == *port);
        let listened = self.namespace_ports.iter().any(is_own);
        let listens = || {
            let ports = processes::namespace_ports(id);
            ports
                .iter()
                .any(|port| is_own(port) || !self.namespace_ports.contains(port))
        };
        listened && !listens()
    }

    fn compare_workers(&self) -> Workers {
        let is_watched = matches!(self.plan.sign.evidence, Some(Evidence::NewWorkers { .. }));
        let Some(server) = self.server.filter(|_| is_watched && !self.workers.is_empty()) else {
            return Workers::Unknown;
        };
        let current = processes::workers(server, self.plan.sign.retiring_title());
        let old_count = current.iter().filter(|id| self.workers.contains(id)).count();
        match (old_count, current.len() - old_count) {
            (_, 0) => Workers::NoneNew,
            (0, _) => Workers::Replaced,
            _ => Workers::Mixed,
        }
    }
}
