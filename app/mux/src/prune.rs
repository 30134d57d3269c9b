//! Removes panes of given kinds from a layout.

use crate::{LayoutSpec, Node, arrangement, model::breakpoints};

impl LayoutSpec {
    /// Removes the tiled panes whose kind `is_removed`, the tabs that become empty, and the pipes and alerts that name
    /// such a kind as a pane.
    pub fn remove_kinds(&mut self, is_removed: &dyn Fn(&str) -> bool) {
        self.tabs.retain_mut(|tab| prune(&mut tab.root, is_removed));
        self.swap_tiled.retain_mut(|swap| {
            if breakpoints::parse_name(&swap.name).is_none() {
                return true;
            }
            // A single pane has nothing to switch between.
            swap.forms
                .retain_mut(|(_, form)| prune(form, is_removed) && arrangement::places(form).len() > 1);
            !swap.forms.is_empty()
        });
        let names_removed = |value: &String| {
            let mut sources = value.split_whitespace().filter_map(|term| term.strip_prefix("source:"));
            is_removed(value) || sources.any(is_removed)
        };
        self.rules.retain(|rule| !rule.settings.values().any(names_removed));
    }
}

/// Returns false when nothing is left of `node`.
fn prune(node: &mut Node, is_removed: &dyn Fn(&str) -> bool) -> bool {
    match node {
        Node::Pane { spec, .. } => !is_removed(&spec.kind),
        Node::Rest => true,
        Node::Split { size, children, .. } | Node::Stack { size, children, .. } => {
            let outer = *size;
            let before = children.len();
            children.retain_mut(|child| prune(child, is_removed));
            if children.len() == 1 && before > 1 {
                *node = children.remove(0);
                if let Node::Pane { size, .. } | Node::Split { size, .. } | Node::Stack { size, .. } = node {
                    *size = outer;
                }
                return true;
            }
            !children.is_empty()
        }
    }
}
