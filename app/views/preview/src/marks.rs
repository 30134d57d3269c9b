//! Prepares a line of a file for drawing.

use std::ops::Range;

use qd_kit::Line;
use qd_ui::Role;

const TAB_WIDTH: usize = 4;

/// Replaces tabs by spaces, with a stop every four columns.
pub fn expand_tabs(text: &str) -> String {
    let (mut expanded, mut column) = (String::with_capacity(text.len()), 0);
    for c in text.chars() {
        let (c, count) = if c == '\t' {
            (' ', TAB_WIDTH - column % TAB_WIDTH)
        } else {
            (c, 1)
        };
        expanded.extend(std::iter::repeat_n(c, count));
        column += count;
    }
    expanded
}

/// Splits a span that starts at byte `offset` of its line. The parts within `marks` get the role of a match.
fn split_at_marks<'t>(text: &'t str, role: Role, offset: usize, marks: &[Range<usize>]) -> Vec<(&'t str, Role)> {
    let (mut parts, mut done) = (Vec::new(), 0);
    for mark in marks {
        let start = mark.start.saturating_sub(offset).clamp(done, text.len());
        let end = mark.end.saturating_sub(offset).clamp(start, text.len());
        if let (Some(before), Some(found)) = (text.get(done..start), text.get(start..end)) {
            parts.extend([(before, role), (found, Role::SearchMatch)]);
            done = end;
        }
    }
    parts.push((&text[done..], role));
    parts.retain(|(part, _)| !part.is_empty());
    parts
}

/// Expands a line's tabs and highlights the bytes in `marks`.
pub fn mark(spans: &[(String, Role)], marks: &[Range<usize>]) -> Line {
    let (mut marked, mut offset) = (Line::new(), 0);
    for (text, role) in spans {
        let parts = split_at_marks(text, *role, offset, marks);
        marked.extend(parts.into_iter().map(|(part, role)| (expand_tabs(part), role)));
        offset += text.len();
    }
    marked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tabs_expand_to_the_next_stop() {
        assert_eq!(expand_tabs("a\tb\t\tc"), "a   b       c");
    }

    #[test]
    fn a_span_is_split_at_matches() {
        let (plain, found) = (Role::Text, Role::SearchMatch);
        assert_eq!(
            split_at_marks("abcdef", plain, 0, &[1..2, 4..6]),
            [("a", plain), ("b", found), ("cd", plain), ("ef", found)]
        );
        assert_eq!(
            split_at_marks("def", plain, 3, std::slice::from_ref(&(1..4))),
            [("d", found), ("ef", plain)]
        );
        assert_eq!(split_at_marks("abc", plain, 0, &[]), [("abc", plain)]);
    }
}
