//! The keys of our own views, and of a console whose guest has ended.

use qd_tty::{Key, KeyEvent, KeyKind, Mods};

use super::{Ask, Panel, VmPane, acts::Act, form::Typed};

/// The keys for the hint bar, for what is going on now.
pub(super) fn hints(pane: &VmPane) -> Vec<(String, String)> {
    let own = |list: &[(&str, &str)]| list.iter().map(|(k, l)| ((*k).to_owned(), (*l).to_owned())).collect();
    match (&pane.ask, &pane.panel) {
        (Some(Ask::Sure(..)), _) => own(&[("y", "yes"), ("Esc", "no")]),
        (Some(Ask::Name(..)), _) => own(&[("Enter", "kill"), ("Esc", "no")]),
        (None, Some(Panel::New(_))) => own(&[("Tab", "next field"), ("Ctrl-s", "make it"), ("Esc", "leave")]),
        (None, Some(Panel::Menu(_))) => own(&[("j k", "move"), ("Enter", "do"), ("Esc", "console")]),
        (None, Some(Panel::Machines(_))) => own(&[
            ("Enter", "console"),
            ("P", "pause"),
            ("r", "restart"),
            ("+", "new"),
            ("D", "kill"),
            ("Esc", "back"),
        ]),
        (None, Some(Panel::Snapshots(_))) => own(&[
            ("Enter", "clone"),
            ("u", "restore"),
            ("=", "diff"),
            ("D", "delete"),
            ("Esc", "back"),
        ]),
        (None, Some(_)) => own(&[("j k", "scroll"), ("Esc", "console")]),
        (None, None) => own(&[
            ("r", "restart"),
            ("a", "actions"),
            ("M", "machines"),
            ("+", "new"),
            ("d", "describe"),
            ("?", "keys"),
        ]),
    }
}

/// The keys and what they do, for the help.
pub(crate) const HELP: &[(&str, &str)] = &[
    ("leader a", "this menu, while the guest has the keys"),
    ("r", "start or restart the machine; its config file is read again"),
    ("P", "pause or resume"),
    ("D", "kill the machine, after typing its name"),
    ("M", "all machines; Enter shows the console of one"),
    ("W", "take a snapshot; the machine is paused meanwhile"),
    ("x", "snapshot tree: Enter clones, u restores, = diffs, D deletes"),
    ("u", "take the machine back to the selected snapshot"),
    ("+", "new machine"),
    ("e", "edit and restart a machine that has no config file"),
    ("d", "describe: state and metrics"),
    ("l", "API log"),
    ("j k G g", "scroll the console of a guest that has ended"),
    ("Ctrl-d Ctrl-u", "half a page"),
    ("leader [", "copy mode: search, select and copy of the console"),
    ("a", "all actions, and why one cannot be done now"),
    ("?", "these keys"),
    ("Esc", "one level out, at last to the console"),
];

impl VmPane {
    /// A key while the guest does not have them.
    pub(super) fn own_key(&mut self, k: &KeyEvent) -> bool {
        if k.kind == KeyKind::Release {
            return false;
        }
        match self.ask.take() {
            None => {}
            Some(Ask::Sure(words, act, id)) => {
                match k.key {
                    Key::Char('y' | 'Y') => self.carry_out(act, &id),
                    Key::Esc | Key::Char('n' | 'N' | 'q') => self.note = Some(("nothing was done".to_owned(), false)),
                    _ => self.ask = Some(Ask::Sure(words, act, id)),
                }
                return true;
            }
            Some(Ask::Name(mut edit, id)) => {
                match k.key {
                    Key::Esc => self.note = Some(("nothing was done".to_owned(), false)),
                    Key::Enter if edit.text().trim() == id => self.carry_out(Act::Kill, &id),
                    Key::Enter => self.note = Some((format!("that is not its name: {id} goes on"), true)),
                    _ => {
                        edit.key(k);
                        self.ask = Some(Ask::Name(edit, id));
                    }
                }
                return true;
            }
        }
        self.note = None;
        if let Some(Panel::New(form)) = &mut self.panel {
            match form.key(k) {
                Typed::Stay => {}
                Typed::Leave => self.panel = None,
                Typed::Done(id, short) => {
                    let changes = form.changes.clone();
                    self.make(&id, short, changes);
                }
            }
            return true;
        }
        let page = i64::from(self.size.rows.max(3)) - 2;
        let ctrl = k.mods.contains(Mods::CTRL);
        match k.key {
            Key::Char('d') if ctrl => self.step((page / 2).max(1)),
            Key::Char('u') if ctrl => self.step(-(page / 2).max(1)),
            _ if k.mods.intersects(Mods::CTRL | Mods::ALT) => false,
            Key::Down | Key::Char('j') => self.step(1),
            Key::Up | Key::Char('k') => self.step(-1),
            Key::PageDown => self.step(page),
            Key::PageUp => self.step(-page),
            Key::Home | Key::Char('g') => self.step(i64::MIN),
            Key::End | Key::Char('G') => self.step(i64::MAX),
            Key::Enter => self.enter(),
            Key::Esc => {
                let open = self.panel.take().is_some();
                if let Some(d) = self.desk().filter(|_| !open) {
                    d.vt.scroll_to_bottom();
                }
                open
            }
            Key::Char(c) => {
                let act = match c {
                    'r' => Act::Restart,
                    'P' => Act::Pause,
                    'D' if matches!(self.panel, Some(Panel::Snapshots(_))) => Act::Forget,
                    'D' => Act::Kill,
                    'u' => Act::Restore,
                    '=' => Act::Diff,
                    'W' => Act::Snapshot,
                    'x' => Act::Snapshots,
                    'd' => Act::Facts,
                    'l' => Act::Calls,
                    'M' => Act::Machines,
                    '+' => Act::New,
                    'e' => Act::Edit,
                    'a' => {
                        self.panel = Some(Panel::Menu(0));
                        return true;
                    }
                    '?' => {
                        self.panel = Some(Panel::Help(0));
                        return true;
                    }
                    _ => return false,
                };
                self.act_on(act);
                true
            }
            _ => false,
        }
    }

    /// Takes what is under the cursor.
    fn enter(&mut self) -> bool {
        match &self.panel {
            Some(Panel::Menu(at)) => {
                let at = *at;
                self.menu_act(at);
            }
            Some(Panel::Snapshots(_)) => self.act_on(Act::Clone),
            Some(Panel::Machines(_)) => {
                self.at = self.target();
                self.panel = None;
            }
            _ => return false,
        }
        true
    }

    /// Moves in the list or the text that is open, else scrolls the console.
    pub(super) fn step(&mut self, by: i64) -> bool {
        let machines = self.seen.len();
        let (acts, kept) = (self.menu_rows().len(), self.snapshots.len());
        let go = |at: &mut usize, len: usize| {
            let to = i64::try_from(*at).unwrap_or(0).saturating_add(by);
            *at = usize::try_from(to.max(0)).unwrap_or(0).min(len.saturating_sub(1));
        };
        match &mut self.panel {
            Some(Panel::Menu(at)) => go(at, acts),
            Some(Panel::Machines(at)) => go(at, machines),
            Some(Panel::Snapshots(at)) => go(at, kept),
            // What is drawn holds it to the lines there are.
            Some(Panel::Facts(at) | Panel::Calls(at) | Panel::Help(at)) => go(at, 10_000),
            Some(Panel::New(_)) => return false,
            None => {
                let Some(d) = self.desk() else { return false };
                match by {
                    i64::MIN => d.vt.scroll_to_top(),
                    i64::MAX => d.vt.scroll_to_bottom(),
                    by => d.vt.scroll_by(-by),
                }
            }
        }
        true
    }

    /// A click on a row of a list takes it.
    pub(super) fn click(&mut self, row: u16) -> bool {
        let Some((_, i)) = self.rows.iter().find(|(y, _)| *y == row).copied() else {
            return false;
        };
        match &mut self.panel {
            Some(Panel::Menu(at) | Panel::Machines(at) | Panel::Snapshots(at)) => {
                *at = i;
                self.enter()
            }
            Some(Panel::New(form)) => {
                form.at = i;
                true
            }
            _ => false,
        }
    }

    pub(super) fn paste(&mut self, text: &str) -> bool {
        match (&mut self.ask, &mut self.panel) {
            (Some(Ask::Name(edit, _)), _) => {
                edit.insert(text);
            }
            (None, Some(Panel::New(form))) => form.paste(text),
            _ => return false,
        }
        true
    }
}
