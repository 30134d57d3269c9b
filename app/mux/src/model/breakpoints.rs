//! Layouts that depend on the screen size. A swap layout named `GROUP@COLUMNSxROWS` is a breakpoint: it applies from
//! that size on. A tab switches between a group's breakpoints for as long as it is arranged like one of them, so there
//! is no state to save, and any manual change ends the switching.

use qd_tty::{Rect, Size};

use super::{Model, Tab};
use crate::{
    arrangement,
    ids::{PaneId, TabId},
    layout::Layout,
    spec::{Node, SwapLayout},
};

/// The area in which layouts are compared. It is finer than a screen, and coarser than the rounding of a dump.
const REFERENCE_AREA: Rect = Rect::new(0, 0, 1000, 1000);

/// Returns the group and the minimum screen size in a breakpoint's name.
pub(crate) fn parse_name(name: &str) -> Option<(&str, Size)> {
    let (group, size) = name.rsplit_once('@')?;
    let (cols, rows) = size.split_once('x')?;
    Some((group, Size::new(cols.parse().ok()?, rows.parse().ok()?)))
}

/// Returns the area of each pane, or of its stack, so that it does not matter which pane of a stack is expanded.
fn shape(layout: &Layout) -> Vec<(PaneId, Rect)> {
    let tiles = layout.tiles(REFERENCE_AREA).into_iter();
    tiles.map(|tile| (tile.pane, tile.leaf)).collect()
}

impl Model {
    /// Switches a tab to the last breakpoint that fits the screen, if it is arranged like one of the same group.
    pub fn apply_breakpoints(&mut self, tab: TabId) {
        let Some(index) = self.tabs.iter().position(|other| other.id == tab) else {
            return;
        };
        if let Some(layout) = self.breakpoint_layout(&self.tabs[index]) {
            let tab = &mut self.tabs[index];
            tab.layout = layout;
            tab.layout.unfold(tab.focused);
        }
    }

    /// Returns the layout that a tab must switch to.
    fn breakpoint_layout(&self, tab: &Tab) -> Option<Layout> {
        if self.breakpoints.is_empty() || tab.arranged.is_some() {
            return None;
        }
        let current = shape(&tab.layout);
        let candidates = self.breakpoints.iter().filter_map(|breakpoint| {
            let (group, minimum) = parse_name(&breakpoint.name)?;
            Some((group, minimum, self.fill_slots(tab, breakpoint)?))
        });
        let candidates = Vec::from_iter(candidates);
        let (own_group, ..) = candidates.iter().find(|(.., layout)| shape(layout) == current)?;
        let (.., layout) = candidates.iter().rfind(|(group, minimum, _)| {
            group == own_group && minimum.cols <= self.size.cols && minimum.rows <= self.size.rows
        })?;
        (shape(layout) != current).then(|| layout.clone())
    }

    /// Gives each slot the oldest remaining pane of its kind. Returns `None` unless that places every tiled pane.
    fn fill_slots(&self, tab: &Tab, breakpoint: &SwapLayout<Node>) -> Option<Layout> {
        let mut panes = tab.layout.panes();
        panes.sort_unstable();
        let form = breakpoint.form(panes.len())?;
        let mut order = Vec::new();
        for slot in arrangement::places(form) {
            let has_kind = |pane: &PaneId| self.panes.get(pane).is_some_and(|pane| pane.spec.kind == slot.kind);
            let index = panes.iter().position(has_kind)?;
            order.push(panes.remove(index));
        }
        let mut order = order.into_iter();
        Layout::build(form, &mut |_, _| order.next().unwrap_or(PaneId(0))).filter(|_| panes.is_empty())
    }

    /// Adds a layout's breakpoints, which replace earlier ones of the same groups.
    pub(super) fn adopt_breakpoints(&mut self, new: Vec<SwapLayout<Node>>) {
        let group = |layout: &SwapLayout<Node>| parse_name(&layout.name).map(|(group, _)| group.to_owned());
        let groups = Vec::from_iter(new.iter().map(group));
        self.breakpoints.retain(|old| !groups.contains(&group(old)));
        self.breakpoints.extend(new);
    }
}
