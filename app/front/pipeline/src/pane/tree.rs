//! The wiring as a tree below each source. A component with several inputs is expanded only once.

use std::{collections::BTreeSet, sync::Arc};

use qd_pipeline::{EdgeSnapshot, Kind, Snapshot};

const MAX_DEPTH: usize = 64;

pub(super) struct TreeNode {
    /// The branch lines before the name.
    pub(super) prefix: String,
    pub(super) id: Arc<str>,
    /// The incoming edge; `None` for a root.
    pub(super) edge: Option<EdgeSnapshot>,
    /// Whether its consumers are listed further up.
    pub(super) is_repeated: bool,
}

pub(super) fn flatten(pipeline: &Snapshot) -> Vec<TreeNode> {
    let (mut nodes, mut seen) = (Vec::new(), BTreeSet::new());
    let sources = super::components::of_kind(pipeline, Kind::Source);
    // Components that no source reaches become roots too.
    for root in sources.chain(&pipeline.components) {
        if seen.contains(&root.id) {
            continue;
        }
        let mut stack = vec![(&root.id, None, String::new(), String::new(), 0)];
        while let Some((id, edge, prefix, indent, depth)) = stack.pop() {
            let edges = Vec::from_iter(pipeline.edges.iter().filter(|edge| edge.from == *id));
            let is_new = seen.insert(id);
            let is_repeated = !is_new && !edges.is_empty();
            nodes.push(TreeNode {
                prefix,
                id: Arc::clone(id),
                edge,
                is_repeated,
            });
            let is_expanded = is_new && depth < MAX_DEPTH;
            for (index, edge) in edges.into_iter().rev().enumerate().filter(|_| is_expanded) {
                let (branch, trunk) = if index == 0 {
                    ("\u{2514}\u{2500} ", "   ")
                } else {
                    ("\u{251c}\u{2500} ", "\u{2502}  ")
                };
                let (prefix, indent) = (indent.clone() + branch, indent.clone() + trunk);
                stack.push((&edge.to, Some(edge.clone()), prefix, indent, depth + 1));
            }
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use qd_pipeline::{ComponentSnapshot, State};

    use super::*;

    fn component(id: &str, kind: Kind) -> ComponentSnapshot {
        ComponentSnapshot {
            id: id.into(),
            kind,
            ty: "x".into(),
            state: State::Running,
            events_in: 0,
            events_out: 0,
            bytes_in: 0,
            bytes_out: 0,
            rate_in: 0.0,
            rate_out: 0.0,
            errors: 0,
            discarded: 0,
            lost: 0,
            utilization: None,
            buffer: None,
            trouble: None,
            outputs: Vec::new(),
        }
    }

    fn edge(from: &str, output: Option<&str>, to: &str) -> EdgeSnapshot {
        EdgeSnapshot {
            from: from.into(),
            output: output.map(Into::into),
            to: to.into(),
        }
    }

    #[test]
    fn a_shared_component_is_expanded_once() {
        let s = Snapshot {
            components: vec![
                component("a", Kind::Source),
                component("b", Kind::Source),
                component("t", Kind::Transform),
                component("x", Kind::Sink),
                component("y", Kind::Sink),
            ],
            edges: vec![
                edge("a", None, "t"),
                edge("b", None, "t"),
                edge("t", None, "x"),
                edge("t", Some("dropped"), "y"),
            ],
            ..Snapshot::default()
        };
        let lines: Vec<String> = flatten(&s)
            .iter()
            .map(|t| format!("{}{}{}", t.prefix, t.id, if t.is_repeated { " again" } else { "" }))
            .collect();
        assert_eq!(
            lines,
            [
                "a",
                "\u{2514}\u{2500} t",
                "   \u{251c}\u{2500} x",
                "   \u{2514}\u{2500} y",
                "b",
                "\u{2514}\u{2500} t again"
            ]
        );
        let ports: Vec<_> = flatten(&s).into_iter().filter_map(|t| t.edge?.output).collect();
        assert_eq!(ports, ["dropped".into()]);
    }
}
