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
    /// The answer to the last key.
    message: Option<(String, Role)>,
    /// A report from work in the background. It can arrive at any time, so it is shown below the answer.
    announcement: Option<(String, Role)>,
}

fn height(message: Option<&(String, Role)>, width: u16) -> u16 {
    let rows = message.map_or(0, |(text, _)| wrap_text(text, width).len());
    to_u16(rows).min(MAX_MESSAGE_ROWS)
}

fn draw_message(canvas: &mut Canvas<'_>, area: Rect, (text, role): &(String, Role)) -> Rect {
    if area.h == 1 {
        return canvas.text(area, text, *role);
    }
    canvas.paragraph(area, text, *role);
    Rect::default()
}

impl StatusLine {
    /// Shows a message.
    pub fn show(&mut self, text: impl Into<String>, role: Role) {
        self.message = Some((text.into(), role));
    }

    pub(crate) fn announce(&mut self, text: String, role: Role) {
        self.announcement = Some((text, role));
    }

    /// Removes the message.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the number of rows that the message needs at this width; 0 without one.
    #[must_use]
    pub fn message_height(&self, width: u16) -> u16 {
        let width = width.saturating_sub(1);
        height(self.message.as_ref(), width) + height(self.announcement.as_ref(), width)
    }

    /// Draws the message, or else the summary. Returns the unused part of the row.
    pub fn draw(&self, canvas: &mut Canvas<'_>, area: Rect, summary: &Line) -> Rect {
        let area = indent(area, 1);
        match (&self.message, &self.announcement) {
            (None, None) => canvas.line(area, summary),
            (Some(message), Some(announcement)) if area.h > 1 => {
                let rows = height(Some(message), area.w).min(area.h - 1);
                let below = Rect {
                    y: area.y + rows,
                    h: area.h - rows,
                    ..area
                };
                draw_message(canvas, Rect { h: rows, ..area }, message);
                draw_message(canvas, below, announcement);
                Rect::default()
            }
            (Some(only), _) | (None, Some(only)) => draw_message(canvas, area, only),
        }
    }
}
