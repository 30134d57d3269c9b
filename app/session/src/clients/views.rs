//! Per-client views: tab, focus and mode. The model holds the view of one *current* client, which is swapped while
//! another is served or drawn. In between, the client that typed last is current, so `qd action` and read-only clients
//! see its view. A tab has the size of the smallest client that shows it and is in use ([`super::sizing`]).

use std::collections::BTreeMap;

use qd_mux::{Mode, Model, PaneId, TabId, View};

use super::{Client, Clients};
use crate::{chrome::Chrome, settings::Settings};

impl Client {
    pub(super) fn tab(&self, model: &Model) -> Option<TabId> {
        match &self.parked_view {
            Some(view) => view.tabs().find(|tab| model.tab(*tab).is_some()),
            None => model.active_tab().map(|tab| tab.id),
        }
    }

    /// Returns its active tab and focused pane.
    pub(super) fn focus(&self, model: &Model) -> (Option<TabId>, Option<PaneId>) {
        let tab = self.tab(model);
        let own = self.parked_view.as_ref().and_then(|view| view.focused(tab?));
        (tab, own.or_else(|| Some(model.tab(tab?)?.focused)))
    }
}

impl Clients {
    /// Returns the client whose view is active.
    pub(crate) fn current(&self) -> Option<u32> {
        self.current
    }

    pub(crate) fn last_typist(&self) -> Option<u32> {
        self.last_typist
    }

    pub(crate) fn note_typing(&mut self, id: u32) {
        if self.last_typist.replace(id) != Some(id) {
            self.follow_agent();
        }
    }

    /// Gives a new client its view: the one it had on the previous server, or else that of the current client.
    pub(super) fn add_view(&mut self, id: u32, model: &mut Model, settings: &Settings, chrome: &mut Chrome) {
        let Some(client) = self.all.get_mut(&id) else { return };
        let previous = client.tty.as_ref().and_then(|tty| self.previous_views.remove(tty));
        if self.current.is_none() {
            self.current = Some(id);
            previous.iter().for_each(|view| model.set_view(view));
        } else if !settings.config().mirror.is_on() {
            client.parked_view = previous.or_else(|| Some(model.view().with_mode(settings.initial_mode(model))));
            chrome.add_client(id);
        }
        self.last_typist = Some(id);
    }

    /// Returns each client's view by terminal, for the next server. Menus and copy mode do not carry over.
    pub(crate) fn views(&self, model: &Model, settings: &Settings) -> BTreeMap<String, View> {
        let views = self.interactive().filter_map(|client| {
            let view = client.parked_view.clone().unwrap_or_else(|| model.view());
            let focused = client.focus(model).1.and_then(|pane| model.pane(pane));
            let mode = match settings.initial_mode(model) {
                Mode::Lock => Mode::Lock,
                _ => focused.map_or(Mode::Raw, |pane| pane.home),
            };
            Some((client.tty.clone()?, view.with_mode(mode)))
        });
        self.previous_views.clone().into_iter().chain(views).collect()
    }

    pub(crate) fn restore_views(&mut self, views: BTreeMap<String, View>) {
        self.previous_views = views;
    }

    /// Makes a client the current one. A read-only client, or `None`, gets the view of the one that typed last.
    pub(crate) fn select(&mut self, id: Option<u32>, model: &mut Model, chrome: &mut Chrome) {
        let own = id.filter(|id| self.get(*id).is_some_and(Client::is_interactive));
        let Some(id) = own.or(self.last_typist).filter(|id| self.current != Some(*id)) else {
            return;
        };
        let Some(view) = self.all.get_mut(&id).and_then(|client| client.parked_view.take()) else {
            return;
        };
        let previous = self.current.replace(id).and_then(|id| self.all.get_mut(&id));
        chrome.switch_client(previous.as_ref().map(|client| client.id), id);
        if let Some(client) = previous {
            client.parked_view = Some(model.view());
        }
        model.set_view(&view);
        self.take_tab_size(model);
    }

    /// Removes a leaving client's view. The last client's view stays for the next one to attach.
    pub(crate) fn remove_view(&mut self, id: u32, model: &mut Model, chrome: &mut Chrome) {
        let other = self.interactive().map(|client| client.id).rfind(|other| *other != id);
        if self.last_typist == Some(id) {
            self.last_typist = other;
        }
        if self.current == Some(id) {
            match other {
                Some(_) => self.select(other, model, chrome),
                // What has been typed of a password must not wait for the next client.
                None => chrome.close_password_prompts(),
            }
            // A mirroring client has no view to swap in.
            self.current = other;
        }
        if let Some(client) = self.all.get_mut(&id) {
            client.parked_view = None;
        }
        chrome.remove_client(id);
    }

    fn parked(&self) -> impl Iterator<Item = &Client> {
        self.all.values().filter(|client| client.parked_view.is_some())
    }

    pub(crate) fn shows_tab(&self, tab: Option<TabId>, model: &Model) -> bool {
        model.active_tab().map(|tab| tab.id) == tab || self.parked().any(|client| client.tab(model) == tab)
    }

    /// Returns whether a client shows a pane's tab.
    pub(crate) fn shows(&self, pane: PaneId, model: &Model) -> bool {
        model.focused() == Some(pane) || self.shows_tab(model.pane_tab(pane), model)
    }

    /// Returns whether a client other than the current one has a pane focused.
    pub(crate) fn has_other_focus(&self, pane: PaneId, model: &Model) -> bool {
        self.parked().any(|client| client.focus(model).1 == Some(pane))
    }

    /// Returns the client that shows a pane's tab, or else the one that typed last.
    pub(crate) fn viewer_of(&self, pane: PaneId, model: &Model) -> Option<u32> {
        let tab = model.pane_tab(pane);
        let viewers = self.interactive().filter(|client| client.tab(model) == tab);
        let viewer = viewers.max_by_key(|client| Some(client.id) == self.last_typist);
        viewer.map(|client| client.id).or(self.last_typist)
    }

    fn take_tab_size(&self, model: &mut Model) {
        if let Some(size) = model.active_tab().and_then(|tab| self.tab_sizes.get(&tab.id)) {
            // The panes were already resized when the tab's size changed.
            let _ = model.resize(*size);
        }
    }

    /// Calls `visit` for each tab while the model has that tab's size.
    pub(crate) fn for_each_tab(&self, model: &mut Model, mut visit: impl FnMut(&mut Model, TabId)) {
        for tab in Vec::from_iter(model.tabs().iter().map(|tab| tab.id)) {
            if let Some(size) = self.tab_sizes.get(&tab) {
                let _ = model.resize(*size);
            }
            visit(model, tab);
        }
        self.take_tab_size(model);
    }

    /// Gives each tab the size that fits the clients that show it. Others keep theirs. Returns the resized tabs.
    pub(crate) fn fit_tabs(&mut self, model: &mut Model) -> Vec<TabId> {
        if model.tabs().is_empty() {
            // The layout is opened at the size of the first client.
            let _ = self.interactive().next().map(|client| model.resize(client.size));
            return Vec::new();
        }
        let (previous, mut resized) = (std::mem::take(&mut self.tab_sizes), Vec::new());
        for tab in model.tabs().iter().map(|tab| tab.id) {
            let before = previous.get(&tab).copied();
            let size = self.fitting_size(tab, model).or(before).unwrap_or(model.size());
            self.tab_sizes.insert(tab, size);
            resized.extend((before != Some(size)).then_some(tab));
        }
        if resized.is_empty() {
            self.take_tab_size(model);
        } else {
            self.for_each_tab(model, |model, tab| {
                if resized.contains(&tab) {
                    model.apply_breakpoints(tab);
                }
            });
        }
        resized
    }
}
