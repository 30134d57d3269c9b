//! The bookkeeping for zellij's plugins: the state that they see, their messages, bars and permissions.

mod commands;
mod grants;
mod instances;
mod pipes;
mod prompt;
mod sessions;
mod state;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

use qd_mux::{Action, Effect, Model, PaneId};
use qd_plugin_protocol::session::{Notification, PermissionRequest, PluginHandle, SessionState};

use crate::{
    chrome::{Chrome, Level},
    panes::Panes,
    settings::is_installed,
};
pub(crate) use commands::{mode_action, open_invocation};
pub(crate) use instances::{Launch, check_startable, instances, list, plan_launch, revoke};
pub(crate) use pipes::pipe_message;
pub(crate) use sessions::prepare_session;

/// The session's bookkeeping for its plugins.
#[derive(Default)]
pub(crate) struct Plugins {
    /// The states that plugins hold: one for each view of the session.
    states: Vec<Arc<SessionState>>,
    /// The generation of the chrome that `states` describe.
    chrome: u64,
    /// The plugins that were running in the last round, and whether each could take the focus.
    running: Vec<(PaneId, bool)>,
    /// The bars that have been seen, and whether each may be shown.
    bars: BTreeMap<PaneId, bool>,
    /// The denied requests. The bar of a new tab does not ask again.
    denied: Vec<PermissionRequest>,
    /// The locations that a key could not send its message to, and that have been reported.
    unreachable: BTreeSet<String>,
    last_key: Option<Instant>,
    /// When a plugin last toggled the pane frames.
    frames_toggled: Option<Instant>,
    /// The messages from the command line that plugins have not handled yet, by client.
    pipes: BTreeMap<u32, pipes::PendingPipe>,
    sessions: sessions::SessionList,
}

/// Returns the plugin in a pane, unless it has stopped.
pub(crate) fn plugin(pane: PaneId, panes: &Panes) -> Option<&dyn PluginHandle> {
    panes.get(pane).filter(|slot| slot.is_alive())?.pane().plugin()
}

fn running(panes: &Panes) -> impl Iterator<Item = (PaneId, &dyn PluginHandle)> {
    panes.plugins().filter_map(|pane| Some((pane, plugin(pane, panes)?)))
}

fn location(pane: PaneId, panes: &Panes) -> &str {
    let location = panes.get(pane).and_then(|slot| slot.spec().plugin_location());
    location.unwrap_or_default()
}

fn is_selectable(pane: PaneId, model: &Model, panes: &Panes) -> bool {
    !model.is_bar(pane) && plugin(pane, panes).is_none_or(PluginHandle::is_selectable)
}

/// Returns the action that moves the focus past a plugin that refuses it, or closes a tab that has only such plugins.
pub(crate) fn skip_unselectable(model: &Model, panes: &Panes) -> Option<Action> {
    let tab = model
        .active_tab()
        .filter(|tab| !is_selectable(tab.focused, model, panes))?;
    let mut ids = tab.panes();
    let position = ids.iter().position(|pane| *pane == tab.focused).unwrap_or_default();
    ids.rotate_left(position);
    ids.retain(|pane| is_selectable(*pane, model, panes));
    let next = ids.into_iter().min_by_key(|pane| tab.is_floating(*pane));
    Some(next.map_or(Action::CloseTab, Action::FocusPane))
}

impl Plugins {
    /// Returns whether there is no plugin, and none has left work behind.
    pub(crate) fn is_idle(&self, panes: &Panes) -> bool {
        panes.plugins().next().is_none() && self.running.is_empty() && self.pipes.is_empty()
    }

    pub(crate) fn note_key(&mut self, panes: &Panes) {
        self.last_key = Some(Instant::now());
        self.notify(&Notification::InputReceived, panes);
    }

    pub(crate) fn notify(&self, notification: &Notification, panes: &Panes) {
        let running = self.running.iter().filter_map(|(pane, _)| plugin(*pane, panes));
        running.for_each(|plugin| plugin.notify(notification.clone()));
    }

    /// Shows a bar while its plugin works. Otherwise the built-in bars take its place.
    pub(crate) fn update_bar(
        &mut self,
        pane: PaneId,
        model: &mut Model,
        panes: &Panes,
        chrome: &mut Chrome,
    ) -> Option<Vec<Effect>> {
        let (bar, location) = (panes.pane(pane).filter(|_| model.is_bar(pane))?, location(pane, panes));
        let is_allowed = *self.bars.entry(pane).or_insert_with(|| is_installed(location));
        let is_visible = is_allowed && plugin(pane, panes).is_some();
        let effects = Some(model.set_bar_visible(pane, is_visible)).filter(|effects| !effects.is_empty())?;
        if is_allowed && !is_visible {
            let text = format!("the plugin bar {location} stopped: {}", bar.status());
            chrome.report(Level::Error, text);
        }
        Some(effects)
    }

    pub(crate) fn retain_bars(&mut self, ids: &[PaneId]) {
        self.bars.retain(|pane, _| ids.contains(pane));
    }

    /// Lets plugins that are restarted ask for their permissions again.
    pub(crate) fn forget_denials(&mut self, ids: &[PaneId]) {
        self.denied.clear();
        self.bars.retain(|pane, _| !ids.contains(pane));
    }
}
