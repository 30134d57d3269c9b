//! A scrolling table with a selection.
//!
//! Cells are written straight to the frame: a ratatui buffer would have to be copied for every frame of a busy list.

use std::borrow::Cow;

use qd_tty::Rect;
use qd_ui::{Role, width};

use crate::{
    Canvas, Column, Focus, Row, RowSource, Scroll,
    canvas::{escape, indent, row_at, to_u16},
    column_fit::{self, Candidate, GAP},
    format::plural,
    row::section_headings,
};

/// Columns before the first cell, for the pointer and the mark.
const GUTTER: u16 = 2;
/// A lower table gives all its lines to rows.
const MIN_HEIGHT_FOR_SECTIONS: u16 = 4;

/// Returns the end of a text after an ellipsis, or `None` if the whole text fits.
fn cut_start(text: &str, columns: usize) -> Option<String> {
    let starts = text.char_indices().rev().map(|(start, _)| start);
    let fitting = starts.take_while(|start| width(&text[*start..]) < columns);
    let start = (width(text) > columns).then(|| fitting.last())??;
    Some(format!("\u{2026}{}", &text[start..]))
}

/// The order of a table's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sort {
    /// The index of the column.
    pub column: usize,
    /// Whether the largest value comes first.
    pub is_descending: bool,
}

impl Sort {
    /// Creates an order.
    #[must_use]
    pub const fn new(column: usize, is_descending: bool) -> Self {
        Self { column, is_descending }
    }
}

/// A part of the header that reacts to a click.
#[derive(Debug, Clone, Copy)]
pub(crate) enum HeaderTarget {
    Column(usize),
    /// An arrow, which scrolls by this many columns.
    Arrow(isize),
}

/// A line of a table's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BodyLine {
    Heading(&'static str),
    /// The row with this index.
    Row(usize),
}

/// The selection and scroll position of a table. The rows belong to the caller.
#[derive(Debug, Default)]
pub struct Table {
    /// Whether the selection stays on the newest row.
    pub is_following: bool,
    pub(crate) sort_column: Option<usize>,
    /// The direction for `sort_column`. By default, only numbers descend.
    pub(crate) is_descending: Option<bool>,
    /// The first `sort:` term of the filter.
    pub(crate) filter_sort: Option<Sort>,
    /// Each column's name and the widest cell that it has shown. It keeps columns from jittering.
    content_widths: Vec<(Cow<'static, str>, u16)>,
    /// Whether every row was visible at the last draw.
    has_shown_all: bool,
    header_targets: Vec<(Rect, HeaderTarget)>,
    /// The number of columns after the first that are scrolled out of view.
    skipped_columns: usize,
    key: Option<String>,
    /// Whether `key` was set by `select` and is not the row at `index` yet.
    is_jumping: bool,
    index: usize,
    top: usize,
    /// Where the rows were last drawn.
    body: Rect,
    /// The lines that were last drawn there.
    lines: Vec<BodyLine>,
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
        let clicked = self.row_areas().find(|(_, area)| area.contains(x, y));
        let row = clicked.and_then(|(index, _)| rows.row(index));
        row.map(|row| self.select(row.key.clone())).is_some()
    }

    /// Returns the order that the header marks: the user's, the filter's, or else the view's default.
    pub(crate) fn sort(&self, columns: &[Column]) -> Option<Sort> {
        let chosen = |index: usize| {
            Some(Sort::new(
                index,
                self.is_descending.unwrap_or(columns.get(index)?.is_numeric()),
            ))
        };
        let default = |(index, column): (usize, &Column)| Some(Sort::new(index, column.is_descending?));
        (self.sort_column.and_then(chosen).or(self.filter_sort))
            .or_else(|| columns.iter().enumerate().find_map(default))
    }

    pub(crate) fn header_target(&self, x: u16, y: u16) -> Option<HeaderTarget> {
        Some(self.header_targets.iter().rfind(|(area, _)| area.contains(x, y))?.1)
    }

    /// Returns the index of each visible row, and where it was last drawn.
    fn row_areas(&self) -> impl Iterator<Item = (usize, Rect)> {
        self.lines.iter().enumerate().filter_map(|(offset, line)| match line {
            BodyLine::Row(index) => Some((*index, row_at(self.body, offset))),
            BodyLine::Heading(_) => None,
        })
    }

    /// Returns the index of each visible row, and where its cell of a column was last drawn.
    pub(crate) fn cell_areas(&self, column: usize) -> impl Iterator<Item = (usize, Rect)> {
        let is_heading = |target: &HeaderTarget| matches!(target, HeaderTarget::Column(index) if *index == column);
        let heading = self.header_targets.iter().find(|(_, target)| is_heading(target));
        self.row_areas()
            .filter_map(move |(index, row)| heading.map(|(cell, _)| (index, Rect::new(cell.x, row.y, cell.w, row.h))))
    }

    /// Ignores clicks until the next draw, since something else may cover the table.
    pub(crate) fn hide(&mut self) {
        self.header_targets.clear();
        self.body.w = 0;
    }

    /// Lets the columns shrink to the rows of the next draw.
    pub(crate) fn reset_widths(&mut self) {
        self.content_widths.clear();
    }

    fn measure<T: Clone>(&mut self, columns: &[Column], rows: &[Cow<'_, Row<T>>]) {
        let names = || columns.iter().map(|column| &column.name);
        if rows.is_empty() || !names().eq(self.content_widths.iter().map(|(name, _)| name)) {
            self.content_widths = names().map(|name| (name.clone(), 0)).collect();
        }
        for row in rows {
            for ((_, widest), cell) in self.content_widths.iter_mut().zip(&row.cells) {
                *widest = to_u16(width(&escape(&cell.text))).max(*widest);
            }
        }
    }

    /// Returns the index and width of each measured column that fits.
    fn fit_columns(&self, columns: &[Column], headings: &[String], table_width: u16) -> Vec<(usize, u16)> {
        let main = column_fit::main_column(columns);
        let candidates = columns.iter().enumerate().map(|(index, column)| Candidate {
            index,
            column,
            heading_width: to_u16(width(&headings[index])),
            content_width: self.content_widths[index].1,
            // Scrolling must be able to reach every column.
            is_main: main == Some(index) && (index == 0 || self.skipped_columns == 0),
            is_sorted: self.sort_column == Some(index) && self.skipped_columns == 0,
        });
        let is_offered = |it: &Candidate<'_>| match self.skipped_columns {
            _ if it.index == 0 => true,
            0 => table_width >= it.column.min_table_width || it.is_sorted,
            skipped => it.index > skipped,
        };
        let candidates = Vec::from_iter(candidates.filter(is_offered));
        // The last cell is for the arrow.
        column_fit::fit(&candidates, columns.len(), table_width.saturating_sub(GUTTER + 1))
    }

    /// Draws the headings on a row, and returns the index and horizontal extent of each shown column.
    fn draw_header(&mut self, canvas: &mut Canvas<'_>, area: Rect, columns: &[Column]) -> Vec<(usize, Rect)> {
        let (sort, marks) = (self.sort(columns), canvas.theme.marks());
        let heading = |(index, column): (usize, &Column)| {
            let arrow = |sort: Sort| if sort.is_descending { "\u{2193}" } else { "\u{2191}" };
            column.name.to_uppercase() + sort.filter(|sort| sort.column == index).map_or("", arrow)
        };
        let headings = Vec::from_iter(columns.iter().enumerate().map(heading));
        self.header_targets.clear();
        canvas.heading(area, "");
        let (mut rest, mut end, mut cells) = (indent(area, GUTTER), area.x, Vec::new());
        for (index, w) in self.fit_columns(columns, &headings, area.w) {
            let (cell, text) = (Rect { w, ..rest }, &headings[index]);
            let is_sorted = sort.is_some_and(|sort| sort.column == index);
            let style = canvas.heading_style(if is_sorted { Role::HintKey } else { Role::TextInfo });
            end = canvas.styled(align(cell, index, columns, text), text, style).x;
            self.header_targets.push((cell, HeaderTarget::Column(index)));
            cells.push((index, cell));
            rest = indent(rest, w.saturating_add(GAP));
        }
        let style = canvas.heading_style(Role::TextDim);
        if self.skipped_columns > 0 {
            canvas.styled(area, marks.more_left, style);
            self.header_targets
                .push((Rect { w: GUTTER, ..area }, HeaderTarget::Arrow(-1)));
        }
        if let hidden @ 1.. = columns.len().saturating_sub(cells.len() + self.skipped_columns) {
            let labels = [plural(hidden as u64, "more column"), format!("{hidden} more")];
            let labels = labels.map(|label| format!(" {label} {}", marks.more_right));
            let at_right = |text: &str| indent(area, area.w.saturating_sub(to_u16(width(text))));
            let label = labels.iter().find(|label| at_right(label).x > end);
            let text = label.map_or(marks.more_right, String::as_str);
            canvas.styled(at_right(text), text, style);
            self.header_targets.push((at_right(text), HeaderTarget::Arrow(1)));
        }
        cells
    }

    /// Fills `lines` with the rows from `top` on and their headings. Scrolls on if those push the selection out of view.
    fn arrange_lines<T: Clone>(&mut self, visible: &mut Vec<Cow<'_, Row<T>>>) {
        let is_sorted = self.sort_column.is_some() || self.filter_sort.is_some();
        let has_sections = !is_sorted && self.body.h >= MIN_HEIGHT_FOR_SECTIONS;
        loop {
            self.lines.clear();
            for (offset, heading) in section_headings(visible.iter().map(|row| &**row)).enumerate() {
                self.lines
                    .extend(heading.filter(|_| has_sections).map(BodyLine::Heading));
                self.lines.push(BodyLine::Row(self.top + offset));
            }
            let selected = self.lines.iter().position(|line| *line == BodyLine::Row(self.index));
            if selected.is_none_or(|offset| offset < self.body.h.into()) {
                return self.lines.truncate(self.body.h.into());
            }
            visible.remove(0);
            self.top += 1;
        }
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

        let mut visible = Vec::from_iter((self.top..self.top + height).map_while(|index| rows.row(index)));
        self.arrange_lines(&mut visible);
        let shows_all = visible.len() == rows.row_count();
        if std::mem::replace(&mut self.has_shown_all, shows_all) || shows_all {
            // No text can scroll back into view, so one that is gone must not keep its width.
            let widths = self.content_widths.iter_mut().zip(columns);
            for ((_, widest), _) in widths.filter(|(_, column)| !column.is_numeric()) {
                *widest = 0;
            }
        }
        self.measure(columns, &visible);
        let (theme, cells) = (
            canvas.theme,
            self.draw_header(canvas, Rect { h: header, ..area }, columns),
        );
        for (offset, body_line) in self.lines.iter().enumerate() {
            let line = row_at(self.body, offset);
            let row = match *body_line {
                BodyLine::Row(index) => &visible[index - self.top],
                BodyLine::Heading(heading) => {
                    canvas.section_heading(line, heading);
                    continue;
                }
            };
            for &(index, Rect { x, w, .. }) in &cells {
                let role = row.cells.get(index).and_then(|cell| cell.role).unwrap_or(row.role);
                let text = row.cell_text(index);
                let cut = columns[index].keeps_end.then(|| cut_start(text, w.into())).flatten();
                let cell = align(Rect { x, w, ..line }, index, columns, text);
                canvas.text(cell, cut.as_deref().unwrap_or(text), role);
            }
            if row.is_marked {
                canvas.text(indent(line, 1), theme.marks().marked, Role::ListMarked);
            }
            if *body_line == BodyLine::Row(self.index) {
                canvas.select(line, focus);
            }
        }
    }
}

/// Returns the part of a cell at which its text starts. Numbers are right-aligned.
fn align(cell: Rect, index: usize, columns: &[Column], text: &str) -> Rect {
    if index > 0 && columns[index].is_numeric() {
        indent(cell, cell.w.saturating_sub(to_u16(width(text))))
    } else {
        cell
    }
}

#[cfg(test)]
mod tests {
    use qd_core::filter::FieldType;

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
        let headings = [""; 3].map(str::to_owned);
        table.measure::<()>(&columns, &[]);
        // These empty columns give up the cells for `1 more ›`.
        assert_eq!(table.fit_columns(&columns, &headings, 29), [(0, 8), (2, 7)]);
        assert_eq!(table.fit_columns(&columns, &headings, 60), [(0, 11), (1, 4), (2, 38)]);
        table.sort_column = Some(1);
        assert_eq!(table.fit_columns(&columns, &headings, 29), [(0, 9), (1, 4), (2, 9)]);
    }

    #[test]
    fn headings_take_lines_but_never_hide_the_selection() {
        use BodyLine::{Heading, Row as At};
        let lines = |index, sort_column| {
            let row = || Row::new("", ());
            let rows = [row(), row().section("a"), row().section("a"), row().section("b")];
            let mut table = Table {
                index,
                sort_column,
                body: Rect::new(0, 0, 20, 4),
                ..Table::default()
            };
            table.arrange_lines(&mut Vec::from_iter(rows.iter().map(Cow::Borrowed)));
            table.lines
        };
        assert_eq!(lines(0, None), [At(0), Heading("a"), At(1), At(2)]);
        assert_eq!(lines(3, None), [Heading("a"), At(2), Heading("b"), At(3)]);
        assert_eq!(lines(3, Some(0)), [At(0), At(1), At(2), At(3)]);
    }

    #[test]
    fn a_path_is_cut_at_its_start() {
        assert_eq!(cut_start("/a/b/c", 6), None);
        assert_eq!(cut_start("/a/b/c", 5).as_deref(), Some("\u{2026}/b/c"));
        assert_eq!(cut_start("/\u{65e5}\u{672c}", 4).as_deref(), Some("\u{2026}\u{672c}"));
    }
}
