//! Toasts: short messages that expire and never take a key. The caller supplies the time and the rows to draw on.

use qd_frame::{Frame, Style};
use qd_tty::{Attrs, Rect};

use crate::{
    canvas::{Pen, fit, width, wrap},
    theme::{ResolvedTheme, Role},
};

const MAX_ROWS: usize = 2;
/// A program that floods notifications pushes out the oldest toasts.
const MAX_KEPT: usize = 32;
/// The columns around a toast's text: the edge, the mark and two blanks.
const PADDING: usize = 4;
/// With this many columns, a cut text ends in the command that shows all of it.
const MIN_COLUMNS_FOR_POINTER: usize = 50;

/// The severity of a toast.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Level {
    /// Information.
    Info,
    /// A success.
    Ok,
    /// A warning.
    Warn,
    /// A failure.
    Error,
}

impl Level {
    /// Returns how long it is shown, in milliseconds.
    const fn lifetime(self) -> u64 {
        match self {
            Self::Info | Self::Ok => 4_000,
            Self::Warn => 8_000,
            Self::Error => 12_000,
        }
    }

    const fn role(self) -> Role {
        match self {
            Self::Info => Role::ToastInfo,
            Self::Ok => Role::ToastOk,
            Self::Warn => Role::ToastWarn,
            Self::Error => Role::ToastError,
        }
    }

    const fn mark(self, theme: &ResolvedTheme) -> &'static str {
        let m = theme.marks();
        match self {
            Self::Info => m.info,
            Self::Ok => m.done,
            Self::Warn => m.alert,
            Self::Error => m.failed,
        }
    }
}

/// Whether any toasts expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Turnover {
    /// None expired.
    Same,
    /// Some expired.
    Gone,
}

#[derive(Debug, Clone)]
struct Toast {
    level: Level,
    text: String,
    count: u32,
    /// The expiry time, which the next [`Toasts::expire`] sets.
    until: Option<u64>,
}

/// The toasts on a screen.
#[derive(Debug, Clone, Default)]
pub struct Toasts {
    items: Vec<Toast>,
}

impl Toasts {
    /// Creates an empty list.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a toast, or counts a repeated one. Its lifetime starts at the next [`Toasts::expire`].
    pub fn push(&mut self, level: Level, text: impl Into<String>) {
        let text = text.into();
        let count = match self.items.iter().position(|t| t.level == level && t.text == text) {
            Some(i) => self.items.remove(i).count.saturating_add(1),
            None => 1,
        };
        if self.items.len() >= MAX_KEPT {
            self.items.remove(0);
        }
        self.items.push(Toast {
            level,
            text,
            count,
            until: None,
        });
    }

    /// Removes expired toasts. `now_ms` comes from any monotonic clock.
    pub fn expire(&mut self, now_ms: u64) -> Turnover {
        let before = self.items.len();
        for t in &mut self.items {
            t.until.get_or_insert(now_ms.saturating_add(t.level.lifetime()));
        }
        self.items.retain(|t| t.until.is_none_or(|u| u > now_ms));
        if self.items.len() == before {
            Turnover::Same
        } else {
            Turnover::Gone
        }
    }

    /// Returns the earliest expiry time, on the clock of [`Toasts::expire`].
    #[must_use]
    pub fn next_expiry(&self) -> Option<u64> {
        self.items.iter().filter_map(|t| t.until).min()
    }

    /// Returns whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Removes all toasts.
    pub fn clear(&mut self) {
        self.items.clear();
    }

    /// Draws them on up to two rows, using the second only if the first is too short.
    ///
    /// A long toast continues on the second row. Of several, the newest come first, and the rest are counted.
    pub fn draw(&self, rows: &[Rect], frame: &mut Frame, theme: &ResolvedTheme) {
        for (row, segments) in rows.iter().zip(self.layout(rows, theme).rows) {
            let mut pen = Pen::new(frame, theme, *row, row.y);
            for segment in segments {
                segment.draw(&mut pen, theme);
            }
        }
    }

    /// Returns whether [`Toasts::draw`] shows every toast in full on these rows.
    #[must_use]
    pub fn fit_in(&self, rows: &[Rect], theme: &ResolvedTheme) -> bool {
        self.layout(rows, theme).is_complete
    }

    fn layout(&self, rows: &[Rect], theme: &ResolvedTheme) -> Layout {
        let widths = Vec::from_iter(rows.iter().take(MAX_ROWS).map(|row| usize::from(row.w)));
        let mut segments = Vec::from_iter(self.items.iter().rev().map(|toast| Segment::new(toast, theme)));
        let first_width = widths.first().copied().unwrap_or(0);
        if segments
            .iter()
            .map(|segment| width(&segment.text) + PADDING)
            .sum::<usize>()
            <= first_width
        {
            return Layout {
                rows: vec![segments],
                is_complete: true,
            };
        }
        if let ([only], [_, _]) = (&mut segments[..], &widths[..]) {
            let first_row = wrap(&only.text, first_width.saturating_sub(PADDING)).into_iter().next();
            let rest = only.text.split_off(first_row.map_or(0, |row| row.end));
            only.text.truncate(only.text.trim_end().len());
            let continuation = Segment {
                level: only.level,
                mark: " ",
                text: rest.trim_start().to_owned(),
            };
            segments.push(continuation);
        }
        let hidden = segments.len().saturating_sub(widths.len());
        let mut layout = Layout {
            rows: Vec::new(),
            is_complete: hidden == 0,
        };
        for (index, (mut segment, columns)) in segments.into_iter().zip(&widths).enumerate() {
            let is_counted = hidden > 0 && index + 1 == widths.len();
            let count = if is_counted {
                format!(" ({hidden} more)")
            } else {
                String::new()
            };
            let columns = columns.saturating_sub(PADDING + count.len());
            let pointer = if columns >= MIN_COLUMNS_FOR_POINTER {
                " :messages"
            } else {
                ""
            };
            let ellipsis = format!("{}{pointer}", theme.marks().ellipsis);
            layout.is_complete &= width(&segment.text) <= columns;
            segment.text = format!("{}{count}", fit(&segment.text, columns, &ellipsis));
            layout.rows.push(vec![segment]);
        }
        layout
    }
}

/// The contents of each row.
struct Layout {
    rows: Vec<Vec<Segment>>,
    /// Whether nothing was cut or left out.
    is_complete: bool,
}

/// The part of a toast that is on one row.
struct Segment {
    level: Level,
    mark: &'static str,
    text: String,
}

impl Segment {
    fn new(toast: &Toast, theme: &ResolvedTheme) -> Self {
        let mut text = theme.text(&toast.text).replace(char::is_control, " ");
        if toast.count > 1 {
            text.push_str(&format!(" {}{}", theme.marks().times, toast.count));
        }
        Self {
            level: toast.level,
            mark: toast.level.mark(theme),
            text,
        }
    }

    fn draw(&self, pen: &mut Pen<'_>, theme: &ResolvedTheme) {
        let accent = theme.style(self.level.role());
        // The text takes the accent's modifiers, so that it also stands out without colour.
        let mut text = theme.style(Role::PopupBackground);
        text.attrs |= accent.attrs & (Attrs::BOLD | Attrs::REVERSE);
        pen.put(
            theme.marks().edge,
            Style {
                attrs: Attrs::empty(),
                ..accent
            },
        );
        pen.put(self.mark, accent);
        pen.put(&format!(" {} ", self.text), text);
    }
}

#[cfg(test)]
mod tests {
    use qd_frame::ColorDepth;
    use qd_tty::Size;

    use super::*;
    use crate::{Glyphs, Theme};

    #[test]
    fn a_repeated_toast_is_counted_and_stays_longer() {
        let mut t = Toasts::new();
        t.push(Level::Warn, "disk is full");
        assert_eq!(t.expire(1_000), Turnover::Same);
        t.push(Level::Info, "hello");
        t.push(Level::Warn, "disk is full");
        t.push(Level::Error, "disk is full");
        assert_eq!(t.items.iter().map(|t| t.count).collect::<Vec<_>>(), [1, 2, 1]);
        assert_eq!(t.expire(8_500), Turnover::Same);
        assert_eq!(t.next_expiry(), Some(12_500));
        assert_eq!(t.expire(12_500), Turnover::Gone);
        assert_eq!(t.expire(16_500), Turnover::Gone);
        assert_eq!(t.expire(u64::MAX), Turnover::Gone);
        assert!(t.is_empty());
        assert_eq!(t.next_expiry(), None);
    }

    /// Returns the drawn rows, and whether the toasts fit.
    fn drawn(texts: &[&str], widths: &[u16]) -> (Vec<String>, bool) {
        let theme = Theme::builtin("nord").unwrap();
        let theme = ResolvedTheme::new(&theme, ColorDepth::True, Glyphs::Unicode);
        let mut toasts = Toasts::new();
        texts.iter().for_each(|text| toasts.push(Level::Info, *text));
        let rows = Vec::from_iter((0..).zip(widths).map(|(y, w)| Rect::new(0, y, *w, 1)));
        let mut frame = Frame::new(Size::new(80, 2));
        toasts.draw(&rows, &mut frame, &theme);
        let lines = [0, 1].map(|y| frame.text(y).replace('\u{258c}', "|").trim_end().to_owned());
        (lines.into(), toasts.fit_in(&rows, &theme))
    }

    #[test]
    fn the_second_row_is_used_only_if_the_first_is_too_short() {
        assert_eq!(
            drawn(&["old", "new"], &[14, 14]),
            (vec!["|i new |i old".into(), String::new()], true)
        );
        assert_eq!(
            drawn(&["old", "new"], &[13, 13]),
            (vec!["|i new".into(), "|i old".into()], true)
        );
        assert_eq!(
            drawn(&["one two three"], &[12, 12]),
            (vec!["|i one two".into(), "|  three".into()], true)
        );
    }

    #[test]
    fn omissions_are_marked() {
        assert_eq!(
            drawn(&["a", "b", "c", "d"], &[14, 14]),
            (vec!["|i d".into(), "|i c (2 more)".into()], false)
        );
        let (lines, fits) = drawn(&[&"word ".repeat(40)], &[60]);
        assert!(lines[0].ends_with("\u{2026} :messages") && !fits, "{lines:?}");
        assert_eq!(drawn(&["a"], &[]), (vec![String::new(); 2], false));
    }
}
