//! zellij's `plugins` and `load_plugins` blocks, and the configuration blocks of plugins.

use std::{collections::BTreeMap, path::PathBuf};

use qd_mux::PaneSpec;

use crate::{
    diagnostic::Report,
    tree::{Entry, Node, Value},
    write::{name, quote},
};

/// The top-level nodes that [`PluginConfig`] reads.
pub(crate) const NODES: [&str; 3] = ["plugins", "load_plugins", "simplified_ui"];

/// The plugin aliases and background plugins of a configuration file.
#[derive(Debug, Clone)]
pub struct PluginConfig {
    aliases: BTreeMap<String, PaneSpec>,
    background: Vec<PaneSpec>,
    is_simplified_ui: bool,
    base_dir: PathBuf,
    pub(crate) is_installed: fn(&str) -> bool,
}

impl Default for PluginConfig {
    fn default() -> Self {
        Self {
            aliases: BTreeMap::new(),
            background: Vec::new(),
            is_simplified_ui: false,
            base_dir: PathBuf::new(),
            is_installed: |location| location.starts_with("file:"),
        }
    }
}

impl PluginConfig {
    /// Returns these settings with relative `file:` locations starting at `base_dir`. A layout gets a warning for each
    /// location that is not `is_installed`.
    #[must_use]
    pub fn located(&self, base_dir: PathBuf, is_installed: fn(&str) -> bool) -> Self {
        Self {
            base_dir,
            is_installed,
            ..self.clone()
        }
    }

    pub(crate) fn read(nodes: &[Node], report: &mut Report<'_>) -> Self {
        let block = |name: &'static str| {
            nodes
                .iter()
                .filter(move |node| node.name == name)
                .flat_map(|node| &node.children)
        };
        let mut config = Self::default();
        for alias in block("plugins") {
            let spec = spec(alias, None);
            if spec.plugin_location() == Some("") {
                let help = Some("write NAME location=\"file:PATH\"".to_owned());
                report.warning(
                    alias.name_span.clone(),
                    "a plugin alias without a location has no effect",
                    help,
                );
            } else {
                config.aliases.insert(alias.name.clone(), spec);
            }
        }
        config.background = block("load_plugins").map(|node| spec(node, Some(&node.name))).collect();
        let simplified_ui = nodes.iter().rfind(|node| node.name == "simplified_ui");
        let value = simplified_ui.and_then(|node| crate::options::switch(node.args().next()?));
        config.is_simplified_ui = value.is_some_and(crate::Toggle::is_on);
        config
    }

    /// Returns whether plugins should avoid arrow glyphs, which need a patched font.
    #[must_use]
    pub const fn is_simplified_ui(&self) -> bool {
        self.is_simplified_ui
    }

    /// Returns the plugins that a new session starts in the background, with their aliases resolved.
    pub fn background(&self) -> impl Iterator<Item = PaneSpec> {
        self.background.iter().map(|spec| self.resolve(spec.clone()))
    }

    /// Replaces an alias by its location and configuration, and makes a relative `file:` location absolute if the file
    /// is in the base directory. The spec's own settings win over the alias's.
    #[must_use]
    pub fn resolve(&self, mut spec: PaneSpec) -> PaneSpec {
        if let Some(alias) = spec.plugin_location().and_then(|location| self.aliases.get(location)) {
            spec.args.remove(PaneSpec::LOCATION);
            spec.args = alias.args.clone().into_iter().chain(spec.args).collect();
            spec.cwd = alias.cwd.clone().or(spec.cwd);
        }
        let path = spec
            .plugin_location()
            .and_then(|location| location.strip_prefix("file:"));
        if let Some(path) = path.filter(|path| !path.starts_with(['/', '~', '$'])) {
            let location = format!("file:{}", self.base_dir.join(path.trim_start_matches("./")).display());
            if (self.is_installed)(&location) {
                spec.args.insert(PaneSpec::LOCATION.to_owned(), location);
            }
        }
        spec
    }

    /// Replaces the aliases in zellij's plugin actions below `node`, so that key bindings need no alias table.
    pub(crate) fn expand_aliases(&self, node: &mut Node) {
        if !["LaunchPlugin", "LaunchOrFocusPlugin", "MessagePlugin"].contains(&node.name.as_str()) {
            return node.children.iter_mut().for_each(|child| self.expand_aliases(child));
        }
        let Some(argument) = node.entries.iter_mut().find(|entry| entry.key.is_none()) else {
            return;
        };
        let (alias_name, span) = (argument.value.word(), argument.span.clone());
        let Some(alias) = self.aliases.get(&alias_name) else {
            return;
        };
        argument.value = Value::Text(alias.plugin_location().unwrap_or_default().to_owned());
        let mut defaults = alias.args.clone();
        defaults.extend(alias.cwd.clone().map(|cwd| ("cwd".to_owned(), cwd)));
        defaults.insert("name".to_owned(), alias_name);
        let entries = defaults.into_iter().map(|(key, value)| Entry {
            key: Some(key),
            value: Value::Text(value),
            span: span.clone(),
        });
        node.entries.splice(0..0, entries);
    }
}

/// Returns the plugin that a node describes. Its `location` setting is used unless `location` is given.
pub(crate) fn spec(node: &Node, location: Option<&str>) -> PaneSpec {
    let mut settings = settings(node);
    let (own_location, cwd) = (settings.remove(PaneSpec::LOCATION), settings.remove("cwd"));
    PaneSpec {
        cwd,
        ..PaneSpec::plugin(location.or(own_location.as_deref()).unwrap_or_default(), settings)
    }
}

/// Returns a node's properties and children as text. As in zellij, a nested block is passed on as KDL.
pub(crate) fn settings(node: &Node) -> BTreeMap<String, String> {
    let properties = node.props().map(|(key, entry)| (key.to_owned(), entry.value.word()));
    let children = node.children.iter().map(|child| {
        let value = child
            .args()
            .next()
            .map_or_else(|| kdl_text(&child.children), |entry| entry.value.word());
        (child.name.clone(), value)
    });
    properties.chain(children).collect()
}

/// Formats nodes as KDL 1, which zellij's plugins parse.
fn kdl_text(nodes: &[Node]) -> String {
    let line = |node: &Node| {
        let entries = node.entries.iter().map(|entry| {
            let key = entry
                .key
                .as_deref()
                .map(|key| format!("{}=", name(key)))
                .unwrap_or_default();
            match &entry.value {
                Value::Text(text) => key + &quote(text),
                Value::Null => key + "null",
                value => key + &value.word(),
            }
        });
        let block = (!node.children.is_empty()).then(|| format!("{{\n{}\n}}", kdl_text(&node.children)));
        Vec::from_iter([name(&node.name)].into_iter().chain(entries).chain(block)).join(" ")
    };
    Vec::from_iter(nodes.iter().map(line)).join("\n")
}
