//! The pane's keys, and the actions that stay within the pane.

use std::{mem, sync::Arc};

use qd_host_model::{ChangeKind, Process};
use qd_kit::{ActionSpec, PaneEvent, line, verbs::ServiceVerb};
use qd_mux::PaneSpec;
use qd_os::text::escape_line;
use qd_pane::{Refused, view::new_tab};
use qd_ui::Role;
use qd_watch_tables::{Column, Item, Scope, Sort, command_line, edge_text};

use super::{
    Context, DEVICES, DISKS, FINDINGS, HostView, INTERFACES, NETWORK, PROCESSES, SERVICES, Selection,
    links::{process_label, process_of},
    live::{self, Signal},
    rows::{Origin, edge_role, shown_columns},
    selected_item,
};

pub(super) const NO_ROW: &str = "no row is selected";

#[derive(Clone)]
pub(super) enum Action {
    Describe,
    FollowTop,
    ShowEnded,
    Sort,
    ToggleTree,
    ShowPanel(usize),
    ShowNotices,
    ShowConnections,
    Copy(String),
    ShowProcess(Arc<Process>),
    /// Lists the processes of a cgroup or unit, which the text names.
    ShowMembers(Scope, String),
    ShowSockets(Arc<Process>),
    OpenLogs(Item),
    /// Opens a pane in a new tab with this name, since this pane may be too small to share its space.
    OpenPane(String, Box<PaneSpec>),
    /// Edits the changed file that is selected.
    EditFile,
    ChooseSignal(Arc<Process>),
    ConfirmSignal(Arc<Process>, Signal),
    SendSignal(Arc<Process>, Signal),
}

/// Creates an action, or a disabled one with the reason why there is none.
pub(super) fn spec_or_reason(
    keys: &'static str,
    label: impl Into<std::borrow::Cow<'static, str>>,
    action: Result<Action, impl Into<String>>,
) -> ActionSpec<Action> {
    match action {
        Ok(action) => ActionSpec::new(keys, label, action),
        Err(reason) => ActionSpec::new(keys, label, Action::Describe).disabled(Some(reason)),
    }
}

impl HostView {
    /// Returns the selected process, culprit or owner, which may have exited.
    fn selected_process(&self, cx: &Context) -> Result<Arc<Process>, &'static str> {
        let (item, state) = selected_item(cx).zip(self.state()).ok_or(NO_ROW)?;
        process_of(item, state).cloned().ok_or(match item {
            Item::Finding(finding) if finding.culprit.is_none() => "this finding has no culprit",
            Item::Finding(_) => "the culprit was never seen running",
            _ => "the owner is not visible",
        })
    }

    pub(super) fn is_running(&self, process: &Process) -> bool {
        self.state()
            .is_some_and(|state| state.sample.process(process.id).is_some())
    }

    pub(super) fn action_specs(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let (tab, spec) = (cx.tab(), ActionSpec::new);
        let mut all = Vec::from_iter(self.enter_action(cx));
        if let Some(Item::Service(service)) = selected_item(cx) {
            all.extend(self.service_actions(service));
        }
        all.extend(self.database_action(cx));
        all.extend([self.logs_action(cx), self.why_action(cx)]);
        if matches!(tab, FINDINGS | PROCESSES | NETWORK | SERVICES) {
            all.extend(self.process_actions(cx));
        }
        all.extend(self.machine_actions(cx));
        if matches!(cx.selected(), Some(Selection::Change(change)) if change.kind == ChangeKind::File) {
            let edit = spec("e", "edit the file", Action::EditFile).hint("edit");
            let edit = edit.require(self.row_service(cx).is_some(), "this is a directory");
            all.push(edit.disabled(self.live_blocker()));
        }
        let list = self.lists.get(tab);
        if list.is_some_and(|list| list.kind.has_tree()) {
            all.push(spec("x", "switch between the list and the tree", Action::ToggleTree).hint("tree"));
        }
        match tab {
            DISKS => all.push(spec("B", "list the block devices", Action::ShowPanel(DEVICES)).hint("devices")),
            NETWORK => all.push(spec("I", "list the interfaces", Action::ShowPanel(INTERFACES))),
            SERVICES => all.push(spec("E", "list who connects to whom", Action::ShowConnections).hint("connections")),
            _ => {}
        }
        all.extend(list.map(|_| spec("S", "sort by the next column", Action::Sort).hint("sort")));
        let copy = cx.selected().map(|selection| {
            Action::Copy(match selection {
                Selection::Item(item) => self.copied_text(item, cx),
                Selection::Change(change) => {
                    escape_line(&format!("{} {} {}", change.time, change.subject, change.summary))
                }
            })
        });
        all.push(spec_or_reason("y", "copy the selected row", copy.ok_or(NO_ROW)));
        let notices = spec("i", "show what is hidden, stale or not recorded", Action::ShowNotices);
        all.push(notices.require(self.state().is_some(), "there is no sample"));
        if list.is_some() && !cx.is_detail_focused() {
            let start = spec("g g, Home", "go to the start", Action::FollowTop);
            all.push(start.short("start").keys_only());
        }
        // A small pane only draws the part that has the focus.
        if self.is_small() && !cx.is_detail_open() && cx.selected().is_some() {
            all.push(spec("d", "describe the selected row", Action::Describe));
        }
        all
    }

    /// Returns whether the selected row stands for several ended findings.
    fn is_fold_selected(&self, cx: &Context) -> bool {
        let state = self.state().filter(|_| cx.tab() == FINDINGS && !cx.is_detail_open());
        let fold = state.and_then(|state| self.lists[FINDINGS].rows(state).fold.as_ref());
        fold.zip(selected_item(cx))
            .is_some_and(|(fold, item)| fold.count > 1 && fold.key == item.key())
    }

    /// Lists each ended finding, or folds them into one line. Returns whether that is a change.
    pub(super) fn show_ended(&mut self, is_shown: bool) -> bool {
        let list = &mut self.lists[FINDINGS];
        list.invalidate();
        self.version += 1;
        mem::replace(&mut list.shows_ended, is_shown) != is_shown
    }

    /// Returns the action of Enter where it does not open the details.
    fn enter_action(&self, cx: &Context) -> Option<ActionSpec<Action>> {
        if self.is_fold_selected(cx) {
            return Some(ActionSpec::new("Enter", "list the ended findings", Action::ShowEnded).hint("list"));
        }
        let members = |scope, label| ("show its processes", "processes", Action::ShowMembers(scope, label));
        let cgroup_members = |path: &Arc<str>| members(Scope::Cgroup(Arc::clone(path)), format!("cgroup {path}"));
        let process = || self.selected_process(cx).ok().map(Action::ShowProcess);
        let (label, hint, action) = match selected_item(cx)? {
            Item::Cgroup(cgroup) => cgroup_members(&cgroup.path),
            Item::Unit(unit) => members(Scope::Unit(unit.name.clone()), unit.name.clone()),
            Item::Socket(..) => ("show its process", "process", process()?),
            Item::Finding(finding) if cx.is_detail_focused() && finding.culprit.is_none() => {
                cgroup_members(finding.cgroup.as_ref()?)
            }
            Item::Finding(_) | Item::Service(_) if cx.is_detail_focused() => {
                ("show it in the process list", "process", process()?)
            }
            _ => return None,
        };
        Some(ActionSpec::new("Enter", label, action).hint(hint))
    }

    fn process_actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let selected = self.selected_process(cx);
        let running = selected.clone().and_then(|process| {
            let is_running = self.is_running(&process);
            is_running.then_some(process).ok_or("the process is not running")
        });
        let live = self.live_blocker().map_or_else(|| running.clone(), Err);
        let mut all = vec![spec_or_reason("C", "show its sockets", running.map(Action::ShowSockets)).hint("sockets")];
        all.extend(self.probe_actions(&live));
        let terminate = |process| Action::ConfirmSignal(process, live::TERMINATE);
        let (terminate, choose) = (live.clone().map(terminate), live.map(Action::ChooseSignal));
        all.push(spec_or_reason("D", "kill the process with SIGTERM\u{2026}", terminate).hint("kill"));
        all.push(spec_or_reason("", "send another signal\u{2026}", choose));
        all
    }

    fn copied_text(&self, item: &Item, cx: &Context) -> String {
        match item {
            Item::Process(process) => format!("{} {}", process.id.pid, command_line(process).unwrap_or_default()),
            Item::Finding(finding) => {
                let culprit = finding.culprit.iter().map(qd_watch_tables::culprit_label);
                let since = format!("since {}", finding.since);
                let head = Vec::from_iter([finding.summary.clone()].into_iter().chain(culprit).chain([since]));
                [vec![head.join("; ")], finding.evidence.clone()].concat().join("\n")
            }
            _ => cx.selected_row().map_or("", |row| row.cell_text(0)).trim().to_owned(),
        }
    }

    pub(super) fn run(&mut self, action: Action, cx: &mut Context) -> Result<(), Refused> {
        let tab = cx.tab();
        match action {
            Action::Describe => cx.focus_detail(),
            Action::FollowTop => _ = self.change_list(tab, cx),
            Action::ShowEnded => {
                // The list has more room once the selection no longer follows the first row.
                if let Some(key) = selected_item(cx).map(Item::key) {
                    cx.select(key);
                }
                self.show_ended(true);
            }
            Action::Sort => self.sort_by_next_column(cx),
            Action::ToggleTree => {
                // The selection stays on its row, whose place in the tree is the point of the switch.
                let key = cx.selected_row().map(|row| row.key.clone());
                let query = &mut self.change_list(tab, cx).query;
                query.is_tree ^= true;
                if let Some(key) = key {
                    cx.select(key);
                }
            }
            Action::ShowPanel(panel) => cx.show_tab(panel),
            Action::ShowNotices => {
                let notices = self
                    .all_notices()
                    .into_iter()
                    .chain([self.assessment.checked_sentence()]);
                let lines = notices.flat_map(|notice| [line(escape_line(&notice), Role::Text), Vec::new()]);
                cx.show_page("notices", lines.collect());
            }
            Action::ShowConnections => {
                let edges = self.state().map(|state| self.service_edges(state));
                let edges = edges
                    .filter(|edges| !edges.is_empty())
                    .ok_or("no TCP connections are open")?;
                let lines = edges
                    .iter()
                    .map(|edge| line(escape_line(&edge_text(edge)), edge_role(edge)));
                cx.show_page("connections", lines.collect());
            }
            Action::Copy(text) => {
                cx.emit(PaneEvent::Clipboard(text.into_bytes()));
                cx.info("copied");
            }
            Action::ShowProcess(process) => {
                self.jump(PROCESSES, None, process_label(&process), cx);
                let item = Item::Process(process);
                cx.select(item.key());
                cx.focus_detail();
                self.lists[PROCESSES].kept = Some((0, item));
            }
            Action::ShowMembers(scope, label) => self.jump(PROCESSES, Some(scope), label, cx),
            Action::ShowSockets(process) => {
                let (scope, label) = (Scope::Sockets(process.id, Vec::new()), process_label(&process));
                self.jump(NETWORK, Some(scope), format!("sockets of {label}"), cx);
                self.request_details(&process);
            }
            Action::OpenLogs(item) => self.request_logs(&item)?,
            Action::OpenPane(name, spec) => cx.emit(new_tab(escape_line(&name), *spec)),
            Action::EditFile => {
                let selected = self.row_service(cx).ok_or(NO_ROW)?;
                cx.run_service_verb(ServiceVerb::Edit, &selected).map_err(Refused)?;
            }
            Action::ChooseSignal(process) => live::choose_signal(process, cx),
            Action::ConfirmSignal(process, signal) => self.confirm_signal(process, signal, cx),
            Action::SendSignal(process, signal) => self.send_signal(process, signal)?,
        }
        Ok(())
    }

    /// Cycles through the amounts, then the other columns, and then restores the default order.
    fn sort_by_next_column(&mut self, cx: &mut Context) {
        let list = self.change_list(cx.tab(), cx);
        let columns = shown_columns(list.kind).filter(|column| !column.key.is_empty());
        let (mut cycle, others): (Vec<&Column>, Vec<&Column>) = columns.partition(|column| column.format.is_amount());
        cycle.extend(others);
        let current = list.query.order(list.kind).first().map(|sort| sort.column.label);
        let index = cycle.iter().position(|column| Some(column.label) == current);
        let next = cycle.get(index.map_or(0, |index| index + 1));
        list.query.sort = next.map(|column| Sort::natural(column)).into_iter().collect();
        cx.info(next.map_or("default order".to_owned(), |column| {
            format!("sorted by {}", column.label)
        }));
    }

    /// Shows another tab without its filter, until Esc returns.
    fn jump(&mut self, tab: usize, scope: Option<Scope>, label: String, cx: &mut Context) {
        let from = cx.tab();
        if let Some(row) = cx.selected_row() {
            cx.select(row.key.clone());
        }
        let list = self.change_list(tab, cx);
        let filter = (mem::take(&mut list.filter_text), mem::take(&mut list.query.filter));
        let earlier = list.origin.take();
        list.origin = Some(Origin {
            tab: earlier
                .as_ref()
                .filter(|_| from == tab)
                .map_or(from, |origin| origin.tab),
            label,
            filter: earlier.map_or(filter, |origin| origin.filter),
        });
        list.query.scope = scope;
        cx.close_detail();
        cx.show_tab(tab);
    }

    /// Undoes the jump to the current tab. Returns false if there was none.
    pub(super) fn return_to_origin(&mut self, cx: &mut Context) -> bool {
        let Some(origin) = self.lists[cx.tab()].origin.take() else {
            return false;
        };
        let list = self.change_list(cx.tab(), cx);
        ((list.filter_text, list.query.filter), list.query.scope) = (origin.filter, None);
        cx.show_tab(origin.tab);
        true
    }
}
