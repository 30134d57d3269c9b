//! Management of alacritty's grids: history capacity, draining to the cold store, resizing, and access to the inactive
//! grid.

use alacritty_terminal::{
    Grid,
    event::VoidListener,
    grid::Dimensions,
    index::{Column, Line},
    term::{Config, Term, TermMode, cell::Cell},
};
use qd_tty::Size;

use super::{
    cells::{self, RowHint},
    core::Core,
};

/// A grid's size. Alacritty requires at least two columns and one line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dims {
    pub(super) cols: usize,
    pub(super) rows: usize,
}

impl Dims {
    pub(super) fn of(size: Size) -> Self {
        Self {
            cols: usize::from(size.cols).max(2),
            rows: usize::from(size.rows).max(1),
        }
    }

    /// Returns the number of history rows that stay in the grid, for when the screen grows or reflows.
    pub(super) const fn keep(self) -> usize {
        if self.rows > 64 { self.rows } else { 64 }
    }

    /// Returns the maximum number of history rows in the grid.
    pub(super) const fn cap(self) -> usize {
        self.keep() + self.rows + 32
    }
}

impl Dimensions for Dims {
    fn total_lines(&self) -> usize {
        self.rows
    }
    fn screen_lines(&self) -> usize {
        self.rows
    }
    fn columns(&self) -> usize {
        self.cols
    }
}

/// The columns with a tab stop. `Term` has them too, but does not expose them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tabs(pub(super) Vec<bool>);

impl Tabs {
    /// One every eight columns.
    pub(super) fn new(cols: usize) -> Self {
        Self((0..cols).map(|i| i % 8 == 0).collect())
    }

    fn resize(&mut self, old: usize, cols: usize) {
        if old != cols {
            let from = self.0.len().min(cols);
            self.0.truncate(from);
            self.0.extend((from..cols).map(|i| i % 8 == 0));
        }
    }
}

pub(super) fn new_term(dims: Dims) -> Term<VoidListener> {
    let config = Config {
        scrolling_history: dims.cap(),
        kitty_keyboard: false,
        ..Config::default()
    };
    Term::new(config, &dims, VoidListener)
}

fn line(i: usize) -> Line {
    Line(i32::try_from(i).unwrap_or(i32::MAX))
}

/// Returns all rows, from the oldest above the screen.
pub(super) fn rows_of(grid: &Grid<Cell>) -> impl Iterator<Item = Line> + use<> {
    (-line(grid.history_size()).0..line(grid.screen_lines()).0).map(Line)
}

/// Creates a blank grid with `history` rows above the screen and capacity for `spare` more.
pub(super) fn blank(dims: Dims, history: usize, spare: usize, history_max: usize) -> Grid<Cell> {
    let Dims { cols, rows } = dims;
    let mut new: Grid<Cell> = Grid::new(rows + history + spare, cols, history_max);
    new.resize(false, rows, cols);
    new.update_history(history_max);
    if history > 0 {
        new.scroll_up(&(line(0)..line(rows)), history);
    }
    new
}

/// Marks every cell of every row as written. A grid clears only the written part of a row, and loses track of it when
/// its width changes.
fn touch_rows(grid: &mut Grid<Cell>) {
    for i in 0..grid.total_lines() {
        let at = line(i) - grid.history_size();
        let _ = grid[at].last_mut();
    }
}

/// Reserves exactly `spare` unused rows. By default the grid would reserve a thousand.
fn make_room(grid: &mut Grid<Cell>, spare: usize, history_max: usize) {
    let (rows, cols, history) = (grid.screen_lines(), grid.columns(), grid.history_size());
    let mut new = blank(Dims { cols, rows }, history, spare, history_max);
    for i in 0..rows + history {
        let at = line(i) - history;
        std::mem::swap(&mut new[at], &mut grid[at]);
    }
    new.cursor = std::mem::take(&mut grid.cursor);
    new.saved_cursor = std::mem::take(&mut grid.saved_cursor);
    *grid = new;
}

impl Core {
    pub(super) fn alt(&self) -> bool {
        self.term.mode().contains(TermMode::ALT_SCREEN)
    }

    /// Rows above the main screen that are still in its grid.
    pub(super) fn hot(&self) -> usize {
        if self.alt() {
            self.hot_behind
        } else {
            self.term.grid().history_size()
        }
    }

    /// Works on the main screen's grid, shown or not.
    pub(super) fn with_main<R>(&mut self, f: impl FnOnce(&mut Self) -> R) -> R {
        if !self.alt() {
            return f(self);
        }
        // Swapping wipes the alternate grid on the way back, so a stand-in is swapped instead.
        let alt = std::mem::replace(self.term.grid_mut(), Grid::new(1, 2, 0));
        self.term.swap_alt();
        let out = f(self);
        self.hot_behind = self.term.grid().history_size();
        self.term.swap_alt();
        *self.term.grid_mut() = alt;
        out
    }

    /// Runs `f` on the alternate grid while the main one is shown. Only its saved cursor matters, since the rest is
    /// reset when it is shown.
    pub(super) fn with_hidden<R>(&mut self, f: impl FnOnce(&mut Grid<Cell>) -> R) -> R {
        // Swapping changes the outgoing grid's saved cursor, so swap out a placeholder.
        let main = std::mem::replace(self.term.grid_mut(), Grid::new(1, 2, 0));
        self.term.swap_alt();
        let out = f(self.term.grid_mut());
        self.term.swap_alt();
        *self.term.grid_mut() = main;
        out
    }

    /// Replaces the hidden alternate grid with a placeholder of one cell, which no screen has.
    pub(super) fn release_alt(&mut self) {
        self.replace_alt(Dims { cols: 1, rows: 1 });
    }

    /// Allocates the hidden alternate grid, if it was released. Call it before that grid is shown or resized.
    pub(super) fn allocate_alt(&mut self) {
        self.replace_alt(self.dims);
    }

    fn replace_alt(&mut self, dims: Dims) {
        self.with_hidden(|grid| {
            if grid.columns() != dims.cols {
                let saved_cursor = std::mem::take(&mut grid.saved_cursor);
                *grid = Grid::new(dims.rows, dims.cols, 0);
                grid.saved_cursor = saved_cursor;
            }
        });
    }

    /// Makes sure that `n` more rows may scroll off the main screen without loss.
    #[inline]
    pub(super) fn room(&mut self, n: usize) {
        if self.term.grid().history_size() + n > self.dims.cap() || !self.roomy {
            self.room_slow();
        }
    }

    #[cold]
    fn room_slow(&mut self) {
        if self.alt() {
            return;
        }
        if !self.roomy {
            self.roomy = true;
            let spare = self.dims.cap().saturating_sub(self.term.grid().history_size());
            make_room(self.term.grid_mut(), spare, self.dims.cap());
        }
        if self.term.grid().history_size() + self.dims.rows > self.dims.cap() {
            self.drain(self.dims.keep());
        }
    }

    /// Brings the number of width hints in line with the rows above the screen.
    #[inline]
    pub(super) fn sync_widths(&mut self) {
        let history = self.term.grid().history_size();
        if self.widths.len() != history {
            self.widths.resize(history, RowHint::UNKNOWN);
        }
    }

    /// Moves the oldest rows of the (shown) main grid to the cold store, until `keep` are left above the screen.
    pub(super) fn drain(&mut self, keep: usize) {
        let history = self.term.grid().history_size();
        if history <= keep {
            return;
        }
        self.sync_widths();
        let grid = self.term.grid();
        for i in (keep..history).rev() {
            let row = &grid[Line(-1) - i];
            let hint = self.widths.pop_front().unwrap_or(RowHint::UNKNOWN);
            let all = &row[Column(0)..Column(row.len())];
            cells::pack(all, hint, &mut self.store);
        }
        let cap = self.dims.cap();
        let grid = self.term.grid_mut();
        grid.update_history(keep);
        grid.update_history(cap);
    }

    /// The most rows above the screen, up to `limit`, that begin with the start of a line. The grid and the cold store
    /// reflow separately, so a line that is split between them would stay split.
    fn rows_of_whole_lines(&self, limit: usize) -> usize {
        let (top, limit) = (self.screen_top(), limit.min(self.hot()));
        let starts_line = |rows: &usize| {
            (top - *rows as u64)
                .checked_sub(1)
                .is_none_or(|above| !self.wrapped(above))
        };
        (0..=limit).rev().find(starts_line).unwrap_or(limit)
    }

    /// Changes the size of both screens. Text on the main one is wrapped anew, nothing of it is lost.
    pub(super) fn set_dims(&mut self, dims: Dims) {
        let old = self.dims;
        if old == dims {
            return;
        }
        let mut anchors = self.anchors();
        let alt = self.alt();
        if !alt {
            self.allocate_alt();
        }
        let grow = dims.rows.saturating_sub(old.rows);
        // The grid drops rows beyond its limit during reflow, so raise the limit to the worst case. A wide character
        // may leave the last column of every row blank.
        let worst = (old.cap() + old.rows) * (old.cols.div_ceil(dims.cols.saturating_sub(1).max(1)) + 1) + dims.rows;
        if grow > 0 {
            if alt {
                make_room(self.term.grid_mut(), grow, 0);
            } else {
                self.renew_alt(dims);
            }
        }
        self.with_main(|c| {
            // Make the result depend only on the sizes, not on when the grid was last drained.
            c.drain(c.rows_of_whole_lines(old.keep()));
            if dims.rows != old.rows {
                make_room(c.term.grid_mut(), 2 * dims.rows.abs_diff(old.rows), worst);
            }
            c.term.grid_mut().update_history(worst);
        });
        // When alacritty splits a row, it copies and keeps capacity for the whole remainder at each split. Shrinking to
        // a hundredth of the width copies everything fifty times, but to a quarter only twice.
        let mut cols = old.cols;
        while cols / 16 > dims.cols {
            cols /= 4;
            self.term.resize(Dims { cols, ..dims });
        }
        self.term.resize(dims);
        self.dims = dims;
        self.region = 0..dims.rows;
        self.widths.clear();
        self.touched = true;
        self.rewrap(&mut anchors, dims.cols);
        self.with_main(|c| {
            c.drain(dims.keep());
            c.widths.clear();
            let grid = c.term.grid_mut();
            grid.truncate();
            grid.update_history(dims.cap());
            touch_rows(grid);
        });
        if alt {
            self.term.grid_mut().truncate();
            touch_rows(self.term.grid_mut());
        } else {
            self.release_alt();
        }
        self.tabs.resize(old.cols, dims.cols);
        self.roomy = false;
        self.restore_anchors(&anchors);
    }

    /// Puts a fresh alternate grid, of the old size but with room to grow, behind the main one.
    fn renew_alt(&mut self, dims: Dims) {
        let main = std::mem::replace(self.term.grid_mut(), Grid::new(1, 2, 0));
        self.term.swap_alt();
        let (rows, cols) = (self.dims.rows, self.dims.cols);
        let mut alt = Grid::new(rows.max(dims.rows), cols, 0);
        alt.resize(false, rows, cols);
        *self.term.grid_mut() = alt;
        self.term.swap_alt();
        *self.term.grid_mut() = main;
    }
}
