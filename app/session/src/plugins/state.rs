//! Describes the session's modes, keys, tabs and panes in zellij's terms.

use qd_mux::{Action, Keymap, Mode, Tab, TabId};
use qd_plugin::{InputMode, KeyBinding, ModeInfo, PaneInfo, SessionState, TabInfo};
use qd_tty::{Chord, Key, Mods};

use crate::session::Session;

/// Our modes and zellij's. The first match applies in each direction.
pub(super) const MODES: [(Mode, InputMode); 13] = [
    (Mode::Raw, InputMode::Normal),
    (Mode::Lock, InputMode::Locked),
    (Mode::Resize, InputMode::Resize),
    (Mode::Window, InputMode::Pane),
    (Mode::Tab, InputMode::Tab),
    (Mode::Copy, InputMode::Scroll),
    (Mode::Session, InputMode::Session),
    (Mode::Move, InputMode::Move),
    (Mode::Leader, InputMode::Tmux),
    (Mode::Copy, InputMode::Search),
    (Mode::Nav, InputMode::Normal),
    (Mode::Input, InputMode::Normal),
    (Mode::New, InputMode::Tmux),
];
/// The number of leading [`MODES`] whose keys plugins see.
const DISTINCT_MODES: usize = 9;

/// The actions whose name in zellij is not ours in camel case.
const RENAMED: &[(&str, &[&str])] = &[
    ("close-pane", &["CloseFocus"]),
    ("copy-cancel", &["SwitchToMode Normal"]),
    (
        "copy-search-back-prompt",
        &["SwitchToMode EnterSearch", "SearchInput 0"],
    ),
    ("copy-search-prompt", &["SwitchToMode EnterSearch", "SearchInput 0"]),
    ("focus-next-pane", &["SwitchFocus"]),
    ("rename-pane-prompt", &["SwitchToMode RenamePane", "PaneNameInput 0"]),
    ("rename-tab-prompt", &["SwitchToMode RenameTab", "TabNameInput 0"]),
    ("session-picker", &["LaunchOrFocusPlugin session-manager"]),
    ("toggle-fullscreen", &["ToggleFocusFullscreen"]),
];

fn input_mode(mode: Mode) -> InputMode {
    MODES
        .iter()
        .find(|(ours, _)| *ours == mode)
        .map_or(InputMode::Normal, |(_, theirs)| *theirs)
}

fn camel_case(word: &str) -> String {
    let capitalize = |part: &str| {
        let mut chars = part.chars();
        chars
            .next()
            .map(|first| first.to_ascii_uppercase())
            .into_iter()
            .chain(chars)
            .collect::<String>()
    };
    word.split('-').map(capitalize).collect()
}

/// Returns an action as zellij's configuration spells it. The engine drops the bindings that zellij does not know.
fn zellij_actions(action: &Action) -> Vec<String> {
    if let Some((_, renamed)) = RENAMED.iter().find(|(name, _)| *name == action.name()) {
        return renamed.iter().map(|text| (*text).to_owned()).collect();
    }
    vec![match action {
        Action::SwitchMode(mode) if *mode != Mode::New => format!("SwitchToMode {:?}", input_mode(*mode)),
        Action::Plugin(qd_mux::PluginOp::Launch(_, request)) => {
            format!(
                "{} {}",
                camel_case(action.name()),
                request.spec.plugin_location().unwrap_or_default()
            )
        }
        // A pane that runs something is not what zellij's `NewPane` and `NewTab` open.
        Action::NewPane { spec, .. } | Action::NewTab { spec: Some(spec), .. }
            if *spec != qd_mux::PaneSpec::default() =>
        {
            "Run".to_owned()
        }
        _ => {
            let words = action.words();
            Vec::from_iter(
                words
                    .iter()
                    .map(|word| camel_case(word.trim_start_matches("--direction="))),
            )
            .join(" ")
        }
    }]
}

/// Returns the bindings, with the mode changes that our menus make implicitly.
fn bindings(keymap: &Keymap) -> Vec<KeyBinding> {
    let mut bindings = Vec::new();
    for &(ours, mode) in &MODES[..DISTINCT_MODES] {
        for (key, binding) in keymap.bindings(ours) {
            let mut actions = binding.actions.clone();
            if matches!(
                actions.first(),
                Some(Action::RenamePanePrompt | Action::RenameTabPrompt)
            ) {
                actions.truncate(1);
            } else if actions.len() > 1 && actions.last() == Some(&Action::SwitchMode(ours)) {
                actions.pop();
            } else if ours.is_menu() && !keymap.is_sticky() && !matches!(actions.last(), Some(Action::SwitchMode(_))) {
                actions.push(Action::SwitchMode(Mode::Raw));
            }
            let actions = actions.iter().flat_map(zellij_actions).collect();
            bindings.push(KeyBinding {
                mode,
                key: *key,
                actions,
            });
        }
        let implicit = match ours {
            Mode::Raw => keymap.leader().map(|leader| (leader, Mode::Leader)),
            Mode::Lock => None,
            _ => Some((Chord::new(Key::Esc, Mods::empty()), Mode::Raw)),
        };
        if let Some((key, next)) = implicit.filter(|(key, _)| keymap.get(ours, key).is_none()) {
            bindings.push(KeyBinding {
                mode,
                key,
                actions: zellij_actions(&Action::SwitchMode(next)),
            });
        }
    }
    bindings
}

impl Session {
    /// Returns the session as the current client sees it.
    pub(super) fn session_state(&self) -> SessionState {
        let mode = ModeInfo {
            mode: input_mode(self.model.mode()),
            base_mode: input_mode(self.initial_mode()),
            bindings: bindings(&self.keymap),
            session_name: self.name.clone(),
            simplified_ui: self.plugin_config.is_simplified_ui()
                || self.config.ascii.is_on()
                || self.clients.values().any(|client| client.caps.ascii),
        };
        let pane_tabs = Vec::from_iter(self.slots.keys().map(|&pane| self.model.pane_tab(pane)));
        let tabs = self
            .model
            .tabs()
            .iter()
            .map(|tab| self.describe_tab(tab, &pane_tabs))
            .collect();
        SessionState {
            mode,
            tabs,
            sessions: self.session_infos(),
            layouts: self.plugins.sessions.layouts.clone(),
        }
    }

    /// `pane_tabs` has the tab of each slot, in the slots' order.
    fn describe_tab(&self, tab: &Tab, pane_tabs: &[Option<TabId>]) -> TabInfo {
        let is_active = self.model.active_tab().is_some_and(|active| active.id == tab.id);
        let placements = self.model.placements_of(tab.id);
        let slots = || {
            self.slots
                .iter()
                .zip(pane_tabs)
                .filter_map(|(slot, owner)| (*owner == Some(tab.id)).then_some(slot))
        };
        let panes = slots().map(|(&pane, slot)| {
            let placement = placements.iter().find(|placement| placement.pane == pane);
            PaneInfo {
                id: pane.0,
                title: self.public_title(pane),
                plugin: slot.spec.plugin_location().map(str::to_owned),
                command: slot
                    .spec
                    .command
                    .as_ref()
                    .filter(|_| !self.shows_root_data(pane))
                    .map(|words| words.join(" ")),
                is_focused: tab.latest(tab.is_floating(pane)) == Some(pane),
                is_floating: tab.is_floating(pane),
                is_hidden: placement.is_none(),
                is_selectable: self.is_selectable(pane),
                has_exited: slot.pane.is_dead(),
                exit_status: slot.exit_code.filter(|_| slot.pane.is_dead()),
                area: placement.map(|placement| placement.outer).unwrap_or_default(),
                content: placement.map(|placement| placement.inner).unwrap_or_default(),
            }
        });
        TabInfo {
            id: tab.id.0,
            name: self.public_tab_name(tab),
            is_active,
            is_fullscreen: tab.fullscreen,
            is_synced: tab.synced,
            shows_floating: tab.shows_floating(),
            has_bell: slots().any(|(_, slot)| slot.bell),
            swap_layout: tab.arrangement().map(str::to_owned),
            size: self.model.size(),
            panes: panes.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bindings_spell_out_what_menus_imply() {
        let bindings = bindings(&qd_config::preset("zellij").unwrap());
        for (mode, key, expected) in [
            (InputMode::Normal, "Ctrl-p", "SwitchToMode Pane"),
            (InputMode::Normal, "Ctrl-Space", "SwitchToMode Tmux"),
            (InputMode::Pane, "d", "NewPane Down; SwitchToMode Normal"),
            (InputMode::Pane, "h", "MoveFocus Left"),
            (InputMode::Tab, "r", "SwitchToMode RenameTab; TabNameInput 0"),
            (InputMode::Resize, "h", "Resize Increase Left"),
        ] {
            let found = bindings
                .iter()
                .find(|binding| binding.mode == mode && binding.key == key.parse().unwrap());
            assert_eq!(found.unwrap().actions.join("; "), expected, "{key}");
        }
    }
}
