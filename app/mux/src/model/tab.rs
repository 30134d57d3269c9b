//! A tab: tiled panes, floating panes and the focus history. Floating panes are visible exactly while one of them has
//! the focus. Pinned ones are always visible.

use qd_tty::Rect;

use super::{PaneId, bars::Bar};
use crate::{ids::TabId, layout::Layout, place::Coordinates};

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Float {
    pub(crate) pane: PaneId,
    pub(crate) at: Coordinates,
    /// Stays visible when the others are hidden.
    pub(crate) pinned: bool,
    /// Cascade offset, used if it has no explicit position.
    pub(crate) step: u16,
}

/// A tab: a name, and panes that share the screen.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Tab {
    /// The tab's ID.
    pub id: TabId,
    /// Its name; bounded like a pane's title.
    pub name: String,
    /// The pane that has the focus when the tab is active.
    pub focused: PaneId,
    /// The focused pane fills the tab.
    pub fullscreen: bool,
    /// The fullscreen pane also covers the bars.
    #[serde(default)]
    pub whole_screen: bool,
    /// Input goes to all panes of the tab.
    #[serde(default)]
    pub synced: bool,
    pub(super) layout: Layout,
    /// The panes that had the focus, oldest first, the focused one last.
    pub(super) recent: Vec<PaneId>,
    /// In z-order, lowest first.
    #[serde(default)]
    pub(super) floats: Vec<Float>,
    /// The arrangement of the tiled panes. Cleared by a manual change.
    #[serde(default)]
    pub(super) arranged: Option<String>,
    #[serde(default)]
    pub(super) floats_arranged: Option<String>,
    /// From top to bottom. Empty unless the layout has a plugin bar.
    #[serde(default)]
    pub(super) bars: Vec<Bar>,
}

impl Tab {
    pub(super) fn new(id: TabId, name: Option<String>, focused: PaneId, layout: Layout) -> Self {
        let name = name.unwrap_or_else(|| Self::numbered(id));
        Self {
            id,
            name,
            focused,
            fullscreen: false,
            whole_screen: false,
            synced: false,
            layout,
            recent: vec![focused],
            floats: Vec::new(),
            arranged: None,
            floats_arranged: None,
            bars: Vec::new(),
        }
    }

    /// Returns a tab's default name.
    pub(super) fn numbered(id: TabId) -> String {
        format!("Tab #{id}")
    }

    /// Returns the tiled panes in layout order, then the floating ones from the lowest. Covered panes are excluded.
    #[must_use]
    pub fn panes(&self) -> Vec<PaneId> {
        let mut all = self.layout.panes();
        all.extend(self.floats.iter().map(|f| f.pane));
        all
    }

    /// Returns the name of the active arrangement, if any.
    #[must_use]
    pub fn arrangement(&self) -> Option<&str> {
        self.arranged.as_deref()
    }

    /// Whether `pane` is floating in this tab.
    #[must_use]
    pub fn is_floating(&self, pane: PaneId) -> bool {
        self.floats.iter().any(|f| f.pane == pane)
    }

    /// Whether `pane` is floating and pinned.
    #[must_use]
    pub fn is_pinned(&self, pane: PaneId) -> bool {
        self.floats.iter().any(|f| f.pane == pane && f.pinned)
    }

    /// Returns the number of floating panes.
    #[must_use]
    pub fn floating(&self) -> usize {
        self.floats.len()
    }

    /// Whether the floating panes are visible.
    #[must_use]
    pub fn shows_floating(&self) -> bool {
        self.is_floating(self.focused)
    }

    pub(super) fn contains(&self, pane: PaneId) -> bool {
        self.layout.contains(pane) || self.is_floating(pane)
    }

    /// Returns the visible floating panes, back to front, or all of them.
    pub(super) fn floats(&self, all: bool) -> impl Iterator<Item = &Float> {
        let shown = all || self.shows_floating();
        let order = |pinned| self.floats.iter().filter(move |f| f.pinned == pinned);
        order(false).filter(move |_| shown).chain(order(true))
    }

    pub(super) fn float_rect(&self, pane: PaneId, area: Rect) -> Option<Rect> {
        let f = self.floats.iter().find(|f| f.pane == pane)?;
        Some(f.at.solve(area, f.step))
    }

    /// Returns the panes in `pane`'s layer, in focus-cycling order. For floating panes, that is creation order.
    pub(super) fn layer(&self, pane: PaneId) -> Vec<PaneId> {
        if !self.is_floating(pane) {
            return self.layout.panes();
        }
        let mut all: Vec<PaneId> = self.floats.iter().map(|f| f.pane).collect();
        all.sort_unstable();
        all
    }

    /// Returns a layer's last focused pane, or else the top floating or first tiled pane.
    #[must_use]
    pub fn latest(&self, floating: bool) -> Option<PaneId> {
        let mut had = self.recent.iter().rev().copied();
        had.find(|p| self.is_floating(*p) == floating).or_else(|| {
            if floating {
                self.floats.last().map(|f| f.pane)
            } else {
                self.layout.panes().first().copied()
            }
        })
    }

    /// Returns the tiled pane to split for `pane`: itself, or the last focused tiled pane.
    pub(super) fn tile(&self, pane: PaneId) -> PaneId {
        let itself = Some(pane).filter(|p| self.layout.contains(*p));
        itself.or_else(|| self.latest(false)).unwrap_or(pane)
    }

    /// Focuses a pane, raising it if it floats and expanding it if it is stacked. A change of focus ends fullscreen.
    pub(super) fn focus(&mut self, pane: PaneId) {
        if self.focused != pane {
            self.fullscreen = false;
            self.whole_screen = false;
        }
        self.recent.retain(|p| *p != pane);
        self.recent.push(pane);
        self.focused = pane;
        match self.floats.iter().position(|f| f.pane == pane) {
            Some(at) => {
                let raised = self.floats.remove(at);
                self.floats.push(raised);
            }
            None => self.layout.unfold(pane),
        }
    }

    pub(super) fn add_float(&mut self, pane: PaneId, at: Coordinates, pinned: bool) {
        let step = (0..).find(|s| self.floats.iter().all(|f| f.step != *s)).unwrap_or(0);
        self.floats.push(Float { pane, at, pinned, step });
    }

    /// The pane that had the focus before.
    pub(super) fn last(&self) -> Option<PaneId> {
        self.recent.iter().rev().nth(1).copied()
    }

    /// Replaces `old` with `new`, which inherits its focus and must not be in the tab.
    pub(super) fn replace(&mut self, old: PaneId, new: PaneId) {
        self.layout.swap(old, new);
        let all = self
            .recent
            .iter_mut()
            .chain(self.floats.iter_mut().map(|f| &mut f.pane));
        all.chain([&mut self.focused])
            .filter(|p| **p == old)
            .for_each(|p| *p = new);
    }

    /// Picks the floating pane to replace the last tiled one, preferably not the focused one.
    fn heir(&self, gone: PaneId) -> Option<PaneId> {
        let mut others = self.floats.iter().map(|f| f.pane).filter(|p| *p != self.focused);
        let other = others.next().filter(|_| self.focused != gone);
        other.or_else(|| self.latest(true))
    }

    /// Removes a pane, which must not be the only one. The focus returns to the previous pane, preferably in the same
    /// layer. If it was the last tiled pane, a floating one replaces it.
    pub(super) fn remove(&mut self, pane: PaneId) {
        let floated = self.is_floating(pane);
        let order = self.layer(pane);
        self.recent.retain(|p| *p != pane);
        if floated {
            self.floats.retain(|f| f.pane != pane);
        } else if order.len() > 1 {
            self.layout.remove(pane);
        } else if let Some(heir) = self.heir(pane) {
            self.floats.retain(|f| f.pane != heir);
            self.layout = Layout::new(heir);
        }
        if self.focused == pane {
            self.fullscreen = false;
            self.whole_screen = false;
            // Panes from a layout may never have had the focus, so fall back to the adjacent one.
            let at = order.iter().position(|p| *p == pane).unwrap_or_default();
            let beside = order.get(at.wrapping_sub(1)).or_else(|| order.get(at + 1)).copied();
            let alike = |p: &&PaneId| self.is_floating(**p) == floated;
            let had = self.recent.iter().rev().find(alike).copied();
            let next = had.or(beside).or_else(|| self.latest(false));
            if let Some(next) = next {
                self.focus(next);
            }
        }
    }
}
