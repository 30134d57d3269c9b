//! Field path options, and the fields that every source adds to events.

use std::sync::Arc;

use qd_logs_limits::parse_value_path;
use qd_logs_model::{BuildError, Context, LogSchema, Value};
use serde::{Deserialize, Deserializer, de};
use vrl::path::OwnedValuePath;

/// The path of a field that a source adds. An empty string in the configuration disables the field.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OptionalPath(pub Option<OwnedValuePath>);

impl OptionalPath {
    /// Returns the path of a top-level field.
    pub fn field(name: &str) -> OptionalPath {
        OptionalPath(Some(OwnedValuePath::single_field(name)))
    }
}

impl<'de> Deserialize<'de> for OptionalPath {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.is_empty() {
            return Ok(OptionalPath(None));
        }
        let path = text.strip_prefix('.').unwrap_or(&text);
        parse_value_path(path)
            .map(|p| OptionalPath(Some(p)))
            .map_err(|e| de::Error::custom(format!("invalid field path `{text}`: {e}")))
    }
}

/// Returns the configured host key, or else the log schema's.
pub(crate) fn host_key(given: &Option<OptionalPath>, schema: &LogSchema) -> Option<OwnedValuePath> {
    match given {
        Some(path) => path.0.clone(),
        None => schema.host_key.clone(),
    }
}

/// Rejects `log_namespace = true`, which is unsupported.
pub(crate) fn legacy_namespace(given: Option<bool>) -> Result<(), BuildError> {
    match given {
        Some(true) => Err(BuildError::at(
            "log_namespace",
            "only the legacy log namespace is supported; remove `log_namespace` or set it to false",
        )),
        _ => Ok(()),
    }
}

pub(crate) fn hostname(cx: &Context) -> Option<Value> {
    let name: &Arc<str> = &cx.globals.hostname;
    (!name.is_empty()).then(|| Value::from(&**name))
}
