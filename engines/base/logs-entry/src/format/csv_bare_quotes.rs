//! Rows of an exporter that quotes every cell, but does not double the quotes inside a cell.
//!
//! Only `","` separates their cells, and a quote at the end of a line closes only the last column.

use memchr::{memchr_iter, memchr2, memmem};

use super::csv::{Cell, Cells};

/// Returns the cells of a row that starts with a quote, in a table with `width` columns.
pub(super) fn cells(line: &[u8], delimiter: u8, width: usize) -> Cells {
    let cell = |span, is_open| Cell {
        span,
        is_quoted: true,
        is_open,
    };
    let (mut row, mut start) = (Cells::new(), 1);
    let separator = [b'"', delimiter, b'"'];
    for end in memmem::find_iter(&line[1..], &separator).map(|at| at + 1) {
        row.push(cell(start..end, false));
        start = end + separator.len();
    }
    let is_closed = row.len() + 1 >= width && line[start..].ends_with(b"\"");
    row.push(cell(start..line.len() - usize::from(is_closed), !is_closed));
    if row.len() <= width {
        return row;
    }
    // A stray quote, as in `5" disk`, may precede the cell that was split, so JSON is tried first.
    let joined = join_parts(line, &row, width, |text| memchr2(b'{', b'[', text).is_some());
    if joined.len() == width {
        joined
    } else {
        join_parts(line, &row, width, |_| true)
    }
}

/// Joins the excess cells into which a text such as a JSON object was split. Its first part has an odd number of quotes,
/// and satisfies `may_start`.
fn join_parts(line: &[u8], row: &[Cell], width: usize, may_start: fn(&[u8]) -> bool) -> Cells {
    let (mut excess, mut is_in_text) = (row.len().saturating_sub(width), false);
    let mut joined = Cells::new();
    for part in row {
        let text = &line[part.span.clone()];
        match joined.last_mut() {
            Some(cell) if is_in_text && excess > 0 => {
                (cell.span.end, cell.is_open) = (part.span.end, part.is_open);
                excess -= 1;
            }
            _ => joined.push(part.clone()),
        }
        let has_odd_quotes = memchr_iter(b'"', text).count() % 2 == 1;
        is_in_text ^= has_odd_quotes && (is_in_text || may_start(text));
    }
    joined
}

/// Returns whether a line has a quote that is neither doubled nor at the edge of a cell.
pub(super) fn has_bare_quote(line: &[u8], delimiter: u8) -> bool {
    let is_text = |byte: u8| byte != b'"' && byte != delimiter;
    line.array_windows()
        .any(|[before, byte, after]| *byte == b'"' && is_text(*before) && is_text(*after))
}

/// Reads a line that follows an open quote, and returns whether one is open after it, or `None` if it starts a row.
pub(super) fn continue_cell(line: &[u8], delimiter: u8, width: usize) -> Option<bool> {
    let separator = [b'"', delimiter, b'"'];
    if line.starts_with(b"\"") && memmem::find_iter(&line[1..], &separator).count() + 1 >= width {
        return None;
    }
    Some(!line.ends_with(b"\"") || memmem::find(line, &separator).is_none())
}
