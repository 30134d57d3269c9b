//! The fields of an entry as JSON.

use qd_core::{Quantity, TypedValue, ValueRef};
use serde_json::{Map, Value, json};

use super::Entry;
use crate::format::FieldValue;

/// Converts a field value to JSON. Durations are in seconds and timestamps in RFC 3339.
pub fn field_json(value: &FieldValue<'_>) -> Value {
    value_json(TypedValue::inferred(value.as_ref()))
}

/// As [`field_json`], for a field of an [`Entry`].
pub fn value_json(value: TypedValue<'_>) -> Value {
    match value.lossless() {
        ValueRef::Null => Value::Null,
        ValueRef::Bool(value) => json!(value),
        ValueRef::Int(value) => json!(value),
        ValueRef::Uint(value) => json!(value),
        ValueRef::Float(value) => json!(value),
        ValueRef::Duration(value) => json!(Quantity::Duration(value).as_f64()),
        other => Value::String(other.text().into_owned()),
    }
}

impl Entry<'_> {
    /// Returns the fields as a JSON object.
    pub fn fields_json(&self) -> Map<String, Value> {
        let mut object = Map::new();
        self.each_field(&mut |name, value| drop(object.insert(name.to_owned(), value_json(value))));
        object
    }
}
