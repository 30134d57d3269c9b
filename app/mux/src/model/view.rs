//! Per-client state: the active tab, each tab's focus and the key mode. The model holds one view at a time, and the
//! session swaps in the view of the client that it is serving. All other state is shared.

use serde::{Deserialize, Serialize};

use super::Model;
use crate::{
    ids::{PaneId, TabId},
    mode::Mode,
};

/// One client's view of the session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    mode: Mode,
    leader_held: bool,
    recent_tabs: Vec<TabId>,
    /// The panes that had the focus in each tab, the focused one last.
    focused: Vec<(TabId, Vec<PaneId>)>,
}

impl View {
    /// Returns the recently active tabs, the active one first. Some may have been closed.
    pub fn tabs(&self) -> impl Iterator<Item = TabId> {
        self.recent_tabs.iter().rev().copied()
    }

    /// The pane that has the focus in a tab.
    #[must_use]
    pub fn focused(&self, tab: TabId) -> Option<PaneId> {
        self.recent(tab)?.last().copied()
    }

    fn recent(&self, tab: TabId) -> Option<&Vec<PaneId>> {
        self.focused.iter().find(|(t, _)| *t == tab).map(|(_, p)| p)
    }

    /// Returns this view with another key mode.
    #[must_use]
    pub fn with_mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self.leader_held = false;
        self
    }
}

impl Model {
    /// Returns the active view.
    #[must_use]
    pub fn view(&self) -> View {
        View {
            mode: self.mode,
            leader_held: self.leader_held,
            recent_tabs: self.recent_tabs.clone(),
            focused: self.tabs.iter().map(|t| (t.id, t.recent.clone())).collect(),
        }
    }

    /// Activates a view, skipping tabs and panes that have been closed. Fullscreen is shared, so a fullscreen pane has
    /// every client's focus in its tab.
    pub fn set_view(&mut self, view: &View) {
        self.mode = view.mode;
        self.leader_held = view.leader_held;
        let there = |t: &TabId| self.tabs.iter().any(|x| x.id == *t);
        let recent: Vec<TabId> = view.recent_tabs.iter().copied().filter(there).collect();
        if !recent.is_empty() {
            self.recent_tabs = recent;
        }
        for tab in self.tabs.iter_mut().filter(|t| !t.fullscreen) {
            let Some(recent) = view.recent(tab.id) else { continue };
            let panes = tab.panes();
            let recent: Vec<PaneId> = recent.iter().copied().filter(|p| panes.contains(p)).collect();
            if let Some(pane) = recent.last().copied() {
                if pane != tab.focused {
                    tab.focus(pane);
                }
                tab.recent = recent;
            }
        }
    }
}
