//! Carrying actions out. An action from a key, the palette, the mouse, the `:` line or `qd action` is the same value and
//! takes this one path: danger is asked about, the model decides, and what it hands back is done here.

use qd_mux::{Action, Arrange, Effect, Extent, Follow, Invocation, LayoutSource, PaneId, PaneOp, Styling, TabId};
use qd_panes::{PaneEvent, SearchDirection};
use qd_proto::{ActionReply, ActionRequest};
use serde_json::json;

use crate::{
    lists::list_commands,
    messages::Level,
    overlays::Purpose,
    session::{Fate, Session},
    slots::guarded,
};

/// What an action leaves behind.
#[derive(Debug, Default)]
pub(crate) struct Done {
    pub(crate) output: String,
    created_pane: Option<PaneId>,
    created_tab: Option<TabId>,
}

impl Session {
    /// What there is, for judging what can be done.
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

    /// Runs one, after asking where something would be lost; answers whether it was done.
    pub(crate) fn run_invocation(&mut self, client: u32, i: &Invocation) -> bool {
        if self.confirm_danger(i) {
            return true;
        }
        self.run_confirmed(client, i)
    }

    /// Runs one without asking.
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
                    self.open_overlay(Box::new(qd_ui::Viewer::new(title, lines)), Purpose::Look);
                }
                true
            }
            Err(why) => {
                self.toast(Level::Warn, &why);
                false
            }
        }
    }

    /// Runs the command of this name, asking for its argument where it needs one.
    pub(crate) fn run_named(&mut self, client: u32, name: &str) {
        match Action::parse(name, &[]) {
            Ok(a) => self.run_actions(client, &[a]),
            Err(e) => match qd_mux::command(name).filter(|c| !c.runs_bare()) {
                Some(c) => self.open_argument_prompt(c),
                None => self.say(Level::Error, &e.to_string()),
            },
        }
    }

    /// Runs a line that was typed.
    pub(crate) fn run_line(&mut self, client: u32, line: &str) {
        let line = line.trim();
        if line.is_empty() {
            return;
        }
        self.command_history.retain(|l| l != line);
        self.command_history.push(line.to_owned());
        let words = match qd_mux::split_words(line) {
            Ok(w) => w,
            Err(e) => return self.say(Level::Error, &format!(":{line}: {e}")),
        };
        match Invocation::parse(&words) {
            Ok(i) => {
                self.run_invocation(client, &i);
            }
            Err(e) => self.say(Level::Error, &format!(":{line}: {e}")),
        }
    }

    /// Runs an action from the command line; without a reply, the command line waits.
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
        // What leaves the focus alone goes beside the pane that asks for it.
        let apart = matches!(&i.action, Action::Arrange(Arrange::Open(o) | Arrange::Edit(o)) if o.follow == Follow::No);
        if apart && i.target == qd_mux::Target::default() {
            i.target.pane = r.from_pane.map(PaneId).filter(|p| self.slots.contains_key(p));
        }
        let (reply, pane) = self.run_requested(&mut i, r);
        // What is acknowledged outlives this server.
        self.write_down();
        if self.finish_action(Some(client)) {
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
        // A layout that is named as a file lies where the command line is.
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
            Action::DumpScreen { path: Some(path), .. } | Action::Console(qd_mux::ConsoleOp::Export { path, .. })
                if !path.starts_with('/') =>
            {
                if let Some(base) = &r.cwd {
                    *path = std::path::Path::new(base).join(&*path).to_string_lossy().into_owned();
                }
            }
            _ => {}
        }
        match self.perform(None, i) {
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
            // `resize + left` is zellij's spelling, and there a border that cannot move is no error.
            Err(e) if e.contains("no border") && r.words.iter().any(|word| word == "+" || word == "-") => {
                (fail(0, String::new()), None)
            }
            Err(e) => (fail(1, e), None),
        }
    }

    /// Gives an action to the model, and does what it hands back.
    pub(crate) fn perform(&mut self, client: Option<u32>, i: &Invocation) -> Result<Done, String> {
        let mut i = i.clone();
        self.as_opening(&mut i.action, i.target);
        self.check_read_only(&i.action)?;
        self.inherit_cwd(&mut i.action);
        self.model.set_zellij_navigation(self.keymap.is_sticky());
        let effects = self.model.apply(&i).map_err(|e| e.to_string())?;
        let mut done = Done::default();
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
        for a in delegated {
            done.output.push_str(&match &a {
                Action::Op(op) => self.operate(*op, i.target)?,
                Action::Arrange(a) => self.arrange(a, i.target)?,
                _ => self.delegated(client, &a, i.target.pane)?,
            });
        }
        Ok(done)
    }

    /// A new pane starts where the focused one is, as shells in a multiplexer do.
    fn inherit_cwd(&self, action: &mut Action) {
        let here = || {
            let s = self.model.focused().and_then(|id| self.slots.get(&id))?;
            let cwd = s.pane.pid().and_then(qd_panes::process_cwd)?;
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
            Some(id) => Err(format!("there is no pane {id}")),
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
            // The menu of our own views is their key `a`; others have an action for it.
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
            Action::Session(op) => return self.session_op(client, op, target),
            Action::Quit => self.fate = Fate::Ending("the session was ended".to_owned()),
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

    /// Whether a pane's keys are those of our own views now.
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
            #[cfg(feature = "search")]
            Action::SearchEverything => self.open_search()?,
            #[cfg(not(feature = "search"))]
            Action::SearchEverything => {
                return Err(qd_panes::missing_engine_error("search").unwrap_or_default());
            }
            Action::LastPicker => match self.last_picker.clone() {
                Some(last) => return self.open_view(&last),
                None => return Err("no picker was opened yet".to_owned()),
            },
            _ => {}
        }
        Ok(())
    }

    /// An action that is a pane's business.
    fn act_on(&mut self, id: PaneId, a: &Action) -> Result<(), String> {
        let Some(s) = self.slots.get_mut(&id) else {
            return Err(format!("there is no pane {id}"));
        };
        if let Some(why) = &s.crashed {
            return Err(format!("the pane crashed ({why}): rerun-pane restarts it"));
        }
        let result = guarded(s, |pane| pane.act(a));
        s.generation += 1;
        self.after_pane(id);
        self.follow_copy_mode(id);
        match result {
            Some(r) => r.map_err(|e| e.to_string()),
            None => Err("the pane crashed".to_owned()),
        }
    }

    /// Takes the mode of the keys after a pane that may have entered copy mode, or left it.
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
                self.model.set_mode(self.model.home());
            }
        }
        self.touch_chrome();
    }

    /// Starts a pane's program or engine again; a pane that could not be opened is tried anew.
    pub(crate) fn restart_pane(&mut self, id: PaneId) -> Result<(), String> {
        let Some(s) = self.slots.get_mut(&id) else {
            return Err(format!("there is no pane {id}"));
        };
        let crashed = s.crashed.take().is_some();
        if crashed && s.pane.terminal().is_some() && !s.pane.is_dead() {
            // The program is well; only the drawing of it had failed.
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

    /// What a pane has to say.
    pub(crate) fn on_pane_event(&mut self, id: PaneId, e: PaneEvent) {
        match e {
            PaneEvent::Title(t) => {
                self.model.set_title(id, t);
                self.emit_pane("pane-title", id, json!({}));
                self.touch_chrome();
            }
            PaneEvent::Bell => {
                self.emit_pane("bell", id, json!({}));
                for c in self.clients.values_mut().filter(|c| c.is_attached()) {
                    c.push_extra(b"\x07");
                }
                if self.model.focused() != Some(id)
                    && let Some(s) = self.slots.get_mut(&id)
                {
                    s.bell = true;
                    self.touch_chrome();
                }
            }
            PaneEvent::Clipboard(data) => self.copy_out(&String::from_utf8_lossy(&data)),
            PaneEvent::ClipboardQuery => {
                if self.config.osc52_read.is_on() {
                    let text = self.buffers.newest().to_owned();
                    if let Some(t) = self.slots.get_mut(&id).and_then(|s| s.pane.screen()) {
                        t.answer_clipboard(text.as_bytes());
                    }
                }
            }
            PaneEvent::Copied(text) => self.copied(&text),
            PaneEvent::CopiedMore(text) => {
                let text = format!("{}{text}", self.buffers.newest());
                self.copied(&text);
            }
            PaneEvent::OpenUrl(url) => self.open_url(&url),
            PaneEvent::Notify { title, body } => {
                self.emit_pane("notification", id, json!({ "heading": title, "text": body }));
                self.notify(&title, &body);
            }
            PaneEvent::Cwd(path) => self.emit_pane("pane-cwd", id, json!({ "cwd": path })),
            PaneEvent::CommandStarted => self.emit_pane("command-started", id, json!({})),
            PaneEvent::CommandEnded { exit, lasted } => {
                self.record_end(id, exit, lasted);
                let seconds = lasted.map(|d| d.as_secs_f64());
                self.emit_pane("command-ended", id, json!({ "exit": exit, "seconds": seconds }));
            }
            PaneEvent::Exited(how) => {
                self.emit_pane("pane-exited", id, json!({ "status": how }));
                self.model.set_pane_state(id, qd_mux::PaneState::Exited);
                self.touch_chrome();
            }
            PaneEvent::Do(action) => {
                if let Err(why) = self.perform(None, &(*action).into()) {
                    self.say(Level::Warn, &why);
                }
            }
            PaneEvent::Go { pane, part, line } => self.go_to(pane, part, line),
            PaneEvent::Recorded { session, at } => {
                if let Err(why) = self.open_recorded(&session, at) {
                    self.say(Level::Warn, &why);
                }
            }
            PaneEvent::ToShell(text) => self.send_to_shell(&text),
            PaneEvent::SearchPrompt { back } => {
                let dir = if back {
                    SearchDirection::Older
                } else {
                    SearchDirection::Newer
                };
                self.open_search_prompt(id, dir);
            }
        }
    }

    /// Engines may have published something: their panes are heard, and drawn anew.
    pub(crate) fn poll_engines(&mut self) {
        let mut heard = Vec::new();
        for (id, s) in &mut self.slots {
            if s.pane.fd().is_none() && !s.pane.is_dead() {
                s.generation += 1;
                heard.push(*id);
            }
        }
        heard.into_iter().for_each(|id| self.after_pane(id));
        #[cfg(feature = "search")]
        self.hear_search();
    }

    /// Copy mode has ended with this.
    fn copied(&mut self, text: &str) {
        self.copy_out(text);
        if self.model.mode() == qd_mux::Mode::Copy {
            self.model.set_mode(self.model.home());
        }
    }

    /// Opens a URL with the configured command, or with the desktop's where there is one; else it is copied.
    fn open_url(&mut self, url: &str) {
        let display = ["WAYLAND_DISPLAY", "DISPLAY"].iter().any(|v| self.env.has(v));
        let command = self
            .config
            .open_command
            .clone()
            .or_else(|| display.then(|| "xdg-open".to_owned()));
        match command {
            // The opener would read it as an option.
            Some(_) if url.starts_with(['-', '+']) => self.copy_out(url),
            Some(command) => {
                crate::beside::run(&format!("{command} \"$1\""), &[url], &self.env.brought(), Vec::new());
                self.toast(Level::Info, &format!("opening {url}"));
            }
            None => {
                self.copy_out(url);
                self.toast(
                    Level::Info,
                    "copied: there is no browser on this machine (open_command names one)",
                );
            }
        }
    }

    /// Puts text on the person's clipboard: by OSC 52 through every terminal, and by the configured command.
    pub(crate) fn copy_out(&mut self, text: &str) {
        use base64::Engine as _;
        // Pasted into a shell, this sequence would end the bracketed paste and run the rest.
        let text = &text.replace("\x1b[201~", "\\x1b[201~");
        self.buffers.push(text);
        let code = base64::engine::general_purpose::STANDARD.encode(text.as_bytes());
        for c in self.clients.values_mut().filter(|c| c.is_interactive()) {
            c.push_extra(format!("\x1b]52;c;{code}\x07").as_bytes());
        }
        if let Some(command) = &self.config.copy_command {
            crate::beside::run(command, &[], &self.env.brought(), text.as_bytes().to_vec());
        }
        let words = qd_panes::copied_words(text);
        self.toast(Level::Info, &words);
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
            return Err(format!("there is no pane {id}"));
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
                qd_os::private::write(p, text).map_err(|e| format!("{p} could not be written: {e}"))?;
                Ok(String::new())
            }
        }
    }
}

/// What runs in a pane beside its shell: the name of a child of the process, or the process itself when it is a command.
pub(crate) fn foreground_child(pid: u32, is_command: bool) -> Option<String> {
    let name = |pid: &str| {
        std::fs::read_to_string(format!("/proc/{pid}/comm"))
            .ok()
            .map(|s| s.trim().to_owned())
    };
    if is_command {
        return name(&pid.to_string());
    }
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().next().and_then(name)
}
