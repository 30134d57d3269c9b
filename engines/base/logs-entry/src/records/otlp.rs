//! Turns lists of names and values into objects, and removes the type tags of OpenTelemetry's JSON encoding.

use std::collections::HashSet;
use std::ops::Deref;

use super::catalog::{CATALOG, is_listed, is_named};
use super::value::{Json, Object};

/// Returns the object that a list such as `[{"key": "a", "value": 1}]` stands for. An unset value may be left out.
pub(super) fn from_pairs(items: impl Iterator<Item = impl Deref<Target = Json>>) -> Option<Object> {
    fn member(pair: &Json) -> Option<(String, Json)> {
        let (label, value) = match &pair.as_object()?.0[..] {
            [label] => (label, Json::null()),
            [label, (name, value)] | [(name, value), label] if is_named(name, "value") => (label, value.clone()),
            _ => return None,
        };
        let name = label
            .1
            .scalar()
            .filter(|_| is_listed(&label.0, &CATALOG.names.pair_name))?;
        Some((name.to_owned(), value))
    }
    items.map(|pair| member(&pair)).collect::<Option<_>>().map(Object)
}

/// Turns each member that is a list of distinct names with their values into an object.
pub(super) fn name_labels(record: &mut Object) {
    let is_pair = |item: &Json| item.as_object().is_some_and(|pair| pair.0.len() == 2);
    for (_, value) in &mut record.0 {
        if let Json::Array(items) = value
            && items.first().is_some_and(is_pair)
            && let Some(labels) = from_pairs(items.iter())
            && HashSet::<_>::from_iter(labels.0.iter().map(|(name, _)| name)).len() == items.len()
        {
            *value = Json::Object(labels);
        }
    }
}

/// Replaces each `AnyValue` by its value, and each list of `KeyValue` by an object.
pub(super) fn simplify(value: &mut Json) {
    match value {
        Json::Array(items) => match from_pairs(items.iter()).filter(|_| !items.is_empty()) {
            Some(mut object) => {
                simplify_members(&mut object);
                *value = Json::Object(object);
            }
            None => items.iter_mut().for_each(simplify),
        },
        Json::Object(object) => match untagged(object) {
            Some(inner) => {
                *value = inner;
                simplify(value);
            }
            None => simplify_members(object),
        },
        Json::Literal(_) | Json::Text(_) | Json::Spooled(_) => {}
    }
}

pub(super) fn simplify_members(object: &mut Object) {
    object.0.iter_mut().for_each(|(_, value)| simplify(value));
}

fn untagged(object: &Object) -> Option<Json> {
    let [(tag, value)] = &object.0[..] else { return None };
    let is_one_of = |tags: &[&str]| tags.iter().any(|plain| is_named(tag, plain));
    match value {
        // 64-bit integers are written as strings.
        Json::Text(digits) if is_one_of(&["intvalue"]) => Some(Json::Literal(digits.parse::<i64>().ok()?.to_string())),
        Json::Object(list) if is_one_of(&["arrayvalue", "kvlistvalue"]) => list.get("values").cloned(),
        _ => is_one_of(&["stringvalue", "intvalue", "doublevalue", "boolvalue", "bytesvalue"]).then(|| value.clone()),
    }
}
