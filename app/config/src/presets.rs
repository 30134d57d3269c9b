//! The preset keymaps, defined in `assets/keymaps` in the `keybinds` syntax. The `kdl` crate would add milliseconds to
//! every session start, so the files keep to a subset of KDL that is quick to scan. A test checks that the full
//! parser gives the same keymaps.

use qd_mux::{CopyKeys, Keymap, Mode};

use crate::{
    diagnostic::Report,
    keybinds::{self, Dialect},
    tree::{Entry, Node, Value},
};

/// The preset used when none is configured.
pub(crate) const DEFAULT: &str = "default";
pub(crate) const NAMES: &[&str] = &["default", "zellij", "tmux", "unlock-first"];

pub(crate) fn text(name: &str) -> Option<&'static str> {
    match name {
        "default" => Some(include_str!("../../../assets/keymaps/default.kdl")),
        "zellij" => Some(include_str!("../../../assets/keymaps/zellij.kdl")),
        "tmux" => Some(include_str!("../../../assets/keymaps/tmux.kdl")),
        "unlock-first" => Some(include_str!("../../../assets/keymaps/unlock-first.kdl")),
        "copy-vi" => Some(include_str!("../../../assets/keymaps/copy-vi.kdl")),
        "copy-emacs" => Some(include_str!("../../../assets/keymaps/copy-emacs.kdl")),
        _ => None,
    }
}

/// Builds a preset's keymap, which is empty for an unknown name. Copy mode gets vi's keys plus the preset's, or only
/// emacs' keys.
pub(crate) fn keymap(name: &str, copy: CopyKeys) -> Keymap {
    let Some(preset) = load(name) else {
        return Keymap::new(None);
    };
    let leader = preset.props().find(|(key, _)| *key == "leader");
    let mut keymap = Keymap::new(leader.and_then(|(_, entry)| entry.value.word().parse().ok()));
    if copy == CopyKeys::Vi
        && let Some(vi) = load("copy-vi")
    {
        apply(&vi, &mut keymap);
        // Let the leader open its menu in copy mode too. Its vi binding has other keys, unlike emacs' mark.
        if let Some(leader) = keymap.leader() {
            keymap.unbind(Mode::Copy, &leader);
        }
    }
    apply(&preset, &mut keymap);
    if copy == CopyKeys::Emacs
        && let Some(emacs) = load("copy-emacs")
    {
        keymap.clear(Mode::Copy);
        apply(&emacs, &mut keymap);
    }
    keymap
}

/// Adds a preset's bindings to a keymap. The tests ensure that there are no diagnostics.
fn apply(preset: &Node, keymap: &mut Keymap) {
    keybinds::read(preset, Dialect::Own, keymap, &mut Report::new("", ""));
}

/// Returns the `keybinds` node of a preset's file.
fn load(name: &str) -> Option<Node> {
    scan_block(text(name)?, &mut 0).pop()
}

/// Reads nodes from the offset `at` up to a closing brace or the end, without validating them. Every value is read as
/// text, comments start with `//`, and the only escape is `\"`.
fn scan_block(text: &str, at: &mut usize) -> Vec<Node> {
    let bytes = text.as_bytes();
    let mut nodes = Vec::new();
    let (mut current, mut key) = (None::<Node>, None);
    while *at < bytes.len() {
        let span = *at..token_end(bytes, *at);
        *at = span.end;
        match (bytes[span.start], &mut current) {
            (b' ' | b'\r' | b'/', _) => {}
            (b'}', _) => break,
            (b'\n' | b';', _) => nodes.extend(current.take()),
            (b'{', Some(node)) => node.children = scan_block(text, at),
            (b'=', Some(node)) => key = node.entries.pop().map(|entry| entry.value.word()),
            (_, Some(node)) => node.entries.push(Entry {
                key: key.take(),
                value: Value::Text(unquote(&text[span.clone()])),
                span,
            }),
            (_, None) => {
                current = Some(Node {
                    name: text[span.clone()].to_owned(),
                    name_span: span.clone(),
                    entries: Vec::new(),
                    children: Vec::new(),
                    span,
                });
            }
        }
    }
    nodes.extend(current);
    nodes
}

/// Returns the end of the string, comment, word or single byte at `start`.
fn token_end(bytes: &[u8], start: usize) -> usize {
    let mut end = start + 1;
    while end < bytes.len() {
        match (bytes[start], bytes[end]) {
            (b'"', b'"') => return end + 1,
            (b'"', b'\\') => end += 2,
            (b'/', b'\n') => break,
            (b'"' | b'/', _) | (b'a'..=b'z' | b'0'..=b'9', b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_') => end += 1,
            _ => break,
        }
    }
    end
}

fn unquote(word: &str) -> String {
    match word.as_bytes() {
        [b'"', inner @ .., b'"'] if inner.contains(&b'\\') => word[1..=inner.len()].replace("\\\"", "\""),
        [b'"', inner @ .., b'"'] => word[1..=inner.len()].to_owned(),
        _ => word.to_owned(),
    }
}

#[cfg(test)]
mod tests;
