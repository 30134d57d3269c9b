//! Resolves the name that a user typed to a service, or else to a cron job or a program that has ended.

use qd_diagnosis::{Entity, EntityKind, list};
use qd_host_model::postmortem::ServiceState;
use qd_services::{NameMatch, SelectError, Service, select, settings::Launch};
use qd_watch_evidence::{cron_jobs, logged_program, postmortem};
use qd_watch_rules::quote;

use crate::{TargetError, scene::Scene};

/// One wrong letter in a short name scores about this much.
const MIN_SIMILARITY: f64 = 0.8;

/// Returns the services that a name stands for, running or not. Several are instances of one service.
///
/// With the prefix `container:`, only containers count.
pub(crate) fn find(scene: &Scene, target: &str) -> Result<Vec<Entity>, TargetError> {
    let name = target.trim_start_matches("container:");
    let shown = quote(target, 200);
    let services = scene.finder().read_all(&scene.evidence.details);
    let mut candidates = Vec::from_iter(services.iter().filter(|service| service.name_match(target).is_some()));
    if candidates.iter().any(|service| service.entity.name.contains('@')) {
        candidates.retain(|service| !is_umbrella(scene, service));
    }
    // A unit that has never run gives way to the same program, started in another way.
    if candidates.iter().any(|service| service.is_used()) {
        let runs = candidates
            .iter()
            .any(|service| service.name_match(target) == Some(NameMatch::Process));
        let has_run = |unit: &Entity| {
            let record = postmortem(&scene.sample, unit);
            record.state != ServiceState::Unknown && (!runs || record.ended_at.is_some())
        };
        candidates
            .retain(|service| service.is_used() || service.entity.kind != EntityKind::Unit || has_run(&service.entity));
    }
    let mut found = match select(target, candidates) {
        Ok(chosen) => Vec::from_iter(chosen.into_iter().map(|service| service.entity.clone())),
        Err(SelectError::Ambiguous(_, meanings)) => return Err(TargetError::Ambiguous(shown, meanings)),
        Err(_) if name == target => cron_jobs(&scene.sample, Some(name)),
        Err(_) => Vec::new(),
    };
    if found.is_empty() && name == target {
        found.extend(ended_program(scene, name));
    }
    if found.is_empty() {
        return Err(TargetError::NotFound(shown, hint(&services, name)));
    }
    Ok(found)
}

/// Returns whether a service is a unit that only groups the instances of a template, as Debian's `postgresql` does.
fn is_umbrella(scene: &Scene, service: &Service) -> bool {
    let does_nothing = |launch: Launch| {
        launch
            .values("ExecStart")
            .iter()
            .any(|command| command.ends_with("/true"))
    };
    service.entity.kind == EntityKind::Unit && does_nothing(Launch::from_unit(&scene.sample, &service.entity.name))
}

fn ended_program(scene: &Scene, name: &str) -> Option<Entity> {
    let seen = scene.window.facts.iter().map(|fact| &fact.entity);
    let mut programs = seen.filter(|entity| entity.kind == EntityKind::Program);
    let is_named = |entity: &&Entity| entity.name == name || qd_services::display_name(entity, None) == name;
    programs
        .find(is_named)
        .cloned()
        .or_else(|| logged_program(&scene.sample, name))
}

fn hint(services: &[Service], name: &str) -> String {
    let processes = services.iter().flat_map(|service| &service.processes);
    let known = services
        .iter()
        .map(Service::name)
        .chain(processes.map(|process| process.info.display_name()));
    let mut close = Vec::from_iter(known.map(|known| (strsim::jaro_winkler(name, known), known)));
    close.retain(|(score, known)| *score >= MIN_SIMILARITY || known.contains(name));
    close.sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(b.1)));
    close.dedup();
    let next = match list(close.iter().take(3).map(|(_, known)| quote(known, 80))) {
        names if !names.is_empty() => format!("similar names: {names}"),
        _ if name.contains('.') => "for a host, use a URL or HOST:PORT".to_owned(),
        _ => "see `qd host services`".to_owned(),
    };
    format!("no unit, container, program or cron job has this name; {next}")
}
