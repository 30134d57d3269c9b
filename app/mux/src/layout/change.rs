//! Changes to the tree: splitting, removing, swapping, moving borders, equal shares. Each leaves a valid tree.

use super::{Axis, Basis, BorderPath, Direction, Layout, PaneId, Rect, Size, Slot, Tree, along, exact, parts};

/// Inserts a pane beside `target`: into the parent split if its axis matches, otherwise into a new split.
fn insert(tree: &mut Tree, target: PaneId, new: PaneId, side: Direction) -> bool {
    match tree {
        Tree::Pane(id) if *id == target => {
            let half = |p| Slot {
                basis: Basis::Share(1.0),
                tree: Tree::Pane(p),
            };
            let (a, b) = if side.is_forward() {
                (target, new)
            } else {
                (new, target)
            };
            *tree = Tree::Split(side.axis(), vec![half(a), half(b)]);
            true
        }
        Tree::Pane(_) => false,
        // Beside the whole stack.
        Tree::Stack(panes, _) => {
            let found = panes.contains(&target);
            if found {
                let old = std::mem::replace(tree, Tree::Pane(new));
                let half = |tree| Slot {
                    basis: Basis::Share(1.0),
                    tree,
                };
                let (old, new) = (half(old), half(Tree::Pane(new)));
                let both = if side.is_forward() {
                    vec![old, new]
                } else {
                    vec![new, old]
                };
                *tree = Tree::Split(side.axis(), both);
            }
            found
        }
        Tree::Split(axis, slots) => {
            let Some(at) = slots.iter().position(|s| s.tree.contains(target)) else {
                return false;
            };
            let slot = &mut slots[at];
            if *axis != side.axis() || matches!(slot.tree, Tree::Split(..)) {
                return insert(&mut slot.tree, target, new, side);
            }
            let (old, added) = match slot.basis {
                Basis::Share(w) => (Basis::Share(w / 2.0), Basis::Share(w / 2.0)),
                Basis::Cells(n) => (Basis::Cells(n - n / 2), Basis::Cells(n / 2)),
            };
            slot.basis = old;
            slots.insert(
                at + usize::from(side.is_forward()),
                Slot {
                    basis: added,
                    tree: Tree::Pane(new),
                },
            );
            true
        }
    }
}

/// Adds a removed part's size to its neighbour if both use the same unit. Otherwise the weighted parts absorb it.
fn give(to: &mut Slot, basis: Basis) {
    match (&mut to.basis, basis) {
        (Basis::Share(a), Basis::Share(b)) => *a += b,
        (Basis::Cells(a), Basis::Cells(b)) => *a = a.saturating_add(b),
        _ => {}
    }
}

fn remove(tree: &mut Tree, target: PaneId) {
    if let Tree::Stack(panes, open) = tree {
        if let Some(at) = panes.iter().position(|p| *p == target) {
            panes.remove(at);
            // The expanded pane stays expanded. If it was removed, the next one expands, or the last.
            if at < *open || *open >= panes.len() {
                *open = open.saturating_sub(1);
            }
        }
        if let [only] = panes[..] {
            *tree = Tree::Pane(only);
        }
        return;
    }
    let Tree::Split(axis, slots) = tree else { return };
    let Some(at) = slots.iter().position(|s| s.tree.contains(target)) else {
        return;
    };
    if matches!(slots[at].tree, Tree::Pane(_)) {
        let gone = slots.remove(at);
        if let Some(heir) = slots.get_mut(at.saturating_sub(1)) {
            give(heir, gone.basis);
        }
    } else {
        remove(&mut slots[at].tree, target);
        flatten(*axis, slots, at);
    }
    if slots.len() == 1
        && let Some(only) = slots.pop()
    {
        *tree = only.tree;
    }
}

/// Merges a child split into its parent if they have the same axis and the child has no fixed sizes.
fn flatten(axis: Axis, slots: &mut Vec<Slot>, at: usize) {
    let Some(Slot {
        basis: Basis::Share(whole),
        tree: Tree::Split(inner, parts),
    }) = slots.get_mut(at)
    else {
        return;
    };
    let weights: Option<Vec<f64>> = parts
        .iter()
        .map(|p| match p.basis {
            Basis::Share(w) => Some(w),
            Basis::Cells(_) => None,
        })
        .collect();
    let Some(weights) = weights.filter(|_| *inner == axis) else {
        return;
    };
    let scale = *whole / weights.iter().sum::<f64>();
    let mut moved = std::mem::take(parts);
    for (part, w) in moved.iter_mut().zip(weights) {
        part.basis = Basis::Share(w * scale);
    }
    slots.splice(at..=at, moved);
}

fn swap(tree: &mut Tree, a: PaneId, b: PaneId) {
    match tree {
        Tree::Pane(id) if *id == a => *id = b,
        Tree::Pane(id) if *id == b => *id = a,
        Tree::Pane(_) => {}
        Tree::Split(_, slots) => slots.iter_mut().for_each(|s| swap(&mut s.tree, a, b)),
        Tree::Stack(panes, _) => {
            for id in panes {
                *id = match *id {
                    id if id == a => b,
                    id if id == b => a,
                    id => id,
                };
            }
        }
    }
}

/// Counts the panes along an axis.
fn span(tree: &Tree, axis: Axis) -> u32 {
    match tree {
        Tree::Pane(_) | Tree::Stack(..) => 1,
        Tree::Split(a, slots) => {
            let spans = slots.iter().map(|s| span(&s.tree, axis));
            if *a == axis {
                spans.sum()
            } else {
                spans.max().unwrap_or(1)
            }
        }
    }
}

fn equalize(tree: &mut Tree) {
    let Tree::Split(axis, slots) = tree else { return };
    for s in slots {
        if matches!(s.basis, Basis::Share(_)) {
            s.basis = Basis::Share(f64::from(span(&s.tree, *axis)));
        }
        equalize(&mut s.tree);
    }
}

/// Moves the border after part `index` by `by` cells, all other borders staying exactly where they are.
fn shift(slots: &mut [Slot], index: usize, by: i32, total: u16) -> bool {
    let sizes = exact(slots, total);
    let by = f64::from(by);
    let all_fixed = slots.iter().all(|s| matches!(s.basis, Basis::Cells(_)));
    // Shares are written in cells, so that a share and a fixed part can trade cells.
    for (i, (slot, size)) in slots.iter_mut().zip(&sizes).enumerate() {
        let moved = match i {
            _ if i == index => size + by,
            _ if i == index + 1 => size - by,
            _ => *size,
        };
        slot.basis = match slot.basis {
            Basis::Cells(n) if !all_fixed => {
                if i != index && i != index + 1 {
                    continue;
                }
                if f64::from(n) != *size || moved < 0.0 {
                    return false;
                }
                Basis::Cells(moved as u16)
            }
            _ if moved > 0.0 => Basis::Share(moved),
            _ => return false,
        };
    }
    true
}

impl Layout {
    /// Puts `new` beside `target`, which gives up half of its area.
    pub(crate) fn split(&mut self, target: PaneId, new: PaneId, side: Direction) -> bool {
        insert(&mut self.root, target, new, side)
    }

    /// Removes a pane and gives its area to its sibling. The last pane is never removed.
    pub(crate) fn remove(&mut self, pane: PaneId) {
        remove(&mut self.root, pane);
    }

    /// Swaps two panes. If only one is in the tree, the other replaces it.
    pub(crate) fn swap(&mut self, a: PaneId, b: PaneId) {
        swap(&mut self.root, a, b);
    }

    /// Gives the panes along each axis equal sizes. Fixed sizes are kept.
    pub(crate) fn equalize(&mut self) {
        equalize(&mut self.root);
    }

    fn shifted(&self, area: Rect, place: &BorderPath, by: i32) -> Option<Self> {
        let mut out = self.clone();
        let (mut tree, mut rect) = (&mut out.root, area);
        for step in &place.path {
            let Tree::Split(axis, slots) = tree else { return None };
            rect = parts(*axis, slots, rect).nth(*step)?.1;
            tree = &mut slots.get_mut(*step)?.tree;
        }
        let Tree::Split(axis, slots) = tree else { return None };
        let fits = *axis == place.axis && place.index + 1 < slots.len();
        (fits && shift(slots, place.index, by, along(rect, *axis))).then_some(out)
    }

    /// Moves a border by up to `by` cells, keeping every pane at least `need`. Returns the distance moved.
    pub(crate) fn move_border(&mut self, area: Rect, place: &BorderPath, by: i32, need: Size) -> i32 {
        let before = self.solve(area);
        for cells in (1..=by.unsigned_abs().min(u32::from(u16::MAX))).rev() {
            let step = by.signum() * cells.cast_signed();
            if let Some(next) = self.shifted(area, place, step)
                && Self::none_squeezed(&before, &next.solve(area), need)
            {
                *self = next;
                return step;
            }
        }
        0
    }
}
