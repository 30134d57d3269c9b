//! Reduces a graph to two trees with a common root: the centre's callers to the left, and its callees to the right.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
};

use qd_services::map::{Graph, Health};

/// One appearance of a node on the map.
#[derive(Debug, Clone, Default)]
pub(crate) struct Branch {
    /// The index in [`Graph::nodes`].
    pub(crate) node: usize,
    /// The distance from the centre. It is negative for callers.
    pub(crate) column: i32,
    /// The index of the neighbouring branch towards the centre.
    pub(crate) parent: Option<usize>,
    /// The index in [`Graph::edges`] of the edge to the parent.
    pub(crate) edge: Option<usize>,
    /// Whether the node is drawn in full elsewhere. This is how cycles and shared servers are shown.
    pub(crate) is_repeat: bool,
}

/// An edge as indices of the graph's lists.
#[derive(Clone, Copy)]
struct Call {
    edge: usize,
    caller: usize,
    callee: usize,
}

/// Returns the branches breadth first, starting with the centre. There are none if the graph lacks its centre.
pub(crate) fn grow(graph: &Graph) -> Vec<Branch> {
    let Some(centre) = graph.nodes.iter().position(|node| node.id == graph.centre) else {
        return Vec::new();
    };
    let mut calls = distinct_calls(graph);
    let urgency = urgency(graph, &calls);
    let mut drawn = HashSet::from([centre]);
    let mut branches = vec![Branch {
        node: centre,
        ..Branch::default()
    }];
    let mut next = 0;
    while let Some(parent) = branches.get(next).cloned() {
        // Callees come first, so a node that is both is drawn in full on the right.
        for step in [1, -1] {
            if parent.is_repeat || parent.column * step < 0 {
                continue;
            }
            let near = |call: &Call| if step > 0 { call.caller } else { call.callee };
            let far = |call: &Call| if step > 0 { call.callee } else { call.caller };
            let mut own = Vec::from_iter(calls.extract_if(.., |call| near(call) == parent.node));
            own.sort_by_key(|call| {
                let edge = &graph.edges[call.edge];
                let is_urgent = edge.failure.is_some() || urgency[far(call)];
                let node = &graph.nodes[far(call)];
                (Reverse(is_urgent), edge.is_assumed, &node.name, &node.id)
            });
            branches.extend(own.iter().map(|call| Branch {
                node: far(call),
                column: parent.column + step,
                parent: Some(next),
                edge: Some(call.edge),
                is_repeat: !drawn.insert(far(call)),
            }));
        }
        next += 1;
    }
    branches
}

/// Returns the worst edge between each two different nodes.
fn distinct_calls(graph: &Graph) -> Vec<Call> {
    let ids = graph.nodes.iter().enumerate().rev();
    let indices: HashMap<&str, usize> = ids.map(|(index, node)| (node.id.as_str(), index)).collect();
    let resolved = graph.edges.iter().enumerate().filter_map(|(index, edge)| {
        Some(Call {
            edge: index,
            caller: *indices.get(edge.caller.as_str())?,
            callee: *indices.get(edge.callee.as_str())?,
        })
    });
    let mut calls = Vec::from_iter(resolved.filter(|call| call.caller != call.callee));
    calls.sort_by_key(|call| {
        let edge = &graph.edges[call.edge];
        (call.caller, call.callee, edge.failure.is_none(), edge.is_assumed)
    });
    calls.dedup_by_key(|call| (call.caller, call.callee));
    calls
}

/// Returns for each node whether it has a problem or makes a call that fails. Such nodes go to the top of the map.
fn urgency(graph: &Graph, calls: &[Call]) -> Vec<bool> {
    let mut is_urgent = Vec::from_iter(graph.nodes.iter().map(|node| node.health.is_problem()));
    for call in calls {
        let is_broken = graph.edges[call.edge].failure.is_some() || graph.nodes[call.callee].health == Health::Failing;
        is_urgent[call.caller] |= is_broken;
    }
    is_urgent
}
