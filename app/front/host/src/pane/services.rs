//! The services of the first tab: those that listen, and those that a problem has stopped or affects.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

use qd_core::{Bytes, Severity};
use qd_diagnosis::EntityKind;
use qd_host_model::HostState;
use qd_kit::Line;
use qd_services::{Server, Service};
use qd_ui::Role;
use qd_watch_tables::{Item, Query, Row, Table};

use super::{
    HostView,
    grid::{self, GridColumn, known},
    rows::{accent, severity_role},
    vitals::percent_text,
};

const COLUMNS: [GridColumn<'_>; 8] = [
    GridColumn::text("service", 12, 24),
    GridColumn::text("state", 10, 22),
    GridColumn::number("req/s", 5),
    GridColumn::number("errors", 6),
    GridColumn::number("cpu", 5),
    GridColumn::number("memory", 7),
    GridColumn::text("source", 11, 11),
    GridColumn::rest("ports"),
];
/// The position of the column `source`, which is left out while no service has figures.
const SOURCE: usize = 6;

/// Returns the role of a service's state.
pub(super) fn state_role(service: &Service) -> Option<Role> {
    match (&service.problem, &service.requests) {
        (Some(step), _) if step.depth == 0 || step.condition.is_down => {
            Some(severity_role(step.severity.max(Severity::Warn)))
        }
        (Some(_), _) => Some(Role::TextWarn),
        (_, Some(requests)) if requests.are_failing() => Some(Role::TextWarn),
        (_, Some(requests)) if requests.are_succeeding() => Some(Role::TextOk),
        _ => None,
    }
}

/// Returns a service's CPU use in percent and its memory: those of its cgroup, or else of its processes.
fn usage(service: &Service, state: &HostState) -> (Option<f64>, Option<u64>) {
    let interval = state.interval();
    let has_own_cgroup = matches!(service.entity.kind, EntityKind::Unit | EntityKind::Container);
    let main = service.main().filter(|_| has_own_cgroup);
    let cgroup = main.and_then(|main| state.sample.cgroup(main.info.cgroup.as_ref()?));
    let processes = || service.processes.iter();
    let process_cpu = || {
        processes()
            .filter_map(|process| interval.process_cpu(process))
            .reduce(|a, b| a + b)
    };
    let process_memory = || processes().map(|process| process.rss).reduce(u64::saturating_add);
    (
        cgroup
            .and_then(|cgroup| interval.cgroup_cpu(cgroup))
            .or_else(process_cpu),
        cgroup.and_then(|cgroup| cgroup.working_set).or_else(process_memory),
    )
}

fn cells(table: &Table, row: &Row<'_>, service: &Service, state: &HostState) -> Line {
    let cell = |name: &str| {
        let role = table.kind().column(name).and_then(|column| accent(row, column));
        (row.named_text(name), role.unwrap_or(Role::Text))
    };
    let (cpu, memory) = usage(service, state);
    let ports = Vec::from_iter(service.ports().iter().map(u16::to_string)).join(" ");
    vec![
        cell("service"),
        cell("state"),
        cell("req"),
        cell("errors"),
        known(cpu.map(|cpu| percent_text(Some(cpu)))),
        known(memory.map(|size| Bytes(size).to_string())),
        (row.named_text("source"), Role::TextDim),
        (if ports.is_empty() { "-".to_owned() } else { ports }, Role::TextDim),
    ]
}

/// Returns the number of services. The table has a row for each of their listening processes.
pub(super) fn service_count(table: &Table) -> usize {
    BTreeSet::from_iter(table.rows().filter_map(|row| Some(&row.service()?.entity))).len()
}

/// Returns the heading and the first rows: the causes of problems, their victims, and then the services with work.
pub(super) fn service_lines(table: &Table, state: &HostState, columns: u16, rows: usize) -> (String, Vec<Line>) {
    let mut services = Vec::from_iter(table.rows().filter_map(|row| Some((row, row.service()?))));
    let mut seen = BTreeSet::new();
    services.retain(|&(_, service)| seen.insert(&service.entity));
    services.sort_by_cached_key(|&(_, service)| {
        let problem = service
            .problem
            .as_ref()
            .map(|step| (Reverse(step.depth), step.severity));
        (
            Reverse(problem),
            service.work.rate.is_none(),
            service.processes.is_empty(),
            service.ports().is_empty(),
            service.name(),
        )
    });
    let shown = services.iter().take(rows);
    let mut cells = Vec::from_iter(shown.map(|(row, service)| cells(table, row, service, state)));
    let title = format!("{rows} of {} services", services.len());
    let mut layout = COLUMNS.to_vec();
    if services.len() > rows {
        layout[0].name = &title;
    }
    if services.iter().all(|(_, service)| service.work.rate.is_none()) {
        layout.remove(SOURCE);
        for row in &mut cells {
            row.remove(SOURCE);
        }
    }
    grid::layout(&layout, &cells, columns)
}

impl HostView {
    /// Returns all services, without the peers that only their connections show. It is built once for each snapshot.
    pub(super) fn all_services(&self, state: &Arc<HostState>) -> &Table {
        self.services.get_or_init(|| {
            let services = self
                .facts
                .service_finder(&state.sample)
                .with_container_names(crate::files::FileWatch::container_name)
                .list();
            Table::from_services(services, state, &Query::default())
        })
    }

    /// Returns the processes that listen on a port, the recognised ones first.
    pub(super) fn servers(&self, state: &Arc<HostState>) -> Vec<Arc<Server>> {
        let server = |row: Row<'_>| match row.item {
            Item::Service(server) if !server.ports().is_empty() => Some(Arc::clone(server)),
            _ => None,
        };
        self.all_services(state).rows().filter_map(server).collect()
    }
}
