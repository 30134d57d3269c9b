//! Checks the preset files against the key binding rules and the full parser.

use qd_tty::Chord;

use super::*;
use crate::tree;

/// Parses a preset's file into an empty keymap.
fn from_file(name: &str) -> Keymap {
    let mut report = Report::new(name, text(name).unwrap());
    let nodes = tree::parse(text(name).unwrap(), &mut report);
    let mut keymap = Keymap::new(None);
    for node in &nodes {
        assert_eq!(node.name, "keybinds", "{name} holds keys only");
        crate::keybinds::read(node, crate::keybinds::Dialect::Own, &mut keymap, &mut report);
    }
    let found = report.finish();
    assert!(
        found.is_empty(),
        "{}",
        found.iter().map(|d| d.render(text(name).unwrap())).collect::<String>()
    );
    keymap
}

/// The keymap of a preset, with vi's keys in the copy mode.
fn keymap(name: &str) -> Keymap {
    super::keymap(name, CopyKeys::Vi)
}

#[test]
fn emacs_keys_take_the_place_of_vi_s_in_the_copy_mode_only() {
    let (vi, emacs) = (keymap("default"), super::keymap("default", CopyKeys::Emacs));
    let mark = "Ctrl-Space".parse().unwrap();
    assert!(emacs.get(Mode::Copy, &mark).is_some() && vi.get(Mode::Copy, &mark).is_none());
    assert!(emacs.get(Mode::Copy, &"j".parse().unwrap()).is_none());
    for mode in Mode::ALL.into_iter().filter(|m| *m != Mode::Copy) {
        assert!(vi.bindings(mode).eq(emacs.bindings(mode)), "{mode}");
    }
}

#[test]
fn scanning_a_preset_matches_the_full_parser() {
    for name in NAMES.iter().chain(&["copy-vi", "copy-emacs"]) {
        let mut scanned = Keymap::new(None);
        apply(&load(name).unwrap(), &mut scanned);
        assert_eq!(scanned, from_file(name), "{name}: see `scan_block` for the syntax");
    }
}

#[test]
fn no_preset_binds_a_key_twice_in_a_mode() {
    for name in NAMES {
        let file = text(name).unwrap();
        let mut report = Report::new(name, file);
        let nodes = tree::parse(file, &mut report);
        let mut seen = Vec::new();
        for block in nodes.iter().flat_map(|n| &n.children) {
            let modes: Vec<String> = match block.name.as_str() {
                "shared_among" => block.args().map(|e| e.value.word()).collect(),
                mode => vec![mode.to_owned()],
            };
            for (mode, entry) in modes.iter().flat_map(|m| {
                block
                    .children
                    .iter()
                    .flat_map(|b| b.args())
                    .map(move |e| (m.clone(), e))
            }) {
                let key = (mode, entry.value.word().parse::<Chord>().unwrap());
                assert!(!seen.contains(&key), "{name}: {} is bound twice in {}", key.1, key.0);
                seen.push(key);
            }
        }
    }
}

#[test]
fn only_the_leader_is_taken_from_programs() {
    for name in ["default", "tmux", "unlock-first"] {
        assert_eq!(keymap(name).bindings(Mode::Raw).count(), 0, "{name}");
        assert!(keymap(name).leader().is_some());
    }
    assert_eq!(keymap("default").leader().unwrap().to_string(), "Ctrl-Space");
}

#[test]
fn no_binding_hides_behind_the_leader_and_every_binding_does_something_and_says_what() {
    for name in NAMES {
        let keymap = keymap(name);
        let leader = keymap.leader().unwrap();
        for mode in Mode::ALL {
            for (chord, binding) in keymap.bindings(mode) {
                assert_ne!(*chord, leader, "{name}: {mode}");
                assert!(
                    !binding.actions.is_empty() && !binding.label.is_empty(),
                    "{name}: {chord} in {mode}"
                );
                assert!(binding.label.chars().count() <= 16, "{name}: {}", binding.label);
            }
        }
    }
}

#[test]
fn every_mode_with_keys_can_be_reached_and_left() {
    for name in NAMES {
        let keymap = keymap(name);
        for mode in Mode::ALL
            .into_iter()
            .filter(|m| !m.is_base() && keymap.bindings(*m).next().is_some())
        {
            assert!(keymap.route(mode).is_some(), "{name}: no key leads to {mode}");
            if mode.sticky() && mode != Mode::Lock {
                let esc = "Esc".parse().unwrap();
                assert!(keymap.get(mode, &esc).is_some(), "{name}: Esc does not leave {mode}");
            }
        }
    }
}

/// The leader table as it is documented, key by key.
#[test]
fn the_default_leader_menu_is_the_documented_one() {
    let keymap = keymap("default");
    let table = [
        ("p", "palette"),
        (":", "command-line"),
        ("/", "search-everything"),
        ("b", "pane-picker"),
        ("n", "switch-mode new"),
        ("'", "last-picker"),
        ("Left", "move-focus left"),
        ("h", "move-focus left"),
        ("j", "move-focus down"),
        ("k", "move-focus up"),
        ("l", "move-focus right"),
        ("w", "switch-mode window"),
        ("t", "switch-mode tab"),
        ("1", "go-to-tab 1"),
        ("9", "go-to-tab 9"),
        ("[", "switch-mode copy"),
        ("r", "switch-mode resize"),
        ("z", "toggle-fullscreen"),
        ("L", "switch-mode lock"),
        ("o", "session-picker"),
        ("d", "detach"),
        ("?", "help"),
    ];
    for (chord, action) in table {
        let binding = keymap.get(Mode::Leader, &chord.parse().unwrap()).unwrap();
        assert_eq!(binding.actions[0].words().join(" "), action, "{chord}");
    }
    // This key is reserved.
    assert!(keymap.get(Mode::Leader, &"f".parse().unwrap()).is_none());
}
