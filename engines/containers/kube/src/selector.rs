//! Formats label selectors for the API.

use serde_json::Value;

use crate::discovery::{array, text};

/// Formats a `LabelSelector`, or the plain map of a Service or ReplicationController.
pub(crate) fn selector_text(selector: &Value) -> String {
    let labels = selector["matchLabels"]
        .as_object()
        .or(selector.as_object())
        .into_iter()
        .flatten();
    let mut terms = Vec::from_iter(labels.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?))));
    for expression in array(&selector["matchExpressions"]) {
        let (key, values) = (
            text(&expression["key"]),
            Vec::from_iter(array(&expression["values"]).iter().map(text)),
        );
        terms.push(match text(&expression["operator"]) {
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({})", operator.to_lowercase(), values.join(",")),
        });
    }
    terms.join(",")
}
