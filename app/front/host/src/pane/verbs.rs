//! Finds the service that the selected row belongs to, which gives the row the kit's verbs.

use std::sync::Arc;

use qd_host_model::{Change, ChangeKind, Finding, HostState, Process};
use qd_kit::{
    service::ServiceRef,
    verbs::{SelectedService, ServiceVerb},
};
use qd_repair::exact_name;
use qd_services::{Service, ServiceFinder, main_process};
use qd_watch_tables::Item;

use super::{Context, HostView, SERVICES, Selection, links::process_of};
use crate::selection::{from_entity, from_service, from_steps, unit, with_mention, with_start};

pub(super) fn from_process(
    process: &Arc<Process>,
    finder: &ServiceFinder<'_>,
    state: &HostState,
) -> Option<SelectedService> {
    // The pid of a process that has exited may already be another's.
    let process = state
        .sample
        .process(process.id)
        .filter(|process| !process.info.is_kernel_thread)?;
    let mut service = Service::new(finder.entity_of(process));
    service.processes.push(Arc::clone(main_process(&state.sample, process)));
    from_service(&service)
}

/// Returns whether a file is in a service's own directory of /etc, or is named after it there.
fn is_named_after(path: &str, service: &Service) -> bool {
    let top = path
        .strip_prefix("/etc/")
        .and_then(|rest| rest.split(['/', '.']).next());
    let program = service.program().filter(|program| program.is_service());
    top.is_some_and(|top| top == service.name() || program.is_some_and(|program| program.name == top))
}

impl HostView {
    fn finding_service(&self, finding: &Finding, finder: &ServiceFinder<'_>) -> Option<SelectedService> {
        let diagnosis = self.facts.diagnosis(finding);
        let selected = diagnosis.and_then(|diagnosis| from_steps(diagnosis.steps(), finder));
        let selected = selected.or_else(|| unit(finding.unit.as_deref()?))?;
        Some(with_mention(selected, finding))
    }

    fn change_service(&self, change: &Change, state: &Arc<HostState>) -> Option<SelectedService> {
        let table = &self.lists[SERVICES].rows(state).table;
        let only = |fits: &dyn Fn(&Service) -> bool| {
            let mut found = table
                .rows()
                .filter_map(|row| row.service())
                .filter(|service| fits(service));
            let first = found.next()?;
            found.all(|other| other.entity == first.entity).then_some(first)
        };
        let subject = change.subject.as_str();
        match change.kind {
            ChangeKind::File if subject.starts_with('/') && !subject.ends_with('/') => {
                let owner = only(&|service| is_named_after(subject, service));
                let file = SelectedService::for_file(subject).with_own_key(ServiceVerb::Edit, "e");
                Some(match owner {
                    Some(service) => {
                        let file = file
                            .with_service(ServiceRef::Local(exact_name(service)))
                            .with_name(service.name());
                        with_start(file, service)
                    }
                    None => file,
                })
            }
            ChangeKind::Start | ChangeKind::Restart | ChangeKind::Deploy => {
                unit(subject).or_else(|| from_service(only(&|service| service.name() == subject)?))
            }
            _ => None,
        }
    }

    fn item_service(&self, item: &Item, state: &Arc<HostState>) -> Option<SelectedService> {
        let finder = self
            .facts
            .service_finder(&state.sample)
            .with_container_names(crate::files::FileWatch::container_name);
        let of_process = || from_process(process_of(item, state)?, &finder, state);
        match item {
            Item::Finding(finding) => self.finding_service(finding, &finder).or_else(of_process),
            Item::Service(_) => from_service(self.table(SERVICES)?.row_for(item).service()?),
            Item::Unit(row) => unit(&row.name),
            Item::Process(_) | Item::Socket(..) => of_process(),
            Item::Cgroup(cgroup) => {
                let is_member = |process: &&Arc<Process>| process.info.cgroup.as_ref() == Some(&cgroup.path);
                let entity = finder.entity_of(state.sample.processes.iter().find(is_member)?);
                // A login's cgroup has programs, but is no service.
                (entity.kind != qd_diagnosis::EntityKind::Program).then(|| from_entity(&entity, &finder))?
            }
            _ => None,
        }
    }

    pub(super) fn row_service(&self, cx: &Context) -> Option<SelectedService> {
        let state = self.state()?;
        let selected = match cx.selected()? {
            Selection::Change(change) => self.change_service(change, state)?,
            Selection::Item(item) => self
                .item_service(item, state)?
                .with_own_key(ServiceVerb::Logs, "l")
                .with_own_key(ServiceVerb::Why, "W"),
        };
        Some(selected.disabled(self.live_blocker()))
    }
}
