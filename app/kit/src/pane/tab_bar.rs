//! The strip of a pane's views. Names are always whole, and the strip scrolls if they do not all fit.

use std::ops::Range;

use qd_tty::Rect;
use qd_ui::{Role, width};

use super::ResourcePane;
use crate::{Canvas, View, canvas::bold};

/// The width of `‹` and of ` 3 more ›`.
const LEFT_MARK_WIDTH: usize = 1;
const RIGHT_MARK_WIDTH: usize = 9;

/// Returns the earliest run of tabs that fits and holds the current one, with its successor if possible.
fn visible_range(widths: &[usize], current: usize, available: usize) -> Range<usize> {
    let fits = |start: usize, end: usize| {
        let marks = usize::from(start > 0) * LEFT_MARK_WIDTH + usize::from(end < widths.len()) * RIGHT_MARK_WIDTH;
        widths[start..end].iter().sum::<usize>() + marks <= available
    };
    let start = (0..current)
        .find(|start| fits(*start, widths.len().min(current + 2)))
        .unwrap_or(current);
    start
        ..(current + 1..=widths.len())
            .rfind(|end| fits(start, *end))
            .unwrap_or(current + 1)
}

impl<V: View> ResourcePane<V> {
    /// Returns the unused part of the bar.
    pub(super) fn draw_tab_bar(&mut self, canvas: &mut Canvas<'_>, area: Rect) -> Rect {
        self.tab_areas.clear();
        let tabs = self.view.tabs().iter().enumerate().filter(|(_, tab)| !tab.is_panel);
        let tabs = Vec::from_iter(
            (1..)
                .zip(tabs)
                .map(|(number, (index, tab))| (index, format!("{number} {}", tab.name))),
        );
        let Some(current) = tabs.iter().position(|(index, _)| *index == self.cx.main_tab) else {
            return area;
        };
        let widths = Vec::from_iter(tabs.iter().map(|(_, label)| width(label) + 2));
        let (visible, theme) = (visible_range(&widths, current, area.w.into()), canvas.theme);
        let style = |role| theme.on(role, Role::Background);
        let mut rest = area;
        for (position, (index, label)) in tabs.iter().enumerate() {
            // Brackets mark the current tab on terminals without styles. An arrow stands for the nearest hidden tab.
            let (text, style) = if position == current {
                (format!("[{label}]"), bold(style(Role::Text)))
            } else if visible.contains(&position) {
                (format!(" {label} "), style(Role::TextDim))
            } else if position + 1 == visible.start {
                (theme.marks().more_left.to_owned(), style(Role::TextInfo))
            } else if position == visible.end {
                (
                    format!(" {} more {}", tabs.len() - position, theme.marks().more_right),
                    style(Role::TextInfo),
                )
            } else {
                continue;
            };
            let start = rest;
            rest = canvas.styled(rest, &text, style);
            self.tab_areas.push((
                *index,
                Rect {
                    w: start.w - rest.w,
                    ..start
                },
            ));
        }
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strip_scrolls_to_show_the_current_tab_and_the_next() {
        let ranges = [0, 1, 2, 3, 4].map(|current| visible_range(&[10; 5], current, 40));
        assert_eq!(ranges, [0..3, 0..3, 1..4, 2..5, 2..5]);
        assert_eq!(visible_range(&[10; 5], 4, 50), 0..5);
        assert_eq!(visible_range(&[10; 5], 2, 0), 2..3);
    }
}
