//! What the pane asks of its cluster, and what becomes of the answers: writes with what they replace, edits, copies.

use std::path::PathBuf;

use qd_core::When;
use qd_kv_view::{Action, Answer, AskError, Command, Entry, Expect, Writes};

use super::{Confirm, KvPane, View, detail::Opened, menu::Do, now, rows::What, value};
use crate::{PaneEvent, editor::Editor};

/// What an answer is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Want {
    /// A page of a folder.
    Page { prefix: Vec<u8>, first: bool },
    /// Keys for a filter to look through.
    Sift(u64),
    /// A key that is open.
    Entry(Vec<u8>),
    /// Its history.
    History(Vec<u8>),
    /// The end of a region's log.
    Log(u64),
    /// A key that is to be edited.
    Edit,
    /// A write that is done, with what takes it back.
    Write { words: String, undo: Option<Undo> },
    /// A watch.
    Live(Vec<u8>),
    /// Whatever the cluster says.
    Done,
}

/// What a key was before it was written last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Undo {
    key: Vec<u8>,
    before: Option<Box<Entry>>,
    /// What was written: a value, or nothing.
    wrote: Option<Vec<u8>>,
    /// The revision that wrote it.
    at: u64,
}

/// A value that is in an editor.
#[derive(Debug)]
pub(super) struct Editing {
    editor: Editor,
    entry: Entry,
    /// What came out of it.
    ready: Option<Vec<u8>>,
}

impl KvPane {
    pub(super) fn call(&mut self, command: Command, want: Want) {
        match self.cluster.ask(command) {
            Ok(pending) => self.calls.push((pending, want)),
            Err(e) => self.tell(e.to_string(), true),
        }
    }

    /// Takes answers that have come.
    pub(super) fn take_answers(&mut self) {
        let mut waiting = Vec::new();
        for (mut pending, want) in std::mem::take(&mut self.calls) {
            match pending.try_take() {
                None => waiting.push((pending, want)),
                Some(Ok(reply)) => self.take(want, reply),
                Some(Err(e)) => self.take(want, Err(AskError::Unavailable(e.to_string()))),
            }
        }
        // What was taken may have asked for more.
        waiting.append(&mut self.calls);
        self.calls = waiting;
    }

    fn take(&mut self, want: Want, reply: Result<Answer, AskError>) {
        match (want, reply) {
            (Want::Page { prefix, first }, reply) => {
                let page = match reply {
                    Ok(Answer::Page(page)) => Ok(page),
                    Ok(_) => Err("the keys cannot be listed".to_owned()),
                    Err(e) => Err(e.to_string()),
                };
                self.take_page(&prefix, first, page);
            }
            (Want::Sift(number), reply) => {
                let page = match reply {
                    Ok(Answer::Page(page)) => Ok(page),
                    Ok(_) => Err("the keys cannot be listed".to_owned()),
                    Err(e) => Err(e.to_string()),
                };
                self.take_sift(number, page);
            }
            (Want::Entry(key) | Want::History(key), reply) if key == self.opened.key => {
                self.changes += 1;
                let o = &mut self.opened;
                o.failed = None;
                match reply {
                    Ok(Answer::Entry(Some(entry))) => o.entry = Some(entry),
                    Ok(Answer::Entry(None)) => o.failed = Some("the key is gone".to_owned()),
                    Ok(Answer::History(all)) => o.history = Some(all),
                    Ok(_) => {}
                    Err(e) => o.failed = Some(e.to_string()),
                }
            }
            (Want::Entry(_) | Want::History(_), _) => {}
            (Want::Log(region), Ok(Answer::Log(log))) if region == self.opened.region => {
                self.changes += 1;
                self.opened.log = Some(log);
            }
            (Want::Edit, Ok(Answer::Entry(Some(entry)))) => self.open_editor(entry),
            (Want::Edit, Ok(_)) => self.tell("the key is gone", true),
            (Want::Write { words, undo }, Ok(Answer::Written(at))) => {
                self.undo = undo.map(|u| Undo { at, ..u });
                self.tell(words, false);
                // What is seen is what is there.
                self.looked = None;
                self.opened = Opened::default();
                let open: Vec<Vec<u8>> = self.tree.wanted().cloned().collect();
                for prefix in open {
                    self.ask_page(&prefix, true);
                }
                if self.sift.is_some() {
                    self.begin_sift();
                }
            }
            (Want::Live(prefix), Ok(Answer::Watching(watching))) => {
                self.begin_live(prefix, watching);
            }
            (_, Err(AskError::Changed(now))) => {
                let now = match now {
                    Some(e) => format!("it is {} now", value::glance(&e.value)),
                    None => "it is gone".to_owned(),
                };
                self.tell(
                    format!("nothing was written: the key has changed meanwhile; {now}"),
                    true,
                );
            }
            (_, Err(e)) => self.tell(e.to_string(), true),
            (_, Ok(Answer::Done(words))) => self.tell(words, false),
            (_, Ok(_)) => {}
        }
    }

    /// The key under the cursor, or the one that is open.
    pub(super) fn entry(&self) -> Option<&Entry> {
        match self.what()? {
            What::Key(entry) => Some(entry),
            _ => None,
        }
    }

    /// Reads the key under the cursor and opens it in an editor.
    pub(super) fn edit(&mut self) {
        if let Some(key) = self.entry().map(|e| e.key.clone()) {
            let space = self.space;
            self.call(Command::Get { space, key, at: None }, Want::Edit);
        }
    }

    fn open_editor(&mut self, entry: Entry) {
        if std::str::from_utf8(&entry.value).is_err() {
            self.tell("its value is not text; an editor would spoil it", true);
            return;
        }
        // Editors colour by the name.
        let name = match value::word(&entry.value) {
            "json" => "value.json",
            _ => "value.txt",
        };
        match Editor::open(name, entry.value.clone()) {
            Ok((editor, open)) => {
                self.events.push(open);
                self.editing = Some(Editing {
                    editor,
                    entry,
                    ready: None,
                });
                self.tell("it is in the editor; when that ends, it can be written", false);
            }
            Err(e) => self.tell(e, true),
        }
    }

    /// Looks whether the editor has ended.
    pub(super) fn poll_editor(&mut self) {
        let Some(e) = &mut self.editing else { return };
        if e.ready.is_some() {
            return;
        }
        let Some(made) = e.editor.ended() else { return };
        match made {
            Ok(made) if made.is_same => {
                self.editing = None;
                self.tell("it was not changed, and nothing is written", false);
            }
            Ok(made) => {
                let mut text = made.text;
                // An editor ends the last line, whether it was ended before or not.
                if !e.entry.value.ends_with(b"\n") && text.ends_with(b"\n") {
                    text.pop();
                }
                let words = format!("write {}, {} bytes?", value::key_text(&e.entry.key), text.len());
                e.ready = Some(text);
                self.confirm = Some(Confirm {
                    words,
                    todo: Do::Edited,
                });
            }
            Err(why) => {
                self.editing = None;
                self.tell(why, true);
            }
        }
    }

    /// Writes what came out of the editor, if the key is as it was when it went in.
    pub(super) fn write_edited(&mut self) {
        let Some(Editing {
            entry,
            ready: Some(text),
            ..
        }) = self.editing.take()
        else {
            return;
        };
        self.write(entry.key.clone(), Some(text), Some(entry));
    }

    /// Writes or deletes a key that is as it was seen, or that is not there.
    pub(super) fn write(&mut self, key: Vec<u8>, value: Option<Vec<u8>>, before: Option<Entry>) {
        let space = self.space;
        // What was not read whole cannot be brought back.
        let can_undo = before.as_ref().is_none_or(Entry::is_whole);
        let words = match (&value, can_undo) {
            (Some(_), true) => format!("{} is written; u takes it back", value::key_text(&key)),
            (Some(_), false) => format!("{} is written", value::key_text(&key)),
            (None, true) => format!("{} is deleted; u brings it back", value::key_text(&key)),
            (None, false) => format!("{} is deleted", value::key_text(&key)),
        };
        let expect = match &before {
            Some(entry) => Expect::Same(Box::new(entry.clone())),
            None => Expect::Absent,
        };
        let undo = can_undo.then(|| Undo {
            key: key.clone(),
            before: before.map(Box::new),
            wrote: value.clone(),
            at: 0,
        });
        let command = match value {
            Some(value) => Command::Put {
                space,
                key,
                value,
                expect,
            },
            None => Command::Delete { space, key, expect },
        };
        self.call(command, Want::Write { words, undo });
    }

    /// Takes the last write back, if nobody has written since.
    pub(super) fn take_back(&mut self) {
        let Some(u) = self.undo.take() else {
            self.tell("there is nothing to take back", true);
            return;
        };
        let now = u.wrote.map(|value| Entry {
            key: u.key.clone(),
            size: Some(value.len() as u64),
            value,
            modified: u.at,
            lease: u.before.as_ref().and_then(|e| e.lease),
            ..Entry::default()
        });
        self.write(u.key, u.before.map(|e| e.value), now);
    }

    /// Deletes the key under the cursor.
    pub(super) fn delete(&mut self) {
        if let Some(entry) = self.entry().cloned() {
            self.write(entry.key.clone(), None, Some(entry));
        }
    }

    /// Watches what is under the cursor, or ends the watch.
    pub(super) fn toggle_live(&mut self) {
        if self.live.take().is_some() {
            self.detail = None;
            self.changes += 1;
            self.tell("the watch has ended", false);
            return;
        }
        let prefix = match self.what() {
            Some(What::Folder(prefix)) => prefix.clone(),
            Some(What::Key(entry)) => entry.key.clone(),
            _ => self.tree.root.clone(),
        };
        let (space, want) = (self.space, Want::Live(prefix.clone()));
        self.call(Command::Watch { space, prefix }, want);
    }

    pub(super) fn allow(&mut self, writes: Writes) {
        self.call(Command::AllowWrites(writes), Want::Done);
    }

    pub(super) fn carry(&mut self, action: Action) {
        self.call(Command::Act(action), Want::Done);
    }

    /// Copies something of the row under the cursor.
    pub(super) fn copy(&mut self, what: char) {
        let text = match (what, self.current().map(|r| &r.what)) {
            ('v', Some(What::Key(_))) => match self.opened.entry.as_ref().or(self.entry()) {
                Some(e) if e.is_whole() => Ok(String::from_utf8_lossy(&e.value).into_owned()),
                _ => Err("the value is not read whole; d opens it"),
            },
            ('k', Some(What::Key(e))) => Ok(String::from_utf8_lossy(&e.key).into_owned()),
            ('k', Some(What::Folder(prefix))) => Ok(String::from_utf8_lossy(prefix).into_owned()),
            ('k' | 'l', Some(_)) => Ok(self.current().map(|r| r.title().to_owned()).unwrap_or_default()),
            _ => Err("k the key or name, v the value"),
        };
        match text {
            Ok(text) => self.events.push(PaneEvent::Copied(text)),
            Err(why) => self.tell(why, true),
        }
    }

    /// The file that a person names, from home or from where the session is.
    pub(super) fn file(text: &str) -> Result<PathBuf, String> {
        let text = text.trim();
        if text.is_empty() {
            return Err("a name is missing".to_owned());
        }
        let path = qd_os::path::expand(text);
        std::path::absolute(&path).map_err(|e| format!("{}: {e}", path.display()))
    }

    /// Sets the time of all panes to the selected event's.
    pub(super) fn set_moment_here(&mut self) {
        match self.current().and_then(|r| r.at) {
            Some(at) => {
                self.moment = crate::moment::set(Some(at));
                let time = at.date_time(&now().zone);
                self.tell(format!("all panes stand at {time}; t l goes back to live"), false);
                (self.wake)();
            }
            None => self.tell("5 shows the events, which have a time", true),
        }
    }

    /// Sets it to a time that is typed.
    pub(super) fn set_moment_at(&mut self, text: &str) -> Result<(), String> {
        let now = now();
        let at = When::parse(text.trim(), &now).map_err(|e| e.to_string())?.start(now.at);
        crate::moment::set(Some(at));
        let time = at.date_time(&now.zone);
        self.tell(format!("all panes stand at {time}; t l goes back to live"), false);
        (self.wake)();
        Ok(())
    }

    /// Lets all panes be live again.
    pub(super) fn go_live(&mut self) {
        self.moment = crate::moment::set(None);
        if self.view == View::Events {
            self.go_to_row(usize::MAX);
        }
        (self.wake)();
    }
}
