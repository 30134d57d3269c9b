//! Diagnoses a series of windows, and follows their outages and findings.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use qd_core::{Severity, TimeContext, Timestamp};
use qd_diagnosis::{Diagnosis, IncidentTracker, Role, Window, diagnose};

use crate::{
    cause::{ConditionId, condition_id},
    impact::RequestHistory,
    outage::{Outage, is_known, is_warming_up},
};

/// The recorded facts of a host are current if they are at most this old.
const MAX_WINDOW_AGE: Duration = Duration::from_secs(15);
/// Errors that are left this soon after their cause has gone are no new finding.
const EFFECT_RETENTION: Duration = Duration::from_secs(60);
/// The limit for one host or cluster, of outages and of findings.
const MAX_ITEMS: usize = 4096;

/// The type of a window's scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Host,
    Cluster,
}

/// One uninterrupted time during which a warning or error held.
#[derive(Debug)]
pub(crate) struct Episode {
    pub(crate) id: ConditionId,
    pub(crate) severity: Severity,
    /// The headline with which it began.
    pub(crate) headline: String,
    pub(crate) since: Timestamp,
    pub(crate) last_held: Timestamp,
    pub(crate) has_ended: bool,
}

/// The history of one host or cluster.
#[derive(Default)]
struct Scope {
    /// Decides which diagnoses are one incident. The recorded IDs change with each start of an engine.
    tracker: IncidentTracker,
    last_time: Option<Timestamp>,
    outages: Vec<Outage>,
    episodes: Vec<Episode>,
    /// The conditions that were effects, each with the last time.
    effects: BTreeMap<ConditionId, Timestamp>,
    requests: RequestHistory,
}

pub(crate) struct Replay<'a> {
    clock: &'a TimeContext,
    scopes: BTreeMap<(Origin, String), Scope>,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(clock: &'a TimeContext) -> Self {
        Self {
            clock,
            scopes: BTreeMap::new(),
        }
    }

    /// Adds the next window of its scope.
    pub(crate) fn add(&mut self, origin: Origin, window: &Window) {
        let scope = self.scopes.entry((origin, window.scope.clone())).or_default();
        let report = diagnose(std::slice::from_ref(window));
        scope.tracker.update(&report, window);
        scope.requests.add(window);
        for diagnosis in report.diagnoses.iter().filter(|diagnosis| diagnosis.is_outage()) {
            scope.observe_outage(origin, diagnosis, window, self.clock);
        }
        for outage in &mut scope.outages {
            outage.finish_window(window, &scope.requests);
        }
        scope.follow_findings(origin, &report.diagnoses, window, self.clock);
        scope.last_time = Some(window.end);
    }

    pub(crate) fn has_recent_host_window(&self, now: Timestamp) -> bool {
        let hosts = self.scopes.iter().filter(|((origin, _), _)| *origin == Origin::Host);
        let mut times = hosts.filter_map(|(_, scope)| scope.last_time);
        times.any(|time| now.since(time) <= MAX_WINDOW_AGE)
    }

    /// Returns each outage once. Two panes may have checked a namespace and its whole cluster.
    pub(crate) fn outages(&self) -> Vec<&Outage> {
        let mut all = Vec::from_iter(self.scopes.values().flat_map(|scope| &scope.outages));
        all.sort_by_key(|outage| std::cmp::Reverse(outage.last_seen));
        let mut distinct = Vec::<&Outage>::new();
        for outage in all {
            if !distinct.iter().any(|known| known.is_other_view_of(outage)) {
                distinct.push(outage);
            }
        }
        distinct
    }

    pub(crate) fn episodes(&self) -> impl Iterator<Item = &Episode> {
        self.scopes.values().flat_map(|scope| &scope.episodes)
    }
}

impl Scope {
    fn observe_outage(&mut self, origin: Origin, diagnosis: &Diagnosis, window: &Window, clock: &TimeContext) {
        let finding = self.tracker.finding(&diagnosis.cause.condition);
        let incident = finding.and_then(|finding| finding.incident.clone()).unwrap_or_default();
        let previous_time = self.last_time.unwrap_or(window.end);
        let is_continued = |outage: &Outage| outage.is_continued_by(&incident, diagnosis, previous_time, window.end);
        if let Some(index) = self.outages.iter().position(is_continued) {
            let linked = Vec::from_iter(self.outages.extract_if(index + 1.., |later| is_continued(later)));
            let outage = &mut self.outages[index];
            for later in linked {
                outage.absorb(later);
            }
            outage.add_incident(incident);
            outage.observe(diagnosis, window, &self.requests, clock);
            return;
        }
        let mut outage = Outage::new(origin, incident, diagnosis, window);
        let earlier = self.outages.iter().filter(|old| old.shares_victim(diagnosis));
        if let Some(end) = earlier.filter_map(Outage::known_end).max() {
            outage.start_after(end, diagnosis);
        }
        outage.observe(diagnosis, window, &self.requests, clock);
        self.outages.push(outage);
        self.outages.drain(..self.outages.len().saturating_sub(MAX_ITEMS));
    }

    /// Begins an episode for each new cause. One that has become the effect of another continues.
    fn follow_findings(&mut self, origin: Origin, diagnoses: &[Diagnosis], window: &Window, clock: &TimeContext) {
        let now = window.end;
        let problems = || diagnoses.iter().filter(|found| found.severity >= Severity::Warn);
        let steps = problems().flat_map(Diagnosis::steps);
        let held = BTreeMap::from_iter(steps.map(|step| (condition_id(step), step.until.unwrap_or(now))));
        let mut open = BTreeSet::new();
        for episode in self.episodes.iter_mut().filter(|episode| !episode.has_ended) {
            match held.get(&episode.id) {
                Some(time) => {
                    episode.last_held = episode.last_held.max(*time);
                    open.insert(episode.id.clone());
                }
                None => episode.has_ended = !is_warming_up(origin, window, episode.last_held),
            }
        }
        for diagnosis in problems() {
            let id = condition_id(&diagnosis.cause);
            let is_left_over = diagnosis.cause.condition.role == Role::Symptom && self.effects.contains_key(&id);
            // A share of failed requests adds nothing to another finding about its service.
            let is_other_finding = |other: &ConditionId| other.1 == id.1 && other.0 != id.0;
            let mut known = held.keys().chain(self.effects.keys());
            let is_restated = diagnosis.cause.is_bare_symptom() && known.any(is_other_finding);
            if is_left_over || is_restated || !open.insert(id.clone()) {
                continue;
            }
            // A relapse keeps the finding's start.
            let is_relapse = |old: &Episode| old.id == id && old.last_held >= diagnosis.since;
            let stated = diagnosis.since.max(diagnosis.cause.since);
            let is_stated = is_known(stated) && !self.episodes.iter().any(is_relapse);
            let since = if is_stated { stated } else { now };
            self.episodes.push(Episode {
                id,
                severity: diagnosis.severity,
                headline: diagnosis.headline(clock),
                since,
                last_held: diagnosis.cause.until.unwrap_or(now).max(since),
                has_ended: false,
            });
        }
        let effects = problems().flat_map(|found| &found.effects);
        self.effects.extend(effects.map(|step| (condition_id(step), now)));
        self.effects.retain(|_, time| now.since(*time) <= EFFECT_RETENTION);
        self.episodes.drain(..self.episodes.len().saturating_sub(MAX_ITEMS));
    }
}
