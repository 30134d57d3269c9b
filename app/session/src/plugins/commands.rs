//! Runs the commands that plugins send. The engine has checked their permissions.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use qd_mux::{
    Action, Arrange, Category, Coordinates, Extension, FocusPolicy, Invocation, OpenRequest, PaneId, PaneOp,
    PanePosition, PaneSpec, SessionOp, Target,
};
use qd_plugin::{Command, InputMode, PaneContent, Placement, Response};

use super::state::MODES;
use crate::{manager::RUNNING_PREFIX, session::Session};

/// One change causes several events. zjstatus toggles the frames for each, before it sees its first toggle.
const FRAME_TOGGLE_INTERVAL: Duration = Duration::from_millis(100);

impl Session {
    /// Runs a command in the view of the client that shows the plugin.
    pub(super) fn run_plugin_command(&mut self, pane: PaneId, command: Command) -> Result<Response, String> {
        let client = self.client_of(pane);
        client.into_iter().for_each(|client| self.select_client(client));
        let result = self.dispatch(pane, client, command);
        client.into_iter().for_each(|client| self.after_client(client, false));
        self.select_last_typist();
        result
    }

    fn dispatch(&mut self, pane: PaneId, client: Option<u32>, command: Command) -> Result<Response, String> {
        match command {
            Command::Action(words) => {
                let invocation = Invocation::parse(&words).map_err(|error| error.to_string())?;
                if invocation.action == Action::TogglePaneFrames {
                    if self
                        .plugins
                        .frames_toggled
                        .is_some_and(|time| time.elapsed() < FRAME_TOGGLE_INTERVAL)
                    {
                        return Ok(Response::default());
                    }
                    self.plugins.frames_toggled = Some(Instant::now());
                }
                return self.perform_for_plugin(client, &invocation);
            }
            Command::OpenPane {
                content,
                cwd,
                placement,
            } => {
                let invocation = self.open_invocation(pane, content, &cwd, placement);
                return self.perform_for_plugin(client, &invocation);
            }
            Command::CloseSelf => self.perform_on(pane, Action::ClosePane)?,
            Command::HideSelf => self.hide_plugin(pane)?,
            Command::ShowSelf { float } => self.show_plugin(pane, float)?,
            Command::SwitchMode(mode) => {
                let action = match (mode, MODES.iter().find(|(_, theirs)| *theirs == mode)) {
                    (_, Some((ours, _))) => Action::SwitchMode(*ours),
                    (InputMode::RenameTab, _) => Action::RenameTabPrompt,
                    (InputMode::RenamePane, _) => Action::RenamePanePrompt,
                    (InputMode::EnterSearch, _) => Action::Copy(qd_mux::CopyOp::SearchPrompt),
                    _ => return Err(format!("the mode {mode:?} is unsupported")),
                };
                return self.perform_for_plugin(client, &action.into());
            }
            Command::SwitchSession {
                name,
                tab,
                pane,
                layout,
                cwd,
            } => {
                let tab = tab.map(|position| ["go-to-tab".to_owned(), position.saturating_add(1).to_string()]);
                let focus = pane.map(|pane| ["focus-pane-id".to_owned(), pane.to_string()]).or(tab);
                self.switch_session(client.ok_or("no client is attached")?, name, focus, layout, cwd)?;
            }
            Command::KillSessions(names) => {
                for name in names {
                    qd_sockets::check_name(&name).map_err(|error| error.to_string())?;
                    self.end_session(&format!("{RUNNING_PREFIX}{name}"));
                }
            }
            Command::DeleteSavedSession(name) => self.delete_saved_sessions(name.as_deref()),
            Command::SaveSession => self.archive_now()?,
            Command::DisconnectOtherClients => self.detach_others(client),
            Command::Copy(text) => self.copy_out(&text),
            Command::Message {
                message,
                pane: receiver,
                location,
                configuration,
                cwd,
            } => {
                let spec = location.map(|location| PaneSpec {
                    cwd: cwd.map(|cwd| cwd.to_string_lossy().into_owned()),
                    ..PaneSpec::plugin(&location, configuration)
                });
                let mut receivers = self.receivers(receiver.map(PaneId), spec, false, true)?;
                // A plugin does not receive its own broadcast, which it might answer without end.
                receivers.retain(|other| message.is_private || *other != pane);
                self.deliver(&receivers, &message);
            }
            Command::PipeOutput { pipe, text } => self.add_pipe_output(&pipe, &text),
            Command::PipeDone(pipe) => self.finish_pipe_message(&pipe, pane),
        }
        Ok(Response::default())
    }

    /// Refuses an action that would start or end the root view, or read or type into a pane that shows it.
    fn check_root_view(&self, invocation: &Invocation) -> Result<(), String> {
        let (action, target) = (&invocation.action, invocation.target);
        let of_tab = || Some(self.model.tab(target.tab?)?.focused);
        let pane = target.pane.or_else(of_tab).or_else(|| self.model.focused());
        let category = qd_mux::command(action.name()).map(|command| command.category);
        let uses_contents = matches!(category, Some(Category::Input | Category::Copy | Category::Console))
            || matches!(action, Action::DumpScreen { .. } | Action::Op(PaneOp::EditScrollback));
        if Extension::from_action(action).is_some()
            || uses_contents && pane.is_some_and(|pane| self.shows_root_data(pane))
        {
            return Err("permission denied: the root view is not offered to plugins".to_owned());
        }
        Ok(())
    }

    fn perform_for_plugin(&mut self, client: Option<u32>, invocation: &Invocation) -> Result<Response, String> {
        self.check_root_view(invocation)?;
        let result = self.perform(client, invocation);
        self.finish_action(None);
        // Most plugins ignore the result, and a name that is invalid or taken needs an explanation.
        if let (Err(error), Action::Session(SessionOp::Rename(_))) = (&result, &invocation.action) {
            self.toast(crate::messages::Level::Warn, error);
        }
        result.map(|done| Response {
            pane: done.created_pane.map(|pane| pane.0),
            tab: done.created_tab.map(|tab| tab.0),
        })
    }

    fn open_invocation(&self, plugin: PaneId, content: PaneContent, cwd: &Path, placement: Placement) -> Invocation {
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
                self.plugin_config.resolve(PaneSpec::plugin(&location, configuration))
            }
        };
        spec.cwd = Some(cwd.to_string_lossy().into_owned());
        let (spot, pane) = match placement {
            Placement::Tiled => (PanePosition::Tiled(None), self.largest_tile()),
            Placement::Floating => (FLOATING, None),
            Placement::InPlace => (PanePosition::InPlace { close_replaced: false }, None),
            Placement::ReplacePlugin { close } => (PanePosition::InPlace { close_replaced: close }, Some(plugin)),
        };
        let action = Action::Arrange(Arrange::Open(OpenRequest {
            spec,
            spot,
            follow: FocusPolicy::Yes,
            until: None,
        }));
        Invocation {
            action,
            target: Target { pane, tab: None },
        }
    }

    /// Returns the pane to split for a plugin, whose own pane is often a narrow sidebar.
    fn largest_tile(&self) -> Option<PaneId> {
        let placements = self.model.placements().into_iter();
        let tiles = placements.filter(|placement| !placement.floating && self.is_selectable(placement.pane));
        tiles
            .max_by_key(|placement| placement.outer.size().area())
            .map(|placement| placement.pane)
    }
}

/// A floating pane of the default size.
pub(super) const FLOATING: PanePosition = PanePosition::Floating {
    at: Coordinates {
        x: None,
        y: None,
        width: None,
        height: None,
    },
    pinned: false,
};
