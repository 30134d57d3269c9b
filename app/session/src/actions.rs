//! Runs actions. Keys, the palette, the mouse, the `:` line and `qd action` all take this path: destructive actions are
//! confirmed, the model applies the action, and the session carries out the effects.

use qd_mux::{
    Action, ApplyError, Arrange, Effect, Extent, FocusPolicy, Invocation, LayoutSource, PaneId, PaneOp, Styling, TabId,
};
use qd_pane::Pane;
use qd_proto::{ActionReply, ActionRequest};

use crate::{
    lists::list_commands,
    messages::Level,
    overlays::Purpose,
    session::{RunState, Session},
    slots::guarded,
};

#[derive(Debug, Default)]
pub(crate) struct ActionOutput {
    pub(crate) output: String,
    pub(crate) created_pane: Option<PaneId>,
    pub(crate) created_tab: Option<TabId>,
}

#[derive(Debug, thiserror::Error)]
enum ActionError {
    #[error(transparent)]
    Model(#[from] ApplyError),
    #[error("{0}")]
    Session(String),
}

impl From<String> for ActionError {
    fn from(message: String) -> Self {
        Self::Session(message)
    }
}

impl Session {
    /// Returns the state that decides which commands are enabled.
    pub(crate) fn context(&self) -> qd_mux::Context {
        let mut ctx = self.model.context();
        if let Some(s) = self.model.focused().and_then(|id| self.slots.get(&id)) {
            ctx.scrolled = s.pane.is_scrolled();
            ctx.has_selection = s.pane.has_selection();
            ctx.focused_dead = s.pane.is_dead() || s.crashed.is_some();
        }
        ctx
    }

    /// Runs a user's actions in order. A failure is shown, and skips the rest unless the keymap is sticky.
    pub(crate) fn run_actions(&mut self, client: u32, actions: &[Action]) {
        for a in actions {
            if !self.run_invocation(client, &a.clone().into()) && !self.keymap.is_sticky() {
                return;
            }
        }
    }

    /// Runs an action, or asks for confirmation if it would lose something. Returns false if it failed.
    pub(crate) fn run_invocation(&mut self, client: u32, i: &Invocation) -> bool {
        if self.confirm_danger(i) {
            return true;
        }
        self.run_confirmed(client, i)
    }

    pub(crate) fn run_confirmed(&mut self, client: u32, i: &Invocation) -> bool {
        match self.perform(Some(client), i) {
            Ok(done) => {
                self.finish_action(None);
                if !done.output.is_empty() {
                    let lines = done
                        .output
                        .lines()
                        .map(|l| qd_ui::ViewerLine::new(l, qd_ui::Role::Text))
                        .collect();
                    let title = i.action.name().to_owned();
                    self.open_overlay(Box::new(qd_ui::Viewer::new(title, lines)), Purpose::View);
                }
                true
            }
            Err(why) => {
                self.toast(Level::Warn, &why);
                false
            }
        }
    }

    /// Runs a command by name, prompting for a required argument.
    pub(crate) fn run_named(&mut self, client: u32, name: &str) {
        match Action::parse(name, &[]) {
            Ok(a) => self.run_actions(client, &[a]),
            Err(e) => match qd_mux::command(name).filter(|c| !c.runs_bare()) {
                Some(c) => self.open_argument_prompt(c),
                None => self.report(Level::Error, &e.to_string()),
            },
        }
    }

    pub(crate) fn run_line(&mut self, client: u32, line: &str) {
        let line = line.trim();
        if line.is_empty() {
            return;
        }
        self.command_history.retain(|l| l != line);
        self.command_history.push(line.to_owned());
        let words = match qd_mux::split_words(line) {
            Ok(w) => w,
            Err(e) => return self.report(Level::Error, &format!(":{line}: {e}")),
        };
        match Invocation::parse(&words) {
            Ok(i) => {
                self.run_invocation(client, &i);
            }
            Err(e) => self.report(Level::Error, &format!(":{line}: {e}")),
        }
    }

    /// Runs a `qd action` request. Returns `None` if the reply comes later.
    pub(crate) fn run_request(&mut self, client: u32, r: &ActionRequest) -> Option<ActionReply> {
        let mut i = match Invocation::parse(&r.words) {
            Ok(i) => i,
            Err(e) => {
                return Some(ActionReply {
                    status: 2,
                    output: String::new(),
                    error: e.to_string(),
                });
            }
        };
        let until = match &i.action {
            Action::Arrange(Arrange::Open(o) | Arrange::Edit(o)) => o.until,
            _ => None,
        };
        // A pane that does not take the focus opens next to the pane that sent the request.
        let apart =
            matches!(&i.action, Action::Arrange(Arrange::Open(o) | Arrange::Edit(o)) if o.follow == FocusPolicy::No);
        if apart && i.target == qd_mux::Target::default() {
            i.target.pane = r.from_pane.map(PaneId).filter(|p| self.slots.contains_key(p));
        }
        self.plugins.caller = Some(client);
        let start = self.before_script(&i);
        self.begin_request();
        let (mut reply, pane) = self.run_requested(&mut i, r);
        self.end_request(&mut reply);
        self.after_script(&i, start);
        self.plugins.caller = None;
        // Save before replying, so that an acknowledged change survives a crash.
        self.save_state();
        if self.finish_action(Some(client)) || self.await_plugins(client) || self.awaits_root(client) {
            return None;
        }
        match (until, pane) {
            (Some(until), Some(pane)) if reply.status == 0 => {
                self.wait_for(client, pane, until);
                None
            }
            _ => Some(reply),
        }
    }

    fn run_requested(&mut self, i: &mut Invocation, r: &ActionRequest) -> (ActionReply, Option<PaneId>) {
        let fail = |status: u8, e: String| ActionReply {
            status,
            output: String::new(),
            error: e,
        };
        let needs_cwd = |cwd: &Option<String>| cwd.as_ref().is_none_or(|c| !c.starts_with(['/', '~', '$']));
        let fix = |cwd: &mut Option<String>| {
            if needs_cwd(cwd)
                && let Some(base) = &r.cwd
            {
                let path = cwd
                    .as_ref()
                    .map_or_else(|| base.into(), |c| std::path::Path::new(base).join(c));
                *cwd = Some(path.to_string_lossy().into_owned());
            }
        };
        // A layout file is relative to the caller's directory.
        let near = |from: &mut LayoutSource| {
            if let (LayoutSource::Named(name), Some(base)) = (from, &r.cwd)
                && !name.starts_with(['~', '$'])
                && (name.contains('/') || name.ends_with(".kdl") && std::path::Path::new(base).join(&*name).exists())
            {
                *name = std::path::Path::new(base).join(&*name).to_string_lossy().into_owned();
            }
        };
        match &mut i.action {
            Action::NewPane { spec, .. } => fix(&mut spec.cwd),
            Action::NewTab { spec: Some(spec), .. } => fix(&mut spec.cwd),
            Action::NewTab { cwd, .. } => fix(cwd),
            Action::Arrange(Arrange::Open(o) | Arrange::Edit(o)) => fix(&mut o.spec.cwd),
            Action::Arrange(Arrange::OverrideLayout { from, .. }) => near(from),
            Action::Arrange(Arrange::NewTab { cwd, from, .. }) => {
                fix(cwd);
                near(from);
            }
            Action::Plugin(op) => r
                .cwd
                .iter()
                .for_each(|base| crate::plugins::resolve_against(op, base.as_ref())),
            Action::DumpScreen { path: Some(path), .. } | Action::Console(qd_mux::ConsoleOp::Export { path, .. })
                if !path.starts_with('/') =>
            {
                if let Some(base) = &r.cwd {
                    *path = std::path::Path::new(base).join(&*path).to_string_lossy().into_owned();
                }
            }
            _ => {}
        }
        match self.try_perform(None, i) {
            Ok(done) => {
                let hidden = i.action == Action::Op(PaneOp::AreFloatingPanesVisible) && done.output == "false\n";
                let mut output = done.output;
                match (done.created_pane, done.created_tab) {
                    (Some(p), None) => output = format!("{p}\n"),
                    (_, Some(t)) => output = format!("{t}\n"),
                    _ => {}
                }
                let reply = ActionReply {
                    status: u8::from(hidden),
                    output,
                    error: String::new(),
                };
                (reply, done.created_pane)
            }
            // `resize + left` is zellij's syntax, and zellij ignores a border that cannot move.
            Err(ActionError::Model(ApplyError::NoBorder(_)))
                if r.words.iter().any(|word| word == "+" || word == "-") =>
            {
                (fail(0, String::new()), None)
            }
            Err(e) => (fail(1, e.to_string()), None),
        }
    }

    /// Applies an action to the model and carries out the effects.
    pub(crate) fn perform(&mut self, client: Option<u32>, i: &Invocation) -> Result<ActionOutput, String> {
        self.try_perform(client, i).map_err(|e| e.to_string())
    }

    fn try_perform(&mut self, client: Option<u32>, i: &Invocation) -> Result<ActionOutput, ActionError> {
        let mut i = i.clone();
        self.as_opening(&mut i.action, i.target);
        self.check_read_only(&i.action)?;
        self.inherit_cwd(&mut i.action);
        self.model.set_zellij_navigation(self.keymap.is_sticky());
        let effects = self.model.apply(&i)?;
        let mut done = ActionOutput::default();
        let mut rest = Vec::new();
        let mut delegated = Vec::new();
        for e in effects {
            match e {
                Effect::Delegate(a) => delegated.push(a),
                Effect::Created { pane, tab } => {
                    done.created_pane = done.created_pane.or(pane);
                    done.created_tab = done.created_tab.or(tab);
                }
                other => rest.push(other),
            }
        }
        self.run_effects(rest);
        // An action on a pane that names only a tab means that tab's focused pane.
        let focused = i.target.tab.and_then(|t| self.model.tab(t)).map(|t| t.focused);
        i.target.pane = i.target.pane.or(focused);
        if let Some(pane) = i.target.pane.filter(|_| !delegated.is_empty()) {
            self.start_if_lazy(pane);
        }
        for a in delegated {
            if let Action::Console(qd_mux::ConsoleOp::Add(rule)) = &a {
                for name in ["from", "to"].into_iter().filter_map(|end| rule.settings.get(end)) {
                    self.start_lazy_source(name);
                }
            }
            done.output.push_str(&match &a {
                Action::Plugin(op) => self.plugin_op(client, op, i.target)?,
                Action::Op(op) => self.operate(*op, i.target)?,
                Action::Arrange(a) => self.arrange(a, i.target)?,
                _ => self.delegated(client, &a, i.target.pane)?,
            });
        }
        Ok(done)
    }

    fn inherit_cwd(&self, action: &mut Action) {
        let here = || {
            let s = self.model.focused().and_then(|id| self.slots.get(&id))?;
            let cwd = s.pane.pid().and_then(qd_pane::process_cwd)?;
            Some(cwd.to_string_lossy().into_owned())
        };
        match action {
            Action::NewPane { spec, .. } if spec.cwd.is_none() => spec.cwd = here(),
            Action::NewTab { spec: Some(spec), .. } if spec.cwd.is_none() => spec.cwd = here(),
            Action::NewTab { cwd, spec: None, .. } if cwd.is_none() => *cwd = here(),
            Action::Arrange(Arrange::Open(o) | Arrange::Edit(o)) if o.spec.cwd.is_none() => o.spec.cwd = here(),
            Action::Arrange(Arrange::NewTab { cwd, .. }) if cwd.is_none() => *cwd = here(),
            _ => {}
        }
    }

    pub(crate) fn pane_of(&self, target: Option<PaneId>) -> Result<PaneId, String> {
        match target {
            Some(id) if self.slots.contains_key(&id) => Ok(id),
            Some(id) => Err(format!("pane {id} not found")),
            None => self.model.focused().ok_or_else(|| "there is no pane".to_owned()),
        }
    }

    fn delegated(&mut self, client: Option<u32>, a: &Action, target: Option<PaneId>) -> Result<String, String> {
        match a {
            Action::SendLeader => {
                let leader = self.keymap.leader().ok_or("there is no leader key")?;
                let id = self.pane_of(target)?;
                self.act_on(id, &Action::SendKeys(vec![leader]))?;
            }
            Action::RerunPane => {
                let id = self.pane_of(target)?;
                self.restart_pane(id)?;
            }
            Action::Console(op) => return self.console_op(op, self.pane_of(target)?),
            Action::DumpScreen { path, .. } if self.pane_of(target).is_ok_and(|id| self.has_history(id)) => {
                self.dump_rebuilt(self.pane_of(target)?, path.clone());
            }
            Action::DumpScreen { path, .. } if self.options.replay.is_some() => {
                self.dump_recorded(self.pane_of(target)?, path.clone())?
            }
            Action::PaneMenu
                if self
                    .pane_of(target)
                    .is_ok_and(|id| self.is_rewound(id) || self.slots[&id].spec.kind == qd_mux::PaneSpec::TERMINAL) =>
            {
                self.open_pane_menu()
            }
            // Views open their menu on `a`. Other panes handle the action.
            Action::PaneMenu if self.pane_of(target).is_ok_and(|id| self.navigates(id)) => {
                let key = qd_tty::KeyEvent::new(qd_tty::Key::Char('a'), qd_tty::Mods::empty());
                let id = self.pane_of(target)?;
                if !self.input_to(id, &qd_tty::InputEvent::Key(key)) {
                    self.open_pane_menu();
                }
            }
            Action::Detach => match client {
                Some(id) => self.detach_client(id, "detached"),
                None => {
                    let all: Vec<u32> = self
                        .clients
                        .iter()
                        .filter(|(_, c)| c.is_attached())
                        .map(|(i, _)| *i)
                        .collect();
                    if all.is_empty() {
                        return Err("no client is attached".to_owned());
                    }
                    all.into_iter()
                        .for_each(|id| self.detach_client(id, "detached from the command line"));
                }
            },
            Action::Session(op) => match qd_mux::Extension::from_action(a) {
                Some(extension) => self.root_action(client, extension)?,
                None => return self.session_op(client, op, target),
            },
            Action::Quit => self.state = RunState::Ending("the session was ended".to_owned()),
            Action::ReloadConfig => self.reload(),
            Action::SetTheme(name) => {
                self.set_theme(name)?;
                self.config.theme.clone_from(name);
            }
            Action::CycleHints => {
                self.hints = match self.hints {
                    qd_config::Hints::Full => qd_config::Hints::Short,
                    qd_config::Hints::Short => qd_config::Hints::Off,
                    qd_config::Hints::Off => qd_config::Hints::Full,
                };
                self.touch_chrome();
            }
            Action::DumpScreen { path, full, styling } => {
                return self.dump_screen(target, path.as_deref(), *full, *styling);
            }
            Action::DumpLayout => return Ok(qd_config::write_layout(&self.model.dump_layout())),
            Action::ListPanes(f) => return Ok(self.list_panes(*f)),
            Action::ListTabs(f) => return Ok(self.list_tabs(*f)),
            Action::ListClients(f) => return Ok(self.list_clients(*f)),
            Action::ListCommands(f) => return Ok(list_commands(*f)),
            Action::Messages if !self.clients.values().any(crate::client::Client::is_attached) => {
                return Ok(self
                    .messages
                    .iter()
                    .map(|message| format!("{}\n", message.text))
                    .collect());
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
            | Action::RenameTabPrompt => self.open_view(a)?,
            _ => {
                let id = self.pane_of(target)?;
                self.act_on(id, a)?;
            }
        }
        Ok(String::new())
    }

    pub(crate) fn navigates(&self, id: PaneId) -> bool {
        let slot = self.slots.get(&id);
        slot.is_some_and(|s| s.pane.home() == qd_mux::Mode::Nav)
    }

    fn open_view(&mut self, a: &Action) -> Result<(), String> {
        if !self.clients.values().any(crate::client::Client::is_attached) {
            return Err("no client is attached to show it".to_owned());
        }
        let picker = !matches!(
            a,
            Action::LastPicker | Action::RenamePanePrompt | Action::RenameTabPrompt
        );
        if picker {
            self.last_picker = Some(a.clone());
        }
        match a {
            Action::Palette => self.open_palette(),
            Action::CommandLine => self.open_command_line(),
            Action::Help => self.open_help(),
            Action::Messages => self.open_messages(),
            Action::PanePicker => self.open_pane_picker(),
            Action::TabPicker => self.open_tab_picker(),
            Action::SessionPicker => self.open_session_picker(),
            Action::ThemePicker => self.open_theme_picker(),
            Action::LeaderPicker => self.open_leader_picker(),
            Action::NewPanePicker => self.open_kind_picker(),
            Action::RenamePanePrompt => self.open_rename_pane(),
            Action::RenameTabPrompt => self.open_rename_tab(),
            Action::SearchEverything => self.open_search()?,
            Action::LastPicker => match self.last_picker.clone() {
                Some(last) => return self.open_view(&last),
                None => return Err("no picker has been opened yet".to_owned()),
            },
            _ => {}
        }
        Ok(())
    }

    fn act_on(&mut self, id: PaneId, a: &Action) -> Result<(), String> {
        self.update_pane(id, |pane| pane.act(a))?.map_err(|e| e.to_string())
    }

    /// Calls into a pane under the crash guard, then handles its events and mode changes.
    pub(crate) fn update_pane<R>(&mut self, id: PaneId, update: impl FnOnce(&mut dyn Pane) -> R) -> Result<R, String> {
        let slot = self.slots.get_mut(&id).ok_or_else(|| format!("pane {id} not found"))?;
        if let Some(cause) = &slot.crashed {
            return Err(format!("the pane crashed ({cause}): rerun-pane restarts it"));
        }
        let result = guarded(slot, update);
        slot.generation += 1;
        self.after_pane(id);
        self.follow_copy_mode(id);
        result.ok_or_else(|| "the pane crashed".to_owned())
    }

    /// Updates the mode after a pane may have entered or left copy mode.
    pub(crate) fn follow_copy_mode(&mut self, id: PaneId) {
        let copy_now = self
            .slots
            .get_mut(&id)
            .and_then(|s| s.pane.screen())
            .is_some_and(|t| t.in_copy_mode());
        if self.model.focused() == Some(id) {
            let mode = self.model.mode();
            if copy_now && mode != qd_mux::Mode::Copy {
                self.model.set_mode(qd_mux::Mode::Copy);
            } else if !copy_now && mode == qd_mux::Mode::Copy {
                self.model.set_mode(self.model.base_mode());
            }
        }
        self.touch_chrome();
    }

    /// Restarts a pane's program or engine, or retries a pane that could not be opened.
    pub(crate) fn restart_pane(&mut self, id: PaneId) -> Result<(), String> {
        let Some(s) = self.slots.get_mut(&id) else {
            return Err(format!("pane {id} not found"));
        };
        let crashed = s.crashed.take().is_some();
        if crashed && s.pane.terminal().is_some() && !s.pane.is_dead() {
            // The program still runs. Only drawing failed.
            s.generation += 1;
            self.touch_chrome();
            return Ok(());
        }
        if s.pane.fd().is_none() && s.pane.is_dead() && s.pane.terminal().is_none() {
            self.respawn(id);
            return Ok(());
        }
        self.unwatch(id);
        let result = self.slots.get_mut(&id).and_then(|s| guarded(s, |pane| pane.restart()));
        self.watch(id);
        if let Some(command) = self.slots.get(&id).and_then(|s| s.pipe.clone()) {
            self.pipe(id, Some(command))?;
        }
        self.recolored(id);
        self.model.set_pane_state(id, qd_mux::PaneState::Running);
        self.touch(id);
        self.touch_chrome();
        result.unwrap_or(Ok(())).map_err(|e| e.to_string())
    }

    fn dump_screen(
        &mut self,
        target: Option<PaneId>,
        path: Option<&str>,
        full: Extent,
        styling: Styling,
    ) -> Result<String, String> {
        let id = self.pane_of(target)?;
        let Some(s) = self.slots.get_mut(&id) else {
            return Err(format!("pane {id} not found"));
        };
        let text = guarded(s, |p| {
            if let Some(t) = p.terminal().filter(|_| styling == Styling::Ansi) {
                t.styled_text(full)
            } else if full == Extent::Full {
                p.full_text()
            } else {
                p.screen_text()
            }
        })
        .ok_or("the pane crashed while its text was read")?;
        match path {
            None => Ok(text),
            Some(p) => {
                qd_os::blocking::check_responds(p)
                    .and_then(|()| qd_os::private::write(p, text))
                    .map_err(|e| format!("cannot write {p}: {e}"))?;
                Ok(String::new())
            }
        }
    }
}
