//! The rule for marked rows: an action applies to all of them and names them, or is unavailable.

use qd_os::text::escape_line;
use qd_ui::width;

use crate::{ActionSpec, Context, View, format};

/// Columns of names in a question, which then fits into four rows on a screen of 80 columns.
const MAX_NAMES_WIDTH: usize = 180;

/// The marks of a table, which decide whether its actions are available.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    total: usize,
    hidden: usize,
    is_selection_marked: bool,
}

impl Marks {
    /// Describes `total` marked rows, of which the current table lists `listed`.
    #[must_use]
    pub fn new<V: View>(total: usize, listed: usize, cx: &Context<V>) -> Self {
        Self {
            total,
            hidden: total.saturating_sub(listed),
            is_selection_marked: cx.selected_row().is_some_and(|row| row.is_marked),
        }
    }

    /// Returns the subject of a question about several rows, such as `2 pods (a, b)`. Names that do not fit are counted.
    pub fn subject(noun: &str, names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
        let mut names = Vec::from_iter(names.into_iter().map(|name| escape_line(name.as_ref())));
        let (total, mut used) = (names.len(), 0);
        let fitting = names.iter().take_while(|name| {
            used += width(name) + ", ".len();
            used <= MAX_NAMES_WIDTH
        });
        let shown = fitting.count().max(1);
        names.truncate(shown);
        names.extend((shown < total).then(|| format!("and {} more", total - shown)));
        format!("{} ({})", format::plural(total as u64, noun), names.join(", "))
    }
}

impl<A> ActionSpec<A> {
    /// Declares an action that applies to the marked rows, or without marks to the selected one. It is unavailable while
    /// a marked row is not listed.
    #[must_use]
    pub fn on_marked_rows(self, marks: Marks) -> Self {
        self.disabled((marks.hidden > 0).then(|| {
            let rows = format::plural(marks.hidden as u64, "marked row");
            format!("the filter hides {rows}; clear the filter or the marks")
        }))
    }

    /// Declares an action that applies to the selected row alone. It is unavailable while other rows are marked and
    /// this one is not.
    #[must_use]
    pub fn on_selected_row(self, marks: Marks) -> Self {
        self.disabled((marks.total > 0 && !marks.is_selection_marked).then(|| {
            let rows = format::plural(marks.total as u64, "marked row");
            format!("it applies to one row, and this one is not among the {rows}")
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subject_names_the_rows_that_fit_and_counts_the_rest() {
        assert_eq!(Marks::subject("pod", ["a", "b"]), "2 pods (a, b)");
        let long = "x".repeat(80);
        let subject = Marks::subject("pod", [&long; 5]);
        assert_eq!(subject, format!("5 pods ({long}, {long}, and 3 more)"));
    }

    #[test]
    fn no_action_falls_back_to_an_unmarked_row() {
        let is_available = |total, hidden, is_selection_marked| {
            let marks = Marks {
                total,
                hidden,
                is_selection_marked,
            };
            let spec = ActionSpec::new("D", "delete", ());
            [spec.clone().on_marked_rows(marks), spec.on_selected_row(marks)].map(|spec| spec.disabled.is_none())
        };
        assert_eq!(is_available(0, 0, false), [true, true]);
        assert_eq!(is_available(2, 0, true), [true, true]);
        assert_eq!(is_available(2, 0, false), [true, false]);
        assert_eq!(is_available(2, 1, true), [false, true]);
        assert_eq!(is_available(2, 2, false), [false, false]);
    }
}
