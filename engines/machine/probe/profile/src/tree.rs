//! The call tree: stacks merged by their common callers, with totals for each function.

use std::{cmp::Reverse, collections::HashMap, sync::Arc};

use crate::frame;

const MAX_NODES: usize = 200_000;
const MAX_TOTAL_NAME_BYTES: usize = 16 << 20;
const MAX_DEPTH: usize = 1024;
/// Stands for the frames that did not fit within the limits.
const OVERFLOW: &str = "[other]";

/// The ID of a node. It stays valid while its tree grows, and a callee's ID is greater than its caller's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u32);

impl NodeId {
    /// The node that contains all samples.
    pub const ROOT: Self = Self(0);

    /// Returns the position in [`CallTree::nodes`].
    #[must_use]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// A function on one call path.
#[derive(Debug, Clone, Default)]
pub struct Node {
    /// The caller; `None` for the root.
    pub parent: Option<NodeId>,
    /// The position in [`CallTree::functions`].
    pub function: usize,
    /// The number of callers.
    pub depth: usize,
    /// The samples whose stack ends here.
    pub self_samples: u64,
    /// The samples here and in all callees.
    pub total_samples: u64,
    first_child: Option<NodeId>,
    next_sibling: Option<NodeId>,
}

/// A frame name with its samples on all call paths.
#[derive(Debug, Clone)]
pub struct Function {
    /// The frame, including the suffix that [`FrameKind::split`](crate::FrameKind::split) removes.
    pub name: Arc<str>,
    /// The samples whose stack ends in this function.
    pub self_samples: u64,
    /// The samples whose stack contains this function, however often.
    pub total_samples: u64,
    /// The last stack that was counted, so that recursion counts once.
    last_stack: u64,
}

/// A call tree of bounded size. Once it is full, new call paths end in a frame named `[other]`.
#[derive(Debug, Clone)]
pub struct CallTree {
    nodes: Vec<Node>,
    functions: Vec<Function>,
    node_ids: HashMap<(NodeId, usize), NodeId>,
    function_ids: HashMap<Arc<str>, usize>,
    name_bytes: usize,
    max_nodes: usize,
    has_process_roots: bool,
    stacks: u64,
    merged: u64,
}

impl Default for CallTree {
    fn default() -> Self {
        Self::with_limit(MAX_NODES)
    }
}

impl CallTree {
    /// Creates a tree with at most `max_nodes` nodes, plus one `[other]` below each.
    #[must_use]
    pub fn with_limit(max_nodes: usize) -> Self {
        let root = Function {
            name: "all".into(),
            self_samples: 0,
            total_samples: 0,
            last_stack: 0,
        };
        Self {
            nodes: vec![Node::default()],
            functions: vec![root],
            node_ids: HashMap::new(),
            function_ids: HashMap::new(),
            name_bytes: 0,
            max_nodes: max_nodes.min(MAX_NODES),
            has_process_roots: false,
            stacks: 0,
            merged: 0,
        }
    }

    /// Creates a tree whose stacks start with a process name, which does not count as a function.
    #[must_use]
    pub fn with_process_roots() -> Self {
        Self {
            has_process_roots: true,
            ..Self::default()
        }
    }

    /// Adds `count` samples of a stack, given from its outermost frame.
    pub fn add<S: AsRef<str>>(&mut self, frames: &[S], count: u64) {
        let count = count.min(u64::MAX - self.samples());
        if count == 0 || frames.is_empty() {
            return;
        }
        self.stacks += 1;
        self.nodes[0].total_samples += count;
        let mut id = NodeId::ROOT;
        for (depth, name) in frames.iter().enumerate() {
            let name = frame::bounded(name.as_ref());
            let is_full = self.nodes.len() >= self.max_nodes || self.name_bytes >= MAX_TOTAL_NAME_BYTES;
            let existing = self.find_child(id, name);
            let overflows = depth >= MAX_DEPTH || existing.is_none() && is_full;
            id = match existing {
                _ if overflows && &*self.function(id).name == OVERFLOW => id,
                _ if overflows => self
                    .find_child(id, OVERFLOW)
                    .unwrap_or_else(|| self.add_child(id, OVERFLOW)),
                Some(child) => child,
                None => self.add_child(id, name),
            };
            if self.nodes[id.index()].depth > depth {
                self.nodes[id.index()].total_samples += count;
            }
            let is_process = self.has_process_roots && depth == 0 && frames.len() > 1 && !overflows;
            let function = &mut self.functions[self.nodes[id.index()].function];
            if !is_process && std::mem::replace(&mut function.last_stack, self.stacks) != self.stacks {
                function.total_samples += count;
            }
            if overflows {
                self.merged += count;
                break;
            }
        }
        let leaf = &mut self.nodes[id.index()];
        leaf.self_samples += count;
        self.functions[leaf.function].self_samples += count;
    }

    fn find_child(&self, parent: NodeId, name: &str) -> Option<NodeId> {
        self.node_ids.get(&(parent, *self.function_ids.get(name)?)).copied()
    }

    fn add_child(&mut self, parent: NodeId, name: &str) -> NodeId {
        let function = self.function_ids.get(name).copied().unwrap_or_else(|| {
            let name: Arc<str> = name.into();
            self.name_bytes += name.len();
            self.function_ids.insert(Arc::clone(&name), self.functions.len());
            self.functions.push(Function {
                name,
                self_samples: 0,
                total_samples: 0,
                last_stack: 0,
            });
            self.functions.len() - 1
        });
        let id = NodeId(self.nodes.len() as u32);
        let caller = &mut self.nodes[parent.index()];
        let node = Node {
            parent: Some(parent),
            function,
            depth: caller.depth + 1,
            next_sibling: caller.first_child.replace(id),
            ..Node::default()
        };
        self.nodes.push(node);
        self.node_ids.insert((parent, function), id);
        id
    }

    /// Returns the number of samples.
    #[must_use]
    pub fn samples(&self) -> u64 {
        self.nodes[0].total_samples
    }

    /// Returns the number of samples whose stack was cut short because the tree was full.
    #[must_use]
    pub fn merged_samples(&self) -> u64 {
        self.merged
    }

    /// Returns a node, or the root for an ID that this tree does not have.
    #[must_use]
    pub fn node(&self, id: NodeId) -> &Node {
        self.nodes.get(id.index()).unwrap_or(&self.nodes[0])
    }

    /// Returns all nodes, callers before their callees.
    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = (NodeId, &Node)> + ExactSizeIterator {
        self.nodes
            .iter()
            .enumerate()
            .map(|(index, node)| (NodeId(index as u32), node))
    }

    /// Returns the function of a node. That of the root is named `all`.
    #[must_use]
    pub fn function(&self, id: NodeId) -> &Function {
        &self.functions[self.node(id).function]
    }

    /// Returns all names in order of first appearance. The root and process names have no samples.
    #[must_use]
    pub fn functions(&self) -> &[Function] {
        &self.functions
    }

    /// Returns whether a node stands for a process rather than a function.
    #[must_use]
    pub fn is_process(&self, id: NodeId) -> bool {
        self.has_process_roots && self.node(id).depth == 1
    }

    /// Returns a node's callees, those with the most samples first.
    #[must_use]
    pub fn children(&self, id: NodeId) -> Vec<NodeId> {
        let mut children: Vec<_> =
            std::iter::successors(self.node(id).first_child, |child| self.node(*child).next_sibling).collect();
        children.sort_unstable_by_key(|child| (Reverse(self.node(*child).total_samples), *child));
        children
    }

    /// Returns the nodes from the root to `id`, both included.
    #[must_use]
    pub fn path(&self, id: NodeId) -> Vec<NodeId> {
        let mut path: Vec<_> = std::iter::successors(Some(id), |id| self.node(*id).parent).collect();
        path.reverse();
        path
    }

    /// Returns the functions that have samples, ordered by self samples and then by total samples.
    #[must_use]
    pub fn top_functions(&self) -> Vec<&Function> {
        let mut top: Vec<_> = self.functions.iter().filter(|f| f.total_samples > 0).collect();
        top.sort_unstable_by_key(|f| (Reverse((f.self_samples, f.total_samples)), &f.name));
        top
    }

    /// Returns, for each node by index, how many of its samples have a matching frame at or below it.
    ///
    /// `is_match` receives positions in [`CallTree::functions`]. A sample counts once, however many frames match.
    #[must_use]
    pub fn matching_samples(&self, is_match: impl Fn(usize) -> bool) -> Vec<u64> {
        let mut matched = vec![0; self.nodes.len()];
        for (index, node) in self.nodes.iter().enumerate().rev() {
            let Some(parent) = node.parent else { continue };
            if is_match(node.function) {
                matched[index] = node.total_samples;
            }
            matched[parent.index()] += matched[index];
        }
        matched
    }
}
