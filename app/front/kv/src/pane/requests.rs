//! Commands to the cluster, and the handling of their responses.

use std::time::Duration;

use qd_core::supervise::{CallError, PendingReply};
use qd_kit::{Confirm, Context, Edited};
use qd_kv_view::{Action as Admin, Answer, Command, CommandError, Entry, Expect, Keyspace, Page, Reply};
use qd_pane::{Refused, change::Change, view::refused};

use super::{
    KvView,
    actions::Action,
    hooks::is_secret,
    value::{self, key_text},
};

/// The delay of a draw that reloads the details or reports a command that could not be sent.
const FOLLOW_UP_DELAY: Duration = Duration::from_millis(50);

pub(super) enum Purpose {
    Page {
        prefix: Vec<u8>,
        is_first: bool,
    },
    Scan,
    Detail,
    Edit(Keyspace),
    Write {
        message: String,
        undo: Option<Box<Write>>,
    },
    Watch(Vec<u8>),
    /// Show it in the status line.
    Report,
}

/// A command in flight. Dropping it discards the response.
pub(super) struct Request {
    reply: Result<PendingReply<Reply>, CallError>,
    pub(super) purpose: Purpose,
    /// The record for when it has ended, if it changes the store.
    change: Option<Change>,
}

/// A conditional put or delete.
#[derive(Clone)]
pub(super) struct Write {
    pub(super) space: Keyspace,
    pub(super) key: Vec<u8>,
    /// `None` deletes the key.
    pub(super) value: Option<Vec<u8>>,
    /// The expected entry. With `None` the key must not exist.
    pub(super) before: Option<Box<Entry>>,
}

pub(super) fn get_latest(space: Keyspace, key: Vec<u8>) -> Command {
    Command::Get { space, key, at: None }
}

impl Write {
    /// Creates the write that deletes an entry, unless it has changed.
    pub(super) fn deleting(space: Keyspace, entry: Box<Entry>) -> Box<Self> {
        Box::new(Self {
            space,
            key: entry.key.clone(),
            value: None,
            before: Some(entry),
        })
    }
    /// Returns the write that reverts this one, unless the old value was truncated. The revision that it expects is
    /// only known from the response.
    fn inverse(&self) -> Option<Box<Write>> {
        let old = self.before.as_deref();
        let written = |value: Vec<u8>| Entry {
            key: self.key.clone(),
            size: Some(value.len() as u64),
            value,
            lease: old.and_then(|entry| entry.lease),
            ..Entry::default()
        };
        old.is_none_or(Entry::is_whole).then(|| {
            Box::new(Write {
                space: self.space,
                key: self.key.clone(),
                value: old.map(|entry| entry.value.clone()),
                before: self.value.clone().map(written).map(Box::new),
            })
        })
    }

    /// Asks whether to write the text that the editor saved.
    pub(super) fn confirm_edit(mut self: Box<Self>, edited: Edited, cx: &mut Context<KvView>) {
        if edited.is_same {
            return cx.info("the value is unchanged; nothing was written");
        }
        let mut text = edited.text;
        // Editors add a final line break.
        if text.ends_with(b"\n") && !self.before.as_ref().is_some_and(|entry| entry.value.ends_with(b"\n")) {
            text.pop();
        }
        let question = format!("write {}, {} bytes?", key_text(&self.key), text.len());
        self.value = Some(text);
        cx.confirm(Confirm::new(question), Action::Write(self));
    }
}

fn into_page(reply: Reply) -> Result<Page, Refused> {
    match reply.map_err(refused)? {
        Answer::Page(page) => Ok(page),
        _ => Err("cannot list keys: unexpected response".into()),
    }
}

fn open_editor(space: Keyspace, entry: Entry, view: &KvView, cx: &mut Context<KvView>) -> Result<(), Refused> {
    std::str::from_utf8(&entry.value).map_err(|_| "cannot edit the value: it is not UTF-8 text")?;
    // Editors highlight syntax by the file's extension.
    let is_json = value::type_name(&entry.value) == "json";
    let name = if is_json { "value.json" } else { "value.txt" };
    let text = entry.value.clone();
    let has_secret = view.is_unrecorded(&entry.key);
    // The edited text becomes its value.
    let action = Action::Write(Write::deleting(space, Box::new(entry)));
    let edit = if has_secret {
        Context::edit_secret
    } else {
        Context::edit
    };
    Ok(edit(cx, name, text, action)?)
}

impl KvView {
    /// Returns whether a key's value must stay out of the recording.
    fn is_unrecorded(&self, key: &[u8]) -> bool {
        !self.records_values || is_secret(key)
    }

    pub(super) fn change(&self, verb: &str, description: String) -> Change {
        let status = self.cluster.picture();
        let address = || format!("{} {}", status.backend.name(), status.name);
        let service = self
            .service
            .as_ref()
            .map_or_else(address, |service| service.name.clone());
        Change::new(service, verb, description)
    }

    /// Returns the record of a command that changes the store. It names no key, which can hold the ID of a session.
    fn change_of(&self, command: &Command) -> Option<Change> {
        let status = self.cluster.picture();
        let (verb, action) = match command {
            Command::Put { .. } => ("write", "write a key".to_owned()),
            Command::Delete { .. } => ("delete", "delete a key".to_owned()),
            Command::Act(Admin::Check | Admin::Snapshot { .. }) => return None,
            Command::Act(Admin::Split { region, .. }) => ("configure", format!("split region {region}")),
            Command::Act(action @ Admin::Restart { .. }) => ("restart", super::action_label(action, &status)),
            Command::Act(action) => ("configure", super::action_label(action, &status)),
            _ => return None,
        };
        Some(self.change(verb, format!("{action} in the store {}", status.name)))
    }

    pub(super) fn send(&mut self, command: Command, purpose: Purpose) {
        self.requests.push(Request {
            change: self.change_of(&command),
            reply: self.cluster.ask(command),
            purpose,
        });
    }

    pub(super) fn write(&mut self, write: Write) {
        let undo = write.inverse();
        let (space, key) = (write.space, write.key);
        let verb = if write.value.is_some() { "wrote" } else { "deleted" };
        let hint = if undo.is_some() { "; u undoes it" } else { "" };
        let message = format!("{verb} {}{hint}", key_text(&key));
        let expect = write.before.map_or(Expect::Absent, Expect::Same);
        let command = match write.value {
            Some(value) => Command::Put {
                space,
                key,
                value,
                expect,
            },
            None => Command::Delete { space, key, expect },
        };
        self.send(command, Purpose::Write { message, undo });
    }

    pub(super) fn receive_responses(&mut self, cx: &mut Context<Self>) {
        // Handling a response can send or discard other requests.
        while let Some((index, reply)) = self.requests.iter_mut().enumerate().find_map(|(index, request)| {
            let reply = match &mut request.reply {
                Ok(pending) => pending.try_take()?.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            Some((index, reply.map_err(CommandError::Unavailable).flatten()))
        }) {
            let Request { purpose, change, .. } = self.requests.remove(index);
            if let Some(change) = change {
                // The error of a conflict has the key's current value.
                let result = reply.as_ref().map_err(|error| match error {
                    CommandError::Changed(_) => "write conflict".to_owned(),
                    error => error.to_string(),
                });
                self.changes.record(&change, &result);
            }
            if let Err(error) = self.handle_response(purpose, reply, cx) {
                cx.error(error);
            }
        }
    }

    /// Requests a draw for follow-up work that no response will trigger.
    pub(super) fn schedule_follow_up(&self, cx: &mut Context<Self>) {
        let is_reload_due = self.detail.is_stale && !self.is_loading_detail();
        if is_reload_due || self.requests.iter().any(|request| request.reply.is_err()) {
            cx.redraw_in(FOLLOW_UP_DELAY);
        }
    }

    fn handle_response(&mut self, purpose: Purpose, reply: Reply, cx: &mut Context<Self>) -> Result<(), Refused> {
        self.version += 1;
        match (purpose, reply) {
            (Purpose::Page { prefix, is_first }, reply) => {
                self.tree.add_page(&prefix, is_first, into_page(reply));
                self.detail.is_stale |= cx.is_detail_open();
            }
            (Purpose::Scan, reply) => self.continue_scan(into_page(reply))?,
            (Purpose::Detail, reply) => self.detail.reply = Some(reply),
            (Purpose::Edit(space), Ok(Answer::Entry(entry))) => {
                open_editor(space, entry.ok_or("key not found")?, self, cx)?
            }
            (Purpose::Write { message, mut undo }, Ok(Answer::Written(revision))) => {
                if let Some(written) = undo.as_mut().and_then(|undo| undo.before.as_mut()) {
                    written.modified = revision;
                }
                (self.undo, self.refreshed) = (undo.map(|undo| *undo), None);
                self.reload_keys();
                cx.info(message);
            }
            (Purpose::Watch(prefix), Ok(Answer::Watching(stream))) => self.start_watch(prefix, stream, cx),
            (_, Err(CommandError::Changed(current))) => {
                let change = match current {
                    Some(entry) if self.is_unrecorded(&entry.key) => "changed".to_owned(),
                    Some(entry) => format!("changed to {}", value::preview(&entry.value)),
                    None => "deleted".to_owned(),
                };
                return Err(format!("write conflict, nothing was written: the key was {change}").into());
            }
            (_, Err(error)) => return Err(refused(error)),
            (_, Ok(Answer::Done(message))) => cx.info(message),
            (_, Ok(_)) => {}
        }
        Ok(())
    }
}
