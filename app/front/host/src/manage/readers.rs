//! Finds the services that read a changed file, and offers to apply it to those that need it.

use qd_command::Failure;
use qd_core::Timestamp;
use qd_diagnosis::{Entity, EntityKind};
use qd_repair::config_files::{Need, Reader};
use qd_repair::{KnownFile, ManagedService};
use qd_services::Service;

use super::{
    Next,
    apply::{self, ChangedFile},
    dialog::{Dialog, Tone, show},
    read_machine,
};

/// Returns whether a service is more than a user's editor or script that has the file among its arguments.
fn is_candidate(service: &Service) -> bool {
    let is_managed = service.entity.kind != EntityKind::Program;
    let is_server = !service.servers.is_empty() || service.program().is_some_and(qd_catalog::Program::is_service);
    service.is_used() && (is_managed || is_server)
}

/// Returns the services besides the `named` one that run or have failed, and have this file among their configuration.
pub(super) fn find(path: &str, named: Option<&ManagedService>) -> Vec<ManagedService> {
    let machine = read_machine();
    let is_named = |service: &Service| named.is_some_and(|named| named.service.entity == service.entity);
    let services = machine.services().into_iter();
    let others = services.filter(|service| is_candidate(service) && !is_named(service));
    let managed = others.map(|service| ManagedService::new(service, machine.clone()));
    managed.filter(|service| reads(service, path)).collect()
}

/// Returns whether a file is among a service's configuration, or is named in its script.
fn reads(service: &ManagedService, path: &str) -> bool {
    let is_this_file = |file: &KnownFile| !file.is_presumed && file.is_named(path);
    if service.known_files().iter().any(is_this_file) {
        return true;
    } else if service.service.entity.kind == EntityKind::Container {
        // Its scripts name the paths of its own file system.
        return false;
    }
    let sample = &service.machine.sample;
    let launches = service.service.read_settings(sample).launches;
    let mut named = launches.iter().flat_map(|launch| launch.script_config_files(sample));
    named.any(|named| named == path)
}

/// Returns the services that a running diagnosis finds failing. Without one, none is known.
fn failing_services() -> Vec<Entity> {
    let Some(session) = crate::cli::session::nearest_update() else {
        return Vec::new();
    };
    let services = session.facts.service_finder(&session.update.state.sample).list();
    let failing = services.into_iter().filter(Service::is_failing);
    failing.map(|service| service.entity).collect()
}

fn describe(service: &ManagedService, failing: &[Entity]) -> Reader {
    Reader {
        started_at: service
            .master()
            .map(|master| service.machine.sample.start_time(master.id)),
        is_failing: failing.contains(&service.service.entity),
        can_reload: service.program().is_some_and(|program| program.can_reload),
    }
}

/// Shows what each service of a shared file needs. Returns those that need the change, the most urgent first.
fn select<'a>(services: &[&'a ManagedService], undone_since: Option<Timestamp>) -> Vec<&'a ManagedService> {
    let failing = failing_services();
    let judge = |service: &&'a ManagedService| (describe(service, &failing).need(undone_since), *service);
    let mut judged = Vec::from_iter(services.iter().map(judge));
    judged.sort_by_key(|(need, _)| *need);
    show(Tone::Plain, "Several services read this file:");
    for (need, service) in &judged {
        let reason = match need {
            Need::Failing if service.master().is_none() => "does not run",
            Need::Failing => "fails",
            Need::RunsReplaced => "started with the replaced version",
            Need::MayHaveReloaded => "may have reloaded the replaced version",
            Need::None => "started before the undone change, and is left as it is",
        };
        show(Tone::Plain, &format!("  {} {reason}", service.name()));
    }
    judged.retain(|(need, _)| *need != Need::None);
    judged.into_iter().map(|(_, service)| service).collect()
}

/// Offers to apply a file to the `named` service and the `others` in turn. A failure of one does not stop the next.
///
/// `undone_since` is when the content that a revert replaced was written.
pub(super) fn offer(
    dialog: &Dialog<'_>,
    named: Option<&ManagedService>,
    others: &[ManagedService],
    file: &ChangedFile,
    undone_since: Option<Timestamp>,
) -> Result<Next, Failure> {
    let mut services = Vec::from_iter(named.into_iter().chain(others));
    if services.is_empty() {
        show(
            Tone::Plain,
            "No service is known to read it. Restart the one that does.",
        );
    } else if services.len() > 1 {
        services = select(&services, undone_since);
    }
    if !dialog.is_interactive() && !services.is_empty() {
        let names = Vec::from_iter(services.iter().map(|service| service.name())).join(", ");
        show(Tone::Plain, &format!("Restart or reload {names} to apply the change."));
        return Ok(Next::Pause);
    }
    let mut result = Ok(Next::Pause);
    for (index, service) in services.iter().enumerate() {
        match apply::after_file_change(dialog, service, file) {
            Ok(edit @ Next::Edit(..)) => return Ok(edit),
            Ok(next) => result = result.and(Ok(next)),
            Err(failure) if index + 1 == services.len() => result = Err(failure),
            Err(failure) => {
                if !failure.text.is_empty() {
                    show(Tone::Error, &failure.text);
                }
                result = Err(Failure::new(failure.status, ""));
            }
        }
    }
    result
}
