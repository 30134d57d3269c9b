//! The timeline: the records of all panes in one list below a histogram by severity, over the lower part of the screen. Moving
//! in it moves the time cursor, which the panes above follow. Around a moment it lists a few records of each pane instead,
//! which is the way from an effect to its cause. It reads the recording, and asks the session for everything else.

mod draw;
mod fetch;

use std::{
    collections::BTreeSet,
    sync::{Arc, mpsc},
    time::Duration,
};

use qd_core::{Fields as _, Filter, Published, Record, Timestamp, Wake};
use qd_frame::Frame;
use qd_mux::ConsoleOp;
use qd_tty::{Key, KeyEvent, Mods, MouseButton, MouseEvent, MouseKind, Rect};
use qd_ui::{Completion, Look, Outcome, Overlay, Prompt, Submit};

use crate::{Refused, moment};
pub use fetch::Recording;
use fetch::{Answer, Question};

/// The lengths of a bar, in seconds.
const STEPS: [u64; 6] = [1, 5, 15, 60, 300, 1200];

/// What a timeline asks of the session.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// Go to this record in its pane.
    Reveal(Record),
    /// Let a range begin at the time cursor, or end the one there is.
    Range,
    /// Ask where to write a bundle.
    Export,
    /// Ask for a name to save the filter under.
    SaveView,
    /// Do this.
    Do(ConsoleOp),
}

/// What stands below the histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lower {
    List,
    Nothing,
    Record,
    Help,
}

/// The timeline of a recording.
pub struct Timeline {
    questions: mpsc::Sender<Question>,
    answers: Published<Answer>,
    asked: Question,
    found: Arc<Answer>,
    end: Option<Timestamp>,
    /// How often the time cursor had been set when it was last followed.
    moment: u64,
    text: String,
    prompt: Option<Prompt>,
    lower: Lower,
    row: usize,
    top: usize,
    /// Where the histogram and the rows were drawn.
    strip: Rect,
    list: Rect,
    requests: Vec<Request>,
}

impl Timeline {
    /// Opens at the time cursor. `wake` is called when there is something new to draw.
    ///
    /// # Errors
    /// When there is no thread for it.
    pub fn open(recording: Recording, wake: Wake) -> Result<Self, Refused> {
        let (questions, heard) = mpsc::channel();
        let (answers, end) = (Published::new(Answer::default()), recording.end);
        let given = answers.clone();
        let thread = std::thread::Builder::new().name("qd-timeline".into());
        thread
            .spawn(move || fetch::serve(&recording, &heard, &given, &wake))
            .map_err(|e| Refused(format!("the timeline has no thread: {e}")))?;
        let (moment, at) = moment::shared();
        let asked = Question {
            at,
            step: Duration::from_secs(STEPS[0]),
            ..Question::default()
        };
        Ok(Self {
            questions,
            found: answers.load(),
            answers,
            asked,
            end,
            moment,
            text: String::new(),
            prompt: None,
            lower: Lower::List,
            row: 0,
            top: 0,
            strip: Rect::default(),
            list: Rect::default(),
            requests: Vec::new(),
        })
    }

    /// What it has asked for since the last call.
    pub fn requests(&mut self) -> Vec<Request> {
        std::mem::take(&mut self.requests)
    }

    /// Its filter as it was typed.
    #[must_use]
    pub fn filter(&self) -> &str {
        &self.text
    }

    /// Lists only what matches.
    ///
    /// # Errors
    /// What is wrong with the filter, with its place.
    pub fn set_filter(&mut self, text: &str) -> Result<(), qd_core::filter::Diagnostic> {
        match Filter::new(text, &qd_bus::schema(), &moment::now()) {
            Ok(filter) => (self.asked.filter, self.asked.around, self.text) = (filter, false, text.trim().to_owned()),
            Err(all) => {
                return all
                    .into_iter()
                    .find(|d| d.level == qd_core::filter::Level::Error)
                    .map_or(Ok(()), Err);
            }
        }
        self.ask();
        Ok(())
    }

    /// Lists a few records of each pane around the time cursor.
    pub fn show_around(&mut self) {
        self.asked.around = true;
        self.move_to(Some(self.cursor()));
    }

    /// Opens the prompt of the filter, which completes the fields of all engines and the values that are listed.
    pub fn type_filter(&mut self) {
        let (answers, before) = (self.answers.clone(), Arc::clone(&self.found));
        let complete = move |text: &str| {
            // Half a value leaves no rows, so those from before the typing count too.
            let found = answers.load();
            let rows = || before.rows.iter().chain(&found.rows);
            let mut schema = qd_bus::schema();
            for (name, _) in rows().flat_map(Record::fields) {
                if schema.get(name).is_none() {
                    schema = schema.with(name.clone(), qd_core::filter::FieldType::Any, "");
                }
            }
            let values = |field: &str, _: &str| {
                let all: BTreeSet<String> = rows().filter_map(|r| Some(r.field(field)?.to_string())).collect();
                all.into_iter().collect()
            };
            let offers = qd_core::filter::complete(text, text.len(), &schema, &values).into_iter();
            offers
                .map(|c| Completion {
                    replace: c.span.range(),
                    text: c.text,
                    doc: c.detail,
                })
                .collect()
        };
        let begun = if self.text.is_empty() {
            String::new()
        } else {
            format!("{} ", self.text)
        };
        self.prompt = Some(
            Prompt::new("/ ", &begun)
                .with_completer(Box::new(complete))
                .with_enter("done"),
        );
    }

    fn ask(&mut self) {
        self.asked.number += 1;
        let _ = self.questions.send(self.asked.clone());
    }

    fn latest(&self) -> Timestamp {
        self.end.unwrap_or_else(|| moment::now().at)
    }

    fn cursor(&self) -> Timestamp {
        moment::shared().1.unwrap_or_else(|| self.latest())
    }

    fn selected(&self) -> Option<&Record> {
        self.found.rows.get(self.row)
    }

    /// Moves the time cursor and lists what is there; the future is live.
    fn move_to(&mut self, at: Option<Timestamp>) {
        self.asked.at = at.filter(|at| *at <= self.latest()).or(self.end);
        self.moment = moment::set(self.asked.at);
        self.ask();
    }

    /// Takes a new answer, and follows a time that was set elsewhere.
    fn poll(&mut self) {
        let (count, at) = moment::shared();
        if std::mem::replace(&mut self.moment, count) != count {
            self.asked.at = at;
            self.ask();
        }
        let new = self.answers.load();
        if Arc::ptr_eq(&new, &self.found) || new.number != self.asked.number {
            return;
        }
        let same = self
            .selected()
            .filter(|r| Some(r.wall()) == at)
            .and_then(|old| new.rows.iter().position(|r| r == old));
        let before = new
            .rows
            .iter()
            .enumerate()
            .filter(|(_, r)| at.is_none_or(|at| r.wall() <= at));
        let row = same
            .or(before.max_by_key(|(_, r)| r.wall()).map(|(row, _)| row))
            .unwrap_or(0);
        self.top = if self.asked.around {
            0
        } else {
            row.saturating_sub(self.row.saturating_sub(self.top))
        };
        (self.row, self.found) = (row, new);
    }

    fn select(&mut self, row: usize) {
        let last = self.found.rows.len().saturating_sub(1);
        self.row = row.min(last);
        let Some(at) = self.selected().map(Record::wall) else {
            return;
        };
        self.moment = moment::set(Some(at));
        if !self.asked.around && (self.asked.at.is_none() || self.row == 0 || self.row == last) {
            self.move_to(Some(at));
        }
    }

    /// Around a moment, the row of each source that is its last word before it.
    fn heads(&self) -> Vec<usize> {
        let mut first = 0;
        let head = |group: &[Record]| {
            first += group.len();
            first - group.len() + group.iter().rposition(|r| Some(r.wall()) <= self.asked.at).unwrap_or(0)
        };
        let rows = if self.asked.around {
            self.found.rows.as_slice()
        } else {
            &[]
        };
        rows.chunk_by(|a, b| a.source() == b.source()).map(head).collect()
    }

    /// The rows that `n` and `N` stop at: each source around a moment, else warnings and marks.
    fn stops(&self) -> Vec<usize> {
        let rows = &self.found.rows;
        let notable = |n: &usize| rows[*n].severity() >= qd_core::Severity::Warn || draw::mark(&rows[*n]).is_some();
        if self.asked.around {
            self.heads()
        } else {
            (0..rows.len()).filter(notable).collect()
        }
    }

    fn zoom(&mut self, by: isize) {
        let at = STEPS.iter().position(|s| *s == self.asked.step.as_secs()).unwrap_or(0);
        self.asked.step = Duration::from_secs(STEPS[at.saturating_add_signed(by).min(STEPS.len() - 1)]);
        self.ask();
    }

    fn toggle(&mut self, lower: Lower) {
        self.lower = if self.lower == lower { Lower::List } else { lower };
    }

    /// What the prompt made of some input: the filter is taken while it is typed.
    fn typed(&mut self, mut prompt: Prompt, outcome: &Outcome) -> Outcome {
        let taken = self.set_filter(prompt.text());
        let done = *outcome == Outcome::Close || matches!(outcome, Outcome::Submit(_)) && taken.is_ok();
        if let (Err(wrong), Outcome::Submit(_)) = (taken, outcome) {
            prompt.set_error(wrong.span.range(), wrong.message);
        }
        self.prompt = (!done).then_some(prompt);
        Outcome::Changed
    }
}

impl Overlay for Timeline {
    fn key(&mut self, e: &KeyEvent) -> Outcome {
        if let Some(mut prompt) = self.prompt.take() {
            let outcome = prompt.key(e);
            return self.typed(prompt, &outcome);
        }
        let (page, ctrl) = (usize::from(self.list.h.max(2)), e.mods.contains(Mods::CTRL));
        let selected = self.selected().cloned();
        match e.key {
            Key::Char('d') if ctrl => self.select(self.row + page / 2),
            Key::Char('u') if ctrl => self.select(self.row.saturating_sub(page / 2)),
            Key::Char('c') if ctrl => return Outcome::Close,
            _ if ctrl => return Outcome::Ignored,
            Key::PageDown => self.select(self.row + page),
            Key::PageUp => self.select(self.row.saturating_sub(page)),
            Key::Down | Key::Char('j') => self.select(self.row + 1),
            Key::Up | Key::Char('k') => self.select(self.row.saturating_sub(1)),
            Key::Left => self.move_to(Some(self.cursor().before(self.asked.step))),
            Key::Right => self.move_to(Some(self.cursor().after(self.asked.step))),
            Key::End | Key::Char('G' | 'f') => {
                self.asked.around = false;
                self.move_to(None);
            }
            Key::Char('n') => self.select(self.stops().into_iter().find(|n| *n > self.row).unwrap_or(self.row)),
            Key::Char('N') => self.select(self.stops().into_iter().rfind(|n| *n < self.row).unwrap_or(self.row)),
            Key::Char('>') => self.zoom(-1),
            Key::Char('<') => self.zoom(1),
            Key::Enter => self.requests.extend(selected.map(Request::Reveal)),
            Key::Char(digit @ '1'..='9') => {
                let head = self
                    .heads()
                    .get(digit as usize - '1' as usize)
                    .map(|row| self.found.rows[*row].clone());
                self.requests.extend(head.map(Request::Reveal));
            }
            Key::Char('l') if !self.asked.around => {
                self.select(self.row);
                self.show_around();
            }
            Key::Char('/') => self.type_filter(),
            Key::Char('l' | '\\') => drop(self.set_filter("")),
            Key::Char('*') => {
                drop(selected.map(|r| self.set_filter(&qd_recorder::Query::source_term(r.source().as_str()))))
            }
            Key::Char('!') => {
                let inner = self.text.strip_prefix("-(").and_then(|t| t.strip_suffix(')'));
                let _ = self.set_filter(&inner.map_or_else(|| format!("-({})", self.text), str::to_owned));
            }
            Key::Char('y') => {
                return selected.map_or(Outcome::Ignored, |r| {
                    Outcome::Submit(Submit::Copy(qd_recorder::export::json(&r).to_string()))
                });
            }
            Key::Char('d') => self.toggle(Lower::Record),
            Key::Char('p') => self.toggle(Lower::Nothing),
            Key::Char('?') => self.toggle(Lower::Help),
            Key::Char('V') => self.requests.push(Request::Range),
            Key::Char('E') => self.requests.push(Request::Export),
            Key::Char('m') => self.requests.push(Request::SaveView),
            Key::Char('@' | '\'') => self.requests.push(Request::Do(ConsoleOp::ViewPicker)),
            Key::Char('t') => self.requests.push(Request::Do(ConsoleOp::TimeMenu)),
            Key::Esc if matches!(self.lower, Lower::Record | Lower::Help) => self.lower = Lower::List,
            Key::Esc | Key::Char('q') => return Outcome::Close,
            _ => return Outcome::Ignored,
        }
        Outcome::Changed
    }

    fn mouse(&mut self, e: &MouseEvent) -> Outcome {
        match e.kind {
            MouseKind::WheelUp => self.select(self.row.saturating_sub(3)),
            MouseKind::WheelDown => self.select(self.row + 3),
            MouseKind::Press(MouseButton::Left) | MouseKind::Drag(MouseButton::Left)
                if self.strip.contains(e.col, e.row) =>
            {
                self.move_to(self.found.bars.get(usize::from(e.col - self.strip.x)).map(|bar| bar.at));
            }
            MouseKind::Press(MouseButton::Left) if self.list.contains(e.col, e.row) => {
                self.select(self.top + usize::from(e.row - self.list.y))
            }
            _ => return Outcome::Ignored,
        }
        Outcome::Changed
    }

    fn paste(&mut self, text: &str) -> Outcome {
        let Some(mut prompt) = self.prompt.take() else {
            return Outcome::Ignored;
        };
        let outcome = prompt.paste(text);
        self.typed(prompt, &outcome)
    }

    fn draw(&mut self, area: Rect, frame: &mut Frame, look: &Look) {
        self.poll();
        self.paint(area, frame, look);
        if let Some(prompt) = &mut self.prompt {
            prompt.draw(area, frame, look);
        }
    }

    fn mode(&self) -> &'static str {
        if self.prompt.is_some() { "INPUT" } else { "NAV" }
    }

    fn hints(&self) -> Vec<(String, String)> {
        let hints = match (&self.prompt, self.asked.around) {
            (Some(prompt), _) => return prompt.hints(),
            (None, true) => [
                ("1-9 Enter", "go there"),
                ("n", "next pane"),
                ("l", "all"),
                ("d", "describe"),
                ("Esc", "close"),
                ("?", "keys"),
            ],
            (None, false) => [
                ("\u{2190} \u{2192}", "scrub"),
                ("Enter", "go there"),
                ("/", "filter"),
                ("l", "around"),
                ("G", "live"),
                ("?", "keys"),
            ],
        };
        hints.map(|(key, label)| (key.to_owned(), label.to_owned())).into()
    }
}
