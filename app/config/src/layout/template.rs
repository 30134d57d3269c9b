//! Expands `pane_template`, `tab_template` and `default_tab_template` on the KDL tree, before it is interpreted.
//! Expansion is bounded, since templates can use each other.

use std::{cell::Cell, collections::BTreeMap};

use crate::{
    diagnostic::Report,
    tree::{Entry, Node, Value},
};

/// The most nodes a layout may have once its templates are expanded.
const MAX_NODES: usize = 4096;
/// The deepest nesting of templates in templates.
const MAX_DEPTH: usize = 16;
/// The limit on template text copied for all tabs together.
const MAX_EXPANDED_BYTES: usize = 2 << 20;

#[derive(Debug, Default)]
pub(super) struct Templates {
    panes: BTreeMap<String, Node>,
    tabs: BTreeMap<String, Node>,
    default_tab: Option<Node>,
    expanded_bytes: Cell<usize>,
}

impl Templates {
    /// Takes the definitions out of the layout's children.
    pub(super) fn collect(nodes: &[Node], report: &mut Report<'_>) -> Self {
        let mut found = Self::default();
        for node in nodes {
            let into = match node.name.as_str() {
                "default_tab_template" => {
                    found.default_tab = Some(node.clone());
                    continue;
                }
                "pane_template" => &mut found.panes,
                "tab_template" => &mut found.tabs,
                _ => continue,
            };
            let Some((_, name)) = node.props().find(|(k, _)| *k == "name") else {
                let help = Some(format!("{} name=\"…\"", node.name));
                report.error(node.name_span.clone(), "a template needs a name", help);
                continue;
            };
            let mut body = node.clone();
            body.entries.retain(|e| e.key.as_deref() != Some("name"));
            into.insert(name.value.word(), body);
        }
        found
    }

    /// Returns the names usable in place of `pane`.
    pub(super) fn pane_names(&self) -> impl Iterator<Item = &str> {
        self.panes.keys().map(String::as_str)
    }

    /// Returns the names usable in place of `tab`.
    pub(super) fn tab_names(&self) -> impl Iterator<Item = &str> {
        self.tabs.keys().map(String::as_str)
    }

    /// Whether there is a template for tabs that name none.
    pub(super) const fn has_default(&self) -> bool {
        self.default_tab.is_some()
    }

    /// Expands a tab with the given template, including its pane templates.
    pub(super) fn over(&self, template: &Node, node: &Node, report: &mut Report<'_>) -> Node {
        self.build_tab(Some(template), node, report)
    }

    /// Expands a tab with its named or the default template, including its pane templates.
    pub(super) fn tab(&self, node: &Node, report: &mut Report<'_>) -> Node {
        self.build_tab(self.tabs.get(&node.name).or(self.default_tab.as_ref()), node, report)
    }

    fn build_tab(&self, template: Option<&Node>, node: &Node, report: &mut Report<'_>) -> Node {
        let mut budget = MAX_NODES;
        let template = template.filter(|template| self.reserve(template, node, report));
        let mut tab = template.map_or_else(|| node.clone(), |t| overlay(t, node, "tab"));
        tab.name = "tab".to_owned();
        self.expand(&mut tab, 0, &mut budget, report);
        if budget == 0 {
            too_large(node, report);
        }
        if budget == 0 || self.expanded_bytes.get() > MAX_EXPANDED_BYTES {
            // Unexpanded templates would be reported as unknown names.
            tab.children.clear();
        }
        tab
    }

    /// Counts one use of a template, and returns whether it is within the limit. Reports the first that is not.
    fn reserve(&self, template: &Node, use_site: &Node, report: &mut Report<'_>) -> bool {
        let before = self.expanded_bytes.get();
        let after = before + template.span.len();
        self.expanded_bytes.set(after);
        if (before..after).contains(&MAX_EXPANDED_BYTES) {
            let message = format!("the templates of this layout expand to more than {MAX_EXPANDED_BYTES} bytes");
            report.error(use_site.name_span.clone(), message, None);
        }
        after <= MAX_EXPANDED_BYTES
    }

    fn expand(&self, node: &mut Node, depth: usize, budget: &mut usize, report: &mut Report<'_>) {
        for child in &mut node.children {
            *budget = budget.saturating_sub(1);
            if *budget == 0 {
                return;
            }
            let mut depth = depth;
            while let Some(template) = self.panes.get(&child.name) {
                depth += 1;
                // A large template costs more than a small one.
                *budget = budget.saturating_sub(template.span.len() / 256).max(1);
                if depth > MAX_DEPTH {
                    let message = format!("the template “{}” uses itself", child.name);
                    report.error(child.name_span.clone(), message, None);
                    // An empty pane, so that the name is not reported again.
                    "pane".clone_into(&mut child.name);
                    *budget = 1;
                    return;
                }
                if !self.reserve(template, child, report) {
                    return;
                }
                *child = overlay(template, child, "pane");
            }
            self.expand(child, depth, budget, report);
        }
    }
}

fn too_large(node: &Node, report: &mut Report<'_>) {
    let message = format!("this tab has more than {MAX_NODES} parts once its templates are expanded");
    report.error(node.name_span.clone(), message, None);
}

/// Merges `template` into `use_site`, whose own settings win. Its panes replace the template's `children` node.
fn overlay(template: &Node, use_site: &Node, name: &str) -> Node {
    let (panes, settings): (Vec<Node>, Vec<Node>) = use_site.children.iter().cloned().partition(is_part);
    let is_set = |key: &str| {
        settings.iter().any(|s| s.name == key) || use_site.entries.iter().any(|e| e.key.as_deref() == Some(key))
    };
    let mut node = use_site.clone();
    node.name = name.to_owned();
    for entry in &template.entries {
        if entry.key.as_deref().is_none_or(|k| !is_set(k)) {
            node.entries.push(entry.clone());
        }
    }
    node.children = settings.clone();
    let mut body: Vec<Node> = template
        .children
        .iter()
        .filter(|c| is_part(c) || !is_set(&c.name))
        .cloned()
        .collect();
    let split = use_site
        .props()
        .find(|(k, _)| *k == "split_direction")
        .map(|(_, e)| e.clone());
    if place(&mut body, &panes, split.as_ref(), use_site) {
        // The use site's direction now applies to the inner split, so restore the template's.
        if split.is_some() {
            node.entries.retain(|e| e.key.as_deref() != Some("split_direction"));
            node.entries.extend(
                template
                    .entries
                    .iter()
                    .filter(|e| e.key.as_deref() == Some("split_direction"))
                    .cloned(),
            );
        }
    } else {
        body.extend(panes);
    }
    node.children.extend(body);
    node
}

/// Whether a node is a child pane rather than a setting.
pub(super) fn is_part(node: &Node) -> bool {
    !super::read::is_setting(&node.name)
}

/// Replaces the first `children` below `body` by a pane that holds `panes`; whether there was one.
fn place(body: &mut [Node], panes: &[Node], split: Option<&Entry>, use_site: &Node) -> bool {
    for node in body {
        if node.name == "children" {
            node.name = "pane".to_owned();
            node.name_span = use_site.name_span.clone();
            node.entries.extend(split.cloned());
            if split.is_none() && panes.len() > 1 {
                node.entries.push(Entry {
                    key: Some("split_direction".to_owned()),
                    value: Value::Text("horizontal".to_owned()),
                    span: use_site.name_span.clone(),
                });
            }
            node.children = panes.to_vec();
            return true;
        }
        if place(&mut node.children, panes, split, use_site) {
            return true;
        }
    }
    false
}
