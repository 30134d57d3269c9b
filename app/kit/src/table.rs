//! A scrolling table with a selection.
//!
//! Cells are written straight to the frame: a ratatui buffer would have to be copied for every frame of a busy list.

use qd_core::filter::FieldType;
use qd_tty::Rect;
use qd_ui::{Role, width};

use crate::{
    Canvas, Column, Focus, RowSource, Scroll,
    canvas::{bold, indent, row_at, to_u16},
};

/// Columns before the first cell, for the pointer and the mark.
const GUTTER: u16 = 2;

/// Returns the end of a text after an ellipsis, or `None` if the whole text fits.
fn cut_start(text: &str, columns: usize) -> Option<String> {
    let starts = text.char_indices().rev().map(|(start, _)| start);
    let fitting = starts.take_while(|start| width(&text[*start..]) < columns);
    let start = (width(text) > columns).then(|| fitting.last())??;
    Some(format!("\u{2026}{}", &text[start..]))
}

/// The selection and scroll position of a table. The rows belong to the caller.
#[derive(Debug, Default)]
pub struct Table {
    /// Whether the selection stays on the newest row.
    pub is_following: bool,
    pub(crate) sort_column: Option<usize>,
    /// The number of columns after the first that are scrolled out of view.
    skipped_columns: usize,
    key: Option<String>,
    /// Whether `key` was set by `select` and is not the row at `index` yet.
    is_jumping: bool,
    index: usize,
    top: usize,
    /// Where the rows were last drawn.
    body: Rect,
}

impl Table {
    /// Returns the index of the selected row.
    #[must_use]
    pub fn index(&self) -> usize {
        self.index
    }

    /// Selects the row with this key at the next [`Table::sync`], and leaves follow mode.
    pub fn select(&mut self, key: String) {
        (self.key, self.is_following, self.is_jumping) = (Some(key), false, true);
    }

    /// Selects the first row at the next [`Table::sync`].
    pub fn reset(&mut self) {
        (self.key, self.index) = (None, 0);
    }

    /// Finds the selected row after the rows changed. If it is gone, the selection keeps its index.
    pub fn sync<T: Clone>(&mut self, rows: &dyn RowSource<T>) {
        // Checking the current index first also keeps the selection apart from an earlier row with the same key.
        let current = |key: &str| rows.row(self.index).filter(|row| row.key == key).map(|_| self.index);
        let found = self
            .key
            .as_deref()
            .and_then(|key| current(key).or_else(|| rows.position(key)));
        let index = if self.is_following {
            rows.newest()
        } else {
            found.unwrap_or(self.index)
        };
        if let Some(found) = found.filter(|_| self.top > 0 && !self.is_jumping) {
            // Rows were added or removed above it. The selection stays at its place on the screen.
            self.top = (self.top + found).saturating_sub(self.index);
        }
        self.index = index.min(rows.row_count().saturating_sub(1));
        if let Some(row) = rows.row(self.index) {
            (self.key, self.is_jumping) = (Some(row.key.clone()), false);
        }
    }

    /// Like [`Table::sync`], but stays on the row with this key, even in follow mode.
    pub(crate) fn sync_on<T: Clone>(&mut self, key: &str, rows: &dyn RowSource<T>) {
        let was_following = std::mem::take(&mut self.is_following);
        self.key = Some(key.to_owned());
        self.sync(rows);
        self.is_following = was_following;
    }

    /// Moves the selection and leaves follow mode.
    pub fn scroll<T: Clone>(&mut self, scroll: Scroll, rows: &dyn RowSource<T>) {
        self.index = scroll.apply(self.index, rows.row_count().saturating_sub(1), self.body.h);
        (self.key, self.is_following) = (None, false);
        self.sync(rows);
    }

    /// Scrolls sideways by one column. The first column stays in view.
    pub fn scroll_columns(&mut self, by: isize, columns: &[Column]) {
        self.skipped_columns = self
            .skipped_columns
            .saturating_add_signed(by)
            .min(columns.len().saturating_sub(2));
    }

    /// Selects the row at a screen position. Returns false if there is none.
    pub fn click<T: Clone>(&mut self, x: u16, y: u16, rows: &dyn RowSource<T>) -> bool {
        let row = self
            .body
            .contains(x, y)
            .then(|| rows.row(self.top + usize::from(y - self.body.y)))
            .flatten();
        row.map(|row| self.select(row.key.clone())).is_some()
    }

    /// Returns the index and width of each column that fits. By default the first one takes the spare width.
    fn fit_columns(&self, columns: &[Column], width: u16) -> Vec<(usize, u16)> {
        let Some(first) = columns.first() else {
            return Vec::new();
        };
        let mut rest = width.saturating_sub(GUTTER);
        let mut fitted = vec![(0, 0)];
        for (index, column) in columns.iter().enumerate().skip(1 + self.skipped_columns) {
            if width < column.min_table_width && self.skipped_columns == 0 && self.sort_column != Some(index) {
                continue;
            }
            let available = rest.saturating_sub(first.width);
            if column.width > available && (fitted.len() > 1 || column.is_numeric() || available < 8) {
                break;
            }
            fitted.push((index, column.width.min(available)));
            rest -= column.width.min(available);
        }
        if columns.iter().any(|column| column.max_width.is_some()) {
            fitted[0].1 = first.width.min(rest);
            rest -= fitted[0].1;
            let can_grow = |(index, width): &&mut (usize, u16)| Some(*width) < columns[*index].max_width;
            while rest > 0 && fitted.iter_mut().any(|column| can_grow(&column)) {
                for (_, width) in fitted.iter_mut().filter(can_grow).take(rest.into()) {
                    (*width, rest) = (*width + 1, rest - 1);
                }
            }
            return fitted;
        }
        // Free text can use any width. A name would only drift away from its figures.
        let is_name = matches!(first.kind, FieldType::Keyword | FieldType::Any);
        fitted[0].1 = if is_name {
            rest.min(first.width.saturating_mul(4))
        } else {
            rest
        };
        fitted
    }

    /// Draws the header and the visible rows.
    pub fn draw<T: Clone>(
        &mut self,
        canvas: &mut Canvas<'_>,
        area: Rect,
        columns: &[Column],
        rows: &dyn RowSource<T>,
        focus: Focus,
    ) {
        let header = u16::from(columns.iter().any(|column| !column.name.is_empty())).min(area.h);
        self.body = Rect::new(area.x, area.y + header, area.w, area.h - header);
        let height = usize::from(self.body.h);
        let top = if self.is_following { usize::MAX } else { self.top };
        self.top = top
            .min(rows.row_count().saturating_sub(height))
            .min(self.index)
            .max((self.index + 1).saturating_sub(height.max(1)));

        let (theme, fitted) = (canvas.theme, self.fit_columns(columns, area.w));
        let draw_cell =
            |canvas: &mut Canvas<'_>, rest: &mut Rect, (index, cell_width): (usize, u16), text: &str, style| {
                let cell = Rect {
                    w: cell_width.saturating_sub(1),
                    ..*rest
                };
                let is_right = index > 0 && columns[index].is_numeric();
                let padding = if is_right {
                    cell.w.saturating_sub(to_u16(width(text)))
                } else {
                    0
                };
                let cut = columns[index]
                    .keeps_end
                    .then(|| cut_start(text, cell.w.into()))
                    .flatten();
                canvas.styled(indent(cell, padding), cut.as_deref().unwrap_or(text), style);
                *rest = indent(*rest, cell_width);
            };
        let mut rest = indent(Rect { h: header, ..area }, GUTTER);
        for &(index, cell_width) in &fitted {
            let role = if self.sort_column == Some(index) {
                Role::TextInfo
            } else {
                Role::TextDim
            };
            draw_cell(
                canvas,
                &mut rest,
                (index, cell_width),
                &columns[index].name,
                bold(theme.style(role)),
            );
        }
        if !fitted.is_empty() && fitted.len() + self.skipped_columns < columns.len() {
            canvas.text(
                indent(Rect { h: header, ..area }, area.w.saturating_sub(1)),
                theme.marks().more_right,
                Role::TextDim,
            );
        }
        for offset in 0..height {
            let Some(row) = rows.row(self.top + offset) else { break };
            let line = row_at(self.body, offset);
            let mut rest = indent(line, GUTTER);
            for &(index, cell_width) in &fitted {
                let role = row.cells.get(index).and_then(|cell| cell.role).unwrap_or(row.role);
                draw_cell(
                    canvas,
                    &mut rest,
                    (index, cell_width),
                    row.cell_text(index),
                    theme.on(role, Role::Background),
                );
            }
            if row.is_marked {
                canvas.text(indent(line, 1), theme.marks().marked, Role::ListMarked);
            }
            if self.top + offset == self.index {
                canvas.select(line, focus);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_width_is_shared_and_wide_columns_appear_when_sorted_by() {
        let column = |width| Column::new("", width, FieldType::Text, "");
        let columns = [
            column(10).up_to(12),
            column(5).from_table_width(60),
            column(10).up_to(u16::MAX),
        ];
        let mut table = Table::default();
        assert_eq!(table.fit_columns(&columns, 24), [(0, 11), (2, 11)]);
        assert_eq!(table.fit_columns(&columns, 60), [(0, 12), (1, 5), (2, 41)]);
        assert_eq!(table.fit_columns(&columns, 5), [(0, 3)]);
        table.sort_column = Some(1);
        assert_eq!(table.fit_columns(&columns, 27), [(0, 10), (1, 5), (2, 10)]);
    }

    #[test]
    fn a_path_is_cut_at_its_start() {
        assert_eq!(cut_start("/a/b/c", 6), None);
        assert_eq!(cut_start("/a/b/c", 5).as_deref(), Some("\u{2026}/b/c"));
        assert_eq!(cut_start("/\u{65e5}\u{672c}", 4).as_deref(), Some("\u{2026}\u{672c}"));
    }
}
