//! Translates the commands that plugins send into actions. The engine has checked their permissions.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use qd_mux::{Action, Invocation, Model, PaneId, PanePosition, PaneSpec};
use qd_plugin_protocol::session::{InputMode, PaneContent, Placement};

use super::{Plugins, is_selectable, state::MODES};
use crate::{
    error::{Error, Result},
    invocation::{FLOATING, on_pane, open},
    panes::Panes,
    settings::Settings,
};

/// One change causes several events. zjstatus toggles the frames for each, before it sees its first toggle.
const FRAME_TOGGLE_INTERVAL: Duration = Duration::from_millis(100);

impl Plugins {
    /// Parses a plugin's action. Returns `None` if it is to be ignored.
    pub(crate) fn parse_action(&mut self, words: &[String]) -> Result<Option<Invocation>> {
        let invocation = Invocation::parse(words).map_err(Error::refused)?;
        if invocation.action == Action::TogglePaneFrames {
            let is_recent = |time: Instant| time.elapsed() < FRAME_TOGGLE_INTERVAL;
            if self.frames_toggled.is_some_and(is_recent) {
                return Ok(None);
            }
            self.frames_toggled = Some(Instant::now());
        }
        Ok(Some(invocation))
    }
}

/// Returns the action that enters one of zellij's modes.
pub(crate) fn mode_action(mode: InputMode) -> Result<Action> {
    Ok(match (mode, MODES.iter().find(|(_, theirs)| *theirs == mode)) {
        (_, Some((ours, _))) => Action::SwitchMode(*ours),
        (InputMode::RenameTab, _) => Action::RenameTabPrompt,
        (InputMode::RenamePane, _) => Action::RenamePanePrompt,
        (InputMode::EnterSearch, _) => Action::Copy(qd_mux::CopyOp::SearchPrompt),
        _ => return Err(format!("the mode {mode:?} is unsupported").into()),
    })
}

/// Returns the invocation that opens a pane for a plugin.
pub(crate) fn open_invocation(
    plugin: PaneId,
    content: PaneContent,
    cwd: &Path,
    placement: Placement,
    model: &Model,
    panes: &Panes,
    settings: &Settings,
) -> Invocation {
    let mut spec = match content {
        PaneContent::Shell => PaneSpec::default(),
        PaneContent::Command(words) => PaneSpec::command(words),
        PaneContent::File(path, line) => {
            let file = (PaneSpec::EDIT.to_owned(), path.to_string_lossy().into_owned());
            let line = line.map(|line| (PaneSpec::LINE.to_owned(), line.to_string()));
            PaneSpec {
                args: line.into_iter().chain([file]).collect(),
                ..PaneSpec::default()
            }
        }
        PaneContent::Plugin(location, configuration) => {
            settings.plugins().resolve(PaneSpec::plugin(&location, configuration))
        }
    };
    spec.cwd = Some(cwd.to_string_lossy().into_owned());
    let (spot, pane) = match placement {
        Placement::Tiled => (PanePosition::Tiled(None), largest_tile(model, panes)),
        Placement::Floating => (FLOATING, None),
        Placement::InPlace => (PanePosition::InPlace { close_replaced: false }, None),
        Placement::ReplacePlugin { close } => (PanePosition::InPlace { close_replaced: close }, Some(plugin)),
    };
    on_pane(pane, open(spec, spot))
}

/// Returns the pane to split for a plugin, whose own pane is often a narrow sidebar.
fn largest_tile(model: &Model, panes: &Panes) -> Option<PaneId> {
    let placements = model.placements().into_iter();
    let tiles = placements.filter(|placement| !placement.floating && is_selectable(placement.pane, model, panes));
    tiles
        .max_by_key(|placement| placement.outer.size().area())
        .map(|placement| placement.pane)
}
