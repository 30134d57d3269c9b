//! The one row of a companion that is folded in a stack: its title, and its summary where a frame would have it.

use qd_kit::{Canvas, indent};
use qd_tty::Rect;
use qd_ui::{Role, width};

/// The columns of the rule's ends and of the blanks around the two texts.
const DECORATION_WIDTH: u16 = 9;

/// Draws the row. A summary with the mark of a failure or a warning has that colour.
pub(crate) fn draw_folded(canvas: &mut Canvas<'_>, row: Rect, title: &str, summary: &str) {
    let rule = canvas.theme.marks().horizontal;
    let columns = |text: &str| u16::try_from(width(text)).unwrap_or(u16::MAX);
    canvas.text(row, &rule.repeat(row.w.into()), Role::PaneFrame);
    canvas.text(indent(row, 1), &format!(" {title} "), Role::PaneTitle);
    let space = row.w.saturating_sub(columns(title)).saturating_sub(DECORATION_WIDTH);
    let length = columns(summary).min(space);
    if length == 0 {
        return;
    }
    let has_mark = |mark: &str| summary.split(' ').any(|word| word == mark);
    let role = if has_mark("\u{2717}") {
        Role::TextError
    } else if has_mark("!") {
        Role::TextWarn
    } else {
        Role::PaneTitle
    };
    let padded = Rect::new(row.right() - length - 4, row.y, length + 2, 1);
    canvas.clear(padded);
    canvas.text(Rect::new(padded.x + 1, row.y, length, 1), summary, role);
}
