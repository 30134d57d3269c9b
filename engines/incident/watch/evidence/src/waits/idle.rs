//! Examines processes that have stopped running: database sessions by their titles, and writers to a full pipe.

use std::{collections::HashMap, time::Duration};

use qd_host_model::{Process, ProcessId, evidence::SessionState};
use qd_inspect::ProcessDir;

use crate::{files::descriptors, worker::Input};

/// A process is examined once, when it has not run for this long.
const MIN_IDLE: Duration = Duration::from_millis(1900);
/// The same for one that has been examined before and has no title, since many wake every few seconds.
const REPEAT_IDLE: Duration = Duration::from_secs(6);
const TICK_BUDGET: usize = 500;
/// PostgreSQL's sessions show their state in their titles, and keep it while a timer wakes them.
const SESSION_TITLE: &str = "postgres: ";
/// The CPU time of such a timer.
const TIMER_TIME: Duration = Duration::from_micros(500);

#[derive(Default)]
struct Idle {
    cpu_time: Duration,
    since: Duration,
    was_examined: bool,
    wait: Option<Wait>,
    /// The activity in the title that the last sample had.
    sampled_activity: Option<String>,
}

impl Idle {
    /// Takes the activity in a sample's title. Returns whether it is new, and differs from what was examined.
    ///
    /// A sample counts whole milliseconds of CPU time, so it may not show that a session has sent one brief statement.
    fn has_moved_on(&mut self, sampled: Option<&str>) -> bool {
        if self.sampled_activity.as_deref() == sampled {
            return false;
        }
        self.sampled_activity = sampled.map(str::to_owned);
        match &self.wait {
            Some(Wait::Session(examined)) => sampled != Some(examined),
            Some(_) => sampled.is_some(),
            None => false,
        }
    }
}

enum Wait {
    Session(String),
    /// With the pipe's reader.
    Pipe(Option<u32>),
    Other,
}

#[derive(Default)]
pub(super) struct IdleProcesses(HashMap<ProcessId, Idle>);

impl IdleProcesses {
    pub(super) fn collect(&mut self, input: &Input) -> (Vec<SessionState>, Vec<(u32, Option<u32>)>) {
        let (now, mut budget) = (input.sample.uptime, TICK_BUDGET);
        let (mut sessions, mut pipes) = (Vec::new(), Vec::new());
        self.0.retain(|id, _| input.sample.process(*id).is_some());
        for process in input.processes() {
            let (pid, idle) = (process.id.pid, self.0.entry(process.id).or_default());
            let title = process.info.command.iter().flatten().next();
            let is_session = title.is_some_and(|title| title.starts_with(SESSION_TITLE));
            let used = process
                .cpu_time
                .abs_diff(std::mem::replace(&mut idle.cpu_time, process.cpu_time));
            let has_moved_on = is_session && idle.has_moved_on(title.and_then(|title| activity(title)));
            let still_waits = || {
                matches!(&idle.wait, Some(Wait::Session(old)) if old.ends_with("waiting") && used < TIMER_TIME
                    && activity(&ProcessDir::new(pid).text("cmdline")) == Some(old))
            };
            if idle.since.is_zero() || has_moved_on || !used.is_zero() && !still_waits() {
                (idle.since, idle.wait) = (now, None);
            }
            let duration = now.saturating_sub(idle.since);
            let needed = if idle.was_examined && !is_session {
                REPEAT_IDLE
            } else {
                MIN_IDLE
            };
            if idle.wait.is_none() && duration >= needed && budget > 0 {
                budget -= 1;
                let wait = if is_session {
                    activity(&ProcessDir::new(pid).text("cmdline")).map(|it| Wait::Session(it.to_owned()))
                } else {
                    full_pipe(input, process)
                };
                (idle.wait, idle.was_examined) = (Some(wait.unwrap_or(Wait::Other)), true);
            }
            match &idle.wait {
                Some(Wait::Session(activity)) => sessions.push(SessionState {
                    pid,
                    activity: activity.clone(),
                    is_waiting: activity.contains("waiting"),
                    is_idle_in_transaction: activity.starts_with("idle in transaction"),
                    duration,
                }),
                Some(Wait::Pipe(reader)) => pipes.push((pid, *reader)),
                _ => {}
            }
        }
        (sessions, pipes)
    }
}

/// Returns the activity in `postgres: USER DATABASE HOST(PORT) ACTIVITY`, unless the session is idle or replicates.
fn activity(title: &str) -> Option<&str> {
    let (session, activity) = title.split_once("[local] ").or_else(|| title.split_once(") "))?;
    Some(activity.split('\0').next()?.trim()).filter(|it| *it != "idle" && !session.contains(" walsender "))
}

fn full_pipe(input: &Input, process: &Process) -> Option<Wait> {
    let pid = process.id.pid;
    // A pager keeps its writer waiting.
    if !ProcessDir::new(pid).text("wchan").contains("pipe_write") || ProcessDir::new(pid).has_terminal() {
        return None;
    }
    let outputs = ["fd/1", "fd/2"].map(|name| ProcessDir::new(pid).link(name).filter(|it| it.starts_with("pipe:")));
    let reads = |other: &u32| {
        let mut open = descriptors(*other).into_iter().flatten();
        open.any(|(fd, target)| outputs.contains(&Some(target)) && !ProcessDir::new(*other).is_written(fd))
    };
    let relatives = input
        .processes()
        .filter(|it| it.id.pid == process.ppid || [process.ppid, pid].contains(&it.ppid));
    Some(Wait::Pipe(relatives.map(|it| it.id.pid).take(64).find(reads)))
}

#[cfg(test)]
mod tests {
    use super::{Idle, Wait, activity};

    #[test]
    fn a_session_that_began_to_wait_without_visible_cpu_time_is_examined_again() {
        let mut idle = Idle {
            wait: Some(Wait::Other),
            ..Idle::default()
        };
        assert!(!idle.has_moved_on(None));
        assert!(idle.has_moved_on(Some("SELECT waiting")));

        // A sample's title lags behind the one that was examined.
        idle.wait = Some(Wait::Session("UPDATE waiting".to_owned()));
        assert!(!idle.has_moved_on(Some("SELECT waiting")));
        assert!(!idle.has_moved_on(Some("UPDATE waiting")));
    }

    #[test]
    fn only_busy_sessions_have_an_activity() {
        assert_eq!(
            activity("postgres: 15/main: a b [local] UPDATE waiting\0\0"),
            Some("UPDATE waiting")
        );
        assert_eq!(
            activity("postgres: a b ::1(5) idle in transaction   "),
            Some("idle in transaction")
        );
        assert_eq!(activity("postgres: a b ::1(5) idle"), None);
        assert_eq!(activity("postgres: startup waiting for 0000000100"), None);
    }
}
