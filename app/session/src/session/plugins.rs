//! Routes the commands of plugins and the user's actions on them, and switches the root view.

use std::time::Duration;

use qd_mux::{
    Action, Arrange, Invocation, LaunchMode, OpenRequest, PaneId, PanePosition, PaneSpec, PluginOp, SessionOp, Target,
};
use qd_plugin_protocol::session::{Command, PermissionRequest, PluginHandle, Response};
use qd_proto::CreateMode;

use super::Session;
use crate::{
    chrome::Level,
    clients::{Client, Connection},
    error::{Error, Result},
    event_loop::Timeout,
    invocation::{FLOATING, on_pane, open_request, resolve_plugin_paths},
    plugins::{self, Launch},
    root,
};

impl Session {
    /// Runs the plugins' commands, opens a permission prompt if one is due, and sends them the state if that changed.
    pub(super) fn serve_plugins(&mut self, timeout: &mut Timeout) {
        if self.plugins.is_idle(&self.panes) {
            return;
        }
        let (ids, mut responses) = (Vec::from_iter(self.panes.plugins()), Vec::new());
        for &pane in &ids {
            let plugin = self.panes.pane(pane).and_then(|pane| pane.plugin());
            for request in plugin.map(PluginHandle::take_requests).unwrap_or_default() {
                // A command runs in the view of the client that shows the plugin.
                let client = self.clients.viewer_of(pane, &self.model);
                self.select_client(client);
                let result = self.run_plugin_command(pane, client, request.command);
                responses.push((request.responder, result));
                if let Some(client) = client {
                    self.after_client(client, Connection::Open);
                }
                self.select_client(None);
            }
            self.update_bar(pane);
        }
        self.plugins.retain_bars(&ids);
        if let Some(action) = plugins::skip_unselectable(&self.model, &self.panes)
            && let Err(error) = self.perform(None, action.into())
        {
            tracing::warn!("cannot move the focus from a plugin: {error}");
        }
        self.plugins.answer_pipes(&self.panes, &mut self.clients);
        let repeated = self.plugins.repeated_request(&self.model, &self.panes);
        if let Some(request) = &repeated {
            self.answer_permissions(request, false);
        }
        let has_user = self.clients.last_typist().is_some();
        let (panes, chrome) = (&mut self.panes, &mut self.chrome);
        timeout.limit(self.plugins.prompt_due(repeated.as_ref(), has_user, panes, chrome));
        let focused = self.model.focused();
        match self.plugins.listing_due(focused, has_user, panes, &self.settings) {
            Some(Duration::ZERO) => {
                let archive = self.persist.archive().clone();
                let list = self.plugins.start_listing(archive, &self.settings);
                self.in_background(list, |session, result| {
                    session.plugins.finish_listing(result, &session.settings)
                });
            }
            wait => timeout.limit(wait),
        }
        let (model, clients, chrome) = (&mut self.model, &mut self.clients, &mut self.chrome);
        self.plugins
            .sync(model, &self.panes, clients, &self.root, &self.settings, chrome);
        // After the new state, so that a query which follows a command sees its effect.
        for (responder, result) in responses {
            responder.respond(result.map_err(|error| error.to_string()));
        }
    }

    fn update_bar(&mut self, pane: PaneId) {
        let (model, chrome) = (&mut self.model, &mut self.chrome);
        if let Some(effects) = self.plugins.update_bar(pane, model, &self.panes, chrome) {
            self.run_effects(effects);
        }
    }

    pub(super) fn answer_permissions(&mut self, request: &PermissionRequest, is_granted: bool) {
        for bar in self.plugins.answer(request, is_granted, &self.model, &self.panes) {
            self.update_bar(bar);
        }
        if !is_granted {
            self.plugins.remember_denial(request, &mut self.chrome);
        }
    }

    fn run_plugin_command(&mut self, pane: PaneId, client: Option<u32>, command: Command) -> Result<Response> {
        match command {
            Command::Action(words) => {
                if let Some(invocation) = self.plugins.parse_action(&words)? {
                    return self.perform_for_plugin(client, invocation);
                }
            }
            Command::OpenPane {
                content,
                cwd,
                placement,
            } => {
                let open =
                    plugins::open_invocation(pane, content, &cwd, placement, &self.model, &self.panes, &self.settings);
                return self.perform_for_plugin(client, open);
            }
            Command::SwitchMode(mode) => return self.perform_for_plugin(client, plugins::mode_action(mode)?.into()),
            Command::CloseSelf => drop(self.perform(None, on_pane(pane, Action::ClosePane))?),
            Command::HideSelf => self.model.hide_pane(pane).map(|effects| self.run_effects(effects))?,
            Command::ShowSelf { float } => self.show_pane(pane, float)?,
            Command::SwitchSession {
                name,
                tab,
                pane,
                layout,
                cwd,
            } => {
                let client = client.ok_or(Error::NoClient)?;
                let tab = tab.map(|position| ["go-to-tab".to_owned(), position.saturating_add(1).to_string()]);
                let focus = pane.map(|pane| ["focus-pane-id".to_owned(), pane.to_string()]).or(tab);
                let cwd = cwd.unwrap_or_else(|| self.panes.focused_dir(&self.model, &self.settings));
                let (archive, sockets) = (self.persist.archive().clone(), self.settings.sockets().clone());
                let prepare = plugins::prepare_session(name, focus, (layout, cwd), archive, sockets)?;
                self.in_background(prepare, move |session, result| match result {
                    Ok(name) if name == session.settings.name() => {}
                    Ok(name) => session.switch_client(client, &name, CreateMode::Past),
                    Err(error) => session.chrome.report(Level::Error, error),
                });
            }
            Command::KillSessions(names) => {
                for name in names {
                    qd_sockets::check_name(&name)?;
                    self.end_session(Some(&name));
                }
            }
            Command::DeleteSavedSession(name) => self
                .plugins
                .delete_saved_sessions(name.as_deref(), self.persist.archive()),
            Command::SaveSession => self.save_session()?,
            Command::DisconnectOtherClients => {
                let attached = self.clients.ids(Client::is_attached);
                for other in attached.into_iter().filter(|id| Some(*id) != client) {
                    self.detach_client(other, "another client took the session over");
                    self.after_client(other, Connection::Open);
                }
            }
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
                self.plugins.deliver(&receivers, &message, &self.panes);
            }
            Command::PipeOutput { pipe, text } => self.plugins.add_pipe_output(&pipe, &text),
            Command::PipeDone(pipe) => self.plugins.finish_pipe_message(&pipe, pane),
        }
        Ok(Response::default())
    }

    fn perform_for_plugin(&mut self, client: Option<u32>, invocation: Invocation) -> Result<Response> {
        self.root.check_plugin_action(&invocation, &self.model, &self.panes)?;
        let is_rename = matches!(invocation.action, Action::Session(SessionOp::Rename(_)));
        let result = self.perform(client, invocation);
        self.finish_action(None);
        // Most plugins ignore the result, and a name that is invalid or taken needs an explanation.
        if let Some(error) = result.as_ref().err().filter(|_| is_rename) {
            self.chrome.toast(Level::Warn, error);
        }
        result.map(|done| Response {
            pane: done.created_pane.map(|pane| pane.0),
            tab: done.created_tab.map(|tab| tab.0),
        })
    }

    pub(super) fn plugin_op(&mut self, client: Option<u32>, op: &PluginOp, target: Target) -> Result<String> {
        if let Some(error) = self.settings.fronts().missing_engine_error(PaneSpec::PLUGIN) {
            return Err(error.into());
        }
        let mut op = op.clone();
        resolve_plugin_paths(&mut op, &self.panes.focused_dir(&self.model, &self.settings));
        match op {
            PluginOp::Launch(mode, request) => {
                let pane = self.launch_plugin(mode, request, target)?;
                // Output would open a viewer for a user at the keyboard.
                if client.is_none() {
                    return Ok(format!("{pane}\n"));
                }
            }
            PluginOp::Message(message) => {
                let pipe_message = plugins::pipe_message(&message, self.clients.requester());
                let receivers = self.receivers(message.pane, message.plugin, message.launch_new, message.floating)?;
                if self.plugins.deliver(&receivers, &pipe_message, &self.panes) == 0 {
                    return Err("no plugin received the message".into());
                }
            }
            PluginOp::List => return plugins::list(&self.model, &self.panes, &self.settings),
            PluginOp::Revoke(location) => {
                self.restart_plugins(&plugins::revoke(&location, &self.panes, &self.settings)?)?
            }
        }
        Ok(String::new())
    }

    fn launch_plugin(&mut self, mode: LaunchMode, mut request: OpenRequest, target: Target) -> Result<PaneId> {
        request.spec = self.settings.plugins().resolve(request.spec);
        match plugins::plan_launch(mode, &request.spec, &self.model, &self.panes)? {
            Launch::Restart(instances) => self.restart_plugins(&instances).map(|()| instances[0]),
            Launch::Show { pane, moves } => {
                if moves {
                    self.model.hide_pane(pane).map(|effects| self.run_effects(effects))?;
                }
                self.show_pane(pane, matches!(request.spot, PanePosition::Floating { .. }))?;
                Ok(pane)
            }
            Launch::Open => {
                let action = Action::Arrange(Arrange::Open(request));
                let done = self.perform(None, Invocation { action, target })?;
                done.created_pane.ok_or(Error::NoPane)
            }
        }
    }

    fn show_pane(&mut self, pane: PaneId, float: bool) -> Result<()> {
        let effects = self.model.show_pane(pane, float)?;
        self.run_effects(effects);
        Ok(())
    }

    fn restart_plugins(&mut self, ids: &[PaneId]) -> Result<()> {
        self.plugins.forget_denials(ids);
        ids.iter().try_for_each(|pane| self.restart_pane(*pane))
    }

    fn start_hidden(&mut self, spec: &PaneSpec) -> Result<PaneId> {
        plugins::check_startable(spec, &self.panes)?;
        let (pane, effects) = self.model.open_hidden(spec).ok_or(Error::NoTab)?;
        self.run_effects(effects);
        Ok(pane)
    }

    /// Starts the plugins of `load_plugins`.
    pub(super) fn start_background_plugins(&mut self) {
        if self.panes.registry().kind(PaneSpec::PLUGIN).is_none() {
            return;
        }
        let mut warnings = Vec::new();
        for spec in Vec::from_iter(self.settings.plugins().background()) {
            // zellij's default configuration names one of its own plugins.
            let is_optional = spec.plugin_location().is_some_and(|name| name.starts_with("zellij:"));
            let error = self.start_hidden(&spec).err().filter(|_| !is_optional);
            warnings.extend(error.map(|error| error.to_string()));
        }
        self.chrome.report_warnings("load_plugins", warnings);
    }

    /// Returns the receivers of a message: one pane, the instances of a plugin, or else all plugins.
    fn receivers(
        &mut self,
        pane: Option<PaneId>,
        spec: Option<PaneSpec>,
        launch_new: bool,
        float: bool,
    ) -> Result<Vec<PaneId>> {
        if let Some(pane) = pane {
            plugins::plugin(pane, &self.panes).ok_or_else(|| format!("no plugin is running in pane {pane}"))?;
            return Ok(vec![pane]);
        }
        let Some(spec) = spec.map(|spec| self.settings.plugins().resolve(spec)) else {
            return Ok(self.panes.plugins().collect());
        };
        let instances = plugins::instances(&spec, &self.model, &self.panes);
        Ok(if !launch_new && !instances.is_empty() {
            instances
        } else if float {
            vec![self.launch_plugin(LaunchMode::Load, open_request(spec, FLOATING), Target::default())?]
        } else {
            vec![self.start_hidden(&spec)?]
        })
    }

    /// Ends a root view that has had no user for too long. Returns when to check again.
    pub(super) fn end_unattended_root_view(&mut self, now: std::time::Instant) -> Option<std::time::Instant> {
        let deadline = self.root.follow_users(self.clients.has_user(), now)?;
        if now < deadline {
            return Some(deadline);
        }
        self.chrome
            .log(Level::Warn, "ending the root view, because its last user has detached");
        self.root.end();
        self.poll_root();
        None
    }

    /// Follows the launch and the helper of the root view, after a wake-up.
    pub(super) fn poll_root(&mut self) {
        if self.root.poll_launch(&mut self.clients, &mut self.chrome) {
            self.touch_all();
        }
        let Some((is_on, ids)) = self.root.follow_helper(&self.panes) else {
            return;
        };
        let (event, text) = if is_on {
            ("root-view-started", "the root view is on; # ends it")
        } else {
            ("root-view-ended", "the root view has ended")
        };
        self.records.announce(event, text);
        self.chrome.report(Level::Info, text);
        for id in ids {
            let must_reopen = if root::has_failed_to_open(id, &self.panes) {
                is_on
            } else {
                let adapted = self.update_pane(id, |pane| pane.root_view_mut().root_view_changed());
                matches!(adapted, Ok(Err(_)))
            };
            if must_reopen {
                self.respawn(id);
            }
        }
        self.touch_all();
    }
}
