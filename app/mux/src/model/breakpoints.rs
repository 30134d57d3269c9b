//! Layouts that depend on the screen size. A swap layout named `GROUP@COLUMNSxROWS` is a breakpoint: it applies from
//! that size on. A tab switches between a group's breakpoints for as long as it is arranged like one of them, so there
//! is no state to save, and any manual change ends the switching. The variant `GROUP@COLUMNSxROWS:KIND` applies only
//! while the session enlarges a pane of that kind.

use qd_tty::{Rect, Size};

use super::{Model, Tab};
use crate::{
    arrangement,
    ids::{Direction, PaneId, TabId},
    layout::Layout,
    spec::{Node, SwapLayout},
};

/// The area in which layouts are compared. It is finer than a screen, and coarser than the rounding of a dump.
const REFERENCE_AREA: Rect = Rect::new(0, 0, 1000, 1000);

/// The parts of a breakpoint's name.
pub(crate) struct BreakpointName<'a> {
    group: &'a str,
    minimum: Size,
    /// The kind of pane that this variant enlarges.
    kind: Option<&'a str>,
}

pub(crate) fn parse_name(name: &str) -> Option<BreakpointName<'_>> {
    let (group, rest) = name.rsplit_once('@')?;
    let (size, kind) = rest
        .split_once(':')
        .map_or((rest, None), |(size, kind)| (size, Some(kind)));
    let (cols, rows) = size.split_once('x')?;
    let minimum = Size::new(cols.parse().ok()?, rows.parse().ok()?);
    Some(BreakpointName { group, minimum, kind })
}

/// Returns the area of each pane, or of its stack, so that it does not matter which pane of a stack is expanded.
pub(super) fn shape(layout: &Layout) -> Vec<(PaneId, Rect)> {
    let tiles = layout.tiles(REFERENCE_AREA).into_iter();
    tiles.map(|tile| (tile.pane, tile.leaf)).collect()
}

impl Model {
    /// Switches a tab to the last breakpoint that fits the screen, if it is arranged like one of the same group.
    pub fn apply_breakpoints(&mut self, tab: TabId) {
        let layout = self
            .tab(tab)
            .and_then(|tab| self.breakpoint_layout(tab, self.current_breakpoint(tab)?.kind));
        self.switch_layout(tab, layout);
    }

    /// Like [`Model::apply_breakpoints`], but takes the variant for a pane's kind, or with `None` the plain breakpoint.
    pub fn enlarge(&mut self, tab: TabId, pane: Option<PaneId>) {
        self.switch_layout(tab, self.enlarged_layout(tab, pane));
    }

    /// Returns whether [`Model::enlarge`] would change the tab.
    #[must_use]
    pub fn can_enlarge(&self, tab: TabId, pane: Option<PaneId>) -> bool {
        self.enlarged_layout(tab, pane).is_some()
    }

    fn enlarged_layout(&self, tab: TabId, pane: Option<PaneId>) -> Option<Layout> {
        let kind = pane.and_then(|pane| Some(self.panes.get(&pane)?.spec.kind.as_str()));
        self.breakpoint_layout(self.tab(tab)?, kind)
    }

    fn switch_layout(&mut self, tab: TabId, layout: Option<Layout>) {
        if let Some((tab, layout)) = self.tabs.iter_mut().find(|other| other.id == tab).zip(layout) {
            tab.layout = layout;
            tab.layout.unfold(tab.focused);
        }
    }

    /// Returns the breakpoints that have slots for exactly the tab's panes.
    fn candidates(&self, tab: &Tab) -> Vec<(BreakpointName<'_>, Layout)> {
        let all = self.breakpoints.iter().filter(|_| tab.arranged.is_none());
        all.filter_map(|it| Some((parse_name(&it.name)?, self.fill_slots(tab, it)?)))
            .collect()
    }

    fn current_breakpoint(&self, tab: &Tab) -> Option<BreakpointName<'_>> {
        let mut candidates = self.candidates(tab).into_iter();
        candidates.find_map(|(name, layout)| (shape(&layout) == shape(&tab.layout)).then_some(name))
    }

    /// Returns the layout that a tab must switch to.
    fn breakpoint_layout(&self, tab: &Tab, kind: Option<&str>) -> Option<Layout> {
        let group = self.current_breakpoint(tab)?.group;
        let (_, layout) = self.candidates(tab).into_iter().rfind(|(name, _)| {
            let fits = name.minimum.cols <= self.size.cols && name.minimum.rows <= self.size.rows;
            name.group == group && fits && (name.kind.is_none() || name.kind == kind)
        })?;
        (shape(&layout) != shape(&tab.layout)).then_some(layout)
    }

    /// Returns the pane at the other end of a tab that has variants, where the focus wraps around vertically. Released
    /// scripts and habits reach the default layout's host pane by moving down from the shell.
    pub(super) fn wrapped_neighbour(&self, tab: &Tab, pane: PaneId, side: Direction) -> Option<PaneId> {
        let other = match (side, &tab.layout.panes()[..]) {
            (Direction::Down, [first, .., last]) if *last == pane => *first,
            (Direction::Up, [first, .., last]) if *first == pane => *last,
            _ => return None,
        };
        self.has_variants(tab).then_some(other)
    }

    pub(super) fn has_variants(&self, tab: &Tab) -> bool {
        self.candidates(tab).iter().any(|(name, _)| name.kind.is_some())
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
        let group = |layout: &SwapLayout<Node>| parse_name(&layout.name).map(|name| name.group.to_owned());
        let groups = Vec::from_iter(new.iter().map(group));
        self.breakpoints.retain(|old| !groups.contains(&group(old)));
        self.breakpoints.extend(new);
    }
}
