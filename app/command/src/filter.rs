//! The `--filter` and `--view` flags of commands that list rows.

use clap::Args;
use qd_core::{Fields, Filter, Schema, ValueRef, filter::Diagnostic};
pub use qd_kit::now;
use serde_json::Value;

use crate::{Failure, session, time::TimeArgs};

/// The flags that select rows.
#[derive(Debug, Clone, Default, Args)]
pub struct FilterArgs {
    /// Print only matching rows; repeatable. Syntax: words, field:value, field=value, field:>=500, -term, a OR b
    #[arg(long, value_name = "FILTER", allow_hyphen_values = true)]
    pub filter: Vec<String>,
    /// Apply a filter that was saved with :save-view in a session
    #[arg(long, value_name = "NAME")]
    pub view: Option<String>,
    /// `--since` and `--until`, as the text of a filter.
    #[arg(skip)]
    pub bounds: Option<String>,
}

impl FilterArgs {
    /// Returns these filters with the bounds of `--since` and `--until`.
    pub fn within(&self, time: &TimeArgs) -> Result<Self, Failure> {
        Ok(Self {
            bounds: time.to_filter()?,
            ..self.clone()
        })
    }

    /// Returns the text of each filter and of the view.
    pub fn texts(&self) -> Result<Vec<String>, Failure> {
        let mut all = self.filter.clone();
        if let Some(name) = &self.view {
            let state_dir = session::paths().state_dir;
            let unreadable = |error| Failure::failed(format!("cannot read the view {name}: {error}"));
            qd_os::mounts::check(&state_dir).map_err(unreadable)?;
            all.push(qd_config::saved_view(&state_dir, name).map_err(Failure::failed)?);
        }
        Ok(all)
    }

    /// Returns the conjunction of all filters, the view and the time bounds.
    pub fn text(&self) -> Result<String, Failure> {
        let all = self.texts()?;
        let part = |text: &String| {
            // `|` is the OR of mitmproxy's filters.
            if all.len() > 1 && (qd_core::filter::has_alternatives(text) || text.contains(" | ")) {
                format!("({text})")
            } else {
                text.clone()
            }
        };
        Ok(Vec::from_iter(all.iter().map(part).chain(self.bounds.clone())).join(" "))
    }

    /// Compiles the filters. Pass a result with [`Filter::warnings`] to [`refuse_doubtful`] if nothing matches.
    pub fn compile(&self, schema: &Schema) -> Result<Filter, Failure> {
        let text = self.text()?;
        Filter::checked(&text, schema, &now()).map_err(|errors| invalid(&text, &errors))
    }
}

/// Formats the errors of a filter, each with carets under its place.
pub fn invalid(text: &str, errors: &[Diagnostic]) -> Failure {
    let shown = Vec::from_iter(errors.iter().map(|error| error.render(text)));
    Failure::usage(format!("invalid filter:\n{}", shown.join("\n")))
}

/// Fails if the filter is probably mistyped, so that an empty result is not taken for an answer.
pub fn refuse_doubtful(filter: &Filter) -> Result<(), Failure> {
    let warning = filter.warnings().first();
    warning.map_or(Ok(()), |warning| {
        Err(Failure::usage(format!("invalid filter: {warning}")))
    })
}

/// Returns a field of a JSON row. Nested fields have dotted names.
pub fn json_field<'a>(row: &'a Value, name: &str) -> Option<ValueRef<'a>> {
    let value = name.split('.').try_fold(row, |value, part| value.get(part))?;
    let number = value
        .as_i64()
        .map(ValueRef::Int)
        .or(value.as_f64().map(ValueRef::Float));
    number
        .or(value.as_str().map(ValueRef::Str))
        .or(value.as_bool().map(ValueRef::Bool))
}

/// A JSON row as filter input.
pub struct JsonFields<'a>(pub &'a Value);

impl Fields for JsonFields<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        json_field(self.0, name)
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.0
            .as_object()
            .is_some_and(|all| all.values().filter_map(|value| value.as_str()).any(found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_filter_restricts_every_alternative_of_the_first() {
        for first in ["a OR b", "(a)OR(b)", "a\tOR\nb", "a OR"] {
            let args = FilterArgs {
                filter: vec![first.to_owned(), "c".to_owned()],
                view: None,
                bounds: None,
            };
            assert_eq!(args.text().unwrap(), format!("({first}) c"));
        }
    }
}
