//! Crash loops: the same command failing again and again under a supervisor.

mod units;
mod verdict;

use std::{collections::VecDeque, sync::Arc};

use qd_core::{HumanDuration, Severity};
use qd_diagnosis::{Entity, EntityKind, text};
use qd_host_model::{Culprit, Process, ProcessExit, Sample};

use self::{units::UnitFailures, verdict::Verdict};
use crate::{
    containers::is_runtime_helper,
    context::Context,
    observation::{Observation, seconds},
    processes::{is_shell, label, signal_name, start_time},
    table::CRASH_LOOP,
};

const MAX_SERIES: usize = 256;
const MAX_FAILURES: usize = 8;
/// The most recent pids that a finding remembers, so that its culprit changes only when its figures do.
const MAX_PIDS: usize = 256;
/// A supervisor that restarts within this many seconds is faster than a user who repeats a command.
const PROMPT_RESTART: f64 = 2.5;
/// Failures that are further apart, in seconds, are unrelated. Kubernetes backs off for up to five minutes.
const MAX_PERIOD: f64 = 330.0;
/// The failures that a loop with slower restarts needs, at regular or growing intervals.
const SLOW_FAILURES: usize = 5;
/// A parent that starts more processes between two failures is a script at work, and not a supervisor.
const MAX_SIBLINGS_BETWEEN: u32 = 6;
/// A subshell that ends sooner, in seconds, evaluated a condition.
const MIN_SUBSHELL_LIFETIME: f64 = 0.2;

/// Programs whose exit status is a result, and compilers, which configure scripts run to see whether they fail.
const PREDICATES: &[&str] = &[
    "[",
    "c++",
    "cc",
    "clang",
    "clang++",
    "cmp",
    "conftest",
    "curl",
    "diff",
    "dig",
    "egrep",
    "expr",
    "fgrep",
    "findmnt",
    "flock",
    "fuser",
    "g++",
    "gcc",
    "getent",
    "git",
    "grep",
    "id",
    "jq",
    "kill",
    "killall",
    "ld",
    "ls",
    "lsof",
    "mariadb",
    "mariadb-admin",
    "mongosh",
    "mountpoint",
    "mysql",
    "mysqladmin",
    "nc",
    "nslookup",
    "pg_isready",
    "pgrep",
    "pidof",
    "ping",
    "pkg-config",
    "pkill",
    "ps",
    "psql",
    "readlink",
    "redis-cli",
    "rg",
    "rustc",
    "stat",
    "systemctl",
    "test",
    "tmux: client",
    "tty",
    "wget",
    "which",
    "zgrep",
];
/// Container runtimes start a new monitor process for each restart.
const CONTAINER_MONITORS: &[&str] = &["containerd-shim", "conmon"];

/// The failures of one command under one parent.
#[derive(Debug)]
struct FailureSeries {
    id: u64,
    /// `None` under a container's monitor.
    parent: Option<u32>,
    /// The container of the most recent monitor that named one.
    container: Option<String>,
    /// Whether its runtime restarts that container under the same ID. The series then has no other's failures.
    is_restarted: bool,
    /// The most recent failure whose program is known, or else the most recent one.
    example: ProcessExit,
    /// The failed child whose status the example passed on, if it is a wrapper.
    inner: Option<ProcessExit>,
    /// Newest first.
    failures: VecDeque<Failure>,
    pids: VecDeque<u32>,
    count: u32,
    named_count: u32,
    first_time: f64,
    is_loop: bool,
}

#[derive(Debug, Clone, Copy)]
struct Failure {
    time: f64,
    /// The seconds between the previous failure and this process's start.
    restart_delay: f64,
    sibling_index: Option<u32>,
    code: Option<i32>,
}

/// The recent failures.
#[derive(Debug, Default)]
pub(crate) struct CrashLoops {
    series: Vec<FailureSeries>,
    next_id: u64,
    units: UnitFailures,
}

fn command(exit: &ProcessExit) -> Option<&[String]> {
    let command = exit.process.as_ref()?.info.command.as_deref();
    command.filter(|command| !command.is_empty())
}

/// Returns the service that systemd started a process for.
fn service(exit: &ProcessExit) -> Option<&str> {
    let unit = exit.process.as_ref()?.info.unit.as_deref();
    unit.filter(|unit| exit.ppid == Some(1) && unit.ends_with(".service"))
}

/// Returns whether systemd failed to start a command. The process is then a copy of systemd, and the state of its unit
/// has the name and the reason.
fn is_setup_failure(sample: &Sample, exit: &ProcessExit) -> bool {
    exit.ppid == Some(1)
        && matches!(exit.code, Some(200..=245))
        && sample.units.iter().any(|unit| unit.active_state.is_some())
}

/// Returns whether the signal is one of a fault in the program: ILL, TRAP, ABRT, BUS, FPE, SEGV or SYS.
fn is_crash(exit: &ProcessExit) -> bool {
    matches!(exit.signal, Some(4..=8 | 11 | 31))
}

fn is_predicate(exit: &ProcessExit) -> bool {
    let is_probe = command(exit).is_some_and(|words| words.iter().any(|word| word.contains("conftest")));
    is_probe || !is_crash(exit) && exit.name.as_deref().is_some_and(|name| PREDICATES.contains(&name))
}

/// Returns whether an exit can be part of a crash loop. `inner` is a child of it that failed just before.
fn is_failure(exit: &ProcessExit, inner: Option<&ProcessExit>) -> bool {
    // HUP, INT, PIPE and TERM are requests to stop; a shell reports them as 128 plus the number, and `timeout` as 124.
    let was_stopped =
        matches!(exit.signal, Some(1 | 2 | 13 | 15)) || matches!(exit.code, Some(124 | 129 | 130 | 141 | 143));
    let is_subshell = exit.is_fork && exit.code.is_some() && exit.name.as_deref().is_some_and(is_shell);
    let is_condition = match inner {
        Some(inner) => inner.name.is_none() && !is_crash(inner),
        None => exit.lifetime.is_some_and(|it| it.as_secs_f64() < MIN_SUBSHELL_LIFETIME),
    };
    // conmon passes on its container's status, and a fork of a Go program ends with 253 if it cannot run a program.
    let is_helper = exit.name.as_deref() == Some("conmon") || exit.is_fork && exit.code == Some(253);
    !(was_stopped || is_helper || is_predicate(exit) || inner.is_some_and(is_predicate) || is_subshell && is_condition)
}

/// Returns whether a process entered a container from outside. Its parent is a monitor, or a runtime that has exited.
fn is_started_by_runtime(exit: &ProcessExit, parent: Option<&Arc<Process>>) -> bool {
    let container = exit.process.as_ref().and_then(|process| process.info.container_id());
    parent.is_some_and(|parent| CONTAINER_MONITORS.contains(&parent.info.name.as_str()))
        || container.is_some() && container != parent.and_then(|parent| parent.info.container_id())
}

/// Returns whether a process was started in a container that is still running, as a health check is.
fn is_container_exec(sample: &Sample, exit: &ProcessExit) -> bool {
    let failed = exit.process.as_ref().filter(|failed| failed.info.cgroup.is_some());
    failed.is_some_and(|failed| {
        let mut running = sample.processes.iter().filter(|process| process.state != 'Z');
        running.any(|other| other.id.start_ticks < failed.id.start_ticks && other.info.cgroup == failed.info.cgroup)
    })
}

impl FailureSeries {
    fn matches(&self, parent: Option<u32>, exit: &ProcessExit) -> bool {
        let known = &self.example;
        // A socket unit starts another instance of its service for each connection.
        self.parent == parent
            && service(known).zip(service(exit)).is_none_or(|(a, b)| a == b)
            && match (&known.name, &exit.name) {
                (Some(a), Some(b)) => a == b && command(known).zip(command(exit)).is_none_or(|(a, b)| a == b),
                _ => (known.code, known.signal) == (exit.code, exit.signal),
            }
    }

    fn push(&mut self, exit: &ProcessExit, inner: Option<ProcessExit>, time: f64) {
        let last = self.failures.front().copied();
        let between = last.and_then(|last| exit.sibling_index?.checked_sub(last.sibling_index?));
        let is_init = self.parent.is_none_or(|parent| parent == 1);
        if !self.is_loop && !is_init && between.is_some_and(|between| between > MAX_SIBLINGS_BETWEEN + 1) {
            self.failures.clear();
            (self.count, self.named_count, self.first_time) = (0, 0, time);
        }
        let started = time - exit.lifetime.unwrap_or_default().as_secs_f64();
        self.failures.push_front(Failure {
            time,
            restart_delay: last.map_or(0.0, |last| started - last.time),
            sibling_index: exit.sibling_index,
            code: exit.code,
        });
        self.failures.truncate(MAX_FAILURES);
        self.pids
            .extend([exit.pid].into_iter().chain(inner.as_ref().map(|inner| inner.pid)));
        self.pids.drain(..self.pids.len().saturating_sub(MAX_PIDS));
        self.count = self.count.saturating_add(1);
        self.named_count = self.named_count.saturating_add(u32::from(exit.name.is_some()));
        let detail = |exit: &ProcessExit| (exit.name.is_some(), command(exit).is_some());
        if (detail(exit), inner.is_some()) >= (detail(&self.example), self.inner.is_some()) {
            self.example = exit.clone();
            self.inner = inner;
        }
    }

    /// Returns whether the failures are a loop. One that `is_older` than the first sample has had failures before.
    fn has_loop_pattern(&self, is_older: bool) -> bool {
        let is_crash = is_crash(&self.example);
        let has_status = self.example.code.or(self.example.signal).is_some();
        let needed = CRASH_LOOP.threshold as usize + usize::from(!has_status) - usize::from(is_crash || is_older);
        // Failures of unknown programs could each be of a different one.
        if self.failures.len() < needed || self.named_count < 2 && !is_crash {
            return false;
        }
        let delays = |failures: usize| self.failures.iter().take(failures - 1).map(|it| it.restart_delay);
        // Processes that overlap by more than the error of their times are parallel jobs.
        if delays(needed).all(|delay| (-0.15..=PROMPT_RESTART).contains(&delay)) {
            return true;
        }
        let is_regular = |(later, earlier): (f64, f64)| earlier > 0.0 && (0.9..2.2).contains(&(later / earlier));
        // Without a status or a known supervisor, a slow loop could be a periodic job or a health check.
        let max_delay = if self.parent.is_none() { MAX_PERIOD } else { 15.0 };
        has_status
            && self.failures.len() >= SLOW_FAILURES
            && delays(SLOW_FAILURES).all(|delay| delay <= max_delay)
            && delays(SLOW_FAILURES).zip(delays(SLOW_FAILURES).skip(1)).all(is_regular)
    }

    /// Returns whether the first failure came within one period of the first sample, under a parent that was there before.
    fn is_older(&self, context: &Context<'_>) -> bool {
        let period = self.period();
        let parent = self.parent.and_then(|pid| context.sample.process_by_pid(pid));
        self.first_time - context.first_time <= 1.2 * period.max(0.2)
            && parent.is_none_or(|parent| start_time(parent) <= context.first_time.min(self.first_time - period))
    }

    fn last_time(&self) -> f64 {
        self.failures.front().map_or(self.first_time, |failure| failure.time)
    }

    /// Returns the seconds between the last two failures.
    fn period(&self) -> f64 {
        self.failures
            .get(1)
            .map_or(0.0, |failure| self.last_time() - failure.time)
    }

    /// Returns whether its container was listed and is gone, as it is after Compose has recreated it.
    fn is_removed(&self, context: &Context<'_>) -> bool {
        let is_listed = || {
            context
                .containers()
                .any(|container| self.container.as_ref() == Some(&container.id))
        };
        self.is_restarted && !context.evidence.is_loading_containers && !is_listed()
    }

    fn is_expired(&self, now: f64) -> bool {
        let limit = if self.is_loop {
            (2.5 * self.period()).max(5.0)
        } else {
            MAX_PERIOD
        };
        now - self.last_time() > limit
    }
}

impl CrashLoops {
    pub(crate) fn observe(&mut self, context: &Context<'_>, found: &mut Vec<Observation>) {
        let sample = context.sample;
        for (index, exit) in sample.exits.iter().enumerate() {
            let Some(ppid) = exit.ppid.filter(|ppid| *ppid != sample.machine.sampler_pid) else {
                continue;
            };
            let inner = innermost_failure(&sample.exits[..index], exit);
            let outer = sample.exits[index..].iter().find(|outer| outer.pid == ppid);
            let parent = sample.process_by_pid(ppid);
            let parent = parent.or_else(|| context.interval.previous?.process_by_pid(ppid));
            let is_container = is_started_by_runtime(exit, parent.or_else(|| outer?.process.as_ref()));
            if outer.is_some() && !is_container || !is_failure(exit, inner) {
                continue;
            }
            if is_container && is_container_exec(sample, exit) || is_setup_failure(sample, exit) {
                continue;
            }
            let time = context.now - sample.time.since(exit.time).as_secs_f64();
            if let Some(unit) = service(exit) {
                self.units.add_exit(unit, exit, time);
            }
            let inner = inner.filter(|inner| inner.name.is_some());
            let container = (parent.and_then(|parent| parent.info.monitored_container_id()))
                .or_else(|| exit.process.as_ref().filter(|_| is_container)?.info.container_id());
            let restarted = container.filter(|id| context.containers().any(|it| it.id == *id && it.has_restart_policy));
            let series = self.series_for((!is_container).then_some(ppid), restarted, exit, time);
            series.push(exit, inner.cloned(), time);
            if let Some(id) = container {
                series.container = Some(id.to_owned());
            }
            series.is_loop |= series.has_loop_pattern(series.is_older(context));
        }
        self.series
            .retain(|series| !series.is_expired(context.now) && !series.is_removed(context));
        // A loop whose parent has ended is over.
        let is_supervised =
            |series: &&FailureSeries| series.parent.is_none_or(|pid| sample.process_by_pid(pid).is_some());
        let loops = self.series.iter().filter(|series| series.is_loop).filter(is_supervised);
        found.extend(loops.filter_map(|series| describe(context, series)));
        self.units.observe(context, found);
    }

    fn series_for(
        &mut self,
        parent: Option<u32>,
        restarted: Option<&str>,
        exit: &ProcessExit,
        time: f64,
    ) -> &mut FailureSeries {
        let index = self.series.iter().rposition(|series| {
            series.container.as_deref().filter(|_| series.is_restarted) == restarted && series.matches(parent, exit)
        });
        let index = index.unwrap_or_else(|| {
            if self.series.len() >= MAX_SERIES {
                let rank = |index: &usize| (self.series[*index].is_loop, self.series[*index].last_time() as u64);
                let stalest = (0..self.series.len()).min_by_key(rank).unwrap_or_default();
                self.series.remove(stalest);
            }
            self.next_id += 1;
            self.series.push(FailureSeries {
                id: self.next_id,
                parent,
                container: None,
                is_restarted: restarted.is_some(),
                example: exit.clone(),
                inner: None,
                failures: VecDeque::new(),
                pids: VecDeque::new(),
                count: 0,
                named_count: 0,
                first_time: time,
                is_loop: false,
            });
            self.series.len() - 1
        });
        &mut self.series[index]
    }
}

/// Follows a wrapper such as `sh -c` or `sudo` down to the failed descendant whose status it passed on.
fn innermost_failure<'a>(earlier: &'a [ProcessExit], exit: &ProcessExit) -> Option<&'a ProcessExit> {
    let status = |exit: &ProcessExit| exit.code.or(exit.signal.map(|signal| signal.saturating_add(128)));
    let index = earlier.iter().rposition(|child| child.ppid == Some(exit.pid))?;
    let child = &earlier[index];
    (status(child) == status(exit)).then(|| innermost_failure(&earlier[..index], child).unwrap_or(child))
}

fn outcome(exit: &ProcessExit) -> String {
    match (exit.signal, exit.code) {
        (Some(signal), _) => format!("was killed by {}", signal_name(signal)),
        (None, Some(code)) => format!("exited with status {code}"),
        (None, None) => "ended with an unknown status".to_owned(),
    }
}

fn describe(context: &Context<'_>, series: &FailureSeries) -> Option<Observation> {
    let exit = series.inner.as_ref().unwrap_or(&series.example);
    let (count, outcome) = (series.count, outcome(exit));
    let (summary, severity) = match verdict::judge(context.sample, series) {
        Verdict::PerConnection => return None,
        Verdict::Doubtful => (text!("{subject} exits repeatedly"), Severity::Info),
        Verdict::CrashLoop if exit.signal.or(exit.code).is_none() => {
            (text!("{subject} may be in a crash loop"), Severity::Warn)
        }
        Verdict::CrashLoop => (text!("{subject} is in a crash loop"), CRASH_LOOP.severity),
    };
    let reason = match (exit.signal, exit.code) {
        (Some(signal), _) => text!("{} exits by {}", count, signal_name(signal)),
        (None, Some(code)) => text!("{} exits with status {}", count, code.to_string()),
        (None, None) => text!("restarted {} times", count),
    };
    // A brief process may have been sampled before the runtime replaced itself with the container's program.
    let name = exit
        .name
        .as_deref()
        .filter(|name| !is_runtime_helper(name))
        .unwrap_or("A process");
    let container = context
        .containers()
        .find(|it| series.parent.is_none() && series.container.as_ref() == Some(&it.id));
    // The runtime's own account covers a container whose processes could not be identified.
    let is_anonymous = series.container.is_none() && exit.name.as_deref().is_some_and(is_runtime_helper);
    if is_anonymous && !context.evidence.containers.is_empty() {
        return None;
    }
    let parent = series.parent.and_then(|pid| context.sample.process_by_pid(pid));
    let subject = parent.map_or(name.to_owned(), |parent| format!("{name} under {}", label(parent)));
    let mut observation = Observation::new(&CRASH_LOOP, &subject, summary);
    observation.condition.key = format!("{}@{}", series.id, context.first_time);
    if let Some(container) = container.filter(|it| it.has_restart_policy) {
        observation.condition.key.clone_from(&container.id);
    }
    observation.container.clone_from(&series.container);
    observation.involved = series.pids.iter().copied().chain(series.parent).collect();
    (observation.condition.severity, observation.condition.reason) = (severity, Some(reason));
    observation.started = Some(if series.is_older(context) {
        series.first_time.min(context.first_time)
    } else {
        series.first_time
    });
    let lifetime = exit.lifetime.map(|time| format!(" after {}", HumanDuration(time)));
    observation.note(format!(
        "{name}[{}] {outcome}{}.",
        exit.pid,
        lifetime.unwrap_or_default()
    ));
    observation.note(format!(
        "{} started it at least {count} times in {}.",
        parent.map_or("A container runtime".to_owned(), |parent| label(parent)),
        seconds(series.last_time() - series.first_time),
    ));
    if let Some(name) = &exit.name {
        observation.culprit = Some(Culprit {
            pid: Some(exit.pid),
            name: name.clone(),
            process: exit.process.clone(),
        });
    }
    if let Some(info) = exit.process.as_ref().map(|process| &process.info) {
        observation.cgroup.clone_from(&info.cgroup);
        observation.unit.clone_from(&info.unit);
    }
    if let Some(unit) = service(&series.example) {
        // The finding continues the one that systemd's count of restarts began.
        observation.condition.key = unit.into();
        observation.unit = Some(unit.to_owned());
        observation.entity = Some(Entity::new(EntityKind::Unit, unit));
    } else if let Some(unit) = observation.unit.as_ref().filter(|unit| unit.ends_with(".service")) {
        observation.note(format!("It belongs to {unit}."));
    }
    Some(observation)
}
