//! What can be done with a machine, and why not where it cannot.

use qd_ui::edit::LineEdit;
use qd_vm_host::{Command, Life, Verb, shelf::Kept};

use super::{Ask, Panel, VmPane, form::Form, origin};

/// Something that can be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Act {
    Pause,
    Restart,
    Keys,
    Stop,
    Kill,
    Remove,
    Size,
    Facts,
    Calls,
    Side,
    Machines,
    New,
    Edit,
    Snapshot,
    Snapshots,
    Pipe,
    /// Make a machine of the snapshot under the cursor; offered by the list of them.
    Clone,
    /// Put its machine back into that state.
    Restore,
    /// Compare it with its parent.
    Diff,
    /// Delete it.
    Forget,
}

/// The actions in their order.
const ACTS: [Act; 16] = [
    Act::Pause,
    Act::Restart,
    Act::Facts,
    Act::Calls,
    Act::Machines,
    Act::Snapshot,
    Act::Snapshots,
    Act::New,
    Act::Edit,
    Act::Size,
    Act::Side,
    Act::Keys,
    Act::Stop,
    Act::Kill,
    Act::Remove,
    Act::Pipe,
];

impl Act {
    fn words(self, life: &Life) -> &'static str {
        match self {
            Act::Pause if *life == Life::Paused => "resume",
            Act::Pause => "pause",
            Act::Restart if life.is_alive() => "restart",
            Act::Restart => "start",
            Act::Keys => "press Ctrl-Alt-Del",
            Act::Stop => "shut down",
            Act::Kill => "kill",
            Act::Remove => "remove from the list",
            Act::Size => "type `stty` with this pane's size",
            Act::Facts => "describe: state and metrics",
            Act::Calls => "API log",
            Act::Side => "show or hide the side panel",
            Act::Machines => "all machines",
            Act::Pipe => "pipe to\u{2026}",
            Act::New => "new machine",
            Act::Edit => "edit and restart",
            Act::Snapshot => "take a snapshot",
            Act::Snapshots => "snapshots: clone, restore, diff",
            Act::Clone => "clone this snapshot",
            Act::Restore => "restore this snapshot",
            Act::Diff => "compare this snapshot with its parent",
            Act::Forget => "delete this snapshot",
        }
    }

    fn key(self) -> &'static str {
        match self {
            Act::Pause => "P",
            Act::Restart => "r",
            Act::Kill => "D",
            Act::Facts => "d",
            Act::Calls => "l",
            Act::Machines => "M",
            Act::Pipe => "|",
            Act::New => "+",
            Act::Edit => "e",
            Act::Snapshot => "W",
            Act::Snapshots => "x",
            Act::Keys
            | Act::Stop
            | Act::Remove
            | Act::Size
            | Act::Side
            | Act::Clone
            | Act::Restore
            | Act::Diff
            | Act::Forget => "",
        }
    }
}

impl VmPane {
    /// The machine that an action is meant for: the row under the cursor, or the one that is shown.
    pub(super) fn target(&self) -> String {
        match &self.panel {
            Some(Panel::Machines(i)) => self.seen.get(*i).map(|m| m.instance.id().to_owned()),
            _ => None,
        }
        .unwrap_or_else(|| self.at.clone())
    }

    /// The snapshot under the cursor.
    fn kept(&self) -> Option<&Kept> {
        match &self.panel {
            Some(Panel::Snapshots(i)) => self.snapshots.get(*i),
            _ => None,
        }
    }

    /// Why something cannot be done now.
    pub(super) fn refusal(&self, act: Act) -> Option<String> {
        let id = self.target();
        let alive = self.life_of(&id).is_alive();
        let why = |no: bool, text: &str| no.then(|| text.to_owned());
        match act {
            Act::Pause | Act::Keys | Act::Stop | Act::Kill | Act::Size | Act::Snapshot => {
                why(!alive, "it is not running")
            }
            Act::Remove if alive => why(true, "it runs; kill it first"),
            Act::Remove => why(self.seen.len() < 2, "it is the only one"),
            Act::Edit => why(
                !self.shorts.contains_key(&id),
                "its configuration is elsewhere; r reads its file again",
            ),
            Act::Clone | Act::Restore | Act::Diff | Act::Forget => {
                why(self.kept().is_none(), "no snapshot is selected")
            }
            Act::Snapshots => None,
            Act::Restart | Act::Facts | Act::Calls | Act::Side | Act::Pipe | Act::Machines | Act::New => None,
        }
    }

    /// The rows of the menu: what, by which key or why not, and whether it can be done.
    pub(super) fn menu_rows(&self) -> Vec<(&'static str, String, bool)> {
        let life = self.life_of(&self.target());
        ACTS.iter()
            .map(|act| match self.refusal(*act) {
                Some(why) => (act.words(&life), format!("not now: {why}"), false),
                None => (act.words(&life), act.key().to_owned(), true),
            })
            .collect()
    }

    /// Does what a row of the menu offers.
    pub(super) fn menu_act(&mut self, at: usize) {
        if let Some(act) = ACTS.get(at) {
            self.act_on(*act);
        }
    }

    /// Does it, or says why not; asks first where something would be lost.
    pub(super) fn act_on(&mut self, act: Act) {
        if let Some(why) = self.refusal(act) {
            self.note = Some((format!("not now: {why}"), true));
            return;
        }
        let id = self.target();
        match act {
            Act::Kill => self.ask = Some(Ask::Name(LineEdit::new(""), id)),
            Act::Restart if self.life_of(&id).is_alive() => {
                self.ask = Some(Ask::Sure(format!("kill and restart {id}?"), act, id));
            }
            Act::Forget => {
                let name = self.kept().map(|k| k.name.clone()).unwrap_or_default();
                self.ask = Some(Ask::Sure(format!("delete the snapshot {name}?"), act, name));
            }
            Act::Clone | Act::Restore | Act::Diff => {
                let Some(Kept { name, vm, .. }) = self.kept().cloned() else {
                    return;
                };
                if act == Act::Restore && self.life_of(&vm).is_alive() {
                    self.ask = Some(Ask::Sure(
                        format!("kill {vm} and restore {name} on temporary drives?"),
                        act,
                        name,
                    ));
                } else {
                    self.carry_out(act, &name);
                }
            }
            _ => self.carry_out(act, &id),
        }
    }

    /// Does it without asking.
    pub(super) fn carry_out(&mut self, act: Act, id: &str) {
        // What is done to the machine is seen on its console, unless it was chosen from the list.
        if !matches!(self.panel, Some(Panel::Machines(_) | Panel::Snapshots(_))) {
            self.panel = None;
        }
        match act {
            Act::Pause if self.life_of(id) == Life::Paused => self.order(id, Verb::Resume),
            Act::Pause => self.order(id, Verb::Pause),
            Act::Restart => self.order(id, Verb::Restart),
            Act::Keys => self.order(id, Verb::CtrlAltDel),
            Act::Stop => self.order(id, Verb::Stop),
            Act::Kill => self.order(id, Verb::Kill),
            Act::Remove => self.order(id, Verb::Remove),
            Act::Size => {
                let line = format!("stty rows {} cols {}\r", self.inner.rows, self.inner.cols);
                if let Some(d) = self.desks.get(id) {
                    d.instance.input(line.as_bytes());
                }
            }
            Act::Side => self.side = !self.side,
            Act::Snapshot => self.order(id, Verb::Snapshot),
            Act::Clone => self.call(Command::Clone(id.to_owned())),
            Act::Restore => self.call(Command::Restore(id.to_owned())),
            Act::Diff => self.call(Command::Diff(id.to_owned())),
            Act::Forget => self.call(Command::Forget(id.to_owned())),
            Act::Snapshots => {
                let last = self.snapshots.len().saturating_sub(1);
                self.panel = Some(Panel::Snapshots(last));
            }
            Act::Facts => (self.at, self.panel) = (id.to_owned(), Some(Panel::Facts(0))),
            Act::Calls => (self.at, self.panel) = (id.to_owned(), Some(Panel::Calls(0))),
            Act::Pipe => self.events.push(qd_mux::ConsoleOp::PipePicker.into()),
            Act::Machines => {
                let here = self.seen.iter().position(|m| m.instance.id() == self.at);
                self.panel = Some(Panel::Machines(here.unwrap_or(0)));
            }
            Act::New => self.panel = Some(Panel::New(Box::new(Form::new(&self.base, &self.state)))),
            Act::Edit => {
                if let Some(short) = self.shorts.get(id) {
                    let form = Form::change(&self.base, &self.state, id, short);
                    self.panel = Some(Panel::New(Box::new(form)));
                }
            }
        }
    }

    /// A form was filled in.
    pub(super) fn make(&mut self, id: &str, short: qd_vm_host::Short, changes: Option<String>) {
        match origin::birth(id, &short) {
            Ok(_) if self.desks.contains_key(id) && changes.as_deref() != Some(id) => {
                self.note = Some((
                    format!("there is a machine named {id} already: choose another name"),
                    true,
                ));
            }
            Ok(birth) => {
                self.shorts.retain(|name, _| Some(name) != changes.as_ref());
                self.shorts.insert(id.to_owned(), short);
                self.call(match changes {
                    Some(old) => Command::Replace(old, Box::new(birth)),
                    None => Command::Create(Box::new(birth)),
                });
            }
            Err(why) => self.note = Some((why, true)),
        }
    }
}
