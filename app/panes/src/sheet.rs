//! What views of our own have in common: columns that fit a width, lines of pieces with their looks, bars, and numbers as they
//! are read. A pane gives its rows as [`Cells`]; nothing here knows what they are about.

use std::time::Duration;

use qd_frame::{Frame, Style};
use qd_os::text::escape_line;
use qd_tty::{Attrs, Cell, Rect};
use qd_ui::{Look, Role, fit};
use unicode_width::UnicodeWidthStr;

/// A line of pieces with their looks; no control characters in them.
pub(crate) type Line = Vec<(String, Role)>;

/// A column: its heading, its width, and whether its text stands at the right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) head: &'static str,
    pub(crate) width: u16,
    pub(crate) right: bool,
}

/// A column of text.
pub(crate) const fn left(head: &'static str, width: u16) -> Column {
    Column {
        head,
        width,
        right: false,
    }
}

/// A column of numbers.
pub(crate) const fn right(head: &'static str, width: u16) -> Column {
    Column {
        head,
        width,
        right: true,
    }
}

/// A row as a table shows it.
pub(crate) trait Cells {
    /// What stands in a column, and how it looks.
    fn cell(&self, n: usize) -> (&str, Role);
}

/// The columns that fit, with the widths they get: the first takes what is left, the last go first when there is no room.
pub(crate) struct Fitted {
    columns: Vec<(usize, Column, u16)>,
}

impl Fitted {
    pub(crate) fn new(all: &[Column], width: u16) -> Fitted {
        let mut left = width.saturating_sub(2 + all.first().map_or(0, |c| c.width));
        let mut columns = Vec::new();
        for (at, c) in all.iter().enumerate().skip(1) {
            if c.width > left {
                break;
            }
            left -= c.width;
            columns.push((at, *c, c.width));
        }
        if let Some(c) = all.first() {
            columns.insert(0, (0, *c, c.width + left));
        }
        Fitted { columns }
    }

    pub(crate) fn put(
        &self,
        frame: &mut Frame,
        area: Rect,
        y: u16,
        look: &Look,
        text: &mut dyn FnMut(&Column) -> (String, Style),
    ) {
        let mut x = area.x + 2;
        for (_, c, w) in &self.columns {
            let (text, style) = text(c);
            self.put_one(frame, look, (x, y, *w), c, &text, style);
            x += w;
        }
    }

    fn put_one(&self, frame: &mut Frame, look: &Look, at: (u16, u16, u16), c: &Column, text: &str, style: Style) {
        let (x, y, w) = at;
        let room = w.saturating_sub(1);
        let text = escape_line(text);
        let text = fit(&text, usize::from(room), look.marks().ellipsis);
        let wide = u16::try_from(text.width()).unwrap_or(room).min(room);
        let from = if c.right { x + room - wide } else { x };
        frame.put_str(from, y, wide, &look.text(&text), style);
    }

    pub(crate) fn put_cells(&self, frame: &mut Frame, area: Rect, y: u16, look: &Look, row: &impl Cells) {
        let mut x = area.x + 2;
        for (n, c, w) in &self.columns {
            let (text, role) = row.cell(*n);
            self.put_one(frame, look, (x, y, *w), c, text, look.style(role));
            x += w;
        }
    }
}

/// A rate in at most five characters.
pub(crate) fn rate(n: f64) -> String {
    match n {
        n if n < 0.05 => "0".to_owned(),
        n if n < 10.0 => format!("{n:.1}"),
        n if n < 10_000.0 => format!("{n:.0}"),
        n if n < 1e6 => format!("{:.0}k", n / 1e3),
        n if n < 1e7 => format!("{:.1}M", n / 1e6),
        n if n < 1e9 => format!("{:.0}M", n / 1e6),
        n => format!("{:.1}G", n / 1e9),
    }
}

/// A count, exact as long as it fits seven characters.
pub(crate) fn count(n: u64) -> String {
    match n {
        0..=9_999_999 => n.to_string(),
        _ => rate(n as f64),
    }
}

/// A duration in at most six characters.
pub(crate) fn short(d: Duration) -> String {
    let us = d.as_secs_f64() * 1e6;
    match us {
        n if n < 1_000.0 => format!("{n:.0}us"),
        n if n < 10_000.0 => format!("{:.1}ms", n / 1e3),
        n if n < 1e6 => format!("{:.0}ms", n / 1e3),
        n if n < 1e7 => format!("{:.2}s", n / 1e6),
        n if n < 6e7 => format!("{:.1}s", n / 1e6),
        n => format!("{:.0}m", n / 6e7),
    }
}

/// The same, bold.
pub(crate) fn bold(mut style: Style) -> Style {
    style.attrs |= Attrs::BOLD;
    style
}

/// Lays the wash of what is selected under a row.
pub(crate) fn wash(frame: &mut Frame, area: Rect, y: u16, look: &Look) {
    let wash = look.style(Role::Selection);
    frame.restyle(Rect::new(area.x, y, area.w, 1), |c| {
        c.bg = wash.bg;
        c.attrs |= wash.attrs & Attrs::STYLE;
    });
}

/// Puts pieces in a row; gives the column after them.
pub(crate) fn put_line(frame: &mut Frame, x: u16, y: u16, right: u16, line: &[(String, Role)], look: &Look) -> u16 {
    let mut x = x;
    for (text, role) in line {
        x += frame.put_str(x, y, right.saturating_sub(x), &look.text(text), look.style(*role));
    }
    x
}

/// The head of a part of a pane, marked when the keys are there.
pub(crate) fn bar_line(frame: &mut Frame, area: Rect, look: &Look, words: &str, here: bool) {
    let head = look.style(Role::BarText);
    frame.fill(Rect::new(area.x, area.y, area.w, 1), head.cell(Cell::BLANK.sym));
    let mark = if here { look.marks().pointer } else { " " };
    let x = area.x + frame.put_str(area.x, area.y, area.w, mark, head);
    let words = fit(words, usize::from(area.w.saturating_sub(2)), look.marks().ellipsis);
    frame.put_str(x, area.y, area.w.saturating_sub(1), &look.text(&words), head);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_go_from_the_right_when_there_is_no_room() {
        let all = [
            left("path", 20),
            left("status", 7),
            right("took", 7),
            left("client", 22),
        ];
        let heads = |w: u16| -> Vec<&str> { Fitted::new(&all, w).columns.iter().map(|(_, c, _)| c.head).collect() };
        assert_eq!(heads(20), ["path"]);
        assert_eq!(heads(36), ["path", "status", "took"]);
        assert_eq!(heads(58).len(), all.len());
    }

    #[test]
    fn numbers_are_short() {
        let all = [0.0, 0.3, 12.4, 9_999.4, 10_000.0, 1_234_567.0, 12_345_678.0, 3e9];
        assert_eq!(all.map(rate), ["0", "0.3", "12", "9999", "10k", "1.2M", "12M", "3.0G"]);
        assert_eq!(count(9_999_999), "9999999");
        let us = |n| short(Duration::from_micros(n));
        assert_eq!(
            [
                us(12),
                us(1_500),
                us(45_000),
                us(1_250_000),
                us(25_000_000),
                us(180_000_000)
            ],
            ["12us", "1.5ms", "45ms", "1.25s", "25.0s", "3m"]
        );
    }
}
