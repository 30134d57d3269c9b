//! Handles client messages. Keys go, in order of arrival, to the top overlay, the keymap or the focused pane.

use std::time::Instant;

use qd_mux::{Action, KeyOutcome, Mode, PaneId, PluginOp};
use qd_proto::{ActionReply, Attach, AttachMode, ClientMsg, Control, Hello, ProtoError, Purpose, ServerMsg};
use qd_tty::{InputEvent, Key, KeyEvent, KeyKind, Mods};
use tracing::{debug, warn};

use crate::{
    client::Stage,
    events::Subscription,
    messages::Level,
    session::{RunState, Session},
};

/// The name under which a client passes its `--layout` among its environment variables.
pub const LAYOUT_VARIABLE: &str = "QD_LAYOUT";

/// Returns whether an overlay looks like a pane, so that users expect the leader to work in it.
fn closes_on_leader(overlay: &dyn std::any::Any) -> bool {
    if overlay.is::<crate::searching::SearchOverlay>() {
        return true;
    }
    overlay.is::<crate::builtin::Timeline>() || overlay.is::<crate::ops::Board>()
}

impl Session {
    /// Handles every complete message from a client.
    pub(crate) fn read_messages(&mut self, id: u32) {
        loop {
            let Some(c) = self.clients.get_mut(&id) else { return };
            if c.stage == Stage::Greeting
                && let Some(asked) = Control::parse(c.input.rest())
            {
                if let Some((asked, n)) = asked {
                    c.input.skip(n);
                    self.on_control(id, asked);
                }
                return;
            }
            let msg = match c.stage {
                Stage::Greeting => match Hello::parse(c.input.rest()) {
                    Ok(None) => return,
                    Ok(Some((hello, n))) => {
                        c.input.skip(n);
                        // The client reads our handshake, reports the mismatch and disconnects.
                        c.stage = if hello.check().is_ok() {
                            Stage::Opening
                        } else {
                            Stage::Closing
                        };
                        continue;
                    }
                    Err(e) => Err(e),
                },
                Stage::Closing => return,
                _ => c
                    .input
                    .take_msg_with_trailer::<ClientMsg, qd_proto::CallerEnvironment>(),
            };
            match msg {
                Ok(Some((msg, environment))) => {
                    self.env.callers.received = environment;
                    self.on_message(id, msg);
                    self.env.callers.received = None;
                }
                Ok(None) => return,
                Err(e) => {
                    self.bad_client(id, &e);
                    return;
                }
            }
        }
    }

    fn bad_client(&mut self, id: u32, e: &ProtoError) {
        warn!(client = id, "dropped: {e}");
        if let Some(c) = self.clients.get_mut(&id) {
            c.send_last(&ServerMsg::Refused { reason: e.to_string() });
        }
    }

    pub(crate) fn on_message(&mut self, id: u32, msg: ClientMsg) {
        self.select_client(id);
        let Some(c) = self.clients.get_mut(&id) else { return };
        match (c.stage, msg) {
            (Stage::Opening, ClientMsg::Open(purpose)) => self.on_open(id, purpose),
            (Stage::Attached(_), ClientMsg::Ack(n)) => c.ack(n, Instant::now()),
            (Stage::Attached(_), ClientMsg::Caps(caps)) => {
                let light = caps.light != c.caps.light && caps.light.is_some();
                c.set_caps(caps, &self.theme);
                if light {
                    if let Some(t) = crate::themes::theme_of(&self.config, caps.light, &mut self.messages) {
                        self.theme = t;
                    }
                    for c in self.clients.values_mut() {
                        c.set_theme(&self.theme);
                    }
                    self.update_color_scheme();
                }
            }
            (Stage::Attached(_), ClientMsg::Repaint) => c.repaint(),
            (Stage::Attached(_), ClientMsg::Direct(tty)) => c.borrow_tty(&tty),
            (Stage::Attached(_), ClientMsg::Own(bytes)) => c.push_extra(&bytes),
            (Stage::Attached(_), ClientMsg::Resize(size)) => {
                c.set_size(size);
                c.painter.invalidate();
                self.fit_to_clients();
            }
            (Stage::Attached(AttachMode::Interactive), ClientMsg::Input(events)) => {
                if self.last_typist.replace(id) != Some(id) {
                    self.follow_agent();
                }
                for e in events {
                    self.on_event(id, e);
                    self.notice_time();
                }
            }
            (Stage::Attached(AttachMode::ReadOnly), ClientMsg::Input(events)) => {
                let leave = events.iter().any(|e| matches!(e, InputEvent::Key(k)
                    if k.kind == KeyKind::Press && (k.key == Key::Char('q') || (k.key == Key::Char('c') && k.mods == Mods::CTRL))));
                if leave {
                    self.detach_client(id, "watched the session");
                }
            }
            (Stage::Listening, ClientMsg::Pipe(payload)) => self.piped(id, &payload),
            (Stage::Listening, ClientMsg::Detach) => self.answer_pipe(id),
            (Stage::Attached(_), ClientMsg::Detach) => self.detach_client(id, "detached"),
            (_, other) => debug!(client = id, "ignored an unexpected message: {other:?}"),
        }
    }

    fn on_open(&mut self, id: u32, purpose: Purpose) {
        match purpose {
            Purpose::Attach(a) => self.attach(id, a),
            Purpose::Info => {
                let info = self.info();
                self.answer(id, &ServerMsg::Info(info));
            }
            Purpose::Kill => {
                self.answer(
                    id,
                    &ServerMsg::Action(ActionReply {
                        status: 0,
                        output: String::new(),
                        error: String::new(),
                    }),
                );
                self.state = RunState::Ending("the session was ended from the command line".to_owned());
            }
            Purpose::Environment(env) => {
                self.env.update(&env);
                self.record_agent(id, &env);
                let (output, error) = (String::new(), String::new());
                self.answer(
                    id,
                    &ServerMsg::Action(ActionReply {
                        status: 0,
                        output,
                        error,
                    }),
                );
            }
            Purpose::Subscribe(wants) => self.listen(id, Subscription::new(wants)),
            Purpose::Pipe { name, from_pane } => self.listen(id, Subscription::for_pipe(name, from_pane)),
            Purpose::Action(request) => {
                self.open_layout();
                if let Some(reply) = self.run_request(id, &request) {
                    self.answer(id, &ServerMsg::Action(reply));
                }
            }
        }
    }

    /// Forwards a `qd pipe` message to subscribers, hooks and plugins.
    fn piped(&mut self, id: u32, payload: &str) {
        let pipe = self
            .clients
            .get(&id)
            .and_then(|c| c.subscription.as_ref()?.pipe.clone());
        let Some((name, pane)) = pipe else { return };
        let deliveries = self.pipe_to_plugins(id, &name, payload)
            + self.emit(
                "pipe",
                |_| serde_json::json!({ "name": name, "payload": payload, "pane": pane }),
            );
        if let Some(subscription) = self.clients.get_mut(&id).and_then(|c| c.subscription.as_mut()) {
            subscription.deliveries += deliveries;
        }
    }

    fn answer_pipe(&mut self, id: u32) {
        if self.await_plugins(id) {
            return;
        }
        let deliveries = self
            .clients
            .get(&id)
            .and_then(|c| c.subscription.as_ref())
            .map_or(0, |e| e.deliveries);
        let error = if deliveries == 0 {
            "no subscribers: run qd subscribe --event pipe, or add a hook on \"pipe\"".to_owned()
        } else {
            String::new()
        };
        let status = u8::from(deliveries == 0);
        let output = String::new();
        self.answer(id, &ServerMsg::Action(ActionReply { status, output, error }));
    }

    pub(crate) fn answer(&mut self, id: u32, msg: &ServerMsg) {
        if let Some(c) = self.clients.get_mut(&id) {
            c.send_last(msg);
        }
    }

    fn attach(&mut self, id: u32, a: Attach) {
        if a.exclusive {
            let others: Vec<u32> = self
                .clients
                .iter()
                .filter(|(_, c)| c.is_attached())
                .map(|(i, _)| *i)
                .collect();
            for other in others {
                self.detach_client(other, "another client took the session over");
            }
        }
        if a.mode == AttachMode::Interactive {
            self.env.update(&a.env);
            self.record_agent(id, &a.env);
        }
        if let Some(c) = self.clients.get_mut(&id) {
            c.stage = Stage::Attached(a.mode);
            c.tty = a.tty;
            c.remote = a.remote;
            c.set_caps(a.caps, &self.theme);
            c.set_size(a.size);
        }
        if a.mode == AttachMode::Interactive {
            self.add_view(id);
            self.follow_agent();
        }
        let layout = a
            .env
            .iter()
            .find(|(name, _)| name == LAYOUT_VARIABLE)
            .and_then(|(_, value)| value.as_ref());
        if let Some(layout) = layout.filter(|layout| self.options.layout.as_ref() != Some(layout)) {
            self.select_client(id);
            let layout = qd_os::text::shell_quote(layout);
            let text = format!(
                "--layout was not used: the session is running. To add its tabs: qd action new-tab --layout {layout}"
            );
            self.report(Level::Warn, &text);
        }
        self.emit("client-attached", |s| s.client_json(id));
        self.fit_to_clients();
        self.open_layout();
        self.detect_tabs();
        self.fit_to_clients();
        self.touch_chrome();
    }

    pub(crate) fn detach_client(&mut self, id: u32, why: &str) {
        self.remove_view(id);
        self.emit("client-detached", |s| s.client_json(id));
        let Some(c) = self.clients.get_mut(&id) else { return };
        c.send_last(&ServerMsg::Detached {
            reason: match self.options.replay {
                Some(_) => "the replay is closed".to_owned(),
                None => format!("{why}: qd attach {} reattaches", self.name),
            },
        });
        self.follow_agent();
        self.fit_to_clients();
        self.end_welcome();
        self.touch_chrome();
    }

    fn on_event(&mut self, id: u32, e: InputEvent) {
        match e {
            InputEvent::Key(k) => self.on_key(id, &k),
            InputEvent::Mouse(m) => self.on_mouse(id, &m),
            InputEvent::Paste(data) => self.on_paste(id, data),
            InputEvent::FocusGained | InputEvent::FocusLost => {
                if let Some(pane) = self.model.focused() {
                    self.input_to(pane, &e);
                }
            }
            InputEvent::Unknown(_) => {
                if self.overlays.is_empty()
                    && matches!(self.model.mode(), Mode::Raw | Mode::Lock)
                    && let Some(pane) = self.model.focused()
                {
                    self.input_to(pane, &e);
                }
            }
        }
    }

    pub(crate) fn on_key(&mut self, client: u32, k: &KeyEvent) {
        qd_core::courtesy::key_pressed();
        if !self.overlays.iter().any(crate::root::is_password_prompt) {
            self.note_key_for_plugins();
        }
        if let [only] = self.overlays.as_slice()
            && closes_on_leader(&*only.overlay)
            && k.kind != KeyKind::Release
            && self.keymap.leader() == Some(k.chord())
        {
            self.overlay_outcome(client, qd_ui::Outcome::Close);
        }
        if self.overlays.is_empty() {
            if k.kind == KeyKind::Release {
                if matches!(self.model.mode(), Mode::Raw | Mode::Lock)
                    && let Some(pane) = self.model.focused()
                {
                    for pane in self.input_targets(pane) {
                        self.input_to(pane, &InputEvent::Key(*k));
                    }
                }
                return;
            }
            let before = self.model.mode();
            if before == Mode::Copy && self.copy_key(k) {
                return;
            }
            // Ctrl-Shift with a letter is its own key where it is bound, and otherwise the same as without Shift.
            let mut shifted = k.chord();
            shifted.mods |= k.mods & Mods::SHIFT;
            let is_bound = self.keymap.get(before, &shifted).is_some() || self.keymap.leader() == Some(shifted);
            let mut outcome = self
                .model
                .key(&if is_bound { shifted } else { k.chord() }, &self.keymap);
            // Configurations bind keys such as Enter to plugins, and these keys must work where the plugin is missing.
            if let KeyOutcome::Run(actions) = &mut outcome
                && !actions.is_empty()
            {
                actions.retain(|action| match action {
                    Action::Plugin(PluginOp::Message(message)) => self.has_receiver(message),
                    _ => true,
                });
                if actions.is_empty() && matches!(before, Mode::Raw | Mode::Lock | Mode::Nav) {
                    outcome = KeyOutcome::Forward;
                }
            }
            self.key_outcome(client, k, outcome);
            if self.model.mode() != before {
                let mode = self.model.mode();
                if before == Mode::Copy || mode == Mode::Copy {
                    self.mode_changed(mode);
                }
                self.touch_chrome();
            }
        } else if k.kind != KeyKind::Release
            && let Some(top) = self.overlays.last_mut()
        {
            let outcome = top.overlay.key(k);
            self.overlay_outcome(client, outcome);
        }
    }

    /// Gives copy mode a count or a key that it waits for. Returns whether the key was used.
    fn copy_key(&mut self, k: &KeyEvent) -> bool {
        let Some(id) = self.model.focused() else { return false };
        let bound = self.keymap.get(Mode::Copy, &k.chord()).is_some();
        let pane = self.slots.get_mut(&id).and_then(|s| s.pane.screen());
        match pane.map(|t| t.copy_key(k, bound)) {
            None | Some(Ok(false)) => return false,
            Some(Ok(true)) => {}
            Some(Err(why)) => self.toast(Level::Info, &why.to_string()),
        }
        self.touch(id);
        self.after_pane(id);
        self.follow_copy_mode(id);
        true
    }

    fn key_outcome(&mut self, client: u32, k: &KeyEvent, outcome: KeyOutcome) {
        match outcome {
            KeyOutcome::Forward => self.key_to_pane(client, k),
            KeyOutcome::Run(actions) => self.run_actions(client, &actions),
            KeyOutcome::RunThenForward(actions) => {
                self.run_actions(client, &actions);
                self.key_to_pane(client, k);
            }
            KeyOutcome::Swallow => self.touch_chrome(),
            KeyOutcome::Unbound => {
                let text = format!("{} does nothing here", k.chord());
                self.toast(Level::Info, &text);
            }
        }
    }

    /// Sends a key to the focused pane. In an exited or crashed pane, it may rerun or close it.
    fn key_to_pane(&mut self, client: u32, k: &KeyEvent) {
        let Some(id) = self.model.focused() else { return };
        if self.is_rewound(id) {
            return self.rewound_key(client, id, k);
        }
        let Some(s) = self.slots.get(&id) else { return };
        let (crashed, dead) = (s.crashed.is_some(), s.pane.is_dead());
        let action = match (k.key, k.mods) {
            (Key::Char('r'), m) if crashed && m.is_empty() => Some(Action::RerunPane),
            (Key::Enter, _) if dead && !crashed => Some(Action::RerunPane),
            (Key::Char('c'), Mods::CTRL) if dead || crashed => Some(Action::ClosePane),
            _ => None,
        };
        match action {
            Some(a) => self.run_actions(client, &[a]),
            None if (dead || crashed) && k.key == Key::Esc && self.model.opener(id).is_some() => {
                self.leave_view(client, id);
            }
            None if self.navigates(id) && !s.pane.prompts() => {
                if !self.input_to(id, &InputEvent::Key(*k)) && !self.return_to_choice(client, id, k) {
                    self.shared_verb(client, id, k);
                }
            }
            None => {
                if dead && self.root_key(client, id, k) {
                    return;
                }
                for id in self.input_targets(id) {
                    self.input_to(id, &InputEvent::Key(*k));
                }
            }
        }
    }

    pub(crate) fn on_paste(&mut self, client: u32, data: Vec<u8>) {
        if let Some(top) = self.overlays.last_mut() {
            let outcome = top.overlay.paste(&String::from_utf8_lossy(&data));
            self.overlay_outcome(client, outcome);
            return;
        }
        let Some(id) = self.model.focused() else { return };
        if self.is_rewound(id) {
            return self.toast(Level::Warn, "cannot paste into a recorded screen: Esc returns to live");
        }
        let guard = self.config.paste_guard.is_on();
        let ask = guard
            && self
                .slots
                .get_mut(&id)
                .and_then(|s| s.pane.screen())
                .is_some_and(|t| t.paste_needs_confirmation(&data));
        if ask {
            self.confirm_paste(id, data);
        } else {
            self.paste_into(id, data);
        }
    }

    pub(crate) fn paste_into(&mut self, id: PaneId, data: Vec<u8>) {
        for id in self.input_targets(id) {
            self.input_to(id, &InputEvent::Paste(data.clone()));
        }
    }
}
