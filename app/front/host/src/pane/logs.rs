//! The logs of the selection: in a new tab for `l`, and in the log panes that follow the findings.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::Severity;
use qd_diagnosis::{Diagnosis, EntityKind, ProcessName, Role};
use qd_host_model::{HostState, Process, ProcessId, container_id, short_container_id};
use qd_kit::ActionSpec;
use qd_os::{blocking::BlockingCall, text::escape_line};
use qd_pane::{
    Refused,
    culprit_log::{CulpritLog, LogTarget},
    view::new_tab,
};
use qd_services::{ServiceFinder, display_name};
use qd_watch::HostFacts;
use qd_watch_tables::{Item, Query, Scope, Table, TableKind};

use super::{
    CHANGES, Context, DEVICES, DISKS, FINDINGS, HostView, INTERFACES, SYSTEM, UNITS,
    actions::{Action, NO_ROW, spec_or_reason},
    links::{self, process_of},
    selected_item,
};
use crate::process_logs::{LogQuery, LookupResult, thread_error};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The log panes skip the rows that the user passes faster than this.
const SELECTION_DELAY: Duration = Duration::from_millis(200);
/// The log panes keep a culprit's log for this long when findings come and go by themselves.
const MIN_DISPLAY_TIME: Duration = Duration::from_secs(10);
const MAX_SERVICES_TRIED: usize = 8;

/// The subject of the followers' log. It omits the culprit's pid, which changes with every restart.
#[derive(PartialEq)]
enum Subject {
    /// The finding's key and the name of the program whose logs it has.
    Finding(String, String),
    Services(Vec<ProcessId>),
}

/// The places of a finding's logs that only its diagnosis names.
struct FindingOrigin {
    container: Option<String>,
    unit: Option<String>,
    reporters: Vec<ProcessName>,
}

impl FindingOrigin {
    fn new(diagnosis: &Diagnosis) -> Self {
        let (entity, role) = (&diagnosis.cause.entity, diagnosis.cause.condition.role);
        // A failed container or unit has a log of its own, even without a process.
        let has_log = matches!(entity.kind, EntityKind::Container | EntityKind::Unit) && role != Role::Symptom;
        Self {
            container: (entity.kind == EntityKind::Container).then(|| entity.name.clone()),
            unit: (entity.kind == EntityKind::Unit).then(|| entity.name.clone()),
            reporters: diagnosis.reporters().filter(|_| !has_log).cloned().collect(),
        }
    }

    /// Returns the first reporter that still runs.
    fn reporter<'a>(&self, state: &'a HostState) -> Option<&'a Arc<Process>> {
        self.reporters.iter().find_map(|reporter| {
            let process = state.sample.process_by_pid(reporter.pid?)?;
            let is_same = [process.info.name.as_str(), process.info.display_name()].contains(&reporter.name.as_str());
            is_same.then_some(process)
        })
    }
}

#[derive(Default)]
pub(super) struct LogLookups {
    /// By the finding's key. An ended finding keeps its last origin.
    origins: HashMap<String, FindingOrigin>,
    /// The look-up for `l`, and when it times out.
    requested: Option<(LogQuery, BlockingCall<LookupResult>, Instant)>,
    link: Arc<CulpritLog>,
    subject: Option<Subject>,
    /// When to look the subject's logs up.
    due: Option<Instant>,
    call: Option<BlockingCall<LogTarget>>,
    /// When the followers last switched to a culprit.
    pub(super) switched: Option<Instant>,
    /// The service whose log the followers show without a finding.
    service: Option<ProcessId>,
}

impl LogLookups {
    pub(super) fn new(link: Arc<CulpritLog>) -> Self {
        Self {
            link,
            ..Self::default()
        }
    }

    pub(super) fn note_origins(&mut self, state: &HostState, facts: &HostFacts) {
        let mut known = std::mem::take(&mut self.origins);
        for finding in &state.findings {
            let key = Item::Finding(Arc::clone(finding)).key();
            let origin = facts
                .diagnosis(finding)
                .map(FindingOrigin::new)
                .or_else(|| known.remove(&key));
            self.origins.extend(origin.map(|origin| (key, origin)));
        }
    }

    fn query(&self, item: &Item, state: &Arc<HostState>) -> LogQuery {
        item_query(item, state, self.origins.get(&item.key()))
    }

    /// Withdraws the followers' log, and has it looked up again.
    pub(super) fn reset(&mut self) {
        (self.subject, self.call, self.switched, self.service) = (None, None, None, None);
        self.link.publish(LogTarget::None);
    }
}

/// Returns a container's short ID unless qd runs in it, since its daemon is then out of reach.
fn other_container(id: Option<&str>, state: &HostState) -> Option<String> {
    let own = state.sample.process_by_pid(state.sample.machine.sampler_pid);
    let own = own.and_then(|process| process.info.container_id());
    id.filter(|id| Some(*id) != own)
        .map(|id| short_container_id(id).to_owned())
}

/// Returns the name of a process's service. The sample alone has only a container's ID, which tells less than its program.
fn service_name(process: &Arc<Process>, state: &HostState) -> String {
    let entity = ServiceFinder::new(&state.sample).entity_of(process);
    if entity.kind == EntityKind::Container {
        let name = process
            .info
            .container_id()
            .and_then(crate::files::FileWatch::container_name);
        return name.unwrap_or_else(|| process.info.name.clone());
    }
    display_name(&entity, Some(process)).to_owned()
}

fn process_query(process: &Arc<Process>, state: &HostState) -> LogQuery {
    let parent = state.sample.process_by_pid(process.ppid).map(|parent| parent.id);
    LogQuery {
        name: service_name(process, state),
        process: Some(process.id),
        container: other_container(process.info.container_id(), state),
        parent: parent.filter(|parent| parent.start_ticks <= process.id.start_ticks),
        unit: process.info.unit.clone(),
    }
}

fn oldest_member<'a>(cgroup: &Arc<str>, state: &'a Arc<HostState>) -> Option<&'a Arc<Process>> {
    let query = Query {
        scope: Some(Scope::Cgroup(Arc::clone(cgroup))),
        ..Query::default()
    };
    let members = Table::new(TableKind::Processes, state, &query);
    let ids = members.rows().filter_map(|row| row.item.process_id());
    state.sample.process(ids.min_by_key(|id| id.start_ticks)?)
}

/// Returns where the logs of an item's process, culprit or owner are. A cgroup has those of its oldest process.
fn item_query(item: &Item, state: &Arc<HostState>, origin: Option<&FindingOrigin>) -> LogQuery {
    let process = match item {
        Item::Cgroup(cgroup) => oldest_member(&cgroup.path, state),
        Item::Finding(finding) if finding.culprit.is_none() => origin.and_then(|origin| origin.reporter(state)),
        _ => process_of(item, state),
    };
    let mut query = process.map(|process| process_query(process, state)).unwrap_or_default();
    if let Item::Finding(finding) = item {
        let container = finding.cgroup.as_deref().and_then(container_id);
        query.container = query.container.or(other_container(container, state));
        if let Some(name) = origin.and_then(|origin| origin.container.as_ref()) {
            query.container.get_or_insert_with(|| name.clone());
            query.name.clone_from(name);
        }
        query.unit = finding.unit.clone().or(query.unit).or_else(|| origin?.unit.clone());
        if query.name.is_empty() {
            let culprit = finding.culprit.as_ref().map(|culprit| &culprit.name);
            query.name = culprit.or(finding.unit.as_ref()).unwrap_or(&finding.subject).clone();
        }
    }
    query
}

fn culprit_target(query: LogQuery) -> LogTarget {
    match query.run() {
        Ok(Some(spec)) => LogTarget::Culprit(query.name, spec),
        Ok(None) => LogTarget::None,
        Err(reason) => LogTarget::Hidden(reason.0),
    }
}

/// Returns a service's logs without its access logs, which would keep the session of a healthy machine busy.
fn service_target(query: LogQuery) -> Option<LogTarget> {
    let mut spec = query.run().ok()??;
    let paths = spec.args.get_mut("path")?;
    let is_access_log = |path: &str| path.rsplit('/').next().is_some_and(|name| name.contains("access"));
    *paths = Vec::from_iter(paths.lines().filter(|path| !is_access_log(path))).join("\n");
    let has_paths = !paths.is_empty();
    has_paths.then_some(LogTarget::Service(query.name, spec))
}

impl HostView {
    /// Returns the action of `l`, which every tab has.
    pub(super) fn logs_action(&self, cx: &Context) -> ActionSpec<Action> {
        let query = selected_item(cx).zip(self.state());
        let machine_logs = || ("open the machine's logs", self.link("logs", "logs", &[]));
        let (label, action) = match (cx.tab(), query) {
            (UNITS, _) => {
                let journal = self.journal_action(cx);
                return journal.unwrap_or_else(|| spec_or_reason("l", links::JOURNAL, Err(NO_ROW)));
            }
            (SYSTEM | DISKS | DEVICES | INTERFACES, _) => (
                "show the kernel's log",
                self.link("kernel", "kernel", &[("view", "log")]),
            ),
            (CHANGES, _) | (FINDINGS, None) => machine_logs(),
            (_, None) => ("open its logs", Err(NO_ROW.into())),
            // A cgroup's members are only searched when the key is pressed.
            (_, Some((item, state))) if matches!(item, Item::Cgroup(_)) || !self.logs.query(item, state).is_empty() => {
                ("open its logs", self.logs_link(item.clone()))
            }
            (_, Some((Item::Finding(_), _))) => machine_logs(),
            (_, Some(_)) => ("open its logs", Err("the owner is not visible".into())),
        };
        spec_or_reason("l", label, action)
            .hint("logs")
            .disabled(self.live_blocker())
    }

    /// Opens an item's logs in a new tab once they are found.
    pub(super) fn request_logs(&mut self, item: &Item) -> Result<(), Refused> {
        if self.logs.requested.is_some() {
            return Err("an earlier request has not returned yet".into());
        }
        let query = self.state().map(|state| self.logs.query(item, state));
        let query = query.filter(|query| !query.is_empty());
        let query = query.ok_or("no logs found: it has no visible process")?;
        let call = query.clone().start(Arc::clone(&self.wake))?;
        self.logs.requested = Some((query, call, Instant::now() + LOOKUP_TIMEOUT));
        Ok(())
    }

    /// Handles the look-ups that have returned or timed out.
    pub(super) fn finish_log_lookups(&mut self, cx: &mut Context) {
        if let Some((query, call, deadline)) = self.logs.requested.take() {
            match call.try_take() {
                Some(Ok(Some(spec))) => cx.emit(new_tab(escape_line(&format!("logs {}", query.name)), spec)),
                Some(Ok(None)) => cx.error(query.not_found_message()),
                Some(Err(error)) => cx.error(error),
                None if deadline <= Instant::now() => cx.error("cannot find the logs: reading /proc timed out"),
                None => {
                    cx.redraw_in(deadline.saturating_duration_since(Instant::now()));
                    self.logs.requested = Some((query, call, deadline));
                }
            }
        }
        let Some(target) = self.logs.call.as_ref().and_then(BlockingCall::try_take) else {
            return;
        };
        self.logs.call = None;
        let is_culprit = matches!(target, LogTarget::Culprit(..));
        if let LogTarget::Service(name, _) = &target {
            self.logs.service = self.state().and_then(|state| {
                let servers = self.servers(state);
                let mut processes = servers
                    .iter()
                    .filter_map(|server| state.sample.process(server.process?));
                Some(processes.find(|process| service_name(process, state) == *name)?.id)
            });
        }
        if self.logs.link.publish(target) {
            self.logs.switched = is_culprit.then(Instant::now);
            (self.wake)();
        }
    }

    /// Returns the services whose logs may stand in for a system log. One that is shown stays while it runs.
    fn service_candidates(&self, state: &Arc<HostState>) -> Vec<ProcessId> {
        if !self.logs.link.needs_service() {
            return Vec::new();
        }
        if let Some(shown) = self.logs.service.filter(|id| state.sample.process(*id).is_some()) {
            return vec![shown];
        }
        let processes = self.servers(state).into_iter().filter_map(|server| server.process);
        let others = processes.filter(|id| id.pid != std::process::id());
        others.take(MAX_SERVICES_TRIED).collect()
    }

    /// Looks up the logs of the selected finding's culprit for the panes that follow it, when that has changed.
    pub(super) fn update_followers(&mut self, cx: &mut Context) {
        let is_active = self.logs.link.has_followers() && self.live_blocker().is_none() && cx.tab() == FINDINGS;
        let Some(state) = self.state().filter(|_| is_active).cloned() else {
            return;
        };
        let (now, is_automatic) = (Instant::now(), cx.is_following(FINDINGS));
        let selected = selected_item(cx)
            .filter(|item| matches!(item, Item::Finding(it) if it.severity >= Severity::Warn || !is_automatic))
            .cloned();
        let culprit = selected.as_ref().map(|item| self.logs.query(item, &state));
        let subject = match selected.zip(culprit.as_ref()) {
            Some((item, query)) => Subject::Finding(item.key(), query.name.clone()),
            None => Subject::Services(self.service_candidates(&state)),
        };
        let lookups = &mut self.logs;
        if lookups.subject.as_ref() != Some(&subject) {
            let earliest = lookups.switched.filter(|_| is_automatic);
            let earliest = earliest.map_or(now, |switched| switched + MIN_DISPLAY_TIME);
            lookups.due = Some(earliest.max(now + SELECTION_DELAY));
            (lookups.subject, lookups.call) = (Some(subject), None);
        }
        match lookups.due {
            None => return,
            Some(due) if due > now => return cx.redraw_in(due - now),
            Some(_) => lookups.due = None,
        }
        let services = match &lookups.subject {
            Some(Subject::Services(ids)) => ids.as_slice(),
            _ => &[],
        };
        let services = services.iter().filter_map(|id| state.sample.process(*id));
        let services = Vec::from_iter(services.map(|process| process_query(process, &state)));
        let find = move || match culprit {
            Some(culprit) => culprit_target(culprit),
            None => services.into_iter().find_map(service_target).unwrap_or_default(),
        };
        let wake = Arc::clone(&self.wake);
        match BlockingCall::start(find, move |_| wake()) {
            Ok(call) => lookups.call = Some(call),
            Err(error) => cx.error(thread_error(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_host_model::ProcessInfo;
    use serde_json::json;

    use super::*;

    /// Returns the query for a cause without a culprit, about which a running nginx logs errors.
    fn query_for(kind: &str) -> LogQuery {
        let errors = json!({ "logged": { "reporter": { "name": "nginx", "pid": 7 } } });
        let effect = json!({ "role": "symptom", "causes": [{ "rule": "down" }], "evidence": [errors] });
        let window = json!({ "facts": [
            { "entity": { "kind": kind, "name": "shop-database-1" }, "detail": { "condition": { "rule": "down" } } },
            { "detail": { "condition": effect } },
        ] });
        let facts = HostFacts::new(serde_json::from_value(window).unwrap());
        let (mut state, mut lookups) = (facts.to_state(), LogLookups::default());
        Arc::make_mut(&mut state.sample).processes.push(Arc::new(Process {
            id: ProcessId { pid: 7, start_ticks: 1 },
            info: Arc::new(ProcessInfo {
                name: "nginx".to_owned(),
                ..ProcessInfo::default()
            }),
            ..Process::default()
        }));
        lookups.note_origins(&state, &facts);
        // The finding has ended, and its facts are gone.
        lookups.note_origins(&state, &HostFacts::default());
        lookups.query(&Item::Finding(Arc::clone(&state.findings[0])), &Arc::new(state))
    }

    #[test]
    fn dead_container_opens_its_own_log() {
        let spec = query_for("container").run().unwrap().unwrap();
        assert_eq!(spec.args["path"], "container://shop-database-1");
    }

    #[test]
    fn cause_without_a_log_opens_that_of_its_reporter() {
        assert_eq!(query_for("resource").process.map(|id| id.pid), Some(7));
    }
}
