//! Mouse selection and scrolling on a program's screen, and the highlights of selections and matches.

use std::time::Instant;

use qd_frame::Frame;
use qd_terminal::{Pos, Shape, Vt};
use qd_tty::{Attrs, Mods, MouseButton, MouseEvent, MouseKind, Rect};
use qd_ui::{ResolvedTheme, Role};

use super::ScreenView;
use crate::{CopyOnSelect, PaneEvent, copy::CopyMode};

const WHEEL_LINES: i64 = 3;

/// A selection made with the mouse.
#[derive(Debug, Clone, Copy)]
pub(super) struct Selection {
    anchor: Pos,
    head: Pos,
    shape: Shape,
}

impl ScreenView {
    /// Returns the selection in reading order.
    pub fn selection_range(&self, vt: &Vt) -> Option<(Pos, Pos, Shape)> {
        if let Some(c) = &self.copy {
            return c.selection(vt);
        }
        self.selection.map(|s| {
            if s.anchor <= s.head {
                (s.anchor, s.head, s.shape)
            } else {
                (s.head, s.anchor, s.shape)
            }
        })
    }

    fn selected_text(&self, vt: &Vt) -> Option<String> {
        let (a, b, shape) = self.selection_range(vt)?;
        let text = vt.text_range(a, b, shape);
        (!text.is_empty()).then_some(text)
    }

    /// Scrolls or selects with a mouse event that the program does not track.
    pub fn mouse(&mut self, vt: &mut Vt, m: &MouseEvent) -> bool {
        let at = Pos {
            line: vt.view_top_line() + u64::from(m.row),
            col: m.col,
        };
        match m.kind {
            MouseKind::WheelUp => vt.scroll_by(WHEEL_LINES),
            MouseKind::WheelDown => vt.scroll_by(-WHEEL_LINES),
            MouseKind::Press(MouseButton::Left) => self.press(vt, at, m),
            MouseKind::Drag(MouseButton::Left) => {
                if m.row == 0 {
                    vt.scroll_by(1);
                } else if m.row + 1 >= vt.size().rows {
                    vt.scroll_by(-1);
                }
                if let Some(s) = self.selection.as_mut() {
                    s.head = at;
                }
            }
            MouseKind::Release(MouseButton::Left) => {
                let click = self
                    .selection
                    .is_some_and(|s| s.anchor == s.head && s.shape == Shape::Stream);
                if click {
                    self.selection = None;
                } else if self.options.copy_on_select == CopyOnSelect::Yes
                    && let Some(text) = self.selected_text(vt)
                {
                    self.events.push(PaneEvent::Copied(text));
                }
            }
            _ => return false,
        }
        true
    }

    /// Starts a selection. A double click selects the word, and a triple click the line.
    fn press(&mut self, vt: &Vt, at: Pos, m: &MouseEvent) {
        let now = Instant::now();
        let (when, x, y, n) = self.clicks;
        let again = when.is_some_and(|t| now.duration_since(t).as_millis() < 400) && (x, y) == (m.col, m.row);
        let n = if again { n % 3 + 1 } else { 1 };
        self.clicks = (Some(now), m.col, m.row, n);
        let (anchor, head, shape) = match n {
            2 => {
                let (a, b) = crate::copy::word_at(vt, at);
                (a, b, Shape::Stream)
            }
            3 => (at, at, Shape::Line),
            _ if m.mods.contains(Mods::ALT) => (at, at, Shape::Block),
            _ => (at, at, Shape::Stream),
        };
        // A stream selection of one cell counts as a click, so a one-letter word uses a block.
        let shape = if n == 2 && anchor == head { Shape::Block } else { shape };
        self.selection = Some(Selection { anchor, head, shape });
    }

    pub(super) fn draw_highlights(&self, vt: &Vt, frame: &mut Frame, area: Rect, theme: &ResolvedTheme) {
        let top = vt.view_top_line();
        let mark = |frame: &mut Frame, a: Pos, b: Pos, shape: Shape, role: Role| {
            let style = theme.style(role);
            for y in 0..area.h {
                let line = top + u64::from(y);
                if line < a.line || line > b.line {
                    continue;
                }
                let (from, to) = match shape {
                    Shape::Line => (0, area.w),
                    Shape::Block => (a.col.min(b.col), a.col.max(b.col) + 1),
                    Shape::Stream => (
                        if line == a.line { a.col } else { 0 },
                        if line == b.line { b.col + 1 } else { area.w },
                    ),
                };
                let (from, to) = (from.min(area.w), to.min(area.w));
                frame.restyle(Rect::new(area.x + from, area.y + y, to - from, 1), |c| {
                    if !style.fg.is_default() {
                        c.fg = style.fg;
                    }
                    if !style.bg.is_default() {
                        c.bg = style.bg;
                    }
                    c.attrs |= style.attrs & Attrs::STYLE;
                });
            }
        };
        if let Some(copy) = &self.copy {
            for (a, b) in copy.visible_matches(vt, top, area.h) {
                mark(frame, a, b, Shape::Stream, Role::SearchMatch);
            }
            if let Some((a, b)) = copy.current_match() {
                mark(frame, a, b, Shape::Stream, Role::SearchCurrent);
            }
        }
        if let Some((a, b, shape)) = self.selection_range(vt) {
            mark(frame, a, b, shape, Role::Selection);
        }
        for h in self.copy.iter().flat_map(CopyMode::hints) {
            mark(frame, h.start, h.end, Shape::Stream, Role::SearchMatch);
            // A target that starts above the screen is labelled at its first visible cell.
            let at = if h.start.line < top {
                Pos { line: top, col: 0 }
            } else {
                h.start
            };
            let y = u16::try_from(at.line - top).unwrap_or(u16::MAX);
            if y < area.h && at.col < area.w {
                let style = theme.style(Role::SearchCurrent);
                frame.put_str(area.x + at.col, area.y + y, area.w - at.col, &h.letters, style);
            }
        }
    }
}
