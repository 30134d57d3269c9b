//! Options that all sources share.

use qd_pipeline_limits::parse_value_path;
use qd_pipeline_model::BuildError;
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

/// Rejects `log_namespace = true`, which is unsupported.
pub fn legacy_namespace(given: Option<bool>) -> Result<(), BuildError> {
    match given {
        Some(true) => Err(BuildError::at(
            "log_namespace",
            "only the legacy log namespace is supported; remove `log_namespace` or set it to false",
        )),
        _ => Ok(()),
    }
}
