//! Panes outside the tiled and floating layers: plugin bars, and hidden panes. Neither takes the focus, nor keeps a tab
//! or the session alive.

use qd_tty::Rect;

use super::{Effect, Model, Placement, Tab};
use crate::{
    error::ApplyError,
    ids::{Axis, PaneId},
    place::Coordinates,
    spec::{Dim, Node, PaneSpec},
};

/// A plugin pane of at most this height is a bar.
const MAX_BAR_ROWS: u16 = 2;
/// Plugin bars are left out if fewer rows would remain for the panes.
const MIN_PANE_ROWS: u16 = 4;
/// A lower screen has no row to spare for a guide.
const MIN_ROWS_FOR_GUIDE: u16 = 12;

/// A bar of a tab's layout.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Bar {
    spec: PaneSpec,
    /// `None` if the layout asks for a built-in bar here.
    pane: Option<PaneId>,
    rows: u16,
    is_top: bool,
    /// Whether its plugin is running.
    is_visible: bool,
}

impl Node {
    /// Returns whether this is a bar: one of zellij's own, or any plugin of one or two rows.
    #[must_use]
    pub fn is_bar(&self) -> bool {
        let Self::Pane { spec, size, .. } = self else {
            return false;
        };
        spec.is_builtin_bar() || spec.plugin_location().is_some() && matches!(size, Some(Dim::Cells(..=MAX_BAR_ROWS)))
    }
}

/// Separates the bars at the top and bottom of a tab's layout from its tiled panes.
pub(super) fn split_bars(root: &Node) -> (Vec<Bar>, Node) {
    let (mut bars, mut tiles) = (Vec::new(), Vec::new());
    let Node::Split {
        axis: Axis::Column,
        children,
        ..
    } = root
    else {
        return (bars, root.clone());
    };
    for child in children {
        match child {
            Node::Pane { spec, size, .. } if child.is_bar() => bars.push(Bar {
                spec: spec.clone(),
                pane: None,
                rows: if let Some(Dim::Cells(rows)) = size { *rows } else { 1 },
                is_top: tiles.is_empty(),
                is_visible: false,
            }),
            _ => tiles.push(child.clone()),
        }
    }
    (
        bars,
        Node::Split {
            axis: Axis::Column,
            size: None,
            children: tiles,
        },
    )
}

impl Tab {
    pub(super) fn bar_panes(&self) -> impl Iterator<Item = PaneId> {
        self.bars.iter().filter_map(|bar| bar.pane)
    }

    pub(super) fn remove_bar(&mut self, pane: PaneId) {
        self.bars.retain(|bar| bar.pane != Some(pane));
    }

    /// Returns the layout of the tiled panes with the bars around it.
    pub(super) fn with_bars(&self, root: Node, describe: &dyn Fn(PaneId) -> PaneSpec) -> Node {
        if self.bar_panes().next().is_none() {
            return root;
        }
        let side = |is_top| {
            self.bars
                .iter()
                .filter(move |bar| bar.is_top == is_top)
                .map(|bar| Node::Pane {
                    spec: bar.pane.map_or_else(|| bar.spec.clone(), describe),
                    size: Some(Dim::Cells(bar.rows)),
                    focus: false,
                })
        };
        let children = side(true).chain([root]).chain(side(false)).collect();
        Node::Split {
            axis: Axis::Column,
            size: None,
            children,
        }
    }
}

impl Model {
    /// Gives the tab bar's row to the panes. Call it before the first tab is opened.
    pub fn hide_tab_bar(&mut self) {
        self.is_tab_bar_hidden = true;
    }

    /// Takes the row above the hint bar from the panes. Call it before the first tab is opened.
    pub fn reserve_guide_row(&mut self) {
        self.has_guide_row = true;
    }

    /// Returns the row of [`Model::reserve_guide_row`], unless the screen is too low or the panes cover it.
    #[must_use]
    pub fn guide_row(&self) -> Option<Rect> {
        let is_shown = self.shows_guide(self.active_tab()?) && self.area().bottom() < self.size.rows;
        is_shown.then(|| Rect::new(0, self.size.rows - 2, self.size.cols, 1))
    }

    fn shows_guide(&self, tab: &Tab) -> bool {
        self.has_guide_row && self.size.rows >= MIN_ROWS_FOR_GUIDE && self.visible_bars(tab).next().is_none()
    }

    /// Returns the plugin bars of a tab that are running, unless the screen is too small for them.
    fn visible_bars<'t>(&self, tab: &'t Tab) -> impl Iterator<Item = &'t Bar> + use<'t> {
        let running = tab.bars.iter().filter(|bar| bar.is_visible);
        let rows = running.clone().fold(0, |rows: u16, bar| rows.saturating_add(bar.rows));
        // The built-in bars may take two more.
        let fits = self.size.rows.saturating_sub(rows) >= MIN_PANE_ROWS + 2;
        running.filter(move |_| fits)
    }

    /// Returns whether a tab has the built-in hint bar, or else tab bar. Beside a plugin bar it has only those that its
    /// layout names.
    pub(super) fn has_builtin_bar(&self, tab: &Tab, is_hint_bar: bool) -> bool {
        if self.is_tab_bar_hidden && !is_hint_bar {
            return false;
        }
        let is_wanted = |bar: &Bar| {
            let location = bar.spec.plugin_location().unwrap_or_default();
            bar.pane.is_none() && location.ends_with("status-bar") == is_hint_bar
        };
        self.visible_bars(tab).next().is_none() || tab.bars.iter().any(is_wanted)
    }

    /// Returns the rows between all bars of a tab, and calls `place` with the rows of each plugin bar.
    pub(super) fn solve_bars(&self, tab: &Tab, mut place: impl FnMut(PaneId, Rect)) -> Rect {
        let mut top = u16::from(Self::tab_bar_at(self.size).is_some() && self.has_builtin_bar(tab, false));
        let hint_rows = u16::from(Self::bottom_bar_at(self.size).is_some() && self.has_builtin_bar(tab, true));
        let below: u16 = self
            .visible_bars(tab)
            .filter(|bar| !bar.is_top)
            .map(|bar| bar.rows)
            .sum();
        let end = self.size.rows - hint_rows - below - u16::from(self.shows_guide(tab));
        let mut bottom = end;
        for bar in self.visible_bars(tab) {
            let y = if bar.is_top { &mut top } else { &mut bottom };
            bar.pane
                .into_iter()
                .for_each(|pane| place(pane, Rect::new(0, *y, self.size.cols, bar.rows)));
            *y += bar.rows;
        }
        Rect::new(0, top, self.size.cols, end - top)
    }

    pub(super) fn bar_placements(&self, tab: &Tab) -> Vec<Placement> {
        let mut placements = Vec::new();
        self.solve_bars(tab, |pane, area| {
            placements.push(Placement {
                pane,
                outer: area,
                inner: area,
                focused: false,
                framed: false,
                floating: false,
                folded: false,
                content: area.size(),
            });
        });
        placements
    }

    /// Gives a tab these bars, with new instances of their plugins. The previous ones are closed by `close_orphans`.
    pub(super) fn set_bars(&mut self, index: usize, mut bars: Vec<Bar>, effects: &mut Vec<Effect>) {
        for bar in bars.iter_mut().filter(|bar| !bar.spec.is_builtin_bar()) {
            let pane = self.make_pane(&bar.spec);
            bar.pane = Some(pane);
            effects.extend(self.spawn(pane));
        }
        if let Some(tab) = self.tabs.get_mut(index) {
            tab.bars = bars;
        }
    }

    /// Gives the newest tab, which was made without a layout, the bars of the active tab.
    pub(super) fn inherit_bars(&mut self, effects: &mut Vec<Effect>) {
        let bars = self.active_tab().map(|tab| tab.bars.clone()).unwrap_or_default();
        self.set_bars(self.tabs.len().saturating_sub(1), bars, effects);
    }

    /// Closes the bars of tabs that are gone, and with the last tab the hidden panes.
    pub(super) fn close_orphans(&mut self, effects: &mut Vec<Effect>) {
        let plugins = self.panes.values().filter(|pane| pane.spec.kind == PaneSpec::PLUGIN);
        let candidates = plugins.map(|pane| pane.id);
        for pane in Vec::from_iter(candidates.filter(|pane| self.tab_index_of(*pane).is_none())) {
            self.forget_pane(pane, effects);
        }
    }

    /// Returns whether a pane is a plugin bar.
    #[must_use]
    pub fn is_bar(&self, pane: PaneId) -> bool {
        self.tabs.iter().flat_map(Tab::bar_panes).any(|bar| bar == pane)
    }

    /// Shows or hides a plugin bar. Bars start hidden. The built-in bars return while a tab has no visible one.
    pub fn set_bar_visible(&mut self, pane: PaneId, is_visible: bool) -> Vec<Effect> {
        let mut bars = self.tabs.iter_mut().flat_map(|tab| &mut tab.bars);
        let Some(bar) = bars.find(|bar| bar.pane == Some(pane) && bar.is_visible != is_visible) else {
            return Vec::new();
        };
        bar.is_visible = is_visible;
        vec![Effect::Relayout]
    }

    /// Returns whether a pane runs in the background. Such a pane counts as part of whichever tab is active.
    #[must_use]
    pub fn is_hidden(&self, pane: PaneId) -> bool {
        self.hidden.contains(&pane)
    }

    /// Starts a plugin in the background. Returns `None` if `spec` is no plugin or there is no tab.
    pub fn open_hidden(&mut self, spec: &PaneSpec) -> Option<(PaneId, Vec<Effect>)> {
        self.active_index().and(spec.plugin_location())?;
        let pane = self.make_pane(spec);
        self.hidden.push(pane);
        Some((pane, Vec::from_iter(self.spawn(pane))))
    }

    /// Moves a plugin's pane to the background. Fails for the only pane of a tab, and for other kinds of pane.
    pub fn hide_pane(&mut self, pane: PaneId) -> Result<Vec<Effect>, ApplyError> {
        let before = self.before();
        if self.is_hidden(pane) || self.is_bar(pane) {
            return Ok(Vec::new());
        }
        let index = self.uncovered_tab_index(pane)?;
        let info = self
            .panes
            .get_mut(&pane)
            .filter(|info| info.spec.kind == PaneSpec::PLUGIN);
        match info.ok_or(ApplyError::UnknownPane(pane))?.covers.take() {
            Some(covered) => self.tabs[index].replace(pane, covered),
            None if self.tabs[index].panes().len() < 2 => return Err(ApplyError::OnlyPane),
            None => self.detach(index, pane),
        }
        self.hidden.push(pane);
        Ok(self.finish(before, vec![Effect::Relayout]))
    }

    /// Focuses a pane. A hidden one first joins the active tab, as a floating pane if `float` is set.
    pub fn show_pane(&mut self, pane: PaneId, float: bool) -> Result<Vec<Effect>, ApplyError> {
        let before = self.before();
        if self.is_hidden(pane) {
            let index = self.need_active()?;
            if float {
                self.tabs[index].add_float(pane, Coordinates::default(), false);
            } else {
                let beside = self.tabs[index].tile(self.tabs[index].focused);
                self.tabs[index].layout = self.split(index, beside, pane, None)?;
            }
            self.hidden.retain(|hidden| *hidden != pane);
        }
        let index = self.uncovered_tab_index(pane)?;
        self.tabs[index].focus(pane);
        self.activate(self.tabs[index].id);
        Ok(self.finish(before, vec![Effect::Relayout]))
    }
}
