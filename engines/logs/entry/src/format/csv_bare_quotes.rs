//! Rows of an exporter that quotes every cell, but does not double the quotes inside a cell.
//!
//! Only `","` separates their cells, and a quote at the end of a line closes only the last column.

use memchr::{memchr, memmem};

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
    // Excess cells are the parts of one that has quotes itself, such as a JSON object.
    let has_quote = |cell: &Cell| memchr(b'"', &line[cell.span.clone()]).is_some();
    if row.len() > width
        && let Some(first) = row[..width].iter().position(has_quote)
    {
        let last = first + row.len() - width;
        row[last].span.start = row[first].span.start;
        row.drain(first..last);
    }
    row
}

/// Reads a line that follows an open quote, and returns whether one is open after it, or `None` if it starts a row.
pub(super) fn continue_cell(line: &[u8], delimiter: u8, width: usize) -> Option<bool> {
    let separator = [b'"', delimiter, b'"'];
    if line.starts_with(b"\"") && memmem::find_iter(&line[1..], &separator).count() + 1 >= width {
        return None;
    }
    Some(!line.ends_with(b"\"") || memmem::find(line, &separator).is_none())
}
