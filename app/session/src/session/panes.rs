//! Carries out the model's effects on panes, and routes the panes' output, events and exits.

use std::sync::Arc;

use qd_bus::Outlet;
use qd_frame::{ColorDepth, Frame};
use qd_mux::{
    Action, Arrange, Effect, FocusPolicy, Invocation, Mode, Model, OpenRequest, PaneId, PanePosition, PaneSpec,
    PaneState, TabId,
};
use qd_pane::{Focus, Pane, PaneEvent, companions::Role};
use qd_tty::InputEvent;
use qd_ui::{Glyphs, ResolvedTheme};
use serde_json::{Value, json};

use super::Session;
use crate::{
    builtin::IdlePane,
    chrome::Level,
    error::Result,
    event_loop::Ready,
    overlays::{new_pane, prompts},
    panes::{
        EXIT_NOT_STARTED, Preparation, Prepared, Progress, SavedTerminal, Slot, Startup, exit_code, keep_choice,
        size_of,
    },
    process::shell_command,
    record::replay_action,
};

fn opened_fields(spec: &PaneSpec) -> Value {
    json!({ "kind": spec.kind, "command": spec.command, "cwd": spec.cwd })
}

impl Session {
    /// Changes the model and carries out the effects.
    pub(super) fn change_model(&mut self, change: impl FnOnce(&mut Model) -> Vec<Effect>) {
        let effects = change(&mut self.model);
        self.run_effects(effects);
    }

    pub(super) fn run_effects(&mut self, effects: Vec<Effect>) {
        self.run_effects_in(None, effects);
    }

    /// Carries out the effects of a change to the layout of one tab (default: any).
    pub(super) fn run_effects_in(&mut self, tab: Option<TabId>, effects: Vec<Effect>) {
        // Before the panes, so that a pipe has their first records.
        self.sync_rules();
        for effect in effects {
            match effect {
                Effect::Spawn { pane, spec } => {
                    let fields = opened_fields(&spec);
                    self.spawn(pane, spec);
                    self.emit_pane("pane-opened", pane, fields);
                }
                Effect::Close { pane } => {
                    self.emit_pane("pane-closed", pane, json!({}));
                    self.close(pane);
                }
                Effect::Relayout => self.relayout(|other| tab.is_none_or(|tab| tab == other)),
                Effect::TabChanged => {
                    self.emit("tab-focused", |clients, model| {
                        let (tab, name) = model.active_tab().map(|tab| (tab.id.0, &tab.name)).unzip();
                        json!({ "tab": tab, "name": name, "client": clients.current() })
                    });
                    self.fit_to_clients();
                    self.touch_all();
                }
                Effect::Redraw => self.touch_all(),
                Effect::FocusChanged { from, to } if from != to => self.focus_changed(from, to),
                Effect::ModeChanged(mode) => {
                    if let Some(id) = self.model.focused().filter(|_| mode == Mode::Copy) {
                        self.freeze(id);
                    }
                    self.panes.follow_mode(mode, &self.model);
                }
                Effect::Recolored(pane) => self.panes.recolor(pane, &self.model),
                Effect::Quit => self.event_loop.end("the last pane was closed"),
                Effect::FocusChanged { .. } | Effect::Delegate(_) | Effect::Created { .. } => {}
            }
        }
        self.chrome.touch();
    }

    pub(super) fn sync_rules(&mut self) {
        self.records
            .sync_rules(&mut self.model, self.panes.registry(), &self.settings, &mut self.chrome);
    }

    /// Gives the panes of the chosen tabs their sizes.
    pub(super) fn relayout(&mut self, is_chosen: impl Fn(TabId) -> bool) {
        self.clients.for_each_tab(&mut self.model, |model, tab| {
            if is_chosen(tab) {
                self.panes.resize_tab(tab, model);
            }
        });
        self.touch_all();
    }

    /// Resizes every tab to the clients that show it.
    pub(super) fn fit_to_clients(&mut self) {
        let resized = self.clients.fit_tabs(&mut self.model);
        if !resized.is_empty() {
            self.relayout(|tab| resized.contains(&tab));
        }
    }

    fn focus_changed(&mut self, from: Option<PaneId>, to: Option<PaneId>) {
        self.panes.note_focus(from, to);
        if let Some(id) = from.filter(|id| !self.clients.has_other_focus(*id, &self.model)) {
            if let Some(slot) = self.panes.get_mut(id) {
                slot.frozen = None;
            }
            self.input_to(id, &InputEvent::FocusLost);
            self.panes.touch(id);
        }
        if let Some(id) = to {
            self.emit_pane("pane-focused", id, json!({ "client": self.clients.current() }));
            self.input_to(id, &InputEvent::FocusGained);
            self.panes.touch(id);
            self.panes.clear_marks(id, &self.model);
        }
        if self.model.mode() == Mode::Copy {
            if let Some(screen) = from.and_then(|id| self.panes.screen(id)) {
                screen.leave_copy();
            }
            self.model.set_mode(self.model.base_mode());
        }
    }

    pub(super) fn update_color_scheme(&mut self) {
        let changed = self.clients.is_light().map(|is_light| self.panes.set_scheme(is_light));
        changed.into_iter().flatten().for_each(|id| self.after_pane(id));
    }

    /// Opens a pane that the model has added. One that cannot be opened shows the error.
    pub(super) fn spawn(&mut self, id: PaneId, spec: PaneSpec) {
        let (spec, saved) = match self.panes.prepare(id, spec, &self.settings) {
            Preparation::Now(spec, saved) => (spec, saved),
            Preparation::Later(slot, state) => {
                self.records.connect(id, slot.spec(), &self.settings);
                if slot.is_deferred() {
                    self.records.suspend_pipes(id);
                }
                return self.install(id, *slot, state);
            }
        };
        let outlet = self.records.connect(id, &spec, &self.settings);
        match self.start_open(id, &spec, &outlet) {
            Progress::Finished(prepared) => self.complete_spawn(id, spec, prepared, saved),
            Progress::Pending(pending) => {
                self.records.suspend_pipes(id);
                let placeholder = self.panes.defer_open(spec, pending, saved);
                self.install(id, placeholder, PaneState::Running);
            }
        }
    }

    /// Gives a pane its slot, or shows why it could not be opened.
    fn complete_spawn(&mut self, id: PaneId, spec: PaneSpec, prepared: Result<Prepared>, saved: SavedTerminal) {
        let opened = self.finish_open(id, &spec, prepared);
        self.records.resume_pipes(id);
        match opened.map_err(|error| error.to_string()) {
            Ok(pane) => self.install(id, Slot::new(pane, spec), PaneState::Running),
            Err(error) => {
                // A companion shows its error in place, each time that the selection returns to it.
                if Role::from_spec(&spec).is_none() {
                    self.chrome.report(Level::Error, &error);
                }
                self.panes.note_failed_start(id, &spec, &error);
                self.clients.fail_waiting(id, EXIT_NOT_STARTED, &error);
                let placeholder = Box::new(IdlePane::failed(&spec.kind, &error));
                self.install(id, Slot::new(placeholder, spec), PaneState::Exited);
            }
        }
        self.panes.restore_terminal(id, saved);
    }

    /// Replaces the placeholder of a pane whose open had stalled.
    fn complete_late_spawn(&mut self, id: PaneId, prepared: Result<Prepared>, saved: SavedTerminal) {
        let Some((spec, placeholder)) = self.panes.take_for_reopening(id) else {
            return;
        };
        self.complete_spawn(id, spec, prepared, saved);
        if let Some(slot) = self.panes.get_mut(id) {
            slot.is_chosen = placeholder.is_chosen;
        }
        self.relayout(|_| true);
        self.after_pane(id);
    }

    /// Runs the part of opening a pane that uses files, on another thread.
    fn start_open(&mut self, id: PaneId, spec: &PaneSpec, outlet: &Arc<Outlet>) -> Progress {
        let kind = self.panes.registry().kind(&spec.kind);
        if kind.is_some_and(|kind| kind.has_control_socket) {
            // A control socket needs a directory.
            self.clients.restore_socket(&mut self.settings);
        }
        let (size, variables) = (size_of(id, &self.model), self.clients.variables());
        let started = self.panes.start(id, spec, size, outlet, &self.settings, variables);
        started.unwrap_or_else(|error| Progress::Finished(Err(error)))
    }

    fn finish_open(&mut self, id: PaneId, spec: &PaneSpec, prepared: Result<Prepared>) -> Result<Box<dyn Pane>> {
        if self.panes.iter().len() == 0 && spec.kind == PaneSpec::TERMINAL {
            // The first shell matters more than a fourth client.
            self.clients.release_reserve();
        }
        let opened = self.panes.finish_open(id, spec, prepared, &self.settings);
        self.clients.refill_reserve();
        opened
    }

    fn install(&mut self, id: PaneId, slot: Slot, state: PaneState) {
        self.panes.install(id, slot, state, &mut self.model, &self.settings);
        self.update_color_scheme();
        self.panes.recolor(id, &self.model);
    }

    /// Adds a pane only if it can be opened. Otherwise the layout is unchanged, and no program sees a resize.
    pub(super) fn add_pane(&mut self, mut spec: PaneSpec) -> Result<()> {
        new_pane::make_name_unique(&mut spec, &self.panes);
        let (before, mut other_effects) = (self.model.clone(), Vec::new());
        for effect in self.model.apply(&new_pane::place_view(spec, &before).into())? {
            let Effect::Spawn { pane: id, spec } = effect else {
                other_effects.push(effect);
                continue;
            };
            let (outlet, fields) = (self.records.connect(id, &spec, &self.settings), opened_fields(&spec));
            let prepared = self.start_open(id, &spec, &outlet).or_cancel();
            match self.finish_open(id, &spec, prepared) {
                Ok(pane) => self.install(id, Slot::new(pane, spec), PaneState::Running),
                Err(error) => {
                    self.records.disconnect(id, &mut self.panes);
                    self.model = before;
                    return Err(error);
                }
            }
            self.emit_pane("pane-opened", id, fields);
        }
        self.run_effects(other_effects);
        Ok(())
    }

    /// Opens a pane that was suspended, was deferred or had failed to open.
    pub(super) fn respawn(&mut self, id: PaneId) {
        if self.panes.is_returned_list(id) {
            self.remove_pane(id);
        } else if let Some((spec, _dropped_afterwards)) = self.panes.take_for_reopening(id) {
            self.spawn(id, spec);
            self.relayout(|_| true);
        }
    }

    /// Restarts a pane's program or engine, or retries a pane that could not be opened.
    pub(super) fn restart_pane(&mut self, id: PaneId) -> Result<()> {
        self.chrome.touch();
        if !self.panes.restart(id, &mut self.model)? {
            self.panes.replace_redacted_command(id, &mut self.model);
            self.respawn(id);
        }
        Ok(())
    }

    fn close(&mut self, id: PaneId) {
        self.clients.pane_closed(id);
        self.records.resume_pipes(id);
        self.records.disconnect(id, &mut self.panes);
        self.panes.close(id, &self.settings);
    }

    /// Closes a pane whose program has ended or could not start.
    pub(super) fn remove_pane(&mut self, id: PaneId) {
        self.change_model(|model| model.remove_pane(id));
        self.close(id);
    }

    /// Opens a pane as configured if it is lazy and has not been opened yet.
    pub(super) fn start_if_lazy(&mut self, id: PaneId) {
        if self.panes.is_lazy(id) {
            self.respawn(id);
        }
    }

    /// Opens a lazy pane for a command that only reads it. A list that a client shows stays on its screen: a proxy, store
    /// or VM starts behind it, and any other pane does not start.
    pub(super) fn start_for_reading(&mut self, id: PaneId) {
        let is_shown = self.clients.has_attached() && self.clients.shows(id, &self.model);
        let covers_it = |other: PaneId| self.model.pane(other).is_some_and(|info| info.covers == Some(id));
        let is_covered = self.panes.iter().any(|(other, _)| covers_it(other));
        if !is_shown || !self.panes.is_choosing(id) || is_covered {
            return self.start_if_lazy(id);
        }
        let Some(list) = self.panes.list_for_lazy(id) else {
            return;
        };
        self.start_if_lazy(id);
        if let Some(slot) = self.panes.get_mut(id) {
            slot.is_chosen = true;
        }
        let request = OpenRequest {
            spec: list,
            spot: PanePosition::InPlace { close_replaced: false },
            follow: FocusPolicy::No,
            until: None,
        };
        let mut cover = Invocation::from(Action::Arrange(Arrange::Open(request)));
        cover.target.pane = Some(id);
        if let Ok(effects) = self.model.apply(&cover) {
            self.run_effects(effects);
        }
    }

    /// Opens the deferred panes that are now shown or chosen, or whose open has finished.
    pub(super) fn start_deferred(&mut self) {
        for id in self.panes.deferred() {
            let is_shown = || self.clients.shows(id, &self.model);
            let step = self.panes.poll_deferred(id, &self.settings, is_shown);
            self.continue_startup(id, step);
        }
    }

    /// Opens a pane over the focused one.
    pub(super) fn cover_focused(&mut self, spec: PaneSpec) {
        if let qd_pane::PaneEvent::Do(action) = qd_pane::choice::cover(spec)
            && let Ok(effects) = self.model.apply(&(*action).into())
        {
            self.run_effects(effects);
        }
    }

    /// Opens a lazy pane for a user, or else its choice.
    fn show_if_lazy(&mut self, id: PaneId) {
        let step = self.panes.show_lazy(id, &self.settings);
        self.continue_startup(id, step);
    }

    fn continue_startup(&mut self, id: PaneId, step: Option<Startup>) {
        match step {
            None => {}
            Some(Startup::Choosing) => self.after_pane(id),
            Some(Startup::Open) => self.respawn(id),
            Some(Startup::Prepared(prepared, saved)) => self.complete_late_spawn(id, prepared, saved),
            Some(Startup::Chosen { original, chosen }) => {
                self.respawn(id);
                if self.panes.pane(id).is_some_and(|pane| pane.is_dead()) {
                    // The choice returns.
                    self.spawn(id, *original);
                    self.show_if_lazy(id);
                } else if let Some(slot) = self.panes.get_mut(id) {
                    slot.is_chosen = true;
                    keep_choice(id, chosen, &mut self.model);
                }
            }
        }
    }

    /// Looks for the subjects of the pending tabs on another thread, if a user is attached.
    pub(super) fn detect_tabs(&mut self) {
        let Some(detect) = self.clients.has_user().then(|| self.panes.start_detection()).flatten() else {
            return;
        };
        self.in_background(detect, |session, found| {
            for tab in session.panes.finish_detection(found) {
                let effects = session.panes.append_tab(tab, &mut session.model);
                session.run_effects(effects);
            }
        });
    }

    /// Sends input to a pane. Returns whether it was used.
    pub(super) fn input_to(&mut self, id: PaneId, event: &InputEvent) -> bool {
        self.show_if_lazy(id);
        let Some(is_used) = self.panes.input(id, event) else {
            return true;
        };
        self.after_pane(id);
        // Keys that were typed ahead belong to the chosen pane.
        let step = self.panes.take_choice(id);
        self.continue_startup(id, step);
        is_used
    }

    /// Sends input to a pane, and to those that are synchronized with it.
    pub(super) fn input_to_synced(&mut self, id: PaneId, event: &InputEvent) {
        for id in self.panes.input_targets(id, &self.model) {
            self.input_to(id, event);
        }
    }

    /// Calls into a pane under the crash guard, then handles its events and mode changes.
    pub(super) fn update_pane<R>(&mut self, id: PaneId, update: impl FnOnce(&mut dyn Pane) -> R) -> Result<R> {
        let result = self.panes.update(id, update)?;
        self.after_update(id);
        Ok(result.ok_or("the pane crashed")?)
    }

    /// Like [`Session::update_pane`], but also for a crashed pane, and without a change of mode. A panic is no error.
    pub(super) fn call_pane(
        &mut self,
        id: PaneId,
        call: impl FnOnce(&mut dyn Pane) -> Result<(), qd_pane::Refused>,
    ) -> Result<()> {
        let result = self.panes.get_mut(id).and_then(|slot| slot.guarded(call));
        self.after_pane(id);
        Ok(result.unwrap_or(Ok(()))?)
    }

    /// Covers a pane that has no screen with a copy of its text, for copy mode.
    fn freeze(&mut self, id: PaneId) {
        let still = self.records.still(id).filter(|_| self.settings.is_replay());
        let recorded = still.map(|slot| slot.pane().screen_text());
        if let Some(slot) = self.panes.get_mut(id)
            && slot.screen().is_none()
        {
            let text = recorded
                .or_else(|| slot.guarded(|pane| pane.copy_text()))
                .unwrap_or_default();
            let (size, options) = (size_of(id, &self.model), self.settings.terminal_options());
            slot.frozen = Some(Box::new(qd_pane::FrozenScreen::new(&text, size, options)));
        }
    }

    /// Passes an action to a pane, or one of copy mode to its frozen screen.
    pub(super) fn act_on_contents(&mut self, id: PaneId, action: &Action) -> Result<()> {
        let is_copy = matches!(action, Action::Copy(_) | Action::SearchScrollback(_));
        if is_copy && self.model.focused() == Some(id) {
            self.freeze(id);
        }
        let frozen = self.panes.get_mut(id).and_then(|slot| slot.frozen.as_mut());
        let Some(frozen) = frozen.filter(|_| is_copy || qd_kit::Scroll::from_action(action).is_some()) else {
            return Ok(self.update_pane(id, |pane| pane.act(action))??);
        };
        let result = frozen.act(action);
        self.panes.touch(id);
        self.after_update(id);
        Ok(result?)
    }

    /// Handles the events of a pane that may have entered or left copy mode.
    pub(super) fn after_update(&mut self, id: PaneId) {
        self.after_pane(id);
        self.panes.follow_copy_mode(id, &mut self.model);
        self.chrome.touch();
    }

    /// Draws a pane off screen and returns its text, or `None` while its state at the time cursor is loading.
    pub(super) fn rebuilt_text(&mut self, id: PaneId) -> Result<Option<String>> {
        let theme = ResolvedTheme::new(self.settings.theme(), ColorDepth::True, Glyphs::Unicode);
        let mut frame = Frame::new(size_of(id, &self.model));
        let area = frame.area();
        let mut draw = |pane: &mut dyn Pane| {
            pane.draw(&mut frame, area, &theme, Focus::Unfocused);
            pane.screen_text()
        };
        // The first draw makes a hidden pane follow the cursor. Only one that starts after the load shows its result.
        self.update_pane(id, &mut draw)?;
        if self.panes.registry().is_loading_history() {
            return Ok(None);
        }
        self.update_pane(id, draw).map(Some)
    }

    pub(super) fn on_pane(&mut self, id: PaneId, ready: Ready, budget: usize) {
        let turn = self.panes.take_turn(id, ready, budget);
        self.after_pane(id);
        if turn.has_output {
            self.persist.archive_soon(&self.settings);
            let is_shown = || self.clients.shows(id, &self.model);
            if self.panes.mark_output(id, &self.settings, is_shown) {
                self.chrome.touch();
            }
        }
        if turn.is_eof {
            self.reap(id);
        }
    }

    /// Handles a pane's events.
    pub(super) fn after_pane(&mut self, id: PaneId) {
        let Some((events, home)) = self.panes.take_events(id) else {
            return;
        };
        events.into_iter().for_each(|event| self.on_pane_event(id, event));
        // A pane can switch between a program's screen and a view.
        if self.model.pane(id).is_some_and(|pane| pane.home != home) {
            self.model.set_base_mode(id, home);
            self.chrome.touch();
        }
    }

    /// Handles the exit of a pane's program, if it has exited.
    fn reap(&mut self, id: PaneId) {
        let Some(code) = self.panes.reap(id).map(exit_code) else {
            return;
        };
        self.clients.program_ended(id, code);
        // A server that takes over finds the exit again, which its predecessor has recorded.
        if self.model.pane(id).is_some_and(|pane| pane.state != PaneState::Exited) {
            self.records.record_end(id, code, None, &mut self.panes);
        }
        let closes = self.panes.closes_on_exit(id);
        self.after_pane(id);
        if closes {
            self.remove_pane(id);
        }
        self.chrome.touch();
    }

    pub(super) fn reap_all(&mut self) {
        let mut last = None;
        while let Some(id) = self.panes.next_exited(last) {
            self.reap(id);
            last = Some(id);
        }
    }

    /// Sends an event with a pane's ID, title and tab.
    pub(super) fn emit_pane(&mut self, name: &str, id: PaneId, mut fields: Value) {
        self.emit(name, |_, model| {
            fields["pane"] = id.0.into();
            fields["title"] = model.pane(id).map(|info| info.label()).unwrap_or_default().into();
            fields["tab"] = model.pane_tab(id).map(|tab| tab.0).into();
            fields
        });
    }

    pub(super) fn on_pane_event(&mut self, id: PaneId, event: PaneEvent) {
        match event {
            PaneEvent::Title(title) => {
                self.model.set_title(id, self.panes.label_sample(id, title));
                self.panes.keep_changed_options(id, &mut self.model);
                self.emit_pane("pane-title", id, json!({}));
                self.chrome.touch();
            }
            PaneEvent::Bell => {
                self.emit_pane("bell", id, json!({}));
                self.clients.ring_bell();
                if self.model.focused() != Some(id) && self.panes.mark_bell(id) {
                    self.chrome.touch();
                }
            }
            PaneEvent::Clipboard(data) => self.copy_out(&String::from_utf8_lossy(&data)),
            PaneEvent::ClipboardQuery => {
                let is_allowed = self.settings.config().osc52_read.is_on();
                if let Some(screen) = self.panes.screen(id).filter(|_| is_allowed) {
                    screen.answer_clipboard(self.chrome.buffers().newest().as_bytes());
                }
            }
            PaneEvent::Copied(text) => self.copied(&text),
            PaneEvent::CopiedMore(text) => {
                let text = format!("{}{text}", self.chrome.buffers().newest());
                self.copied(&text);
            }
            PaneEvent::OpenUrl(url) => self.open_url(&url),
            PaneEvent::Notify { title, body } => {
                self.emit_pane("notification", id, json!({ "heading": title, "text": body }));
                let text = if title.is_empty() {
                    body
                } else {
                    format!("{title}: {body}")
                };
                self.clients.notify(Level::Info, &text, &mut self.chrome);
            }
            PaneEvent::Cwd(path) => self.emit_pane("pane-cwd", id, json!({ "cwd": path })),
            PaneEvent::CommandStarted => self.emit_pane("command-started", id, json!({})),
            PaneEvent::CommandEnded { exit, lasted } => {
                self.records.record_end(id, exit, lasted, &mut self.panes);
                let seconds = lasted.map(|d| d.as_secs_f64());
                self.emit_pane("command-ended", id, json!({ "exit": exit, "seconds": seconds }));
            }
            PaneEvent::Exited(how) => {
                self.emit_pane("pane-exited", id, json!({ "status": how }));
                self.model.set_pane_state(id, PaneState::Exited);
                self.chrome.touch();
            }
            PaneEvent::Do(action) => self.perform_for_pane(id, *action),
            PaneEvent::Go { pane, part, line } => self.go_to(pane, part, line),
            PaneEvent::Recorded { session, at } => {
                let result =
                    replay_action(&session, at, &self.settings).and_then(|action| self.perform(None, action.into()));
                self.chrome.log_failure(result);
            }
            PaneEvent::ToShell(text) => self.send_to_shell(&text),
            PaneEvent::SearchPrompt { back } => self.chrome.open(prompts::search(id, back)),
        }
    }

    /// Runs an action that a pane requested. If it opens a view, Esc there returns to that pane.
    pub(super) fn perform_for_pane(&mut self, opener: PaneId, mut action: Action) {
        let opens_view = matches!(
            &action,
            Action::NewPane { spec, .. } | Action::NewTab { spec: Some(spec), .. } if spec.kind != PaneSpec::TERMINAL
        );
        if !opens_view {
            self.avoid_missing_dir(&mut action);
        }
        let result = self.perform(None, action.into());
        let Some(done) = self.chrome.log_failure(result) else {
            return;
        };
        self.root.inherit(opener, &done, &self.model, &self.panes);
        if let Some(pane) = done.created_pane.filter(|_| opens_view) {
            self.model.set_opener(pane, opener);
        }
    }

    /// Moves the focus for a pane's request. Returns whether that succeeded.
    fn jump_to(&mut self, pane: PaneId) -> bool {
        let result = self.perform(None, Action::FocusPane(pane).into());
        self.chrome.log_failure(result).is_some()
    }

    fn go_to(&mut self, id: PaneId, part: u32, line: u64) {
        if self.jump_to(id) {
            self.panes.touch(id);
            let result = self.call_pane(id, |pane| pane.searchable().go_to(Some(part), line));
            self.after_update(id);
            self.chrome.check(result);
        }
    }

    /// Pastes text at a shell's prompt.
    fn send_to_shell(&mut self, text: &str) {
        let Some(shell) = self.panes.find_shell(&self.model) else {
            return self.chrome.toast(Level::Warn, "there is no shell to send it to");
        };
        if text.contains(['\n', '\r']) {
            // Typing the lines would run them, and joining them would make another command.
            return self.copy_out(text);
        }
        if self.jump_to(shell) {
            self.records.move_cursor(None);
            let line = text.replace('\t', " ").replace(char::is_control, "");
            self.input_to_synced(shell, &InputEvent::Paste(line.into_bytes()));
        }
    }

    /// Copies the text and leaves copy mode.
    fn copied(&mut self, text: &str) {
        self.copy_out(text);
        if self.model.mode() == Mode::Copy {
            self.model.set_mode(self.model.base_mode());
        }
    }

    /// Copies text to a paste buffer and to the clients' clipboards.
    pub(super) fn copy_out(&mut self, text: &str) {
        // Pasted into a shell, this sequence would end the bracketed paste and run the rest.
        let text = &text.replace("\x1b[201~", "\\x1b[201~");
        self.chrome.buffers().push(text);
        self.clients.copy(text, &self.settings);
        self.plugins
            .notify(&qd_plugin_protocol::session::Notification::Copied, &self.panes);
        self.chrome.toast(Level::Info, qd_pane::copied_message(text));
    }

    /// Opens a URL, or else copies it.
    fn open_url(&mut self, url: &str) {
        match self.clients.url_opener(&self.settings) {
            // The opener would read it as an option.
            Some(_) if url.starts_with(['-', '+']) => self.copy_out(url),
            Some(command) => {
                let line = format!("{command} \"$1\"");
                shell_command::run(&line, &[url], &self.clients.variables(), Vec::new());
                self.chrome.toast(Level::Info, format!("opening {url}"));
            }
            None => {
                self.copy_out(url);
                let text = "copied: there is no browser on this machine (set open_command)";
                self.chrome.toast(Level::Info, text);
            }
        }
    }
}
