//! The `--filter` and `--view` flags of commands that list rows.

use clap::Args;
use qd_core::{Clock as _, Fields, Filter, RealClock, Schema, TimeContext, ValueRef};

use crate::{Failure, connect};

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct FilterArgs {
    /// Print only matching rows; repeatable. Syntax: words, field:value, field:>=500, -term, a OR b
    #[arg(long, value_name = "FILTER", allow_hyphen_values = true)]
    pub(crate) filter: Vec<String>,
    /// Apply a filter that was saved with :save-view in a session
    #[arg(long, value_name = "NAME")]
    pub(crate) view: Option<String>,
}

impl FilterArgs {
    /// Compiles the conjunction of all filters and the view.
    pub(crate) fn compile(&self, schema: &Schema) -> Result<Filter, Failure> {
        let mut all = self.filter.clone();
        if let Some(name) = &self.view {
            all.push(qd_server::saved_view(&connect::paths()?.state_dir, name).map_err(Failure::failed)?);
        }
        let part = |text: &String| {
            if all.len() > 1 && text.contains(" OR ") {
                format!("({text})")
            } else {
                text.clone()
            }
        };
        let text = all.iter().map(part).collect::<Vec<_>>().join(" ");
        Filter::new(&text, schema, &TimeContext::local(RealClock::new().now().wall)).map_err(|wrong| {
            let shown: Vec<String> = wrong.iter().map(|d| d.render(&text)).collect();
            Failure::usage(format!("invalid filter:\n{}", shown.join("\n")))
        })
    }
}

/// A JSON row as filter input. Nested fields have dotted names.
pub(crate) struct JsonFields<'a>(pub(crate) &'a serde_json::Value);

impl Fields for JsonFields<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let value = name.split('.').try_fold(self.0, |value, part| value.get(part))?;
        let number = value
            .as_i64()
            .map(ValueRef::Int)
            .or(value.as_f64().map(ValueRef::Float));
        number
            .or(value.as_str().map(ValueRef::Str))
            .or(value.as_bool().map(ValueRef::Bool))
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.0
            .as_object()
            .is_some_and(|all| all.values().filter_map(|value| value.as_str()).any(found))
    }
}
