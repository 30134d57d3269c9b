//! The timeline: an overlay with the recorded records of all panes below a histogram by severity. Moving in it moves the
//! time cursor, which the panes follow. It can also list a few records of each pane around one timestamp, to find the
//! cause of an error.

mod draw;
mod fetch;

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use qd_core::{Record, Timestamp, Wake, WatchCell, filter::FieldType};
use qd_frame::Frame;
use qd_kit::{Canvas, Choice, DetailView, FilterPrompt, Outcome as PromptOutcome, Scroll, TimeCursor, now};
use qd_mux::ConsoleOp;
use qd_pane::{Recording, Refused};
use qd_tty::{Key, KeyEvent, Mods, MouseButton, MouseEvent, MouseKind, Rect};
use qd_ui::{Outcome, Overlay, ResolvedTheme, Submit};

use fetch::{SearchState, TimelineData, TimelineQuery};

const BAR_SECONDS: [u64; 6] = [1, 5, 15, 60, 300, 1200];
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A request from a timeline to the session.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// Shows this record in its pane.
    Reveal(Record),
    /// Starts a range at the time cursor, or clears the current one.
    Range,
    /// Prompts for the path of a bundle.
    Export,
    /// Prompts for a name to save the filter under.
    SaveView,
    /// Runs a console operation.
    Do(ConsoleOp),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    List,
    Nothing,
    Record,
    Help,
}

/// The timeline of a recording.
pub struct Timeline {
    queries: mpsc::Sender<TimelineQuery>,
    published: WatchCell<TimelineData>,
    query: TimelineQuery,
    data: Arc<TimelineData>,
    end: Option<Timestamp>,
    time: TimeCursor,
    /// The version of the time cursor that was last followed.
    time_version: u64,
    filter: String,
    /// The filter prompt, and the data from before it opened.
    prompt: Option<(FilterPrompt, Arc<TimelineData>)>,
    detail: DetailView,
    content: Content,
    row: usize,
    top: usize,
    /// Where the histogram and the rows were drawn.
    strip: Rect,
    list: Rect,
    requests: Vec<Request>,
}

impl Timeline {
    /// Opens at the time cursor, which it follows and moves. `wake` is called when there is something new to draw.
    /// Fails when its thread cannot be started.
    pub fn open(recording: Recording, time: TimeCursor, wake: Wake) -> Result<Self, Refused> {
        let (time_version, at) = time.versioned();
        let (queries, receiver) = mpsc::channel();
        let (published, end) = (WatchCell::new(TimelineData::default()), recording.end);
        let output = published.clone();
        let thread = std::thread::Builder::new().name("qd-timeline".into());
        thread
            .spawn(move || fetch::serve(&recording, &receiver, &output, &wake))
            .map_err(|e| Refused(format!("cannot start the timeline's thread: {e}")))?;
        Ok(Self {
            queries,
            data: published.load(),
            published,
            query: TimelineQuery {
                at,
                step: Duration::from_secs(BAR_SECONDS[0]),
                page_time: PROGRESS_INTERVAL,
                ..TimelineQuery::default()
            },
            end,
            time,
            time_version,
            filter: String::new(),
            prompt: None,
            detail: DetailView::default(),
            content: Content::List,
            row: 0,
            top: 0,
            strip: Rect::default(),
            list: Rect::default(),
            requests: Vec::new(),
        })
    }

    /// Takes the requests since the last call.
    pub fn requests(&mut self) -> Vec<Request> {
        std::mem::take(&mut self.requests)
    }

    /// Returns the filter as it was typed.
    #[must_use]
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// Replaces the filter. Fails when the filter is invalid. The previous one then stays active.
    pub fn set_filter(&mut self, text: &str) -> Result<(), qd_core::filter::Diagnostic> {
        match qd_bus::compile_filter(text, &now()) {
            Ok(filter) => (self.query.filter, self.query.around, self.filter) = (filter, false, text.trim().to_owned()),
            Err(all) => {
                return all
                    .into_iter()
                    .find(|d| d.level == qd_core::filter::Level::Error)
                    .map_or(Ok(()), Err);
            }
        }
        self.reload();
        Ok(())
    }

    /// Lists a few records of each pane around the time cursor.
    pub fn show_around(&mut self) {
        self.query.around = true;
        self.move_to(Some(self.cursor()));
    }

    /// Opens the filter prompt, which completes the fields of all engines and the listed values.
    pub fn type_filter(&mut self) {
        let mut filter = FilterPrompt::new(self.filter.clone(), FilterPrompt::HELP);
        if !self.filter.is_empty() {
            filter.prompt.input.insert(" ");
        }
        self.prompt = Some((filter, Arc::clone(&self.data)));
    }

    /// An unfinished value matches no rows, so the rows from `before` the prompt count too.
    fn complete_filter(&self, text: &str, before: &TimelineData) -> Vec<Choice> {
        let (latest, mut schema) = (self.published.load(), qd_bus::schema());
        let rows = before.rows.iter().chain(&latest.rows);
        for (name, _) in rows.clone().flat_map(Record::fields) {
            if schema.get(name).is_none() {
                schema = schema.with(name.clone(), FieldType::Any, "");
            }
        }
        FilterPrompt::complete(text, &schema, rows.cloned())
    }

    fn reload(&mut self) {
        (self.query.number, self.query.is_cancelled) = (self.query.number + 1, false);
        let _ = self.queries.send(self.query.clone());
    }

    fn can_cancel(&self) -> bool {
        self.data.search.is_running() && self.data.number == self.query.number && !self.query.is_cancelled
    }

    fn cancel(&mut self) {
        self.query.is_cancelled = true;
        let _ = self.queries.send(self.query.clone());
    }

    fn latest(&self) -> Timestamp {
        self.end.unwrap_or_else(|| now().at)
    }

    fn cursor(&self) -> Timestamp {
        self.time.get().unwrap_or_else(|| self.latest())
    }

    fn selected(&self) -> Option<&Record> {
        self.data.rows.get(self.row)
    }

    /// Moves the time cursor and reloads. A time in the future means live.
    fn move_to(&mut self, at: Option<Timestamp>) {
        self.query.at = at.filter(|at| *at <= self.latest()).or(self.end);
        self.time_version = self.time.set(self.query.at);
        self.reload();
    }

    /// Takes new data, and follows the time cursor if something else moved it.
    fn poll(&mut self) {
        let (version, at) = self.time.versioned();
        if std::mem::replace(&mut self.time_version, version) != version {
            self.query.at = at;
            self.reload();
        }
        let new = self.published.load();
        if Arc::ptr_eq(&new, &self.data) || new.number != self.query.number {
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
        self.top = if self.query.around {
            0
        } else {
            row.saturating_sub(self.row.saturating_sub(self.top))
        };
        (self.row, self.data) = (row, new);
    }

    fn select(&mut self, row: usize) {
        let last = self.data.rows.len().saturating_sub(1);
        self.row = row.min(last);
        let Some(at) = self.selected().map(Record::wall) else {
            return;
        };
        self.time_version = self.time.set(Some(at));
        // Loading the neighbouring rows would restart a cancelled search.
        let is_fixed = self.query.around || matches!(self.data.search, SearchState::Cancelled(_));
        if !is_fixed && (self.query.at.is_none() || self.row == 0 || self.row == last) {
            self.move_to(Some(at));
        }
    }

    /// Returns each source's last row before the timestamp that is listed around.
    fn source_rows(&self) -> Vec<usize> {
        let mut first = 0;
        let head = |group: &[Record]| {
            first += group.len();
            first - group.len() + group.iter().rposition(|r| Some(r.wall()) <= self.query.at).unwrap_or(0)
        };
        let rows = if self.query.around {
            self.data.rows.as_slice()
        } else {
            &[]
        };
        rows.chunk_by(|a, b| a.source() == b.source()).map(head).collect()
    }

    /// Returns the rows that `n` and `N` stop at: one per source around a timestamp, or else warnings and marks.
    fn stops(&self) -> Vec<usize> {
        let rows = &self.data.rows;
        let notable = |n: &usize| rows[*n].severity() >= qd_core::Severity::Warn || draw::mark(&rows[*n]).is_some();
        if self.query.around {
            self.source_rows()
        } else {
            (0..rows.len()).filter(notable).collect()
        }
    }

    fn zoom(&mut self, by: isize) {
        let at = BAR_SECONDS
            .iter()
            .position(|s| *s == self.query.step.as_secs())
            .unwrap_or(0);
        self.query.step = Duration::from_secs(BAR_SECONDS[at.saturating_add_signed(by).min(BAR_SECONDS.len() - 1)]);
        self.reload();
    }

    fn toggle(&mut self, content: Content) {
        self.content = if self.content == content {
            Content::List
        } else {
            content
        };
        self.detail = DetailView::default();
    }

    /// Scrolls the help or the details. Steps of one row select another record unless the help is open.
    fn scroll(&mut self, scroll: Scroll) {
        match (self.content, scroll) {
            (Content::Help, _) | (Content::Record, Scroll::HalfPages(_) | Scroll::Wheel(_)) => {
                self.detail.scroll(scroll)
            }
            _ => {
                self.detail.scroll_to_line(0);
                self.select(scroll.apply(self.row, usize::MAX, self.list.h));
            }
        }
    }

    /// Passes input to the filter prompt and applies the filter as it is typed.
    fn edit_filter(&mut self, edit: impl FnOnce(&mut qd_kit::Prompt) -> PromptOutcome) -> Outcome {
        let Some((mut filter, before)) = self.prompt.take() else {
            return Outcome::Ignored;
        };
        let prompt = &mut filter.prompt;
        let outcome = match edit(prompt) {
            PromptOutcome::Complete => prompt.offer(self.complete_filter(prompt.input.before(), &before)),
            outcome => outcome,
        };
        if matches!(outcome, PromptOutcome::Changed | PromptOutcome::Submitted) {
            let error = self.set_filter(prompt.text()).err().map(|error| vec![error].into());
            prompt.error = error.or_else(|| FilterPrompt::order_notice(prompt.text()).map(Into::into));
        }
        match outcome {
            PromptOutcome::Cancelled => drop(self.set_filter(&filter.previous)),
            PromptOutcome::Submitted if prompt.error.is_none() => {}
            _ => self.prompt = Some((filter, before)),
        }
        Outcome::Changed
    }
}

impl Overlay for Timeline {
    fn key(&mut self, e: &KeyEvent) -> Outcome {
        if self.prompt.is_some() {
            return self.edit_filter(|prompt| prompt.key(e));
        }
        let (selected, ctrl) = (self.selected().cloned(), e.mods.contains(Mods::CTRL));
        match e.key {
            Key::Char('d') if ctrl => self.scroll(Scroll::HalfPages(1)),
            Key::Char('u') if ctrl => self.scroll(Scroll::HalfPages(-1)),
            Key::Char('c') if ctrl => return Outcome::Close,
            _ if ctrl => return Outcome::Ignored,
            Key::PageDown => self.scroll(Scroll::HalfPages(2)),
            Key::PageUp => self.scroll(Scroll::HalfPages(-2)),
            Key::Down | Key::Char('j') => self.scroll(Scroll::Rows(1)),
            Key::Up | Key::Char('k') => self.scroll(Scroll::Rows(-1)),
            Key::Left => self.move_to(Some(self.cursor().before(self.query.step))),
            Key::Right => self.move_to(Some(self.cursor().after(self.query.step))),
            Key::End | Key::Char('G' | 'f') => {
                self.query.around = false;
                self.move_to(None);
            }
            Key::Char('n') => self.select(self.stops().into_iter().find(|n| *n > self.row).unwrap_or(self.row)),
            Key::Char('N') => self.select(self.stops().into_iter().rfind(|n| *n < self.row).unwrap_or(self.row)),
            Key::Char('>') => self.zoom(-1),
            Key::Char('<') => self.zoom(1),
            Key::Enter => self.requests.extend(selected.map(Request::Reveal)),
            Key::Char(digit @ '1'..='9') => {
                let head = self
                    .source_rows()
                    .get(digit as usize - '1' as usize)
                    .map(|row| self.data.rows[*row].clone());
                self.requests.extend(head.map(Request::Reveal));
            }
            Key::Char('l') if !self.query.around => {
                self.select(self.row);
                self.show_around();
            }
            Key::Char('/') => self.type_filter(),
            Key::Char('l' | '\\') => drop(self.set_filter("")),
            Key::Char('*') => {
                drop(selected.map(|r| self.set_filter(&qd_recorder::Query::source_term(r.source().as_str()))))
            }
            Key::Char('!') => {
                let inner = self.filter.strip_prefix("-(").and_then(|t| t.strip_suffix(')'));
                let _ = self.set_filter(&inner.map_or_else(|| format!("-({})", self.filter), str::to_owned));
            }
            Key::Char('y') => {
                return selected.map_or(Outcome::Ignored, |r| {
                    Outcome::Submit(Submit::Copy(qd_recorder::export::json(&r).to_string()))
                });
            }
            Key::Char('d') => self.toggle(Content::Record),
            Key::Char('p') => self.toggle(Content::Nothing),
            Key::Char('?') => self.toggle(Content::Help),
            Key::Char('V') => self.requests.push(Request::Range),
            Key::Char('E') => self.requests.push(Request::Export),
            Key::Char('m') => self.requests.push(Request::SaveView),
            Key::Char('@' | '\'') => self.requests.push(Request::Do(ConsoleOp::ViewPicker)),
            Key::Char('t') => self.requests.push(Request::Do(ConsoleOp::TimeMenu)),
            Key::Esc if matches!(self.content, Content::Record | Content::Help) => self.content = Content::List,
            Key::Esc if self.can_cancel() => self.cancel(),
            Key::Esc | Key::Char('q') => return Outcome::Close,
            _ => return Outcome::Ignored,
        }
        Outcome::Changed
    }

    fn mouse(&mut self, e: &MouseEvent) -> Outcome {
        match e.kind {
            MouseKind::WheelUp => self.scroll(Scroll::Wheel(-3)),
            MouseKind::WheelDown => self.scroll(Scroll::Wheel(3)),
            MouseKind::Press(MouseButton::Left) | MouseKind::Drag(MouseButton::Left)
                if self.strip.contains(e.col, e.row) =>
            {
                self.move_to(self.data.bars.get(usize::from(e.col - self.strip.x)).map(|bar| bar.at));
            }
            MouseKind::Press(MouseButton::Left) if self.list.contains(e.col, e.row) => {
                self.select(self.top + usize::from(e.row - self.list.y))
            }
            _ => return Outcome::Ignored,
        }
        Outcome::Changed
    }

    fn paste(&mut self, text: &str) -> Outcome {
        self.edit_filter(|prompt| prompt.paste(text))
    }

    fn draw(&mut self, area: Rect, frame: &mut Frame, theme: &ResolvedTheme) {
        self.poll();
        self.draw_box(&mut Canvas { frame, theme }, area);
    }

    fn mode(&self) -> &'static str {
        if self.prompt.is_some() { "INPUT" } else { "NAV" }
    }

    fn hints(&self) -> Vec<(String, String)> {
        let hints: &[(&str, &str)] = match (&self.prompt, self.query.around) {
            (Some(_), _) => &[("Enter", "done"), ("Tab", "complete"), ("Esc", "cancel")],
            (None, _) if self.can_cancel() => &[("Esc", "cancel the search"), ("/", "filter"), ("q", "close")],
            (None, true) => &[
                ("1-9 Enter", "go there"),
                ("n", "next pane"),
                ("l", "all"),
                ("d", "describe"),
                ("Esc", "close"),
                ("?", "keys"),
            ],
            (None, false) => &[
                ("\u{2190} \u{2192}", "scrub"),
                ("Enter", "go there"),
                ("/", "filter"),
                ("l", "around"),
                ("G", "live"),
                ("?", "keys"),
            ],
        };
        hints
            .iter()
            .map(|&(key, label)| (key.to_owned(), label.to_owned()))
            .collect()
    }
}
