//! Stacks: one pane is expanded, and the others show only their titles above and below it. A stack is a single part of
//! its split, so splitting one of its panes splits the whole stack.

use super::{Axis, Basis, Layout, PaneId, Rect, Slot, Tile, Tree};

/// Rows reserved for the expanded pane before the others get title rows.
const MIN_EXPANDED_ROWS: u16 = 4;

/// Returns each pane's height. Title rows go first to the panes nearest to the expanded one.
fn rows(count: usize, open: usize, total: u16) -> Vec<u16> {
    let titles = total
        .saturating_sub(MIN_EXPANDED_ROWS)
        .min(u16::try_from(count.saturating_sub(1)).unwrap_or(u16::MAX));
    let mut near: Vec<usize> = (0..count).filter(|i| *i != open).collect();
    near.sort_by_key(|i| (i.abs_diff(open), *i));
    let mut rows = vec![0; count];
    near.into_iter().take(titles.into()).for_each(|i| rows[i] = 1);
    rows[open] = total - titles;
    rows
}

/// Computes tiles for a stack. They cover `rect` exactly.
pub(super) fn solve(panes: &[PaneId], open: usize, rect: Rect, out: &mut Vec<Tile>) {
    let rows = rows(panes.len(), open, rect.h);
    let above: u16 = rows[..open].iter().sum();
    let room = Rect::new(rect.x, rect.y + above, rect.w, rows[open]);
    let mut y = rect.y;
    for (i, (pane, h)) in panes.iter().zip(rows).enumerate() {
        out.push(Tile {
            pane: *pane,
            rect: Rect::new(rect.x, y, rect.w, h),
            folded: (i != open).then_some(room),
            leaf: rect,
        });
        y += h;
    }
}

/// Returns the smallest subtree that contains `pane` and satisfies `wanted`.
fn find<'t>(tree: &'t mut Tree, pane: PaneId, wanted: &dyn Fn(&Tree) -> bool) -> Option<&'t mut Tree> {
    if !tree.contains(pane) {
        return None;
    }
    let deeper = match &*tree {
        Tree::Split(_, slots) => slots
            .iter()
            .position(|s| s.tree.contains(pane) && holds_below(&s.tree, pane, wanted)),
        _ => None,
    };
    match (deeper, tree) {
        (Some(at), Tree::Split(_, slots)) => find(&mut slots[at].tree, pane, wanted),
        (_, tree) => wanted(tree).then_some(tree),
    }
}

fn holds_below(tree: &Tree, pane: PaneId, wanted: &dyn Fn(&Tree) -> bool) -> bool {
    wanted(tree)
        || matches!(tree, Tree::Split(_, slots)
            if slots.iter().any(|s| s.tree.contains(pane) && holds_below(&s.tree, pane, wanted)))
}

impl Layout {
    /// The panes of the stack that a pane is in.
    pub(crate) fn stack_of(&self, pane: PaneId) -> Option<&[PaneId]> {
        let mut tree = &self.root;
        loop {
            tree = match tree {
                Tree::Split(_, slots) => &slots.iter().find(|s| s.tree.contains(pane))?.tree,
                Tree::Stack(panes, _) => return panes.contains(&pane).then_some(panes),
                Tree::Pane(_) => return None,
            }
        }
    }

    pub(crate) fn unfold(&mut self, pane: PaneId) {
        if let Some(Tree::Stack(panes, open)) = find(&mut self.root, pane, &|t| matches!(t, Tree::Stack(..)))
            && let Some(at) = panes.iter().position(|p| *p == pane)
        {
            *open = at;
        }
    }

    /// Stacks `new` after `on`, creating a stack if needed.
    pub(crate) fn pile(&mut self, on: PaneId, new: PaneId) {
        match find(&mut self.root, on, &|t| !matches!(t, Tree::Split(..))) {
            Some(Tree::Stack(panes, _)) => {
                let at = panes.iter().position(|p| *p == on).map_or(panes.len(), |i| i + 1);
                panes.insert(at, new);
            }
            Some(tree) => *tree = Tree::Stack(vec![on, new], 0),
            None => {}
        }
        self.unfold(new);
    }

    /// Turns the split that contains `pane` into a stack. Returns `None` if there is no such split.
    pub(crate) fn fold(&mut self, pane: PaneId) -> Option<()> {
        let tree = find(&mut self.root, pane, &|t| matches!(t, Tree::Split(..)))?;
        let mut panes = Vec::new();
        tree.collect(&mut panes);
        *tree = Tree::Stack(panes, 0);
        self.unfold(pane);
        Some(())
    }

    /// Lays the panes of a stack out along an axis.
    pub(crate) fn spread(&mut self, pane: PaneId, axis: Axis) {
        if let Some(tree) = find(&mut self.root, pane, &|t| matches!(t, Tree::Stack(..)))
            && let Tree::Stack(panes, _) = &*tree
        {
            let slot = |p: &PaneId| Slot {
                basis: Basis::Share(1.0),
                tree: Tree::Pane(*p),
            };
            *tree = Tree::Split(axis, panes.iter().map(slot).collect());
        }
    }
}
