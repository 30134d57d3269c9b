//! The engines that the program is built with: the typed fields of their records, and the pipes that they accept.

use std::sync::OnceLock;

use qd_core::{Schema, filter::FieldType, inlet::InletKind};

/// A program's engines are fixed when it is built, so they are the same for every session and command.
static ENGINES: OnceLock<Vec<EngineDescription>> = OnceLock::new();

/// The properties of an engine that apply even while no such engine runs.
#[derive(Debug, Clone, Copy)]
pub struct EngineDescription {
    /// Returns the typed fields of its records, for the filters of alerts, pipes and recordings.
    pub fields: fn() -> Schema,
    /// The operations that it supports as one end of a pipe.
    pub inlet: InletKind,
}

/// Declares the program's engines. Only the first call counts.
pub fn register_engines(engines: impl IntoIterator<Item = EngineDescription>) {
    ENGINES.get_or_init(|| engines.into_iter().collect());
}

fn engines() -> &'static [EngineDescription] {
    ENGINES.get().map_or(&[], Vec::as_slice)
}

/// Returns whether the program has an engine with this kind of inlet.
pub(crate) fn has_inlet(kind: InletKind) -> bool {
    engines().iter().any(|engine| engine.inlet == kind)
}

/// Returns the fields of the registered engines and of the session. It is open, since log lines add their own.
#[must_use]
pub fn schema() -> Schema {
    let engines = engines().iter().map(|engine| (engine.fields)());
    merge_fields(&Vec::from_iter(engines.chain([session_fields()])))
}

/// Returns the fields of the session's own records, and of engines that declare none.
fn session_fields() -> Schema {
    Schema::records()
        .with("event", FieldType::Keyword, "event type")
        .with("key", FieldType::Keyword, "the key that changed")
        .with("value", FieldType::Text, "the key's new value")
        .with("vm", FieldType::Keyword, "VM name")
        .with("stream", FieldType::Keyword, "VM console output or lifecycle events")
        .with("log.file", FieldType::Keyword, "the log file that contains the line")
        .with("exit", FieldType::Number, "the exit status of a command")
        .with("alert", FieldType::Keyword, "the alert that fired or was resolved")
}

/// Merges schemas into an open one. The first declaration of a field wins.
fn merge_fields(schemas: &[Schema]) -> Schema {
    let fields = schemas.iter().flat_map(Schema::fields);
    fields.fold(Schema::empty().open(), |all, field| match all.get(&field.name) {
        Some(_) => all,
        None => all.with(field.name.clone(), field.kind, field.doc.clone()),
    })
}
