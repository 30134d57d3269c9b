//! The last line of a pane.

use qd_tty::Rect;
use qd_ui::Role;

use crate::{
    Canvas, Line,
    canvas::{indent, to_u16, wrap_text},
};

pub(crate) const MAX_MESSAGE_ROWS: u16 = 4;

/// A pane's summary, which a message replaces until the next key.
#[derive(Debug, Default)]
pub struct StatusLine {
    message: Option<(String, Role)>,
}

impl StatusLine {
    /// Shows a message.
    pub fn show(&mut self, text: impl Into<String>, role: Role) {
        self.message = Some((text.into(), role));
    }

    /// Removes the message.
    pub fn clear(&mut self) {
        self.message = None;
    }

    /// Returns the number of rows that the message needs at this width; 0 without one.
    #[must_use]
    pub fn message_height(&self, width: u16) -> u16 {
        let rows = |(text, _): &(String, Role)| wrap_text(text, width.saturating_sub(1)).len();
        to_u16(self.message.as_ref().map_or(0, rows)).min(MAX_MESSAGE_ROWS)
    }

    /// Draws the message, or else the summary. Returns the unused part of the row.
    pub fn draw(&self, canvas: &mut Canvas<'_>, area: Rect, summary: &Line) -> Rect {
        let area = indent(area, 1);
        match &self.message {
            None => canvas.line(area, summary),
            Some((text, role)) if area.h == 1 => canvas.text(area, text, *role),
            Some((text, role)) => {
                canvas.paragraph(area, text, *role);
                Rect::default()
            }
        }
    }
}
