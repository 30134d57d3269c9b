//! The filters, level, search and layout, and the undo history of their changes.

use qd_core::{Severity, filter::Diagnostic};
use qd_kit::{guard, now};
use qd_logs_view::{FilterKind, Pattern, SavedFilters, SharedPredicate, Snapshot};
use qd_pane::Refused;

use super::{Context, Fallible, LogView, Logs};

const MAX_UNDO_STEPS: usize = 50;

/// The timestamp before each line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TimeDisplay {
    /// A short time in readable rows, and none before raw lines.
    #[default]
    Auto,
    /// The time with milliseconds.
    Clock,
    /// The distance from the selected line.
    Relative,
    Hidden,
}

/// A field that is shown as a column.
#[derive(Clone)]
pub(super) struct FieldColumn {
    pub(super) name: String,
    /// The widest value so far. It never shrinks, so that columns do not jump.
    pub(super) width: usize,
}

#[derive(Clone, Default)]
pub(super) struct LineLayout {
    pub(super) columns: Vec<FieldColumn>,
    pub(super) selected_column: usize,
    pub(super) times: TimeDisplay,
    pub(super) is_wrapped: bool,
    /// Whether lines are shown as they are in the log.
    pub(super) is_raw: bool,
}

impl LineLayout {
    pub(super) fn cycle_times(&mut self) {
        self.times = match self.times {
            TimeDisplay::Auto => TimeDisplay::Clock,
            TimeDisplay::Clock => TimeDisplay::Relative,
            TimeDisplay::Relative if !self.is_raw => TimeDisplay::Hidden,
            TimeDisplay::Relative | TimeDisplay::Hidden => TimeDisplay::Auto,
        };
    }

    /// Returns the columns, unless raw lines replace them.
    pub(super) fn shown_columns(&self) -> &[FieldColumn] {
        if self.is_raw { &[] } else { &self.columns }
    }

    pub(super) fn clear_columns(&mut self) {
        (self.columns, self.selected_column) = (Vec::new(), 0);
    }
    pub(super) fn toggle_column(&mut self, name: String) {
        self.is_raw = false;
        match self.columns.iter().position(|column| column.name == name) {
            Some(index) => drop(self.columns.remove(index)),
            None => self.columns.push(FieldColumn { name, width: 0 }),
        }
        self.selected_column = self.selected_column.min(self.columns.len().saturating_sub(1));
    }
}

/// A search pattern with the text that was typed.
#[derive(Clone)]
pub(super) struct Search {
    pub(super) text: String,
    pub(super) pattern: Pattern,
}

impl Search {
    /// Parses `/…/` as a regular expression and anything else as a literal.
    pub(super) fn parse(text: &str) -> qd_logs_view::Result<Self> {
        let pattern = match text.strip_prefix('/').and_then(|rest| rest.strip_suffix('/')) {
            Some(regex) if !regex.is_empty() => Pattern::regex(regex),
            _ => Pattern::literal(text),
        };
        Ok(Self {
            text: text.to_owned(),
            pattern: pattern?,
        })
    }
}

/// Everything that undo restores.
#[derive(Clone)]
pub(super) struct ViewState {
    filters: SavedFilters,
    layout: LineLayout,
    search: Option<Search>,
}

#[derive(Default)]
pub(super) struct UndoHistory {
    states: Vec<ViewState>,
    /// The state that `-` switches to.
    previous: Option<ViewState>,
}

/// Compiles a filter, which may be VRL or have `@pattern` terms, and returns it with any warnings.
pub(super) fn compile_filter(text: &str) -> Result<(SharedPredicate, Vec<Diagnostic>), Vec<Diagnostic>> {
    if guard::is_read_only() && qd_logs_condition::program(text).is_some() {
        return Err(vec![Diagnostic {
            span: qd_core::filter::Span {
                start: 0,
                end: text.len(),
            },
            level: qd_core::filter::Level::Error,
            message: guard::refusal(crate::VRL_FILTER),
            suggestions: Vec::new(),
        }]);
    }
    match qd_logs_patterns::compile_filter(text, &now()) {
        Some(result) => Ok((result?, Vec::new())),
        None => qd_logs_condition::compile(text, &now()),
    }
}

/// Compiles a filter. Fails with the first diagnostic as a message.
pub(super) fn predicate(text: &str) -> Result<SharedPredicate, Refused> {
    compile_filter(text).map(|(predicate, _)| predicate).map_err(|errors| {
        let first = errors.first().map(ToString::to_string).unwrap_or_default();
        Refused(format!("invalid filter: {first}"))
    })
}

/// Compiles and adds a filter, without an undo step.
pub(super) fn add_filter(logs: &Logs, kind: FilterKind, text: &str, is_enabled: bool) -> Fallible {
    logs.add_filter(kind, text, predicate(text)?, is_enabled)?;
    Ok(())
}

impl LogView {
    pub(super) fn view_state(&self) -> ViewState {
        ViewState {
            filters: self.logs.save_filters(),
            layout: self.layout.clone(),
            search: self.search.clone(),
        }
    }

    pub(super) fn record_change(&mut self, before: ViewState) {
        self.undo.states.push(before.clone());
        self.undo
            .states
            .drain(..self.undo.states.len().saturating_sub(MAX_UNDO_STEPS));
        self.undo.previous = Some(before);
        self.invalidate();
    }

    /// Runs a change of the view state as one undo step.
    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.view_state();
        let result = change(self);
        self.record_change(before);
        result
    }

    pub(super) fn restore(&mut self, state: ViewState) {
        self.logs.restore_filters(&state.filters);
        self.layout = state.layout;
        self.set_search(state.search);
        self.invalidate();
    }

    pub(super) fn undo(&mut self, cx: &mut Context) -> Fallible {
        let last = self.undo.states.pop();
        let state = last.ok_or("nothing to undo: u reverts filters, levels, searches and columns")?;
        self.undo.previous = Some(self.view_state());
        self.restore(state);
        let steps = qd_kit::format::plural(self.undo.states.len() as u64, "step");
        cx.info(format!("undone; {steps} left"));
        Ok(())
    }

    pub(super) fn previous_view(&mut self, cx: &mut Context) -> Fallible {
        let previous = self.undo.previous.clone();
        let state = previous.ok_or("no previous view: change a filter, level, search or column first")?;
        self.change(|view| view.restore(state));
        cx.info("previous view; - switches back");
        Ok(())
    }

    pub(super) fn set_search(&mut self, search: Option<Search>) {
        self.logs.search(search.as_ref().map(|search| search.pattern.clone()));
        self.search = search;
    }

    pub(super) fn set_level(&mut self, level: Severity, cx: &mut Context) {
        // The lowest level hides nothing.
        let level = Some(level).filter(|level| *level > Severity::Trace);
        if level != self.snapshot().level {
            self.change(|view| view.logs.set_level(level));
        }
        cx.info(level.map_or_else(
            || "showing every level".to_owned(),
            |level| format!("showing {level} and above"),
        ));
    }

    pub(super) fn add_filter(&mut self, kind: FilterKind, text: &str) -> Fallible {
        let before = self.view_state();
        add_filter(&self.logs, kind, text, true)?;
        self.record_change(before);
        Ok(())
    }

    pub(super) fn invert_filter(&mut self, cx: &mut Context) -> Fallible {
        let snapshot = self.snapshot();
        let last = snapshot
            .filters
            .last()
            .ok_or("there is no filter to invert; / adds one")?;
        let (kind, effect) = match last.kind {
            FilterKind::In => (FilterKind::Out, "hiding"),
            FilterKind::Out => (FilterKind::In, "showing only"),
        };
        self.add_filter(kind, &last.text)?;
        self.logs.remove_filter(last.id)?;
        cx.info(format!("{effect} {}", last.text));
        Ok(())
    }

    /// Returns whether there is a search, a filter or a minimum level.
    pub(super) fn is_narrowed(&self, snapshot: &Snapshot) -> bool {
        self.search.is_some() || !snapshot.filters.is_empty() || snapshot.level.is_some()
    }

    /// Clears the search, or else the last filter, or else the minimum level.
    pub(super) fn clear_last(&mut self, cx: &mut Context) -> Fallible {
        let snapshot = self.snapshot();
        if self.search.is_some() {
            self.job.take_if(|job| job.is_search());
            self.change(|view| view.set_search(None));
            cx.info("search cleared");
        } else if let Some(last) = snapshot.filters.last() {
            self.change(|view| view.logs.remove_filter(last.id))?;
            cx.info(format!("filter removed: {}", last.text));
        } else if snapshot.level.is_some() {
            self.set_level(Severity::Trace, cx);
        } else {
            return Err("there is no filter".into());
        }
        Ok(())
    }

    /// Returns the enabled filters and the level as one filter.
    pub(super) fn filter_text(&self) -> String {
        let snapshot = self.snapshot();
        let enabled = || snapshot.filters.iter().filter(|filter| filter.enabled);
        let needs_group =
            |text: &str| qd_core::filter::has_alternatives(text) || qd_logs_condition::program(text).is_some();
        let mut terms = Vec::new();
        for kind in [FilterKind::In, FilterKind::Out] {
            terms.extend(enabled().filter(|filter| filter.kind == kind).map(|filter| match kind {
                FilterKind::Out => format!("-({})", filter.text),
                FilterKind::In if needs_group(&filter.text) => format!("({})", filter.text),
                FilterKind::In => filter.text.clone(),
            }));
        }
        terms.extend(snapshot.level.map(|level| format!("level:>={level}")));
        terms.join(" ")
    }

    /// Replaces all filters and the level with one filter, which may be empty.
    pub(super) fn replace_filters(&mut self, text: &str) -> Fallible {
        let before = self.snapshot();
        if !text.is_empty() {
            self.add_filter(FilterKind::In, text)?;
        }
        self.logs.set_level(None);
        for filter in &before.filters {
            self.logs.remove_filter(filter.id)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slashes_make_a_regular_expression() {
        let spans = |pattern, text| {
            Vec::from_iter(
                Search::parse(pattern)
                    .unwrap()
                    .pattern
                    .spans(text)
                    .iter()
                    .map(|span| (span.start, span.end)),
            )
        };
        assert_eq!(spans("a.c", "abc a.c"), [(4, 7)]);
        assert_eq!(spans("/a.c/", "abc a.c"), [(0, 3), (4, 7)]);
        assert_eq!(spans("//", "a//b"), [(1, 3)]);
        assert!(Search::parse("/(/").is_err());
    }
}
