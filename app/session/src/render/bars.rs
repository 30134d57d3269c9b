//! Collects the contents of the tab bar and the hint bar.

use std::time::Duration;

use qd_config::Hints;
use qd_mux::{Action, Keymap, Mode, Model, SessionOp};
use qd_ui::{
    KeyMenu, Role,
    bars::{Hint, StatusItem, TabItem, mode_label},
    width,
};

use super::{key_menu, leader_hints};
use crate::{
    chrome::{Chrome, keys_or_command, tab_label},
    clients::Client,
    panes::Panes,
    record::Records,
    root,
    settings::Settings,
};

/// The status line shows round trips of at least this length.
const SLOW_LINK: Duration = Duration::from_millis(50);
/// From this width, the status line has room for a recovery beside an alert.
const RECOVERY_COLUMNS: u16 = 140;
/// With more keys that work without the leader, the bar lists those instead of the leader's.
const MAX_DIRECT_KEYS: usize = 2;

/// The contents of the bars, and the title of the client's terminal.
pub(crate) struct Bars {
    pub(super) session: String,
    pub(super) title: String,
    pub(super) tabs: Vec<TabItem>,
    pub(super) mode: &'static str,
    /// The hints, the most useful first. Each one's index selects its actions on a click.
    pub(super) hints: Vec<Hint>,
    pub(super) actions: Vec<Vec<Action>>,
    /// The popup of the open menu, and the hints while it shows every key.
    pub(super) menu: Option<KeyMenu>,
    pub(super) menu_hints: Vec<Hint>,
    /// Whether a menu, prompt or overlay depends on the hints.
    pub(super) needs_hints: bool,
    pub(super) status: Vec<StatusItem>,
    /// The text for the part of the screen that the tab does not cover.
    pub(super) size_notice: Option<String>,
}

/// Returns the status items that describe the link, the zoom and unseen errors.
pub(crate) fn status_items(client: &Client, model: &Model, chrome: &Chrome) -> Vec<StatusItem> {
    let errors = chrome.messages().unseen_errors();
    let mut items = Vec::new();
    let mut push = |text, role| items.push(StatusItem { text, role });
    if let Some(time) = client.round_trip(SLOW_LINK) {
        push(format!("link {} ms", time.as_millis()), Role::BarText);
    }
    if model.active_tab().is_some_and(|tab| tab.fullscreen) {
        push("zoomed".to_owned(), Role::BarText);
    }
    if errors > 0 {
        let errors = qd_kit::format::plural(errors as u64, "error");
        push(format!("\u{2717} {errors} (:messages)"), Role::TabBell);
    }
    items
}

/// Returns the status item of a shared session. `limiters` other clients keep the tab smaller than this one's terminal.
pub(crate) fn clients_status(attached: usize, limiters: usize) -> Option<StatusItem> {
    let text = match limiters {
        _ if attached < 2 => return None,
        0 => format!("{attached} clients"),
        1 => format!("{attached} clients, one limits the size"),
        _ => format!("{attached} clients, {limiters} limit the size"),
    };
    let role = Role::BarText;
    Some(StatusItem { text, role })
}

fn tab_items(model: &Model, panes: &Panes, records: &Records) -> Vec<TabItem> {
    let incident_tabs = records.incident_tabs(model);
    let (active, marks) = (model.active_tab().map(|tab| tab.id), panes.tab_marks(model));
    let item = |(index, tab): (usize, &qd_mux::Tab)| {
        let marks = marks.get(&tab.id).copied().unwrap_or_default();
        TabItem {
            index,
            name: if tab.synced {
                format!("{} (sync)", tab_label(tab, model))
            } else {
                tab_label(tab, model)
            },
            active: active == Some(tab.id),
            bell: marks.bell,
            activity: marks.activity,
            silence: marks.silence,
            has_incident: incident_tabs.contains(&tab.id),
        }
    };
    (1..).zip(model.tabs()).map(item).collect()
}

fn outer_title(session: &str, model: &Model) -> String {
    let focused = model.focused().and_then(|id| model.pane(id));
    let pane = focused.map_or("", |info| info.label());
    let dash = if pane.is_empty() { "" } else { " \u{2014} " };
    let chars = [session, dash, pane].into_iter().flat_map(str::chars);
    chars.filter(|c| !c.is_control()).take(120).collect()
}

impl Bars {
    /// Collects the bars of the current client, whose ID is `client`.
    pub(crate) fn new(
        status: Vec<StatusItem>,
        client: Option<u32>,
        model: &Model,
        panes: &Panes,
        records: &Records,
        settings: &Settings,
        chrome: &Chrome,
    ) -> Self {
        let overlay = chrome.overlays().last().map(|top| &top.overlay);
        let rewound = records.rewound_hints(client, model);
        let is_prompting = panes.is_prompting(model);
        let is_menu = !model.mode().is_base() && !matches!(model.mode(), Mode::Copy | Mode::Lock);
        let mut bars = Self {
            session: settings.name().to_owned(),
            title: outer_title(settings.name(), model),
            tabs: tab_items(model, panes, records),
            mode: match (overlay, model.mode()) {
                (Some(overlay), _) => overlay.mode(),
                _ if rewound.is_some() => Mode::Nav.word(),
                (_, Mode::Nav) if is_prompting => Mode::Input.word(),
                (_, mode) => mode.word(),
            },
            hints: Vec::new(),
            actions: Vec::new(),
            menu: None,
            menu_hints: Vec::new(),
            needs_hints: is_menu || overlay.is_some() || is_prompting,
            status,
            size_notice: None,
        };
        // In a narrow bar, the result waits until the incident has ended.
        let has_room = !bars.has_alert() || model.size().cols >= RECOVERY_COLUMNS;
        if let Some(text) = chrome.recovery_notice().filter(|_| has_room) {
            let item = StatusItem {
                text: text.to_owned(),
                role: Role::TextOk,
            };
            // The last items are kept longest, and the very last may be the root view's badge.
            bars.status.insert(bars.status.len().saturating_sub(1), item);
        }
        if settings.hints() == Hints::Off || model.bottom_bar().is_none() {
            return bars;
        }
        if let Some(own) = overlay.map(|overlay| overlay.hints()).or(rewound) {
            bars.hints
                .extend(own.into_iter().map(|(key, label)| Hint::new(key, label, usize::MAX)));
        } else {
            bars.add_pane_hints(model, panes, records);
            bars.add_key_hints(model, panes, settings);
        }
        bars
    }

    /// Explains beside the tab which client keeps it small, and how to detach that one.
    pub(crate) fn explain_size(&mut self, limiter: &Client, keymap: &Keymap) {
        let (label, size) = (limiter.label(), limiter.size());
        self.size_notice = Some(format!(
            "{label} is attached at {}x{}. To detach other clients, press {} and type \"clients\".",
            size.cols,
            size.rows,
            keys_or_command(keymap, "palette")
        ));
    }

    fn has_alert(&self) -> bool {
        self.status.iter().any(|item| item.role == Role::TabBell)
    }

    fn add(&mut self, actions: Vec<Action>, key: impl Into<String>, label: impl Into<String>) {
        self.hints.push(Hint::new(key.into(), label.into(), self.actions.len()));
        self.actions.push(actions);
    }

    fn add_pane_hints(&mut self, model: &Model, panes: &Panes, records: &Records) {
        let (slot, root_hint) = (panes.focused(model), root::hint(model, panes));
        let has_list = model.focused().is_some_and(|id| panes.list_over(id, model).is_some());
        if model.mode() == Mode::Raw {
            if slot.is_some_and(|slot| slot.crash().is_some()) {
                self.add(vec![Action::RerunPane], "r", "restart");
            } else if slot.is_some_and(|slot| slot.pane().is_dead()) {
                let is_redacted = slot.is_some_and(|slot| crate::panes::has_redacted_command(slot.spec()));
                let label = if is_redacted { "edit" } else { "rerun" };
                self.add(vec![Action::RerunPane], "Enter", label);
                self.add(vec![Action::ClosePane], "Ctrl-c", "close");
            } else if has_list {
                self.add(Vec::new(), "Ctrl-]", "list");
            }
            if let Some((key, label)) = root_hint {
                self.add(vec![SessionOp::RootView.into()], key, label);
            }
        } else if model.mode() == Mode::Nav {
            let mut own = slot.map(|slot| slot.pane().controls().hints()).unwrap_or_default();
            let has_opener = model
                .focused()
                .is_some_and(|id| model.opener(id).is_some() || panes.covers_choice(id, model));
            if (has_opener || has_list) && own.iter().all(|(key, _)| key != "Esc") {
                own.insert(own.len().min(1), ("Esc".to_owned(), "back".to_owned()));
            }
            own.splice(own.len().min(1)..own.len().min(1), records.history_hints(model, panes));
            // `#` is not among the choices of an unfinished command.
            let is_choosing = own.iter().any(|(key, label)| key == "Esc" && label == "cancel");
            own.splice(own.len().min(1)..own.len().min(1), root_hint.filter(|_| !is_choosing));
            if self.has_alert() {
                // An alert leaves room for two hints in a narrow bar, and `;` leads to the repair.
                own.sort_by_key(|(key, _)| key != ";");
            }
            own.into_iter()
                .for_each(|(key, label)| self.add(Vec::new(), key, label));
        }
    }

    /// Returns the columns between the mode and the status in a bar of this width.
    pub(super) fn hint_room(&self, columns: u16) -> usize {
        let texts = self
            .status
            .iter()
            .map(|item| item.text.as_str())
            .chain([mode_label(self.mode)]);
        usize::from(columns).saturating_sub(texts.map(|text| width(text) + 2).sum())
    }

    fn add_key_hints(&mut self, model: &Model, panes: &Panes, settings: &Settings) {
        let (mode, keymap, is_full) = (model.mode(), settings.keymap(), settings.hints() == Hints::Full);
        let (first, mut seen) = (self.hints.len(), Vec::new());
        for (key, binding) in keymap.bindings(mode).filter(|(_, binding)| !binding.label.is_empty()) {
            if !seen.contains(&&binding.label) {
                seen.push(&binding.label);
                self.add(binding.actions.clone(), key.to_string(), &binding.label);
            }
        }
        // In the lasting modes of a zellij configuration, users work on the panes that a popup would cover.
        if is_full && mode.is_menu() && (!keymap.is_sticky() || matches!(mode, Mode::Leader | Mode::New)) {
            self.add_menu(model, keymap);
        }
        let (Mode::Raw | Mode::Nav | Mode::Lock, Some(leader)) = (mode, keymap.leader()) else {
            return;
        };
        let (leader, open_menu) = (leader.to_string(), vec![Action::SwitchMode(Mode::Leader)]);
        let mut after_leader = Vec::new();
        if is_full && mode == Mode::Raw && seen.len() <= MAX_DIRECT_KEYS {
            let is_dead = panes.focused(model).is_some_and(|slot| slot.pane().is_dead());
            let used = self
                .hints
                .iter()
                .map(|hint| leader_hints::columns(&hint.key, &hint.label));
            let used = used.sum::<usize>() + leader_hints::columns(&leader, "then:");
            let room = self.hint_room(model.size().cols).saturating_sub(used);
            after_leader = leader_hints::fit(keymap, !is_dead && root::is_tab_restricted(model, panes), room);
        }
        if after_leader.is_empty() {
            self.add(
                open_menu,
                leader,
                if mode == Mode::Lock { "twice unlocks" } else { "menu" },
            );
            self.hints[first..].rotate_right(1);
            return;
        }
        self.add(open_menu, leader, "then:");
        for hint in after_leader {
            // A click on "focus" has no direction.
            let action = Action::parse(hint.name, &[]).unwrap_or(Action::FocusNextPane);
            self.add(vec![action], hint.keys, hint.label);
        }
    }

    fn add_menu(&mut self, model: &Model, keymap: &Keymap) {
        let close = Action::SwitchMode(model.base_mode());
        let mut register = |actions: Vec<Action>| {
            self.actions
                .push(std::iter::once(close.clone()).chain(actions).collect());
            self.actions.len() - 1
        };
        self.menu_hints.push(Hint::new("Esc", "close", register(Vec::new())));
        if let Some(leader) = keymap
            .leader()
            .filter(|_| model.mode() == Mode::Leader && model.base_mode() == Mode::Raw)
        {
            let send = register(vec![Action::SendLeader]);
            self.menu_hints
                .push(Hint::new(leader.to_string(), "send it to the program", send));
        }
        self.menu = Some(key_menu::popup(keymap, model.mode(), register));
    }
}
