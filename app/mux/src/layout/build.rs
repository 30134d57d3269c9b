//! Conversion between the layout tree and layout specs.

use super::{Axis, Basis, Layout, PaneId, Slot, Tree};
use crate::spec::{Dim, Node, PaneSpec};

/// Resolves the sizes of a split's parts. Parts without a valid size evenly share what the percentages leave of 100.
fn bases(children: &[Option<Dim>]) -> Vec<Basis> {
    let percent = |d: &Option<Dim>| match d {
        Some(Dim::Percent(p)) if p.is_finite() && *p > 0.0 => Some(f64::from(*p).clamp(0.01, 100.0)),
        _ => None,
    };
    let is_cells = |d: &&Option<Dim>| matches!(d, Some(Dim::Cells(n)) if *n > 0);
    let taken: f64 = children.iter().filter_map(percent).sum();
    let open = children.iter().filter(|d| percent(d).is_none() && !is_cells(d)).count();
    let left = ((100.0 - taken) / open.max(1) as f64).max(5.0);
    children
        .iter()
        .map(|d| match d {
            Some(Dim::Cells(n)) if *n > 0 => Basis::Cells(*n),
            d => Basis::Share(percent(d).unwrap_or(left)),
        })
        .collect()
}

fn build(node: &Node, make: &mut dyn FnMut(&PaneSpec, bool) -> PaneId) -> Option<Tree> {
    match node {
        Node::Pane { spec, focus, .. } => Some(Tree::Pane(make(spec, *focus))),
        Node::Rest => None,
        Node::Stack { open, children, .. } => {
            let mut panes = Vec::new();
            let mut top = 0;
            for (i, child) in children.iter().enumerate() {
                if i == *open {
                    top = panes.len();
                }
                if let Some(tree) = build(child, make) {
                    tree.collect(&mut panes);
                }
            }
            match panes[..] {
                [] => None,
                [only] => Some(Tree::Pane(only)),
                _ => {
                    let open = top.min(panes.len() - 1);
                    Some(Tree::Stack(panes, open))
                }
            }
        }
        Node::Split { axis, children, .. } => {
            let built: Vec<(Option<Dim>, Tree)> = children
                .iter()
                .filter_map(|c| Some((c.size(), build(c, make)?)))
                .collect();
            if built.len() < 2 {
                return built.into_iter().next().map(|(_, t)| t);
            }
            let sizes: Vec<Option<Dim>> = built.iter().map(|(d, _)| *d).collect();
            let slots = bases(&sizes)
                .into_iter()
                .zip(built)
                .map(|(basis, (_, tree))| Slot { basis, tree });
            Some(Tree::Split(*axis, slots.collect()))
        }
    }
}

fn dump(tree: &Tree, size: Option<Dim>, describe: &dyn Fn(PaneId) -> (PaneSpec, bool)) -> Node {
    match tree {
        Tree::Pane(id) => {
            let (spec, focus) = describe(*id);
            Node::Pane { spec, size, focus }
        }
        Tree::Stack(panes, open) => Node::Stack {
            size,
            open: *open,
            children: panes.iter().map(|p| dump(&Tree::Pane(*p), None, describe)).collect(),
        },
        Tree::Split(axis, slots) => {
            let share = |s: &Slot| match s.basis {
                Basis::Share(w) => w,
                Basis::Cells(_) => 0.0,
            };
            let all: f64 = slots.iter().map(share).sum();
            let even = slots.iter().all(|s| s.basis == slots[0].basis);
            let child = |s: &Slot| {
                let size = match s.basis {
                    Basis::Cells(n) => Some(Dim::Cells(n)),
                    Basis::Share(_) if even => None,
                    // A hundredth of a percent is finer than any screen.
                    Basis::Share(w) => Some(Dim::Percent(((w / all * 1e4).round() / 100.0).max(0.01) as f32)),
                };
                dump(&s.tree, size, describe)
            };
            Node::Split {
                axis: *axis,
                size,
                children: slots.iter().map(child).collect(),
            }
        }
    }
}

impl Layout {
    /// Builds a tree, calling `make` for each pane's ID in order. Returns `None` if the spec has no pane.
    pub(crate) fn build(node: &Node, make: &mut dyn FnMut(&PaneSpec, bool) -> PaneId) -> Option<Self> {
        build(node, make).map(|root| Self { root })
    }

    /// Converts the tree to a spec. `describe` returns a pane's spec and whether it is focused.
    pub(crate) fn dump(&self, describe: &dyn Fn(PaneId) -> (PaneSpec, bool)) -> Node {
        dump(&self.root, None, describe)
    }

    /// Returns the axis of a rectangle's visually longer side. A cell is about twice as high as wide.
    pub(crate) const fn longer(w: u16, h: u16) -> Axis {
        if w as u32 >= 2 * h as u32 {
            Axis::Row
        } else {
            Axis::Column
        }
    }
}
