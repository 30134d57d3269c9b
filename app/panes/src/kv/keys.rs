//! What the keys of a KV pane do. The verbs are those of every list: see the hint bar and `?`.

use qd_kv_view::{Action, NodeState, Writes};
use qd_tty::{Key, KeyEvent, Mods};

use super::{
    KvPane, Panel, Part, View,
    detail::{Detail, Side},
    menu::Do,
    prompt::Ask,
    rows::{What, columns},
};
use crate::Pane as _;

/// The keys for the hint bar, for what is going on now.
pub(super) fn hints(pane: &KvPane) -> Vec<(String, String)> {
    let own = |list: &[(&str, &str)]| list.iter().map(|(k, l)| ((*k).to_owned(), (*l).to_owned())).collect();
    if let Some(t) = &pane.typing {
        return match t.ask {
            Ask::Filter => own(&[("Enter", "done"), ("Tab", "complete"), ("Esc", "leave")]),
            _ => own(&[("Enter", "done"), ("Esc", "leave")]),
        };
    }
    if pane.confirm.is_some() {
        return own(&[("y", "yes"), ("Esc", "no")]);
    }
    match (pane.panel, pane.pending) {
        (_, Some('y')) => return own(&[("k", "key"), ("v", "value")]),
        (_, Some('t')) => {
            return own(&[
                ("c", "time of this event"),
                (":", "a time"),
                ("l", "live"),
                ("t", "timeline"),
                ("b", "back"),
            ]);
        }
        (_, Some('g')) => return own(&[("g", "first row"), ("k", "keys that begin with\u{2026}")]),
        (Some(Panel::Menu(_)), _) => return own(&[("j k", "move"), ("Enter", "do"), ("Esc", "close")]),
        (Some(_), _) => return own(&[("j k", "scroll"), ("Esc", "close")]),
        _ => {}
    }
    if pane.part == Part::Detail {
        let key = matches!(pane.what(), Some(What::Key(_)));
        return match key {
            true => own(&[
                ("\u{2190} \u{2192}", "value, history, live"),
                ("v", "as"),
                ("e", "edit"),
                ("y", "copy"),
                ("Esc", "close"),
            ]),
            false => own(&[("j k", "scroll"), ("Tab", "list"), ("a", "actions"), ("Esc", "close")]),
        };
    }
    match (pane.view, pane.what()) {
        (View::Keys, Some(What::Key(_))) => own(&[
            ("Enter", "value"),
            ("e", "edit"),
            ("f", "watch"),
            ("/", "filter"),
            ("D", "delete"),
            ("a", "actions"),
            ("?", "keys"),
        ]),
        (View::Keys, _) => own(&[
            ("Enter", "open"),
            ("+", "new key"),
            ("f", "watch"),
            ("/", "filter"),
            ("g k", "go to"),
            ("a", "actions"),
            ("?", "keys"),
        ]),
        (View::Cluster, _) => own(&[
            (
                "Enter",
                if pane.picture().regions.len() > 1 {
                    "its regions"
                } else {
                    "about it"
                },
            ),
            ("2", "keys"),
            ("a", "actions"),
            ("/", "filter"),
            ("?", "keys"),
        ]),
        _ => own(&[
            ("Enter", "open"),
            ("1-5", "views"),
            ("/", "filter"),
            ("S", "sort"),
            ("a", "actions"),
            ("?", "keys"),
        ]),
    }
}

/// The keys and what they do, for the help.
pub(crate) const HELP: &[(&str, &str)] = &[
    ("1 2 3 4 5", "the cluster, keys, regions, leases and locks, events"),
    ("j k \u{2191} \u{2193}", "another row; in the lower part: scroll"),
    ("Ctrl-d Ctrl-u PgDn PgUp", "half a page, a page"),
    ("g g, G", "to the first row, to the last"),
    ("Enter", "open a folder, a key, a node's regions, a region's replicas"),
    ("d, l", "everything about it; a region's log"),
    (
        "\u{2190} \u{2192}",
        "close and open a folder; a key's value, history, changes",
    ),
    ("v", "the value as JSON, protobuf, msgpack, text, hex"),
    ("Tab", "between the rows and the lower part"),
    ("/", "show only what matches: words, field:value, size:>1K"),
    ("*, !, \\", "filter by this row; invert the filter; take it away"),
    ("g k", "browse keys that begin with \u{2026}"),
    ("x", "keys as a tree, or as a plain list"),
    ("f", "watch what changes below this key or folder"),
    ("e, +", "edit a value in $EDITOR; write a new key"),
    ("u", "take the last write back"),
    ("S", "sort by the next column"),
    ("y", "copy: k the key, v the value"),
    ("D", "delete a key, kill a node, revoke a lease"),
    ("W", "let this pane write, or only look"),
    (
        "t c, t :, t l",
        "all panes to this event's time, to a time, back to live",
    ),
    (
        "r",
        "bring a node back that was paused, killed or cut off; else look again",
    ),
    ("t t, t b", "the timeline of all panes; back from a jump in time"),
    ("a", "all actions, and why one cannot be done now"),
    ("?", "these keys"),
    ("Esc", "one level out: panel, lower part, filter, view"),
];

impl KvPane {
    /// Takes a key; answers whether it was used.
    pub(super) fn key(&mut self, k: &KeyEvent) -> bool {
        if self.typing.is_some() {
            return self.type_key(k);
        }
        if let Some(confirm) = self.confirm.clone() {
            if matches!(k.key, Key::Char('y' | 'Y')) {
                self.confirm = None;
                self.carry_out(confirm.todo);
            } else if matches!(k.key, Key::Esc | Key::Char('n' | 'N' | 'q')) {
                self.confirm = None;
                self.editing = None;
                self.tell("nothing was done", false);
            }
            return true;
        }
        self.note = None;
        if let Some(first) = self.pending.take() {
            self.second_key(first, k);
            return true;
        }
        let page = i64::try_from(self.page.max(2)).unwrap_or(2) - 1;
        let ctrl = k.mods.contains(Mods::CTRL);
        match k.key {
            Key::Char('d') if ctrl => self.step((page / 2).max(1)),
            Key::Char('u') if ctrl => self.step(-(page / 2).max(1)),
            _ if k.mods.intersects(Mods::CTRL | Mods::ALT) => return false,
            Key::Down | Key::Char('j') => self.step(1),
            Key::Up | Key::Char('k') => self.step(-1),
            Key::PageDown => self.step(page),
            Key::PageUp => self.step(-page),
            Key::Home => self.step(i64::MIN),
            Key::End | Key::Char('G') => self.step(i64::MAX),
            Key::Char(c @ '1'..='5') => {
                let place = (c as usize).saturating_sub('1' as usize);
                if let Some(view) = View::ALL.get(place) {
                    self.show(*view);
                }
            }
            Key::Char(c @ ('g' | 't' | 'y')) => self.pending = Some(c),
            Key::Tab if self.detail.is_some() => {
                self.part = match self.part {
                    Part::List => Part::Detail,
                    Part::Detail => Part::List,
                };
            }
            Key::Left => self.sideways(false),
            Key::Right => self.sideways(true),
            Key::Char('v') if self.detail.is_some() => self.next_kind(),
            Key::Enter => self.enter(),
            Key::Char('d' | 'l') => self.describe(),
            Key::Char('/') => self.consider(Do::Ask(Box::new(Ask::Filter))),
            Key::Char('\\') => drop(self.set_filter("")),
            Key::Char('*') => self.filter_by_row(),
            Key::Char('!') => self.invert(),
            Key::Char('f') => match self.view {
                View::Keys => self.consider(Do::Live),
                _ => self.tell("what is shown here is live; f watches keys (2)", true),
            },
            Key::Char('x') => self.toggle_tree(),
            Key::Char('e') => self.consider(Do::Edit),
            Key::Char('u') => self.consider(Do::Undo),
            Key::Char('+') => {
                let ask = match self.view {
                    View::Keys => Ask::New,
                    _ => Ask::AddNode,
                };
                self.consider(Do::Ask(Box::new(ask)));
            }
            Key::Char('S') => self.next_order(),
            Key::Char('D') => self.danger(),
            Key::Char('W') => {
                let writes = match self.picture().writes {
                    Writes::On => Writes::Off,
                    Writes::Off => Writes::On,
                };
                self.consider(Do::Writes(writes));
            }
            Key::Char('r') => {
                if let Some(back) = self.way_back() {
                    self.consider(Do::Act(back));
                } else if self.cluster.state().is_running() {
                    let open: Vec<Vec<u8>> = self.tree.wanted().cloned().collect();
                    for prefix in open {
                        self.ask_page(&prefix, true);
                    }
                    if self.sift.is_some() {
                        self.begin_sift();
                    }
                    self.read_opened();
                } else {
                    // What was wrong may be right now.
                    let _always_ok = self.restart();
                }
            }
            Key::Char('a') => self.open_menu(),
            Key::Char('?') => self.panel = Some(Panel::Help(0)),
            Key::Esc => return self.out(),
            _ => return false,
        }
        true
    }

    /// What brings the node under the cursor back, if it is gone by hand.
    fn way_back(&self) -> Option<Action> {
        let p = self.picture();
        let Some(What::Node(node)) = self.what().cloned() else {
            return None;
        };
        let back = match p.node(node)?.state {
            NodeState::Stopped | NodeState::Failed(_) => Action::Restart { node },
            NodeState::Paused => Action::Resume { node },
            NodeState::CutOff(_) => Action::Heal { node },
            _ => return None,
        };
        p.refusal(&back).is_none().then_some(back)
    }

    fn second_key(&mut self, first: char, k: &KeyEvent) {
        let Key::Char(c) = k.key else { return };
        match (first, c) {
            ('g', 'g') => self.step(i64::MIN),
            ('g', 'k') => self.consider(Do::Ask(Box::new(Ask::Prefix))),
            ('t', 'c') => self.set_moment_here(),
            ('t', ':') => self.ask(Ask::Moment, ""),
            ('t', 't') => self.events.push(qd_mux::ConsoleOp::Timeline(String::new()).into()),
            ('t', 'b') => self.events.push(qd_mux::ConsoleOp::Back.into()),
            ('t', 'l') => self.go_live(),
            ('y', c) => self.copy(c),
            _ => self.tell(format!("{first} {c} does nothing here; ? shows the keys"), true),
        }
    }

    pub(super) fn show(&mut self, view: View) {
        if self.view != view {
            self.detail = None;
        }
        self.view = view;
        self.panel = None;
        self.part = Part::List;
    }

    /// Moves the cursor, or scrolls what has no cursor.
    pub(super) fn step(&mut self, by: i64) {
        let moved = |at: usize, last: usize| {
            let to = i64::try_from(at).unwrap_or(0).saturating_add(by).max(0);
            usize::try_from(to).unwrap_or(usize::MAX).min(last)
        };
        match self.panel {
            Some(Panel::Menu(at)) => {
                self.panel = Some(Panel::Menu(moved(at, self.offers().len().saturating_sub(1))));
                return;
            }
            Some(Panel::Help(from)) => {
                self.panel = Some(Panel::Help(moved(from, HELP.len().saturating_sub(1))));
                return;
            }
            None => {}
        }
        if self.part == Part::Detail {
            if let Some(d) = &mut self.detail {
                d.from = moved(d.from, usize::MAX / 2);
            }
            return;
        }
        self.go_to_row(moved(self.place(), self.rows.len().saturating_sub(1)));
    }

    fn enter(&mut self) {
        if let Some(Panel::Menu(at)) = self.panel {
            self.menu_act(at);
            return;
        }
        match self.what().cloned() {
            Some(What::Folder(prefix)) => self.fold(&prefix, !self.tree.is_open(&prefix)),
            Some(What::More(prefix)) => self.ask_page(&prefix, false),
            Some(What::Node(node)) if self.picture().regions.len() > 1 => {
                let name = self.picture().node_name(node);
                self.show(View::Regions);
                if let Err(e) = self.set_filter(&format!("nodes:\"{name}\"")) {
                    self.tell(e, true);
                }
            }
            Some(What::Event(_, Some(region))) if self.picture().region(region).is_some() => {
                self.show(View::Regions);
                self.fill();
                let place = self.rows.iter().position(|r| r.what == What::Region(region));
                self.go_to_row(place.unwrap_or(0));
            }
            Some(_) => {
                if self.detail.is_none() {
                    self.describe();
                }
                if self.detail.is_some() {
                    self.part = Part::Detail;
                }
            }
            None => self.tell("there is no row", true),
        }
    }

    /// Opens or closes a folder.
    fn fold(&mut self, prefix: &[u8], open: bool) {
        match open {
            true => self.tree.open(prefix),
            false => self.tree.close(prefix),
        }
        self.changes += 1;
        self.look_again();
    }

    /// Left and right: the sides of what is open, or a folder that opens and closes.
    fn sideways(&mut self, right: bool) {
        if self.detail.is_some() && (self.part == Part::Detail || !matches!(self.what(), Some(What::Folder(_)))) {
            self.turn(right);
            return;
        }
        match self.what().cloned() {
            Some(What::Folder(prefix)) if self.tree.is_open(&prefix) != right => self.fold(&prefix, right),
            _ if !right => {
                // To the folder that this stands in.
                let here = self.place();
                let depth = |r: &super::rows::Row| {
                    crate::sheet::Cells::cell(r, 0)
                        .0
                        .chars()
                        .take_while(|c| *c == ' ')
                        .count()
                };
                let own = self.rows.get(here).map_or(0, depth);
                let above = self.rows.get(..here).unwrap_or_default();
                let folder = above
                    .iter()
                    .rposition(|r| matches!(r.what, What::Folder(_)) && depth(r) < own);
                if let Some(place) = folder {
                    self.go_to_row(place);
                }
            }
            _ => {}
        }
    }

    /// Opens everything about the row, or closes it.
    fn describe(&mut self) {
        if self.detail.take().is_some() {
            self.part = Part::List;
            return;
        }
        match self.what() {
            Some(What::Folder(_) | What::More(_) | What::Word) => {
                self.tell("a folder has nothing but its keys; Enter opens it", true);
            }
            Some(_) => {
                self.detail = Some(Detail::default());
                self.read_opened();
            }
            None => self.tell("there is no row", true),
        }
    }

    fn toggle_tree(&mut self) {
        if self.view != View::Keys {
            self.tell("only keys (2) have a tree", true);
            return;
        }
        self.delimiter = match self.delimiter {
            Some(_) => None,
            None => Some(self.usual),
        };
        let root = self.tree.root.clone();
        self.tree.go(root);
        self.changes += 1;
    }

    /// The next column to sort by.
    fn next_order(&mut self) {
        if !self.is_flat() {
            self.tell("a tree stands in the order of its keys; x makes a list of it", true);
            return;
        }
        let all = columns(self.view);
        let Some(order) = self.order.get_mut(self.view.place()) else {
            return;
        };
        *order = (*order + 1) % all.len();
        let words = match (*order, all.get(*order)) {
            (1.., Some(c)) => format!("sorted by {}", c.head),
            _ => "sorted as they come".to_owned(),
        };
        self.tell(words, false);
    }

    fn filter_by_row(&mut self) {
        let Some(row) = self.current() else {
            self.tell("there is no row", true);
            return;
        };
        let cell = |n: usize| crate::sheet::Cells::cell(row, n).0.to_owned();
        let quoted = |t: String| format!("\"{}\"", t.replace('\\', "\\\\").replace('"', "\\\""));
        let text = match self.view {
            View::Cluster => format!("state:{}", quoted(cell(1))),
            View::Keys => format!("type:{}", quoted(cell(2))),
            View::Regions => format!("leader:{}", quoted(cell(2))),
            View::Holds => format!("kind:{}", quoted(cell(1))),
            View::Events => format!("event:{}", quoted(cell(1))),
        };
        if let Err(e) = self.set_filter(&text) {
            self.tell(e, true);
        }
    }

    fn invert(&mut self) {
        let Some((text, _)) = self.filter() else {
            self.tell("there is no filter to invert", true);
            return;
        };
        let new = text.strip_prefix("-(").and_then(|t| t.strip_suffix(')'));
        let new = new.map_or_else(|| format!("-({text})"), str::to_owned);
        if let Err(e) = self.set_filter(&new) {
            self.tell(e, true);
        }
    }

    /// One level out; whether there was one.
    fn out(&mut self) -> bool {
        if self.panel.take().is_some() {
            return true;
        }
        if self.part == Part::Detail || self.detail.is_some() {
            self.part = Part::List;
            self.detail = None;
            return true;
        }
        if self.filter().is_some() {
            return self.set_filter("").is_ok();
        }
        if self.view == View::Keys && !self.tree.root.is_empty() {
            self.tree.go(Vec::new());
            self.changes += 1;
            return true;
        }
        if self.view != View::Cluster {
            self.show(View::Cluster);
            return true;
        }
        false
    }

    /// The mouse was pressed at a place of the pane.
    pub(super) fn click(&mut self, col: u16, row: u16) {
        let (x, y) = (self.origin.0 + col, self.origin.1 + row);
        if y == self.origin.1
            && let Some((.., view)) = self.on_bar.iter().find(|(a, b, _)| (*a..*b).contains(&x))
        {
            self.show(*view);
            return;
        }
        if let Some((_, place)) = self.on_screen.iter().find(|(at, _)| *at == y) {
            let place = *place;
            self.part = Part::List;
            self.go_to_row(place);
        }
    }

    /// Whether the lower part shows one of a key's sides.
    pub(super) fn has_sides(&self) -> bool {
        self.detail.is_some_and(|d| d.side == Side::Live) || matches!(self.what(), Some(What::Key(_)))
    }
}
