//! Decides whether a longer observation could change the answer of the brief round. It does no I/O, and ranks nothing.

use std::time::Duration;

use qd_core::{Severity, Timestamp};
use qd_diagnosis::{Affected, Detail, Diagnosis, Harm, Mark, Step, Strength, diagnose};
use url::Url;

use crate::{Answer, Outcome, network::Response, path::Path, response, scene::Scene, symptom::NOTICEABLE};

/// Supervisors start a program again within this time, so one that began or ended as recently may be in a loop.
const RESTART_TIME: Duration = Duration::from_secs(3);
/// The marks of a line that reports a state of a peer or of the machine. Measuring that state takes longer.
const SECONDHAND_MARKS: [Mark; 6] = [
    Mark::Systemic,
    Mark::Limit,
    Mark::Peer,
    Mark::ClientLibrary,
    Mark::LastServer,
    Mark::Secondhand,
];

/// Returns whether there are responses, and all have failed in the same way without a wait.
pub(super) fn is_uniform_failure(url: &Url, responses: &[Response]) -> bool {
    let Some(first) = responses.first() else {
        return false;
    };
    let fails_at_once = |own: &Response| own.time < NOTICEABLE && response::failure(url, own).is_some();
    responses
        .iter()
        .all(|own| own.status == first.status && fails_at_once(own))
}

/// Returns whether a service on the path has only just started, or anything is known to be in a crash loop.
pub(super) fn has_restarts(scene: &Scene, path: &Path, start: Timestamp) -> bool {
    let mut processes = path.services().filter_map(|service| service.main());
    let mut facts = scene.window.facts.iter();
    processes.any(|main| scene.sample.start_time(main.id) > start.before(RESTART_TIME))
        || facts.any(|fact| matches!(&fact.detail, Detail::Condition(condition) if condition.is_restart_loop()))
}

/// Returns whether an answer has one confirmed cause, and nothing on the path could displace it.
pub(super) fn is_final(answer: &Answer, path: &Path, start: Timestamp) -> bool {
    // The next host of a fleet is observed while this one repeats its requests, which must then last.
    if answer.outcome != Outcome::Cause || answer.next_hop.is_some() {
        return false;
    }
    let mut problems = diagnose(&answer.facts).diagnoses;
    problems.retain(|diagnosis| diagnosis.severity >= Severity::Warn);
    matches!(&problems[..], [only] if has_earned_its_place(only, path, start))
}

fn has_earned_its_place(diagnosis: &Diagnosis, path: &Path, start: Timestamp) -> bool {
    let cause = &diagnosis.cause;
    let is_outage = match &diagnosis.symptom {
        Some(symptom) => symptom.harm == Harm::Failure && symptom.affected == Affected::Target && !symptom.has_delay(),
        None => cause.condition.is_down,
    };
    let is_cause_or_caller = |hop: Option<usize>| {
        let mut callers = std::iter::successors(cause.hop, |position| path.hops.get(*position)?.caller);
        callers.any(|caller| Some(caller) == hop)
    };
    // Harm travels from a server to its callers, so a condition of a caller is no rival.
    let has_rival = diagnosis.related.iter().any(|other| !is_cause_or_caller(other.hop));
    let mut hops = path.hops.iter().enumerate();
    let has_other_failing_hop = hops.any(|(position, hop)| hop.is_failing && !is_cause_or_caller(Some(position)));
    is_outage && is_well_founded(cause, start) && !has_rival && !has_other_failing_hop
}

fn is_well_founded(cause: &Step, start: Timestamp) -> bool {
    // The findings of passive diagnosis, which have no claim, are incomplete this early.
    let Some(claim) = cause.condition.claim.as_deref() else {
        return false;
    };
    let is_secondhand = claim
        .series
        .as_ref()
        .is_some_and(|series| !series.has(Mark::Tested) && SECONDHAND_MARKS.into_iter().any(|mark| series.has(mark)));
    let may_restart = cause.condition.is_down && cause.since > start.before(RESTART_TIME);
    let is_in_loop = cause.condition.is_restart_loop() || may_restart && !cause.condition.began_earlier;
    cause.strength == Some(Strength::Confirmed) && !is_secondhand && !is_in_loop
}
