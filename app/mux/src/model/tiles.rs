//! Lets a caller that generates a tab's layout read and replace the arrangement of its tiled panes.

use qd_tty::{Rect, Size};

use super::{Effect, Model, Tab, breakpoints};
use crate::{
    ids::{PaneId, TabId},
    layout::Layout,
    spec::Node,
};

impl Tab {
    /// Returns the tiled panes in order, each with its area or that of its stack on a fixed reference screen. Two
    /// results differ after a split, a move or a resize by the user, but not after a change of focus or screen size.
    #[must_use]
    pub fn shape(&self) -> Vec<(PaneId, Rect)> {
        breakpoints::shape(&self.layout)
    }
}

impl Model {
    /// Returns the size that a tab's tiled panes share while none is zoomed.
    #[must_use]
    pub fn tiled_size(&self, tab: &Tab) -> Size {
        self.area_between_bars(tab).size()
    }

    /// Arranges a tab like `root`, whose slots get `panes` in order. The focus, the zoom and floating panes stay.
    /// Changes nothing unless the slots hold exactly the tab's tiled panes.
    pub fn set_tiles(&mut self, tab: TabId, root: &Node, panes: &[PaneId]) -> Vec<Effect> {
        let mut order = panes.iter().copied();
        let layout = Layout::build(root, &mut |_, _| order.next().unwrap_or(PaneId(0)));
        let sorted = |layout: &Layout| {
            let mut panes = layout.panes();
            panes.sort_unstable();
            panes
        };
        let tab = self.tabs.iter_mut().find(|other| other.id == tab);
        match tab.zip(layout) {
            Some((tab, layout)) if sorted(&layout) == sorted(&tab.layout) => {
                tab.layout = layout;
                tab.layout.unfold(tab.focused);
                tab.arranged = None;
                vec![Effect::Relayout]
            }
            _ => Vec::new(),
        }
    }
}
