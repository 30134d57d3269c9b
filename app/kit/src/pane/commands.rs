//! The actions that every pane has, and the help and hints that are generated from the action list.

use qd_core::{TimeSpec, Timestamp};
use qd_mux::ConsoleOp;
use qd_ui::Role;

use super::{ResourcePane, rows_of, sorting::FIXED_ORDER};
use crate::{
    ActionSpec, FilterPrompt, Form, InputError, Line, Prompt, Scroll, View,
    context::{DetailState, Modal},
    guard::{self, Access},
    hooks::HookAccess,
    verbs::ServiceVerb,
};

const MAX_VIEW_HINTS: usize = 5;
const TAB_KEYS: [&str; 9] = ["1", "2", "3", "4", "5", "6", "7", "8", "9"];

#[derive(Clone)]
pub(super) enum Command<A> {
    View(A),
    Service(ServiceVerb),
    Scroll(Scroll),
    Sideways(isize),
    ShowTab(usize),
    Open,
    ToggleDetail,
    SwitchFocus,
    Wrap,
    Filter,
    FilterByRow,
    InvertFilter,
    ClearFilter,
    Sort,
    /// Sorts by a column, or reverses its order.
    SortBy(usize),
    Zoom,
    Notices,
    Follow,
    TimeHere,
    TimePrompt,
    TimeLive,
    Session(ConsoleOp),
    Restart,
    Menu,
    Help,
    Back,
}

pub(super) fn movements<A>() -> [ActionSpec<Command<A>>; 8] {
    [
        ("j, Down", "move down", Scroll::Rows(1)),
        ("k, Up", "move up", Scroll::Rows(-1)),
        ("Ctrl-d", "move half a page down", Scroll::HalfPages(1)),
        ("Ctrl-u", "move half a page up", Scroll::HalfPages(-1)),
        ("PageDown, Ctrl-f", "move a page down", Scroll::HalfPages(2)),
        ("PageUp, Ctrl-b", "move a page up", Scroll::HalfPages(-2)),
        ("g g, Home", "go to the start", Scroll::Top),
        ("G, End", "go to the end", Scroll::Bottom),
    ]
    .map(|(keys, label, scroll)| {
        ActionSpec::new(keys, label, Command::Scroll(scroll))
            .short("start")
            .keys_only()
    })
}

fn invert(filter: &str) -> String {
    let inner = filter.strip_prefix("-(").and_then(|rest| rest.strip_suffix(')'));
    // In `-(a) OR (b)`, the outer parentheses are not a pair.
    let is_one_group = |inner: &&str| qd_core::filter::parse(inner).is_ok();
    inner
        .filter(is_one_group)
        .map_or_else(|| format!("-({filter})"), str::to_owned)
}

impl<V: View> ResourcePane<V> {
    /// Returns the view's actions, followed by the kit's.
    pub(super) fn commands(&self) -> Vec<ActionSpec<Command<V::Action>>> {
        let (spec, cx, tab) = (ActionSpec::new, &self.cx, self.tab());
        if self.is_engine_down() {
            return vec![spec("r", "restart the engine", Command::Restart).hint("restart")];
        }
        let mut all: Vec<_> = self
            .view
            .actions(cx)
            .into_iter()
            .map(|mut own| {
                // This reason comes first, since the user cannot remove it.
                own.disabled = self.check_access(&own.action).err().or(own.disabled.take());
                own.map(Command::View)
            })
            .collect();
        all.extend(self.service_commands(&all));
        all.extend(movements());
        let has_row = cx.selected_row().is_some();
        let tabs: Vec<_> = self
            .view
            .tabs()
            .iter()
            .enumerate()
            .filter(|(_, tab)| !tab.is_panel)
            .collect();
        for (key, (index, tab)) in TAB_KEYS.into_iter().zip(&tabs).filter(|_| tabs.len() > 1) {
            let label = format!("show {}", tab.name.to_lowercase());
            all.push(ActionSpec::new(key, label, Command::ShowTab(*index)).keys_only());
        }
        if tab.is_table() && !cx.is_detail_focused() {
            let open = spec("Enter", "open the details", Command::Open);
            all.push(open.hint("open").keys_only().require(has_row, "no row is selected"));
        }
        if tab.is_table() && !tab.has_fixed_detail {
            let describe = spec("d", "describe the selected row", Command::ToggleDetail);
            all.push(describe.require(has_row || cx.is_detail_open(), "no row is selected"));
        }
        if cx.is_detail_open() {
            let zoom = spec("z", "zoom the details to the whole screen, or back", Command::Zoom);
            all.push(zoom.hint(if self.zoom.is_some() { "unzoom" } else { "zoom" }));
        }
        if self.is_detail_visible() {
            let switch = spec("Tab", "switch between the list and the details", Command::SwitchFocus);
            all.push(
                switch
                    .hint(if cx.is_detail_focused() { "list" } else { "details" })
                    .keys_only(),
            );
            all.push(spec("w", "wrap long lines", Command::Wrap));
        }
        if self.has_sections() {
            all.push(
                spec("Right", "show the next section", Command::Sideways(1))
                    .hint("section")
                    .keys_only(),
            );
            all.push(spec("Left", "show the previous section", Command::Sideways(-1)).keys_only());
        } else if tab.is_table() {
            all.push(spec("Right", "scroll the columns right", Command::Sideways(1)).keys_only());
            all.push(spec("Left", "scroll the columns left", Command::Sideways(-1)).keys_only());
        }
        if let Some(filter) = self.filter() {
            all.push(spec("/", "filter", Command::Filter).hint("filter"));
            all.push(
                spec("*", "filter by the selected row", Command::FilterByRow).require(has_row, "no row is selected"),
            );
            all.push(
                spec("!", "invert the filter", Command::InvertFilter).require(!filter.is_empty(), "there is no filter"),
            );
            all.push(
                spec("\\", "clear the filter", Command::ClearFilter).require(!filter.is_empty(), "there is no filter"),
            );
        }
        if tab.is_table() {
            let sort = spec("S", "sort by the next column", Command::Sort);
            all.push(sort.require(self.view.row_hooks().is_sortable(cx.tab()), FIXED_ORDER));
            let reverse = |sort: crate::Sort| spec("~", "reverse the sort order", Command::SortBy(sort.column));
            all.extend(self.current_sort().map(reverse));
        }
        if all.iter().all(|spec| spec.keys != "i") && !self.notice_lines().is_empty() {
            all.push(spec("i", "show the notices and warnings in full", Command::Notices));
        }
        if tab.follows {
            let hint = if cx.is_following(cx.tab()) { "pause" } else { "follow" };
            all.push(spec("f", "follow new rows, or pause", Command::Follow).hint(hint));
        }
        all.extend([
            spec("t c", "move all panes to the selection's time", Command::TimeHere).short("selection"),
            spec("t :", "move all panes to a time\u{2026}", Command::TimePrompt).short("type a time"),
            spec("t l", "return all panes to live time", Command::TimeLive)
                .short("live")
                .keys_only(),
            spec(
                "t t",
                "open the timeline",
                Command::Session(ConsoleOp::Timeline(String::new())),
            )
            .short("timeline")
            .keys_only(),
            spec("t b", "go back from a jump in time", Command::Session(ConsoleOp::Back))
                .short("back")
                .keys_only(),
            spec("|", "pipe to\u{2026}", Command::Session(ConsoleOp::PipePicker)),
            spec("a", "list the actions", Command::Menu).hint("actions").keys_only(),
            spec("?", "list the keys", Command::Help).hint("keys").keys_only(),
        ]);
        let back = spec("Esc", "go back one level", Command::Back).keys_only();
        all.push(if cx.is_detail_open() || cx.panel.is_some() {
            back.hint("close")
        } else {
            back
        });
        all
    }

    /// Fails under `qd --read-only`, unless the view classifies the action as reading.
    pub(super) fn check_access(&self, action: &V::Action) -> Result<(), String> {
        if guard::is_read_only() && self.view.access(action) != Some(Access::Read) {
            return Err(guard::UNAVAILABLE.to_owned());
        }
        Ok(())
    }

    /// Returns the labels of the view's current actions that [`View::access`] does not classify.
    #[must_use]
    pub fn unclassified_actions(&self) -> Vec<String> {
        let all = self.view.actions(&self.cx).into_iter();
        let unclassified = all.filter(|spec| self.view.access(&spec.action).is_none());
        unclassified.map(|spec| spec.label.into_owned()).collect()
    }

    /// Returns the verbs of the selection's service. A verb for which the view has an action in `own` runs that.
    fn service_commands(&self, own: &[ActionSpec<Command<V::Action>>]) -> Vec<ActionSpec<Command<V::Action>>> {
        let Some(selected) = self.view.selected_service(&self.cx) else {
            return Vec::new();
        };
        let command = |spec: ActionSpec<ServiceVerb>| {
            let key = selected.own_key(spec.action);
            let is_replacement = |own: &&ActionSpec<_>| own.disabled.is_none() && Some(own.first_binding()) == key;
            match own.iter().find(is_replacement) {
                Some(own) => {
                    let mut alias = spec.map(|_| own.action.clone()).keys_only();
                    alias.disabled = None;
                    alias.hint = None;
                    alias
                }
                None => spec.map(Command::Service),
            }
        };
        self.cx.verb_specs(&selected).into_iter().map(command).collect()
    }

    /// Returns the commands without those of the kit whose key the view has taken.
    pub(super) fn listed_commands(&self) -> Vec<ActionSpec<Command<V::Action>>> {
        let mut all = self.commands();
        let is_own = |spec: &ActionSpec<_>| matches!(spec.action, Command::View(_));
        let taken = all.iter().filter(|spec| is_own(spec) && spec.disabled.is_none());
        let taken: Vec<_> = taken.flat_map(ActionSpec::bindings).collect();
        all.retain(|spec| is_own(spec) || !taken.contains(&spec.first_binding()));
        all
    }

    /// Fills the menu, if it is open, with the current actions.
    pub(super) fn update_menu(&mut self) {
        let commands = matches!(self.cx.modal, Some(Modal::Menu(_))).then(|| self.listed_commands());
        if let (Some(Modal::Menu(menu)), Some(commands)) = (&mut self.cx.modal, commands) {
            menu.set(&commands);
        }
    }

    /// Returns all actions, for the palette and for tests. [`ResourcePane::run_action`] applies them to the row that is
    /// selected now.
    #[must_use]
    pub fn actions(&self) -> Vec<ActionSpec<()>> {
        if let Ok(mut row) = self.palette_row.lock() {
            *row = self.current_row();
        }
        self.listed_commands().into_iter().map(|spec| spec.map(drop)).collect()
    }

    /// Runs the action with this label. Returns false if there is none.
    pub fn run_action(&mut self, label: &str) -> bool {
        if let Some(row) = self.take_palette_row() {
            self.menu_row = Some(row);
            self.refresh_rows(self.cx.tab());
        }
        let matching = self.listed_commands().into_iter().filter(|spec| spec.label == label);
        let Some(spec) = matching.min_by_key(|spec| spec.disabled.is_some()) else {
            self.refresh();
            return false;
        };
        self.cancel_dialog();
        self.run(spec);
        self.refresh();
        true
    }

    fn has_sections(&self) -> bool {
        self.cx.is_detail_open() && !self.cx.detail.content.sections.is_empty()
    }

    /// Runs a command, or shows why it is unavailable. Returns false if it had no effect.
    pub(super) fn run(&mut self, spec: ActionSpec<Command<V::Action>>) -> bool {
        let result = match (spec.disabled, spec.action) {
            (Some(reason), _) => Err(format!("unavailable: {reason}")),
            (None, Command::View(_) | Command::Service(_))
                if self.menu_row.is_some() && self.menu_row != self.current_row() =>
            {
                Err("cancelled: the selected row is no longer listed".to_owned())
            }
            (None, Command::Back) => return self.back(),
            (None, command) => self.execute(command),
        };
        if let Err(error) = result {
            self.cx.error(error);
        }
        if !self.cx.is_detail_focused() {
            self.end_zoom();
        }
        true
    }

    fn execute(&mut self, command: Command<V::Action>) -> Result<(), String> {
        match command {
            Command::View(action) => {
                self.check_access(&action)?;
                self.view.perform(action, &mut self.cx)?;
            }
            Command::Service(verb) => {
                let selected = self.view.selected_service(&self.cx).ok_or("no service is selected")?;
                self.cx.run_verb(verb, &selected)?;
            }
            Command::Scroll(scroll) => self.scroll(scroll),
            Command::Sideways(step) if self.has_sections() => {
                let (detail, count) = (&mut self.cx.detail.section, self.cx.detail.content.sections.len());
                *detail = (*detail + count).saturating_add_signed(step) % count;
            }
            Command::Sideways(step) => {
                let columns = &self.view.tabs()[self.cx.tab()].columns;
                self.cx.state_mut().table.scroll_columns(step, columns);
            }
            Command::ShowTab(tab) => self.cx.show_tab(tab),
            Command::ToggleDetail if self.cx.is_detail_open() => self.cx.close_detail(),
            Command::ToggleDetail => self.cx.open_detail(),
            Command::SwitchFocus if self.cx.is_detail_focused() => {
                self.cx.detail_state = if self.tab().has_fixed_detail {
                    DetailState::Closed
                } else {
                    DetailState::Open
                };
            }
            Command::Open | Command::SwitchFocus => self.cx.focus_detail(),
            Command::Wrap => self.cx.detail.is_wrapped ^= true,
            Command::Filter => {
                let help = self.view.filter_hooks().filter_help(self.cx.tab());
                let mut filter = FilterPrompt::new(self.filter().unwrap_or_default(), help);
                filter.prompt.history = self.cx.history.get(&filter.prompt.label).cloned().unwrap_or_default();
                self.cx.modal = Some(Modal::Filter(filter));
            }
            Command::FilterByRow => {
                let filter = self
                    .view
                    .row_filter(&self.cx)
                    .ok_or("this row has no value to filter by")?;
                self.cx.set_filter(filter);
            }
            Command::InvertFilter => self.cx.set_filter(invert(&self.filter().unwrap_or_default())),
            Command::ClearFilter => self.cx.set_filter(""),
            Command::Sort => self.sort_by_next_column(),
            Command::SortBy(column) => self.sort_or_reverse(column)?,
            Command::Zoom => self.toggle_zoom(),
            Command::Notices => self.cx.show_page("notices", self.notice_lines()),
            Command::Follow => self.cx.state_mut().table.is_following ^= true,
            Command::TimeHere => {
                let at = self.selected_time().ok_or("the selection has no timestamp")?;
                self.cx.state_mut().table.is_following = false;
                self.cx.time_version = self.set_time(Some(at));
            }
            Command::TimePrompt => {
                self.cx.modal = Some(Modal::TimePrompt(Prompt::new(
                    "time: ",
                    "",
                    "12:03:41, -5m or 2026-01-31 12:00",
                )));
            }
            Command::TimeLive => drop(self.set_time(None)),
            Command::Session(op) => self.cx.emit(op),
            Command::Restart => self.view.restart(&mut self.cx)?,
            Command::Menu => self.cx.open_menu(),
            Command::Help => self.cx.show_page("keys", self.help()),
            Command::Back => {}
        }
        Ok(())
    }

    /// Moves within the part that has the focus.
    pub fn scroll(&mut self, scroll: Scroll) {
        let (tab, is_table, follows) = (self.cx.tab(), self.tab().is_table(), self.tab().follows);
        let is_in_detail = self.cx.is_detail_focused();
        self.update_menu();
        match &mut self.cx.modal {
            Some(Modal::Menu(menu)) => menu.scroll(scroll),
            Some(Modal::Page(page)) => page.scroll(scroll),
            _ if is_in_detail => self.cx.detail.scroll(scroll),
            _ if is_table => {
                let state = &mut self.cx.tabs[tab];
                let (rows, before) = (rows_of(&self.view, tab, &state.rows), state.table.index());
                let was_following = state.table.is_following;
                state.table.scroll(scroll, rows);
                state.table.is_following = follows && scroll == Scroll::Bottom
                    || was_following && scroll.rows(2) > 0 && state.table.index() == before;
            }
            _ => self.view.body_hooks_mut().scroll_body(scroll, &mut self.cx),
        }
    }

    /// Returns the banners, which the pane may have cut, and the notices, each followed by a blank line.
    fn notice_lines(&self) -> Vec<Line> {
        let notices = self
            .view
            .overview_hooks()
            .notices()
            .into_iter()
            .map(|text| crate::line(text, Role::Text));
        let all = self.view.overview_hooks().banners().into_iter().chain(notices);
        all.flat_map(|line| [line, Line::new()]).collect()
    }

    fn set_time(&mut self, at: Option<Timestamp>) -> u64 {
        if let Some(at) = at {
            self.cx.info(format!(
                "all panes are at {}; press t, then l, to return to live",
                at.date_time(&crate::now().zone)
            ));
        }
        let version = self.cx.time.set(at);
        (self.cx.wake)();
        version
    }

    pub(super) fn set_time_from(&mut self, text: &str) -> Result<(), InputError> {
        let now = self.view.time_hooks().present();
        let when = TimeSpec::parse(text.trim(), &now).map_err(|error| error.to_string())?;
        self.set_time(Some(when.start(now.at)));
        Ok(())
    }

    fn help(&self) -> Vec<Line> {
        let mut lines: Vec<Line> = Vec::new();
        for spec in self.listed_commands().iter().filter(|spec| !spec.keys.is_empty()) {
            let role = if spec.disabled.is_some() {
                Role::TextDim
            } else {
                Role::Text
            };
            lines.push(vec![
                (format!("{:<17} ", spec.keys), Role::TextInfo),
                (spec.label.to_string(), role),
            ]);
        }
        lines
    }

    /// Returns the keys for the hint bar with their labels, the most useful first.
    #[must_use]
    pub fn hints(&self) -> Vec<(String, String)> {
        let fixed: &[(&str, &str)] = match &self.cx.modal {
            None => match self
                .view
                .body_hooks()
                .body_hints()
                .filter(|_| self.is_body_focused() && self.prefix.is_none())
            {
                Some(hints) => hints,
                None => return self.action_hints(),
            },
            Some(Modal::Menu(_)) => &[("j k", "move"), ("Enter", "run"), ("Esc", "close")],
            Some(Modal::Page(_)) => &[("j k", "scroll"), ("Esc", "close")],
            Some(Modal::Form(..)) => &Form::HINTS,
            Some(Modal::Confirm(confirm, _)) if !confirm.is_typing() => &[("y", "yes"), ("Esc", "no")],
            Some(Modal::Confirm(..) | Modal::TimePrompt(_)) => &[("Enter", "done"), ("Esc", "cancel")],
            Some(Modal::Filter(_) | Modal::Prompt(..)) => &[("Enter", "done"), ("Tab", "complete"), ("Esc", "cancel")],
        };
        fixed
            .iter()
            .map(|(key, label)| ((*key).to_owned(), (*label).to_owned()))
            .collect()
    }

    fn action_hints(&self) -> Vec<(String, String)> {
        let mut all = self.listed_commands();
        all.retain(|spec| spec.disabled.is_none());
        if let Some(prefix) = &self.prefix {
            let second = |spec: &ActionSpec<_>| {
                let key = spec
                    .bindings()
                    .find_map(|keys| keys.strip_prefix(prefix.as_str())?.strip_prefix(' '))?;
                Some((
                    key.to_owned(),
                    spec.short_label.map_or_else(|| spec.label.to_string(), str::to_owned),
                ))
            };
            let cancel = (prefix == ";").then(|| ("Esc".to_owned(), "cancel".to_owned()));
            return all.iter().filter_map(second).chain(cancel).collect();
        }
        all.retain(|spec| spec.hint.is_some());
        let own = all
            .iter()
            .filter(|spec| matches!(spec.action, Command::View(_)))
            .count();
        all.drain(own.min(MAX_VIEW_HINTS)..own);
        let rank = |spec: &ActionSpec<_>| {
            ["Enter", "z", "/", "J", ";"]
                .iter()
                .position(|key| spec.first_binding().split(' ').next() == Some(*key))
                .unwrap_or(usize::MAX)
        };
        crate::row::sort(&mut all, |a, b| rank(a).cmp(&rank(b)));
        let mut hints: Vec<(String, String)> = Vec::new();
        for spec in all {
            let key = match spec.first_binding() {
                "Right" => "\u{2190} \u{2192}",
                // The first key of a two-key binding then lists the second ones.
                keys => keys.split(' ').next().unwrap_or(keys),
            };
            if hints.iter().all(|(listed, _)| listed != key) {
                hints.push((key.to_owned(), spec.hint.unwrap_or_default().to_owned()));
            }
        }
        hints
    }
}
