//! The question before a destructive action.

use qd_tty::{Key, KeyEvent, Rect};
use qd_ui::Role;

use crate::{
    Canvas, Cursor, Outcome, Prompt,
    canvas::{indent, row_at, to_u16, wrap_text},
    prompt::MAX_QUESTION_ROWS,
};

/// A question that is confirmed with `y`, or by typing the name of what will be lost.
#[derive(Debug)]
pub struct Confirm {
    question: String,
    /// The expected name and its input.
    name: Option<(String, Prompt)>,
}

impl Confirm {
    /// Creates a yes/no question.
    pub fn new(question: impl Into<String>) -> Self {
        Self {
            question: question.into(),
            name: None,
        }
    }

    /// Requires the user to type a name instead of `y`.
    #[must_use]
    pub fn by_name(mut self, name: &str) -> Self {
        self.name = Some((
            name.to_owned(),
            Prompt::new(format!("type {name} to confirm: "), "", ""),
        ));
        self
    }

    /// Returns whether it takes text.
    #[must_use]
    pub fn is_typing(&self) -> bool {
        self.name.is_some()
    }

    /// Handles a key. Enter alone never confirms.
    pub fn key(&mut self, key: &KeyEvent) -> Outcome {
        let Some((name, prompt)) = &mut self.name else {
            return match key.chord().to_string().as_str() {
                "y" | "Y" => Outcome::Submitted,
                "n" | "N" | "q" | "Esc" | "Ctrl-c" | "Ctrl-g" => Outcome::Cancelled,
                _ => Outcome::Pending,
            };
        };
        if key.key == Key::Enter && prompt.text().trim() != name {
            prompt.error = Some(format!("the name does not match {name}").into());
            return Outcome::Pending;
        }
        prompt.key(key)
    }

    /// Inserts pasted text into the name.
    pub fn paste(&mut self, text: &str) {
        if let Some((_, prompt)) = &mut self.name {
            prompt.paste(text);
        }
    }

    fn answer_height(&self) -> u16 {
        1 + u16::from(self.name.as_ref().is_some_and(|(_, prompt)| prompt.error.is_some()))
    }

    /// Returns the number of rows that it needs at this width.
    #[must_use]
    pub fn height(&self, width: u16) -> u16 {
        to_u16(
            wrap_text(&self.question, width.saturating_sub(1))
                .len()
                .min(MAX_QUESTION_ROWS),
        ) + self.answer_height()
    }

    /// Draws the question above the answer.
    pub fn draw(&self, canvas: &mut Canvas<'_>, area: Rect) -> Cursor {
        let rows = area.h.saturating_sub(self.answer_height()).max(1).min(area.h);
        canvas.paragraph(indent(Rect { h: rows, ..area }, 1), &self.question, Role::TextWarn);
        let answer = Rect::new(area.x, area.y + rows, area.w, area.h - rows);
        let Some((_, prompt)) = &self.name else {
            canvas.text(indent(row_at(answer, 0), 1), "y yes, Esc no", Role::TextInfo);
            return None;
        };
        prompt.draw(canvas, answer)
    }
}
