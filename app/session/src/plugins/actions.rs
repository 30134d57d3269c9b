//! The user's actions on plugins: starting them, sending them messages, and managing their permissions.

use std::path::Path;

use qd_mux::{
    Action, Arrange, FocusPolicy, Invocation, LaunchMode, OpenRequest, PaneId, PanePosition, PaneSpec, PluginMessage,
    PluginOp, Target,
};
use qd_plugin::{PipeMessage, PipeSource, same_location};
use qd_proto::{ActionReply, ServerMsg};

use super::{commands::FLOATING, is_installed};
use crate::{messages::Level, session::Session};

/// The limit on plugins that actions and messages may start.
const MAX_PLUGINS: usize = 256;
/// The limit on the output that plugins may send to one command.
const MAX_PIPE_OUTPUT: usize = 1 << 20;

/// The messages of one command that plugins have yet to handle.
#[derive(Default)]
pub(super) struct PendingPipe {
    /// One entry for each message and receiver.
    receivers: Vec<PaneId>,
    output: String,
    is_truncated: bool,
    /// Whether the command has sent all its messages and waits for the reply.
    is_waiting: bool,
}

/// Returns a location with a relative path resolved against `dir`, if the file is there. `file:` may be left out.
fn locate(location: &str, dir: &Path) -> String {
    let bare = Some(location).filter(|path| path.ends_with(".wasm") && !path.contains(':'));
    let Some(path) = location.strip_prefix("file:").or(bare) else {
        return location.to_owned();
    };
    let joined = format!("file:{}", dir.join(path.trim_start_matches("./")).display());
    if !path.starts_with(['/', '~', '$']) && is_installed(&joined) {
        joined
    } else {
        format!("file:{path}")
    }
}

/// Resolves an action's relative paths against the directory of its caller.
pub(crate) fn resolve_against(op: &mut PluginOp, dir: &Path) {
    let spec = match op {
        PluginOp::Launch(_, OpenRequest { spec, .. }) => spec,
        PluginOp::Message(message) => match &mut message.plugin {
            Some(spec) => spec,
            None => return,
        },
        PluginOp::Revoke(location) => return *location = locate(location, dir),
        PluginOp::List => return,
    };
    spec.args
        .entry(PaneSpec::LOCATION.to_owned())
        .and_modify(|location| *location = locate(location, dir));
    if !spec.cwd.as_ref().is_some_and(|cwd| cwd.starts_with(['~', '$'])) {
        let cwd = spec.cwd.as_ref().map_or_else(|| dir.to_owned(), |cwd| dir.join(cwd));
        spec.cwd = Some(cwd.to_string_lossy().into_owned());
    }
}

impl Session {
    pub(crate) fn plugin_op(&mut self, client: Option<u32>, op: &PluginOp, target: Target) -> Result<String, String> {
        self.factories
            .fronts()
            .missing_engine_error(PaneSpec::PLUGIN)
            .map_or(Ok(()), Err)?;
        let mut op = op.clone();
        resolve_against(&mut op, &self.focused_dir());
        match op {
            PluginOp::Launch(mode, request) => {
                let pane = self.launch_plugin(mode, request, target)?;
                // Output would open a viewer for a user at the keyboard.
                Ok(if client.is_none() {
                    format!("{pane}\n")
                } else {
                    String::new()
                })
            }
            PluginOp::Message(message) => self.send_message(*message).map(|()| String::new()),
            PluginOp::List => self.list_plugins(),
            PluginOp::Revoke(location) => self.revoke_permissions(&location).map(|()| String::new()),
        }
    }

    /// Returns the panes that run the plugin with at least the given settings. Those of the active tab come first.
    fn instances(&self, wanted: &PaneSpec) -> Vec<PaneId> {
        let is_instance = |spec: &PaneSpec| {
            wanted.args.iter().all(|(key, value)| match spec.args.get(key) {
                Some(own) if key == PaneSpec::LOCATION => same_location(own, value),
                own => own == Some(value),
            })
        };
        let mut panes = Vec::from_iter(self.plugin_panes().filter(|pane| is_instance(&self.slots[pane].spec)));
        panes.sort_by_key(|pane| self.model.pane_tab(*pane) != self.model.active_tab().map(|tab| tab.id));
        panes
    }

    fn check_startable(&self, spec: &PaneSpec) -> Result<(), String> {
        let location = spec.plugin_location().unwrap_or_default();
        if self.plugin_panes().count() >= MAX_PLUGINS {
            Err(format!(
                "cannot start the plugin {location}: the session already has {MAX_PLUGINS}"
            ))
        } else if is_installed(location) {
            Ok(())
        } else {
            Err(format!("cannot start the plugin {location}: file not found"))
        }
    }

    fn launch_plugin(&mut self, mode: LaunchMode, mut request: OpenRequest, target: Target) -> Result<PaneId, String> {
        request.spec = self.plugin_config.resolve(request.spec);
        let instances = self.instances(&request.spec);
        let focusable = instances.iter().copied().find(|pane| !self.model.is_bar(*pane));
        match (mode, instances.first(), focusable) {
            (LaunchMode::Reload, Some(&first), _) => self.restart_plugins(&instances).map(|()| first),
            (LaunchMode::Focus | LaunchMode::FocusHere, _, Some(pane)) => {
                let is_elsewhere = self.model.pane_tab(pane) != self.model.active_tab().map(|tab| tab.id);
                if mode == LaunchMode::FocusHere && is_elsewhere {
                    self.hide_plugin(pane)?;
                }
                self.show_plugin(pane, matches!(request.spot, PanePosition::Floating { .. }))
                    .map(|()| pane)
            }
            _ => {
                self.check_startable(&request.spec)?;
                let action = Action::Arrange(Arrange::Open(request));
                let done = self.perform(None, &Invocation { action, target })?;
                done.created_pane.ok_or_else(|| "there is no pane".to_owned())
            }
        }
    }

    fn restart_plugins(&mut self, panes: &[PaneId]) -> Result<(), String> {
        self.plugins.denied.clear();
        for &pane in panes {
            self.plugins.bars.remove(&pane);
            self.restart_pane(pane)?;
        }
        Ok(())
    }

    pub(super) fn hide_plugin(&mut self, pane: PaneId) -> Result<(), String> {
        let effects = self.model.hide_pane(pane).map_err(|error| error.to_string())?;
        self.run_effects(effects);
        Ok(())
    }

    pub(super) fn show_plugin(&mut self, pane: PaneId, float: bool) -> Result<(), String> {
        let effects = self.model.show_pane(pane, float).map_err(|error| error.to_string())?;
        self.run_effects(effects);
        Ok(())
    }

    fn start_hidden(&mut self, spec: &PaneSpec) -> Result<PaneId, String> {
        self.check_startable(spec)?;
        let (pane, effects) = self.model.open_hidden(spec).ok_or("there is no tab")?;
        self.run_effects(effects);
        Ok(pane)
    }

    /// Starts the plugins of `load_plugins`.
    pub(crate) fn start_background_plugins(&mut self) {
        if self.factories.kind(PaneSpec::PLUGIN).is_none() {
            return;
        }
        let mut warnings = Vec::new();
        for spec in Vec::from_iter(self.plugin_config.background()) {
            // zellij's default configuration names one of its own plugins.
            let is_optional = spec
                .plugin_location()
                .is_some_and(|location| location.starts_with("zellij:"));
            warnings.extend(self.start_hidden(&spec).err().filter(|_| !is_optional));
        }
        self.report_warnings("load_plugins", warnings);
    }

    /// Returns the receivers of a message: one pane, the instances of a plugin, or else all plugins.
    pub(super) fn receivers(
        &mut self,
        pane: Option<PaneId>,
        spec: Option<PaneSpec>,
        launch_new: bool,
        float: bool,
    ) -> Result<Vec<PaneId>, String> {
        if let Some(pane) = pane {
            return self
                .plugin(pane)
                .map(|_| vec![pane])
                .ok_or_else(|| format!("no plugin is running in pane {pane}"));
        }
        let Some(spec) = spec.map(|spec| self.plugin_config.resolve(spec)) else {
            return Ok(self.plugin_panes().collect());
        };
        let instances = self.instances(&spec);
        if !launch_new && !instances.is_empty() {
            return Ok(instances);
        }
        let pane = if float {
            let request = OpenRequest {
                spec,
                spot: FLOATING,
                follow: FocusPolicy::Yes,
                until: None,
            };
            self.launch_plugin(LaunchMode::Load, request, Target::default())
        } else {
            self.start_hidden(&spec)
        };
        Ok(vec![pane?])
    }

    /// Returns whether a key's message would reach a plugin. Reports each missing or stopped plugin once.
    pub(crate) fn has_receiver(&mut self, message: &PluginMessage) -> bool {
        if self.factories.kind(PaneSpec::PLUGIN).is_none() {
            return false;
        }
        let Some(spec) = message.plugin.clone().map(|spec| self.plugin_config.resolve(spec)) else {
            return self
                .plugins()
                .any(|(pane, _)| message.pane.is_none_or(|wanted| wanted == pane));
        };
        let (instances, location) = (self.instances(&spec), spec.plugin_location().unwrap_or_default());
        let problem = if message.launch_new || instances.is_empty() {
            self.check_startable(&spec).err()
        } else {
            let has_stopped = instances.iter().all(|pane| self.plugin(*pane).is_none());
            has_stopped.then(|| format!("the plugin {location} has stopped"))
        };
        let Some(problem) = problem else { return true };
        if self.plugins.unreachable.insert(location.to_owned()) {
            self.report(Level::Warn, &problem);
        }
        false
    }

    /// Returns the number of plugins that accepted the message.
    pub(super) fn deliver(&mut self, receivers: &[PaneId], message: &PipeMessage) -> usize {
        let accepts = |pane: &PaneId| self.plugin(*pane).is_some_and(|plugin| plugin.pipe(message.clone()));
        let accepted = Vec::from_iter(receivers.iter().copied().filter(accepts));
        if let PipeSource::Cli(pipe) = &message.source
            && let Some(client) = pipe.parse().ok().filter(|_| !accepted.is_empty())
        {
            self.plugins
                .pipes
                .entry(client)
                .or_default()
                .receivers
                .extend(&accepted);
        }
        accepted.len()
    }

    fn send_message(&mut self, message: PluginMessage) -> Result<(), String> {
        let location = message
            .plugin
            .as_ref()
            .and_then(PaneSpec::plugin_location)
            .map(str::to_owned);
        let pipe_message = PipeMessage {
            source: self
                .plugins
                .caller
                .map_or(PipeSource::Keybind, |client| PipeSource::Cli(client.to_string())),
            is_private: message.pane.is_some() || location.is_some(),
            name: message.name.or(location).unwrap_or_else(|| "message".to_owned()),
            payload: message.payload,
            args: message.args,
        };
        let receivers = self.receivers(message.pane, message.plugin, message.launch_new, message.floating)?;
        match self.deliver(&receivers, &pipe_message) {
            0 => Err("no plugin received the message".to_owned()),
            _ => Ok(()),
        }
    }

    /// Sends a message of `qd pipe` to all plugins. Returns how many accepted it.
    pub(crate) fn pipe_to_plugins(&mut self, client: u32, name: &str, payload: &str) -> usize {
        let message = PipeMessage {
            source: PipeSource::Cli(client.to_string()),
            name: name.to_owned(),
            payload: Some(payload.to_owned()),
            ..PipeMessage::default()
        };
        self.deliver(&Vec::from_iter(self.plugin_panes()), &message)
    }

    /// Delays a command's reply until plugins have handled its messages. Returns false if it sent them none.
    pub(crate) fn await_plugins(&mut self, client: u32) -> bool {
        self.plugins
            .pipes
            .get_mut(&client)
            .map(|pipe| pipe.is_waiting = true)
            .is_some()
    }

    fn pending_pipe(&mut self, id: &str) -> Option<&mut PendingPipe> {
        self.plugins.pipes.get_mut(&id.parse().ok()?)
    }

    pub(super) fn add_pipe_output(&mut self, id: &str, text: &str) {
        let Some(pipe) = self.pending_pipe(id) else { return };
        pipe.is_truncated |= pipe.output.len() + text.len() > MAX_PIPE_OUTPUT;
        if !pipe.is_truncated {
            pipe.output.push_str(text);
        }
    }

    pub(super) fn finish_pipe_message(&mut self, id: &str, pane: PaneId) {
        let Some(pipe) = self.pending_pipe(id) else { return };
        if let Some(index) = pipe.receivers.iter().position(|receiver| *receiver == pane) {
            pipe.receivers.swap_remove(index);
        }
    }

    /// Replies to the commands whose messages have been handled. None waits for a prompt that no user can see.
    pub(super) fn answer_pipes(&mut self) {
        for (client, mut pipe) in std::mem::take(&mut self.plugins.pipes) {
            let can_respond =
                |plugin: &qd_plugin::Plugin| self.last_typist.is_some() || plugin.permission_request().is_none();
            pipe.receivers
                .retain(|pane| self.plugin(*pane).is_some_and(can_respond));
            if pipe.is_waiting && pipe.receivers.is_empty() {
                let error = pipe
                    .is_truncated
                    .then(|| format!("the output was cut off at {MAX_PIPE_OUTPUT} bytes"));
                let reply = ActionReply {
                    status: u8::from(pipe.is_truncated),
                    output: pipe.output,
                    error: error.unwrap_or_default(),
                };
                self.answer(client, &ServerMsg::Action(reply));
                self.after_client(client, false);
            } else if self.clients.contains_key(&client) {
                self.plugins.pipes.insert(client, pipe);
            }
        }
    }

    fn list_plugins(&self) -> Result<String, String> {
        let mut lines = Vec::new();
        for pane in self.plugin_panes() {
            let place = if self.model.is_bar(pane) {
                "bar"
            } else if self.model.is_hidden(pane) {
                "background"
            } else {
                "pane"
            };
            let state = match self.plugin(pane).map(qd_plugin::Plugin::permission_request) {
                None => "stopped",
                Some(Some(_)) => "prompting",
                Some(None) => "running",
            };
            let location = self.slots[&pane].spec.plugin_location().unwrap_or_default();
            lines.push(format!("{:<4} {place:<10} {state:<9} {location}", pane.0));
        }
        for grant in self.grants()? {
            lines.push(format!(
                "granted to file:{}: {}",
                grant.path.display(),
                grant.permissions.join(", ")
            ));
        }
        Ok(lines
            .iter()
            .map(|line| line.replace(char::is_control, "\u{fffd}") + "\n")
            .collect())
    }

    fn revoke_permissions(&mut self, location: &str) -> Result<(), String> {
        let spec = self.plugin_config.resolve(PaneSpec::plugin(location, [].into()));
        let location = spec.plugin_location().unwrap_or_default();
        let paths = self.delete_grants(location)?;
        // A running plugin keeps its permissions, and may have been started under another location.
        let is_affected = |pane: &PaneId| {
            let name = qd_plugin::plugin_name(self.slots[pane].spec.plugin_location().unwrap_or_default());
            name == qd_plugin::plugin_name(location) || paths.iter().any(|path| path.file_stem() == Some(name.as_ref()))
        };
        self.restart_plugins(&Vec::from_iter(self.plugin_panes().filter(is_affected)))
    }
}
