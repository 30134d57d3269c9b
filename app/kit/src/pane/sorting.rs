//! Changes the order of a table, by key or by a click on a heading.

use qd_core::filter::FieldType;

use super::ResourcePane;
use crate::{Sort, View, hooks::HookAccess};

pub(super) const FIXED_ORDER: &str = "these rows have a fixed order";

impl<V: View> ResourcePane<V> {
    pub(super) fn current_sort(&self) -> Option<Sort> {
        self.cx.state().table.sort(&self.tab().columns)
    }

    /// Returns the order in which a column is sorted at first: the largest numbers on top, and texts from A to Z.
    fn initial_sort(&self, column: usize) -> Sort {
        let is_numeric = self
            .tab()
            .columns
            .get(column)
            .is_some_and(|it| it.is_numeric() || it.kind == FieldType::Severity);
        Sort::new(
            column,
            is_numeric || self.cx.rows().iter().any(|row| row.number(column).is_some()),
        )
    }

    /// Cycles through the columns, the first one last, and then restores the view's order.
    pub(super) fn sort_by_next_column(&mut self) {
        let columns = &self.tab().columns;
        let next = match self.cx.state().table.sort_column {
            Some(0) => None,
            current => Some((current.unwrap_or(0) + 1) % columns.len()),
        };
        let message = next.map_or("default order".to_owned(), |index| {
            format!("sorted by {}", columns[index].name)
        });
        self.cx
            .mark_sort(self.cx.tab(), next.map(|column| self.initial_sort(column)));
        self.cx.info(message);
    }

    /// Sorts by a column, or reverses the order if it is the sort column, and shows the first rows.
    pub(super) fn sort_or_reverse(&mut self, column: usize) -> Result<(), String> {
        let Some(name) = self.tab().columns.get(column).map(|column| column.name.clone()) else {
            return Ok(());
        };
        let sort = match self.current_sort() {
            Some(current) if current.column == column => Sort::new(column, !current.is_descending),
            _ => self.initial_sort(column),
        };
        let tab = self.cx.tab();
        let table = &self.cx.state().table;
        let previous = table.sort_column.and(self.current_sort());
        self.cx.mark_sort(tab, Some(sort));
        if !self.view.row_hooks_mut().sort_by(tab, sort, &mut self.cx) {
            if !self.view.row_hooks().is_sortable(tab) {
                self.cx.mark_sort(tab, previous);
                return Err(FIXED_ORDER.to_owned());
            }
            self.cx.state_mut().table.is_following = false;
        }
        if !self.cx.is_detail_open() {
            self.cx.state_mut().table.reset();
        }
        let direction = if self.cx.state().table.is_descending.unwrap_or(sort.is_descending) {
            "descending"
        } else {
            "ascending"
        };
        self.cx.info(format!("sorted by {name}, {direction}"));
        Ok(())
    }
}
