//! The prompt for the shared filter language.

use std::collections::BTreeSet;

use qd_core::{Fields, Schema, ValueRef};

use crate::{Choice, Prompt};

const MAX_SAMPLED_ROWS: usize = 2000;
const MAX_VALUES: usize = 50;

/// A filter that is being edited. Its owner applies every change, and restores `previous` if it is cancelled.
#[derive(Debug)]
pub struct FilterPrompt {
    /// The input.
    pub prompt: Prompt,
    /// The filter before the prompt was opened.
    pub previous: String,
}

impl FilterPrompt {
    /// The help for tables without examples of their own.
    pub const HELP: &str = "word, \"a phrase\", /regex/, field:value, field:>1, -term \u{b7} Tab completes";

    /// Starts editing a filter.
    #[must_use]
    pub fn new(filter: String, help: &str) -> Self {
        Self {
            prompt: Prompt::new("/ ", &filter, help),
            previous: filter,
        }
    }

    /// Returns the message for a filter with `sort:` or `limit:`, in a list that cannot apply them.
    #[must_use]
    pub fn order_notice(text: &str) -> Option<&'static str> {
        let query = qd_core::filter::parse(text).ok()?;
        (!query.sort.is_empty() || query.limit.is_some()).then_some("sort: and limit: have no effect here")
    }

    /// Completes the end of a filter with the schema's fields, or with the values that the rows have.
    pub fn complete<F: Fields>(text: &str, schema: &Schema, rows: impl Iterator<Item = F> + Clone) -> Vec<Choice> {
        let values = |field: &str, prefix: &str| {
            let (prefix, mut values) = (prefix.to_lowercase(), BTreeSet::new());
            for row in rows.clone().take(MAX_SAMPLED_ROWS) {
                let value = row
                    .field(field)
                    .filter(|value| !matches!(value, ValueRef::Null | ValueRef::Blob(_)));
                values.extend(
                    value
                        .map(|value| value.to_string())
                        .filter(|text| text.to_lowercase().contains(&prefix)),
                );
                if values.len() == MAX_VALUES {
                    break;
                }
            }
            values.into_iter().collect()
        };
        qd_core::filter::complete(text, text.len(), schema, &values)
            .into_iter()
            .map(Choice::from)
            .collect()
    }
}
