//! Several clients, each with a view of its own: the tab and the focus, the mode of the keys, what lies over the panes. The
//! session has one of them in force at a time, that of the client in the *seat*, and everything else works on that; a client
//! takes the seat while it is served or drawn. At rest the one that typed last has it, so `qd action` and those who only
//! watch see what that one sees. A tab is as large as the smallest client that looks at it.

use std::collections::BTreeMap;

use qd_mux::{Action, Mode, PaneId, TabId, View};
use qd_tty::Size;
use qd_ui::Toasts;

use crate::{client::Client, messages::Level, mouse::MouseState, overlays::Open, session::Session};

/// What a client has of its own while another one is in the seat.
pub(crate) struct Seat {
    view: View,
    overlays: Vec<Open>,
    toasts: Toasts,
    mouse: MouseState,
    last_picker: Option<Action>,
}

impl Session {
    /// Gives a client its place: the seat when nobody has it, else a view that begins where the others look. A client
    /// of the previous server gets its own view back.
    pub(crate) fn seat_new(&mut self, id: u32) {
        let tty = self.clients.get(&id).and_then(|client| client.tty.as_ref());
        let previous = tty.and_then(|tty| self.previous_views.remove(tty));
        if self.seated.is_some() && !self.config.mirror.is_on() {
            let seat = Seat {
                view: previous.unwrap_or_else(|| self.model.view().with_mode(self.base_mode())),
                overlays: Vec::new(),
                toasts: Toasts::new(),
                mouse: MouseState::default(),
                last_picker: None,
            };
            if let Some(c) = self.clients.get_mut(&id) {
                c.seat = Some(Box::new(seat));
            }
        } else if self.seated.is_none() {
            self.seated = Some(id);
            if let Some(view) = previous {
                self.model.look(&view);
            }
        }
        self.driver = Some(id);
    }

    /// The mode that a client starts in.
    pub(crate) fn base_mode(&self) -> Mode {
        match self.config.default_mode {
            Mode::Lock => Mode::Lock,
            _ => self.model.home(),
        }
    }

    /// The view of each client by its terminal, for the next server. Menus and the copy mode do not carry over.
    pub(crate) fn client_views(&self) -> BTreeMap<String, View> {
        let clients = self.clients.values().filter(|client| client.is_interactive());
        let views = clients.filter_map(|client| {
            let view = client
                .seat
                .as_ref()
                .map_or_else(|| self.model.view(), |seat| seat.view.clone());
            let pane = self.looks_at(client).1.and_then(|pane| self.model.pane(pane));
            let mode = if self.base_mode() == Mode::Lock {
                Mode::Lock
            } else {
                pane.map_or(Mode::Raw, |pane| pane.home)
            };
            Some((client.tty.clone()?, view.with_mode(mode)))
        });
        self.previous_views.clone().into_iter().chain(views).collect()
    }

    /// Puts a client in the seat. One that only watches sees what the one sees who typed last.
    pub(crate) fn sit(&mut self, id: u32) {
        let own = self.clients.get(&id).is_some_and(Client::is_interactive);
        let Some(id) = Some(id).filter(|_| own).or(self.driver) else {
            return;
        };
        if self.seated == Some(id) {
            return;
        }
        let Some(new) = self.clients.get_mut(&id).and_then(|c| c.seat.take()) else {
            return;
        };
        let new = *new;
        let old = Seat {
            view: self.model.view(),
            overlays: std::mem::replace(&mut self.overlays, new.overlays),
            toasts: std::mem::replace(&mut self.toasts, new.toasts),
            mouse: std::mem::replace(&mut self.mouse, new.mouse),
            last_picker: std::mem::replace(&mut self.last_picker, new.last_picker),
        };
        if let Some(c) = self.seated.and_then(|s| self.clients.get_mut(&s)) {
            c.seat = Some(Box::new(old));
        }
        self.seated = Some(id);
        self.model.look(&new.view);
        self.take_tab_size();
    }

    /// The client that typed last takes the seat again.
    pub(crate) fn rest(&mut self) {
        if let Some(id) = self.driver.filter(|d| self.seated != Some(*d)) {
            self.sit(id);
        }
    }

    /// A client leaves: another one takes the seat, if there is one; else what it had in view stays for the next.
    pub(crate) fn unseat(&mut self, id: u32) {
        let other = self
            .clients
            .values()
            .rev()
            .find(|c| c.id != id && c.is_interactive())
            .map(|c| c.id);
        if self.driver == Some(id) {
            self.driver = other;
        }
        if self.seated == Some(id) {
            match other {
                Some(other) => self.sit(other),
                None => self.seated = None,
            }
            // One that mirrored it has no view of its own to bring.
            if self.seated == Some(id) {
                self.seated = other;
            }
        }
        if let Some(c) = self.clients.get_mut(&id) {
            c.seat = None;
        }
    }

    /// The tab a client looks at.
    fn tab_of(&self, c: &Client) -> Option<TabId> {
        match &c.seat {
            Some(seat) => seat.view.tabs().find(|t| self.model.tab(*t).is_some()),
            None => self.model.active_tab().map(|t| t.id),
        }
    }

    /// The tab and the pane that a client looks at.
    pub(crate) fn looks_at(&self, c: &Client) -> (Option<TabId>, Option<PaneId>) {
        let tab = self.tab_of(c);
        let own = c.seat.as_ref().zip(tab).and_then(|(s, t)| s.view.focused(t));
        (tab, own.or_else(|| self.model.tab(tab?).map(|t| t.focused)))
    }

    /// Whether anybody looks at a tab.
    pub(crate) fn is_seen(&self, tab: Option<TabId>) -> bool {
        let mut others = self.clients.values().filter(|c| c.seat.is_some());
        self.model.active_tab().map(|t| t.id) == tab || others.any(|c| self.tab_of(c) == tab)
    }

    /// Whether a pane has the focus of a client that is not in the seat.
    pub(crate) fn has_other_focus(&self, pane: PaneId) -> bool {
        let mut others = self.clients.values().filter(|c| c.seat.is_some());
        others.any(|c| self.looks_at(c).1 == Some(pane))
    }

    /// The size of a tab: of the smallest client that looks at it, or what it had.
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

    /// The model has the size of the tab that is looked at.
    fn take_tab_size(&mut self) {
        let size = self.model.active_tab().and_then(|t| self.tab_sizes.get(&t.id).copied());
        if let Some(size) = size {
            // Who changes the size of a tab gives its panes theirs.
            let _ = self.model.resize(size);
        }
    }

    /// Does something for each tab while the model has that tab's size.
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

    /// Gives every tab the size of those who look at it.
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
        self.take_tab_size();
        self.relayout();
        for c in self.clients.values_mut() {
            c.redraw();
        }
    }

    /// Keeps a message, and shows it to everybody for a while.
    pub(crate) fn tell(&mut self, level: Level, text: &str) {
        self.say(level, text);
        let kind: qd_ui::Level = level.into();
        for c in self.clients.values_mut() {
            if let Some(seat) = &mut c.seat {
                seat.toasts.push(kind, text);
            }
        }
    }
}
