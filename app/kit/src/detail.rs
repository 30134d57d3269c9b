//! Scrollable text: the details of a row, a diff, or help.

use qd_tty::Rect;
use qd_ui::{Role, wrap};

use crate::{
    Canvas, Focus, Line, Scroll,
    canvas::{escape, indent, row_at},
};

/// The contents of a [`DetailView`].
#[derive(Debug, Clone, Default)]
pub struct Detail {
    /// The text in the header.
    pub title: String,
    /// The sections that the left and right arrows switch between; may be empty.
    pub sections: &'static [&'static str],
    /// The text of the active section.
    pub lines: Vec<Line>,
    /// Whether new lines arrive at the end. The view then stays there, and freezes while it is scrolled up.
    pub is_tail: bool,
}

impl Detail {
    /// Creates a detail without sections.
    pub fn new(title: impl Into<String>, lines: Vec<Line>) -> Self {
        Self {
            title: title.into(),
            lines,
            ..Self::default()
        }
    }
}

/// A header above scrollable lines.
#[derive(Debug, Default)]
pub struct DetailView {
    /// The index of the active section.
    pub section: usize,
    /// Whether long lines are wrapped instead of cut.
    pub is_wrapped: bool,
    pub(crate) content: Detail,
    /// The wrapped rows, and the width that they were wrapped at.
    wrapped: Option<(u16, Vec<Line>)>,
    /// The number of rows scrolled from the start, or from the end of a tail.
    offset: usize,
    /// A line to scroll to once its row is known.
    target_line: Option<usize>,
    height: u16,
}

impl DetailView {
    /// Replaces the contents and keeps the scroll position.
    pub fn set(&mut self, content: Detail) {
        (self.content, self.wrapped) = (content, None);
    }

    /// Returns the rows as they are drawn, including those that are scrolled out of view.
    #[must_use]
    pub fn rows(&self) -> &[Line] {
        self.wrapped.as_ref().map_or(&self.content.lines, |(_, rows)| rows)
    }

    /// Returns the number of rows scrolled from the start, or from the end of a tail.
    #[must_use]
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Scrolls a line, counted from 0, to the top at the next draw.
    pub fn scroll_to_line(&mut self, line: usize) {
        self.target_line = Some(line);
    }

    pub(crate) fn rewind(&mut self) {
        self.offset = 0;
    }

    /// Scrolls the text.
    pub fn scroll(&mut self, scroll: Scroll) {
        let last = self.rows().len().saturating_sub(self.height.into());
        let flip = |offset: usize| {
            if self.content.is_tail {
                last.saturating_sub(offset)
            } else {
                offset
            }
        };
        self.offset = flip(scroll.apply(flip(self.offset), last, self.height));
    }

    /// Draws the header and the visible rows.
    pub fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) {
        canvas.header(area, (self.content.sections, self.section), &self.content.title, focus);
        let body = Rect::new(
            area.x + 1,
            area.y + 1,
            area.w.saturating_sub(2),
            area.h.saturating_sub(1),
        );
        let wrap_all = |lines: &[Line]| Vec::from_iter(lines.iter().flat_map(|line| wrap_line(line, body.w)));
        if !self.is_wrapped {
            self.wrapped = None;
        } else if self.wrapped.as_ref().is_none_or(|(width, _)| *width != body.w) {
            self.wrapped = Some((body.w, wrap_all(&self.content.lines)));
        }
        if let Some(line) = self.target_line.take() {
            let before = self.content.lines.get(..line).unwrap_or(&self.content.lines);
            self.offset = if self.is_wrapped { wrap_all(before).len() } else { line };
        }
        let last = self.rows().len().saturating_sub(body.h.into());
        (self.height, self.offset) = (body.h, self.offset.min(last));
        let top = if self.content.is_tail {
            last - self.offset
        } else {
            self.offset
        };
        for (index, row) in self.rows().iter().skip(top).take(body.h.into()).enumerate() {
            canvas.line(row_at(body, index), row);
        }
        if top < last {
            let more = format!(" {} more ", last - top);
            let start = area.w.saturating_sub(crate::canvas::to_u16(more.len()));
            canvas.styled(indent(area, start), &more, canvas.theme.style(Role::BarText));
        }
    }
}

fn wrap_line(line: &Line, columns: u16) -> Vec<Line> {
    let spans: Vec<_> = line.iter().map(|(text, role)| (escape(text), *role)).collect();
    let text: String = spans.iter().map(|(text, _)| &**text).collect();
    let slice = |row: std::ops::Range<usize>| {
        let mut end = 0;
        let parts = spans.iter().filter_map(|(span, role)| {
            let start = end;
            end += span.len();
            let part = text.get(start.max(row.start)..end.min(row.end))?;
            (!part.is_empty()).then(|| (part.to_owned(), *role))
        });
        parts.collect()
    };
    wrap(&text, columns.into()).into_iter().map(slice).collect()
}
