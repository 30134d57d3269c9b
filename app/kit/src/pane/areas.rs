//! The positions at which the parts of the pane were last drawn.

use qd_tty::Rect;

use super::ResourcePane;
use crate::{Row, View};

impl<V: View> ResourcePane<V> {
    /// Returns each visible row of the current tab with the area of its cell in a column. It is empty for a
    /// [`crate::RowHooks::row_source`], and for a table without headings.
    pub fn cell_areas(&self, column: usize) -> Vec<(&Row<V::Item>, Rect)> {
        let tab = &self.cx.tabs[self.cx.main_tab];
        let cells = tab.table.cell_areas(column);
        Vec::from_iter(cells.filter_map(|(index, area)| Some((tab.rows.get(index)?, area))))
    }

    /// Returns the area of the details below their header, if they are visible.
    #[must_use]
    pub fn detail_area(&self) -> Option<Rect> {
        self.detail_area
    }

    /// Returns the area of an open prompt or filter, with its help and completions.
    #[must_use]
    pub fn prompt_area(&self) -> Option<Rect> {
        self.prompt_area
    }
}
