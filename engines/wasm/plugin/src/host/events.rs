//! Converts the session's state to events.

use std::collections::BTreeMap;

use qd_plugin_protocol::{
    self as protocol, Event, EventType, Message, Pair, PaneId,
    session::{PaneInfo, SessionInfo, SessionState, TabInfo},
};

use super::{components, keys, run::Run};

/// All clients of a session see the same picture, so plugins know only one.
pub(crate) const CLIENT_ID: u32 = 1;

/// A command or editor pane that the plugin has opened.
pub(crate) struct WatchedPane {
    pub(crate) is_editor: bool,
    pub(crate) context: Vec<Pair>,
    pub(crate) has_exited: bool,
}

pub(crate) fn map(pairs: Vec<Pair>) -> BTreeMap<String, String> {
    pairs.into_iter().map(|pair| (pair.name, pair.value)).collect()
}

pub(crate) fn pane_id(pane: &PaneInfo) -> Option<PaneId> {
    let (is_plugin, id) = (pane.plugin.is_some(), pane.id);
    Some(PaneId { is_plugin, id })
}

/// Returns the active tab and its focused pane.
pub(crate) fn focus(state: &SessionState) -> Option<(&TabInfo, &PaneInfo)> {
    let tab = state.tabs.iter().find(|tab| tab.is_active)?;
    let focused = tab.panes.iter().filter(|pane| pane.is_focused);
    Some((tab, focused.max_by_key(|pane| pane.is_floating == tab.shows_floating)?))
}

pub(crate) fn panes(tabs: &[TabInfo]) -> Vec<protocol::TabPanes> {
    let convert = |tab: &TabInfo, pane: &PaneInfo| protocol::Pane {
        id: pane.id,
        is_plugin: pane.plugin.is_some(),
        is_focused: pane.is_focused,
        is_fullscreen: tab.is_fullscreen && pane.is_focused && !pane.is_floating,
        is_floating: pane.is_floating,
        is_suppressed: pane.is_hidden,
        // Plugins print titles as they are, and programs choose them.
        title: qd_os::text::escape_line(&pane.title),
        has_exited: pane.has_exited,
        exit_status: pane.exit_status,
        is_held: pane.has_exited,
        x: pane.area.x.into(),
        content_x: pane.content.x.into(),
        y: pane.area.y.into(),
        content_y: pane.content.y.into(),
        rows: pane.area.h.into(),
        content_rows: pane.content.h.into(),
        columns: pane.area.w.into(),
        content_columns: pane.content.w.into(),
        command: pane.command.clone(),
        location: pane.plugin.clone(),
        is_selectable: pane.is_selectable,
    };
    let tabs = (0..).zip(tabs).map(|(position, tab)| protocol::TabPanes {
        position,
        panes: tab.panes.iter().map(|pane| convert(tab, pane)).collect(),
    });
    tabs.collect()
}

pub(crate) fn tabs(tabs: &[TabInfo]) -> Vec<protocol::Tab> {
    let convert = |(position, tab): (u32, &TabInfo)| {
        let shown = || tab.panes.iter().filter(|pane| !pane.is_hidden);
        let count = |floats| {
            shown()
                .filter(|pane| pane.is_selectable && pane.is_floating == floats)
                .count() as u32
        };
        let bars = shown().filter(|pane| !pane.is_selectable && !pane.is_floating && pane.area.w == tab.size.cols);
        protocol::Tab {
            position,
            name: qd_os::text::escape_line(&tab.name),
            is_active: tab.is_active,
            panes_to_hide: count(false).saturating_sub(1) * u32::from(tab.is_fullscreen),
            is_fullscreen: tab.is_fullscreen,
            is_synced: tab.is_synced,
            shows_floating: tab.shows_floating,
            swap_layout: tab.swap_layout.clone(),
            viewport_rows: bars
                .fold(tab.size.rows, |rows, bar| rows.saturating_sub(bar.area.h))
                .into(),
            viewport_columns: tab.size.cols.into(),
            rows: tab.size.rows.into(),
            columns: tab.size.cols.into(),
            tiled_count: count(false),
            floating_count: count(true),
            id: tab.id,
            has_bell: tab.has_bell,
        }
    };
    (0..).zip(tabs).map(convert).collect()
}

pub(crate) fn sessions(state: &SessionState) -> protocol::Sessions {
    let current = SessionInfo {
        name: state.mode.session_name.clone(),
        is_running: true,
        clients: 1,
        ..SessionInfo::default()
    };
    let is_listed = state.sessions.iter().any(|session| session.name == current.name);
    let layout = |name: &String| protocol::Layout {
        name: name.clone(),
        source: "built-in".to_owned(),
    };
    let plugin = |pane: &PaneInfo| {
        let (id, name) = (pane.id.into(), pane.plugin.clone()?);
        Some(protocol::IdAndName { id, name })
    };
    let mut list = protocol::Sessions::default();
    for session in state.sessions.iter().chain((!is_listed).then_some(&current)) {
        let (name, age_seconds) = (session.name.clone(), session.age.as_secs());
        let is_current = name == current.name;
        if !session.is_running && !is_current {
            list.saved.push(protocol::SavedSession { name, age_seconds });
            continue;
        }
        let own = if is_current { &state.tabs } else { &session.tabs };
        list.running.push(protocol::Session {
            name,
            tabs: tabs(own),
            panes: panes(own),
            clients: session.clients,
            is_current,
            layouts: state.layouts.iter().map(layout).collect(),
            plugins: own.iter().flat_map(|tab| &tab.panes).filter_map(plugin).collect(),
            age_seconds,
        });
    }
    list
}

/// Returns the encoded events that describe the state, limited to these subscriptions.
pub(crate) fn state_events(state: &SessionState, subscriptions: u64, is_visible: bool) -> Vec<(EventType, Vec<u8>)> {
    use EventType::*;
    let is_subscribed = |kind: &EventType| subscriptions >> *kind as u32 & 1 == 1;
    let bindings = || keys::bindings(&state.mode.bindings);
    let encode = |kind| {
        let mut event = Event::new(kind);
        match kind {
            InitialKeybinds => event.bindings = Some(protocol::Bindings { modes: bindings() }),
            ModeUpdate => {
                let styling = components::styling();
                event.mode = Some(protocol::Mode {
                    mode: state.mode.mode as u32,
                    bindings: if is_subscribed(&InitialKeybinds) {
                        Vec::new()
                    } else {
                        bindings()
                    },
                    style: Some(protocol::Style { styling }),
                    simplified_ui: state.mode.simplified_ui,
                    session_name: Some(state.mode.session_name.clone()),
                    base_mode: Some(state.mode.base_mode as u32),
                });
            }
            TabUpdate => event.tabs.get_or_insert_default().tabs = tabs(&state.tabs),
            PaneUpdate => event.panes.get_or_insert_default().tabs = panes(&state.tabs),
            SessionUpdate => event.sessions = Some(sessions(state)),
            _ => event.visible = Some(is_visible),
        }
        (kind, event.encode_to_vec())
    };
    let kinds = [
        InitialKeybinds,
        ModeUpdate,
        TabUpdate,
        PaneUpdate,
        SessionUpdate,
        Visible,
    ];
    // Plugins assume that a session has a tab.
    let kinds = kinds
        .into_iter()
        .filter(|kind| *kind == Visible || !state.tabs.is_empty());
    kinds.filter(is_subscribed).map(encode).collect()
}

impl Run {
    /// Queues the events for panes that have closed, and for the plugin's own panes that have exited.
    pub(crate) fn report_panes(&self, before: &SessionState, now: &SessionState) {
        let current = now.tabs.iter().flat_map(|tab| &tab.panes);
        let current = BTreeMap::from_iter(current.map(|pane| (pane.id, pane)));
        let closed = before.tabs.iter().flat_map(|tab| &tab.panes);
        let closed = closed.filter(|pane| !current.contains_key(&pane.id));
        self.watched_panes.lock().retain(|&id, watched| {
            // The session syncs before it responds, so an absent pane has closed, even if no state ever listed it.
            let pane = current.get(&id);
            let has_exited = pane.is_none_or(|pane| pane.has_exited);
            if !std::mem::replace(&mut watched.has_exited, has_exited) && has_exited {
                let (exit_code, context) = (pane.and_then(|pane| pane.exit_status), watched.context.clone());
                let exited = Some(protocol::PaneExited { id, exit_code, context });
                if watched.is_editor {
                    (self.mailbox).post(EventType::EditPaneExited, |event| event.editor_exited = exited);
                } else {
                    (self.mailbox).post(EventType::CommandPaneExited, |event| event.command_exited = exited);
                }
            }
            pane.is_some()
        });
        for pane in closed {
            (self.mailbox).post(EventType::PaneClosed, |event| {
                event.closed.get_or_insert_default().pane = pane_id(pane)
            });
        }
    }
}
