//! Connects zellij's plugins to the session. Once a round, it runs their commands, sends them the session's state if
//! that changed, and opens a permission prompt if one is due. A session without plugins does none of this.

mod actions;
mod commands;
mod grants;
mod prompt;
mod sessions;
mod state;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_mux::{Action, Invocation, PaneId, PaneSpec, Target};
use qd_plugin::{Notification, PermissionRequest, Plugin, SessionState};

use crate::{messages::Level, session::Session};
pub(crate) use actions::resolve_against;

/// The session's bookkeeping for its plugins.
#[derive(Default)]
pub(crate) struct PluginState {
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
    pipes: BTreeMap<u32, actions::PendingPipe>,
    /// The client whose request is running.
    pub(crate) caller: Option<u32>,
    sessions: sessions::SessionList,
}

/// Returns whether a plugin's file exists.
pub(crate) fn is_installed(location: &str) -> bool {
    let path = location.strip_prefix("file:").map(qd_os::path::expand);
    path.is_none_or(|path| qd_os::blocking::check_responds(&path).is_ok())
        && qd_plugin::is_installed(location, Path::new("/"))
}

impl Session {
    /// Returns the plugin in a pane, unless it has stopped.
    fn plugin(&self, pane: PaneId) -> Option<&Plugin> {
        let slot = self
            .slots
            .get(&pane)
            .filter(|slot| slot.crashed.is_none() && !slot.pane.is_dead())?;
        slot.pane.plugin()
    }

    fn plugins(&self) -> impl Iterator<Item = (PaneId, &Plugin)> {
        self.plugin_panes().filter_map(|pane| Some((pane, self.plugin(pane)?)))
    }

    /// Returns the panes of all plugins, including those that have stopped.
    fn plugin_panes(&self) -> impl Iterator<Item = PaneId> {
        let slots = self.slots.iter().filter(|(_, slot)| slot.spec.kind == PaneSpec::PLUGIN);
        slots.map(|(pane, _)| *pane)
    }

    /// Serves the plugins. Returns the time until more is due.
    pub(crate) fn plugins_due(&mut self) -> Option<Duration> {
        let panes = Vec::from_iter(self.plugin_panes());
        if panes.is_empty() && self.plugins.running.is_empty() && self.plugins.pipes.is_empty() {
            return None;
        }
        let mut responses = Vec::new();
        for &pane in &panes {
            let plugin = self.slots.get(&pane).and_then(|slot| slot.pane.plugin());
            for request in plugin.map(Plugin::take_requests).unwrap_or_default() {
                let result = self.run_plugin_command(pane, request.command);
                responses.push((request.responder, result));
            }
            self.update_bar(pane);
        }
        self.plugins.bars.retain(|pane, _| panes.contains(pane));
        self.skip_unselectable();
        self.answer_pipes();
        let due = [self.prompt_due(), self.sessions_due()];
        self.sync_plugins();
        // After the new state, so that a query which follows a command sees its effect.
        responses
            .into_iter()
            .for_each(|(responder, result)| responder.respond(result));
        due.into_iter().flatten().min()
    }

    pub(crate) fn note_key_for_plugins(&mut self) {
        self.plugins.last_key = Some(Instant::now());
        self.notify_plugins(&Notification::InputReceived);
    }

    pub(crate) fn notify_plugins(&self, notification: &Notification) {
        let running = self.plugins.running.iter().filter_map(|(pane, _)| self.plugin(*pane));
        running.for_each(|plugin| plugin.notify(notification.clone()));
    }

    /// Shows a bar while its plugin works. Otherwise the built-in bars take its place.
    fn update_bar(&mut self, pane: PaneId) {
        let Some(slot) = self.slots.get(&pane).filter(|_| self.model.is_bar(pane)) else {
            return;
        };
        let location = slot.spec.plugin_location().unwrap_or_default();
        let is_allowed = *self.plugins.bars.entry(pane).or_insert_with(|| is_installed(location));
        let is_visible = is_allowed && self.plugin(pane).is_some();
        let effects = self.model.set_bar_visible(pane, is_visible);
        if effects.is_empty() {
            return;
        }
        if is_allowed && !is_visible {
            let text = format!("the plugin bar {location} stopped: {}", slot.pane.status());
            self.report(Level::Error, &text);
        }
        self.run_effects(effects);
    }

    fn is_selectable(&self, pane: PaneId) -> bool {
        !self.model.is_bar(pane) && self.plugin(pane).is_none_or(Plugin::is_selectable)
    }

    /// Moves the focus past a plugin that refuses it, and closes a tab that has only such plugins.
    fn skip_unselectable(&mut self) {
        let Some(tab) = self.model.active_tab().filter(|tab| !self.is_selectable(tab.focused)) else {
            return;
        };
        let mut panes = tab.panes();
        let position = panes.iter().position(|pane| *pane == tab.focused).unwrap_or_default();
        panes.rotate_left(position);
        panes.retain(|pane| self.is_selectable(*pane));
        let next = panes.iter().min_by_key(|pane| tab.is_floating(**pane));
        let action = next.map_or(Action::CloseTab, |pane| Action::FocusPane(*pane));
        if let Err(error) = self.perform(None, &action.into()) {
            tracing::warn!("cannot move the focus from a plugin: {error}");
        }
    }

    /// Returns the client that shows a pane's tab, or else the one that typed last.
    fn client_of(&self, pane: PaneId) -> Option<u32> {
        let tab = self.model.pane_tab(pane);
        let viewers = self
            .clients
            .values()
            .filter(|client| client.is_interactive() && self.focus_of(client).0 == tab);
        let viewer = viewers
            .map(|client| client.id)
            .max_by_key(|id| Some(*id) == self.last_typist);
        viewer.or(self.last_typist)
    }

    /// Sends each plugin the session as its client sees it.
    fn sync_plugins(&mut self) {
        let running = Vec::from_iter(self.plugins().map(|(pane, plugin)| (pane, plugin.is_selectable())));
        if self.plugins.chrome == self.chrome && self.plugins.running == running {
            return;
        }
        let mut by_client: BTreeMap<Option<u32>, Vec<PaneId>> = BTreeMap::new();
        for (pane, _) in &running {
            by_client.entry(self.client_of(*pane)).or_default().push(*pane);
        }
        let previous = std::mem::take(&mut self.plugins.states);
        for (client, panes) in by_client {
            client.into_iter().for_each(|client| self.select_client(client));
            let state = self.session_state();
            let state = previous
                .iter()
                .find(|known| ***known == state)
                .cloned()
                .unwrap_or_else(|| Arc::new(state));
            let placements = self.model.placements();
            for (pane, plugin) in panes.into_iter().filter_map(|pane| Some((pane, self.plugin(pane)?))) {
                plugin.sync(
                    pane.0,
                    placements.iter().any(|placement| placement.pane == pane),
                    &state,
                );
            }
            self.plugins.states.push(state);
        }
        self.select_last_typist();
        (self.plugins.chrome, self.plugins.running) = (self.chrome, running);
    }

    /// Runs an action on one pane.
    fn perform_on(&mut self, pane: PaneId, action: Action) -> Result<(), String> {
        let target = Target {
            pane: Some(pane),
            tab: None,
        };
        self.perform(None, &Invocation { action, target }).map(drop)
    }
}
