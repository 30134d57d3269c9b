//! A filter that remembers the comparisons that it could not make.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use qd_core::{Fields, Filter};

#[derive(Debug)]
struct ComparedField {
    name: String,
    was_compared: AtomicBool,
    first_problem: OnceLock<String>,
}

/// A filter for entries, whose fields have no types until they are read.
#[derive(Debug)]
pub struct ObservedFilter {
    filter: Filter,
    fields: Vec<ComparedField>,
}

/// A comparison that a filter could not make. Such entries did not match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilterProblem {
    /// The message, with an example and the fix.
    pub message: String,
    /// Whether no value of that field could be compared.
    pub is_total: bool,
}

impl ObservedFilter {
    /// Wraps a filter.
    pub fn new(filter: Filter) -> Self {
        let fields = Vec::from_iter(filter.compared_fields().iter().map(|field| ComparedField {
            name: field.name.to_owned(),
            was_compared: AtomicBool::new(false),
            first_problem: OnceLock::new(),
        }));
        Self { filter, fields }
    }

    pub(crate) fn query(&self) -> &qd_core::filter::Query {
        self.filter.query()
    }

    /// Returns whether an item matches.
    pub fn matches<F: Fields + ?Sized>(&self, item: &F) -> bool {
        self.filter.matches_observed(item, &mut |comparison| match self
            .fields
            .iter()
            .find(|field| field.name == comparison.field())
        {
            Some(field) if !comparison.is_possible() => {
                field.first_problem.get_or_init(|| comparison.problem());
            }
            Some(field) if !field.was_compared.load(Relaxed) => field.was_compared.store(true, Relaxed),
            _ => {}
        })
    }

    /// Returns the most serious problem so far. An entry without a level is none.
    pub fn problem(&self) -> Option<FilterProblem> {
        let fields = self.fields.iter().filter(|field| field.name != "level");
        let problems = fields.filter_map(|field| {
            let (first, is_total) = (field.first_problem.get()?, !field.was_compared.load(Relaxed));
            let prefix = if is_total {
                ""
            } else {
                "some entries were not matched: "
            };
            let message = format!("{prefix}{first}");
            Some(FilterProblem { message, is_total })
        });
        problems.max_by_key(|problem| problem.is_total)
    }
}
