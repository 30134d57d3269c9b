//! Routes client messages. Keys go, in order of arrival, to the top overlay, the keymap or the focused pane.

use std::time::Instant;

use qd_mux::{Action, KeyOutcome, Mode, PaneId, PluginOp, SessionOp, Verb};
use qd_proto::{Attach, AttachMode, CallerEnvironment, ClientMsg, CreateMode, Purpose, ServerMsg};
use qd_recorder::Query;
use qd_tty::{InputEvent, Key, KeyEvent, KeyKind, Mods, MouseEvent, MouseKind};
use serde_json::json;
use tracing::debug;

use super::Session;
use crate::{
    builtin::Timeline,
    chrome::{Level, MouseCommand, relative_to},
    clients::{Client, Connection, Incoming, Stage, is_user_input},
    invocation::{on_pane, reply},
    overlays::{closes_on_leader, confirm, pickers},
    panes::Slot,
    quit::{Destination, is_quit_key},
    record::TimeKey,
    root, status,
    temporary::VIEW_VARIABLE,
};

/// Returns whether a read-only client leaves with this event.
fn ends_watching(event: &InputEvent) -> bool {
    matches!(event, InputEvent::Key(key) if is_quit_key(key))
}

impl Session {
    pub(super) fn on_client(&mut self, id: u32, is_readable: bool, is_writable: bool) {
        let Some(client) = self.clients.get_mut(id) else { return };
        let mut connection = if is_writable { client.flush() } else { Connection::Open };
        if is_readable && connection == Connection::Open {
            connection = client.read();
            while let Some(incoming) = self.clients.get_mut(id).and_then(Client::next_message) {
                match incoming {
                    Incoming::Message(message, caller) => self.on_message(id, message, caller),
                    Incoming::Control(request) => {
                        let (state, chrome) = (self.event_loop.state(), &mut self.chrome);
                        let response =
                            self.upgrade
                                .control(request, state, &self.model, &self.panes, &self.clients, chrome);
                        if let Some(client) = self.clients.get_mut(id) {
                            client.send_last_line(&response);
                        }
                    }
                }
            }
            self.clients.accept_loan(id);
            self.select_client(None);
        }
        self.after_client(id, connection);
    }

    /// Handles a client's terminal that is writable again or closed.
    pub(super) fn on_tty(&mut self, id: u32) {
        if let Some(connection) = self.clients.get_mut(id).map(Client::resume_write) {
            self.after_client(id, connection);
        }
    }

    /// Handles input on a lent terminal.
    pub(super) fn on_keys(&mut self, id: u32) {
        let Some(events) = self.clients.get_mut(id).and_then(Client::read_keys) else {
            return;
        };
        self.on_message(id, ClientMsg::Input(events), None);
        self.select_client(None);
        self.after_client(id, Connection::Open);
    }

    /// Activates a client's view, or else that of the client that typed last.
    pub(super) fn select_client(&mut self, id: Option<u32>) {
        self.clients.select(id, &mut self.model, &mut self.chrome);
    }

    /// Updates a client's epoll interest, or drops it if it has finished.
    pub(super) fn after_client(&mut self, id: u32, connection: Connection) {
        if !self.clients.is_finished(id, connection) {
            return;
        }
        self.clients.remove_view(id, &mut self.model, &mut self.chrome);
        self.renderer.remove(id);
        if self.clients.remove(id) {
            debug!(client = id, "left");
            self.after_leaving();
        }
    }

    /// Adapts to the remaining clients. Ends a replay without any, or a session that only shows the session list.
    fn after_leaving(&mut self) {
        self.clients.follow_agent();
        self.fit_to_clients();
        if self.settings.is_welcome() {
            self.event_loop.end("a session was chosen");
        } else if self.settings.is_replay() && !self.clients.has_attached() {
            self.event_loop.end("the replay was closed");
        } else if self.settings.is_temporary() && !self.clients.has_user() {
            self.event_loop.end("its client has left");
        }
        self.chrome.touch();
    }

    fn on_message(&mut self, id: u32, message: ClientMsg, caller: Option<CallerEnvironment>) {
        self.select_client(Some(id));
        let Some(client) = self.clients.get_mut(id) else { return };
        match (client.stage(), message) {
            (Stage::Opening, ClientMsg::Open(purpose)) => self.on_open(id, purpose, caller),
            (Stage::Attached(_), ClientMsg::Ack(n)) => client.ack(n, Instant::now()),
            (Stage::Attached(_), ClientMsg::Caps(caps)) => {
                let has_new_background = client.set_caps(caps);
                self.renderer.reset(id, client, self.settings.theme());
                if has_new_background {
                    self.settings.adapt_theme(caps.light, &mut self.chrome);
                    self.renderer.set_theme(self.settings.theme());
                    self.update_color_scheme();
                }
            }
            (Stage::Attached(_), ClientMsg::Repaint) => self.renderer.reset(id, client, self.settings.theme()),
            (Stage::Attached(_), ClientMsg::Direct(tty)) => client.borrow_tty(&tty),
            (Stage::Attached(_), ClientMsg::Own(bytes)) => client.push_extra(&bytes),
            (Stage::Attached(_), ClientMsg::Resize(size)) => {
                client.set_size(size);
                self.renderer.reset(id, client, self.settings.theme());
                self.fit_to_clients();
                // Other clients show whether this one limits their size.
                self.chrome.touch();
            }
            (Stage::Attached(AttachMode::Interactive), ClientMsg::Input(events)) => {
                self.clients.note_typing(id);
                if events.iter().any(is_user_input) && self.clients.note_use(id, Instant::now()) {
                    self.fit_to_clients();
                    self.chrome.touch();
                }
                for event in events {
                    let before = self.model.focused();
                    let is_typed = matches!(
                        event,
                        InputEvent::Key(KeyEvent {
                            kind: KeyKind::Press,
                            ..
                        })
                    );
                    self.on_event(id, event);
                    if is_typed || before != self.model.focused() {
                        self.scripts.note_user_input(before, self.model.focused());
                    }
                    self.notice_time();
                }
            }
            (Stage::Attached(AttachMode::ReadOnly), ClientMsg::Input(events)) => {
                if events.iter().any(ends_watching) {
                    self.detach_client(id, "watched the session");
                }
            }
            (Stage::Listening, ClientMsg::Pipe(payload)) => self.on_pipe_message(id, &payload),
            (Stage::Listening, ClientMsg::Detach) => self.answer_pipe(id),
            (Stage::Attached(_), ClientMsg::Detach) => self.detach_client(id, "detached"),
            (_, other) => debug!(client = id, "ignored an unexpected message: {other:?}"),
        }
    }

    fn on_open(&mut self, id: u32, purpose: Purpose, caller: Option<CallerEnvironment>) {
        let response = match purpose {
            Purpose::Attach(attach) => return self.attach(id, attach),
            Purpose::Subscribe(wants) => return self.clients.subscribe(id, wants),
            Purpose::Pipe { name, from_pane } => return self.clients.open_pipe(id, name, from_pane),
            Purpose::Info => ServerMsg::Info(status::info(&self.model, &self.panes, &self.clients, &self.settings)),
            Purpose::Kill => {
                self.event_loop.end("the session was ended from the command line");
                ServerMsg::Action(reply(Ok(String::new())))
            }
            Purpose::Environment(variables) => {
                self.clients.update_variables(id, &variables, &self.settings);
                ServerMsg::Action(reply(Ok(String::new())))
            }
            Purpose::Guide(text) => {
                self.chrome.set_guide(&text);
                ServerMsg::Action(reply(Ok(String::new())))
            }
            Purpose::Action(request) => {
                self.open_layout();
                let Some(reply) = self.run_request(id, request, caller) else {
                    return;
                };
                ServerMsg::Action(reply)
            }
        };
        self.clients.send_last(id, &response);
    }

    /// Forwards a `qd pipe` message to plugins, subscribers and hooks.
    fn on_pipe_message(&mut self, id: u32, payload: &str) {
        let Some((name, pane)) = self.clients.pipe(id) else {
            return;
        };
        let deliveries = self.plugins.broadcast(id, &name, payload, &self.panes)
            + self.emit("pipe", |_, _| json!({ "name": name, "payload": payload, "pane": pane }));
        self.clients.count_deliveries(id, deliveries);
    }

    fn answer_pipe(&mut self, id: u32) {
        if !self.plugins.delay_reply(id) {
            let result = match self.clients.count_deliveries(id, 0) {
                0 => Err("no subscribers: run qd subscribe --event pipe, or add a hook on \"pipe\"".into()),
                _ => Ok(String::new()),
            };
            self.clients.send_last(id, &ServerMsg::Action(reply(result)));
        }
    }

    fn attach(&mut self, id: u32, mut attach: Attach) {
        attach.mode = crate::guard::attach_mode(&attach);
        if attach.env.iter().any(|(name, _)| name == VIEW_VARIABLE) {
            self.origins.claim(id);
        }
        for other in self.clients.ids(|client| attach.exclusive && client.is_attached()) {
            self.detach_client(other, "another client took the session over");
        }
        self.clients
            .attach(id, attach, &mut self.model, &self.settings, &mut self.chrome);
        self.clients
            .get(id)
            .inspect(|client| self.renderer.add(id, client, &self.settings));
        self.emit("client-attached", |clients, model| clients.describe(id, model));
        self.fit_to_clients();
        self.open_layout();
        self.detect_tabs();
        self.fit_to_clients();
        self.chrome.touch();
    }

    pub(super) fn detach_client(&mut self, id: u32, cause: &str) {
        let flag = if self.clients.is_watcher(id) { "-r " } else { "" };
        self.clients.remove_view(id, &mut self.model, &mut self.chrome);
        self.emit("client-detached", |clients, model| clients.describe(id, model));
        let reason = match self.settings.replay() {
            Some(_) => "the replay is closed".to_owned(),
            None => format!("{cause}: qd attach {flag}{} reattaches", self.settings.name()),
        };
        self.clients.send_last(id, &ServerMsg::Detached { reason });
        self.after_leaving();
    }

    /// Detaches the chosen clients on behalf of the client `own`, and reports which those were.
    pub(super) fn detach_clients(&mut self, own: u32, is_chosen: impl Fn(u32) -> bool) {
        let mut labels = Vec::new();
        for id in self.clients.ids(Client::is_attached) {
            if is_chosen(id) {
                labels.extend(self.clients.get(id).map(Client::label));
                self.detach_client(
                    id,
                    if id == own {
                        "detached"
                    } else {
                        "detached by another client"
                    },
                );
            }
        }
        if labels.is_empty() {
            self.chrome.toast(Level::Info, "there is no such client to detach");
        } else if !is_chosen(own) {
            self.chrome
                .report(Level::Info, format!("detached {}", labels.join(", ")));
        }
    }

    /// Sends a client to another session.
    pub(super) fn switch_client(&mut self, id: u32, name: &str, make: CreateMode) {
        if self.settings.is_temporary() {
            return self.chrome.toast(
                Level::Warn,
                "cannot switch sessions from here: quit, then run qd attach",
            );
        }
        self.clients.remove_view(id, &mut self.model, &mut self.chrome);
        let session = name.to_owned();
        self.clients.send_last(id, &ServerMsg::Switch { session, make });
        self.after_client(id, Connection::Open);
        self.after_leaving();
    }

    fn on_event(&mut self, client: u32, event: InputEvent) {
        match event {
            InputEvent::Key(key) => self.on_key(client, &key),
            InputEvent::Mouse(mouse) => self.on_mouse(client, &mouse),
            InputEvent::Paste(data) => self.on_paste(client, data),
            InputEvent::Unknown(_) if !self.is_raw() => {}
            InputEvent::Unknown(_) | InputEvent::FocusGained | InputEvent::FocusLost => {
                if let Some(pane) = self.model.focused() {
                    self.input_to(pane, &event);
                }
            }
        }
    }

    /// Returns whether input goes straight to a program.
    fn is_raw(&self) -> bool {
        !self.chrome.has_overlay() && matches!(self.model.mode(), Mode::Raw | Mode::Lock)
    }

    fn on_key(&mut self, client: u32, key: &KeyEvent) {
        qd_core::input_priority::key_pressed();
        if !self.chrome.has_password_prompt() {
            self.plugins.note_key(&self.panes);
        }
        if key.kind == KeyKind::Release {
            if let Some(pane) = self.model.focused().filter(|_| self.is_raw()) {
                self.input_to_synced(pane, &InputEvent::Key(*key));
            }
            return;
        }
        if matches!(self.chrome.overlays(), [only] if closes_on_leader(only))
            && self.settings.keymap().leader() == Some(key.chord())
        {
            self.overlay_outcome(client, qd_ui::Outcome::Close);
        }
        if let Some(outcome) = self.chrome.top().map(|top| top.key(key)) {
            return self.overlay_outcome(client, outcome);
        }
        let before = self.model.mode();
        if before == Mode::Copy && self.copy_key(key) {
            return;
        }
        match self.look_up(key) {
            KeyOutcome::Forward => self.key_to_pane(client, key),
            KeyOutcome::Run(actions) => self.run_actions(client, &actions),
            KeyOutcome::RunThenForward(actions) => {
                self.run_actions(client, &actions);
                self.key_to_pane(client, key);
            }
            KeyOutcome::Swallow => self.chrome.touch(),
            KeyOutcome::Unbound => self
                .chrome
                .toast(Level::Info, format!("{} does nothing here", key.chord())),
        }
        let mode = self.model.mode();
        if mode != before {
            if before == Mode::Copy || mode == Mode::Copy {
                self.panes.follow_mode(mode, &self.model);
            }
            self.chrome.touch();
        }
    }

    /// Passes a key to the keymap.
    fn look_up(&mut self, key: &KeyEvent) -> KeyOutcome {
        let (mode, keymap) = (self.model.mode(), self.settings.keymap());
        // Ctrl-Shift with a letter is its own key where it is bound, and otherwise the same as without Shift.
        let mut shifted = key.chord();
        shifted.mods |= key.mods & Mods::SHIFT;
        let is_bound = keymap.get(mode, &shifted).is_some() || keymap.leader() == Some(shifted);
        let mut outcome = self.model.key(&if is_bound { shifted } else { key.chord() }, keymap);
        // Configurations bind keys such as Enter to plugins, and these keys must work where the plugin is missing.
        if let KeyOutcome::Run(actions) = &mut outcome
            && !actions.is_empty()
        {
            actions.retain(|action| {
                let Action::Plugin(PluginOp::Message(message)) = action else {
                    return true;
                };
                self.plugins
                    .has_receiver(message, &self.model, &self.panes, &self.settings, &mut self.chrome)
            });
            if actions.is_empty() && matches!(mode, Mode::Raw | Mode::Lock | Mode::Nav) {
                return KeyOutcome::Forward;
            }
        }
        outcome
    }

    /// Gives copy mode a count or a key that it waits for. Returns whether the key was used.
    fn copy_key(&mut self, key: &KeyEvent) -> bool {
        let Some(id) = self.model.focused() else { return false };
        let is_bound = self.settings.keymap().get(Mode::Copy, &key.chord()).is_some();
        match self.panes.screen(id).map(|screen| screen.copy_key(key, is_bound)) {
            None | Some(Ok(false)) => return false,
            Some(Ok(true)) => {}
            Some(Err(error)) => self.chrome.toast(Level::Info, error),
        }
        self.panes.touch(id);
        self.after_update(id);
        true
    }

    /// Sends a key to the focused pane. In an exited or crashed pane, it may rerun or close it.
    fn key_to_pane(&mut self, client: u32, key: &KeyEvent) {
        let Some(id) = self.model.focused() else { return };
        if self.is_rewound(id) {
            let viewer = self.clients.current();
            let result = self.records.rewound_key(id, key, viewer, &self.model, &mut self.chrome);
            if !self.finish_time_key(client, result) {
                self.shared_verb(client, id, key);
            }
            return;
        }
        // A placeholder or an exited program has no keys of its own. Ctrl-C closes those that have exited.
        let is_inert = |slot: &Slot| {
            if slot.is_alive() {
                slot.is_deferred() && !slot.navigates()
            } else {
                !key.mods.contains(Mods::CTRL)
            }
        };
        if self.panes.get(id).is_some_and(is_inert) && self.quit_key(client, id, key) {
            return;
        }
        let Some(slot) = self.panes.get(id) else { return };
        let (crashed, dead) = (slot.crash().is_some(), slot.pane().is_dead());
        match (key.key, key.mods) {
            (Key::Char('r'), mods) if crashed && mods.is_empty() => self.run_actions(client, &[Action::RerunPane]),
            (Key::Enter, _) if dead && !crashed => self.run_actions(client, &[Action::RerunPane]),
            (Key::Char('c'), Mods::CTRL) if dead || crashed => self.run_actions(client, &[Action::ClosePane]),
            (Key::Esc, _) if (dead || crashed) && self.model.opener(id).is_some() => self.leave_view(client, id),
            _ if slot.navigates() && !slot.pane().controls().prompts() => {
                if self.input_to(id, &InputEvent::Key(*key)) {
                    return;
                }
                let is_back = key.key == Key::Esc && key.kind == KeyKind::Press;
                if is_back && self.panes.covers_choice(id, &self.model) {
                    self.run_invocation(client, &on_pane(id, Action::ClosePane));
                } else if is_back
                    && !self.settings.is_replay()
                    && let Some(list) = self.panes.list_over(id, &self.model)
                {
                    self.cover_focused(list);
                } else {
                    self.shared_verb(client, id, key);
                }
            }
            // A guest's console needs Esc itself.
            (Key::Char(']'), Mods::CTRL)
                if key.kind == KeyKind::Press
                    && let Some(list) = self.panes.list_over(id, &self.model) =>
            {
                self.cover_focused(list)
            }
            _ if dead && root::is_root_key(key, id, &self.panes) => {
                self.run_actions(client, &[SessionOp::RootView.into()])
            }
            _ => self.input_to_synced(id, &InputEvent::Key(*key)),
        }
    }

    /// Returns whether the key was used.
    fn finish_time_key(&mut self, client: u32, result: TimeKey) -> bool {
        match result {
            TimeKey::Unused => return false,
            TimeKey::Handled => {}
            TimeKey::Quit => self.detach_client(client, "detached"),
            TimeKey::Copy(text) => self.copy_out(&text),
        }
        true
    }

    /// Handles a key that a pane in NAV mode did not use ([`qd_mux::VERBS`]).
    fn shared_verb(&mut self, client: u32, pane: PaneId, key: &KeyEvent) {
        if self.panes.has_history(pane) && self.finish_time_key(client, self.records.history_key(key)) {
            return;
        }
        if self.quit_key(client, pane, key) {
            return;
        }
        if root::is_root_key(key, pane, &self.panes) {
            return self.run_actions(client, &[SessionOp::RootView.into()]);
        }
        let Some(verb) = Verb::of(&key.chord()) else { return };
        let is_live = !self.settings.is_replay() && !self.is_rewound(pane);
        if verb.key == "l"
            && is_live
            && let Some(action) = self.panes.process_logs(pane)
        {
            if let Some(action) = self.chrome.check(action) {
                self.perform_for_pane(pane, action);
            }
            return;
        }
        match (verb.action, verb.key) {
            (Some(action), _) => self.run_named(client, action),
            (None, "a") => self.chrome.open(pickers::pane_menu()),
            (None, "/") => {
                let opened =
                    self.open_timeline(&Query::source_term(self.records.source_of(pane)), Timeline::type_filter);
                self.chrome.check(opened);
            }
            (None, "Esc") => self.leave_view(client, pane),
            (None, "Enter" | "Tab") => {}
            (None, key) => self
                .chrome
                .toast(Level::Info, format!("{key} ({}): not here", verb.name)),
        }
    }

    fn quit_destination(&self, client: u32, id: PaneId) -> Option<Destination> {
        let (model, panes) = (&self.model, &self.panes);
        self.origins
            .destination(client, id, model, panes, &self.followed, &self.settings)
    }

    /// Returns the label of `q` in the bar, if it leaves the focused pane.
    pub(super) fn quit_label(&self, client: u32) -> Option<&'static str> {
        let has_keys = matches!(self.model.mode(), Mode::Raw | Mode::Nav | Mode::Lock) && !self.chrome.has_overlay();
        let id = self.model.focused().filter(|id| has_keys && !self.is_rewound(*id))?;
        self.quit_destination(client, id)?
            .label(id, &self.panes, &self.settings)
    }

    /// Handles a key that a view has not used. Returns whether it was one that leaves the view.
    fn quit_key(&mut self, client: u32, id: PaneId, key: &KeyEvent) -> bool {
        let Some(destination) = self.quit_destination(client, id).filter(|_| is_quit_key(key)) else {
            return false;
        };
        let is_tool = self.settings.tool().is_some();
        match destination {
            Destination::Exit => self.run_actions(client, &[Action::Detach]),
            _ if is_tool && key.mods.contains(Mods::CTRL) => self.run_actions(client, &[Action::Detach]),
            Destination::Leader(leader) => self.run_actions(client, &[Action::FocusPane(leader)]),
            Destination::OtherTab => self.close_if_idle(client, id),
            Destination::Outside => {
                self.close_if_idle(client, id);
                self.origins.release(client);
                self.detach_client(client, "detached");
            }
            Destination::Caller(pane) | Destination::Opener(pane) => {
                self.close_if_idle(client, id);
                if self.model.pane(pane).is_some() && self.model.focused() != Some(pane) {
                    // Fails if another pane covers it, in which case the focus stays where the model has put it.
                    let _covered = self.perform(Some(client), Action::FocusPane(pane).into());
                }
            }
        }
        true
    }

    fn close_if_idle(&mut self, client: u32, id: PaneId) {
        if let Some(work) = self.panes.work_in(id, &self.model, &self.settings) {
            self.chrome.toast(Level::Info, format!("{work} keeps running"));
        } else if self.panes.count(&self.model) > 1 {
            self.run_confirmed(client, &on_pane(id, Action::ClosePane));
        } else {
            self.chrome.toast(Level::Info, "this is the session's last pane");
        }
    }

    /// Returns to the pane in which a key opened this one. It is closed, unless it serves clients or runs a guest.
    /// A companion returns to its leader, and stays open.
    fn leave_view(&mut self, client: u32, id: PaneId) {
        if let Some(leader) = self.followed.leader_of(id) {
            return self.run_actions(client, &[Action::FocusPane(leader)]);
        }
        let Some(opener) = self.model.opener(id) else { return };
        let is_running = self.panes.pane(id).is_some_and(|pane| !pane.is_dead());
        let is_serving = is_running && self.panes.kind(id).is_some_and(|kind| kind.has_handover_state);
        if self.model.pane(opener).is_some() {
            self.run_actions(client, &[Action::FocusPane(opener)]);
        }
        // Closing the last pane would end the session.
        if !is_serving && self.panes.count(&self.model) > 1 {
            self.run_invocation(client, &on_pane(id, Action::ClosePane));
        }
    }

    pub(super) fn on_paste(&mut self, client: u32, data: Vec<u8>) {
        if let Some(outcome) = self.chrome.top().map(|top| top.paste(&String::from_utf8_lossy(&data))) {
            return self.overlay_outcome(client, outcome);
        }
        let Some(id) = self.model.focused() else { return };
        let is_guarded = self.settings.config().paste_guard.is_on();
        let is_risky = |screen: &mut dyn qd_pane::Screen| screen.paste_needs_confirmation(&data);
        let targets = self.panes.input_targets(id, &self.model);
        if self.is_rewound(id) {
            self.chrome
                .toast(Level::Warn, "cannot paste into a recorded screen: Esc returns to live");
        } else if is_guarded && targets.iter().any(|id| self.panes.screen(*id).is_some_and(is_risky)) {
            self.chrome.open(confirm::paste(id, data));
        } else {
            self.input_to_synced(id, &InputEvent::Paste(data));
        }
    }

    fn on_mouse(&mut self, client: u32, event: &MouseEvent) {
        if let Some(outcome) = self.chrome.top().map(|top| top.mouse(event)) {
            return self.overlay_outcome(client, outcome);
        }
        let id = match self.chrome.mouse().interpret(event, &self.model) {
            None => return,
            Some(MouseCommand::Run(actions)) => return self.run_actions(client, &actions),
            Some(MouseCommand::MoveBorder(border)) => {
                return self.change_model(|model| model.move_border(&border, (event.col, event.row)));
            }
            Some(MouseCommand::SendToPane(id)) => id,
            Some(MouseCommand::Enter(id, part)) => {
                if matches!(event.kind, MouseKind::Press(_))
                    && self.model.focused() != Some(id)
                    && let Ok(effects) = self.model.apply(&Action::FocusPane(id).into())
                {
                    self.run_effects(effects);
                }
                if !self.chrome.mouse().enter(id, part, event, &self.model) {
                    return;
                }
                id
            }
        };
        if let Some(event) = relative_to(id, event, &self.model).filter(|_| !self.is_rewound(id)) {
            self.input_to(id, &InputEvent::Mouse(event));
        }
    }
}
