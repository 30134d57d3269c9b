//! Recognizes a configuration that was written for zellij, and builds the keymap that its bindings extend.

use qd_mux::{CopyKeys, Keymap, Mode};

use crate::{
    diagnostic::Report,
    keybinds::{self, Dialect},
    options, presets,
    tree::{self, Node},
};

const DEFAULTS: &str = include_str!("../../../assets/keymaps/zellij-defaults.kdl");

const ZELLIJ_MODES: &[&str] = &[
    "normal",
    "locked",
    "pane",
    "scroll",
    "search",
    "tmux",
    "entersearch",
    "renametab",
    "renamepane",
    "prompt",
];
/// Mode names that zellij does not have.
const OWN_MODES: &[&str] = &["raw", "nav", "input", "lock", "window", "new", "copy", "leader"];

/// Whether the configuration uses zellij's names for modes, actions, keys or options, and names no preset.
pub(crate) fn is_zellij_config(nodes: &[Node]) -> bool {
    let keybinds = || nodes.iter().filter(|node| node.name == "keybinds");
    if keybinds().flat_map(Node::props).any(|(key, _)| key == "preset") {
        return false;
    }
    let blocks = || keybinds().flat_map(|node| &node.children);
    let names_mode = |modes: &[&str]| {
        let shared = blocks()
            .filter(|block| block.name.starts_with("shared"))
            .flat_map(Node::args);
        let mut names = blocks()
            .map(|block| block.name.clone())
            .chain(shared.map(|entry| entry.value.word()));
        names.any(|name| modes.contains(&name.to_ascii_lowercase().as_str()))
    };
    let bindings = || blocks().flat_map(|block| &block.children);
    let actions = || bindings().flat_map(|binding| &binding.children);
    let has_zellij_action = actions().any(|action| action.name.starts_with(|c: char| c.is_ascii_uppercase()));
    // zellij would refuse a file that has only our actions.
    if !has_zellij_action && actions().next().is_some() {
        return false;
    }
    let mut keys = blocks().chain(bindings()).flat_map(Node::args);
    names_mode(ZELLIJ_MODES)
        || !names_mode(OWN_MODES)
            && (has_zellij_action
                || keys.any(|key| key.value.word().contains(' '))
                || nodes.iter().any(|node| options::is_zellij_only(&node.name)))
}

/// The keys that remain after `clear-defaults`: the leader's menus and the copy mode, which zellij has no keys for.
pub(crate) fn cleared_keymap(copy: CopyKeys, base: Mode) -> Keymap {
    let mut keymap = presets::keymap(presets::DEFAULT, copy);
    keymap.make_sticky(base);
    let entries: Vec<_> = keymap
        .bindings(Mode::Leader)
        .map(|(chord, binding)| (*chord, binding.clone()))
        .collect();
    for mode in [Mode::Window, Mode::Tab, Mode::Session, Mode::Resize, Mode::Move] {
        keymap.clear(mode);
        // The menu must not lead into a mode that may have no keys.
        for (chord, binding) in &entries {
            if binding.actions == [qd_mux::Action::SwitchMode(mode)] {
                keymap.unbind(Mode::Leader, chord);
            }
        }
    }
    keymap
}

/// zellij's default keys, with the leader's menus.
pub(crate) fn default_keymap(copy: CopyKeys) -> Keymap {
    let mut keymap = presets::keymap("zellij", copy);
    keymap.make_sticky(Mode::Raw);
    let normal: Vec<_> = keymap
        .bindings(Mode::Raw)
        .map(|(chord, binding)| (*chord, binding.clone()))
        .collect();
    for (chord, binding) in normal {
        // The Alt keys work in every mode, and leave none.
        if chord.mods.contains(qd_tty::Mods::ALT) {
            for mode in [Mode::Window, Mode::Tab, Mode::Session, Mode::Leader] {
                keymap.bind(mode, chord, binding.clone());
            }
            if keymap.get(Mode::Copy, &chord).is_none() {
                keymap.bind(Mode::Copy, chord, binding.clone());
            }
        }
        keymap.bind(Mode::Nav, chord, binding);
    }
    let mut report = Report::new("zellij-defaults.kdl", DEFAULTS);
    let dialect = Dialect::Zellij { copy, base: Mode::Raw };
    for node in tree::parse(DEFAULTS, &mut report) {
        keybinds::read(&node, dialect, &mut keymap, &mut report);
    }
    debug_assert!(report.finish().is_empty());
    keymap
}

/// Moves the keys that several modes share after each mode's own, since the hint bar shows the first ones.
pub(crate) fn put_shared_keys_last(keymap: &mut Keymap) {
    let modes = [
        Mode::Window,
        Mode::Tab,
        Mode::Resize,
        Mode::Move,
        Mode::Session,
        Mode::Leader,
        Mode::Copy,
    ];
    for mode in modes {
        let count = |chord, binding| {
            modes
                .iter()
                .filter(|mode| keymap.get(**mode, chord) == Some(binding))
                .count()
        };
        let shared = keymap
            .bindings(mode)
            .filter(|(chord, binding)| count(*chord, *binding) > 2);
        for chord in shared.map(|(chord, _)| *chord).collect::<Vec<_>>() {
            if let Some(binding) = keymap.unbind(mode, &chord) {
                keymap.bind(mode, chord, binding);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_mux::Action;

    use super::*;

    fn keymap(text: &str) -> Keymap {
        let loaded = crate::parse(text, "config.kdl");
        assert!(
            loaded.diagnostics.iter().all(|d| d.severity != crate::Severity::Error),
            "{}",
            loaded.render()
        );
        loaded.keymap
    }

    fn actions(keymap: &Keymap, mode: Mode, key: &str) -> String {
        let binding = keymap.get(mode, &key.parse().unwrap());
        let words = binding
            .iter()
            .flat_map(|b| &b.actions)
            .map(|a: &Action| a.words().join(" "));
        words.collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn the_defaults_file_has_no_findings() {
        let loaded = crate::parse(DEFAULTS, "zellij-defaults.kdl");
        assert_eq!(loaded.render(), "");
    }

    #[test]
    fn only_zellijs_names_make_modes_sticky() {
        for (text, is_sticky) in [
            ("", false),
            ("theme \"nord\"", false),
            ("keybinds leader=\"Ctrl-a\"", false),
            ("keybinds { raw { bind \"Alt-n\" { NewPane; }; }; }", false),
            ("keybinds preset=\"tmux\" { tmux { bind \"v\" { NewPane; }; }; }", false),
            ("keybinds { normal { bind \"Alt n\" { new-pane; }; }; }", false),
            (
                "keybinds { normal { bind \"F1\" { palette; }; bind \"F2\" { NewTab; }; }; }",
                true,
            ),
            ("keybinds { unbind \"Ctrl g\"; }", true),
            ("keybinds { tab { bind \"c\" { NewTab; }; }; }", true),
            ("simplified_ui true", true),
            ("keybinds preset=\"tmux\" sticky=#true", true),
        ] {
            assert_eq!(keymap(text).is_sticky(), is_sticky, "{text}");
        }
    }

    #[test]
    fn bindings_extend_zellijs_defaults_in_zellijs_order() {
        let keymap = keymap(
            r#"keybinds {
                unbind "Ctrl q"
                pane { unbind "z"; bind "z" "Alt x" { CloseFocus; }; }
                move clear-defaults=true { bind "m" { MovePane; }; }
                shared_except "locked" { bind "Alt x" "Ctrl q" { NewTab; }; }
                shared_except "normal" "locked" "search" { bind "Esc" { SwitchToMode "Locked"; }; }
                search { bind "Esc" { SwitchToMode "Scroll"; }; bind "N" { Search "up"; }; }
                locked { bind "Ctrl l" { MessagePlugin "autolock" { payload "off"; }; SwitchToMode "Normal"; }; }
                resize { bind "h" { Resize "Left"; }; bind "H" { Resize "- Left"; }; }
            }"#,
        );
        assert_eq!(keymap.bindings(Mode::Window).next().unwrap().0.to_string(), "n");
        for (mode, key, expected) in [
            (Mode::Raw, "Ctrl-p", "switch-mode window"),
            (Mode::Nav, "Ctrl-p", "switch-mode window"),
            (Mode::Raw, "Ctrl-q", ""),
            (Mode::Window, "n", "new-pane; switch-mode raw"),
            (Mode::Window, "z", ""),
            (Mode::Window, "Alt-j", "move-focus down"),
            (Mode::Window, "Alt-x", "close-pane"),
            (Mode::Tab, "Alt-x", "new-tab"),
            (Mode::Move, "h", ""),
            (Mode::Move, "m", "move-pane"),
            (Mode::Nav, "Esc", ""),
            (Mode::Copy, "Esc", "switch-mode lock"),
            (Mode::Copy, "N", "copy-search-previous"),
            (
                Mode::Lock,
                "Ctrl-l",
                "message-plugin --plugin=autolock off; switch-mode raw",
            ),
            (Mode::Resize, "h", "resize increase left"),
            (Mode::Resize, "H", "resize decrease left"),
        ] {
            assert_eq!(actions(&keymap, mode, key), expected, "{key} in {mode}");
        }
    }

    #[test]
    fn a_prompt_returns_to_the_default_mode_and_the_dump_reads_back() {
        let text = r#"default_mode "locked"
            keybinds clear-defaults=true { tab { bind "r" { SwitchToMode "RenameTab"; TabNameInput 0; }; }; }"#;
        let loaded = crate::parse(text, "config.kdl");
        assert_eq!(
            actions(&loaded.keymap, Mode::Tab, "r"),
            "rename-tab-prompt; switch-mode lock"
        );
        assert_eq!(actions(&loaded.keymap, Mode::Leader, "p"), "palette; switch-mode lock");
        assert_eq!(keymap(&crate::dump(&loaded.config, &loaded.keymap)), loaded.keymap);
    }
}
