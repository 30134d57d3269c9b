//! Packing of an idle terminal's grids. A grid takes 24 bytes per cell, and its packed form about one per character.
//!
//! A packed grid keeps its size and cursors, but its rows are empty. [`Core::line`] decodes single rows, so reading
//! needs no unpacking. Everything else that touches cells must call [`Core::unpack`] first.

use std::sync::Arc;

use alacritty_terminal::{
    Grid,
    grid::{Dimensions, Row},
    index::Column,
    term::cell::{Cell, CellExtra, Flags},
    vte::ansi::Color,
};

use super::{
    core::Core,
    grid::{self, Dims, rows_of},
};

/// The rows of both screens. The alternate screen has none unless it is shown.
pub(super) struct PackedScreens {
    main: PackedRows,
    alt: PackedRows,
}

impl PackedScreens {
    /// Decodes a row of one screen. `index` counts from the grid's oldest row.
    pub(super) fn row(&self, is_alt: bool, index: usize, cols: usize) -> Vec<Cell> {
        let mut cells = vec![Cell::default(); cols];
        let rows = if is_alt { &self.alt } else { &self.main };
        rows.decode(index, &mut cells);
        cells
    }

    pub(super) fn memory(&self) -> usize {
        self.main.memory() + self.alt.memory()
    }
}

/// Consecutive characters that have the same style and width.
struct Run {
    chars: u16,
    /// Whether each character is followed by its spacer cell.
    is_wide: bool,
    fg: Color,
    bg: Color,
    flags: Flags,
    extra: Option<Arc<CellExtra>>,
}

impl Run {
    /// Returns whether `cell` has the run's style. Extra attributes must be the same allocation.
    fn has_style(&self, cell: &Cell) -> bool {
        let address = |extra: &Option<Arc<CellExtra>>| extra.as_ref().map(Arc::as_ptr);
        (self.fg, self.bg, self.flags) == (cell.fg, cell.bg, cell.flags) && address(&self.extra) == address(&cell.extra)
    }

    fn cell(&self, c: char) -> Cell {
        Cell {
            c,
            fg: self.fg,
            bg: self.bg,
            flags: self.flags,
            extra: self.extra.clone(),
        }
    }
}

/// Returns the cell that normally follows a wide character without extra attributes.
fn spacer(wide: &Cell) -> Cell {
    Cell {
        c: ' ',
        flags: wide.flags.difference(Flags::WIDE_CHAR) | Flags::WIDE_CHAR_SPACER,
        extra: None,
        ..*wide
    }
}

/// The end of a row in [`PackedRows`].
#[derive(Clone, Copy, Default)]
struct RowEnd {
    text: usize,
    run: usize,
    /// The row's cells up to the last that is not the default.
    cells: usize,
}

/// A grid's rows as text and style runs. Trailing default cells have no run, and trailing spaces no text.
#[derive(Default)]
struct PackedRows {
    text: String,
    runs: Vec<Run>,
    ends: Vec<RowEnd>,
}

impl PackedRows {
    /// Encodes a grid's rows and frees them.
    fn take(grid: &mut Grid<Cell>) -> Self {
        let mut packed = Self::default();
        for line in rows_of(grid) {
            packed.push(&grid[line][..]);
        }
        packed.text.shrink_to_fit();
        packed.runs.shrink_to_fit();
        packed.ends.shrink_to_fit();
        // Rows are freed last, so that the packed form does not split the memory that they leave.
        grid.truncate();
        for line in rows_of(grid) {
            grid[line] = Row::default();
        }
        packed
    }

    fn push(&mut self, row: &[Cell]) {
        let blank = Cell::default();
        let cells = row.iter().rposition(|cell| *cell != blank).map_or(0, |i| i + 1);
        let (first_run, mut text_end) = (self.runs.len(), self.text.len());
        let mut rest = row[..cells].iter().peekable();
        while let Some(cell) = rest.next() {
            let is_wide =
                cell.flags.contains(Flags::WIDE_CHAR) && rest.next_if(|next| **next == spacer(cell)).is_some();
            match self.runs[first_run..].last_mut() {
                Some(run) if run.is_wide == is_wide && run.has_style(cell) && run.chars < u16::MAX => run.chars += 1,
                _ => self.runs.push(Run {
                    chars: 1,
                    is_wide,
                    fg: cell.fg,
                    bg: cell.bg,
                    flags: cell.flags,
                    extra: cell.extra.clone(),
                }),
            }
            self.text.push(cell.c);
            if cell.c != ' ' {
                text_end = self.text.len();
            }
        }
        self.text.truncate(text_end);
        self.ends.push(RowEnd {
            text: text_end,
            run: self.runs.len(),
            cells,
        });
    }

    /// Writes a row over default cells.
    fn decode(&self, index: usize, out: &mut [Cell]) {
        let Some(end) = self.ends.get(index) else { return };
        let start = index.checked_sub(1).map_or_else(RowEnd::default, |i| self.ends[i]);
        let mut text = self.text[start.text..end.text].chars();
        let mut out = out.iter_mut();
        for run in &self.runs[start.run..end.run] {
            for _ in 0..run.chars {
                let Some(cell) = out.next() else { return };
                *cell = run.cell(text.next().unwrap_or(' '));
                if run.is_wide
                    && let Some(next) = out.next()
                {
                    *next = spacer(cell);
                }
            }
        }
    }

    /// Gives a packed grid its rows again, with capacity for `spare` more.
    fn restore(&self, grid: &mut Grid<Cell>, dims: Dims, spare: usize, history_max: usize) {
        let mut new = grid::blank(dims, grid.history_size(), spare, history_max);
        for (index, (line, end)) in rows_of(&new).zip(&self.ends).enumerate() {
            self.decode(index, &mut new[line][Column(0)..Column(end.cells)]);
        }
        new.cursor = std::mem::take(&mut grid.cursor);
        new.saved_cursor = std::mem::take(&mut grid.saved_cursor);
        *grid = new;
    }

    fn memory(&self) -> usize {
        let row = size_of::<RowEnd>() + size_of::<Row<Cell>>();
        self.text.len() + self.runs.len() * size_of::<Run>() + self.ends.len() * row
    }
}

impl Core {
    pub(super) fn pack(&mut self) {
        if self.packed.is_some() {
            return;
        }
        let main = self.with_main(|c| PackedRows::take(c.term.grid_mut()));
        let alt = if self.alt() {
            PackedRows::take(self.term.grid_mut())
        } else {
            self.release_alt();
            PackedRows::default()
        };
        self.packed = Some(PackedScreens { main, alt });
    }

    pub(super) fn unpack(&mut self) {
        let Some(packed) = self.packed.take() else { return };
        let dims = self.dims;
        let spare = if self.roomy {
            dims.cap().saturating_sub(self.hot())
        } else {
            0
        };
        self.with_main(|c| packed.main.restore(c.term.grid_mut(), dims, spare, dims.cap()));
        if self.alt() {
            packed.alt.restore(self.term.grid_mut(), dims, 0, 0);
        }
    }
}
