//! A form of labelled text fields.

use std::{
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use qd_tty::{Key, KeyEvent, Mods, Rect};
use qd_ui::{
    Role,
    edit::{Edit, LineEdit},
};

use crate::{
    Canvas, Cursor, Focus, Outcome,
    canvas::{indent, row_at, to_u16},
    prompt::draw_input,
};

/// The rows below the fields, for help or an error.
const NOTE_ROWS: u16 = 3;

/// The values that Tab completes in a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldKind {
    /// Any text.
    Text,
    /// A path, or several separated by commas.
    Path,
    /// One of these words. Others are rejected.
    Choice(&'static [&'static str]),
}

/// A field of a form.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// The label, and the key of the value.
    pub name: &'static str,
    /// An explanation with an example, shown while the field is active.
    pub help: &'static str,
    /// The kind of value.
    pub kind: FieldKind,
    /// Whether an empty value is rejected.
    pub is_required: bool,
    /// The value that the form starts with.
    pub initial: &'static str,
}

impl Field {
    /// Creates an optional field.
    #[must_use]
    pub const fn new(name: &'static str, kind: FieldKind, help: &'static str) -> Self {
        Self {
            name,
            help,
            kind,
            is_required: false,
            initial: "",
        }
    }

    /// Makes the field required.
    #[must_use]
    pub const fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    /// Sets the value that the form starts with.
    #[must_use]
    pub const fn initial(mut self, value: &'static str) -> Self {
        self.initial = value;
        self
    }

    fn check(&self, value: &str, base: &Path) -> Option<String> {
        match self.kind {
            _ if value.is_empty() => self
                .is_required
                .then(|| format!("`{}` is required: {}", self.name, self.help)),
            FieldKind::Path => value.split(',').map(str::trim).find_map(|typed| {
                let path = base.join(qd_os::path::expand(typed));
                let is_pipe = qd_os::blocking::run(path.clone(), move || {
                    qd_os::blocking::await_file_system(&path);
                    Ok(path.metadata().is_ok_and(|file| file.file_type().is_fifo()))
                });
                match is_pipe {
                    Ok(false) => None,
                    // Opening a pipe without a writer would never return.
                    Ok(true) => Some(format!("cannot use {typed}: it is a named pipe")),
                    Err(error) => Some(format!("cannot use {typed}: {error}")),
                }
            }),
            FieldKind::Choice(words) if !words.contains(&value) => Some(format!(
                "invalid {} `{value}`: expected {}",
                self.name,
                words.join(", ")
            )),
            _ => None,
        }
    }
}

/// Fields with their values. Tab and the arrows move between them, and Enter submits.
#[derive(Debug)]
pub struct Form {
    /// Replaces the help until a value changes.
    pub error: Option<String>,
    title: String,
    fields: Vec<(Field, LineEdit)>,
    active: usize,
    base: PathBuf,
    /// The candidates after an ambiguous completion.
    candidates: String,
}

impl Form {
    /// The keys of a form, for the hint bar.
    pub const HINTS: [(&str, &str); 3] = [("Enter", "submit"), ("Tab", "complete, next field"), ("Esc", "cancel")];

    /// Creates a form. Relative paths start at `base`.
    pub fn new(title: impl Into<String>, fields: &[Field], base: PathBuf) -> Self {
        let fields = fields
            .iter()
            .map(|field| (*field, LineEdit::new(field.initial)))
            .collect();
        Self {
            error: None,
            title: title.into(),
            fields,
            active: 0,
            base,
            candidates: String::new(),
        }
    }

    /// Sets a field's value.
    pub fn set(&mut self, name: &str, value: &str) {
        if let Some((_, input)) = self.fields.iter_mut().find(|(field, _)| field.name == name) {
            input.set(value);
        }
    }

    /// Makes a field the active one.
    pub fn focus(&mut self, name: &str) {
        self.active = self
            .fields
            .iter()
            .position(|(field, _)| field.name == name)
            .unwrap_or(self.active);
    }

    /// Returns each field's name and trimmed value, in order.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.fields
            .iter()
            .map(|(field, input)| (field.name, input.text().trim()))
    }

    /// Returns a field's trimmed value, unless it is empty.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.values()
            .find(|(field, value)| *field == name && !value.is_empty())
            .map(|(_, value)| value)
    }

    /// Handles a key. The form is only submitted if every field is valid.
    pub fn key(&mut self, key: &KeyEvent) -> Outcome {
        self.candidates.clear();
        let count = self.fields.len().max(1);
        match (key.key, key.mods) {
            (Key::Esc, _) | (Key::Char('c' | 'g'), Mods::CTRL) => return Outcome::Cancelled,
            (Key::Enter, _) | (Key::Char('s'), Mods::CTRL) => return self.submit(),
            (Key::Up, _) | (Key::Tab, Mods::SHIFT) => self.active = (self.active + count - 1) % count,
            (Key::Tab, _) if self.complete() => {}
            (Key::Tab | Key::Down, _) => self.active = (self.active + 1) % count,
            _ => {
                if self
                    .fields
                    .get_mut(self.active)
                    .is_some_and(|(_, input)| input.key(key) == Edit::Changed)
                {
                    self.error = None;
                }
            }
        }
        Outcome::Pending
    }

    /// Inserts pasted text into the active field.
    pub fn paste(&mut self, text: &str) {
        if let Some((_, input)) = self.fields.get_mut(self.active) {
            input.insert(text);
            self.error = None;
        }
    }

    fn submit(&mut self) -> Outcome {
        let check = |(index, (field, input)): (usize, &(Field, LineEdit))| {
            Some((index, field.check(input.text().trim(), &self.base)?))
        };
        let Some((index, error)) = self.fields.iter().enumerate().find_map(check) else {
            return Outcome::Submitted;
        };
        (self.active, self.error) = (index, Some(error));
        Outcome::Pending
    }

    /// Inserts the prefix that all candidates share. Returns false if there is nothing to complete.
    fn complete(&mut self) -> bool {
        let Some((field, input)) = self.fields.get_mut(self.active) else {
            return false;
        };
        let typed = input.before().rsplit(',').next().unwrap_or_default().trim_start();
        let (start, names): (usize, Vec<String>) = match field.kind {
            _ if typed.is_empty() => return false,
            FieldKind::Path => match complete_path(typed, &self.base) {
                Ok(completions) => completions,
                Err(error) => {
                    self.error = Some(format!("cannot complete {typed}: {error}"));
                    return true;
                }
            },
            FieldKind::Choice(words) if !words.contains(&typed) => (
                0,
                words
                    .iter()
                    .filter(|word| word.starts_with(typed))
                    .map(ToString::to_string)
                    .collect(),
            ),
            _ => return false,
        };
        let Some(first) = names.first() else { return false };
        let mut shared = first.as_str();
        while !names.iter().all(|name| name.starts_with(shared)) {
            shared = &shared[..shared.floor_char_boundary(shared.len() - 1)];
        }
        let typed = typed.len() - start;
        input.insert(shared.get(typed..).unwrap_or_default());
        if names.len() > 1 {
            self.candidates = names.join("  ");
        }
        self.error = None;
        true
    }

    /// Returns the number of rows that it needs.
    #[must_use]
    pub fn height(&self) -> u16 {
        to_u16(self.fields.len()) + 2 + NOTE_ROWS
    }

    /// Draws the title, the fields and the help of the active one.
    pub fn draw(&self, canvas: &mut Canvas<'_>, area: Rect) -> Cursor {
        canvas.header(area, (&[], 0), &self.title, Focus::Focused);
        let visible = usize::from(area.h.saturating_sub(1 + NOTE_ROWS).max(1)).min(self.fields.len());
        let first = (self.active + 1).saturating_sub(visible);
        let labels = to_u16(self.fields.iter().map(|(field, _)| field.name.len()).max().unwrap_or(0) + 5);
        let mut cursor = None;
        for (index, (field, input)) in self.fields.iter().enumerate().skip(first).take(visible) {
            let row = row_at(area, 1 + index - first);
            let rest = canvas.text(indent(row, 2), field.name, Role::TextDim);
            canvas.text(rest, if field.is_required { "*" } else { "" }, Role::TextWarn);
            let caret = draw_input(canvas, indent(row, labels), input, None);
            if index == self.active {
                canvas.select(row, Focus::Focused);
                cursor = caret;
            }
        }
        let (note, role) = match (&self.error, self.fields.get(self.active)) {
            _ if !self.candidates.is_empty() => (self.candidates.as_str(), Role::TextInfo),
            (Some(error), _) => (error.as_str(), Role::TextError),
            (None, active) => (active.map_or("", |(field, _)| field.help), Role::TextDim),
        };
        let above = (to_u16(visible) + 1 + u16::from(area.h >= self.height())).min(area.h);
        canvas.paragraph(
            indent(Rect::new(area.x, area.y + above, area.w, area.h - above), 2),
            note,
            role,
        );
        cursor
    }
}

/// Completes a path as [`crate::paths::complete`] does. The path of a file is complete already.
fn complete_path(typed: &str, base: &Path) -> std::io::Result<(usize, Vec<String>)> {
    let path = base.join(qd_os::path::expand(typed));
    let file = path.clone();
    if qd_os::blocking::run(&path, move || Ok(file.is_file()))? {
        return Ok((0, Vec::new()));
    }
    let (start, names) = crate::paths::try_complete(typed, &path);
    Ok((start, names?))
}
