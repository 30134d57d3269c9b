//! zellij's own plugins, from `$QD_ZELLIJ/plugins`. Each takes seconds to compile, so `tests/real/plugin/zellij_plugins.py` runs
//! the others.

use std::{path::PathBuf, sync::Arc};

use qd_plugin_protocol::session::Command;
use qd_tty::{InputEvent, Mods, MouseButton, MouseEvent, MouseKind, Size};

use crate::harness::*;

const PANE: Size = Size::new(120, 30);
const BAR: Size = Size::new(120, 1);

fn plugins() -> Option<PathBuf> {
    let dir = std::env::var_os("QD_ZELLIJ").map(|dir| PathBuf::from(dir).join("plugins"));
    if dir.is_none() {
        qd_test_support::skip("QD_ZELLIJ is not set");
    }
    dir
}

fn open(world: &World, name: &str, size: Size) -> Option<Session> {
    Some(world.open(&format!("file:{}/{name}.wasm", plugins()?.display()), size, Some(true)))
}

#[test]
fn the_tab_bar_follows_the_tabs_and_takes_clicks() {
    let world = World::new();
    let Some(mut session) = open(&world, "tab-bar", BAR) else {
        return;
    };
    session.shows("second");
    assert!(session.screen().contains("(here)") && !session.plugin.is_selectable());
    let col = session.screen().split("second").next().unwrap().chars().count() as u16;
    let (kind, row, mods) = (MouseKind::Press(MouseButton::Left), 0, Mods::empty());
    session
        .plugin
        .input(&InputEvent::Mouse(MouseEvent { kind, col, row, mods }));
    session.sends(&action("go-to-tab 2"));
    let mut state = state();
    state.tabs[0].name = "renamed".to_owned();
    session.plugin.sync(OWN_PANE, true, &Arc::new(state));
    session.shows("renamed");
    assert_eq!(session.prompts.len(), 1);
}

#[test]
fn the_session_manager_switches_sessions() {
    let world = World::new();
    let Some(mut session) = open(&world, "session-manager", PANE) else {
        return;
    };
    session.shows("elsewhere");
    assert!(session.plugin.wants_sessions());
    session.press("e l s e w h e r e Enter");
    let switches =
        |command: &Command| matches!(command, Command::SwitchSession { name: Some(name), .. } if name == "elsewhere");
    session.wait("switch", |session| session.commands.iter().any(switches));
    assert_eq!(session.prompts.len(), 1);
}
