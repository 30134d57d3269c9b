//! Applies layout actions. A tab keeps its arrangement, and reapplies it as panes open and close, until the user
//! changes the layout by hand.

use super::{Effect, Model, Tab, clean_name};
use crate::{
    action::{Action, Invocation, Target},
    arrange::{Arrange, PaneOp},
    arrangement,
    error::ApplyError,
    ids::PaneId,
    layout::Layout,
    place::{Coordinates, FocusPolicy, PanePosition},
    registry::closest_of,
    spec::{LayoutSpec, PaneSpec},
};

type Effects<'a> = &'a mut Vec<Effect>;
type Outcome = Result<(), ApplyError>;

impl Model {
    /// Returns the marked panes if the action applies to the group: the focused pane is marked, and there is no
    /// explicit target.
    pub(super) fn group_targets(&self, i: &Invocation) -> Vec<PaneId> {
        let together = matches!(
            i.action,
            Action::ClosePane
                | Action::BreakPane
                | Action::BreakPaneLeft
                | Action::BreakPaneRight
                | Action::Op(PaneOp::ToggleFloating | PaneOp::ToggleBorderless)
        );
        let focused = self.focused().is_some_and(|p| self.group.contains(&p));
        if together && i.target == Target::default() && focused && self.group.len() > 1 {
            self.group.clone()
        } else {
            Vec::new()
        }
    }

    /// Applies an action to all of `panes` atomically.
    pub(super) fn act_on_all(&mut self, action: &Action, panes: &[PaneId], fx: Effects<'_>) -> Outcome {
        let mut next = self.clone();
        let mut first = None;
        for pane in panes {
            let target = Target {
                pane: Some(*pane),
                tab: None,
            };
            match (action, first) {
                // They go to one new tab together.
                (Action::BreakPane, Some(first)) => next.join_pane(*pane, first, None)?,
                (Action::Op(PaneOp::ToggleFloating), Some(_)) => match next.act(action, target, fx) {
                    // One pane has to stay tiled.
                    Err(ApplyError::OnlyTile) => {}
                    other => other?,
                },
                _ => next.act(action, target, fx)?,
            }
            first = first.or(Some(*pane));
        }
        next.group.clear();
        next.marking = false;
        fx.push(Effect::Relayout);
        *self = next;
        Ok(())
    }

    pub(super) fn operate(&mut self, op: PaneOp, target: Target, fx: Effects<'_>) -> Outcome {
        match op {
            PaneOp::ToggleFloatingPanes => {
                let tab = self.target_tab(target)?;
                if self.tabs[tab].shows_floating() {
                    return self.show_layer(tab, false);
                }
                if self.tabs[tab].floating() > 0 {
                    return self.show_layer(tab, true);
                }
                let opening = crate::arrange::OpenRequest {
                    spec: PaneSpec::default(),
                    spot: PanePosition::Floating {
                        at: Coordinates::default(),
                        pinned: false,
                    },
                    follow: FocusPolicy::Yes,
                    until: None,
                };
                return self.open_pane(target, &opening, fx);
            }
            PaneOp::ShowFloatingPanes | PaneOp::HideFloatingPanes => {
                let tab = self.target_tab(target)?;
                let (shown, wanted) = (self.tabs[tab].shows_floating(), op == PaneOp::ShowFloatingPanes);
                if self.tabs[tab].floating() == 0 {
                    return Err(ApplyError::NoFloating);
                }
                return match (shown, wanted) {
                    (true, true) => Err(ApplyError::FloatingShown),
                    (false, false) => Err(ApplyError::FloatingHidden),
                    _ => self.show_layer(tab, wanted),
                };
            }
            PaneOp::ToggleFloating => {
                let (tab, pane) = self.target_pane(target)?;
                self.toggle_floating(tab, pane)?;
            }
            PaneOp::TogglePinned => {
                let (tab, pane) = self.target_pane(target)?;
                let mut floats = self.tabs[tab].floats.iter_mut();
                let float = floats.find(|f| f.pane == pane).ok_or(ApplyError::NotFloating)?;
                float.pinned = !float.pinned;
            }
            PaneOp::ToggleInGroup => {
                let (_, pane) = self.target_pane(target)?;
                match self.group.iter().position(|p| *p == pane) {
                    Some(at) => drop(self.group.remove(at)),
                    None => self.group.push(pane),
                }
                fx.push(Effect::Redraw);
                return Ok(());
            }
            PaneOp::ToggleMarking => {
                self.marking = !self.marking;
                self.group = self.focused().filter(|_| self.marking).into_iter().collect();
                fx.push(Effect::Redraw);
                return Ok(());
            }
            PaneOp::ToggleStack => {
                let (tab, pane) = self.target_pane(target)?;
                self.toggle_stack(tab, pane)?;
            }
            PaneOp::ToggleBorderless => {
                let (_, pane) = self.target_pane(target)?;
                let on = self.panes.get(&pane).is_some_and(|p| p.spec.look.borderless);
                self.change_look(pane, |look| look.borderless = !on);
            }
            PaneOp::ToggleWholeScreen => {
                let (tab, pane) = self.target_pane(target)?;
                let tab = &mut self.tabs[tab];
                let fill = !(tab.fullscreen && tab.whole_screen && tab.focused == pane);
                tab.focus(pane);
                (tab.fullscreen, tab.whole_screen) = (fill, fill);
            }
            PaneOp::MoveBackwards => {
                let (tab, pane) = self.target_pane(target)?;
                let all = self.tabs[tab].layer(pane);
                let other = super::actions::beside(&all, pane, -1).ok_or(ApplyError::OnlyPane)?;
                self.swap_panes(pane, other)?;
                self.tabs[tab].arranged = None;
            }
            PaneOp::NextLayout => self.step_layout(target, 1)?,
            PaneOp::PreviousLayout => self.step_layout(target, -1)?,
            PaneOp::ToggleSync => {
                let tab = self.target_tab(target)?;
                self.tabs[tab].synced = !self.tabs[tab].synced;
                fx.push(Effect::TabChanged);
                return Ok(());
            }
            PaneOp::UndoRenamePane => return self.act(&Action::RenamePane(String::new()), target, fx),
            PaneOp::UndoRenameTab => return self.act(&Action::RenameTab(String::new()), target, fx),
            PaneOp::EditScrollback => {
                self.any_pane(target)?;
                fx.push(Effect::Delegate(Action::Op(op)));
                return Ok(());
            }
            PaneOp::SetDarkTheme
            | PaneOp::SetLightTheme
            | PaneOp::ToggleTheme
            | PaneOp::SaveSession
            | PaneOp::AreFloatingPanesVisible
            | PaneOp::QueryTabNames => {
                fx.push(Effect::Delegate(Action::Op(op)));
                return Ok(());
            }
        }
        fx.push(Effect::Relayout);
        Ok(())
    }

    pub(super) fn arrange(&mut self, a: &Arrange, target: Target, fx: Effects<'_>) -> Outcome {
        let of_tab = |tab| Target {
            pane: None,
            tab: Some(tab),
        };
        match a {
            Arrange::Open(opening) | Arrange::Edit(opening) => return self.open_pane(target, opening, fx),
            Arrange::Coordinates { at, pinned, borderless } => {
                let (tab, pane) = self.target_pane(target)?;
                let mut floats = self.tabs[tab].floats.iter_mut();
                let float = floats.find(|f| f.pane == pane).ok_or(ApplyError::NotFloating)?;
                float.at = float.at.with(*at);
                float.pinned = pinned.unwrap_or(float.pinned);
                self.tabs[tab].floats_arranged = None;
                if let Some(on) = borderless {
                    self.change_look(pane, |look| look.borderless = *on);
                }
            }
            Arrange::Borderless(on) => {
                let (_, pane) = self.any_pane(target)?;
                self.change_look(pane, |look| look.borderless = *on);
            }
            Arrange::FrameStyle(frames) => fx.extend(self.set_frames(*frames)),
            Arrange::Color { fg, bg } => {
                let (_, pane) = self.any_pane(target)?;
                let reset = fg.is_none() && bg.is_none();
                self.change_look(pane, |look| {
                    look.fg = fg.or(look.fg.filter(|_| !reset));
                    look.bg = bg.or(look.bg.filter(|_| !reset));
                });
                fx.push(Effect::Recolored(pane));
            }
            Arrange::Stack(panes) => {
                let marked = panes.is_empty();
                let panes = if marked { self.group.clone() } else { panes.clone() };
                if marked && panes.len() < 2 {
                    return Err(ApplyError::NoGroup);
                }
                self.stack(&panes)?;
                if marked {
                    self.group.clear();
                    self.marking = false;
                }
            }
            Arrange::SelectLayout(name) => {
                let tab = self.target_tab(target)?;
                self.arrange_by(tab, name)?;
            }
            Arrange::Join { pane, direction } => {
                let (_, beside) = self.target_pane(target)?;
                self.join_pane(*pane, beside, *direction)?;
            }
            Arrange::Swap(other) => {
                let (_, pane) = self.target_pane(target)?;
                self.swap_panes(pane, *other)?;
            }
            Arrange::GoToOrMakeTab(name) => match self.tabs.iter().find(|t| t.name == *name).map(|t| t.id) {
                Some(tab) => self.activate(tab),
                None => self.new_tab(Some(name.clone()), PaneSpec::default(), fx),
            },
            Arrange::GoToTabId(id) => {
                self.target_tab(of_tab(*id))?;
                self.activate(*id);
            }
            Arrange::CloseTabId(id) => return self.act(&Action::CloseTab, of_tab(*id), fx),
            Arrange::RenameTabId(id, name) => return self.act(&Action::RenameTab(name.clone()), of_tab(*id), fx),
            Arrange::Pipe(_) => {
                self.any_pane(target)?;
                fx.push(Effect::Delegate(Action::Arrange(a.clone())));
                return Ok(());
            }
            Arrange::OverrideLayout { .. } | Arrange::NewTab { .. } | Arrange::CurrentTab(_) => {
                fx.push(Effect::Delegate(Action::Arrange(a.clone())));
                return Ok(());
            }
        }
        fx.push(Effect::Relayout);
        Ok(())
    }

    fn change_look(&mut self, pane: PaneId, change: impl FnOnce(&mut crate::place::PaneStyle)) {
        if let Some(p) = self.panes.get_mut(&pane) {
            change(&mut p.spec.look);
        }
    }

    /// Focuses the floating layer, which shows it, or the tiled layer.
    fn show_layer(&mut self, tab: usize, floating: bool) -> Outcome {
        let pane = self.tabs[tab].latest(floating).ok_or(ApplyError::NoFloating)?;
        self.tabs[tab].focus(pane);
        Ok(())
    }

    /// Adopts a layout's rules, swap layouts and new-tab template.
    pub(super) fn adopt_layout_settings(&mut self, layout: &LayoutSpec) {
        for rule in &layout.rules {
            if !self.rules.contains(rule) {
                self.rules.push(rule.clone());
            }
        }
        let swaps = layout.swap_tiled.iter().cloned();
        let (breakpoints, swaps): (Vec<_>, Vec<_>) =
            swaps.partition(|swap| super::breakpoints::parse_name(&swap.name).is_some());
        self.adopt_breakpoints(breakpoints);
        if !swaps.is_empty() {
            self.swap_tiled = swaps;
        }
        if !layout.swap_floating.is_empty() {
            self.swap_floating.clone_from(&layout.swap_floating);
        }
        if layout.new_tab.is_some() {
            self.new_tab.clone_from(&layout.new_tab);
        }
    }

    /// Cycles through the arrangements of the focused layer.
    fn step_layout(&mut self, target: Target, step: isize) -> Outcome {
        let index = self.target_tab(target)?;
        let tab = &self.tabs[index];
        let floating = tab.shows_floating();
        let count = tab.layer(tab.focused).len();
        if !floating && count < 2 {
            return Err(ApplyError::OnlyPane);
        }
        let (names, now) = if floating {
            let names = arrangement::names(&self.swap_floating, &arrangement::FLOATING, count);
            (names, &tab.floats_arranged)
        } else {
            let names = arrangement::names(&self.swap_tiled, &arrangement::TILED, count);
            (names, &tab.arranged)
        };
        let at = now.as_ref().and_then(|n| names.iter().position(|x| x == n));
        let len = names.len().cast_signed();
        let next = match (at, step) {
            _ if len == 0 => return Err(ApplyError::NoArrangement { count }),
            (Some(at), _) => (at.cast_signed() + step).rem_euclid(len),
            (None, 1) => 0,
            (None, _) => len - 1,
        };
        let name = names[next.cast_unsigned()].to_owned();
        self.arrange_by(index, &name)
    }

    /// Arranges the layer of a tab that has the focus.
    fn arrange_by(&mut self, index: usize, name: &str) -> Outcome {
        let unknown = |names: Vec<&str>| ApplyError::NoLayout {
            name: name.to_owned(),
            closest: closest_of(name, names.into_iter()).map(str::to_owned),
        };
        let tab = &self.tabs[index];
        let count = tab.layer(tab.focused).len();
        let form = ApplyError::NoForm {
            name: name.to_owned(),
            count,
        };
        if tab.shows_floating() {
            let own = &self.swap_floating;
            let found = arrangement::named(name, count, own, arrangement::floating);
            let at = match found {
                Some(at) => at.ok_or(form)?,
                None => return Err(unknown(arrangement::names(own, &arrangement::FLOATING, count))),
            };
            let tab = &mut self.tabs[index];
            for (i, f) in tab.floats.iter_mut().enumerate() {
                f.at = at.get(i).copied().unwrap_or_default();
                f.step = u16::try_from(i).unwrap_or(u16::MAX);
            }
            tab.floats_arranged = Some(name.to_owned());
            return Ok(());
        }
        if count < 2 {
            return Err(ApplyError::OnlyPane);
        }
        let layout = self.arranged(tab, name).ok_or_else(|| {
            let own = self.swap_tiled.iter().map(|l| l.name.as_str());
            let all: Vec<&str> = own.chain(arrangement::TILED).collect();
            if all.contains(&name) { form } else { unknown(all) }
        })?;
        let tab = &mut self.tabs[index];
        tab.layout = layout;
        tab.arranged = Some(name.to_owned());
        tab.layout.unfold(tab.focused);
        tab.fullscreen = false;
        tab.whole_screen = false;
        Ok(())
    }

    /// The tiled panes of a tab, arranged.
    fn arranged(&self, tab: &Tab, name: &str) -> Option<Layout> {
        let panes = tab.layout.panes();
        let specs: Vec<(PaneId, &PaneSpec)> = panes
            .iter()
            .filter_map(|p| Some((*p, &self.panes.get(p)?.spec)))
            .collect();
        let form = arrangement::named(name, panes.len(), &self.swap_tiled, arrangement::tiled)??;
        let mut known: Vec<&PaneSpec> = specs.iter().map(|(_, s)| *s).collect();
        let form = arrangement::without_unmatched_slots(&form, &mut known)?;
        let form = arrangement::with_places(&form, panes.len());
        let (taken, left) = arrangement::assign(&arrangement::places(&form), &specs, |_| true);
        let mut left = left.into_iter();
        let mut order = taken.into_iter().filter_map(|p| p.or_else(|| left.next()));
        // The spec should have one slot per pane. If not, keep the current layout.
        let layout = Layout::build(&form, &mut |_, _| order.next().unwrap_or(PaneId(0)))?;
        let mut now = layout.panes();
        let mut before = panes;
        now.sort_unstable();
        before.sort_unstable();
        (now == before).then_some(layout)
    }

    /// Reapplies a tab's arrangement after panes opened or closed, if it still fits.
    pub(super) fn rearrange(&mut self, index: usize) {
        let Some(tab) = self.tabs.get(index) else { return };
        let Some(name) = tab.arranged.clone().filter(|_| tab.layout.panes().len() > 1) else {
            return;
        };
        let (area, need) = (self.area_between_bars(tab), self.min_pane_size());
        let fits = |layout: &Layout| {
            let mut layout = layout.clone();
            layout.unfold(tab.focused);
            layout
                .solve(area)
                .iter()
                .any(|(pane, r)| *pane == tab.focused && r.w >= need.cols && r.h >= need.rows)
        };
        // An arrangement that would squeeze the focused pane is given up.
        let next = self
            .arranged(tab, &name)
            .filter(|next| fits(next) || !fits(&tab.layout));
        let tab = &mut self.tabs[index];
        match next {
            Some(layout) => {
                tab.layout = layout;
                tab.layout.unfold(tab.focused);
            }
            None => tab.arranged = None,
        }
    }

    pub(super) fn name_pane(&mut self, pane: PaneId, name: &str) {
        if let Some(p) = self.panes.get_mut(&pane) {
            p.name = clean_name(Some(name));
        }
    }
}
