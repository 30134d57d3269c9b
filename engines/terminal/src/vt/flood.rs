//! The fast path for floods of plain lines. Lines that would scroll through the screen and the grid's history go
//! straight to the cold store. The final state is the same as on the normal path.

use alacritty_terminal::{
    grid::Dimensions,
    index::{Column, Line},
    term::TermMode,
};

use super::{
    cells::{self, RowHint},
    core::{Core, Path},
    parser::ascii_prefix,
};

/// A flood is at least this many bytes.
pub(super) const MIN_FLOOD_BYTES: usize = 8 * 1024;

impl Core {
    /// Consumes lines from `bytes`, which must start a line in the ground state. Returns the bytes consumed, or 0 if
    /// this is not a flood.
    pub(super) fn skip_lines(&mut self, bytes: &[u8]) -> usize {
        if !self.floodable() {
            return 0;
        }
        let (rows, cols) = (self.dims.rows, self.dims.cols);
        // The last lines still go to the grid, to fill its screen and history.
        let stay = self.dims.keep() + rows;
        let mut ends = Vec::with_capacity(bytes.len() / 32);
        let mut at = 0;
        while let Some(rest) = bytes.get(at..) {
            let n = ascii_prefix(rest);
            if n > cols || !rest[n..].starts_with(b"\r\n") {
                break;
            }
            at += n + 2;
            ends.push(at);
        }
        let skip = ends.len().saturating_sub(stay);
        if skip < stay {
            return 0;
        }
        self.drain(0);
        for y in 0..rows - 1 {
            let row = &self.term.grid()[Line(i32::try_from(y).unwrap_or(0))];
            let hint = self.screen_widths.get(y).copied().unwrap_or(RowHint::UNKNOWN);
            cells::pack(&row[Column(0)..Column(cols)], hint, &mut self.store);
        }
        let mut start = 0;
        for end in &ends[..skip] {
            let line = bytes[start..end - 2].trim_ascii_end();
            let mut w = self.store.push();
            if let Some(buf) = w.buffer() {
                buf.extend_from_slice(line);
            }
            w.ascii(line.len());
            w.finish(false);
            start = *end;
        }
        self.term.grid_mut().reset_region(..);
        self.term.grid_mut().cursor.point.line = Line(0);
        for w in &mut self.screen_widths {
            *w = RowHint::BLANK;
        }
        start
    }

    /// Returns whether the cursor is at the start of a blank last line, with default style and modes.
    fn floodable(&mut self) -> bool {
        if self.alt() || self.path != Path::Fast || self.region != (0..self.dims.rows) || self.touched || !self.plain()
        {
            return false;
        }
        let mode = self.term.mode();
        let cursor = &self.term.grid().cursor;
        let bottom = usize::try_from(cursor.point.line.0).unwrap_or(0) + 1 == self.dims.rows;
        bottom
            && !mode.contains(TermMode::INSERT)
            && cursor.point.column == Column(0)
            && !cursor.input_needs_wrap
            && cells::default_style(&cursor.template)
            && self.screen_widths.back() == Some(&RowHint::BLANK)
            && self.term.grid().columns() == self.dims.cols
    }
}
