//! The preset keymaps, defined in `assets/keymaps` in the `keybinds` syntax. Parsing KDL would add milliseconds to
//! every session start, so the submodules hold generated tables. A test checks that they match the files; run it with
//! `QD_BLESS=1` after editing one.

mod copy_emacs;
mod copy_vi;
mod default;
mod tmux;
mod unlock_first;
mod zellij;

use qd_mux::{Action, Binding, CopyKeys, Keymap, Mode};
use qd_tty::Chord;

/// The preset used when none is configured.
pub(crate) const DEFAULT: &str = "default";
pub(crate) const NAMES: &[&str] = &["default", "zellij", "tmux", "unlock-first"];

/// One binding in a generated table.
pub(crate) struct Row {
    pub(crate) chords: &'static str,
    pub(crate) label: &'static str,
    pub(crate) actions: &'static [&'static [&'static str]],
}

pub(crate) struct Table {
    pub(crate) leader: Option<&'static str>,
    pub(crate) modes: &'static [(&'static str, &'static [Row])],
}

const fn row(chords: &'static str, label: &'static str, actions: &'static [&'static [&'static str]]) -> Row {
    Row { chords, label, actions }
}

fn table(name: &str) -> Option<&'static Table> {
    match name {
        "default" => Some(&default::TABLE),
        "zellij" => Some(&zellij::TABLE),
        "tmux" => Some(&tmux::TABLE),
        "unlock-first" => Some(&unlock_first::TABLE),
        "copy-vi" => Some(&copy_vi::TABLE),
        "copy-emacs" => Some(&copy_emacs::TABLE),
        _ => None,
    }
}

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
    let Some(preset) = table(name) else {
        return Keymap::new(None);
    };
    let mut keymap = Keymap::new(preset.leader.and_then(|l| l.parse().ok()));
    if copy == CopyKeys::Vi {
        lay(&copy_vi::TABLE, &mut keymap);
        // Let the leader open its menu in copy mode too. Its vi binding has other keys, unlike emacs' mark.
        if let Some(leader) = keymap.leader() {
            keymap.unbind(Mode::Copy, &leader);
        }
    }
    lay(preset, &mut keymap);
    if copy == CopyKeys::Emacs {
        keymap.clear(Mode::Copy);
        lay(&copy_emacs::TABLE, &mut keymap);
    }
    keymap
}

/// Adds a table's bindings to a keymap.
fn lay(table: &Table, keymap: &mut Keymap) {
    for (mode, rows) in table.modes {
        let Ok(mode) = mode.parse::<Mode>() else { continue };
        for row in *rows {
            let Some(actions) = actions(row.actions) else { continue };
            // Keys are separated by spaces, and the space key is `Space`.
            for chord in row.chords.split(' ').filter_map(|c| c.parse::<Chord>().ok()) {
                keymap.bind(
                    mode,
                    chord,
                    Binding {
                        actions: actions.clone(),
                        label: row.label.to_owned(),
                    },
                );
            }
        }
    }
}

fn actions(rows: &[&[&str]]) -> Option<Vec<Action>> {
    let one = |words: &&[&str]| {
        let (name, args) = words.split_first()?;
        let args: Vec<String> = args.iter().map(|a| (*a).to_owned()).collect();
        Action::parse(name, &args).ok()
    };
    rows.iter().map(one).collect()
}

#[cfg(test)]
mod tests;
