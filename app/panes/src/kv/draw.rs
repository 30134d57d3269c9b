//! Drawing a KV pane: the views' names, the rows, the cluster's replicas and map below its nodes, what is under the cursor,
//! and a line for how things stand.

use qd_core::EngineState;
use qd_frame::Frame;
use qd_kv_view::{Backend, Picture, Writes};
use qd_proxy_content::escape;
use qd_tty::{Cell, CursorShape, Rect};
use qd_ui::{Glyphs, Look, Role, fit};
use unicode_width::UnicodeWidthStr;

use super::{
    KvPane, Panel, Part, View, cluster,
    detail::Side,
    keys::HELP,
    now,
    rows::{self, What},
    value,
};
use crate::{
    Cursor, Focus, PaneEvent, put_wrapped,
    sheet::{Fitted, Line, bar_line, bold, count, put_line, rate, wash},
};

/// Below this the pane says what it is and no more.
const SMALL: (u16, u16) = (20, 5);
/// From this width on what is open is shown beside the rows and not below them.
const BESIDE: u16 = 150;

fn rows16(n: usize) -> u16 {
    u16::try_from(n).unwrap_or(u16::MAX)
}

impl KvPane {
    /// Draws everything; says where the caret stands.
    pub(super) fn paint(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        frame.fill(area, look.style(Role::Background).cell(Cell::BLANK.sym));
        self.on_screen.clear();
        self.on_bar.clear();
        self.retitle();
        let cursor = self.paint_parts(frame, area, look, focus);
        let row = |y| {
            let row = frame.text(y);
            let row = row.chars().skip(usize::from(area.x)).take(usize::from(area.w));
            row.collect::<String>().trim_end().to_owned()
        };
        self.text = (area.y..area.bottom()).map(row).collect();
        cursor
    }

    /// Tells the session when the title or the hints are other ones.
    pub(super) fn retitle(&mut self) {
        let p = self.picture();
        let mut title = match p.backend {
            _ if p.name.is_empty() => "kv".to_owned(),
            Backend::Embedded => format!("kv \u{25b8} {} nodes in this session", p.nodes.len()),
            other => format!("kv \u{25b8} {} {}", other.name(), p.name),
        };
        if self.view == View::Keys && !self.tree.root.is_empty() {
            title.push_str(&format!(" \u{25b8} {}", value::key_text(&self.tree.root)));
        }
        let title = escape(&title);
        let hinted = super::keys::hints(self);
        if title != self.titled || hinted != self.hinted {
            self.hinted = hinted;
            self.titled.clone_from(&title);
            // The hints are made anew with the title.
            self.events.push(PaneEvent::Title(title));
        }
    }

    fn paint_parts(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        if area.h == 0 || area.w == 0 {
            return None;
        }
        let state = self.cluster.state();
        if let Some(f) = state.failure() {
            let again = match &*state {
                EngineState::BackingOff { .. } => "It is tried again by itself; r does it now.",
                _ => "r tries again.",
            };
            let why = f.message.lines().map(escape).collect::<Vec<_>>().join("\n");
            let text = format!("There is no way to the cluster.\n{why}\n{again}");
            put_wrapped(frame, area, &look.text(&text), look.style(Role::TextError));
            return None;
        }
        if !state.is_running() {
            let words = match &*state {
                EngineState::Stopped(_) => "it has ended; r starts it again",
                _ => "it starts",
            };
            frame.put_str(area.x, area.y, area.w, words, look.style(Role::TextDim));
            return None;
        }
        let p = self.picture();
        if area.w < SMALL.0 || area.h < SMALL.1 {
            let words = escape(&self.numbers(&p));
            frame.put_str(area.x, area.y, area.w, &look.text(&words), look.style(Role::Text));
            return None;
        }
        self.paint_bar(frame, area, look, &p);
        let mut extra = alarm_lines(&p);
        extra.truncate(usize::from(area.h / 4));
        let typing = u16::from(self.typing.is_some() && area.h > 7);
        let bottom = 1 + typing + rows16(extra.len());
        let room = Rect::new(area.x, area.y + 1, area.w, area.h.saturating_sub(1 + bottom));
        self.paint_room(frame, room, look, &p);
        for (i, line) in extra.iter().enumerate() {
            put_line(frame, area.x + 1, room.bottom() + rows16(i), area.right(), line, look);
        }
        self.paint_bottom(frame, area, look, focus, &p)
    }

    /// The cluster in numbers.
    fn numbers(&self, p: &Picture) -> String {
        let up = p.nodes.iter().filter(|n| n.state.votes()).count();
        let writes: Vec<f64> = p.regions.iter().filter_map(|r| r.load.writes).collect();
        let writes = match writes.is_empty() {
            true => String::new(),
            false => format!("{} writes/s  ", rate(writes.iter().sum())),
        };
        format!("{writes}{up}/{} up", p.nodes.len())
    }

    /// The names of the views and the numbers of now.
    fn paint_bar(&mut self, frame: &mut Frame, area: Rect, look: &Look, p: &Picture) {
        let mut x = area.x;
        let wide = area.w >= 60;
        for (i, view) in View::ALL.into_iter().enumerate() {
            let here = self.view == view;
            let word = match wide || here {
                true => format!("{} {}", i + 1, view.word()),
                false => format!("{}", i + 1),
            };
            // Brackets say it without colours.
            let (word, style) = match here {
                true => (format!("[{word}]"), bold(look.style(Role::TextInfo))),
                false => (format!(" {word} "), look.style(Role::TextDim)),
            };
            let from = x;
            x += frame.put_str(x, area.y, area.right().saturating_sub(x), &word, style);
            self.on_bar.push((from, x, view));
        }
        let numbers = self.numbers(p);
        let wide = rows16(numbers.width());
        if area.right().saturating_sub(x + 1) >= wide {
            frame.put_str(
                area.right() - wide - 1,
                area.y,
                wide,
                &numbers,
                look.style(Role::TextDim),
            );
        }
    }

    fn paint_room(&mut self, frame: &mut Frame, area: Rect, look: &Look, p: &Picture) {
        match self.panel {
            Some(Panel::Menu(at)) => return self.paint_menu(frame, area, look, at),
            Some(Panel::Help(from)) => return self.paint_help(frame, area, look, from),
            None => {}
        }
        if self.detail.is_some() && self.rows.is_empty() && self.live.is_none() {
            self.detail = None;
            self.part = Part::List;
        }
        if self.detail.is_none() {
            let used = match self.view {
                View::Cluster => self.paint_cluster(frame, area, look, p),
                _ => area.h,
            };
            self.paint_list(frame, Rect::new(area.x, area.y, area.w, used), look, p);
        } else if area.w >= BESIDE {
            let list = area.w * 45 / 100;
            self.paint_list(frame, Rect::new(area.x, area.y, list, area.h), look, p);
            let right = Rect::new(area.x + list + 1, area.y, area.w - list - 1, area.h);
            self.paint_detail(frame, right, look);
        } else if area.h >= 12 {
            let list = (area.h / 3).clamp(4, 12);
            self.paint_list(frame, Rect::new(area.x, area.y, area.w, list), look, p);
            self.paint_detail(frame, Rect::new(area.x, area.y + list, area.w, area.h - list), look);
        } else if self.part == Part::Detail {
            self.paint_detail(frame, area, look);
        } else {
            self.paint_list(frame, area, look, p);
        }
    }

    /// What stands below the nodes: how far each replica is, the map of the regions, what happened last. Gives how many rows
    /// are left for the nodes.
    fn paint_cluster(&self, frame: &mut Frame, area: Rect, look: &Look, p: &Picture) -> u16 {
        let table = rows16(self.rows.len()).saturating_add(1).clamp(2, (area.h / 2).max(2));
        if p.regions.is_empty() || area.h < table + 4 {
            return area.h;
        }
        let block = block(look);
        let width = area.w.saturating_sub(2);
        let mut lines: Vec<(bool, Line)> = Vec::new();
        let mut part = |head: String, all: Vec<Line>| {
            if !all.is_empty() {
                lines.push((true, vec![(head, Role::TextDim)]));
                lines.extend(all.into_iter().map(|l| (false, l)));
            }
        };
        match p.regions.as_slice() {
            [only] => part("replicas".to_owned(), cluster::peer_lines(only, p, width, block)),
            all => {
                let head = format!(
                    "{} regions by their leaders' numbers, and below how much they have to do",
                    all.len()
                );
                part(head, cluster::region_map(p, width));
            }
        }
        let jobs = p.jobs.iter().map(|j| {
            let of = j
                .total
                .map(|t| format!(" of {}", qd_core::Bytes(t)))
                .unwrap_or_default();
            vec![(
                escape(&format!("{}: {}{of}", j.what, qd_core::Bytes(j.done))),
                Role::TextInfo,
            )]
        });
        part("at work".to_owned(), jobs.collect());
        let room = usize::from(area.h - table).saturating_sub(lines.len() + 1);
        let zone = now().zone;
        let mut last: Vec<Line> = p
            .timeline
            .iter()
            .rev()
            .take(room)
            .map(|e| {
                let time = e.at.time_of_day(&zone);
                vec![
                    (format!("{}  ", time.get(..8).unwrap_or(&time)), Role::TextDim),
                    (escape(&e.text), rows::event_role(e)),
                ]
            })
            .collect();
        last.reverse();
        if room > 0 {
            if last.is_empty() {
                last.push(vec![(
                    "nothing has happened since the pane was opened".to_owned(),
                    Role::TextDim,
                )]);
            }
            lines.push((true, vec![("lately".to_owned(), Role::TextDim)]));
            lines.extend(last.into_iter().map(|l| (false, l)));
        }
        for (i, (head, line)) in lines.iter().enumerate().take(usize::from(area.h - table)) {
            let y = area.y + table + rows16(i);
            let x = if *head { area.x + 1 } else { area.x + 2 };
            put_line(frame, x, y, area.right(), line, look);
        }
        table
    }

    fn paint_help(&mut self, frame: &mut Frame, area: Rect, look: &Look, from: usize) {
        if area.h == 0 {
            return;
        }
        bar_line(frame, area, look, "keys \u{b7} Esc closes", true);
        let room = usize::from(area.h - 1);
        self.page = room;
        let from = from.min(HELP.len().saturating_sub(room));
        self.panel = Some(Panel::Help(from));
        for (i, (keys, doc)) in HELP.iter().skip(from).take(room).enumerate() {
            let line = vec![
                (format!("{keys:<24} "), Role::TextInfo),
                ((*doc).to_owned(), Role::Text),
            ];
            put_line(frame, area.x + 1, area.y + 1 + rows16(i), area.right(), &line, look);
        }
    }

    fn paint_menu(&mut self, frame: &mut Frame, area: Rect, look: &Look, at: usize) {
        if area.h == 0 {
            return;
        }
        bar_line(frame, area, look, "actions \u{b7} Enter does it, Esc closes", true);
        let all = self.offers();
        let widest = all.iter().map(|o| o.words.width()).max().unwrap_or(0) + 2;
        let widest = rows16(widest).min(area.w / 2);
        let room = usize::from(area.h - 1).max(1);
        self.page = room;
        let at = at.min(all.len().saturating_sub(1));
        let from = (at + 1).saturating_sub(room);
        for (i, offer) in all.iter().enumerate().skip(from).take(room) {
            let y = area.y + 1 + rows16(i - from);
            let (text, key) = match &offer.off {
                Some(why) => (Role::TextDim, (format!("not now: {why}"), Role::TextDim)),
                None => (Role::Text, (offer.key.to_owned(), Role::TextInfo)),
            };
            let words = escape(&offer.words);
            let words = fit(&words, usize::from(widest.saturating_sub(1)), look.marks().ellipsis).into_owned();
            put_line(frame, area.x + 2, y, area.right(), &[(words, text)], look);
            put_line(
                frame,
                area.x + 2 + widest,
                y,
                area.right(),
                &[(escape(&key.0), key.1)],
                look,
            );
            if i == at {
                frame.put_str(area.x, y, 1, look.marks().pointer, look.style(Role::TextInfo));
                wash(frame, area, y, look);
            }
        }
    }

    fn paint_detail(&mut self, frame: &mut Frame, area: Rect, look: &Look) {
        if area.h == 0 {
            return;
        }
        let here = self.part == Part::Detail;
        bar_line(frame, area, look, "", here);
        let head = look.style(Role::BarText);
        let mut x = area.x + 1;
        if self.has_sides() {
            let side = self.detail.map(|d| d.side).unwrap_or_default();
            for s in Side::ALL {
                let (word, style) = match s == side {
                    true => (format!("[{}]", s.word()), bold(head)),
                    false => (format!(" {} ", s.word()), head),
                };
                x += frame.put_str(x, area.y, area.right().saturating_sub(x), &word, style);
            }
        }
        let title = match self.what() {
            Some(What::Key(entry)) => value::key_text(&entry.key),
            _ => escape(self.current().map_or("", |r| r.title())),
        };
        let room = usize::from(area.right().saturating_sub(x + 2));
        let title = format!(" {}", fit(&title, room, look.marks().ellipsis));
        frame.put_str(x, area.y, area.right().saturating_sub(x), &look.text(&title), head);
        let inner = Rect::new(area.x + 1, area.y + 1, area.w.saturating_sub(2), area.h - 1);
        self.lay_detail(inner.w, block(look));
        let room = usize::from(inner.h);
        let Some(laid) = &self.laid else { return };
        let len = laid.lines.len();
        if let Some(d) = &mut self.detail {
            d.from = d.from.min(len.saturating_sub(room));
        }
        if here {
            self.page = room;
        }
        let from = self.detail.map_or(0, |d| d.from);
        for (i, line) in laid.lines.iter().skip(from).take(room).enumerate() {
            put_line(frame, inner.x, inner.y + rows16(i), inner.right(), line, look);
        }
        if from + room < len {
            let words = format!(" {} more ", len - from - room);
            let wide = rows16(words.width());
            let at = area.right().saturating_sub(wide + 1);
            frame.put_str(at, area.bottom() - 1, wide, &words, look.style(Role::TextDim));
        }
    }

    /// Why there are no rows.
    fn empty_words(&self, p: &Picture) -> String {
        let seen = self.seen();
        match self.view {
            _ if self.sift.as_ref().is_some_and(|s| s.next.is_some()) && self.view == View::Keys => {
                format!("none of {} keys so far \u{b7} Esc ends the search", count(seen))
            }
            _ if self.filter().is_some() => format!("0 of {} pass the filter \u{b7} Esc clears it", count(seen)),
            View::Cluster => "asking who belongs to the cluster".to_owned(),
            View::Keys => match self.tree.root.is_empty() {
                true => "there is no key \u{b7} + writes one".to_owned(),
                false => "no key begins like that \u{b7} Esc shows all".to_owned(),
            },
            View::Regions if p.nodes.iter().all(|n| !n.state.votes()) => "no node answers".to_owned(),
            View::Regions => "asking for the regions".to_owned(),
            View::Holds => "there is no lease and no lock".to_owned(),
            View::Events => "nothing has happened since the pane was opened".to_owned(),
        }
    }

    fn paint_list(&mut self, frame: &mut Frame, area: Rect, look: &Look, p: &Picture) {
        if area.h < 2 {
            return;
        }
        let (len, at) = (self.rows.len(), self.place());
        let room = usize::from(area.h - 1);
        if self.part == Part::List {
            self.page = room;
        }
        let view = self.view.place();
        let top = self.top.get(view).copied().unwrap_or(0);
        let top = top
            .min(len.saturating_sub(room))
            .min(at)
            .max((at + 1).saturating_sub(room));
        if let Some(slot) = self.top.get_mut(view) {
            *slot = top;
        }
        let columns = Fitted::new(&rows::columns(self.view), area.w);
        let head = bold(look.style(Role::TextDim));
        columns.put(frame, area, area.y, look, &mut |c| (c.head.to_owned(), head));
        if len == 0 {
            let words = self.empty_words(p);
            let line = [(escape(&words), Role::TextDim)];
            put_line(frame, area.x + 2, area.y + 1, area.right(), &line, look);
            return;
        }
        for (i, row) in self.rows.iter().enumerate().skip(top).take(room) {
            let y = area.y + 1 + rows16(i - top);
            columns.put_cells(frame, area, y, look, row);
            if i == at {
                frame.put_str(area.x, y, 1, look.marks().pointer, look.style(Role::TextInfo));
                if self.part == Part::List {
                    wash(frame, area, y, look);
                }
            }
            self.on_screen.push((y, i));
        }
    }

    /// What is worth a line when nothing else is said.
    fn state_words(&self, p: &Picture) -> (String, Role) {
        let lost = p.nodes.iter().find(|n| n.state.detail().is_some());
        if let (Some(node), View::Cluster) = (lost, self.view) {
            let why = node.state.detail().unwrap_or_default();
            return (format!("{}: {why}", node.name), Role::TextError);
        }
        if let Some(sift) = self.sift.as_ref().filter(|s| self.view == View::Keys && s.is_truncated) {
            return (
                format!("search stopped after {} keys; more may match", count(sift.seen)),
                Role::TextWarn,
            );
        }
        if self.view == View::Holds && p.leases.len() >= qd_kv_view::MAX_LEASES {
            return (
                format!("only the first {} leases are listed", qd_kv_view::MAX_LEASES),
                Role::TextWarn,
            );
        }
        let mut parts = Vec::new();
        if let Some(keys) = p
            .regions
            .iter()
            .map(|r| r.keys)
            .sum::<Option<u64>>()
            .filter(|_| !p.regions.is_empty())
        {
            parts.push(format!("{} keys", count(keys)));
        }
        match p.newest.map(value::moment) {
            Some(newest) if p.backend == Backend::Etcd => parts.push(format!("revision {newest}")),
            Some(newest) => parts.push(format!("timestamps at {newest}")),
            None => {}
        }
        if let Some(oldest) = p.oldest {
            parts.push(format!("kept since {}", value::moment(oldest)));
        }
        for l in p.latency.iter().filter(|_| self.view == View::Cluster) {
            parts.push(format!("{} p99 {}", l.name, crate::sheet::short(l.p99)));
        }
        if let Some(sift) = self
            .sift
            .as_ref()
            .filter(|s| self.view == View::Keys && s.next.is_some())
        {
            parts.insert(0, format!("{} keys looked through", count(sift.seen)));
        }
        if p.writes == Writes::Off {
            parts.push("only looks; W lets it write".to_owned());
        }
        (parts.join(" \u{b7} "), Role::TextDim)
    }

    fn paint_bottom(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus, p: &Picture) -> Cursor {
        let y = area.bottom() - 1;
        let room = usize::from(area.w.saturating_sub(1));
        let put = |frame: &mut Frame, y: u16, words: &str, role: Role| {
            let words = escape(words);
            let words = fit(&words, room, look.marks().ellipsis).into_owned();
            put_line(frame, area.x + 1, y, area.right(), &[(words, role)], look);
        };
        if let Some(t) = &self.typing {
            if area.h > 7 {
                let offered = t.choices.get(t.choice).filter(|_| t.choices.len() > 1);
                match (&t.wrong, offered) {
                    (Some(w), _) => put(frame, y - 1, w, Role::TextError),
                    (None, Some(c)) => {
                        let words = format!("{} of {}: {}  {}", t.choice + 1, t.choices.len(), c.label, c.detail);
                        put(frame, y - 1, &words, Role::TextInfo);
                    }
                    (None, None) => {
                        let grave = matches!(t.ask, super::prompt::Ask::Name(..));
                        put(
                            frame,
                            y - 1,
                            t.ask.help(),
                            if grave { Role::TextWarn } else { Role::TextDim },
                        );
                    }
                }
            }
            let lead = put_line(
                frame,
                area.x,
                y,
                area.right(),
                &[(escape(&t.ask.lead()), Role::TextInfo)],
                look,
            );
            let (text, _, caret) = t.edit.view(usize::from(area.right().saturating_sub(lead + 1)));
            put_line(frame, lead, y, area.right(), &[(escape(&text), Role::Text)], look);
            let x = lead + rows16(caret);
            return (focus == Focus::Focused).then_some((x, y, CursorShape::default()));
        }
        let (words, role) = match (&self.confirm, &self.note) {
            (Some(confirm), _) => (format!("{}  y yes, Esc no", confirm.words), Role::TextWarn),
            (None, Some((words, true))) => (words.clone(), Role::TextError),
            (None, Some((words, false))) => (words.clone(), Role::TextOk),
            (None, None) => self.state_words(p),
        };
        put(frame, y, &words, role);
        None
    }
}

/// What a bar is made of.
fn block(look: &Look) -> &'static str {
    match look.glyphs() {
        Glyphs::Ascii => "#",
        Glyphs::Unicode => "\u{2588}",
    }
}

/// What the cluster says is wrong, a line each.
fn alarm_lines(p: &Picture) -> Vec<Line> {
    let line = |a: &qd_kv_view::Alarm| {
        let node = p.node_name(a.node);
        vec![
            (escape(&format!("{node}: alarm {}", a.name)), Role::TextError),
            (
                "  nothing is written until it is taken back; a does that".to_owned(),
                Role::TextWarn,
            ),
        ]
    };
    p.alarms.iter().map(line).collect()
}
