//! Arrangements: the layout presets, fitting a layout to a number of panes, and assigning panes to its slots. These are
//! pure functions on specs and do not depend on the screen size.

use crate::{
    ids::{Axis, PaneId},
    place::{Coordinates, Measure},
    spec::{Dim, Node, PaneCountRange, PaneSpec, SwapLayout},
};

/// Presets for tiled panes, in cycling order: tmux's five, and zellij's stack.
pub(crate) const TILED: [&str; 6] = [
    "even-horizontal",
    "even-vertical",
    "main-horizontal",
    "main-vertical",
    "tiled",
    "stacked",
];

/// The names of the presets for floating panes.
pub(crate) const FLOATING: [&str; 3] = ["staggered", "enlarged", "spread"];

fn split(axis: Axis, children: Vec<Node>) -> Node {
    Node::Split {
        axis,
        size: None,
        children,
    }
}

/// Returns the rows and columns of the most nearly square grid for `count` panes.
fn grid(count: usize) -> (usize, usize) {
    let mut rows = 1;
    let mut cols = 1;
    while rows * cols < count {
        cols += 1;
        if rows * cols < count {
            rows += 1;
        }
    }
    (rows, cols)
}

/// Builds a preset for `count` tiled panes.
pub(crate) fn tiled(name: &str, count: usize) -> Option<Node> {
    let main = || Node::default().sized(Some(Dim::Percent(60.0)));
    Some(match name {
        "even-horizontal" => split(Axis::Row, vec![Node::Rest]),
        "even-vertical" => split(Axis::Column, vec![Node::Rest]),
        "main-horizontal" => split(Axis::Column, vec![main(), split(Axis::Row, vec![Node::Rest])]),
        "main-vertical" => split(Axis::Row, vec![main(), split(Axis::Column, vec![Node::Rest])]),
        "stacked" => Node::Stack {
            size: None,
            open: 0,
            children: vec![Node::Rest],
        },
        "tiled" => {
            let (rows, cols) = grid(count);
            let row = |r: usize| {
                let here = count.saturating_sub(r * cols).min(cols);
                split(Axis::Row, vec![Node::default(); here])
            };
            split(Axis::Column, (0..rows).map(row).collect())
        }
        _ => return None,
    })
}

/// Builds a preset for `count` floating panes.
pub(crate) fn floating(name: &str, count: usize) -> Option<Vec<Coordinates>> {
    let percent = |part: usize, of: usize| Some(Measure::Percent(u8::try_from(part * 100 / of.max(1)).unwrap_or(100)));
    let at = |i: usize| match name {
        "staggered" => Some(Coordinates::default()),
        "enlarged" => Some(Coordinates {
            x: Some(Measure::Percent(5)),
            y: Some(Measure::Cells(u16::try_from(i % 10 + 1).unwrap_or(1))),
            width: Some(Measure::Percent(90)),
            height: Some(Measure::Percent(90)),
        }),
        "spread" => {
            let (rows, cols) = grid(count);
            Some(Coordinates {
                x: percent(i % cols, cols),
                y: percent(i / cols, rows),
                width: percent(1, cols),
                height: percent(1, rows),
            })
        }
        _ => None,
    };
    (0..count).map(at).collect()
}

/// Looks up an arrangement among the session's own, then the presets. Returns `Some(None)` if it exists but not for
/// `count` panes.
pub(crate) fn named<T: Clone>(
    name: &str,
    count: usize,
    own: &[SwapLayout<T>],
    preset: fn(&str, usize) -> Option<T>,
) -> Option<Option<T>> {
    match own.iter().find(|l| l.name == name) {
        Some(l) => Some(l.form(count).cloned()),
        None => preset(name, count).map(Some),
    }
}

/// Returns the session's arrangements for `count` panes, in order, or the presets if it defines none.
pub(crate) fn names<'a, T>(own: &'a [SwapLayout<T>], presets: &'a [&'a str], count: usize) -> Vec<&'a str> {
    if own.is_empty() {
        return presets.to_vec();
    }
    let fits = |l: &&SwapLayout<T>| l.forms.iter().any(|(fit, _): &(PaneCountRange, T)| fit.holds(count));
    own.iter().filter(fits).map(|l| l.name.as_str()).collect()
}

/// Returns the pane spec of each slot, in order.
pub(crate) fn places(node: &Node) -> Vec<&PaneSpec> {
    match node {
        Node::Pane { spec, .. } => vec![spec],
        Node::Rest => Vec::new(),
        Node::Split { children, .. } | Node::Stack { children, .. } => children.iter().flat_map(places).collect(),
    }
}

fn has_rest(node: &Node) -> bool {
    match node {
        Node::Pane { .. } => false,
        Node::Rest => true,
        Node::Split { children, .. } | Node::Stack { children, .. } => children.iter().any(has_rest),
    }
}

/// Fits a layout to exactly `count` slots. Extra slots go at its [`Node::Rest`], or at the end. Unneeded slots are
/// removed from the end.
pub(crate) fn with_places(root: &Node, count: usize) -> Node {
    let fixed = places(root).len();
    let rest = if has_rest(root) {
        // As in zellij, `Rest` always gets at least one pane.
        count.saturating_sub(fixed).max(1)
    } else {
        0
    };
    let mut left = count;
    let mut grown = grow(root, rest, &mut left);
    if left > 0 {
        let more = std::iter::repeat_n(Node::default(), left);
        match grown.as_mut_slice() {
            [Node::Split { children, .. } | Node::Stack { children, .. }] => children.extend(more),
            _ => {
                grown.extend(more);
            }
        }
    }
    match grown.len() {
        1 => grown.remove(0),
        _ => split(Axis::Column, grown),
    }
}

fn grow(node: &Node, rest: usize, left: &mut usize) -> Vec<Node> {
    let mut take = |n: usize| {
        let n = n.min(*left);
        *left -= n;
        n
    };
    match node {
        Node::Pane { .. } => vec![node.clone(); take(1)],
        Node::Rest => vec![Node::default(); take(rest)],
        Node::Split { axis, size, children } => {
            let children: Vec<Node> = children.iter().flat_map(|c| grow(c, rest, left)).collect();
            let whole = Node::Split {
                axis: *axis,
                size: *size,
                children,
            };
            vec![whole]
        }
        Node::Stack { size, open, children } => {
            let children: Vec<Node> = children.iter().flat_map(|c| grow(c, rest, left)).collect();
            let whole = Node::Stack {
                size: *size,
                open: *open,
                children,
            };
            vec![whole]
        }
    }
}

/// Whether a spec names a command, an engine or a file to edit.
pub(crate) fn is_named(s: &PaneSpec) -> bool {
    s.kind != PaneSpec::TERMINAL || s.command.is_some() || s.args.contains_key(PaneSpec::EDIT)
}

/// Whether two specs run the same program or engine, ignoring directory and name.
fn same(a: &PaneSpec, b: &PaneSpec) -> bool {
    let args = |s: &PaneSpec| {
        let mut args = s.args.clone();
        args.remove(PaneSpec::SUSPENDED);
        args
    };
    a.kind == b.kind && a.command == b.command && args(a) == args(b)
}

/// Removes the slots that name something none of `panes` runs. Returns `None` if no slot is left.
pub(crate) fn without_unmatched_slots(node: &Node, panes: &mut Vec<&PaneSpec>) -> Option<Node> {
    let mut through = |children: &[Node]| -> Vec<Node> {
        children
            .iter()
            .filter_map(|c| without_unmatched_slots(c, panes))
            .collect()
    };
    match node {
        Node::Pane { spec, .. } if is_named(spec) => {
            let at = panes.iter().position(|s| same(spec, s))?;
            panes.remove(at);
            Some(node.clone())
        }
        Node::Pane { .. } | Node::Rest => Some(node.clone()),
        Node::Split { axis, size, children } => {
            let children = through(children);
            (!children.is_empty()).then_some(Node::Split {
                axis: *axis,
                size: *size,
                children,
            })
        }
        Node::Stack { size, open, children } => {
            let children = through(children);
            (!children.is_empty()).then_some(Node::Stack {
                size: *size,
                open: *open,
                children,
            })
        }
    }
}

/// Assigns panes to slots. A slot that names a program or engine gets the pane that runs it. The other slots are filled
/// in order with panes for which `any` holds. Returns each slot's pane and the unassigned panes.
pub(crate) fn assign(
    places: &[&PaneSpec],
    panes: &[(PaneId, &PaneSpec)],
    any: fn(&PaneSpec) -> bool,
) -> (Vec<Option<PaneId>>, Vec<PaneId>) {
    let mut left: Vec<(PaneId, &PaneSpec)> = panes.to_vec();
    let mut take = |fits: &dyn Fn(&PaneSpec) -> bool| {
        let at = left.iter().position(|(_, s)| fits(s))?;
        Some(left.remove(at).0)
    };
    let first = places
        .iter()
        .map(|place| is_named(place).then(|| take(&|s| same(place, s))).flatten());
    let mut taken: Vec<Option<PaneId>> = first.collect();
    for (place, taken) in places.iter().zip(&mut taken) {
        if !is_named(place) {
            *taken = take(&|s| any(s));
        }
    }
    (taken, left.into_iter().map(|(p, _)| p).collect())
}
