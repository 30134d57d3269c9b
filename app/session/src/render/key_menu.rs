//! Summarises a menu's bindings for its popup and for the hint bar.

use qd_mux::{Action, Category, Keymap, Mode};
use qd_tty::{Chord, Key};
use qd_ui::{KeyMenu, bars::Hint};

const GO_TO: &str = "GO TO";
const PANES: &str = "PANES";
const LAYOUT: &str = "LAYOUT";
const MOVE: &str = "MOVE";
const TABS: &str = "TABS";
const FIND: &str = "FIND";
const TEXT: &str = "TEXT";
const INCIDENT: &str = "INCIDENT";
const SESSION: &str = "SESSION";
const HEADINGS: [&str; 9] = [FIND, GO_TO, PANES, LAYOUT, MOVE, TABS, TEXT, INCIDENT, SESSION];
const DIRECTIONS: [(&str, Key); 4] = [
    ("left", Key::Left),
    ("down", Key::Down),
    ("up", Key::Up),
    ("right", Key::Right),
];

/// One binding, or a family such as the four that move the focus.
pub(super) struct MenuRow {
    pub(super) key: String,
    pub(super) label: String,
    /// The name of the first action.
    pub(super) name: &'static str,
    /// The effect of a click. A family has none.
    pub(super) actions: Vec<Action>,
    heading: &'static str,
    /// All keys of a single binding.
    chords: Vec<Chord>,
}

fn heading(action: &Action) -> &'static str {
    let category = qd_mux::command(action.name()).map(|command| command.category);
    match (action, action.name(), category) {
        (Action::SwitchMode(Mode::New | Mode::Window), ..)
        | (_, "pane-menu" | "new-pane-picker" | "rename-pane-prompt", _) => PANES,
        (Action::SwitchMode(Mode::Resize), ..) => LAYOUT,
        (Action::SwitchMode(Mode::Move) | Action::BreakPane | Action::BreakPaneLeft | Action::BreakPaneRight, ..)
        | (_, "move-pane", _) => MOVE,
        (Action::SwitchMode(Mode::Tab), ..) | (_, "tab-picker" | "rename-tab-prompt", _) => TABS,
        (Action::SwitchMode(Mode::Copy), ..) | (_, "buffer-picker", _) => TEXT,
        (_, "palette" | "command-line" | "search-everything" | "help" | "last-picker", _) => FIND,
        (_, "tour-next" | "tour-skip", _) => SESSION,
        (_, "pane-picker" | "go-back", _) | (.., Some(Category::Focus)) => GO_TO,
        (_, "go-to-incident" | "report" | "root-view" | "end-root-view", _) | (.., Some(Category::Console)) => INCIDENT,
        (.., Some(Category::Panes)) => PANES,
        (.., Some(Category::Layout | Category::Floating)) => LAYOUT,
        (.., Some(Category::Tabs)) => TABS,
        (.., Some(Category::Input | Category::Scroll | Category::Copy)) => TEXT,
        _ => SESSION,
    }
}

/// Replaces the rows at `members` with the first of them, under a new key and label.
fn merge(rows: &mut Vec<MenuRow>, members: &[usize], key: String, label: String) {
    let first = &mut rows[members[0]];
    (first.key, first.label, first.actions, first.chords) = (key, label, Vec::new(), Vec::new());
    let mut indexes = 0..;
    rows.retain(|_| indexes.next().is_some_and(|index| !members[1..].contains(&index)));
}

/// Merges the rows labelled "`verb` left" and so on, if they are on the arrows or on letters.
fn merge_directions(rows: &mut Vec<MenuRow>, verb: &str) -> Option<()> {
    let position = |(side, _): &(&str, Key)| rows.iter().position(|row| row.label == format!("{verb} {side}"));
    let members: Vec<usize> = DIRECTIONS.iter().map(position).collect::<Option<_>>()?;
    let has_all_arrows = |left: &&Chord| {
        let mut sides = members.iter().zip(DIRECTIONS);
        left.key == Key::Left && sides.all(|(row, (_, key))| rows[*row].chords.contains(&Chord::new(key, left.mods)))
    };
    let arrows = rows[members[0]].chords.iter().find(has_all_arrows);
    let arrows = arrows.map(|left| left.to_string().replace("Left", "arrows"));
    let letter = |row: &usize| {
        rows[*row]
            .chords
            .iter()
            .map(ToString::to_string)
            .find(|key| key.len() == 1)
    };
    let (key, label) = match (arrows, members.iter().map(letter).collect::<Option<String>>()) {
        (Some(arrows), Some(letters)) => (arrows, format!("{verb} ({letters})")),
        (arrows, letters) => (arrows.or(letters)?, verb.to_owned()),
    };
    merge(rows, &members, key, label);
    Some(())
}

/// Returns the labelled bindings of a mode, each under its first key.
pub(super) fn rows(keymap: &Keymap, mode: Mode) -> Vec<MenuRow> {
    let mut rows: Vec<MenuRow> = Vec::new();
    // Unless the keymap is sticky, the leader wins over its own binding in its menu.
    let is_shadowed = |chord: &Chord| mode == Mode::Leader && !keymap.is_sticky() && keymap.leader() == Some(*chord);
    for (chord, binding) in keymap.bindings(mode).filter(|(chord, _)| !is_shadowed(chord)) {
        let Some(first) = binding.actions.first().filter(|_| !binding.label.is_empty()) else {
            continue;
        };
        if let Some(row) = rows.iter_mut().find(|row| row.actions == binding.actions) {
            row.chords.push(*chord);
            continue;
        }
        let opens_menu = matches!(first, Action::SwitchMode(mode) if mode.is_menu());
        rows.push(MenuRow {
            key: chord.to_string(),
            label: format!("{}{}", binding.label, if opens_menu { "\u{2026}" } else { "" }),
            name: first.name(),
            actions: binding.actions.clone(),
            heading: heading(first),
            chords: vec![*chord],
        });
    }
    let verbs = rows.iter().filter_map(|row| row.label.strip_suffix(" left"));
    for verb in Vec::from_iter(verbs.map(str::to_owned)) {
        merge_directions(&mut rows, &verb);
    }
    let goes_to =
        |row: &MenuRow, tab: u32| row.key == tab.to_string() && row.actions.first() == Some(&Action::GoToTab(tab));
    let digits = Vec::from_iter((1..=9).map_while(|tab| rows.iter().position(|row| goes_to(row, tab))));
    if digits.len() > 1 {
        merge(
            &mut rows,
            &digits,
            format!("1-{}", digits.len()),
            "go to tab".to_owned(),
        );
    }
    rows
}

/// Returns the popup of a menu. `register` stores the actions of a click and returns their index.
pub(super) fn popup(keymap: &Keymap, mode: Mode, mut register: impl FnMut(Vec<Action>) -> usize) -> KeyMenu {
    let mut rows = rows(keymap, mode);
    let groups = HEADINGS.map(|heading| {
        let own = rows.extract_if(.., |row| row.heading == heading);
        (
            heading,
            own.map(|row| Hint::new(row.key, row.label, register(row.actions)))
                .collect(),
        )
    });
    let title = match keymap.leader() {
        Some(leader) if mode == Mode::Leader => leader.to_string(),
        _ => mode.name().to_owned(),
    };
    KeyMenu::new(title, groups.into())
}

#[cfg(test)]
mod tests {
    use qd_frame::Frame;
    use qd_tty::{Rect, Size};

    use super::*;
    use crate::{render::resolve, settings::tests::settings};

    #[test]
    fn every_menu_is_whole_at_80x24_and_stays_inside_any_area() {
        for preset in ["default", "tmux", "zellij", "unlock-first"] {
            let dir = tempfile::tempdir().unwrap();
            let settings = settings(dir.path(), &format!("keybinds preset=\"{preset}\""));
            let theme = resolve(settings.theme(), qd_proto::Capabilities::default());
            for mode in Mode::ALL.into_iter().filter(|mode| mode.is_menu()) {
                let menu = popup(settings.keymap(), mode, |_| 0);
                assert!(menu.fits(Rect::new(0, 1, 80, 22), &theme), "{preset} {mode}");
                for (cols, rows) in (1..90)
                    .step_by(7)
                    .flat_map(|cols| [1, 2, 3, 9, 22].map(|rows| (cols, rows)))
                {
                    let mut frame = Frame::new(Size::new(cols, rows));
                    let area = frame.area();
                    let hits = menu.draw(&mut frame, area, &theme);
                    assert!(hits.iter().all(|hit| hit.rect.intersect(area) == hit.rect));
                }
            }
        }
    }

    #[test]
    fn a_family_names_only_keys_that_are_bound() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(
            dir.path(),
            "keybinds preset=\"default\" { leader { unbind \"Up\"; unbind \"4\"; }; }",
        );
        let rows = rows(settings.keymap(), Mode::Leader);
        let key = |label: &str| &rows.iter().find(|row| row.label == label).unwrap().key;
        assert_eq!([key("focus"), key("go to tab"), key("tab 5")], ["hjkl", "1-3", "5"]);
    }
}
