//! Screen geometry: positions of bars, panes and frames, hit testing, and border dragging.

use qd_tty::{Rect, Size};

use super::{Edge, Effect, Frames, Model, Part, Placement, Tab};
use crate::{
    ids::{Axis, Direction, PaneId, TabId},
    layout::{Border, DragTarget, Tile},
    mode::Mode,
};

/// The smallest pane that gets a frame.
const MIN_FRAMED_SIZE: Size = Size::new(3, 3);

impl Model {
    const fn covers_bars(tab: &Tab) -> bool {
        tab.fullscreen && tab.whole_screen
    }

    pub(super) const fn tab_bar_at(size: Size) -> Option<Rect> {
        match size.rows {
            0..4 => None,
            _ => Some(Rect::new(0, 0, size.cols, 1)),
        }
    }

    pub(super) const fn bottom_bar_at(size: Size) -> Option<Rect> {
        match size.rows {
            0..3 => None,
            rows => Some(Rect::new(0, rows - 1, size.cols, 1)),
        }
    }

    /// The row of the tab bar: the first, on screens of at least four rows, unless a pane covers it or a
    /// plugin bar replaces it.
    #[must_use]
    pub fn tab_bar(&self) -> Option<Rect> {
        let is_absent = |tab: &Tab| Self::covers_bars(tab) || !self.has_builtin_bar(tab, false);
        Self::tab_bar_at(self.size).filter(|_| !self.active_tab().is_some_and(is_absent))
    }

    /// The row of the hint bar: the last, on screens of at least three rows. If a pane covers it, it appears only while
    /// a menu is open. If a plugin bar replaces it, it appears over the last row of the panes for the menus that
    /// zellij lacks.
    #[must_use]
    pub fn bottom_bar(&self) -> Option<Rect> {
        if let Some(tab) = self
            .active_tab()
            .filter(|tab| !Self::covers_bars(tab) && !self.has_builtin_bar(tab, true))
        {
            let is_own_menu =
                matches!(self.mode, Mode::Leader | Mode::New) || self.mode.is_menu() && !self.navigates_like_zellij;
            return is_own_menu.then(|| Rect::new(0, self.area_of(tab).bottom() - 1, self.size.cols, 1));
        }
        let covered = self.mode.is_base() && self.active_tab().is_some_and(Self::covers_bars);
        Self::bottom_bar_at(self.size).filter(|_| !covered)
    }

    /// The rows that the panes of the active tab share: those between the bars, or all.
    #[must_use]
    pub fn area(&self) -> Rect {
        let top = u16::from(Self::tab_bar_at(self.size).is_some());
        let bottom = u16::from(Self::bottom_bar_at(self.size).is_some());
        let without_tab = Rect::new(0, top, self.size.cols, self.size.rows - top - bottom);
        self.active_tab().map_or(without_tab, |t| self.area_of(t))
    }

    /// The rows between the bars.
    pub(super) fn area_between_bars(&self, tab: &Tab) -> Rect {
        self.solve_bars(tab, |_, _| {})
    }

    /// The rows that the panes of a tab share.
    pub(super) fn area_of(&self, tab: &Tab) -> Rect {
        if Self::covers_bars(tab) {
            Rect::new(0, 0, self.size.cols, self.size.rows)
        } else {
            self.area_between_bars(tab)
        }
    }

    /// Returns the minimum pane size for splits and resizes, which leaves 4x2 inside the frame.
    pub(super) const fn min_pane_size(&self) -> Size {
        match self.frames {
            Frames::On => Size::new(6, 4),
            Frames::Off => Size::new(5, 3),
        }
    }

    fn place(&self, tab: &Tab, tile: Tile) -> Placement {
        let outer = tile.rect;
        let floating = tab.is_floating(tile.pane);
        let whole = tab.fullscreen && tile.pane == tab.focused && Self::covers_bars(tab);
        let borderless = whole || self.panes.get(&tile.pane).is_some_and(|p| p.spec.look.borderless);
        // A floating pane needs a frame to stand out from the panes below.
        let wanted = (self.frames == Frames::On || floating) && !borderless;
        let frame = |r: Rect| wanted && r.w >= MIN_FRAMED_SIZE.cols && r.h >= MIN_FRAMED_SIZE.rows;
        let inside = |r: Rect| {
            if frame(r) {
                r.shrink(1)
            } else if self.frames == Frames::Off && !floating && !borderless {
                // A blank column or row separates a pane from its right and lower neighbours.
                let area = self.area_of(tab);
                let gap = |end: u16, area_end: u16, size: u16| u16::from(end < area_end && size > 1);
                let w = r.w - gap(tile.leaf.right(), area.right(), r.w);
                let h = r.h - gap(tile.leaf.bottom(), area.bottom(), r.h);
                Rect { w, h, ..r }
            } else {
                r
            }
        };
        let inner = match tile.folded {
            Some(_) => Rect { w: 0, h: 0, ..outer },
            None => inside(outer),
        };
        Placement {
            pane: tile.pane,
            outer,
            inner,
            focused: tile.pane == tab.focused,
            framed: tile.folded.is_some() || frame(outer),
            floating,
            folded: tile.folded.is_some(),
            content: inside(tile.folded.unwrap_or(outer)).size(),
        }
    }

    /// The focused pane of a tab, filling it.
    fn filling(&self, tab: &Tab) -> Placement {
        let rect = self.area_of(tab);
        let tile = Tile {
            pane: tab.focused,
            rect,
            folded: None,
            leaf: rect,
        };
        self.place(tab, tile)
    }

    /// Returns the active tab's visible panes, back to front. In fullscreen, that is only the focused pane and the bars.
    #[must_use]
    pub fn placements(&self) -> Vec<Placement> {
        match self.active_tab() {
            Some(tab) if Self::covers_bars(tab) => vec![self.filling(tab)],
            Some(tab) if tab.fullscreen => [self.bar_placements(tab), vec![self.filling(tab)]].concat(),
            Some(tab) => self.layer_placements(tab, false),
            None => Vec::new(),
        }
    }

    /// Returns a tab's bars, tiled panes and floating ones. `all` includes hidden floating panes.
    fn layer_placements(&self, tab: &Tab, all: bool) -> Vec<Placement> {
        let area = self.area_of(tab);
        let tiles = tab.layout.tiles(area).into_iter();
        let floats = tab.floats(all).map(|f| {
            let rect = f.at.solve(area, f.step);
            Tile {
                pane: f.pane,
                rect,
                folded: None,
                leaf: rect,
            }
        });
        let mut placements = self.bar_placements(tab);
        placements.extend(tiles.chain(floats).map(|t| self.place(tab, t)));
        placements
    }

    /// Returns all panes of a tab, including hidden but not covered ones. A fullscreen pane comes last, and the others
    /// have their normal positions.
    #[must_use]
    pub fn placements_of(&self, tab: TabId) -> Vec<Placement> {
        let Some(tab) = self.tabs.iter().find(|t| t.id == tab) else {
            return Vec::new();
        };
        let mut out = self.layer_placements(tab, true);
        if tab.fullscreen {
            out.retain(|p| p.pane != tab.focused);
            out.push(self.filling(tab));
        }
        out
    }

    /// The pane at a cell of the screen, and which part of it.
    #[must_use]
    pub fn pane_at(&self, x: u16, y: u16) -> Option<(PaneId, Part)> {
        let at = self.placements().into_iter().rev().find(|p| p.outer.contains(x, y))?;
        let part = if at.inner.contains(x, y) {
            Part::Inner
        } else if at.framed && y == at.outer.y {
            Part::Frame(Edge::Top)
        } else if y >= at.inner.bottom() {
            Part::Frame(Edge::Bottom)
        } else if x < at.inner.x {
            Part::Frame(Edge::Left)
        } else {
            Part::Frame(Edge::Right)
        };
        Some((at.pane, part))
    }

    /// The border at a cell, to be moved with [`Model::move_border`] while the mouse is held. Both cells that touch a
    /// border belong to it.
    #[must_use]
    pub fn border_at(&self, x: u16, y: u16) -> Option<Border> {
        self.border_for(x, y, None)
    }

    fn border_for(&self, x: u16, y: u16, wanted: Option<Axis>) -> Option<Border> {
        let tab = self.active_tab().filter(|t| !t.fullscreen)?;
        let area = self.area_of(tab);
        let top = self.placements().into_iter().rev().find(|p| p.outer.contains(x, y))?;
        let held = if top.floating {
            // Dragging the title moves the pane, and dragging another side resizes it.
            let r = top.outer;
            let mut sides = smallvec::SmallVec::new();
            if y != r.y {
                sides.extend((x == r.x).then_some(Direction::Left));
                sides.extend((x + 1 == r.right()).then_some(Direction::Right));
                sides.extend((y + 1 == r.bottom()).then_some(Direction::Down));
            }
            DragTarget::Float {
                pane: top.pane,
                was: r,
                from: (x, y),
                sides,
            }
        } else {
            let (place, grip) = tab.layout.border_at(area, x, y, wanted)?;
            DragTarget::Tiles(place, grip)
        };
        Some(Border { tab: tab.id, held })
    }

    /// Moves a border to the mouse position, as far as space allows.
    pub fn move_border(&mut self, border: &Border, to: (u16, u16)) -> Vec<Effect> {
        let Some(index) = self.tabs.iter().position(|t| t.id == border.tab && !t.fullscreen) else {
            return Vec::new();
        };
        let (area, least) = (self.area_of(&self.tabs[index]), self.min_pane_size());
        let (place, grip) = match &border.held {
            DragTarget::Tiles(place, grip) => (place, *grip),
            DragTarget::Float { pane, was, from, sides } => {
                let by = (i32::from(to.0) - i32::from(from.0), i32::from(to.1) - i32::from(from.1));
                let rect = super::floating::dragged(*was, sides, by, area, least);
                return self.put_float(index, *pane, rect);
            }
        };
        let layout = &mut self.tabs[index].layout;
        let Some(now) = layout.position(area, place) else {
            return Vec::new();
        };
        let mouse = if place.axis == Axis::Row { to.0 } else { to.1 };
        let by = i32::from(mouse) - grip - i32::from(now);
        match layout.move_border(area, place, by, least) {
            0 => Vec::new(),
            _ => {
                self.tabs[index].arranged = None;
                vec![Effect::Relayout]
            }
        }
    }

    /// Drags the border at `from` to `to`, as far as space allows. Where two borders meet, the drag's main axis selects
    /// one. For a drag in several steps, use [`Model::border_at`].
    pub fn drag(&mut self, from: (u16, u16), to: (u16, u16)) -> Vec<Effect> {
        let wide = from.0.abs_diff(to.0) >= from.1.abs_diff(to.1);
        let wanted = if wide { Axis::Row } else { Axis::Column };
        match self.border_for(from.0, from.1, Some(wanted)) {
            Some(border) => self.move_border(&border, to),
            None => Vec::new(),
        }
    }
}
