//! zellij's own plugins, from `$QD_ZELLIJ/plugins`.

use std::{path::PathBuf, sync::Arc};

use qd_plugin::{Command, InputMode, PaneContent, PipeMessage, PipeSource, Placement};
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
fn strider_walks_directories_and_opens_a_file() {
    let world = World::new();
    std::fs::create_dir(world.host().join("folder")).unwrap();
    std::fs::write(world.host().join("folder/notes.txt"), "").unwrap();
    let Some(mut session) = open(&world, "strider", PANE) else {
        return;
    };
    session.shows("folder");
    session.press("f o l Enter");
    session.shows("notes.txt");
    session.press("n o t Enter");
    session.sends(&Command::OpenPane {
        content: PaneContent::File(world.host().join("folder/notes.txt"), None),
        cwd: world.host().join("folder"),
        placement: Placement::Tiled,
    });
    assert_eq!(session.prompts.len(), 1);
}

#[test]
fn tab_bars_follow_the_tabs_and_take_clicks() {
    let world = World::new();
    for name in ["tab-bar", "compact-bar"] {
        let Some(mut session) = open(&world, name, BAR) else {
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
}

#[test]
fn the_status_bar_shows_the_keys_of_the_mode() {
    let world = World::new();
    let Some(mut session) = open(&world, "status-bar", BAR) else {
        return;
    };
    session.shows("Ctrl p");
    session.shows("PANE");
    let mut state = state();
    state.mode.mode = InputMode::Pane;
    session.plugin.sync(OWN_PANE, true, &Arc::new(state));
    for hint in ["New", "Close", "←↓↑→"] {
        session.shows(hint);
    }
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

/// Compiling them all takes about a minute.
#[test]
#[ignore = "slow"]
fn every_shipped_plugin_loads_and_takes_keys() {
    let (world, Some(dir)) = (World::new(), plugins()) else {
        return;
    };
    for file in dir.read_dir().unwrap() {
        let mut session = world.open(file.unwrap().path().to_str().unwrap(), PANE, Some(true));
        session.wait("picture", |session| session.plugin.picture().is_some());
        let source = PipeSource::Cli("last".to_owned());
        session.press("Down Tab Up Esc");
        session.plugin.pipe(PipeMessage {
            source,
            ..PipeMessage::default()
        });
        session.sends(&Command::PipeDone("last".to_owned()));
        assert_eq!(session.plugin.failure(), None, "{}", session.plugin.location());
    }
}
