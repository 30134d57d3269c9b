//! Decides from a series of observations what a change has done. Nothing here reads the machine.

use std::time::Duration;

use super::{Doubt, Effect, Evidence, Sign, UnappliedChange};
use crate::Verb;

/// The time that a service has to show its sign, while something shows that the change is under way.
const SIGN_TIMEOUT: Duration = Duration::from_secs(15);
/// The same while nothing does. daemontools starts a program again after one second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// A process that becomes a daemon is replaced once. One that is replaced again is restarted after each crash.
const MAX_REPLACEMENTS: usize = 1;
const MAX_QUOTATIONS: usize = 4;

/// The state that a service's manager reports, ordered by gravity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    /// It is running or stopped, with no change under way.
    #[default]
    Settled,
    Changing,
    Failed,
    /// The processes could not be read.
    Unknown,
}

/// A server's workers, compared with those before the change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Workers {
    /// They are no sign, or it had none.
    #[default]
    Unknown,
    NoneNew,
    Mixed,
    Replaced,
}

/// The part that a log line plays in a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineRole {
    Confirmation,
    Refusal,
    /// It follows a refusal, and also a setting that needs a restart.
    FailureSummary,
    NeedsRestart,
    /// It reports a part of the configuration that is ignored, as it would be after a restart too.
    Declined,
    /// Any other error. It may explain an exit.
    Error,
    Other,
}

#[derive(Debug, Clone)]
pub(super) struct LogLine {
    pub(super) role: LineRole,
    pub(super) text: String,
}

/// The state of a service at one time after the commands.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    /// The time since the commands ended.
    pub(super) elapsed: Duration,
    pub(super) status: Status,
    /// Whether a main process from before the change still runs.
    pub(super) has_old_process: bool,
    /// The pids of the main processes that have started since.
    pub(super) new_processes: Vec<u32>,
    /// Whether the new process has yet to listen.
    pub(super) lacks_ports: bool,
    pub(super) workers: Workers,
    /// The lines since the last observation.
    pub(super) lines: Vec<LogLine>,
}

impl Observation {
    fn is_running(&self) -> bool {
        self.has_old_process || !self.new_processes.is_empty()
    }
}

/// The observations so far, oldest first.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Whether the service had a process before the change.
    pub(super) had_process: bool,
    pub(super) observations: Vec<Observation>,
}

impl History {
    /// Returns the effect of commands that ended with `status`, or `None` if it is too early to tell.
    pub(super) fn judge(&self, verb: Verb, sign: &Sign, status: i32) -> Option<Effect> {
        let last = self.observations.last()?;
        if status != 0 {
            let is_running =
                (last.status == Status::Settled || last.status == Status::Failed).then(|| last.is_running());
            return Some(Effect::CommandFailed { status, is_running });
        } else if last.status == Status::Failed || self.replacements() > MAX_REPLACEMENTS {
            return Some(Effect::Exited);
        } else if last.elapsed > SIGN_TIMEOUT * 2 + sign.settle_time {
            return Some(Effect::Unconfirmed(Doubt::Unfinished));
        }
        match verb {
            Verb::Restart => self.judge_restart(sign, last),
            Verb::Reload => self.judge_reload(sign, last),
        }
    }

    fn judge_restart(&self, sign: &Sign, last: &Observation) -> Option<Effect> {
        let after = |timeout, effect| (last.elapsed >= timeout).then_some(effect);
        let unconfirmed = |doubt| after(SIGN_TIMEOUT, Effect::Unconfirmed(doubt));
        match (last.status, last.new_processes.is_empty()) {
            (Status::Unknown, _) => after(IDLE_TIMEOUT, Effect::Unconfirmed(Doubt::NoKnownSign)),
            (Status::Changing, _) => unconfirmed(Doubt::Unfinished),
            (_, true) if last.has_old_process => after(SIGN_TIMEOUT, Effect::Unchanged),
            (_, true) if sign.evidence.is_none() => after(IDLE_TIMEOUT, Effect::Unconfirmed(Doubt::NoProcess)),
            (_, true) if self.replacements() > 0 => Some(Effect::Exited),
            // The old process may have taken long to stop.
            (_, true) => (self.duration_of(|seen| !seen.is_running()) >= IDLE_TIMEOUT).then_some(Effect::Exited),
            _ if self.duration_of(|seen| seen.new_processes == last.new_processes) < sign.settle_time => None,
            _ if self.has_lost_instance(last) => Some(Effect::Exited),
            _ if last.has_old_process => unconfirmed(Doubt::OldProcesses),
            _ if last.lacks_ports => unconfirmed(Doubt::NotListening),
            _ if self.lines().any(|line| line.role == LineRole::Refusal) => {
                Some(Effect::Unconfirmed(Doubt::LoggedRefusal))
            }
            _ => Some(Effect::Done),
        }
    }

    fn judge_reload(&self, sign: &Sign, last: &Observation) -> Option<Effect> {
        let after = |timeout, effect| (last.elapsed >= timeout).then_some(effect);
        let unconfirmed = |timeout, doubt| after(timeout, Effect::Unconfirmed(doubt));
        if last.status == Status::Changing {
            return unconfirmed(SIGN_TIMEOUT, Doubt::Unfinished);
        } else if last.status == Status::Settled && !last.is_running() && self.had_process {
            return Some(Effect::Exited);
        }
        let answers = [
            LineRole::Confirmation,
            LineRole::Refusal,
            LineRole::FailureSummary,
            LineRole::NeedsRestart,
        ];
        let first_answer =
            (self.observations.iter()).find(|seen| seen.lines.iter().any(|line| answers.contains(&line.role)));
        let settled_time = [
            first_answer.map_or(Duration::ZERO, |first| last.elapsed - first.elapsed),
            self.duration_of(|seen| seen.workers == Workers::Replaced),
            self.duration_of(|seen| !seen.new_processes.is_empty() && seen.new_processes == last.new_processes),
            self.duration_of(|_| sign.evidence == Some(Evidence::Notification)),
        ];
        if settled_time.iter().any(|time| *time >= sign.settle_time) {
            let success = if last.is_running() {
                Effect::Done
            } else {
                Effect::Unconfirmed(Doubt::NoKnownSign)
            };
            return Some(self.logged_failure().unwrap_or(success));
        }
        let is_settling = first_answer.is_some() || !last.new_processes.is_empty();
        match (&sign.evidence, last.workers) {
            _ if is_settling => None,
            (Some(Evidence::Notification), _) | (_, Workers::Replaced) => None,
            (_, Workers::NoneNew) => after(SIGN_TIMEOUT, Effect::Unchanged),
            (_, Workers::Mixed) => unconfirmed(SIGN_TIMEOUT, Doubt::OldProcesses),
            (Some(Evidence::LogLine), _) if self.lines().next().is_some() => {
                unconfirmed(SIGN_TIMEOUT, Doubt::NoLogLine)
            }
            (Some(Evidence::LogLine), _) => unconfirmed(IDLE_TIMEOUT, Doubt::NoLogLine),
            _ => unconfirmed(sign.settle_time, Doubt::NoKnownSign),
        }
    }

    /// Returns the failure of a reload that the log shows. A restart is not offered for a file that also has an error.
    fn logged_failure(&self) -> Option<Effect> {
        let effects = [
            (LineRole::Refusal, Effect::Refused),
            (LineRole::NeedsRestart, Effect::NotApplied),
            (LineRole::FailureSummary, Effect::Refused),
        ];
        let mut logged = (effects.into_iter()).filter(|(role, _)| self.lines().any(|line| line.role == *role));
        logged.next().map(|(_, effect)| effect)
    }

    fn lines(&self) -> impl Iterator<Item = &LogLine> {
        self.observations.iter().flat_map(|seen| &seen.lines)
    }

    /// Returns the time for which a condition has held without a break, up to the last observation.
    fn duration_of(&self, holds: impl Fn(&Observation) -> bool) -> Duration {
        let mut run = self.observations.iter().rev().take_while(|seen| holds(seen));
        let end = run.next().map_or(Duration::ZERO, |last| last.elapsed);
        run.last().map_or(Duration::ZERO, |first| end - first.elapsed)
    }

    /// Returns how often a new main process has disappeared.
    fn replacements(&self) -> usize {
        let known = Vec::from_iter(self.observations.iter().filter(|seen| seen.status != Status::Unknown));
        let pairs = known.iter().zip(known.iter().skip(1));
        pairs
            .filter(|(earlier, later)| (earlier.new_processes.iter()).any(|pid| !later.new_processes.contains(pid)))
            .count()
    }

    /// Returns whether one of several instances has exited and stayed down.
    fn has_lost_instance(&self, last: &Observation) -> bool {
        (self.observations.iter()).any(|seen| seen.new_processes.len() > last.new_processes.len())
    }

    /// Returns the distinct lines that explain an effect.
    pub(super) fn quotations(&self, effect: &Effect) -> Vec<String> {
        let has_refusal = self.lines().any(|line| line.role == LineRole::Refusal);
        let explains = |line: &&LogLine| match effect {
            Effect::Done | Effect::Unconfirmed(_) => matches!(line.role, LineRole::Declined | LineRole::Refusal),
            Effect::NotApplied => line.role == LineRole::NeedsRestart,
            _ if has_refusal => line.role == LineRole::Refusal,
            Effect::Refused => matches!(line.role, LineRole::FailureSummary | LineRole::Error),
            _ => matches!(
                line.role,
                LineRole::FailureSummary | LineRole::Error | LineRole::Declined
            ),
        };
        let mut texts = Vec::new();
        for line in self.lines().filter(explains) {
            if texts.len() < MAX_QUOTATIONS && !texts.contains(&line.text) {
                texts.push(line.text.clone());
            }
        }
        texts
    }
}

/// Returns the effect of a reload that has not failed, given what it leaves out.
pub(super) fn with_unapplied(effect: Effect, unapplied: &[UnappliedChange], preload_setting: Option<String>) -> Effect {
    match (effect, preload_setting) {
        _ if unapplied.iter().any(|change| change.is_certain) => Effect::NotApplied,
        (Effect::Done, _) if !unapplied.is_empty() => Effect::Unconfirmed(Doubt::MayNeedRestart),
        (Effect::Done, Some(setting)) => Effect::Unconfirmed(Doubt::Preloaded(setting)),
        (effect, _) => effect,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a service each second. The last state lasts, without its lines.
    fn effect(verb: Verb, evidence: Option<Evidence>, states: &[Observation]) -> Effect {
        let sign = Sign {
            evidence,
            settle_time: Duration::from_secs(2),
            ..Sign::default()
        };
        let lasting = Observation {
            lines: Vec::new(),
            ..states.last().unwrap().clone()
        };
        let mut history = History {
            had_process: true,
            observations: Vec::new(),
        };
        let mut seconds = (0..60).zip(states.iter().chain(std::iter::repeat(&lasting)));
        let verdict = seconds.find_map(|(second, state)| {
            history.observations.push(Observation {
                elapsed: Duration::from_secs(second),
                ..state.clone()
            });
            history.judge(verb, &sign, 0)
        });
        verdict.unwrap()
    }

    fn old(workers: Workers, roles: &[LineRole]) -> Observation {
        let line = |role: &LineRole| LogLine {
            role: *role,
            text: String::new(),
        };
        Observation {
            has_old_process: true,
            workers,
            lines: roles.iter().map(line).collect(),
            ..Observation::default()
        }
    }

    fn new(pids: &[u32]) -> Observation {
        Observation {
            new_processes: pids.to_vec(),
            ..Observation::default()
        }
    }

    #[test]
    fn a_restart_needs_a_new_process_that_lasts() {
        let restart = |states: &[Observation]| effect(Verb::Restart, Some(Evidence::NewProcess), states);
        assert_eq!(restart(&[new(&[7])]), Effect::Done);
        assert_eq!(restart(&[new(&[]), new(&[7]), new(&[8])]), Effect::Done);
        assert_eq!(restart(&[new(&[7]), new(&[7]), new(&[])]), Effect::Exited);
        assert_eq!(restart(&[new(&[7]), new(&[8]), new(&[9])]), Effect::Exited);
        assert_eq!(restart(&[new(&[])]), Effect::Exited);
        let refusing = Observation {
            lines: old(Workers::Unknown, &[LineRole::Refusal]).lines,
            ..new(&[7])
        };
        assert_eq!(restart(&[refusing]), Effect::Unconfirmed(Doubt::LoggedRefusal));
        assert_eq!(restart(&[new(&[7, 8]), new(&[7])]), Effect::Exited);
        assert_eq!(restart(&[old(Workers::Unknown, &[])]), Effect::Unchanged);
        assert_eq!(
            effect(Verb::Restart, None, &[new(&[])]),
            Effect::Unconfirmed(Doubt::NoProcess)
        );
    }

    #[test]
    fn a_server_that_does_not_listen_yet_is_watched_until_it_does_or_exits() {
        let restart = |states: &[Observation]| effect(Verb::Restart, Some(Evidence::NewProcess), states);
        let starting = vec![
            Observation {
                lacks_ports: true,
                ..new(&[7])
            };
            6
        ];
        assert_eq!(restart(&[&starting[..], &[new(&[7])]].concat()), Effect::Done);
        assert_eq!(restart(&[&starting[..], &[new(&[])]].concat()), Effect::Exited);
        assert_eq!(restart(&starting), Effect::Unconfirmed(Doubt::NotListening));
    }

    #[test]
    fn processes_that_cannot_be_read_are_neither_running_nor_dead() {
        let unknown = [Observation {
            status: Status::Unknown,
            ..new(&[])
        }];
        for verb in [Verb::Restart, Verb::Reload] {
            assert_eq!(effect(verb, None, &unknown), Effect::Unconfirmed(Doubt::NoKnownSign));
        }
    }

    #[test]
    fn a_reload_by_workers_needs_all_of_them_replaced() {
        let evidence = Some(Evidence::NewWorkers { retiring_title: None });
        let reload = |workers, roles: &[LineRole]| effect(Verb::Reload, evidence.clone(), &[old(workers, roles)]);
        assert_eq!(reload(Workers::Replaced, &[]), Effect::Done);
        assert_eq!(reload(Workers::Mixed, &[]), Effect::Unconfirmed(Doubt::OldProcesses));
        assert_eq!(reload(Workers::NoneNew, &[]), Effect::Unchanged);
        assert_eq!(reload(Workers::NoneNew, &[LineRole::Refusal]), Effect::Refused);
        assert_eq!(reload(Workers::Unknown, &[]), Effect::Unconfirmed(Doubt::NoKnownSign));
    }

    #[test]
    fn a_confirmation_counts_only_if_no_failure_follows_it() {
        use LineRole::{Confirmation, Error, FailureSummary, NeedsRestart, Refusal};
        let confirmed = old(Workers::Unknown, &[Confirmation]);
        let reload = |later| effect(Verb::Reload, Some(Evidence::LogLine), &[confirmed.clone(), later]);
        let logs = |roles: &[LineRole]| reload(old(Workers::Unknown, roles));
        assert_eq!(logs(&[Error]), Effect::Done);
        assert_eq!(logs(&[FailureSummary]), Effect::Refused);
        assert_eq!(logs(&[NeedsRestart, FailureSummary]), Effect::NotApplied);
        assert_eq!(logs(&[NeedsRestart, Refusal]), Effect::Refused);
        assert_eq!(reload(new(&[])), Effect::Exited);
    }

    #[test]
    fn a_reload_without_its_sign_is_unconfirmed() {
        let reload = |evidence| effect(Verb::Reload, evidence, &[old(Workers::Unknown, &[])]);
        assert_eq!(reload(None), Effect::Unconfirmed(Doubt::NoKnownSign));
        assert_eq!(reload(Some(Evidence::LogLine)), Effect::Unconfirmed(Doubt::NoLogLine));
        assert_eq!(reload(Some(Evidence::Notification)), Effect::Done);
        assert_eq!(effect(Verb::Reload, None, &[new(&[])]), Effect::Exited);
    }
}
