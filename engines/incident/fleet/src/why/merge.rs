//! Diagnoses the facts of all hosts on a path together, and renders the answer.

use std::net::SocketAddr;

use qd_core::{Severity, Timestamp};
use qd_diagnosis::{Diagnosis, Window, diagnose};
use qd_host_model::Finding;
use qd_why::{Answer, HopTime, Outcome};

use super::{FleetAnswer, leg::Leg};

/// The start of a rule's advice.
const ADVICE_LABEL: &str = "Next: ";

/// Returns the answer for all hosts. `merged` has qd's own observations.
///
/// Without a target, the first host's problems that are not on the path are findings too.
pub(super) fn merge(mut legs: Vec<Leg>, mut merged: Answer, has_target: bool) -> FleetAnswer {
    // The index of each window's leg.
    let mut owners = Vec::new();
    for (index, leg) in legs.iter_mut().enumerate() {
        merged.facts.append(&mut leg.answer.facts);
        owners.resize(merged.facts.len(), index);
    }
    let diagnoses = listed(&merged.facts, &legs, &owners, has_target);
    let problem = diagnoses.first().filter(|first| first.severity >= Severity::Warn);
    let deciding = problem.map_or(0, |problem| owners[problem.cause.window]);
    let Some(Leg { host, answer, .. }) = legs.get(deciding) else {
        return FleetAnswer::default();
    };
    merged.start = answer.start;
    merged.outcome = match problem {
        Some(problem) => Outcome::from_cause(&problem.cause),
        // A host that could not be read may have the target too.
        None if answer.outcome == Outcome::NoProblem && merged.gaps.is_empty() => Outcome::NoProblem,
        None => Outcome::CannotTell,
    };
    let later = Vec::from_iter(legs[deciding + 1..].iter().map(|leg| dead_end(leg, host)));
    for leg in &mut legs {
        add_times(&mut merged.times, leg);
        add_observations(&mut merged, leg);
    }
    merged.timeline.sort_by_key(|event| event.time);

    let mut hosts = Vec::new();
    for diagnosis in &diagnoses {
        let leg = &legs[owners[diagnosis.cause.window]];
        merged.findings.push(render(diagnosis, leg, merged.end));
        hosts.push(leg.host.clone());
    }
    match merged.findings.first_mut().filter(|_| problem.is_some()) {
        Some(first) => first.evidence.extend(later),
        None => merged.gaps.extend(later),
    }
    FleetAnswer { answer: merged, hosts }
}

/// Returns the diagnoses that the question is about, the cause first.
fn listed(windows: &[Window], legs: &[Leg], owners: &[usize], has_target: bool) -> Vec<Diagnosis> {
    let report = diagnose(windows);
    let is_asked_for = |diagnosis: &Diagnosis| {
        !has_target && owners[diagnosis.cause.window] == 0 && diagnosis.severity >= Severity::Warn
    };
    let mut listed = report.diagnoses;
    listed.retain(|diagnosis| {
        let is_on_path = diagnosis.cause.strength.is_some() || legs[owners[diagnosis.cause.window]].is_rendered;
        is_on_path || is_asked_for(diagnosis)
    });
    let has_problem = listed.first().is_some_and(|first| first.severity >= Severity::Warn);
    let rest = listed.split_off(usize::from(has_problem));
    listed.extend(report.elsewhere.into_iter().filter(is_asked_for).chain(rest));
    listed
}

/// Returns the sentence about a host behind the one that has the cause.
fn dead_end(leg: &Leg, deciding_host: &str) -> String {
    let result = match leg.answer.outcome {
        Outcome::NoProblem => "no problem was found",
        Outcome::CannotTell => "too much was hidden",
        _ => "no cause was found",
    };
    let host = &leg.host;
    format!("The path was followed to {host}, where {result}, so the answer of {deciding_host} stands.")
}

/// Renders a diagnosis with the name of its host.
fn render(diagnosis: &Diagnosis, leg: &Leg, now: Timestamp) -> Finding {
    let host = &leg.host;
    let mut finding = qd_why::render(diagnosis, now);
    finding.summary = format!("{host}: {}", finding.summary);
    if let Some(step) = finding
        .advice
        .as_deref()
        .and_then(|advice| advice.strip_prefix(ADVICE_LABEL))
    {
        finding.advice = Some(format!("{ADVICE_LABEL}on {host}: {step}"));
    }
    if leg.is_rendered {
        finding.ended = diagnosis.cause.until;
    }
    finding
}

/// Adds a host's hops. If it has measured any, they replace the previous host's wait for it.
fn add_times(times: &mut Vec<HopTime>, leg: &mut Leg) {
    let wait = leg
        .address
        .and_then(|address| times.iter().position(|hop| hop.name == address.to_string()));
    let own = &mut leg.answer.times;
    for hop in own.iter_mut().filter(|hop| hop.name.parse::<SocketAddr>().is_err()) {
        hop.name = format!("{} on {}", hop.name, leg.host);
    }
    let measured = own
        .iter()
        .filter_map(|hop| hop.time)
        .reduce(std::time::Duration::saturating_add);
    match (wait, measured) {
        (Some(index), Some(measured)) => {
            // The rest is spent in the network, in queues, or in further calls of the same request.
            let total = times[index].time.unwrap_or_default();
            let rest = Some(total.saturating_sub(measured)).filter(|rest| *rest > total / 10);
            (times[index].name, times[index].time) = (format!("other waits for {}", leg.host), rest);
            times.splice(index + usize::from(rest.is_some())..index + 1, own.drain(..));
        }
        (Some(index), None) => times[index].name += &format!(" on {}", leg.host),
        (None, _) => times.append(own),
    }
}

fn add_observations(merged: &mut Answer, Leg { host, answer, .. }: &mut Leg) {
    let texts = answer
        .checks
        .iter_mut()
        .map(|check| &mut check.text)
        .chain(&mut answer.gaps);
    for text in texts.chain(answer.timeline.iter_mut().map(|event| &mut event.source)) {
        *text = if text.is_empty() {
            host.clone()
        } else {
            format!("{host}: {text}")
        };
    }
    merged.checks.append(&mut answer.checks);
    merged.gaps.append(&mut answer.gaps);
    merged.timeline.append(&mut answer.timeline);
    (merged.end, merged.next_hop) = (merged.end.max(answer.end), answer.next_hop);
    for mut sent in answer.sent.drain(..) {
        sent.peer = format!("{} from {host}", sent.peer);
        match merged
            .sent
            .iter_mut()
            .find(|it| it.kind == sent.kind && it.peer == sent.peer)
        {
            Some(known) => known.count = known.count.saturating_add(sent.count),
            None => merged.sent.push(sent),
        }
    }
}
