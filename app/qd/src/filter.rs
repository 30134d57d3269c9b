//! `--filter` and `--view` of the commands that list something.

use clap::Args;
use qd_core::{Clock as _, Fields, Filter, Now, RealClock, Schema, ValueRef};

use crate::{Failure, connect};

/// Which rows a command prints.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct FilterArgs {
    /// Only what matches, in the filter language: words, field:value, field:>=500, -term, a OR b.
    #[arg(long, value_name = "FILTER", allow_hyphen_values = true)]
    pub(crate) filter: Vec<String>,
    /// The same, by the name that a filter was saved under (:save-view in a session).
    #[arg(long, value_name = "NAME")]
    pub(crate) view: Option<String>,
}

impl FilterArgs {
    /// What all of them match, over these fields.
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
        Filter::new(&text, schema, &Now::local(RealClock::new().now().wall)).map_err(|wrong| {
            let shown: Vec<String> = wrong.iter().map(|d| d.render(&text)).collect();
            Failure::usage(format!("the filter cannot be read:\n{}", shown.join("\n")))
        })
    }
}

/// A row as `--json` prints it; its fields have those names, with dots between nested ones.
pub(crate) struct Object<'a>(pub(crate) &'a serde_json::Value);

impl Fields for Object<'_> {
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
