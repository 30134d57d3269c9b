//! The pane's side of the kit: snapshots, filters, the title and the status line.

use std::{sync::Arc, time::Duration};

use qd_core::{Filter, Handle, HumanDuration, TimeContext, Timestamp};
use qd_diagnosis::{Coverage, text};
use qd_kit::{
    ActionSpec, Canvas, Chart, Choice, Detail, DialogHooks, FilterHooks, FilterPrompt, InputError, Line, OverviewHooks,
    Row, RowHooks, RowSource, Tab, TableAreas, TimeHooks, View, ViewHooks, format, guard::Access, line,
};
use qd_pane::view::no_match_text;
use qd_tty::{Rect, Size};
use qd_ui::Role;
use qd_watch_tables::{Item, Query, Row as TableRow, Sort, Table};

use super::{
    CGROUPS, CHANGES, Context, DISKS, FINDINGS, HostView, NETWORK, PROCESSES, SERVICES, Selection, UNITS,
    actions::Action, changes, detail::describe_change, rows, selected_item, source::HostData,
};

/// A live sample that is older than this is reported as stale.
const STALE_AGE: Duration = Duration::from_secs(10);
const MIN_NOTICES_WIDTH: u16 = 100;

impl HostView {
    /// Follows the time cursor and takes the source's snapshot. Rows are only discarded here, and rebuilt when shown.
    fn take_snapshot(&mut self, cx: &mut Context) {
        let has_moved = std::mem::replace(&mut self.at, cx.time()) != self.at;
        if has_moved {
            self.source.set_time(self.at);
        }
        let HostData {
            snapshot,
            changes,
            mut facts,
        } = self.source.data();
        let live = snapshot.state.as_ref().filter(|_| self.live_blocker().is_none());
        let is_stale = live.is_some_and(|state| qd_kit::now().at.since(state.sample.time) >= STALE_AGE);
        if !has_moved && is_stale == self.is_stale && Arc::ptr_eq(&snapshot, &self.snapshot) {
            return;
        }
        if is_stale {
            facts.add_gap(Coverage::hidden("new samples", text!("Sampling has stalled")));
        }
        self.assessment = snapshot
            .state
            .as_ref()
            .map(|state| facts.assess(state))
            .unwrap_or_default();
        if let Some(state) = live {
            self.logs.note_origins(state, &facts);
        }
        (self.facts, self.is_stale) = (facts, is_stale);
        (self.snapshot, self.changes, self.version) = (snapshot, changes, self.version + 1);
        let tab = cx.tab();
        if tab == CHANGES && cx.selected_index() == 0 && !cx.is_detail_open() && !cx.has_dialog() {
            // No row has this key, so the selection stays on the first row as newer changes arrive.
            cx.select("");
        }
        if let Some(item) = selected_item(cx).filter(|_| tab == FINDINGS || tab == PROCESSES) {
            self.lists[tab].kept = (!cx.is_following(tab)).then(|| (cx.selected_index(), item.clone()));
        }
        // A finding is detected some seconds after it began, so the state at its start lacks it.
        let is_at_start = |item: &Item| matches!(item, Item::Finding(finding) if Some(finding.since) == self.at);
        self.lists[FINDINGS].kept.take_if(|(_, item)| !is_at_start(item));
        self.lists.iter_mut().for_each(rows::List::invalidate);
        self.lists[SERVICES].facts = self.facts.clone();
        self.services.take();
    }

    fn sample_time(&self) -> Timestamp {
        self.state().map(|state| state.sample.time).unwrap_or_default()
    }

    pub(super) fn table(&self, tab: usize) -> Option<&Table> {
        Some(&self.lists.get(tab)?.rows(self.state()?).table)
    }

    /// Returns what is hidden, stale or not recorded.
    pub(super) fn all_notices(&self) -> Vec<String> {
        let Some(state) = self.state() else { return Vec::new() };
        let hidden = Vec::from_iter(
            self.assessment
                .hidden()
                .filter(|_| !self.is_checking())
                .map(ToString::to_string),
        );
        let others = state.sample.notices.iter().filter(|notice| !hidden.contains(notice));
        self.snapshot
            .notice
            .iter()
            .chain(&hidden)
            .chain(others)
            .cloned()
            .collect()
    }

    fn tab_summary(&self, tab: usize) -> Option<String> {
        if tab == CHANGES {
            return Some(format::plural(self.changes.len() as u64, "change") + " in 24 hours");
        }
        let (list, count) = (&self.lists[tab], format::grouped(self.table(tab)?.total() as u64));
        let order = list.query.order(list.kind);
        let order = order
            .first()
            .map(|sort| format!(" by {}", sort.column.label))
            .unwrap_or_default();
        Some(match tab {
            _ if list.origin.is_some() => "Esc goes back".to_owned(),
            PROCESSES | CGROUPS => format!("{count} {}{order}", list.kind.as_str()),
            SERVICES => "nothing is contacted until you open it".to_owned(),
            _ => return None,
        })
    }
}

impl View for HostView {
    type Item = Selection;
    type Action = Action;
    const KIND: &'static str = "host";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().time().overview().dialog();

    fn title(&self, cx: &Context) -> String {
        let hostname = self.state().map(|state| state.sample.machine.hostname.as_str());
        let origin = self
            .lists
            .get(cx.tab())
            .and_then(|list| Some(list.origin.as_ref()?.label.as_str()));
        Vec::from_iter(["host"].into_iter().chain(hostname).chain(origin)).join(" \u{25b8} ")
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        self.action_specs(cx)
    }

    fn selected_service(&self, cx: &Context) -> Option<qd_kit::verbs::SelectedService> {
        self.row_service(cx)
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Describe
            | Action::FollowTop
            | Action::ShowEnded
            | Action::Sort
            | Action::ToggleTree
            | Action::ShowPanel(_)
            | Action::ShowNotices
            | Action::ShowConnections
            | Action::Copy(_)
            | Action::ShowProcess(_)
            | Action::ShowMembers(..)
            | Action::ShowSockets(_)
            | Action::OpenLogs(_)
            | Action::OpenPane(..) => Access::Read,
            Action::EditFile | Action::ChooseSignal(_) | Action::ConfirmSignal(..) | Action::SendSignal(..) => {
                Access::Change
            }
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        Ok(self.run(action, cx)?)
    }

    /// The past can be shown whatever the state of the engine.
    fn engine(&self) -> Option<&dyn Handle> {
        self.source.engine().filter(|_| self.at.is_none())
    }

    fn update(&mut self, cx: &mut Context) {
        // The row that a menu or question refers to must not change under it.
        let may_move = cx.has_dialog() && cx.is_following(cx.tab());
        if let Some(row) = cx.selected_row().filter(|_| may_move) {
            cx.select(row.key.clone());
        }
        self.take_snapshot(cx);
        self.select_revealed(cx);
        self.poll_requests(cx);
        self.poll_service_files(cx);
        self.poll_change_diff(cx);
        self.finish_log_lookups(cx);
        self.update_followers(cx);
        for tab in [cx.main_tab(), cx.tab()] {
            if tab == CHANGES {
                self.tabs[tab] = changes::tab(&self.changes, self.sample_time());
            } else if !std::mem::replace(&mut self.lists[tab].is_measured, true) {
                let columns = rows::columns(self.lists[tab].kind, self.table(tab));
                self.tabs[tab].set_columns(columns);
                cx.mark_sort(tab, self.lists[tab].sort());
            }
        }
        if self.live_blocker().is_none() {
            cx.redraw_in(STALE_AGE);
        }
    }

    fn selection_changed(&mut self, cx: &mut Context) {
        self.update_followers(cx);
        self.poll_service_files(cx);
        self.poll_change_diff(cx);
    }

    fn back(&mut self, cx: &mut Context) -> bool {
        let is_unfiltered = self.lists.get(cx.tab()).is_some_and(|list| list.filter_text.is_empty());
        if is_unfiltered && cx.tab() == FINDINGS && self.show_ended(false) {
            self.change_list(FINDINGS, cx);
            return true;
        }
        is_unfiltered && self.return_to_origin(cx)
    }

    fn rows(&self, tab: usize) -> Vec<Row<Selection>> {
        let changes = self.changes.iter().filter(|_| tab == CHANGES);
        changes.map(|change| changes::row(change, self.sample_time())).collect()
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, tab: usize) -> String {
        if tab == CHANGES && self.state().is_some() {
            return "no changes of packages, /etc, services or logins are known".to_owned();
        }
        let Some(table) = self.table(tab) else {
            return self.missing_state_text();
        };
        match tab {
            _ if table.total() > 0 => no_match_text(table.total() as u64),
            _ if self.lists[tab].origin.is_some() => format!("no {} are visible", table.kind().as_str()),
            UNITS => "no systemd units found".to_owned(),
            _ => format!("no {} found", table.kind().as_str()),
        }
    }

    fn detail(&self, width: u16, cx: &Context) -> Option<Detail> {
        Some(match cx.selected()? {
            Selection::Item(item) => self.describe(self.lists.get(cx.tab())?.kind, item, self.state()?, width),
            Selection::Change(change) => self.with_diff(describe_change(change, self.state()?, width), change),
        })
    }

    fn detail_version(&self, _: &Context) -> Option<u64> {
        Some(self.version)
    }

    fn row_filter(&self, cx: &Context) -> Option<String> {
        if let Selection::Change(change) = cx.selected()? {
            return Some(format!("kind:{}", change.kind.as_str()));
        }
        let kind = self.lists.get(cx.tab())?.kind;
        let column = match cx.tab() {
            FINDINGS => kind.column("rule"),
            NETWORK => kind.column("process"),
            _ => kind.columns().first(),
        }?;
        let value = self
            .table(cx.tab())?
            .row_for(selected_item(cx)?)
            .value(column)
            .to_string();
        (!value.is_empty()).then(|| format!("{}:{}", column.field(), format::filter_value(&value)))
    }

    fn status(&self, cx: &Context) -> String {
        let Some(state) = self.state() else {
            return String::new();
        };
        let text = self.lists.get(cx.tab()).map_or("", |list| &list.filter_text);
        let filter = (!text.is_empty()).then(|| self.table(cx.tab())).flatten();
        let filter = filter.map(|table| format::filter_status(text, table.matches() as u64, table.total() as u64));
        let time = self
            .live_blocker()
            .map(|_| format!("at {}", format::clock(state.sample.time)));
        Vec::from_iter(filter.into_iter().chain(self.verdict_status()).chain(time)).join(" \u{b7} ")
    }

    fn summary(&self, cx: &Context) -> Option<Line> {
        let text = self
            .tab_summary(cx.tab())
            .filter(|_| !self.is_small() && !cx.is_detail_open());
        text.map(|text| line(text, Role::TextDim))
    }
}

impl RowHooks for HostView {
    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<Selection>> {
        Some(self.lists.get(tab)?.rows(self.state()?))
    }

    fn sort_by(&mut self, tab: usize, sort: qd_kit::Sort, cx: &mut Context) -> bool {
        let column = self
            .lists
            .get(tab)
            .and_then(|list| rows::shown_columns(list.kind).nth(sort.column));
        let Some(column) = column.filter(|column| !column.key.is_empty()) else {
            return false;
        };
        self.change_list(tab, cx).query.sort = vec![Sort {
            column,
            is_descending: sort.is_descending,
        }];
        true
    }
}

impl FilterHooks for HostView {
    fn filter(&self, tab: usize) -> Option<String> {
        Some(self.lists.get(tab)?.filter_text.clone())
    }

    fn set_filter(&mut self, text: &str, cx: &mut Context) -> Result<(), InputError> {
        let filter = Filter::checked(text, &self.lists[cx.tab()].kind.schema(), &self.present())?;
        // A misspelt field would match nothing, which looks like a healthy machine.
        if !filter.warnings().is_empty() {
            return Err(filter.warnings().to_vec().into());
        }
        let list = self.change_list(cx.tab(), cx);
        if !filter.sort().is_empty() {
            list.query.sort.clear();
        }
        (list.filter_text, list.query.filter) = (text.trim().to_owned(), filter);
        Ok(())
    }

    fn complete_filter(&self, text: &str, cx: &Context) -> Vec<Choice> {
        let kind = self.lists[cx.tab()].kind;
        let table = self
            .state()
            .map(|state| crate::table(kind, state, &self.facts, &Query::default()));
        let rows = table.iter().flat_map(Table::rows).map(TableRow::fields);
        FilterPrompt::complete(text, &kind.schema(), rows)
    }

    fn filter_help(&self, tab: usize) -> &'static str {
        match tab {
            PROCESSES => "nginx, user:www-data, cpu:>10, memory:>1GiB, sort:-fds \u{b7} Tab completes",
            DISKS => "/var, use:>90, type:ext4, sort:free \u{b7} Tab completes",
            NETWORK => "nginx, port:443, state:listen, recvq:>0 \u{b7} Tab completes",
            SERVICES => "nginx, failing:true, errors:>1, kind:database \u{b7} Tab completes",
            CHANGES => "nginx, kind:package, -kind:login, since:1h \u{b7} Tab completes",
            _ => FilterPrompt::HELP,
        }
    }
}

impl TimeHooks for HostView {
    fn present(&self) -> TimeContext {
        self.source.end().map_or_else(qd_kit::now, TimeContext::local)
    }
}

impl OverviewHooks for HostView {
    fn notices(&self) -> Vec<String> {
        // The verdict points to what is hidden, and a narrow frame has no room for both.
        if self.size.cols < MIN_NOTICES_WIDTH && self.assessment.hidden().next().is_some() {
            return Vec::new();
        }
        self.all_notices()
    }

    fn row_at_position(&self, x: u16, y: u16, cx: &Context) -> Option<usize> {
        self.dashboard.finding_at(x, y).filter(|_| cx.tab() == FINDINGS)
    }

    fn metrics(&self, cx: &Context) -> Vec<String> {
        // These tabs have the vitals.
        let Some(state) = self.state().filter(|_| !matches!(cx.main_tab(), FINDINGS | PROCESSES)) else {
            return Vec::new();
        };
        let (sample, cpu) = (&state.sample, self.snapshot.trend.last().and_then(|point| point.cpu));
        let available = sample.memory.map(|memory| qd_core::Bytes(memory.available));
        let metrics = [
            cpu.map(|percent| format!("cpu {percent:.0}%")),
            sample.cpu.as_ref().map(|cpu| format!("load {:.2}", cpu.load[0])),
            available.map(|size| format!("{size} available")),
        ];
        metrics.into_iter().flatten().collect()
    }

    fn banners(&self) -> Vec<Line> {
        let state = self.state().filter(|_| self.live_blocker().is_none());
        let age = state.map(|state| qd_kit::now().at.since(state.sample.time));
        let banner = |age: Duration| {
            let age = HumanDuration(Duration::from_secs(age.as_secs()));
            line(format!("stale: the last sample is {age} old"), Role::TextWarn)
        };
        age.filter(|age| *age >= STALE_AGE).map(banner).into_iter().collect()
    }

    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context) -> Option<TableAreas> {
        (cx.tab() == FINDINGS || cx.tab() == PROCESSES && !cx.is_detail_open())
            .then(|| self.draw_dashboard(canvas, area, cx))
    }

    fn overview(&self, size: Size, cx: &Context) -> Vec<Line> {
        self.cached_overview(size, cx)
    }

    fn charts(&self, cx: &Context) -> Vec<Chart> {
        self.cached_charts(cx)
    }
}

impl DialogHooks for HostView {
    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context) -> Result<(), InputError> {
        self.submit_signal(action, text, cx)
    }

    fn complete(&self, _: &Action, text: &str) -> Vec<Choice> {
        super::live::complete_signal(text)
    }
}
