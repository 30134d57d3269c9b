//! Applies `--filter` to lists and streams that have no filter fields of their own. The fields are those of `--json`.

use qd_core::{Fields, Filter, Schema, Timestamp, ValueRef, filter::FieldType};
use serde_json::Value;

use crate::{
    Failure,
    filter::{FilterArgs, JsonFields},
    redact,
};

struct Row {
    json: Value,
    time: Option<Timestamp>,
}

impl Fields for Row {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        crate::filter::json_field(&self.json, name)
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        JsonFields(&self.json).search(found)
    }

    fn time(&self) -> Option<Timestamp> {
        self.time
    }
}

/// Declares the fields of a JSON value. Those of nested objects get dotted names.
fn declare(schema: Schema, name: &str, value: &Value) -> Schema {
    let kind = match value {
        Value::Object(fields) => {
            let dot = if name.is_empty() { "" } else { "." };
            let add = |schema, (key, value): (&String, &Value)| declare(schema, &format!("{name}{dot}{key}"), value);
            return fields.iter().fold(schema, add);
        }
        Value::Array(_) => return schema,
        Value::Null if schema.get(name).is_some() => return schema,
        Value::Null | Value::String(_) => FieldType::Any,
        Value::Bool(_) => FieldType::Bool,
        Value::Number(_) if name.ends_with("size") || name.ends_with("bytes") => FieldType::Bytes,
        Value::Number(_) => FieldType::Number,
    };
    schema.with(name.to_owned(), kind, "")
}

/// Fails if the filter has time bounds, for rows that have no time.
pub fn refuse_time_bounds(filter: &Filter) -> Result<(), Failure> {
    if filter.window() == (None, None) {
        return Ok(());
    }
    Err(Failure::usage(
        "invalid filter: since: and until: are unsupported, since these rows have no time",
    ))
}

/// Fails if the filter has `sort:`, for output that is printed as it arrives.
pub fn refuse_sort(filter: &Filter) -> Result<(), Failure> {
    if filter.sort().is_empty() {
        return Ok(());
    }
    Err(Failure::usage(
        "invalid filter: sort: is unsupported, since the output is printed as it arrives",
    ))
}

impl FilterArgs {
    /// Returns the items that match, in the order of `sort:` and up to `limit:`.
    pub fn select<T>(&self, items: Vec<T>, to_json: impl Fn(&T) -> Value) -> Result<Vec<T>, Failure> {
        refuse_time_bounds(&self.compile(&Schema::empty().open())?)?;
        self.select_timed(items, to_json, |_| None)
    }

    /// Like [`FilterArgs::select`], for items that have a time.
    pub fn select_timed<T>(
        &self,
        items: Vec<T>,
        to_json: impl Fn(&T) -> Value,
        time: impl Fn(&T) -> Option<Timestamp>,
    ) -> Result<Vec<T>, Failure> {
        if self.text()?.is_empty() {
            return Ok(items);
        }
        let with_row = |item: T| {
            let (json, time) = (to_json(&item), time(&item));
            (Row { json, time }, item)
        };
        let mut rows = Vec::from_iter(items.into_iter().map(with_row));
        let schema = (rows.iter()).fold(Schema::empty(), |schema, (row, _)| declare(schema, "", &row.json));
        // Without a row, no field is known to be wrong.
        let filter = self.compile(&if rows.is_empty() { schema.open() } else { schema })?;
        rows.retain(|(row, _)| redact::matches(&filter, row));
        rows.sort_by(|(a, _), (b, _)| redact::compare(&filter, a, b));
        rows.truncate(row_limit(&filter));
        Ok(rows.into_iter().map(|(_, item)| item).collect())
    }

    /// Like [`FilterArgs::select`], for the items of a JSON array.
    pub fn select_json(&self, array: &Value) -> Result<Vec<Value>, Failure> {
        self.select(array.as_array().cloned().unwrap_or_default(), Value::clone)
    }
}

/// Returns the items that match a compiled filter, in the order of `sort:` and up to `limit:`.
pub fn select<'a, T: Fields>(filter: &Filter, items: &'a [T]) -> Vec<&'a T> {
    let mut selected = Vec::from_iter(items.iter().filter(|item| redact::matches(filter, *item)));
    selected.sort_by(|a, b| redact::compare(filter, *a, *b));
    selected.truncate(row_limit(filter));
    selected
}

/// Returns the value of `limit:`, or else no limit.
pub fn row_limit(filter: &Filter) -> usize {
    filter
        .limit()
        .map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX))
}

/// A filter for items that are printed as they arrive.
pub struct StreamFilter {
    filter: Filter,
    /// The matches that `limit:` still allows.
    remaining: usize,
}

impl StreamFilter {
    /// Compiles the filter. Time bounds need a field `time` in the schema.
    pub fn new(args: &FilterArgs, schema: &Schema) -> Result<Self, Failure> {
        let filter = args.compile(schema)?;
        refuse_sort(&filter)?;
        if schema.get("time").is_none() {
            refuse_time_bounds(&filter)?;
        }
        for warning in filter.warnings() {
            crate::output::print_stderr(&format!("warning: {warning}"));
        }
        let remaining = row_limit(&filter);
        Ok(Self { filter, remaining })
    }

    /// Returns whether an item is to be printed, and counts it.
    pub fn accepts(&mut self, item: &impl Fields) -> bool {
        let is_accepted = self.remaining > 0 && redact::matches(&self.filter, item);
        self.remaining -= usize::from(is_accepted);
        is_accepted
    }

    /// Returns whether `limit:` is reached.
    pub fn is_done(&self) -> bool {
        self.remaining == 0
    }

    /// Returns the time of `until:`.
    pub fn until(&self) -> Option<Timestamp> {
        self.filter.window().1
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn select_filters_then_sorts_then_limits() {
        let values = [1, 4, 2, 3].map(|n| json!({"n": n}));
        let rows = Vec::from_iter(values.iter().map(JsonFields));
        let schema = Schema::empty().with("n", FieldType::Number, "");
        let filter = Filter::new("n:<4 sort:-n limit:2", &schema, &qd_kit::now()).unwrap();
        let selected = Vec::from_iter(select(&filter, &rows).iter().map(|row| row.0["n"].clone()));
        assert_eq!(selected, [3, 2]);
    }
}
