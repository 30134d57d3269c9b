//! Chooses the panes that follow a service.

use std::{collections::BTreeMap, time::Duration};

use qd_diagnosis::EntityKind;
use qd_history::DeployKind;
use qd_host_model::Finding;
use qd_mux::PaneSpec;
use qd_pane::{companions::Role, view::pane_spec};
use qd_services::Service;
use qd_watch::map::Profile;

use super::stores::Store;

/// An edit is a likely cause if the problem began within this time after it. A restart may follow an edit late.
const MAX_EDIT_LEAD: Duration = Duration::from_secs(10 * 60);

type Described<'a> = (&'a Service, &'a Profile);

pub(super) fn titled(mut spec: PaneSpec, purpose: &str, name: &str) -> PaneSpec {
    spec.name = Some(format!("{purpose} \u{25b8} {}", qd_os::text::escape_line(name)));
    spec
}

/// Returns the pane for each role that has something to show. `callees` has the failing ones first.
pub(super) fn wanted(
    (service, profile): Described<'_>,
    callees: &[Described<'_>],
    store: Option<&Store>,
) -> BTreeMap<Role, PaneSpec> {
    let mut panes = BTreeMap::new();
    if let Some(reference) = &profile.reference {
        let is_down_server = service.processes.is_empty() && !profile.listeners.is_empty();
        let has_work = profile.has_served || is_down_server || qd_services_view::trend::has_work(&profile.name);
        let has_requests = has_work && profile.store_pane.is_none();
        let is_hidden = service.entity.kind == EntityKind::Resource && profile.guest.is_none();
        for (role, kind, is_wanted) in [
            (Role::Requests, "traffic", has_requests),
            (Role::Logs, "logs", !is_hidden && profile.guest.is_none()),
            (Role::Files, "files", !profile.files.is_empty()),
        ] {
            if is_wanted {
                let spec = pane_spec(kind, &[("service", reference.as_str())]);
                panes.insert(role, titled(spec, kind, &profile.name));
            }
        }
    }
    panes.extend(store.map(|store| (Role::Store, store.pane.clone())));
    let mut profiles = [profile].into_iter().chain(callees.iter().map(|(_, callee)| *callee));
    if let Some(guest) = profiles.find_map(|profile| profile.guest.as_deref()) {
        panes.insert(
            Role::Console,
            titled(pane_spec("guests", &[("console", guest)]), "console", guest),
        );
    }
    // A shell that started before its directory is known would be replaced at once.
    if profile.is_surveyed {
        let shell = PaneSpec {
            cwd: profile.directory.clone(),
            name: Some("shell".to_owned()),
            ..PaneSpec::default()
        };
        let shell = match &profile.directory {
            Some(directory) => titled(shell, "shell", directory),
            None => shell,
        };
        panes.insert(Role::Shell, shell);
    }
    panes
}

/// Returns the one of `panes` that holds the cause of the service's problem, or else its requests.
pub(super) fn most_relevant(
    panes: &BTreeMap<Role, PaneSpec>,
    (service, profile): Described<'_>,
    store: Option<&Store>,
    finding: Option<&Finding>,
) -> Option<Role> {
    let start = finding.map(|finding| finding.since);
    let has_changed_file = start
        .zip(profile.edited_at)
        .is_some_and(|(start, edited_at)| start.since(edited_at) < MAX_EDIT_LEAD);
    let is_store_at_fault = store.is_some_and(Store::shows_cause);
    let mut compared = service
        .judged_deploy
        .iter()
        .flat_map(|judged| &judged.comparison.routes);
    let has_worse_route = compared.any(|route| route.is_worse()) && !profile.is_down(service);
    // The files of a release change with it, but only the comparison shows what it has broken.
    let has_bad_release = (service.judged_deploy.as_ref()).is_some_and(|judged| {
        judged.is_regression() && !matches!(judged.deploy.kind, DeployKind::Settings | DeployKind::Restart)
    });
    let preferences = [
        (Role::Store, is_store_at_fault),
        (Role::Requests, has_bad_release && !profile.is_down(service)),
        (Role::Files, has_changed_file),
        (Role::Requests, has_worse_route),
        (Role::Console, profile.guest.is_some()),
        (Role::Logs, service.is_failing() || profile.is_down(service)),
        (Role::Requests, true),
        (Role::Store, profile.store_pane.is_some()),
        (Role::Logs, true),
    ];
    let mut fitting = preferences
        .into_iter()
        .filter(|(_, is_fitting)| *is_fitting)
        .map(|(role, _)| role);
    fitting.find(|role| panes.contains_key(role))
}
