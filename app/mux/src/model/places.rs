//! Putting panes somewhere: new ones at their spot, those that are there into the air and back, onto stacks, beside others
//! in any tab. Each finds out first whether there is room, and only then changes anything.

use super::{Effect, Model};
use crate::{
    action::Target,
    arrange::Opening,
    error::Refusal,
    ids::{Axis, Direction, PaneId},
    layout::Layout,
    place::{Coordinates, Follow, Spot},
    spec::PaneSpec,
};

type Outcome = Result<(), Refusal>;

impl Model {
    /// The pane that took the place of another.
    pub(super) fn cover_of(&self, pane: PaneId) -> Option<PaneId> {
        self.panes.values().find(|p| p.covers == Some(pane)).map(|p| p.id)
    }

    /// Opens a pane at its spot.
    pub(super) fn open_pane(&mut self, target: Target, opening: &Opening, fx: &mut Vec<Effect>) -> Outcome {
        let Opening { spec, spot, follow, .. } = opening;
        if self.tabs.is_empty() {
            self.new_tab(None, spec.clone(), fx);
            return Ok(());
        }
        let (index, beside) = self.target_pane(target)?;
        let floats = self.tabs[index].is_floating(beside);
        let spot = match spot {
            // Where one works among floating panes, a new one is one of them.
            Spot::Tiled(None) if floats => Spot::Floating {
                at: Coordinates::default(),
                pinned: false,
            },
            Spot::Stacked if floats => return Err(Refusal::Floats),
            other => *other,
        };
        let new = PaneId(self.next_pane);
        let tile = self.tabs[index].tile(beside);
        match spot {
            Spot::Tiled(side) => {
                let layout = self.split(index, tile, new, side)?;
                self.make_pane(spec);
                self.tabs[index].layout = layout;
                if side.is_some() {
                    self.tabs[index].arranged = None;
                }
            }
            Spot::Floating { at, pinned } => {
                self.make_pane(spec);
                self.tabs[index].add_float(new, at, pinned);
            }
            Spot::Stacked => {
                let mut layout = self.tabs[index].layout.clone();
                layout.pile(tile, new);
                self.make_pane(spec);
                self.tabs[index].layout = layout;
                self.tabs[index].arranged = None;
            }
            Spot::InPlace { close_replaced } => {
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
        if *follow == Follow::Yes {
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

    /// Lets a tiled pane float, or puts a floating one back beside the tiled one that had the focus last.
    pub(super) fn toggle_floating(&mut self, index: usize, pane: PaneId) -> Outcome {
        if self.tabs[index].is_floating(pane) {
            self.embed(index, pane)?;
        } else {
            if self.tabs[index].layout.panes().len() < 2 {
                return Err(Refusal::OnlyTile);
            }
            self.tabs[index].layout.remove(pane);
            self.tabs[index].add_float(pane, Coordinates::default(), false);
        }
        self.tabs[index].focus(pane);
        self.rearrange(index);
        Ok(())
    }

    fn embed(&mut self, index: usize, pane: PaneId) -> Outcome {
        let beside = self.tabs[index].latest(false).ok_or(Refusal::NoPane)?;
        let layout = self.split(index, beside, pane, None)?;
        let tab = &mut self.tabs[index];
        tab.layout = layout;
        tab.floats.retain(|f| f.pane != pane);
        Ok(())
    }

    /// Brings a pane from wherever it is beside another, and gives it the focus of that tab.
    pub(super) fn bring(&mut self, pane: PaneId, beside: PaneId, side: Option<Direction>) -> Outcome {
        if pane == beside {
            return Err(Refusal::SamePane);
        }
        let (from, to) = (self.seen(pane)?, self.seen(beside)?);
        if from == to {
            let mut tab = self.tabs[from].clone();
            let last_tile = !tab.is_floating(pane) && tab.layout.panes().len() < 2;
            if last_tile {
                return Err(Refusal::OnlyTile);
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

    /// Lets two panes trade places, in one tab or two. In one the focus goes along, in two it stays where it is.
    pub(super) fn trade(&mut self, a: PaneId, b: PaneId) -> Outcome {
        if a == b {
            return Err(Refusal::SamePane);
        }
        let (one, two) = (self.seen(a)?, self.seen(b)?);
        // No pane has this id.
        let nobody = PaneId(u32::MAX);
        self.tabs[one].replace(a, nobody);
        self.tabs[two].replace(b, a);
        self.tabs[one].replace(nobody, b);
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

    /// Puts panes on one stack in the place of the first.
    pub(super) fn stack(&mut self, panes: &[PaneId]) -> Outcome {
        let mut next = self.clone();
        let (first, rest) = panes.split_first().ok_or(Refusal::NoGroup)?;
        let mut on = *first;
        let home = next.seen(on)?;
        if next.tabs[home].is_floating(on) {
            next.embed(home, on)?;
        }
        for pane in rest {
            if *pane == on || *pane == *first {
                return Err(Refusal::SamePane);
            }
            let from = next.seen(*pane)?;
            next.detach(from, *pane);
            let home = next.seen(on)?;
            next.tabs[home].layout.pile(on, *pane);
            on = *pane;
        }
        let home = next.seen(*first)?;
        next.tabs[home].arranged = None;
        next.tabs[home].focus(*first);
        *self = next;
        Ok(())
    }

    /// Makes a stack of the split that a pane is in, or lays its stack out again.
    pub(super) fn toggle_stack(&mut self, index: usize, pane: PaneId) -> Outcome {
        let tab = &self.tabs[index];
        if tab.is_floating(pane) {
            return Err(Refusal::Floats);
        }
        let mut next = tab.layout.clone();
        if tab.layout.stack_of(pane).is_some() {
            let (area, need) = (self.area_of(tab), self.least());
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
                Refusal::NoRoom {
                    cols: room.w,
                    rows: room.h,
                    need_cols: need.cols,
                    need_rows: need.rows,
                }
            })?;
        } else {
            next.fold(pane).ok_or(Refusal::OnlyPane)?;
        }
        let tab = &mut self.tabs[index];
        tab.layout = next;
        tab.arranged = None;
        tab.focus(pane);
        Ok(())
    }

    /// The place of the tab in which a pane can be seen: not one that waits under another.
    pub(super) fn seen(&self, pane: PaneId) -> Result<usize, Refusal> {
        if let Some(at) = self.tabs.iter().position(|t| t.contains(pane)) {
            return Ok(at);
        }
        match self.cover_of(pane) {
            Some(by) => Err(Refusal::Covered { pane, by }),
            None => Err(Refusal::UnknownPane(pane)),
        }
    }

    /// A tab's layout with `new` beside `pane`, where there is room for it.
    pub(super) fn split(
        &self,
        tab: usize,
        pane: PaneId,
        new: PaneId,
        side: Option<Direction>,
    ) -> Result<Layout, Refusal> {
        let tab = &self.tabs[tab];
        // A split ends a zoom, which brings the bars back.
        self.split_in(&tab.layout, self.between(), pane, new, side)
    }

    fn split_in(
        &self,
        layout: &Layout,
        area: qd_tty::Rect,
        pane: PaneId,
        new: PaneId,
        side: Option<Direction>,
    ) -> Result<Layout, Refusal> {
        let room = layout.rect(pane, area).unwrap_or_default();
        let need = self.least();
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
        Err(Refusal::NoRoom {
            cols: room.w,
            rows: room.h,
            need_cols: need.cols,
            need_rows: need.rows,
        })
    }

    /// A new tab: as the session's layout begins them when nothing else is asked for, else with this one pane.
    pub(super) fn new_tab(&mut self, name: Option<String>, spec: PaneSpec, fx: &mut Vec<Effect>) {
        use crate::spec::{Node, TabSpec};
        let plain = PaneSpec {
            cwd: None,
            ..spec.clone()
        } == PaneSpec::default();
        let template = self.new_tab.clone().filter(|_| plain);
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
        self.activate(tab);
        fx.push(Effect::Relayout);
    }
}
