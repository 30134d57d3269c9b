//! The session manager, which lists running and saved sessions and can switch to, rename, end, delete and create them.
//! Requests to other servers run on other threads.

use qd_kit::format::age;
use qd_mux::SessionOp;
use qd_proto::{ActionRequest, CreateMode, Purpose as Ask, ServerMsg};
use qd_sockets::check_name;
use qd_ui::{Confirm, ConfirmKind, Multi, PickItem, Picker, Prompt, Verb};

use crate::{
    archive::now,
    messages::Level,
    overlays::Purpose,
    session::{RunState, Session, Welcome},
};

pub(crate) const RUNNING_PREFIX: &str = "runs ";
const SAVED_PREFIX: &str = "was ";
const NEW: &str = "new";

impl Session {
    pub(crate) fn open_session_picker(&mut self) {
        let running = self.options.sockets.names().unwrap_or_default();
        let past = self.archiving.archive().all();
        let of = |name: &str| past.iter().find(|(n, _)| n == name).map(|(_, p)| p);
        let mut items = Vec::new();
        for name in running
            .iter()
            .filter(|n| self.options.welcome == Welcome::No || **n != self.name)
        {
            let own = *name == self.name;
            let lines = if own {
                Some(self.summary())
            } else {
                of(name).map(|p| p.summary.clone())
            };
            items.push(PickItem {
                id: format!("{RUNNING_PREFIX}{name}"),
                label: name.clone(),
                detail: if own { "this one".to_owned() } else { String::new() },
                group: "running".to_owned(),
                preview: Some(lines.unwrap_or_default().join("\n")),
                ..PickItem::default()
            });
        }
        for (name, p) in past.iter().filter(|(n, _)| !running.contains(n)) {
            let how = if p.ended { "ended" } else { "lost" };
            items.push(PickItem {
                id: format!("{SAVED_PREFIX}{name}"),
                label: name.clone(),
                detail: format!("{how} {} ago", age(now().saturating_sub(p.saved))),
                group: "saved".to_owned(),
                preview: Some(p.summary.join("\n")),
                ..PickItem::default()
            });
        }
        items.push(PickItem {
            id: NEW.to_owned(),
            label: "new session".to_owned(),
            detail: "asks for a name".to_owned(),
            ..PickItem::default()
        });
        let verb = |key, label: &str| Verb {
            key,
            label: label.to_owned(),
        };
        let picker = Picker::new("sessions", items, Multi::No)
            .with_enter("switch")
            .with_verbs(vec![verb('n', "new"), verb('r', "rename"), verb('D', "end")]);
        self.open_overlay(Box::new(picker), Purpose::Session);
    }

    pub(crate) fn session_chosen(&mut self, client: u32, id: &str, verb: Option<char>) {
        let (runs, was) = (id.strip_prefix(RUNNING_PREFIX), id.strip_prefix(SAVED_PREFIX));
        match (verb, runs.or(was)) {
            (Some('n'), _) | (None, None) => self.ask_session_name("new session: ", "create", Purpose::NewSession),
            (Some('r'), Some(name)) if runs.is_some() => {
                self.ask_session_name("session name: ", "rename", Purpose::RenameSession(name.to_owned()));
            }
            (Some('r'), _) => self.toast(Level::Info, "only a running session can be renamed"),
            (Some(_), Some(name)) => {
                let (question, more) = match runs {
                    Some(_) => (
                        format!("End the session {name} and everything in it?"),
                        "Its tabs stay in the list.",
                    ),
                    None => (
                        format!("Forget the session {name}?"),
                        "It cannot be restored afterwards.",
                    ),
                };
                let confirm = Confirm::new(question, more, ConfirmKind::YesNo);
                self.open_overlay(Box::new(confirm), Purpose::EndSession(id.to_owned()));
            }
            (Some(_), None) => {}
            (None, Some(name)) if name == self.name => self.toast(Level::Info, "already in this session"),
            (None, Some(name)) => {
                let make = if was.is_some() {
                    CreateMode::Past
                } else {
                    CreateMode::No
                };
                self.switch_client(client, name, make);
            }
        }
    }

    fn ask_session_name(&mut self, label: &str, enter: &str, purpose: Purpose) {
        let old = match &purpose {
            Purpose::RenameSession(name) => name.clone(),
            _ => String::new(),
        };
        let p = Prompt::new(label, &old).with_enter(enter);
        self.open_overlay(Box::new(p), purpose);
    }

    /// Ends a running session or deletes a saved one.
    pub(crate) fn end_session(&mut self, id: &str) {
        match (id.strip_prefix(RUNNING_PREFIX), id.strip_prefix(SAVED_PREFIX)) {
            (Some(name), _) if name == self.name => self.state = RunState::Ending("the session was ended".to_owned()),
            (Some(name), _) => self.request_in_background(name, Ask::Kill),
            (_, Some(name)) => self.archiving.archive().forget(name),
            _ => {}
        }
    }

    /// Renames this session, or requests another to rename itself.
    pub(crate) fn rename_any(&mut self, old: &str, new: &str) {
        if old == self.name {
            if let Err(why) = self.rename_session(new) {
                self.toast(Level::Warn, &why);
            }
            return;
        }
        let words = vec!["rename-session".to_owned(), new.to_owned()];
        let request = ActionRequest {
            words,
            cwd: None,
            from_pane: None,
        };
        self.request_in_background(old, Ask::Action(request));
    }

    /// Sends a request to another session's server in the background.
    fn request_in_background(&mut self, name: &str, asked: Ask) {
        let (sockets, name) = (self.options.sockets.clone(), name.to_owned());
        let ask = move || match sockets.ask(&name, asked) {
            Ok(ServerMsg::Action(reply)) if reply.status != 0 => tracing::warn!("{name}: {}", reply.error),
            Ok(_) => {}
            Err(e) => tracing::warn!("{name}: {e}"),
        };
        if std::thread::Builder::new().name("qd-ask".into()).spawn(ask).is_err() {
            self.toast(Level::Error, "cannot start a thread to contact the other session");
        }
    }

    pub(crate) fn session_op(
        &mut self,
        client: Option<u32>,
        op: &SessionOp,
        target: Option<qd_mux::PaneId>,
    ) -> Result<String, String> {
        let done = match op {
            SessionOp::ListBuffers => return Ok(self.buffers.list()),
            SessionOp::BufferPicker => self.open_buffer_picker(),
            SessionOp::PasteBuffer(index) => self.paste_buffer(client, self.pane_of(target)?, *index),
            SessionOp::Rename(name) => self.rename_session(name),
            SessionOp::RenamePrompt => {
                let purpose = Purpose::RenameSession(self.name.clone());
                self.ask_session_name("session name: ", "rename", purpose);
                Ok(())
            }
            SessionOp::Switch(name) => {
                check_name(name).map_err(|e| e.to_string())?;
                if *name == self.name {
                    return Err("already in this session".to_owned());
                }
                let client = client.or(self.last_typist).ok_or("no client is attached")?;
                self.switch_client(client, name, CreateMode::New);
                Ok(())
            }
        };
        done.map(|()| String::new())
    }

    /// Renames this session. The old name leads here until another session claims it.
    fn rename_session(&mut self, new: &str) -> Result<(), String> {
        if new == self.name {
            return Ok(());
        }
        let old = self.name.clone();
        self.rename_claim(new).map_err(|e| e.to_string())?;
        self.archiving.archive().rename(&old, new);
        self.take_name(new);
        self.emit("session-renamed", |_| serde_json::json!({ "before": old }));
        Ok(())
    }

    pub(crate) fn take_name(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        name.clone_into(&mut self.options.name);
        self.model.set_name(name);
        self.configure_recorder();
        self.touch_chrome();
    }

    /// Ends a replay without clients, or a session that only shows the session list.
    pub(crate) fn end_welcome(&mut self) {
        if self.options.replay.is_some() && !self.clients.values().any(crate::client::Client::is_attached) {
            self.state = RunState::Ending("the replay was closed".to_owned());
        }
        if self.options.welcome == Welcome::Yes {
            self.state = RunState::Ending("a session was chosen".to_owned());
        }
    }

    /// Sends a client to another session.
    pub(crate) fn switch_client(&mut self, client: u32, name: &str, make: CreateMode) {
        self.remove_view(client);
        if let Some(c) = self.clients.get_mut(&client) {
            c.send_last(&ServerMsg::Switch {
                session: name.to_owned(),
                make,
            });
            self.after_client(client, false);
            self.follow_agent();
            self.fit_to_clients();
        }
        self.end_welcome();
    }
}
