//! Parses the `keybinds` block: the preset, the leader and bindings that override the preset. The grammar is zellij's
//! (modes, `shared_except`, `unbind`, `clear-defaults`), and both its names and ours are accepted.

use qd_mux::{Action, Binding, CopyKeys, Keymap, Mode};
use qd_tty::Chord;

use crate::{
    actions::{self, Translation},
    diagnostic::{Report, did_you_mean, list_of},
    options::{Toggle, switch},
    presets,
    tree::{Entry, Node, Value},
};

/// zellij's modes for text prompts. Ours have fixed readline keys.
const PROMPT_MODES: &[&str] = &["entersearch", "renametab", "renamepane", "prompt"];

/// The precedence rules of a `keybinds` block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Later bindings replace earlier ones.
    Own,
    /// Shared blocks apply first, then modes, and `unbind` last. `base` is the mode that prompts return to.
    Zellij { copy: CopyKeys, base: Mode },
}

/// The modes a `shared` block stands for: all that have a keymap.
fn shared_modes() -> impl Iterator<Item = Mode> {
    Mode::ALL.into_iter().filter(|m| *m != Mode::Input)
}

/// The preset a `keybinds` node asks for, if it names one that exists.
pub(crate) fn preset(node: &Node, report: &mut Report<'_>) -> Option<&'static str> {
    let (_, entry) = node.props().find(|(key, _)| *key == "preset")?;
    let word = entry.value.word();
    let found = presets::NAMES.iter().find(|name| **name == word);
    if found.is_none() {
        let help = did_you_mean(&word, presets::NAMES.iter().copied())
            .unwrap_or_else(|| format!("write {}", list_of(presets::NAMES.iter().copied())));
        report.error(entry.span.clone(), format!("unknown preset “{word}”"), Some(help));
    }
    found.copied()
}

/// Returns the copy mode key style, if a `keybinds` node sets one.
pub(crate) fn copy_keys(node: &Node, report: &mut Report<'_>) -> Option<CopyKeys> {
    let (_, entry) = node.props().find(|(key, _)| *key == "copy")?;
    match entry.value.word().as_str() {
        "vi" => Some(CopyKeys::Vi),
        "emacs" => Some(CopyKeys::Emacs),
        word => {
            let message = format!("invalid value “{word}” for “copy”");
            let help = Some("write “vi” or “emacs”".to_owned());
            report.error(entry.span.clone(), message, help);
            None
        }
    }
}

/// Applies the bindings of a `keybinds` node to `keymap`.
pub(crate) fn read(node: &Node, dialect: Dialect, keymap: &mut Keymap, report: &mut Report<'_>) {
    if let Some(extra) = node.args().next() {
        report.error(extra.span.clone(), "“keybinds” takes no arguments", None);
    }
    let mut reader = Reader {
        dialect,
        keymap,
        report,
    };
    // Clearing comes first: it would undo the other properties.
    let mut properties: Vec<_> = node.props().collect();
    properties.sort_by_key(|(key, _)| !key.starts_with("clear"));
    for (key, entry) in properties {
        reader.property(key, entry);
    }
    for block in reader.in_order(node) {
        reader.block(block);
    }
}

struct Reader<'a, 'r> {
    dialect: Dialect,
    keymap: &'a mut Keymap,
    report: &'a mut Report<'r>,
}

impl Reader<'_, '_> {
    fn property(&mut self, key: &str, entry: &Entry) {
        match key {
            "preset" | "copy" => {}
            "leader" => self.leader(entry),
            "clear-defaults" | "clear_defaults" | "sticky" if !self.is_on(key, entry) => {}
            "sticky" => self.keymap.make_sticky(Mode::Raw),
            "clear-defaults" | "clear_defaults" => {
                *self.keymap = match self.dialect {
                    Dialect::Own => Keymap::new(self.keymap.leader()),
                    Dialect::Zellij { copy, base } => crate::zellij::cleared_keymap(copy, base),
                };
            }
            _ => {
                let help = did_you_mean(key, ["preset", "copy", "leader", "clear-defaults", "sticky"]);
                self.report
                    .error(entry.span.clone(), format!("“keybinds” has no property “{key}”"), help);
            }
        }
    }

    fn is_on(&mut self, key: &str, entry: &Entry) -> bool {
        let value = switch(entry);
        if value.is_none() {
            let help = Some("write #true or #false".to_owned());
            self.report
                .error(entry.span.clone(), format!("“{key}” must be a boolean"), help);
        }
        value.is_some_and(Toggle::is_on)
    }

    /// The children of `node` in the order in which they apply.
    fn in_order<'n>(&self, node: &'n Node) -> Vec<&'n Node> {
        let mut children: Vec<&Node> = node.children.iter().collect();
        if self.dialect != Dialect::Own {
            children.sort_by_key(|child| (child.name == "unbind", !child.name.starts_with("shared")));
        }
        children
    }

    /// Our modes for a mode name. zellij's normal mode also covers engine panes.
    fn modes(&self, name: &str) -> Option<Vec<Mode>> {
        let name = name.to_ascii_lowercase();
        match (name.as_str(), self.dialect) {
            (name, _) if PROMPT_MODES.contains(&name) => Some(Vec::new()),
            ("normal", Dialect::Zellij { .. }) => Some(vec![Mode::Raw, Mode::Nav]),
            // Scrolling and searching are one mode here, which has the keys of `scroll`.
            ("search", Dialect::Zellij { .. }) => Some(Vec::new()),
            (name, _) => mode(name).map(|mode| vec![mode]),
        }
    }

    fn leader(&mut self, entry: &Entry) {
        if entry.value == Value::Null || entry.value == Value::Text("none".to_owned()) {
            self.keymap.set_leader(None);
        } else if let Some(chord) = self.chord(entry) {
            self.keymap.set_leader(Some(chord));
            // In a sticky keymap, a default binding would win over the leader.
            if self.keymap.is_sticky() {
                shared_modes().for_each(|mode| drop(self.keymap.unbind(mode, &chord)));
            }
        }
    }

    fn chord(&mut self, entry: &Entry) -> Option<Chord> {
        let chord = match &entry.value {
            Value::Text(s) => s.parse::<Chord>().map_err(|e| e.to_string()),
            // A digit key may be unquoted.
            Value::Integer(i) if (0..=9).contains(i) => i.to_string().parse::<Chord>().map_err(|e| e.to_string()),
            _ => Err("a key must be text, such as \"Ctrl-Space\"".to_owned()),
        };
        chord
            .map_err(|message| self.report.error(entry.span.clone(), message, None))
            .ok()
    }

    fn block(&mut self, block: &Node) {
        match block.name.as_str() {
            "unbind" => self.unbind(block, &shared_modes().collect::<Vec<_>>()),
            "bind" => {
                let help = Some("put it in the block of a mode, such as raw { … }".to_owned());
                self.report
                    .error(block.name_span.clone(), "“bind” must be inside a mode", help);
            }
            "shared" => self.bindings(block, &shared_modes().collect::<Vec<_>>()),
            "shared_except" => {
                let named = self.named_modes(block);
                self.bindings(
                    block,
                    &shared_modes().filter(|m| !named.contains(m)).collect::<Vec<_>>(),
                );
            }
            "shared_among" => {
                let named = self.named_modes(block);
                self.bindings(block, &named);
            }
            "search" if self.dialect != Dialect::Own => {
                let is_search = |action: &Node| action.name.starts_with("Search");
                let searches = block.children.iter().filter(|bind| bind.children.iter().any(is_search));
                searches.for_each(|bind| self.bind(bind, &[Mode::Copy]));
            }
            name => match self.modes(name) {
                Some(modes) if modes.is_empty() => {}
                Some(modes) => {
                    for entry in &block.entries {
                        match entry.key.as_deref() {
                            Some(key @ "clear-defaults") if !self.is_on(key, entry) => {}
                            Some("clear-defaults") => modes.iter().for_each(|mode| self.keymap.clear(*mode)),
                            _ => self
                                .report
                                .error(entry.span.clone(), format!("“{name}” takes no arguments"), None),
                        }
                    }
                    self.bindings(block, &modes);
                }
                None => {
                    let others = ["shared", "shared_except", "shared_among", "unbind"];
                    let known = Mode::ALL.iter().map(|m| m.name()).chain(others);
                    let help = did_you_mean(name, known.clone()).unwrap_or_else(|| format!("write {}", list_of(known)));
                    self.report
                        .error(block.name_span.clone(), format!("unknown mode “{name}”"), Some(help));
                }
            },
        }
    }

    /// The modes that a `shared_…` node names.
    fn named_modes(&mut self, block: &Node) -> Vec<Mode> {
        let mut modes = Vec::new();
        for entry in block.args() {
            let word = entry.value.word();
            match self.modes(&word) {
                Some(named) => modes.extend(named),
                None => {
                    let help = did_you_mean(&word, Mode::ALL.iter().map(|m| m.name()));
                    self.report
                        .error(entry.span.clone(), format!("unknown mode “{word}”"), help);
                }
            }
        }
        modes
    }

    fn bindings(&mut self, block: &Node, modes: &[Mode]) {
        for node in self.in_order(block) {
            match node.name.as_str() {
                "bind" => self.bind(node, modes),
                "unbind" => self.unbind(node, modes),
                name => {
                    let help = did_you_mean(name, ["bind", "unbind"])
                        .unwrap_or_else(|| "write bind \"key\" { action; } or unbind \"key\"".to_owned());
                    let message = format!("unknown node “{name}”: expected “bind” or “unbind”");
                    self.report.error(node.name_span.clone(), message, Some(help));
                }
            }
        }
    }

    fn unbind(&mut self, node: &Node, modes: &[Mode]) {
        for entry in node.args() {
            if let Some(chord) = self.chord(entry) {
                for mode in modes {
                    self.keymap.unbind(*mode, &chord);
                }
            }
        }
    }

    fn bind(&mut self, node: &Node, modes: &[Mode]) {
        let mut label = None;
        for (key, entry) in node.props() {
            if key == "label" {
                label = Some(entry.value.word());
            } else {
                let help = did_you_mean(key, ["label"]);
                self.report
                    .error(entry.span.clone(), format!("“bind” has no property “{key}”"), help);
            }
        }
        let chords: Vec<Chord> = node.args().filter_map(|entry| self.chord(entry)).collect();
        if node.args().next().is_none() {
            self.report.error(
                node.name_span.clone(),
                "“bind” needs a key",
                Some("bind \"key\" { action; }".to_owned()),
            );
        }
        if node.children.is_empty() && self.dialect == Dialect::Own {
            let help = Some("name an action in a block, or use “unbind”".to_owned());
            self.report.error(node.span.clone(), "this binding does nothing", help);
            return;
        }
        let Some(mut actions) = self.actions(node) else { return };
        if let (Dialect::Zellij { base, .. }, Some(Action::RenamePanePrompt | Action::RenameTabPrompt)) =
            (self.dialect, actions.last())
        {
            actions.push(Action::SwitchMode(base));
        }
        let label = label.unwrap_or_else(|| default_label(&actions));
        for mode in modes {
            for chord in &chords {
                let binding = Binding {
                    actions: actions.clone(),
                    label: label.clone(),
                };
                self.keymap.bind(*mode, *chord, binding);
            }
        }
    }

    /// Parses the actions of a `bind` block. Returns `None` if any is unusable, to avoid a partial binding.
    fn actions(&mut self, node: &Node) -> Option<Vec<Action>> {
        let mut actions = Vec::new();
        let mut whole = true;
        for child in &node.children {
            match actions::translate(child) {
                Ok(Translation::Words(words)) => match self.action(child, &words) {
                    Some(action) => actions.push(action),
                    None => whole = false,
                },
                Ok(Translation::Nothing) => {}
                Ok(Translation::Missing(what)) => {
                    whole = false;
                    let message = format!("{what} is not supported");
                    self.report
                        .warning(child.span.clone(), message, Some("this binding is ignored".to_owned()));
                }
                Err(wrong) => {
                    whole = false;
                    self.report.error(wrong.span, wrong.message, wrong.help);
                }
            }
        }
        whole.then_some(actions)
    }

    fn action(&mut self, node: &Node, words: &[String]) -> Option<Action> {
        let (name, args) = words.split_first()?;
        if qd_mux::command(name).is_none() {
            let near = if node.name == *name {
                qd_mux::closest(name)
            } else {
                None
            };
            let help = near
                .map(|k| format!("did you mean “{k}”?"))
                .or_else(|| did_you_mean(name, actions::zellij_names()));
            self.report
                .error(node.name_span.clone(), format!("unknown action “{name}”"), help);
            return None;
        }
        Action::parse(name, args)
            .map_err(|e| self.report.error(node.span.clone(), e.to_string(), None))
            .ok()
    }
}

/// The mode called `name` here or in zellij.
pub(crate) fn mode(name: &str) -> Option<Mode> {
    actions::mode_word(&name.to_ascii_lowercase()).parse().ok()
}

/// Derives a hint bar label from a binding's first action.
fn default_label(actions: &[Action]) -> String {
    let Some(first) = actions.first() else {
        return "nothing".to_owned();
    };
    let words = first.words();
    let spoken = words
        .iter()
        .enumerate()
        .map(|(i, w)| if i == 0 { w.replace('-', " ") } else { w.clone() });
    let label = spoken.filter(|w| !w.starts_with("--")).collect::<Vec<_>>().join(" ");
    match label.char_indices().nth(24) {
        Some((cut, _)) => format!("{}…", &label[..cut]),
        None => label,
    }
}
