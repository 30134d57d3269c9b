//! Lists the machine's incidents for the session.

use qd_diagnosis::{Detail, Diagnosis, Entity, EntityKind, Fact, Step};
use qd_host_model::HostState;
use qd_kit::service::ServiceRef;
use qd_pane::incident::{HarmedService, Incident};
use qd_watch::{HostFacts, is_problem};
use qd_why::Target;

/// Returns the key of an incident that harms a service.
pub(crate) fn service_key(entity: &Entity) -> String {
    format!("host service {entity}")
}

/// Returns a step's service, unless its tab could not find it.
fn service_of(step: &Step) -> Option<HarmedService> {
    let name = match step.entity.kind {
        EntityKind::Unit | EntityKind::Container => step.entity.name.as_str(),
        // Nothing knows a program that has exited and has no supervisor.
        EntityKind::Program if !step.condition.is_down => step.name(),
        _ => step.entity.guest_name()?,
    };
    // A process can name itself `example.org:80`, or after another's pid.
    let is_name = matches!(name.parse(), Ok(Target::Name(_)));
    is_name.then(|| HarmedService::new(step.name(), ServiceRef::Local(name.to_owned())))
}

/// Returns the victim that is closest to the cause, since the repair is usually there.
fn harmed_service(diagnosis: &Diagnosis) -> Option<HarmedService> {
    diagnosis.victims().find_map(service_of)
}

fn incident(fact: &Fact, state: &HostState, facts: &HostFacts) -> Option<Incident> {
    let Detail::Incident(tracked) = &fact.detail else {
        return None;
    };
    let mut incident = Incident::default();
    incident.id.clone_from(&tracked.id);
    (incident.since, incident.ended) = (fact.since, fact.until);
    let causes = tracked.findings.iter();
    incident.keys = causes
        .map(|finding| format!("host finding {} {}", finding.rule, finding.subject))
        .collect();
    // The findings are ordered by severity.
    let mut problems = state.findings.iter().filter(|finding| is_problem(finding));
    let Some(finding) = problems.find(|finding| facts.incident(finding).is_some_and(|own| own.id == tracked.id)) else {
        return Some(incident);
    };
    (incident.severity, incident.began_earlier) = (finding.severity, finding.began_earlier);
    incident.summary.clone_from(&finding.summary);
    incident.rule.clone_from(&finding.rule);
    incident.subject.clone_from(&finding.subject);
    if let Some(diagnosis) = facts.diagnosis(finding) {
        incident.is_outage = diagnosis.is_outage();
        incident.service = harmed_service(diagnosis);
        let victims = diagnosis.victims();
        incident.keys.extend(victims.map(|step| service_key(&step.entity)));
    }
    Some(incident)
}

/// Returns the open and the recently ended incidents. The facts are diagnosed only while one is open.
pub(super) fn list(state: &HostState, facts: &HostFacts) -> Vec<Incident> {
    let all = facts.window().into_iter().flat_map(|window| &window.facts);
    all.filter_map(|fact| incident(fact, state, facts)).collect()
}
