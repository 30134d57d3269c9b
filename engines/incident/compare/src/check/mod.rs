//! Judges one change of a service, once or again and again while its requests come in.

pub(crate) mod deploys;
mod restarts;
#[cfg(test)]
mod tests;

use std::{ops::Range, time::Duration};

use qd_core::{HumanDuration, Timestamp};
use qd_diagnosis::EntityKind;
use qd_history::{
    Circumstances, Comparison, Deploy, Doubt, Second, ServiceHistory, Side, Verdict, compare, second_of, start_of,
};
use qd_host_model::{ProcessId, Sample};
use qd_services::Service;

use self::{
    deploys::{add_deploys, deploy_at},
    restarts::RestartCounter,
};
use crate::{Machine, Report, WorkLogs, find_neighbours, logs::deadline};

/// A service may take this long to start.
pub(crate) const START_SECONDS: i64 = 20;
/// A rare failure, or one that builds up, needs this long to show.
const MIN_WATCH_SECONDS: i64 = 60;
/// The past in which the logs are searched for a new version: both periods of the oldest change that counts as recent.
const VERSION_SEARCH_SECONDS: i64 = 41 * 60;
/// The changes of this past are known. At an earlier time that the user gives, a restart is assumed.
const KNOWN_SECONDS: i64 = 24 * 3600;
/// A unit that has been restarted this often is not just slow to start.
const MIN_LOOP_RESTARTS: u32 = 3;

/// The question of a [`DeployCheck`].
#[derive(Debug, Clone, Copy)]
pub struct CheckConfig {
    /// The time of the change (default: the latest one).
    pub at: Option<Timestamp>,
    /// A latest change from before this time is not the one that the user means, and never gives "no worse".
    pub oldest: Timestamp,
    /// Whether only errors count.
    pub ignores_latency: bool,
}

/// A service as it is now.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// The name in the report.
    pub name: &'a str,
    /// Its instances, which may be down.
    pub instances: &'a [&'a Service],
    /// Its changes, oldest first.
    pub deploys: &'a [Deploy],
    /// What a session has measured of it. It may be empty.
    pub recorded: &'a ServiceHistory,
    /// The machine.
    pub machine: Machine<'a>,
    /// A sample from half a second or more before the machine's.
    pub earlier: &'a Sample,
}

/// A report, and what more time can do for it.
#[derive(Debug, Clone)]
pub struct Judgement {
    /// The report.
    pub report: Report,
    /// Whether it is about a recent change, or one at the given time.
    pub has_change: bool,
    /// Whether waiting for more requests is of no use.
    pub is_final: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunState {
    /// It runs, or is not expected to, as a job of a timer is not.
    Up,
    Absent,
    Failed,
}

fn run_state(service: &Service, sample: &Sample, is_server: bool) -> RunState {
    let mut units = sample.units.iter().filter(|_| service.entity.kind == EntityKind::Unit);
    let unit = units.find(|unit| unit.name == service.entity.name);
    let is_looping = unit.is_some_and(|unit| unit.restarts >= Some(MIN_LOOP_RESTARTS));
    match unit.and_then(|unit| unit.active_state.as_deref()) {
        _ if service.main().is_some() => RunState::Up,
        Some("failed") => RunState::Failed,
        Some("activating") if is_looping => RunState::Failed,
        Some("active") => RunState::Up,
        Some("inactive") if !is_server => RunState::Up,
        _ => RunState::Absent,
    }
}

/// Returns whether a comparison is as good as it will get, this many seconds after its change.
pub fn is_settled(comparison: &Comparison, age: i64) -> bool {
    match comparison.verdict {
        Verdict::Worse => true,
        Verdict::NoWorse => age >= MIN_WATCH_SECONDS,
        // Only a crash can still be found.
        Verdict::CannotTell if comparison.doubts.contains(&Doubt::NoBefore) => age >= START_SECONDS,
        Verdict::CannotTell => !comparison.can_be_cleared() && age >= MIN_WATCH_SECONDS,
    }
}

fn has_work(history: &ServiceHistory, period: &Range<Second>) -> bool {
    history
        .sources()
        .any(|(_, series)| series.total(period.clone()).requests > 0)
}

/// Returns the end of the last interval in which a service has done work that did not fail.
fn last_served(history: &ServiceHistory, period: &Range<Second>) -> Option<Second> {
    let intervals = history
        .sources()
        .flat_map(|(_, series)| series.intervals(period.clone()));
    let served = intervals.filter(|interval| interval.routes().any(|(_, tally)| tally.failed < tally.requests));
    served.map(|interval| interval.end.min(period.end)).max()
}

/// Compares the periods of a change. `gate` is the second from which requests are known to follow the user's deploy.
///
/// That deploy may be a later one than the known change, as a reload that leaves no trace is. So "no worse" needs the
/// requests since `gate` to show it by themselves.
fn compare_periods(
    history: &ServiceHistory,
    [before, after]: &[Range<Second>; 2],
    gate: Option<Second>,
    circumstances: &Circumstances,
) -> Comparison {
    let side = |period: Range<Second>| Side { history, period };
    let before = side(before.clone());
    let whole = compare(&before, &side(after.clone()), circumstances);
    let Some(gate) = gate.filter(|gate| *gate > after.start && whole.verdict != Verdict::Worse) else {
        return whole;
    };
    let fresh = compare(&before, &side(gate.min(after.end)..after.end), circumstances);
    let keeps_doubts = whole.verdict == Verdict::CannotTell && fresh.verdict != Verdict::Worse;
    if keeps_doubts { whole } else { fresh }
}

/// The judge of a service's change. It keeps the logs and the earlier period between calls.
#[derive(Debug)]
pub struct DeployCheck {
    config: CheckConfig,
    /// The second at which a gate was started, right after the user's deploy.
    gate: Option<Second>,
    restarts: RestartCounter,
    /// The main processes and changes for which the logs were found.
    searched: Option<(Vec<ProcessId>, Vec<Deploy>)>,
    logs: WorkLogs,
    /// The new versions in them.
    versions: Option<Vec<Deploy>>,
    /// A period that has been read.
    held: Option<(Range<Second>, ServiceHistory)>,
}

impl DeployCheck {
    /// Creates a check that has read nothing.
    #[must_use]
    pub fn new(config: CheckConfig) -> Self {
        Self {
            config,
            gate: None,
            restarts: RestartCounter::default(),
            searched: None,
            logs: WorkLogs::default(),
            versions: None,
            held: None,
        }
    }

    /// Makes it the gate of a deploy that was made just before `time`. Earlier requests then never give "no worse".
    #[must_use]
    pub fn with_gate(mut self, time: Timestamp) -> Self {
        self.gate = Some(second_of(time) + 1);
        self
    }

    /// Returns whether a service is meant to run all the time, which the job of a timer is not.
    fn is_kept_running(&self, instances: &[&Service]) -> bool {
        let is_supervised = |service: &&Service| service.supervised_name.is_some() || service.container.is_some();
        self.logs.is_of_server() || instances.iter().any(is_supervised)
    }

    fn run_states(&self, subject: &Subject<'_>) -> Vec<RunState> {
        let states = subject.instances.iter();
        (states.map(|service| run_state(service, subject.machine.sample, self.logs.is_of_server()))).collect()
    }

    /// Returns the change after which a service has not come up. Without a process or a journal, nothing else dates it.
    ///
    /// It is the end of its recent work, or else the start of the gate.
    fn failed_start(&mut self, subject: &Subject<'_>, now: Second) -> Option<Deploy> {
        let states = self.run_states(subject);
        let should_run = states.contains(&RunState::Failed) || self.is_kept_running(subject.instances);
        if states.contains(&RunState::Up) || !should_run {
            return None;
        }
        let recent = second_of(self.config.oldest)..now;
        let stopped = last_served(&self.read(&recent), &recent).max(last_served(subject.recorded, &recent));
        Some(Deploy::at(start_of(stopped.or(self.gate)?.min(now))))
    }

    fn find_logs(&mut self, subject: &Subject<'_>) {
        let processes = subject.instances.iter().filter_map(|service| Some(service.main()?.id));
        let key = Some((processes.collect(), subject.deploys.to_vec()));
        if self.searched != key {
            self.logs = WorkLogs::find(subject.machine, subject.instances, subject.deploys);
            (self.searched, self.versions, self.held) = (key, None, None);
        }
    }

    /// Returns the changes that the machine, a session and the logs know.
    fn read_deploys(&mut self, subject: &Subject<'_>, now: Second) -> Vec<Deploy> {
        let mut deploys = subject.deploys.to_vec();
        add_deploys(&mut deploys, subject.recorded.deploys());
        let latest = deploys.last().filter(|latest| latest.time >= self.config.oldest);
        if self.config.at.is_none() && (self.versions.is_none() || latest.is_none()) {
            let start = latest.map_or(now - VERSION_SEARCH_SECONDS, |latest| latest.periods(&[], now)[0].start);
            let history = self.logs.read(start..now, deadline());
            self.versions = Some(history.deploys().to_vec());
            self.held = Some((start..now, history));
        }
        add_deploys(&mut deploys, self.versions.as_deref().unwrap_or_default());
        deploys
    }

    fn read(&mut self, period: &Range<Second>) -> ServiceHistory {
        match &self.held {
            Some((held, history)) if held.start <= period.start && period.end <= held.end => {
                history.slice(period.clone())
            }
            _ => self.logs.read(period.clone(), deadline()),
        }
    }

    fn read_periods(&mut self, [before, after]: &[Range<Second>; 2]) -> ServiceHistory {
        let mut history = self.read(before);
        let later = self.read(after);
        self.held = Some((before.clone(), history.clone()));
        history.merge(&later);
        history
    }

    /// Reads the logs, and judges the change.
    pub fn judge(&mut self, subject: &Subject<'_>) -> Judgement {
        let (name, time) = (subject.name, subject.machine.sample.time);
        self.find_logs(subject);
        let mut deploys = self.read_deploys(subject, second_of(time));
        let has_recent = deploys.last().is_some_and(|latest| latest.time >= self.config.oldest);
        let lacks_change = self.config.at.is_none() && !has_recent;
        let failed_start = lacks_change
            .then(|| self.failed_start(subject, second_of(time)))
            .flatten();
        deploys.extend(failed_start.clone());
        let known = self.config.at.map_or(deploys.last(), |at| deploy_at(&deploys, at));
        let Some(deploy) = known.cloned().or(self.config.at.map(Deploy::at)) else {
            let mut report = Report::new(name, Comparison::default());
            report.obstruct(format!("no deploy or restart of {name} in the last day was found"));
            report
                .notes
                .push("To compare before and after a time, use --at.".to_owned());
            return Judgement {
                report,
                has_change: false,
                is_final: true,
            };
        };
        let mut judgement = self.judge_deploy(subject, &deploy, &deploys);
        let report = &mut judgement.report;
        report.notes.extend(self.logs.notes().map(str::to_owned));
        if self.config.at.is_none() && deploy.time < self.config.oldest {
            let age = HumanDuration(Duration::from_secs(time.since(deploy.time).as_secs() / 60 * 60));
            report.obstruct(format!(
                "no recent change of {name} was found, and the latest is {age} old"
            ));
            let at = second_of(deploy.time);
            report.next = report
                .obstacle
                .as_ref()
                .map(|_| format!("qd compare {name} --at @{at}"));
            (judgement.has_change, judgement.is_final) = (false, true);
        }
        (report.is_assumed, report.deploy) = (known.is_none() || failed_start.is_some(), Some(deploy));
        judgement
    }

    fn judge_deploy(&mut self, subject: &Subject<'_>, deploy: &Deploy, deploys: &[Deploy]) -> Judgement {
        let Subject {
            name,
            instances,
            machine,
            ..
        } = *subject;
        let now = second_of(machine.sample.time);
        let periods = deploy.periods(deploys, now);
        let mut history = self.read_periods(&periods);
        // A version that has appeared in the logs meanwhile is the change of the next call.
        let mut known = deploys.to_vec();
        if let Some(versions) = &mut self.versions {
            add_deploys(versions, history.deploys());
            add_deploys(&mut known, versions);
        }
        let is_superseded = self.gate.is_some() && known.last().is_some_and(|latest| latest.time > deploy.time);
        history.fill(subject.recorded);
        let age = now - second_of(deploy.time).max(self.gate.unwrap_or(Second::MIN));
        let is_current = periods[1].end >= now;
        let states = self.run_states(subject);
        let is_absent = is_current && !states.contains(&RunState::Up);
        let is_starting = is_absent && age < START_SECONDS && !states.contains(&RunState::Failed);
        let circumstances = Circumstances {
            has_restarted: deploys.contains(deploy) || age > KNOWN_SECONDS,
            is_down: is_absent && !is_starting,
            ignores_latency: self.config.ignores_latency,
            neighbours: find_neighbours(machine, subject.earlier, instances, &history, &periods),
        };
        let mut comparison = compare_periods(&history, &periods, self.gate, &circumstances);
        let has_before = has_work(&history, &periods[0]);
        // The log that had the requests may be buffered, or may not exist again yet.
        if has_before && comparison.doubts == [Doubt::NoBefore] {
            comparison.doubts = vec![Doubt::FewAfter { requests: 0 }];
        }
        let is_decided = !is_current || !is_starting && is_settled(&comparison, age);
        let has_many_restarts = self.restarts.update(instances) >= MIN_LOOP_RESTARTS;
        let is_looping = is_current && has_many_restarts && self.is_kept_running(instances);
        let is_final = is_looping || is_decided && !is_superseded;
        let mut report = Report::new(name, comparison);
        if is_looping {
            report.fail(format!("{name} keeps restarting"));
        } else if is_superseded {
            report.obstruct(format!("{name} has just logged another version"));
        } else if is_starting {
            report.obstruct(format!("{name} has not started yet"));
        } else if !has_before {
            report.notes.push(self.logs.describe_search(name));
        }
        report.common = self.logs.find_common(&report.comparison, &periods[1]);
        Judgement {
            report,
            has_change: true,
            is_final,
        }
    }
}
