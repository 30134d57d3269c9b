//! Opens panes and moves them between splits, stacks, the floating layer and tabs. Each operation checks for space
//! before changing anything.

use super::{Effect, Model};
use crate::{
    action::Target,
    arrange::OpenRequest,
    error::ApplyError,
    ids::{Axis, Direction, PaneId},
    layout::Layout,
    place::{Coordinates, FocusPolicy, PanePosition},
    spec::PaneSpec,
};

type Outcome = Result<(), ApplyError>;

impl Model {
    /// Returns the pane that was opened in place of `pane`.
    pub(super) fn cover_of(&self, pane: PaneId) -> Option<PaneId> {
        self.panes.values().find(|p| p.covers == Some(pane)).map(|p| p.id)
    }

    pub(super) fn open_pane(&mut self, target: Target, opening: &OpenRequest, fx: &mut Vec<Effect>) -> Outcome {
        let OpenRequest { spec, spot, follow, .. } = opening;
        if self.tabs.is_empty() {
            self.new_tab(None, spec.clone(), fx);
            return Ok(());
        }
        let (index, beside) = self.target_pane(target)?;
        let floats = self.tabs[index].is_floating(beside);
        let spot = match spot {
            // While a floating pane has the focus, new panes float too.
            PanePosition::Tiled(None) if floats => PanePosition::Floating {
                at: Coordinates::default(),
                pinned: false,
            },
            PanePosition::Stacked if floats => return Err(ApplyError::Floats),
            other => *other,
        };
        let new = PaneId(self.next_pane);
        let tile = self.tabs[index].tile(beside);
        match spot {
            PanePosition::Tiled(side) => {
                let layout = self.split(index, tile, new, side)?;
                self.make_pane(spec);
                self.tabs[index].layout = layout;
                if side.is_some() {
                    self.tabs[index].arranged = None;
                }
            }
            PanePosition::Floating { at, pinned } => {
                self.make_pane(spec);
                self.tabs[index].add_float(new, at, pinned);
            }
            PanePosition::Stacked => {
                let mut layout = self.tabs[index].layout.clone();
                layout.pile(tile, new);
                self.make_pane(spec);
                self.tabs[index].layout = layout;
                self.tabs[index].arranged = None;
            }
            PanePosition::InPlace { close_replaced } => {
                self.make_pane(spec);
                self.tabs[index].replace(beside, new);
                if close_replaced {
                    let under = self.panes.get(&beside).and_then(|p| p.covers);
                    self.cover(new, under);
                    self.forget_pane(beside, fx);
                } else {
                    self.cover(new, Some(beside));
                }
            }
        }
        fx.push(Effect::Created {
            pane: Some(new),
            tab: None,
        });
        if *follow == FocusPolicy::Yes {
            self.tabs[index].focus(new);
        } else {
            let focused = self.tabs[index].focused;
            self.tabs[index].layout.unfold(focused);
        }
        self.rearrange(index);
        fx.extend(self.spawn(new));
        fx.push(Effect::Relayout);
        Ok(())
    }

    fn cover(&mut self, pane: PaneId, under: Option<PaneId>) {
        if let Some(p) = self.panes.get_mut(&pane) {
            p.covers = under;
        }
    }

    /// Floats a tiled pane, or tiles a floating one beside the last focused tiled pane.
    pub(super) fn toggle_floating(&mut self, index: usize, pane: PaneId) -> Outcome {
        if self.tabs[index].is_floating(pane) {
            self.embed(index, pane)?;
        } else {
            if self.tabs[index].layout.panes().len() < 2 {
                return Err(ApplyError::OnlyTile);
            }
            self.tabs[index].layout.remove(pane);
            self.tabs[index].add_float(pane, Coordinates::default(), false);
        }
        self.tabs[index].focus(pane);
        self.rearrange(index);
        Ok(())
    }

    fn embed(&mut self, index: usize, pane: PaneId) -> Outcome {
        let beside = self.tabs[index].latest(false).ok_or(ApplyError::NoPane)?;
        let layout = self.split(index, beside, pane, None)?;
        let tab = &mut self.tabs[index];
        tab.layout = layout;
        tab.floats.retain(|f| f.pane != pane);
        Ok(())
    }

    /// Moves a pane from any tab to beside another, and focuses it there.
    pub(super) fn join_pane(&mut self, pane: PaneId, beside: PaneId, side: Option<Direction>) -> Outcome {
        if pane == beside {
            return Err(ApplyError::SamePane);
        }
        let (from, to) = (self.uncovered_tab_index(pane)?, self.uncovered_tab_index(beside)?);
        if from == to {
            let mut tab = self.tabs[from].clone();
            let last_tile = !tab.is_floating(pane) && tab.layout.panes().len() < 2;
            if last_tile {
                return Err(ApplyError::OnlyTile);
            }
            tab.remove(pane);
            let layout = self.split_in(&tab.layout, self.area_of(&tab), tab.tile(beside), pane, side)?;
            tab.layout = layout;
            tab.arranged = None;
            tab.focus(pane);
            self.tabs[from] = tab;
            return Ok(());
        }
        let layout = self.split(to, self.tabs[to].tile(beside), pane, side)?;
        let id = self.tabs[to].id;
        self.detach(from, pane);
        if let Some(tab) = self.tabs.iter_mut().find(|t| t.id == id) {
            tab.layout = layout;
            tab.arranged = tab.arranged.take().filter(|_| side.is_none());
            tab.focus(pane);
        }
        if let Some(to) = self.tabs.iter().position(|t| t.id == id) {
            self.rearrange(to);
        }
        Ok(())
    }

    /// Swaps two panes. Within a tab the focus follows the pane; across tabs it stays in position.
    pub(super) fn swap_panes(&mut self, a: PaneId, b: PaneId) -> Outcome {
        if a == b {
            return Err(ApplyError::SamePane);
        }
        let (one, two) = (self.uncovered_tab_index(a)?, self.uncovered_tab_index(b)?);
        // No pane has this id.
        let placeholder = PaneId(u32::MAX);
        self.tabs[one].replace(a, placeholder);
        self.tabs[two].replace(b, a);
        self.tabs[one].replace(placeholder, b);
        for tab in [one, two] {
            let focused = self.tabs[tab].focused;
            self.tabs[tab].layout.unfold(focused);
        }
        if one == two {
            let focused = match self.tabs[one].focused {
                p if p == a => b,
                p if p == b => a,
                p => p,
            };
            self.tabs[one].focus(focused);
        }
        Ok(())
    }

    /// Stacks panes at the position of the first.
    pub(super) fn stack(&mut self, panes: &[PaneId]) -> Outcome {
        let mut next = self.clone();
        let (first, rest) = panes.split_first().ok_or(ApplyError::NoGroup)?;
        let mut on = *first;
        let home = next.uncovered_tab_index(on)?;
        if next.tabs[home].is_floating(on) {
            next.embed(home, on)?;
        }
        for pane in rest {
            if *pane == on || *pane == *first {
                return Err(ApplyError::SamePane);
            }
            let from = next.uncovered_tab_index(*pane)?;
            next.detach(from, *pane);
            let home = next.uncovered_tab_index(on)?;
            next.tabs[home].layout.pile(on, *pane);
            on = *pane;
        }
        let home = next.uncovered_tab_index(*first)?;
        next.tabs[home].arranged = None;
        next.tabs[home].focus(*first);
        *self = next;
        Ok(())
    }

    /// Turns a pane's split into a stack, or its stack into a split.
    pub(super) fn toggle_stack(&mut self, index: usize, pane: PaneId) -> Outcome {
        let tab = &self.tabs[index];
        if tab.is_floating(pane) {
            return Err(ApplyError::Floats);
        }
        let mut next = tab.layout.clone();
        if tab.layout.stack_of(pane).is_some() {
            let (area, need) = (self.area_of(tab), self.min_pane_size());
            let laid = [Axis::Column, Axis::Row].into_iter().find_map(|axis| {
                let mut next = tab.layout.clone();
                next.spread(pane, axis);
                let fits = next
                    .solve(area)
                    .iter()
                    .all(|(_, r)| r.w >= need.cols && r.h >= need.rows);
                fits.then_some(next)
            });
            next = laid.ok_or_else(|| {
                let room = tab.layout.rect(pane, area).unwrap_or_default();
                ApplyError::NoRoom {
                    cols: room.w,
                    rows: room.h,
                    need_cols: need.cols,
                    need_rows: need.rows,
                }
            })?;
        } else {
            next.fold(pane).ok_or(ApplyError::OnlyPane)?;
        }
        let tab = &mut self.tabs[index];
        tab.layout = next;
        tab.arranged = None;
        tab.focus(pane);
        Ok(())
    }

    /// Returns the index of a pane's tab. Fails for a covered pane.
    pub(super) fn uncovered_tab_index(&self, pane: PaneId) -> Result<usize, ApplyError> {
        if let Some(at) = self.tabs.iter().position(|t| t.contains(pane)) {
            return Ok(at);
        }
        match self.cover_of(pane) {
            Some(by) => Err(ApplyError::Covered { pane, by }),
            None => Err(ApplyError::UnknownPane(pane)),
        }
    }

    /// Returns a tab's layout with `new` beside `pane`, if there is space.
    pub(super) fn split(
        &self,
        tab: usize,
        pane: PaneId,
        new: PaneId,
        side: Option<Direction>,
    ) -> Result<Layout, ApplyError> {
        let tab = &self.tabs[tab];
        // A split ends a zoom, which brings the bars back.
        self.split_in(&tab.layout, self.area_between_bars(tab), pane, new, side)
    }

    fn split_in(
        &self,
        layout: &Layout,
        area: qd_tty::Rect,
        pane: PaneId,
        new: PaneId,
        side: Option<Direction>,
    ) -> Result<Layout, ApplyError> {
        let room = layout.rect(pane, area).unwrap_or_default();
        let need = self.min_pane_size();
        let longer = match Layout::longer(room.w, room.h) {
            Axis::Row => [Direction::Right, Direction::Down],
            Axis::Column => [Direction::Down, Direction::Right],
        };
        let sides = side.as_ref().map_or(longer.as_slice(), std::slice::from_ref);
        for side in sides {
            let mut next = layout.clone();
            next.split(pane, new, *side);
            let fits = |p| next.rect(p, area).is_some_and(|r| r.w >= need.cols && r.h >= need.rows);
            if fits(pane) && fits(new) {
                return Ok(next);
            }
        }
        Err(ApplyError::NoRoom {
            cols: room.w,
            rows: room.h,
            need_cols: need.cols,
            need_rows: need.rows,
        })
    }

    /// Opens a tab with one pane, or from the new-tab template if `spec` is a plain shell.
    pub(super) fn new_tab(&mut self, name: Option<String>, spec: PaneSpec, fx: &mut Vec<Effect>) {
        use crate::spec::{Node, TabSpec};
        let plain = PaneSpec {
            cwd: None,
            ..spec.clone()
        } == PaneSpec::default();
        let template = self.new_tab.clone().filter(|_| plain);
        let has_layout = template.is_some();
        let spec = match template {
            Some(mut tab) => {
                tab.set_cwd(spec.cwd.as_ref());
                TabSpec {
                    name: name.or(tab.name.take()),
                    focus: true,
                    ..tab
                }
            }
            None => TabSpec {
                name,
                focus: true,
                root: Node::Pane {
                    spec,
                    size: None,
                    focus: true,
                },
                ..TabSpec::default()
            },
        };
        let tab = self.open_tab(&spec, fx);
        if !has_layout {
            self.inherit_bars(fx);
        }
        self.activate(tab);
        fx.push(Effect::Relayout);
    }
}
