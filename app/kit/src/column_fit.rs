//! Chooses the columns that fit into a table, and their widths.

use qd_core::filter::FieldType;

use crate::Column;

/// The blank cells between two columns.
pub(crate) const GAP: u16 = 2;
/// The least width at which free text is cut instead of dropped.
const MIN_TEXT_WIDTH: u16 = 15;
/// The same for any text in the second column.
const MIN_SECOND_WIDTH: u16 = 6;
/// The cells that the count of hidden columns takes, if they are spare.
const HIDDEN_COUNT_WIDTH: u16 = 9;

/// A column that may be shown. All widths exclude the gap.
pub(crate) struct Candidate<'a> {
    pub(crate) index: usize,
    pub(crate) column: &'a Column,
    pub(crate) heading_width: u16,
    pub(crate) content_width: u16,
    pub(crate) is_main: bool,
    /// Whether the user has sorted by it, which keeps it in view.
    pub(crate) is_sorted: bool,
}

impl Candidate<'_> {
    fn declared_width(&self) -> u16 {
        self.column.width.saturating_sub(1).max(self.heading_width)
    }

    fn max_width(&self) -> Option<u16> {
        Some(self.column.max_width?.saturating_sub(1))
    }

    /// Returns the width that shows every cell, as far as the column may grow.
    fn full_width(&self) -> u16 {
        let limit = self.max_width().filter(|_| !self.column.is_numeric());
        let limit = limit.unwrap_or(u16::MAX).max(self.declared_width());
        self.content_width.min(limit).max(self.heading_width)
    }

    /// Returns the width for which later columns are dropped.
    fn min_width(&self, table_width: u16) -> u16 {
        if self.column.is_numeric() {
            return self.full_width();
        }
        let share = if self.is_main { table_width / 2 } else { 0 };
        self.full_width().min(self.declared_width().max(share))
    }
}

/// Returns the index of the main column. Unless one is declared it is the first, if that takes spare width.
pub(crate) fn main_column(columns: &[Column]) -> Option<usize> {
    let grows = |column: &Column| column.max_width.is_some();
    let is_first = grows(columns.first()?) || !columns.iter().any(grows);
    (columns.iter().position(|column| column.is_main)).or(is_first.then_some(0))
}

struct Layout<'a> {
    shown: Vec<(&'a Candidate<'a>, u16)>,
    spare: u16,
}

impl Layout<'_> {
    /// Takes the wanted width, or what is left if that is at least `cut_width`. Returns the width taken.
    fn reserve(&mut self, wanted: u16, cut_width: u16) -> Option<u16> {
        let available = self.spare.checked_sub(if self.shown.is_empty() { 0 } else { GAP })?;
        let width = Some(wanted.min(available)).filter(|width| *width >= wanted.min(cut_width))?;
        self.spare = available - width;
        Some(width)
    }

    /// Shares the spare width equally among the columns that are below their limits.
    fn grow(&mut self, limit: &dyn Fn(&Candidate<'_>) -> Option<u16>) {
        let mut before = 0;
        while before != self.spare {
            before = self.spare;
            for (candidate, width) in &mut self.shown {
                if self.spare > 0 && Some(*width) < limit(candidate) {
                    (*width, self.spare) = (*width + 1, self.spare - 1);
                }
            }
        }
    }
}

/// Returns the index and width of each shown column, in order. The table has `column_count` columns in all.
///
/// The first, the main and the sorted column are placed before the others, of which the last are dropped first.
pub(crate) fn fit(candidates: &[Candidate<'_>], column_count: usize, width: u16) -> Vec<(usize, u16)> {
    let mut layout = Layout {
        shown: Vec::new(),
        spare: width,
    };
    let is_kept = |it: &&Candidate<'_>| it.index == 0 || it.is_main || it.is_sorted;
    for it in (candidates.iter().filter(is_kept)).chain(candidates.iter().filter(|it| !is_kept(it))) {
        let cut_width = match it.column.kind {
            _ if it.index == 0 || it.is_main => 1,
            _ if it.column.is_numeric() => u16::MAX,
            _ if layout.shown.len() == 1 => MIN_SECOND_WIDTH,
            FieldType::Text => MIN_TEXT_WIDTH,
            _ => u16::MAX,
        };
        match layout.reserve(it.min_width(width), cut_width) {
            Some(width) => layout.shown.push((it, width)),
            None if is_kept(&it) => {}
            None => break,
        }
    }
    // One very long cell must not keep all other texts cut.
    layout.grow(&|it| it.is_main.then(|| it.full_width().min(width / 5 * 3)));
    layout.grow(&|it| (it.is_main || it.max_width().is_some()).then(|| it.full_width()));
    layout.grow(&|it| Some(it.full_width()));
    if layout.shown.len() < column_count {
        layout.spare = layout.spare.checked_sub(HIDDEN_COUNT_WIDTH).unwrap_or(layout.spare);
    }
    // The declared widths keep the columns in place while their cells change.
    layout.grow(&|it| Some(it.declared_width()));
    let has_limits = candidates.iter().any(|it| it.max_width().is_some());
    layout.grow(&|it| match it.column.kind {
        _ if has_limits || !it.is_main => it.max_width(),
        // Free text can use any width. A name would only drift away from its figures.
        FieldType::Keyword | FieldType::Any => Some(it.column.width.saturating_mul(3)),
        _ => Some(u16::MAX),
    });
    let mut fitted = Vec::from_iter(layout.shown.iter().map(|(it, width)| (it.index, *width)));
    fitted.sort_unstable();
    fitted
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] = &[
        Column::new("", 6, FieldType::Keyword, ""),
        Column::new("", 6, FieldType::Number, ""),
        Column::new("", 11, FieldType::Text, "").up_to(u16::MAX).main(),
        Column::new("", 6, FieldType::Number, ""),
    ];

    fn fitted(contents: [u16; 4], sorted: Option<usize>, width: u16) -> Vec<(usize, u16)> {
        let candidates = [0, 1, 2, 3].map(|index| Candidate {
            index,
            column: &COLUMNS[index],
            heading_width: 3,
            content_width: contents[index],
            is_main: main_column(COLUMNS) == Some(index),
            is_sorted: sorted == Some(index),
        });
        fit(&candidates, COLUMNS.len(), width)
    }

    #[test]
    fn lesser_columns_are_dropped_before_the_main_or_sorted_one() {
        assert_eq!(fitted([5, 5, 90, 5], None, 60), [(0, 5), (1, 5), (2, 39), (3, 5)]);
        assert_eq!(fitted([5, 5, 90, 5], None, 36), [(0, 5), (1, 5), (2, 22)]);
        assert_eq!(fitted([5, 5, 90, 5], Some(3), 36), [(0, 5), (2, 22), (3, 5)]);
        assert_eq!(fitted([5, 5, 90, 5], None, 12), [(0, 5), (2, 5)]);
    }

    #[test]
    fn padding_goes_before_a_column_and_numbers_are_never_cut() {
        assert_eq!(fitted([1, 9, 4, 1], None, 25), [(0, 3), (1, 9), (2, 4), (3, 3)]);
    }
}
