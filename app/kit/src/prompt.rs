//! A one-line text input with help, history, completion and errors at their position.

use std::{ops::Range, path::Path};

use qd_core::filter::{Completion, Diagnostic};
use qd_tty::{CursorShape, Key, KeyEvent, Mods, Rect, Underline};
use qd_ui::{
    Role,
    edit::{Edit, LineEdit},
    width,
};

use crate::{
    Canvas, Cursor, Focus, Outcome,
    canvas::{indent, row_at, to_u16, wrap_text},
};

const MAX_CHOICE_ROWS: usize = 6;
const MAX_NOTE_ROWS: usize = 3;
/// The rows for a question that must be read whole, such as one with a fingerprint.
pub(crate) const MAX_QUESTION_ROWS: usize = 12;

/// The reason why an input is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InputError {
    /// One sentence.
    pub message: String,
    /// The bytes of the input to underline.
    pub span: Option<Range<usize>>,
}

impl From<String> for InputError {
    fn from(message: String) -> Self {
        Self { message, span: None }
    }
}

impl From<&str> for InputError {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl From<Vec<Diagnostic>> for InputError {
    fn from(all: Vec<Diagnostic>) -> Self {
        Self {
            message: all.first().map(ToString::to_string).unwrap_or_default(),
            span: all.first().map(|first| first.span.start..first.span.end),
        }
    }
}

/// A completion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// The byte offset from which the input is replaced, up to the caret.
    pub start: usize,
    /// The replacement. If the only completion has none, its label is shown as an error.
    pub text: String,
    /// The text in the list.
    pub label: String,
}

impl From<Completion> for Choice {
    fn from(completion: Completion) -> Self {
        let label = format!("{}  {}", completion.label, completion.detail);
        Self {
            start: completion.span.start,
            text: completion.text,
            label,
        }
    }
}

impl Choice {
    /// Returns the files that complete a path. Relative paths start at `base`. For a directory that does not respond,
    /// the only completion is the error.
    #[must_use]
    pub fn paths(text: &str, base: &Path) -> Vec<Choice> {
        let (start, names) = crate::paths::try_complete(text, &base.join(qd_os::path::expand(text)));
        let names = match names {
            Ok(names) => names,
            Err(error) => {
                return vec![Choice {
                    start: text.len(),
                    text: String::new(),
                    label: format!("cannot complete the path: {error}"),
                }];
            }
        };
        names
            .into_iter()
            .map(|name| Choice {
                start,
                label: name.clone(),
                text: name,
            })
            .collect()
    }
}

/// A text input at the bottom of a pane.
#[derive(Debug, Default)]
pub struct Prompt {
    /// The text before the input, such as `save to: `.
    pub label: String,
    /// An example or explanation, shown above the input.
    pub help: String,
    /// Replaces the help until the input changes.
    pub error: Option<InputError>,
    /// The input.
    pub input: LineEdit,
    /// Earlier inputs for the up and down arrows, oldest first.
    pub history: Vec<String>,
    /// The history position, and the input before it was recalled.
    recalled: Option<(usize, String)>,
    choices: Vec<Choice>,
    chosen: usize,
    /// The input before the chosen completion was applied.
    uncompleted: LineEdit,
    is_question: bool,
    pub(crate) is_secret: bool,
    pub(crate) is_path: bool,
}

impl Prompt {
    /// Creates a prompt with an initial input.
    pub fn new(label: impl Into<String>, text: &str, help: impl Into<String>) -> Self {
        Self {
            label: label.into(),
            help: help.into(),
            input: LineEdit::new(text),
            ..Self::default()
        }
    }

    /// Creates a prompt for another program's question, which may have several lines.
    pub fn question(label: impl Into<String>, question: impl Into<String>) -> Self {
        Self {
            is_question: true,
            ..Self::new(label, "", question)
        }
    }

    /// Keeps the input off the screen and out of the history.
    #[must_use]
    pub fn secret(mut self) -> Self {
        self.is_secret = true;
        self
    }

    /// Declares that the input is a path. Tab completes it, and the view receives it resolved against the pane's
    /// directory.
    #[must_use]
    pub fn for_path(mut self) -> Self {
        self.is_path = true;
        self
    }

    /// Returns the input.
    #[must_use]
    pub fn text(&self) -> &str {
        self.input.text()
    }

    /// Handles a key. After [`Outcome::Complete`], call [`Prompt::offer`].
    pub fn key(&mut self, key: &KeyEvent) -> Outcome {
        let count = self.choices.len();
        if key.key == Key::Tab && count > 0 {
            let step = if key.mods.contains(Mods::SHIFT) { count - 1 } else { 1 };
            return self.choose((self.chosen + step) % count);
        }
        self.choices.clear();
        match key.key {
            Key::Enter => Outcome::Submitted,
            Key::Esc if count > 0 => Outcome::Pending,
            Key::Esc => Outcome::Cancelled,
            Key::Char('c' | 'g') if key.mods == Mods::CTRL => Outcome::Cancelled,
            Key::Tab => Outcome::Complete,
            Key::Up => self.recall(-1),
            Key::Down => self.recall(1),
            _ if self.input.key(key) == Edit::Changed => self.changed(),
            _ => Outcome::Pending,
        }
    }

    /// Inserts pasted text.
    pub fn paste(&mut self, text: &str) -> Outcome {
        self.choices.clear();
        self.input.insert(text);
        self.changed()
    }

    /// Applies the first completion. If there are more, it lists them and Tab cycles through them.
    pub fn offer(&mut self, choices: Vec<Choice>) -> Outcome {
        if choices.is_empty() {
            self.error = Some("no completions".into());
            return Outcome::Pending;
        }
        if let [only] = &choices[..]
            && only.text.is_empty()
        {
            self.error = Some(only.label.as_str().into());
            return Outcome::Pending;
        }
        (self.choices, self.uncompleted) = (choices, self.input.clone());
        let outcome = self.choose(0);
        if self.choices.len() == 1 {
            self.choices.clear();
        }
        outcome
    }

    fn choose(&mut self, index: usize) -> Outcome {
        (self.chosen, self.input) = (index, self.uncompleted.clone());
        self.input
            .replace(self.choices[index].start..self.input.caret(), &self.choices[index].text);
        self.changed()
    }

    fn changed(&mut self) -> Outcome {
        (self.error, self.recalled) = (None, None);
        Outcome::Changed
    }

    fn recall(&mut self, step: isize) -> Outcome {
        let (index, draft) = self
            .recalled
            .take()
            .unwrap_or_else(|| (self.history.len(), self.text().to_owned()));
        let index = index.saturating_add_signed(step).min(self.history.len());
        self.input.set(self.history.get(index).unwrap_or(&draft));
        (self.error, self.recalled) = (None, Some((index, draft)));
        Outcome::Changed
    }

    fn note(&self, width: u16) -> (Vec<String>, Role) {
        let (text, role) = self
            .error
            .as_ref()
            .map_or((&self.help, Role::TextDim), |error| (&error.message, Role::TextError));
        let width = width.saturating_sub(1);
        if self.is_question && self.error.is_none() {
            let rows = text.lines().flat_map(|line| wrap_text(line, width));
            return (rows.take(MAX_QUESTION_ROWS).collect(), Role::TextWarn);
        }
        (wrap_text(text, width).into_iter().take(MAX_NOTE_ROWS).collect(), role)
    }

    /// Returns the number of rows that it needs at this width.
    #[must_use]
    pub fn height(&self, width: u16) -> u16 {
        to_u16(1 + self.note(width).0.len().max(1) + self.choices.len().min(MAX_CHOICE_ROWS))
    }

    /// Draws the input on the last row of an area, below the help and the completions.
    pub fn draw(&self, canvas: &mut Canvas<'_>, area: Rect) -> Cursor {
        let last = usize::from(area.h.checked_sub(1)?);
        let (note, role) = self.note(area.w);
        let note_rows = note.len().min(last);
        for (index, text) in note.iter().take(note_rows).enumerate() {
            canvas.text(indent(row_at(area, last - note_rows + index), 1), text, role);
        }
        let listed = self.choices.len().min(MAX_CHOICE_ROWS).min(last - note_rows);
        let first = (self.chosen + 1).saturating_sub(listed);
        for (index, choice) in self.choices.iter().enumerate().skip(first).take(listed) {
            let row = row_at(area, index - first);
            canvas.text(indent(row, 2), &choice.label, Role::Text);
            if index == self.chosen {
                canvas.select(row, Focus::Focused);
            }
        }
        let row = row_at(area, last);
        let used = row.w - row.w.min(8);
        let rest = canvas.text(Rect { w: used, ..row }, &self.label, Role::TextInfo);
        let span = self.error.as_ref().and_then(|error| error.span.clone());
        let hidden = LineEdit::default();
        let shown = if self.is_secret { &hidden } else { &self.input };
        draw_input(canvas, indent(row, used - rest.w), shown, span)
    }
}

/// Draws the part of an input around its caret and underlines the bytes of an error.
pub(crate) fn draw_input(canvas: &mut Canvas<'_>, area: Rect, input: &LineEdit, error: Option<Range<usize>>) -> Cursor {
    let (text, start, caret) = input.view(area.w.into());
    canvas.text(area, &text, Role::Text);
    if let Some(span) = error {
        let column = |byte: usize| to_u16(width(text.get(..byte.saturating_sub(start)).unwrap_or(&text)));
        let (from, style) = (column(span.start), canvas.theme.style(Role::TextError));
        let marked = Rect {
            w: column(span.end).saturating_sub(from).max(1),
            ..indent(area, from)
        };
        canvas.frame.restyle(marked.intersect(area), |cell| {
            (cell.fg, cell.attrs) = (style.fg, cell.attrs.with_underline(Underline::Single));
        });
    }
    (!area.is_empty()).then(|| (area.x + to_u16(caret), area.y, CursorShape::default()))
}
