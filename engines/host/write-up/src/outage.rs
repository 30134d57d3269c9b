//! One outage: its time, its victims and its cause.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use qd_core::{TimeContext, Timestamp};
use qd_diagnosis::{Change, Detail, Diagnosis, Entity, Role, Step, Visibility, Window};

use crate::{
    cause::{CauseTally, condition_id},
    impact::{FailedRequests, RequestHistory},
    replay::Origin,
};

/// Harm that returns within this time continues its outage, as it does its incident.
const RELAPSE_TIME: Duration = Duration::from_secs(60);
/// An outage that was last seen longer ago is not known to be running.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// If the checks before and after the recovery are further apart, its time is given as a range.
const END_PRECISION: Duration = Duration::from_secs(30);
/// A shorter absence is one finding handing over to the next.
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// A running outage has probably ended if no request has failed for this long.
const QUIET_TIME: Duration = Duration::from_secs(15);
/// While a program restarts, its log's errors have another service's name for a few windows.
const MAX_TRANSIENT_WINDOWS: usize = 15;
const TRANSIENT_FACTOR: usize = 4;
const MAX_VICTIMS: usize = 32;
const MAX_CHANGES: usize = 32;

/// The state of an outage at the time of writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Running,
    /// Nothing has failed since [`Outage::last_harm`], but its findings have not ended yet.
    Recovering,
    /// It ended at [`Outage::last_harm`].
    Ended,
    /// It ended after [`Outage::last_harm`], and before this time.
    EndedBy(Timestamp),
    /// Nothing has checked since [`Outage::last_seen`].
    Unobserved,
}

/// A service whose work failed.
#[derive(Debug)]
pub(crate) struct Victim {
    pub(crate) name: String,
    /// The most links between the cause and it. Users see the deepest.
    pub(crate) depth: usize,
    pub(crate) requests: FailedRequests,
    /// The number of diagnoses that had it.
    sightings: usize,
}

/// The part of an incident in which something failed. A disk may have been filling for days before.
#[derive(Debug)]
pub(crate) struct Outage {
    pub(crate) origin: Origin,
    pub(crate) scope: String,
    /// The ID under which the host engine recorded its incident.
    pub(crate) recorded_id: Option<String>,
    pub(crate) since: Timestamp,
    pub(crate) began_earlier: bool,
    /// The times of the first and last window that had it.
    pub(crate) first_seen: Timestamp,
    pub(crate) last_seen: Timestamp,
    pub(crate) last_harm: Timestamp,
    /// How often it went away and came back.
    pub(crate) relapses: usize,
    pub(crate) victims: BTreeMap<Entity, Victim>,
    /// The changes that its diagnoses have cited.
    pub(crate) changes: Vec<Change>,
    /// The ID that the replay's tracker gave its incident.
    incident: String,
    causes: CauseTally,
    /// No later diagnosis moves its start before this time.
    earliest_start: Timestamp,
    /// The areas that were hidden when it was last seen. A check that sees less ends nothing.
    hidden: BTreeSet<String>,
    /// The time of the first window that lacked it.
    absent_at: Option<Timestamp>,
    /// When a fault, such as a full store, last held. Errors and closed ports are none.
    last_fault: Option<Timestamp>,
}

/// Returns the steps that are harm: the victims, or else the cause.
fn harm(diagnosis: &Diagnosis) -> Vec<&Step> {
    let mut steps = Vec::from_iter(diagnosis.victims());
    if steps.is_empty() {
        steps.push(&diagnosis.cause);
    }
    steps
}

fn hidden_areas(window: &Window) -> impl Iterator<Item = &String> {
    let hidden = window.coverage().filter(|area| area.visibility == Visibility::Hidden);
    hidden.map(|coverage| &coverage.area)
}

/// Returns the name of a step's service, with the namespace of a workload.
pub(crate) fn service_name(step: &Step, origin: Origin) -> String {
    match step.entity.instance.as_str() {
        namespace if origin == Origin::Cluster && !namespace.is_empty() => format!("{} in {namespace}", step.name()),
        _ => step.name().to_owned(),
    }
}

fn recorded_id(diagnosis: &Diagnosis, window: &Window) -> Option<String> {
    window.facts.iter().find_map(|fact| {
        let Detail::Incident(incident) = &fact.detail else {
            return None;
        };
        let mut findings = incident.findings.iter();
        let is_own = findings.any(|own| own.rule == diagnosis.cause.condition.rule && own.since == diagnosis.since);
        is_own.then(|| incident.id.clone())
    })
}

impl Outage {
    /// Creates an outage, which must then [`Outage::observe`] the same diagnosis.
    pub(crate) fn new(origin: Origin, incident: String, diagnosis: &Diagnosis, window: &Window) -> Self {
        let first = harm(diagnosis).into_iter().min_by_key(|step| step.since);
        let first = first.unwrap_or(&diagnosis.cause);
        Self {
            origin,
            scope: window.scope.clone(),
            recorded_id: None,
            since: first.since,
            began_earlier: first.condition.began_earlier,
            first_seen: window.end,
            last_seen: window.end,
            last_harm: first.since,
            relapses: 0,
            victims: BTreeMap::new(),
            changes: Vec::new(),
            incident,
            causes: CauseTally::new(diagnosis),
            earliest_start: Timestamp(i64::MIN),
            hidden: BTreeSet::new(),
            absent_at: None,
            last_fault: None,
        }
    }

    /// Sets the start, whatever the diagnoses state.
    pub(crate) fn start_at(&mut self, time: Timestamp) {
        (self.since, self.earliest_start, self.last_harm) = (time, time, time);
        self.began_earlier = false;
    }

    pub(crate) fn shares_victim(&self, diagnosis: &Diagnosis) -> bool {
        diagnosis.victims().any(|step| self.victims.contains_key(&step.entity))
    }

    /// Returns whether a diagnosis at `now` is this outage. The window before it ended at `previous`.
    pub(crate) fn is_continued_by(
        &self,
        incident: &str,
        diagnosis: &Diagnosis,
        previous: Timestamp,
        now: Timestamp,
    ) -> bool {
        let deadline = self.last_seen.after(RELAPSE_TIME);
        // Across a pause in the checks, only its start shows that the harm is the same.
        let is_unbroken = || now <= deadline || harm(diagnosis).iter().any(|step| step.since <= deadline);
        self.incident == incident && previous <= deadline && is_unbroken()
    }

    pub(crate) fn observe(
        &mut self,
        diagnosis: &Diagnosis,
        window: &Window,
        requests: &RequestHistory,
        clock: &TimeContext,
    ) {
        let now = window.end;
        self.causes.add(diagnosis, now, clock);
        let was_absent = self.absent_at.take().is_some();
        self.relapses += usize::from(was_absent && now.since(self.last_seen) >= MIN_PAUSE);
        self.last_seen = now;
        self.hidden = hidden_areas(window).cloned().collect();
        self.recorded_id = self.recorded_id.take().or_else(|| recorded_id(diagnosis, window));
        if diagnosis.cause.condition.role == Role::Fault && diagnosis.cause.until.is_none() {
            self.last_fault = Some(now);
        }
        for step in harm(diagnosis) {
            self.last_harm = self.last_harm.max(requests.last_harm(step, now));
            if (self.earliest_start..self.since).contains(&step.since) {
                (self.since, self.began_earlier) = (step.since, step.condition.began_earlier);
            }
        }
        for step in diagnosis.victims() {
            if self.victims.len() < MAX_VICTIMS || self.victims.contains_key(&step.entity) {
                let victim = self.victims.entry(step.entity.clone()).or_insert_with(|| Victim {
                    name: service_name(step, self.origin),
                    depth: 0,
                    sightings: 0,
                    requests: FailedRequests::default(),
                });
                victim.sightings += 1;
                victim.depth = victim.depth.max(step.depth);
            }
        }
        let path = diagnosis.steps().filter(|step| step.is_on_path());
        for detail in path.flat_map(|step| &step.condition.evidence) {
            let Detail::Changed(change) = detail else { continue };
            if self.changes.len() < MAX_CHANGES && !self.changes.contains(change) {
                self.changes.push(change.clone());
            }
        }
    }

    /// Counts a window's requests, and notices if the outage is absent from it.
    pub(crate) fn finish_window(&mut self, window: &Window, requests: &RequestHistory) {
        let is_absent = self.last_seen != window.end;
        if is_absent && self.absent_at.is_none() && hidden_areas(window).all(|area| self.hidden.contains(area)) {
            self.absent_at = Some(window.end);
        }
        if window.end <= self.last_seen.after(RELAPSE_TIME) {
            for (entity, victim) in &mut self.victims {
                victim.requests.extend(requests.counts(entity), self.since);
            }
        }
    }

    pub(crate) fn status(&self, now: Timestamp) -> Status {
        let is_quiet = self.last_seen.since(self.last_harm) >= QUIET_TIME;
        match self.absent_at {
            Some(time) if time.since(self.last_seen) <= END_PRECISION => Status::Ended,
            Some(time) => Status::EndedBy(time),
            None if now.since(self.last_seen) > MAX_SILENCE => Status::Unobserved,
            None if is_quiet && self.last_fault != Some(self.last_seen) => Status::Recovering,
            None => Status::Running,
        }
    }

    pub(crate) fn is_running(&self, now: Timestamp) -> bool {
        self.status(now) == Status::Running
    }

    pub(crate) fn fails_requests(&self) -> bool {
        self.victims.values().any(|victim| victim.requests.minimum() > 0)
    }

    /// Returns the diagnosis that explains it best.
    pub(crate) fn diagnosis(&self) -> &Diagnosis {
        self.causes.best()
    }

    /// Returns the victims, those that users see first.
    pub(crate) fn victims_from_outside(&self) -> Vec<(&Entity, &Victim)> {
        let mut victims = Vec::from_iter(&self.victims);
        let most = victims.iter().map(|(_, victim)| victim.sightings).max().unwrap_or(0);
        victims.retain(|(_, victim)| victim.sightings > MAX_TRANSIENT_WINDOWS.min(most / TRANSIENT_FACTOR));
        victims.sort_by_key(|(_, victim)| std::cmp::Reverse(victim.depth));
        victims
    }

    /// Returns whether both are one outage of a cluster, in the checks of two scopes.
    pub(crate) fn is_other_view_of(&self, other: &Self) -> bool {
        let context = |outage: &Self| outage.scope.split('/').next().map(str::to_owned);
        let is_same_cluster = self.origin == Origin::Cluster && context(self) == context(other);
        let overlaps = self.since <= other.last_seen && other.since <= self.last_seen;
        let has_same_cause = || condition_id(&self.diagnosis().cause) == condition_id(&other.diagnosis().cause);
        is_same_cluster && self.scope != other.scope && overlaps && has_same_cause()
    }
}
