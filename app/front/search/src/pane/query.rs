//! The query's inputs, switches and history.

use qd_kit::{Canvas, indent, row_at};
use qd_pane::Cursor;
use qd_search_live::{Case, Field, Query, QueryError, engine::Command};
use qd_tty::{CursorShape, Key, KeyEvent, Mods, Rect};
use qd_ui::{
    Role,
    edit::{Edit, LineEdit},
    width,
};

use super::SearchView;

pub(super) const HINTS: &[(&str, &str)] = &[
    ("Enter", "results"),
    ("Ctrl-o", "directory"),
    ("Alt-r", "regex"),
    ("Alt-w", "word"),
    ("Alt-c", "case"),
    ("Alt-h", "hidden"),
    ("Tab", "globs"),
    ("Ctrl-p", "history"),
];
pub(super) const PICKER_HINTS: &[(&str, &str)] = &[
    ("Enter", "open"),
    ("\u{2191} \u{2193}", "move"),
    ("Alt-r", "regex"),
    ("Alt-w", "word"),
    ("Alt-c", "case"),
    ("Tab", "globs"),
    ("Esc", "close"),
];

fn columns(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

fn caret(input: Rect, column: usize) -> Cursor {
    (!input.is_empty()).then(|| (input.x + columns(column), input.y, CursorShape::SteadyBar))
}

impl SearchView {
    pub(super) fn input_mut(&mut self) -> &mut LineEdit {
        let [text, globs, types] = &mut self.inputs;
        match self.editing {
            None | Some(Field::Text) => text,
            Some(Field::Globs) => globs,
            Some(Field::Types) => types,
        }
    }

    /// Handles a key in an input. Returns false for those that are left to the actions.
    pub(super) fn query_key(&mut self, key: &KeyEvent) -> bool {
        self.editing = match (key.key, self.editing) {
            (Key::Tab, Some(Field::Text)) if key.mods.is_empty() => Some(Field::Globs),
            (Key::Tab, Some(Field::Globs)) if key.mods.is_empty() => Some(Field::Types),
            (Key::Tab, _) if key.mods.is_empty() => None,
            (Key::Tab, Some(Field::Text)) => Some(Field::Types),
            (Key::Tab, Some(Field::Types)) => Some(Field::Globs),
            (Key::Tab | Key::Esc, Some(Field::Globs | Field::Types)) => Some(Field::Text),
            (Key::Enter, _) if self.is_picker => {
                self.opens_first_match = self.awaits_first_match();
                return self.opens_first_match;
            }
            (Key::Enter, _) => {
                self.add_to_history();
                None
            }
            (Key::Esc | Key::Char('c'), field) if self.is_picker && (key.key == Key::Esc || key.mods == Mods::CTRL) => {
                self.wants_to_close = true;
                field
            }
            (Key::Esc, _) => None,
            _ => {
                let edit = self.input_mut().key(key);
                if edit == Edit::Changed {
                    self.inputs_changed();
                }
                // A letter that the input rejects must not run an action.
                let is_letter = matches!(key.key, Key::Char(_)) && !key.mods.intersects(Mods::CTRL | Mods::ALT);
                return edit != Edit::Ignored || is_letter;
            }
        };
        true
    }

    pub(super) fn inputs_changed(&mut self) {
        [self.query.text, self.query.globs, self.query.types] =
            self.inputs.each_ref().map(|input| input.text().to_owned());
        self.send_query();
    }

    /// Starts a search.
    pub(super) fn send_query(&mut self) {
        self.opens_first_match = false;
        self.try_to_send_query();
    }

    /// Passes the query to the engine. If that is busy or restarting, the next update tries again.
    pub(super) fn try_to_send_query(&mut self) {
        self.reply = self.handle.call(Command::Search(self.query.clone())).ok();
        self.is_query_unsent = self.reply.is_none();
    }

    pub(super) fn set_query(&mut self, query: Query) {
        self.inputs = [&query.text, &query.globs, &query.types].map(|text| LineEdit::new(text));
        self.query = query;
        if !self.query.text.is_empty() {
            self.send_query();
        }
    }

    /// Writes the query to the history on another thread. A failure only loses that entry.
    pub(super) fn add_to_history(&mut self) {
        if !self.query.text.is_empty() {
            self.history_index = None;
            self.recent.retain(|query| *query != self.query);
            self.recent.push(self.query.clone());
            let (store, query) = (self.store.clone(), self.query.clone());
            let dir = self.state_dir.clone();
            let thread = std::thread::Builder::new().name("qd-search-keep".into());
            let _ = thread.spawn(move || qd_os::remote::check(&dir).and_then(|()| store.remember(&query)));
        }
    }

    pub(super) fn recall(&mut self, is_back: bool) -> Result<(), qd_pane::Refused> {
        let history = self.read_store(super::SearchStore::history)?;
        let skipped = usize::from(history.last() == Some(&self.query));
        let index = match (self.history_index, is_back) {
            (None, true) => Some(history.len().saturating_sub(1 + skipped)),
            (Some(index), true) => index.checked_sub(1),
            (index, false) => index.map(|index| index + 1),
        };
        let query = index.and_then(|index| history.get(index));
        let reason = if is_back {
            "no earlier search"
        } else {
            "no later search"
        };
        self.set_query(query.ok_or(reason)?.clone());
        self.history_index = index;
        Ok(())
    }

    /// Draws the pattern, and below it either its error or the switches and the other inputs.
    pub(super) fn draw_query(&self, canvas: &mut Canvas<'_>, area: Rect, error: Option<&QueryError>) -> Cursor {
        let ([pattern, globs, types], query) = (&self.inputs, &self.query);
        let input = canvas.text(row_at(area, 0), "search: ", Role::InputPrompt);
        let (visible, start, column) = pattern.view(input.w.into());
        let mut cursor = caret(input, column).filter(|_| self.editing == Some(Field::Text));
        match pattern.text() {
            "" => canvas.text(input, "type a pattern", Role::TextDim),
            _ => canvas.text(input, &visible, Role::Text),
        };

        let mut rest = row_at(area, 1);
        if let Some(error) = error.filter(|error| error.field == Field::Text) {
            let before = pattern.text().get(start..error.span.start).map_or(0, width);
            let span_width = pattern.text().get(error.span.clone()).map_or(1, width);
            let marks = span_width.min(usize::from(area.w / 2)).max(1);
            let under = indent(rest, input.x - area.x + columns(before).min(area.w.saturating_sub(10)));
            let message = if marks + 1 + width(&error.message) <= usize::from(under.w) {
                indent(under, columns(marks + 1))
            } else {
                rest
            };
            canvas.text(message, &error.message, Role::InputError);
            canvas.text(under, &"^".repeat(marks), Role::InputError);
            return cursor;
        }
        let case = format!("case:{}", query.case.as_str());
        for (is_on, name) in [
            (query.regex, "regex"),
            (query.word, "word"),
            (query.case != Case::Smart, &case),
            (query.hidden, "hidden"),
        ] {
            // Brackets mark an active switch on terminals without colour.
            let (text, role) = if is_on {
                (format!("[{name}]"), Role::PopupButton)
            } else {
                (format!(" {name} "), Role::TextDim)
            };
            rest = indent(canvas.text(rest, &text, role), 1);
        }
        for (field, label, input) in [(Field::Globs, "globs: ", globs), (Field::Types, "types: ", types)] {
            let (error, is_active) = (error.filter(|error| error.field == field), self.editing == Some(field));
            rest = canvas.text(rest, label, if is_active { Role::InputPrompt } else { Role::TextDim });
            let (visible, _, column) = input.view(rest.w.min(if is_active { 40 } else { 20 }).into());
            cursor = cursor.or(caret(rest, column).filter(|_| is_active));
            let is_unset = input.text().is_empty() && !is_active;
            let visible = if is_unset { "any" } else { &visible };
            rest = canvas.text(rest, visible, error.map_or(Role::Text, |_| Role::InputError));
            if let Some(error) = error {
                rest = canvas.text(indent(rest, 1), &error.message, Role::TextError);
            }
            rest = indent(rest, 2);
        }
        cursor
    }
}
