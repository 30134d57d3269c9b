//! Describes the session's modes, keys, tabs and panes in zellij's terms.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use qd_mux::{Action, Keymap, Mode, Model, PaneId, Tab, TabId};
use qd_plugin_protocol::session::{InputMode, KeyBinding, ModeInfo, PaneInfo, SessionState, TabInfo};
use qd_tty::{Chord, Key, Mods};

use super::{Plugins, is_selectable, plugin, running};
use crate::{chrome::Chrome, clients::Clients, panes::Panes, root::RootView, settings::Settings};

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
    let pair = MODES.iter().find(|(ours, _)| *ours == mode);
    pair.map_or(InputMode::Normal, |(_, theirs)| *theirs)
}

fn camel_case(word: &str) -> String {
    let capitalize = |part: &str| {
        let mut chars = part.chars();
        let first = chars.next().map(|first| first.to_ascii_uppercase());
        String::from_iter(first.into_iter().chain(chars))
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
            let location = request.spec.plugin_location().unwrap_or_default();
            format!("{} {location}", camel_case(action.name()))
        }
        // A pane that runs something is not what zellij's `NewPane` and `NewTab` open.
        Action::NewPane { spec, .. } | Action::NewTab { spec: Some(spec), .. }
            if *spec != qd_mux::PaneSpec::default() =>
        {
            "Run".to_owned()
        }
        _ => {
            let convert = |word: &String| camel_case(word.trim_start_matches("--direction="));
            Vec::from_iter(action.words().iter().map(convert)).join(" ")
        }
    }]
}

/// Returns the bindings, with the mode changes that our menus make implicitly.
fn bindings(keymap: &Keymap) -> Vec<KeyBinding> {
    let mut bindings = Vec::new();
    for &(ours, mode) in &MODES[..DISTINCT_MODES] {
        for (&key, binding) in keymap.bindings(ours) {
            let mut actions = binding.actions.clone();
            if let Some(Action::RenamePanePrompt | Action::RenameTabPrompt) = actions.first() {
                actions.truncate(1);
            } else if actions.len() > 1 && actions.last() == Some(&Action::SwitchMode(ours)) {
                actions.pop();
            } else if ours.is_menu() && !keymap.is_sticky() && !matches!(actions.last(), Some(Action::SwitchMode(_))) {
                actions.push(Action::SwitchMode(Mode::Raw));
            }
            let actions = actions.iter().flat_map(zellij_actions).collect();
            bindings.push(KeyBinding { mode, key, actions });
        }
        let implicit = match ours {
            Mode::Raw => keymap.leader().map(|leader| (leader, Mode::Leader)),
            Mode::Lock => None,
            _ => Some((Chord::new(Key::Esc, Mods::empty()), Mode::Raw)),
        };
        if let Some((key, next)) = implicit.filter(|(key, _)| keymap.get(ours, key).is_none()) {
            let actions = zellij_actions(&Action::SwitchMode(next));
            bindings.push(KeyBinding { mode, key, actions });
        }
    }
    bindings
}

impl Plugins {
    /// Sends each plugin the session as its client sees it, if that may have changed.
    pub(crate) fn sync(
        &mut self,
        model: &mut Model,
        panes: &Panes,
        clients: &mut Clients,
        root: &RootView,
        settings: &Settings,
        chrome: &mut Chrome,
    ) {
        let running = Vec::from_iter(running(panes).map(|(pane, plugin)| (pane, plugin.is_selectable())));
        if self.chrome == chrome.generation() && self.running == running {
            return;
        }
        let mut by_client: BTreeMap<Option<u32>, Vec<PaneId>> = BTreeMap::new();
        for (pane, _) in &running {
            let viewer = clients.viewer_of(*pane, model);
            by_client.entry(viewer).or_default().push(*pane);
        }
        let previous = std::mem::take(&mut self.states);
        for (client, ids) in by_client {
            clients.select(client, model, chrome);
            let state = self.session_state(model, panes, clients, root, settings);
            let known = previous.iter().find(|known| ***known == state);
            let state = known.cloned().unwrap_or_else(|| Arc::new(state));
            let placements = model.placements();
            for (pane, plugin) in ids.into_iter().filter_map(|pane| Some((pane, plugin(pane, panes)?))) {
                plugin.sync(pane.0, placements.iter().any(|p| p.pane == pane), &state);
            }
            self.states.push(state);
        }
        clients.select(None, model, chrome);
        (self.chrome, self.running) = (chrome.generation(), running);
    }

    /// Returns the session as the current client sees it.
    fn session_state(
        &self,
        model: &Model,
        panes: &Panes,
        clients: &Clients,
        root: &RootView,
        settings: &Settings,
    ) -> SessionState {
        let mode = ModeInfo {
            mode: input_mode(model.mode()),
            base_mode: input_mode(settings.initial_mode(model)),
            bindings: bindings(settings.keymap()),
            session_name: settings.name().to_owned(),
            simplified_ui: settings.plugins().is_simplified_ui()
                || settings.config().ascii.is_on()
                || clients.has_ascii_terminal(),
        };
        let mut by_tab: HashMap<Option<TabId>, Vec<PaneId>> = HashMap::new();
        panes
            .iter()
            .for_each(|(pane, _)| by_tab.entry(model.pane_tab(pane)).or_default().push(pane));
        let describe = |tab: &Tab| {
            let ids = by_tab.remove(&Some(tab.id)).unwrap_or_default();
            describe_tab(tab, &ids, model, panes, root)
        };
        SessionState {
            mode,
            tabs: model.tabs().iter().map(describe).collect(),
            sessions: self.session_infos(settings.name(), clients.attached_count()),
            layouts: self.sessions.layouts.clone(),
        }
    }
}

/// Describes a tab with the panes `ids`.
fn describe_tab(tab: &Tab, ids: &[PaneId], model: &Model, panes: &Panes, root: &RootView) -> TabInfo {
    let placements = model.placements_of(tab.id);
    let describe = |&pane: &PaneId| {
        let (slot, placement) = (panes.get(pane)?, placements.iter().find(|p| p.pane == pane));
        let command = slot.spec().command.as_ref();
        let command = command.filter(|_| !root.shows_root_data(pane, panes));
        Some(PaneInfo {
            id: pane.0,
            title: root.public_title(pane, model, panes),
            plugin: slot.spec().plugin_location().map(str::to_owned),
            command: command.map(|words| words.join(" ")),
            is_focused: tab.latest(tab.is_floating(pane)) == Some(pane),
            is_floating: tab.is_floating(pane),
            is_hidden: placement.is_none(),
            is_selectable: is_selectable(pane, model, panes),
            has_exited: slot.pane().is_dead(),
            exit_status: slot.exit_code(),
            area: placement.map(|placement| placement.outer).unwrap_or_default(),
            content: placement.map(|placement| placement.inner).unwrap_or_default(),
        })
    };
    TabInfo {
        id: tab.id.0,
        name: root.public_tab_name(tab),
        is_active: model.active_tab().is_some_and(|active| active.id == tab.id),
        is_fullscreen: tab.fullscreen,
        is_synced: tab.synced,
        shows_floating: tab.shows_floating(),
        has_bell: ids.iter().any(|pane| panes.marks(*pane).bell),
        swap_layout: tab.arrangement().map(str::to_owned),
        size: model.size(),
        panes: ids.iter().filter_map(describe).collect(),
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
