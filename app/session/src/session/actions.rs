//! Runs actions. Keys, the palette, the mouse, the `:` line and `qd action` all take this path: destructive actions are
//! confirmed, the model applies the action, and the session carries out the effects.

use qd_mux::{
    Action, Arrange, ConsoleOp, Effect, Invocation, LayoutSource, LayoutSpec, PaneId, PaneOp, PanePosition, PaneSpec,
    SessionOp, Target,
};
use qd_proto::{ActionReply, ActionRequest, CallerEnvironment, CreateMode};
use qd_tty::{InputEvent, Key, KeyEvent, Mods};
use serde_json::json;

use super::Session;
use crate::{
    chrome::Level,
    clients::Client,
    companions,
    error::{Error, Result},
    guard,
    invocation::{self, ActionOutput, on_pane},
    overlays::{confirm, pickers, prompts, sessions, viewers},
    panes::{EXIT_NOT_STARTED, OutputPipe, has_redacted_command, is_gone},
    persist, quit, record, replay,
    scripts::ScriptRequest,
    services, status,
};

impl Session {
    /// Runs a user's actions in order. A failure is shown, and skips the rest unless the keymap is sticky.
    pub(super) fn run_actions(&mut self, client: u32, actions: &[Action]) {
        for action in actions {
            if !self.run_invocation(client, &action.clone().into()) && !self.settings.keymap().is_sticky() {
                return;
            }
        }
    }

    /// Runs an action, or asks for confirmation if it would lose something. Returns false if it failed.
    pub(super) fn run_invocation(&mut self, client: u32, invocation: &Invocation) -> bool {
        if let Some(question) = quit::confirm_exit(&invocation.action, &self.model, &self.panes, &self.settings) {
            self.chrome.open(question);
            return true;
        }
        let mut invocation = invocation.clone();
        invocation::resolve_named_paths(
            &mut invocation.action,
            &self.panes.focused_dir(&self.model, &self.settings),
        );
        let Some(question) = confirm::danger(&invocation, &self.settings, &self.model, &mut self.panes) else {
            return self.run_confirmed(client, &invocation);
        };
        self.chrome.open(question);
        true
    }

    pub(super) fn run_confirmed(&mut self, client: u32, invocation: &Invocation) -> bool {
        let result = self.perform(Some(client), invocation.clone());
        let Some(done) = self.chrome.check(result) else {
            return false;
        };
        self.finish_action(None);
        if !done.output.is_empty() {
            self.chrome.open(viewers::output(&invocation.action, &done.output));
        }
        true
    }

    /// Runs a command by name, prompting for a required argument.
    pub(super) fn run_named(&mut self, client: u32, name: &str) {
        let needs_argument = qd_mux::command(name).filter(|command| !command.runs_bare());
        match (Action::parse(name, &[]), needs_argument) {
            (Ok(action), _) => self.run_actions(client, &[action]),
            (Err(_), Some(command)) => self.chrome.open(prompts::argument(command)),
            (Err(error), None) => self.chrome.report(Level::Error, error),
        }
    }

    pub(super) fn run_line(&mut self, client: u32, line: &str) {
        let line = line.trim();
        if line.is_empty() {
            return;
        }
        self.chrome.remember_command(line);
        let words = qd_mux::split_words(line).map_err(Error::refused);
        match words.and_then(|words| Invocation::parse(&words).map_err(Error::refused)) {
            Ok(invocation) => drop(self.run_invocation(client, &invocation)),
            Err(error) => self.chrome.report(Level::Error, format!(":{line}: {error}")),
        }
    }

    /// Runs a `qd action` request. Returns `None` if the reply comes later.
    pub(super) fn run_request(
        &mut self,
        client: u32,
        request: ActionRequest,
        caller: Option<CallerEnvironment>,
    ) -> Option<ActionReply> {
        if let [first, service, socket] = &*request.words
            && first == qd_pane::service::CONNECT_REQUEST
        {
            let task = services::connect(service, socket.clone(), self.settings.fronts());
            self.event_loop.set_task(task);
            self.finish_action(Some(client));
            return None;
        }
        if let [first, event, body, fields @ ..] = &*request.words
            && first == qd_pane::service::RECORD_REQUEST
        {
            return Some(invocation::reply(self.records.add_from_command(event, body, fields)));
        }
        if request.words == [qd_pane::service::FLUSH_REQUEST] {
            self.event_loop.set_task(self.records.flush());
            self.finish_action(Some(client));
            return None;
        }
        let mut i = match Invocation::parse(&request.words) {
            Ok(invocation) => invocation,
            Err(error) => return Some(invocation::failure(2, error.to_string())),
        };
        // A pane that does not take the focus opens next to the pane that sent the request.
        if invocation::opens_unfocused(&i.action) && i.target == Target::default() {
            i.target.pane = request.from_pane.map(PaneId).filter(|pane| self.panes.contains(*pane));
        }
        if let Some(dir) = &request.cwd {
            invocation::resolve_paths(&mut i.action, dir.as_ref());
        }
        if let Some(id) = invocation::pane_of(i.target, &self.model).filter(|_| i.action == Action::RerunPane) {
            if self.panes.get(id).is_some_and(|slot| has_redacted_command(slot.spec())) {
                let error = "cannot rerun the pane: its secret was not saved; start it again with the secret";
                return Some(invocation::failure(1, error.to_owned()));
            }
            if let Some(lost) = self.panes.lost_variables(id) {
                let error =
                    format!("cannot rerun the command without {lost}: variables are not saved; use qd run again");
                return Some(invocation::failure(1, error));
            }
        }
        let pid = self.clients.pid(client);
        if let Some(loss) = confirm::unconfirmed_loss(&i, pid, &self.settings, &self.model, &self.panes) {
            return Some(ActionReply::unconfirmed(&loss));
        }
        let request = ScriptRequest {
            client,
            message: request,
            invocation: i,
            caller,
        };
        let (model, settings) = (&self.model, &self.settings);
        if self.scripts.reaches_user_pane(&request, model, settings) {
            return self
                .scripts
                .hold(request, model, &self.clients, settings, &mut self.chrome);
        }
        self.execute_request(request)
    }

    /// Runs a request that needs no confirmation or has it. Returns `None` if the reply comes later.
    pub(super) fn execute_request(&mut self, request: ScriptRequest) -> Option<ActionReply> {
        let ScriptRequest {
            client,
            message: request,
            invocation: i,
            caller,
        } = request;
        let before = self.model.focused();
        self.clients.set_requester(Some(client));
        if invocation::needs_engine(&i, self.clients.has_user())
            && let Some(id) = self.model.focused()
        {
            self.start_if_lazy(id);
        }
        let (first_tab, mut lazy) = (self.model.active_tab().map(|tab| tab.id), self.panes.deferred());
        lazy.retain(|id| self.panes.is_lazy(*id));
        self.panes.begin_request(caller, request.cwd.clone());
        let earlier_messages = self.chrome.messages().total();
        let result = self.perform(None, i.clone());
        if let (Ok(_), Some(origin), Some(before), Some(after)) =
            (&result, request.from_pane, before, self.model.focused())
        {
            self.scripts.note_action(PaneId(origin), &i.action, before, after);
        }
        let created = result.as_ref().ok().and_then(|done| done.created_pane);
        if let Some(pane) = created {
            let caller = request.from_pane.map(PaneId);
            self.origins.note_caller(pane, caller, &mut self.model, &self.panes);
        }
        let has_ended_root_view = result.is_ok() && i.action == Action::Session(SessionOp::EndRootView);
        let mut reply = invocation::reply_to(&request, &i.action, result);
        for id in self.panes.end_request(&mut reply) {
            self.remove_pane(id);
        }
        // The caller does not see the screen, where an invalid configuration or rule is reported.
        let errors = Vec::from_iter(self.chrome.messages().errors_since(earlier_messages));
        if has_ended_root_view {
            // Panes are meant to lose root's files.
            reply.status = 0;
        } else if reply.status == 0 && !errors.is_empty() {
            (reply.status, reply.error) = (1, errors.join("\n"));
        }
        // A script gets the lazy panes of the tab that it went to as they are configured.
        let (tab, name) = (self.model.active_tab().map(|tab| tab.id), i.action.name());
        if tab != first_tab || name.starts_with("go-to-tab") || name == "focus-pane-id" {
            lazy.retain(|id| self.model.pane_tab(*id) == tab);
            lazy.into_iter().for_each(|id| self.start_if_lazy(id));
        }
        self.clients.set_requester(None);
        // Save before replying, so that an acknowledged change survives a crash.
        self.save_state();
        if self.finish_action(Some(client)) || self.plugins.delay_reply(client) || self.root.is_awaited_by(client) {
            return None;
        }
        let awaited = created.zip(invocation::wait_condition(&i.action));
        let Some((pane, until)) = awaited else {
            return Some(reply);
        };
        // The pane was refused, so it will never have an exit status.
        if !reply.error.is_empty() && self.panes.get(pane).is_none_or(|slot| !slot.is_alive()) {
            reply.status = EXIT_NOT_STARTED;
            return Some(reply);
        }
        if reply.status != 0 {
            return Some(reply);
        }
        self.clients.wait_for(client, pane, until);
        None
    }

    /// Starts the last action's background part, if any. The result goes to the `waiting` client, or else to a toast.
    pub(super) fn finish_action(&mut self, waiting: Option<u32>) -> bool {
        let Some(task) = self.event_loop.take_task() else {
            return false;
        };
        self.in_background(task, move |session, result| match (waiting, result) {
            (Some(client), result) => session.clients.reply(client, invocation::reply(result)),
            (None, Ok(message)) => session.chrome.report(Level::Info, message),
            (None, Err(error)) => session.chrome.report(Level::Error, error),
        });
        true
    }

    /// Applies an action to the model and carries out the effects.
    pub(super) fn perform(&mut self, client: Option<u32>, mut i: Invocation) -> Result<ActionOutput> {
        invocation::open_first_floating(&mut i, &self.model);
        companions::reuse_tab(&mut i.action, &self.model);
        if self.settings.is_replay() && !replay::allows(&i.action) {
            return Err(Error::ReadOnly);
        }
        guard::check_action(&i.action)?;
        if invocation::cwd_of(&mut i.action).is_some_and(|cwd| cwd.as_deref() == Some("")) {
            return Err("invalid --cwd: the path is empty".into());
        }
        invocation::resolve_named_paths(&mut i.action, &self.panes.focused_dir(&self.model, &self.settings));
        if let Some(cwd @ None) = invocation::cwd_of(&mut i.action) {
            let inherited = self.model.focused().and_then(|id| self.panes.cwd(id));
            *cwd = inherited.map(|dir| dir.to_string_lossy().into_owned());
        }
        self.model.set_zellij_navigation(self.settings.keymap().is_sticky());
        let (mut done, mut effects, mut delegated) = (ActionOutput::default(), Vec::new(), Vec::new());
        for effect in self.model.apply(&i)? {
            match effect {
                Effect::Delegate(action) => delegated.push(action),
                Effect::Created { pane, tab } => {
                    (done.created_pane, done.created_tab) = (done.created_pane.or(pane), done.created_tab.or(tab));
                }
                other => effects.push(other),
            }
        }
        // A new pane or tab leaves the layout of the other tabs as it is.
        let adds_pane = matches!(
            i.action,
            Action::NewPane { .. } | Action::NewTab { .. } | Action::Arrange(Arrange::Open(_))
        );
        let added = done.created_pane.filter(|_| adds_pane);
        self.run_effects_in(added.and_then(|pane| self.model.pane_tab(pane)), effects);
        // An action on a pane that names only a tab means that tab's focused pane.
        let target = |model: &qd_mux::Model| i.target.pane.or_else(|| Some(model.tab(i.target.tab?)?.focused));
        let addressed = target(&self.model).filter(|_| !delegated.is_empty());
        match (addressed, &i.action) {
            (Some(pane), Action::DumpScreen { .. }) => self.start_for_reading(pane),
            (Some(pane), action) if !invocation::describes_session(action) => self.start_if_lazy(pane),
            _ => {}
        }
        // A list that covered a running pane has closed by now.
        i.target.pane = addressed
            .filter(|pane| self.panes.contains(*pane))
            .or_else(|| target(&self.model));
        for action in delegated {
            done.output.push_str(&self.delegated(client, &action, i.target)?);
        }
        Ok(done)
    }

    /// Runs an action that the model has left to the session, and returns its output.
    fn delegated(&mut self, client: Option<u32>, action: &Action, target: Target) -> Result<String> {
        let pane = self.panes.resolve(target.pane, &self.model);
        match action {
            Action::Plugin(op) => return self.plugin_op(client, op, target),
            Action::Op(op) => return self.pane_op(*op, target),
            Action::Arrange(Arrange::OverrideLayout {
                scope: qd_mux::Scope::ActiveTab,
                ..
            }) if target
                .pane
                .is_some_and(|id| self.model.pane_tab(id) != self.model.active_tab().map(|tab| tab.id)) =>
            {
                return Err("cannot override the layout of a tab that is not active; go to it first".into());
            }
            Action::Arrange(op) => return self.arrange(op, pane),
            Action::Console(op) => {
                if let ConsoleOp::Add(rule) = op {
                    let ends = ["from", "to"].map(|end| self.records.find_source(rule.settings.get(end)?));
                    ends.into_iter().flatten().for_each(|id| self.start_if_lazy(id));
                }
                return self.console_op(op, pane?);
            }
            Action::Session(op) => return self.session_op(client, op, pane),
            Action::SendLeader => {
                let leader = self.settings.keymap().leader().ok_or("there is no leader key")?;
                self.update_pane(pane?, |pane| pane.act(&Action::SendKeys(vec![leader])))??;
            }
            Action::RerunPane => self.restart_pane(pane?)?,
            Action::DumpScreen { path, full, styling } => match (pane?, path.clone()) {
                (id, path) if self.panes.has_history(id) => self.dump_rebuilt(id, path),
                (id, path) if self.settings.is_replay() => self.event_loop.set_task(self.records.dump(id, path)?),
                (id, path) => return self.panes.dump(id, path, *full, *styling),
            },
            Action::PaneMenu => self.open_pane_menu(pane?)?,
            Action::Detach => match client {
                Some(id) => self.detach_client(id, "detached"),
                None if !self.clients.has_attached() => return Err(Error::NoClient),
                None => {
                    for id in self.clients.ids(Client::is_attached) {
                        self.detach_client(id, "detached from the command line");
                    }
                }
            },
            Action::Quit => self.end_session(None),
            Action::ReloadConfig => self.reload(),
            Action::SetTheme(name) => self.set_theme(name.clone())?,
            Action::CycleHints => self.settings.cycle_hints(),
            Action::DumpLayout => return Ok(qd_config::write_layout(&self.panes.current_layout(&self.model))),
            Action::ListPanes(f) => return Ok(status::list_panes(*f, &mut self.model, &self.panes, &self.clients)),
            Action::ListTabs(f) => return Ok(status::list_tabs(*f, &self.model)),
            Action::ListClients(f) => return Ok(status::list_clients(*f, &self.model, &self.clients)),
            Action::ListCommands(f) => return Ok(status::list_commands(*f)),
            Action::Messages if self.clients.requester().is_some() || !self.clients.has_attached() => {
                let messages = self.chrome.messages().iter();
                return Ok(messages.map(|message| format!("{}\n", message.text)).collect());
            }
            Action::Palette
            | Action::CommandLine
            | Action::Help
            | Action::Messages
            | Action::PanePicker
            | Action::TabPicker
            | Action::SessionPicker
            | Action::ThemePicker
            | Action::LeaderPicker
            | Action::LastPicker
            | Action::SearchEverything
            | Action::NewPanePicker
            | Action::RenamePanePrompt
            | Action::RenameTabPrompt => self.open_view(action)?,
            _ => self.act_on_contents(pane?, action)?,
        }
        Ok(String::new())
    }

    /// Views open their own menu on `a`. Terminals and recorded screens get the session's, and others handle the action.
    fn open_pane_menu(&mut self, id: PaneId) -> Result<()> {
        let slot = self.panes.get(id).ok_or(Error::PaneNotFound(id))?;
        if !self.is_rewound(id) && slot.spec().kind != PaneSpec::TERMINAL {
            if !slot.navigates() {
                return Ok(self.update_pane(id, |pane| pane.act(&Action::PaneMenu))??);
            }
            if self.input_to(id, &InputEvent::Key(KeyEvent::new(Key::Char('a'), Mods::empty()))) {
                return Ok(());
            }
        }
        self.chrome.open(pickers::pane_menu());
        Ok(())
    }

    /// Runs `dump-screen` for a pane with a history, also if no client shows it.
    fn dump_rebuilt(&mut self, id: PaneId, path: Option<String>) {
        let post = self.event_loop.poster();
        let request = move |reply: std::sync::mpsc::Sender<_>| {
            post(Box::new(move |session| drop(reply.send(session.rebuilt_text(id)))))
        };
        self.event_loop
            .set_task(Box::new(move || record::await_dump(request, path)));
    }

    fn pane_op(&mut self, op: PaneOp, target: Target) -> Result<String> {
        match op {
            PaneOp::EditScrollback => {
                let id = self.panes.resolve(target.pane, &self.model)?;
                let editor = self.panes.scrollback_editor(id, &self.model, &self.settings)?;
                let mut open = invocation::open(editor, PanePosition::InPlace { close_replaced: false });
                self.avoid_missing_dir(&mut open);
                self.perform(None, on_pane(id, open))?;
            }
            PaneOp::SaveSession => self.save_session()?,
            PaneOp::AreFloatingPanesVisible => {
                let tab = invocation::target_tab(target, &self.model).ok_or(Error::NoTab)?;
                return Ok(format!("{}\n", tab.shows_floating()));
            }
            PaneOp::QueryTabNames => {
                return Ok(self.model.tabs().iter().map(|tab| format!("{}\n", tab.name)).collect());
            }
            PaneOp::SetDarkTheme | PaneOp::SetLightTheme | PaneOp::ToggleTheme => {
                self.set_theme(self.settings.theme_variant(op)?)?
            }
            // The model handles the others.
            _ => {}
        }
        Ok(String::new())
    }

    /// Starts one of qd's own commands, which needs no directory, in `/` if the one that it would inherit is gone.
    pub(super) fn avoid_missing_dir(&self, action: &mut Action) {
        if let Some(cwd @ None) = invocation::cwd_of(action) {
            let focused = self.model.focused().and_then(|id| self.panes.cwd(id));
            let dir = focused.or_else(|| self.settings.expand_paths(&PaneSpec::default()).cwd.map(Into::into));
            if dir.is_some_and(|dir| is_gone(&dir)) {
                *cwd = Some("/".to_owned());
            }
        }
    }

    pub(super) fn save_session(&mut self) -> Result<()> {
        let snapshot = || persist::snapshot(&self.model, &mut self.panes, &self.records, &self.settings);
        self.persist.archive_now(&self.settings, snapshot)
    }

    fn arrange(&mut self, op: &Arrange, pane: Result<PaneId>) -> Result<String> {
        let mut output = String::new();
        match op {
            Arrange::OverrideLayout {
                from, surplus, scope, ..
            } => {
                let layout = self.read_layout(from)?;
                self.change_model(|model| model.override_layout(&layout, *surplus, *scope));
            }
            Arrange::NewTab { name, cwd, from } => {
                let mut layout = self.read_layout(from)?;
                if let Some(dir) = cwd {
                    invocation::resolve_layout_dirs(&mut layout, dir.as_ref());
                }
                layout.set_cwd(cwd.as_ref());
                if let Some(first) = layout.tabs.first_mut().filter(|_| name.is_some()) {
                    first.name.clone_from(name);
                }
                let effects = self.model.open(&layout);
                output.extend(effects.iter().filter_map(|effect| match effect {
                    Effect::Created { tab: Some(tab), .. } => Some(format!("{tab}\n")),
                    _ => None,
                }));
                self.run_effects(effects);
            }
            Arrange::Pipe(command) => {
                let dir = Some(self.panes.caller_dir(&self.model, &self.settings));
                self.panes
                    .pipe(pane?, command.clone().map(|command| OutputPipe { command, dir }))?;
            }
            Arrange::CurrentTab(format) => output = status::current_tab(*format, &self.model)?,
            // The model handles the others.
            _ => {}
        }
        Ok(output)
    }

    /// Reads a layout, reports its warnings, and holds back the tabs that depend on the machine.
    pub(super) fn read_layout(&mut self, source: &LayoutSource) -> Result<LayoutSpec> {
        let found = self.settings.layout(source)?;
        let mut layout = found.layout;
        if found.forbids_saving {
            self.settings.forbid_saving();
        }
        self.chrome.report_warnings("the layout", found.warnings);
        self.panes.hold_detected_tabs(&mut layout, &self.model);
        self.detect_tabs();
        Ok(layout)
    }

    fn session_op(&mut self, client: Option<u32>, op: &SessionOp, pane: Result<PaneId>) -> Result<String> {
        match op {
            SessionOp::ListBuffers => return Ok(self.chrome.buffers().list()),
            SessionOp::BufferPicker => self.chrome.buffers().picker().map(|picker| self.chrome.open(picker))?,
            SessionOp::PasteBuffer(index) => {
                let (pane, data) = (pane?, self.chrome.buffers().get(*index)?.into());
                match client.filter(|_| self.model.focused() == Some(pane)) {
                    // A client's paste is guarded like one from its terminal.
                    Some(client) => self.on_paste(client, data),
                    None => self.input_to_synced(pane, &InputEvent::Paste(data)),
                }
            }
            SessionOp::Report(screens) => self.write_report(*screens)?,
            SessionOp::Rename(name) => self.rename_session(name)?,
            SessionOp::RenamePrompt => self.chrome.open(prompts::rename_session(self.settings.name())),
            SessionOp::Switch(name) => {
                qd_sockets::check_name(name)?;
                if name == self.settings.name() {
                    return Err("already in this session".into());
                }
                let client = client.or(self.clients.last_typist()).ok_or(Error::NoClient)?;
                self.switch_client(client, name, CreateMode::New);
            }
            SessionOp::RootView => {
                let wake = self.event_loop.waker();
                self.root.start(client, wake, &self.clients, &mut self.chrome)?;
            }
            SessionOp::EndRootView => {
                self.root.end();
                self.poll_root();
            }
            SessionOp::GoToIncident => self.go_to_incident()?,
            SessionOp::ClientPicker => {
                let own = client.or(self.clients.current()).filter(|_| self.clients.has_user());
                let picker = pickers::clients(own.ok_or(Error::NoClient)?, &self.clients, &self.model);
                self.chrome.open(picker);
            }
            SessionOp::DetachOtherClients => {
                let own = client.or(self.clients.last_typist()).ok_or(Error::NoClient)?;
                self.detach_clients(own, |id| id != own);
            }
        }
        Ok(String::new())
    }

    /// Ends the running session with this name (default: this one).
    pub(super) fn end_session(&mut self, name: Option<&str>) {
        match name.filter(|name| *name != self.settings.name()) {
            Some(other) => sessions::send_request(other, qd_proto::Purpose::Kill, &self.settings, &mut self.chrome),
            None => self.event_loop.end("the session was ended"),
        }
    }

    /// Renames this session. Its old name becomes free.
    pub(super) fn rename_session(&mut self, new: &str) -> Result<()> {
        let old = self.settings.name().to_owned();
        if new != old {
            self.persist.check_name_is_free(new, &self.settings)?;
            self.clients.rename_claim(new, &mut self.settings)?;
            self.persist.rename(new, &self.settings);
            self.settings.rename(new);
            self.model.set_name(new);
            self.records.configure(&self.settings, &mut self.chrome);
            self.chrome.touch();
            self.emit("session-renamed", |_, _| json!({ "before": old }));
        }
        Ok(())
    }

    /// Reloads the configuration and applies it to every part.
    pub(super) fn reload(&mut self) {
        let is_valid = self.settings.reload(&mut self.chrome);
        self.records.configure(&self.settings, &mut self.chrome);
        self.settings.adapt_theme(self.clients.is_light(), &mut self.chrome);
        self.renderer.set_theme(self.settings.theme());
        self.panes.configure(&self.settings);
        let frames = self.settings.frames();
        self.change_model(|model| model.set_frames(frames));
        if is_valid {
            self.chrome.report(Level::Info, "the configuration was reread");
        }
        self.touch_all();
    }

    fn set_theme(&mut self, name: String) -> Result<()> {
        self.preview_theme(&name)?;
        self.settings.keep_theme(name);
        Ok(())
    }

    pub(super) fn preview_theme(&mut self, name: &str) -> Result<()> {
        self.settings.preview_theme(name)?;
        self.renderer.set_theme(self.settings.theme());
        self.touch_all();
        Ok(())
    }
}
