//! Drawing primitives. They clip text to its area, escape control characters and use only the theme's styles.

use std::borrow::Cow;

use qd_frame::{Frame, Style};
use qd_tty::{Attrs, Rect, Underline};
use qd_ui::{ResolvedTheme, Role, fit, width, wrap};
use ratatui::{
    buffer::Buffer,
    layout::{self, Constraint, Direction, Layout},
    widgets::Widget,
};

use crate::Focus;

/// A line of text as spans, each with its role.
pub type Line = Vec<(String, Role)>;

/// Returns a line with one role.
pub fn line(text: impl Into<String>, role: Role) -> Line {
    vec![(text.into(), role)]
}

/// Returns a `name value` line for a detail view.
pub fn field(name: &str, value: impl Into<String>) -> Line {
    vec![(format!("{name:<12} "), Role::TextDim), (value.into(), Role::Text)]
}

/// Returns one row of an area. It is empty if the area has no such row.
#[must_use]
pub fn row_at(area: Rect, index: usize) -> Rect {
    let offset = to_u16(index).min(area.h);
    Rect::new(area.x, area.y + offset, area.w, u16::from(offset < area.h))
}

/// Returns an area without its first columns.
#[must_use]
pub fn indent(area: Rect, columns: u16) -> Rect {
    let columns = columns.min(area.w);
    Rect::new(area.x + columns, area.y, area.w - columns, area.h)
}

/// Divides an area with ratatui's layout solver.
#[must_use]
pub fn split<const N: usize>(area: Rect, direction: Direction, constraints: [Constraint; N]) -> [Rect; N] {
    let parts: [layout::Rect; N] = Layout::new(direction, constraints).areas(to_ratatui(area));
    parts.map(|part| Rect::new(part.x, part.y, part.width, part.height))
}

fn to_ratatui(area: Rect) -> layout::Rect {
    layout::Rect::new(area.x, area.y, area.w, area.h)
}

pub(crate) fn to_u16(n: usize) -> u16 {
    u16::try_from(n).unwrap_or(u16::MAX)
}

pub(crate) fn escape(text: &str) -> Cow<'_, str> {
    if text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return text.into();
    }
    qd_os::text::escape_line(text).into()
}

/// Escapes a text and breaks it into rows of at most `columns` columns.
pub(crate) fn wrap_text(text: &str, columns: u16) -> Vec<String> {
    let rows =
        |text: Cow<'_, str>| Vec::from_iter(wrap(&text, columns.into()).into_iter().map(|row| text[row].to_owned()));
    text.lines().map(escape).flat_map(rows).collect()
}

/// A frame and the theme to draw on it with.
pub struct Canvas<'a> {
    /// The client's screen.
    pub frame: &'a mut Frame,
    /// The client's theme.
    pub theme: &'a ResolvedTheme,
}

impl Canvas<'_> {
    /// Fills an area with the theme's background.
    pub fn clear(&mut self, area: Rect) {
        self.frame.fill(area, self.theme.blank(Role::Background));
    }

    /// Draws text on the first row of an area, ending in an ellipsis if it is cut. Returns the rest of the area.
    pub fn styled(&mut self, area: Rect, text: &str, style: Style) -> Rect {
        if area.is_empty() {
            return area;
        }
        let text = escape(text);
        let text = self.theme.text(&text);
        let text = fit(&text, area.w.into(), self.theme.marks().ellipsis);
        indent(area, self.frame.put_str(area.x, area.y, area.w, &text, style))
    }

    /// Like [`Canvas::styled`], with a role's style.
    pub fn text(&mut self, area: Rect, text: &str, role: Role) -> Rect {
        self.styled(area, text, self.theme.on(role, Role::Background))
    }

    /// Draws text one column from the right edge. Returns false, and draws nothing, if it does not fit.
    pub fn text_right(&mut self, area: Rect, text: &str, role: Role) -> bool {
        let start = area.w.checked_sub(to_u16(width(text) + 1)).filter(|start| *start > 0);
        start.map(|start| self.text(indent(area, start), text, role)).is_some()
    }

    /// Draws a line's spans on the first row of an area. Returns the rest of the area.
    pub fn line(&mut self, area: Rect, line: &[(String, Role)]) -> Rect {
        line.iter()
            .fold(area, |rest, (text, role)| self.text(rest, text, *role))
    }

    /// Draws word-wrapped text. Returns the number of rows used.
    pub fn paragraph(&mut self, area: Rect, text: &str, role: Role) -> u16 {
        let rows = wrap_text(text, area.w);
        for (index, row) in rows.iter().enumerate() {
            self.text(row_at(area, index), row.trim_end(), role);
        }
        to_u16(rows.len()).min(area.h)
    }

    /// Draws the title bar of a part of a pane, with its sections and the index of the active one.
    pub fn header(&mut self, area: Rect, sections: (&[&str], usize), title: &str, focus: Focus) {
        let (style, (names, active)) = (self.theme.style(Role::BarText), sections);
        self.frame.fill(row_at(area, 0), self.theme.blank(Role::BarText));
        let pointer = if focus == Focus::Focused {
            self.theme.marks().pointer
        } else {
            " "
        };
        let mut rest = self.styled(area, pointer, style);
        for (index, name) in names.iter().enumerate() {
            rest = if index == active {
                self.styled(rest, &format!("[{name}]"), bold(self.theme.style(Role::BarBackground)))
            } else {
                self.styled(rest, &format!(" {name} "), style)
            };
        }
        self.styled(indent(rest, u16::from(!names.is_empty())), title, style);
    }

    /// Draws the headings of a table in capitals, on a band that fills the first row of an area.
    pub fn heading(&mut self, area: Rect, text: &str) -> Rect {
        self.frame.fill(row_at(area, 0), self.theme.blank(Role::BarBackground));
        self.styled(area, &text.to_uppercase(), self.heading_style(Role::TextInfo))
    }

    /// Draws the heading of a part of a list, in a rule that fills the first row of an area.
    pub fn section_heading(&mut self, area: Rect, text: &str) {
        let rule = self.theme.marks().horizontal;
        let rest = self.text(area, rule, Role::PaneFrame);
        let rest = self.text(rest, &format!(" {text} "), Role::TextDim);
        self.text(rest, &rule.repeat(rest.w.into()), Role::PaneFrame);
    }

    pub(crate) fn heading_style(&self, role: Role) -> Style {
        let mut style = bold(self.theme.on(role, Role::BarBackground));
        // Without a colour, bold alone would look like a row with a warning.
        if style.fg.is_default() {
            style.attrs = style.attrs.with_underline(Underline::Single);
        }
        style
    }

    /// Marks a drawn row as selected: a pointer in its first column, and a highlight while it has the focus.
    pub fn select(&mut self, row: Rect, focus: Focus) {
        self.text(row, self.theme.marks().pointer, Role::TextInfo);
        if focus == Focus::Focused {
            self.theme.highlight(self.frame, row);
        }
    }

    /// Draws a ratatui widget on the theme's background.
    pub fn widget(&mut self, area: Rect, widget: impl Widget) {
        let mut buffer = Buffer::empty(to_ratatui(area));
        buffer.set_style(buffer.area, self.theme.rat(Role::Background));
        widget.render(buffer.area, &mut buffer);
        qd_ui::blit(&buffer, area, self.frame, self.theme);
    }
}

pub(crate) fn bold(mut style: Style) -> Style {
    style.attrs |= Attrs::BOLD;
    style
}
