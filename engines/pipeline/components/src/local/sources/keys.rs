//! Field path options, and the fields that every source adds to events.

use std::sync::Arc;

pub use qd_pipeline_codecs::keys::OptionalPath;
pub(crate) use qd_pipeline_codecs::keys::legacy_namespace;
use qd_pipeline_model::{Context, LogSchema, Value};
use vrl::path::OwnedValuePath;

/// Returns the configured host key, or else the log schema's.
pub(crate) fn host_key(given: &Option<OptionalPath>, schema: &LogSchema) -> Option<OwnedValuePath> {
    match given {
        Some(path) => path.0.clone(),
        None => schema.host_key.clone(),
    }
}

pub(crate) fn hostname(cx: &Context) -> Option<Value> {
    let name: &Arc<str> = &cx.globals.hostname;
    (!name.is_empty()).then(|| Value::from(&**name))
}
