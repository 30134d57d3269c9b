//! The model's invariants, which tests check after every step.

use std::collections::BTreeSet;

use super::{Model, PaneId, Placement, TITLE_LIMIT, Tab};

fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}

impl Model {
    /// Checks the invariants: panes cover their tab's area exactly and without overlap, IDs are unique and known, every
    /// focused pane exists, and names are bounded. The error describes the first violation.
    pub fn check(&self) -> Result<(), String> {
        let mut seen = BTreeSet::from_iter(self.hidden.iter().copied());
        for tab in &self.tabs {
            self.check_tab(tab)?;
            let known = &self.panes;
            let pile = move |p: PaneId| std::iter::successors(Some(p), move |p| known.get(p)?.covers);
            for pane in tab
                .panes()
                .into_iter()
                .chain(tab.bar_panes())
                .flat_map(pile)
                .take(known.len() + 1)
            {
                ensure(seen.insert(pane), || format!("duplicate pane {pane}"))?;
            }
        }
        let known: BTreeSet<PaneId> = self.panes.keys().copied().collect();
        ensure(seen == known, || {
            format!("panes in tabs {seen:?} differ from known panes {known:?}")
        })?;
        ensure(
            self.panes.iter().all(|(id, p)| *id == p.id && id.0 < self.next_pane),
            || "invalid pane ID".into(),
        )?;
        let marked: BTreeSet<PaneId> = self.group.iter().copied().collect();
        ensure(marked.len() == self.group.len() && marked.is_subset(&known), || {
            format!("panes {known:?}, marked {:?}", self.group)
        })?;
        let ids: BTreeSet<_> = self.tabs.iter().map(|t| t.id).collect();
        ensure(ids.len() == self.tabs.len(), || "duplicate tab ID".into())?;
        ensure(ids.iter().all(|t| t.0 < self.next_tab), || {
            "a tab ID has not been allocated".into()
        })?;
        let recent: BTreeSet<_> = self.recent_tabs.iter().copied().collect();
        ensure(recent.len() == self.recent_tabs.len() && recent.is_subset(&ids), || {
            format!("tabs {ids:?}, remembered {:?}", self.recent_tabs)
        })?;
        ensure(self.tabs.is_empty() == self.recent_tabs.is_empty(), || {
            "no tab is active".into()
        })?;
        let long = |s: &str| s.chars().count() > TITLE_LIMIT || s.chars().any(char::is_control);
        let names = self.panes.values().flat_map(|p| p.name.iter().chain([&p.title]));
        ensure(!names.chain(self.tabs.iter().map(|t| &t.name)).any(|s| long(s)), || {
            "a title is too long or has control characters".into()
        })
    }

    fn check_tab(&self, tab: &Tab) -> Result<(), String> {
        tab.layout.check()?;
        let area = self.area_of(tab);
        let tiles = tab.layout.solve(area);
        let sum: usize = tiles.iter().map(|(_, r)| r.size().area()).sum();
        ensure(sum == area.size().area(), || {
            format!("panes cover {sum} cells of {area:?}: {tiles:?}")
        })?;
        for (i, (a, r)) in tiles.iter().enumerate() {
            let inside = r.x >= area.x && r.y >= area.y && r.right() <= area.right() && r.bottom() <= area.bottom();
            ensure(inside, || format!("pane {a} at {r:?} is outside of {area:?}"))?;
            for (b, s) in &tiles[i + 1..] {
                ensure(r.intersect(*s).is_empty(), || {
                    format!("panes {a} at {r:?} and {b} at {s:?} overlap")
                })?;
            }
        }
        let panes = tab.panes();
        ensure(panes.contains(&tab.focused), || {
            format!("the focus of tab {} is on {}", tab.id, tab.focused)
        })?;
        ensure(tab.recent.last() == Some(&tab.focused), || {
            "the focused pane is not last in the focus history".into()
        })?;
        let recent: BTreeSet<_> = tab.recent.iter().collect();
        ensure(recent.len() == tab.recent.len(), || {
            "duplicate pane in the focus history".into()
        })?;
        ensure(tab.recent.iter().all(|p| panes.contains(p)), || {
            "closed pane in the focus history".into()
        })?;
        for f in &tab.floats {
            let r = f.at.solve(area, f.step);
            ensure(r.intersect(area) == r && r.is_empty() == area.is_empty(), || {
                format!("the floating pane {} at {r:?} is outside of {area:?}", f.pane)
            })?;
        }
        let focus = tab.layout.tiles(area).into_iter().find(|t| t.pane == tab.focused);
        ensure(focus.is_none_or(|t| t.folded.is_none()), || {
            format!("pane {} has the focus and is folded", tab.focused)
        })?;
        let mut placed = self.placements_of(tab.id);
        placed.retain(|p| !self.is_bar(p.pane));
        let held = |p: &Placement| p.inner.is_empty() || p.inner.intersect(p.outer) == p.inner;
        ensure(placed.len() == panes.len() && placed.iter().all(held), || {
            format!("invalid placements: {placed:?}")
        })
    }
}
