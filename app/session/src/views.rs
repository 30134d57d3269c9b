//! Per-client views: tab, focus, mode and overlays. The session holds the view of one *current* client, and swaps it
//! while another is served or drawn. In between, the client that typed last is current, so `qd action` and read-only
//! clients see its view. A tab has the size of the smallest client that shows it.

use std::collections::BTreeMap;

use qd_mux::{Action, Mode, PaneId, TabId, View};
use qd_tty::Size;
use qd_ui::Toasts;

use crate::{client::Client, mouse::MouseState, overlays::OpenOverlay, session::Session};

/// A client's state while another client is the current one.
pub(crate) struct ClientView {
    view: View,
    pub(crate) overlays: Vec<OpenOverlay>,
    pub(crate) toasts: Toasts,
    mouse: MouseState,
    last_picker: Option<Action>,
}

impl Session {
    /// Gives a new client its view: the one it had on the previous server, or else that of the current client.
    pub(crate) fn add_view(&mut self, id: u32) {
        let tty = self.clients.get(&id).and_then(|client| client.tty.as_ref());
        let previous = tty.and_then(|tty| self.previous_views.remove(tty));
        if self.current_client.is_some() && !self.config.mirror.is_on() {
            let parked_view = ClientView {
                view: previous.unwrap_or_else(|| self.model.view().with_mode(self.initial_mode())),
                overlays: Vec::new(),
                toasts: Toasts::new(),
                mouse: MouseState::default(),
                last_picker: None,
            };
            if let Some(c) = self.clients.get_mut(&id) {
                c.parked_view = Some(Box::new(parked_view));
            }
        } else if self.current_client.is_none() {
            self.current_client = Some(id);
            if let Some(view) = previous {
                self.model.set_view(&view);
            }
        }
        self.last_typist = Some(id);
    }

    pub(crate) fn initial_mode(&self) -> Mode {
        match self.config.default_mode {
            Mode::Lock => Mode::Lock,
            _ => self.model.base_mode(),
        }
    }

    /// Returns each client's view by terminal, for the next server. Menus and copy mode do not carry over.
    pub(crate) fn client_views(&self) -> BTreeMap<String, View> {
        let clients = self.clients.values().filter(|client| client.is_interactive());
        let views = clients.filter_map(|client| {
            let view = client
                .parked_view
                .as_ref()
                .map_or_else(|| self.model.view(), |parked_view| parked_view.view.clone());
            let pane = self.focus_of(client).1.and_then(|pane| self.model.pane(pane));
            let mode = if self.initial_mode() == Mode::Lock {
                Mode::Lock
            } else {
                pane.map_or(Mode::Raw, |pane| pane.home)
            };
            Some((client.tty.clone()?, view.with_mode(mode)))
        });
        self.previous_views.clone().into_iter().chain(views).collect()
    }

    /// Makes a client the current one. A read-only client gets the view of the one that typed last.
    pub(crate) fn select_client(&mut self, id: u32) {
        let own = self.clients.get(&id).is_some_and(Client::is_interactive);
        let Some(id) = Some(id).filter(|_| own).or(self.last_typist) else {
            return;
        };
        if self.current_client == Some(id) {
            return;
        }
        let Some(new) = self.clients.get_mut(&id).and_then(|c| c.parked_view.take()) else {
            return;
        };
        let new = *new;
        let old = ClientView {
            view: self.model.view(),
            overlays: std::mem::replace(&mut self.overlays, new.overlays),
            toasts: std::mem::replace(&mut self.toasts, new.toasts),
            mouse: std::mem::replace(&mut self.mouse, new.mouse),
            last_picker: std::mem::replace(&mut self.last_picker, new.last_picker),
        };
        if let Some(c) = self.current_client.and_then(|s| self.clients.get_mut(&s)) {
            c.parked_view = Some(Box::new(old));
        }
        self.current_client = Some(id);
        self.model.set_view(&new.view);
        self.take_tab_size();
    }

    pub(crate) fn select_last_typist(&mut self) {
        if let Some(id) = self.last_typist.filter(|d| self.current_client != Some(*d)) {
            self.select_client(id);
        }
    }

    /// Removes a leaving client's view. The last client's view stays for the next one to attach.
    pub(crate) fn remove_view(&mut self, id: u32) {
        let other = self
            .clients
            .values()
            .rev()
            .find(|c| c.id != id && c.is_interactive())
            .map(|c| c.id);
        if self.last_typist == Some(id) {
            self.last_typist = other;
        }
        if self.current_client == Some(id) {
            match other {
                Some(other) => self.select_client(other),
                None => {
                    self.current_client = None;
                    // What has been typed of a password must not wait for the next client.
                    self.close_password_prompts();
                }
            }
            // A mirroring client has no view to swap in.
            if self.current_client == Some(id) {
                self.current_client = other;
            }
        }
        if let Some(c) = self.clients.get_mut(&id) {
            c.parked_view = None;
        }
    }

    fn tab_of(&self, c: &Client) -> Option<TabId> {
        match &c.parked_view {
            Some(parked_view) => parked_view.view.tabs().find(|t| self.model.tab(*t).is_some()),
            None => self.model.active_tab().map(|t| t.id),
        }
    }

    /// Returns a client's active tab and focused pane.
    pub(crate) fn focus_of(&self, c: &Client) -> (Option<TabId>, Option<PaneId>) {
        let tab = self.tab_of(c);
        let own = c.parked_view.as_ref().zip(tab).and_then(|(s, t)| s.view.focused(t));
        (tab, own.or_else(|| self.model.tab(tab?).map(|t| t.focused)))
    }

    pub(crate) fn is_shown(&self, tab: Option<TabId>) -> bool {
        let mut others = self.clients.values().filter(|c| c.parked_view.is_some());
        self.model.active_tab().map(|t| t.id) == tab || others.any(|c| self.tab_of(c) == tab)
    }

    /// Returns whether a client other than the current one has a pane focused.
    pub(crate) fn has_other_focus(&self, pane: PaneId) -> bool {
        let mut others = self.clients.values().filter(|c| c.parked_view.is_some());
        others.any(|c| self.focus_of(c).1 == Some(pane))
    }

    /// Returns the size of the smallest client that shows a tab, or else its previous size.
    fn tab_size(&self, tab: TabId) -> Size {
        let seen = self
            .clients
            .values()
            .filter(|c| c.is_interactive() && self.tab_of(c) == Some(tab));
        let least = seen
            .map(|c| c.size)
            .reduce(|a, b| Size::new(a.cols.min(b.cols), a.rows.min(b.rows)));
        least
            .or_else(|| self.tab_sizes.get(&tab).copied())
            .unwrap_or(self.model.size())
    }

    fn take_tab_size(&mut self) {
        let size = self.model.active_tab().and_then(|t| self.tab_sizes.get(&t.id).copied());
        if let Some(size) = size {
            // The panes were already resized when the tab's size changed.
            let _ = self.model.resize(size);
        }
    }

    /// Calls `f` for each tab while the model has that tab's size.
    pub(crate) fn for_each_tab(&mut self, mut f: impl FnMut(&mut Self, TabId)) {
        let tabs: Vec<TabId> = self.model.tabs().iter().map(|t| t.id).collect();
        for tab in tabs {
            if let Some(size) = self.tab_sizes.get(&tab).copied() {
                let _ = self.model.resize(size);
            }
            f(self, tab);
        }
        self.take_tab_size();
    }

    /// Resizes every tab to the clients that show it.
    pub(crate) fn fit_to_clients(&mut self) {
        if self.model.tabs().is_empty() {
            // The layout is opened at the size of the first client.
            let size = self.clients.values().find(|c| c.is_interactive()).map(|c| c.size);
            let _ = size.map(|s| self.model.resize(s));
            return;
        }
        let sizes: Vec<_> = self.model.tabs().iter().map(|t| (t.id, self.tab_size(t.id))).collect();
        let same = sizes.len() == self.tab_sizes.len() && sizes.iter().all(|(t, s)| self.tab_sizes.get(t) == Some(s));
        if same {
            self.take_tab_size();
            return;
        }
        self.tab_sizes = sizes.into_iter().collect();
        self.for_each_tab(|session, tab| session.model.apply_breakpoints(tab));
        self.relayout();
        for c in self.clients.values_mut() {
            c.redraw();
        }
    }
}
