//! Drawing a machine: its console, its numbers beside it, our own views, and a line for questions and what was said.

use std::time::Instant;

use qd_core::Handle;
use qd_frame::Frame;
use qd_tty::{Attrs, Cell, CursorShape, Rect, Size};
use qd_ui::{Look, Role, fit};
use qd_vm_host::Life;

use super::{
    Ask, LOOK, Panel, VmPane,
    facts::{self, Line},
    form::FIELDS,
    keys::HELP,
};
use crate::{Cursor, Focus, put_wrapped, screen::Program};

/// From this width on the numbers are beside the console.
const WIDE: u16 = 118;
/// Columns of the numbers.
const SIDE: u16 = 38;
/// Below this there is only the console.
const SMALL: (u16, u16) = (20, 5);
/// Columns of the names in a form.
const LABEL: u16 = 9;

/// How a view is called.
pub(super) fn name_of(panel: &Panel) -> &'static str {
    match panel {
        Panel::Menu(_) => "actions",
        Panel::Machines(_) => "machines",
        Panel::Facts(_) => "describe",
        Panel::Calls(_) => "api",
        Panel::Snapshots(_) => "snapshots",
        Panel::Help(_) => "keys",
        Panel::New(form) if form.changes.is_some() => "change",
        Panel::New(_) => "new machine",
    }
}

fn put(frame: &mut Frame, area: Rect, y: u16, line: &[(String, Role)], look: &Look) {
    let mut x = area.x;
    for (text, role) in line {
        let room = area.right().saturating_sub(x);
        let text = look.text(text);
        let text = fit(&text, usize::from(room), look.marks().ellipsis);
        x += frame.put_str(x, y, room, &text, look.style(*role));
    }
}

fn wash(frame: &mut Frame, area: Rect, y: u16, look: &Look) {
    let wash = look.style(Role::Selection);
    frame.restyle(Rect::new(area.x, y, area.w, 1), |c| {
        c.bg = wash.bg;
        c.attrs |= wash.attrs & Attrs::STYLE;
    });
}

fn text(words: impl Into<String>, role: Role) -> Line {
    vec![(words.into(), role)]
}

impl VmPane {
    /// Draws everything; says where the cursor stands.
    pub(super) fn paint(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        self.rows.clear();
        self.due = None;
        if area.w == 0 || area.h == 0 {
            return None;
        }
        let beside = self.side && area.w >= WIDE && area.h >= SMALL.1;
        let side = if beside { SIDE + 1 } else { 0 };
        let main = Rect::new(area.x, area.y, area.w - side, area.h);
        if beside || self.panel.is_some() {
            self.look();
            // Numbers move while it runs.
            self.due = self.is_alive().then(|| Instant::now() + LOOK);
        }
        let cursor = match self.panel {
            None => self.paint_console(frame, main, look, focus),
            Some(_) => self.paint_panel(frame, main, look, focus),
        };
        if beside {
            self.paint_side(frame, Rect::new(main.right(), area.y, side, area.h), look);
        }
        self.text = (area.y..area.bottom())
            .map(|y| {
                let row = frame.text(y);
                let row: String = row
                    .chars()
                    .skip(usize::from(area.x))
                    .take(usize::from(area.w))
                    .collect();
                row.trim_end().to_owned()
            })
            .collect();
        cursor
    }

    /// What is said below a console: a question, a word, or why its guest does not run.
    fn below(&self) -> Option<Line> {
        let life = self.life_of(&self.at);
        let mut line = match (&self.ask, &self.note) {
            (Some(Ask::Sure(words, ..)), _) => text(format!("{words}  y yes, Esc no"), Role::TextWarn),
            (Some(Ask::Name(edit, id)), _) => text(
                format!("type {id} and Enter to kill it, Esc leaves it: {}", edit.text()),
                Role::TextWarn,
            ),
            (None, Some((words, true))) => text(facts::clean(words), Role::TextError),
            (None, Some((words, false))) => text(facts::clean(words), Role::TextOk),
            (None, None) => Vec::new(),
        };
        if line.is_empty() && !life.is_alive() && self.panel.is_none() {
            line = match &life {
                Life::New if self.desks.is_empty() => match self.handle.state().failure() {
                    Some(failure) => text(facts::clean(&failure.message), Role::TextError),
                    None => text("creating the machine", Role::TextDim),
                },
                Life::New => text("not started \u{b7} r starts it \u{b7} a actions", Role::TextDim),
                life => {
                    let why = life.reason().unwrap_or_default();
                    let next = match life {
                        Life::Refused(_) => "r tries again",
                        _ => "r restarts",
                    };
                    text(
                        format!("{}: {} \u{b7} {next} \u{b7} a actions", life.word(), facts::clean(&why)),
                        facts::role_of(life),
                    )
                }
            };
        }
        (!line.is_empty()).then_some(line)
    }

    /// Draws what is said below, as many rows as it needs of at most half the area; gives what is left above.
    fn paint_below(&self, frame: &mut Frame, area: Rect, look: &Look) -> Rect {
        let Some(line) = self.below() else { return area };
        let words: String = line.iter().map(|(t, _)| t.as_str()).collect();
        let words = look.text(&words).into_owned();
        let wide = qd_ui::width(&words);
        let rows = wide.div_ceil(usize::from(area.w.max(1))).max(1);
        let rows = u16::try_from(rows).unwrap_or(u16::MAX).min((area.h / 2).max(1));
        let at = Rect::new(area.x, area.bottom() - rows, area.w, rows);
        let role = line.first().map_or(Role::Text, |(_, role)| *role);
        frame.fill(at, look.style(Role::Background).cell(Cell::BLANK.sym));
        put_wrapped(frame, at, &words, look.style(role));
        Rect::new(area.x, area.y, area.w, area.h - rows)
    }

    fn paint_console(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        let area = self.paint_below(frame, area, look);
        let size = Size::new(area.w.max(1), area.h.max(1));
        self.inner = size;
        let alive = self.is_alive();
        let Some(desk) = self.desk() else {
            frame.fill(area, look.style(Role::Background).cell(Cell::BLANK.sym));
            return None;
        };
        if desk.vt.size() != size {
            desk.view.deselect();
            desk.vt.resize(size);
        }
        let program = if alive { Program::Runs } else { Program::Ended };
        desk.view.draw(&desk.vt, frame, area, look, focus, program)
    }

    fn paint_side(&self, frame: &mut Frame, area: Rect, look: &Look) {
        frame.fill(area, look.style(Role::Background).cell(Cell::BLANK.sym));
        for y in area.y..area.bottom() {
            frame.put_str(area.x, y, 1, &look.text("\u{2502}"), look.style(Role::PaneFrame));
        }
        let inside = Rect::new(area.x + 2, area.y, area.w.saturating_sub(2), area.h);
        let Some(seen) = self.seen.iter().find(|m| m.instance.id() == self.at) else {
            return;
        };
        for (y, line) in (inside.y..inside.bottom()).zip(facts::lines(seen, &self.rates)) {
            put(frame, inside, y, &line, look);
        }
    }

    fn paint_panel(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        frame.fill(area, look.style(Role::Background).cell(Cell::BLANK.sym));
        let area = self.paint_below(frame, area, look);
        if area.w < SMALL.0 {
            return None;
        }
        let area = Rect::new(area.x + 1, area.y, area.w - 1, area.h);
        if let Some(Panel::New(_)) = self.panel {
            return self.paint_form(frame, area, look, focus);
        }
        let id = self.target();
        let seen = self.seen.iter().find(|m| m.instance.id() == id);
        let (lines, at): (Vec<Line>, Option<usize>) = match &self.panel {
            Some(Panel::Menu(at)) => {
                let rows = self.menu_rows().into_iter().map(|(what, key, can)| {
                    let role = if can { Role::Text } else { Role::TextDim };
                    vec![(format!("{what:<36} "), role), (key, Role::TextDim)]
                });
                (rows.collect(), Some(*at))
            }
            Some(Panel::Machines(at)) => (self.seen.iter().map(|m| machine(m, &self.at)).collect(), Some(*at)),
            Some(Panel::Snapshots(_)) if self.snapshots.is_empty() => {
                let words = "there is no snapshot yet: W takes one of a machine that runs";
                (vec![text(words, Role::TextDim)], None)
            }
            Some(Panel::Snapshots(at)) => (self.snapshots.iter().map(facts::kept).collect(), Some(*at)),
            Some(Panel::Calls(_)) => {
                let calls = seen.map(|m| m.view.calls.iter().rev().map(facts::call).collect());
                let calls: Vec<Line> = calls.unwrap_or_default();
                match calls.is_empty() {
                    true => (vec![text("no API requests yet", Role::TextDim)], None),
                    false => (calls, None),
                }
            }
            Some(Panel::Help(_)) => {
                let rows = HELP
                    .iter()
                    .map(|(k, what)| vec![(format!("{k:<10} "), Role::TextInfo), ((*what).to_owned(), Role::Text)]);
                (rows.collect(), None)
            }
            _ => (seen.map(|m| facts::lines(m, &self.rates)).unwrap_or_default(), None),
        };
        let room = usize::from(area.h);
        let most = lines.len().saturating_sub(room);
        let top = match &mut self.panel {
            Some(Panel::Facts(top) | Panel::Calls(top) | Panel::Help(top)) => {
                *top = (*top).min(most);
                *top
            }
            _ => at.unwrap_or(0).saturating_sub(room.saturating_sub(1)),
        };
        for (y, (i, line)) in (area.y..area.bottom()).zip(lines.iter().enumerate().skip(top)) {
            put(frame, area, y, line, look);
            if at == Some(i) {
                wash(frame, area, y, look);
            }
            if at.is_some() {
                self.rows.push((y.saturating_sub(area.y), i));
            }
        }
        None
    }

    fn paint_form(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        let Some(Panel::New(form)) = &self.panel else {
            return None;
        };
        let mut cursor = None;
        let mut rows = Vec::new();
        for (i, ((name, help), field)) in FIELDS.iter().zip(&form.fields).enumerate() {
            let y = area.y + u16::try_from(i).unwrap_or(0);
            if y >= area.bottom() {
                break;
            }
            let here = form.at == i;
            let role = if here { Role::TextInfo } else { Role::TextDim };
            frame.put_str(area.x, y, LABEL, name, look.style(role));
            let (x, w) = (area.x + LABEL, area.w.saturating_sub(LABEL));
            if field.text().is_empty() {
                frame.put_str(x, y, w, &look.text(help), look.style(Role::TextDim));
            } else {
                let (shown, _, _) = field.view(usize::from(w));
                let shown = facts::clean(&shown);
                frame.put_str(x, y, w, &look.text(&shown), look.style(Role::Text));
            }
            if here {
                let (_, _, caret) = field.view(usize::from(w));
                cursor = Some((x + u16::try_from(caret).unwrap_or(0), y, CursorShape::default()));
            }
            rows.push((y - area.y, i));
        }
        let below = Rect::new(
            area.x,
            area.y + u16::try_from(FIELDS.len()).unwrap_or(0) + 1,
            area.w,
            area.h.saturating_sub(u16::try_from(FIELDS.len()).unwrap_or(0) + 1),
        );
        let (words, role) = match &form.wrong {
            Some(why) => (facts::clean(why), Role::TextError),
            None if !form.offered.is_empty() => (form.offered.join("  "), Role::Text),
            None => (
                "Tab completes a path. Enter on the last line, or Ctrl-s, makes it.".to_owned(),
                Role::TextDim,
            ),
        };
        if below.h > 0 {
            put_wrapped(frame, below, &look.text(&words), look.style(role));
        }
        self.rows = rows;
        cursor.filter(|_| focus == Focus::Focused)
    }
}

/// A machine in a row of the list.
fn machine(m: &qd_vm_host::Seen, shown: &str) -> Line {
    let life = m.instance.life();
    let v = &m.view;
    let here = if m.instance.id() == shown { "* " } else { "  " };
    let up = v
        .uptime
        .filter(|_| life.is_alive())
        .map(facts::uptime)
        .unwrap_or_default();
    vec![
        (format!("{here}{:<16} ", facts::clean(m.instance.id())), Role::Text),
        (format!("{:<12}", life.word()), facts::role_of(&life)),
        (format!("{up:>8}  "), Role::Text),
        (format!("{} vcpus, {} MiB  ", v.vcpus, v.mem_mib), Role::TextDim),
        (facts::clean(&life.reason().unwrap_or_default()), Role::TextDim),
    ]
}
