//! The filter, which highlights frames in the graph and narrows the table of functions.

use std::cmp::Reverse;

use qd_core::{Fields, Filter, Schema, ValueRef, filter::FieldType};
use qd_kit::InputError;
use qd_probe_profile::{CallTree, FrameKind, NodeId};

/// A frame name as input for a filter.
pub(super) struct FrameFields<'a>(pub(super) &'a str);

impl Fields for FrameFields<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let (function, kind) = FrameKind::split(self.0);
        match name {
            "function" => Some(ValueRef::Str(function)),
            "kind" => Some(ValueRef::Str(kind.as_str())),
            _ => None,
        }
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        found(FrameKind::split(self.0).0)
    }
}

pub(super) fn schema() -> Schema {
    Schema::empty()
        .with("function", FieldType::Text, "the function's name")
        // The outermost frame is the process.
        .with_process_name("function")
        .with("kind", FieldType::Keyword, "user, kernel, jit or unnamed")
        .with_values("kind", ["user", "kernel", "jit", "unnamed"])
        // C++ names have `<` and `=`.
        .with_text_search(qd_core::filter::TextSearch::UnknownNames)
}

/// Returns a filter that matches this name only.
pub(super) fn exact_filter(name: &str) -> String {
    let escape = |c: char| r"\/.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
    format!("/^{}$/", String::from_iter(name.chars().flat_map(escape)))
}

#[derive(Default)]
pub(super) struct Search {
    pub(super) text: String,
    filter: Option<Filter>,
    /// Whether each function matches. A tree only appends functions, so each is tested once.
    functions: Vec<bool>,
    /// The result of [`CallTree::matching_samples`].
    samples: Vec<u64>,
}

impl Search {
    pub(super) fn new(text: &str, tree: &CallTree) -> Result<Self, InputError> {
        let text = text.trim();
        // A qualified name would otherwise be read as `field:value`.
        let is_qualified = text.contains("::")
            && !text.contains([' ', '"', '/', '\\'])
            && !text.starts_with("function:")
            && !text.starts_with('-');
        let quoted = is_qualified.then(|| format!("\"{text}\""));
        let filter = Filter::checked(quoted.as_deref().unwrap_or(text), &schema(), &qd_kit::now())?;
        let mut search = Self {
            text: text.to_owned(),
            filter: (!text.is_empty()).then_some(filter),
            ..Self::default()
        };
        search.update(tree);
        Ok(search)
    }

    /// Forgets the results, for a tree that is not a continuation of the previous one.
    pub(super) fn clear_results(&mut self) {
        self.functions.clear();
    }

    pub(super) fn update(&mut self, tree: &CallTree) {
        let Some(filter) = &self.filter else { return };
        for (index, function) in tree.functions().iter().enumerate().skip(self.functions.len()) {
            self.functions
                .push(index > 0 && filter.matches(&FrameFields(&function.name)));
        }
        self.samples = tree.matching_samples(|function| self.is_match(function));
    }

    pub(super) fn is_active(&self) -> bool {
        self.filter.is_some()
    }

    pub(super) fn is_match(&self, function: usize) -> bool {
        self.functions.get(function) == Some(&true)
    }

    /// Returns the number of a node's samples that have a matching frame at or below it.
    pub(super) fn samples_within(&self, id: NodeId) -> u64 {
        self.samples.get(id.index()).copied().unwrap_or_default()
    }

    /// Returns the matching frames, the widest first.
    pub(super) fn matches(&self, tree: &CallTree) -> Vec<NodeId> {
        let matching = tree.nodes().filter(|(_, node)| self.is_match(node.function));
        let mut ids: Vec<_> = matching.map(|(id, _)| id).collect();
        ids.sort_unstable_by_key(|id| (Reverse(tree.node(*id).total_samples), *id));
        ids
    }
}
