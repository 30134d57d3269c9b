//! The typed fields that filters of records may name.

use std::sync::OnceLock;

use qd_core::{Schema, filter::FieldType};

/// A program's engines are fixed when it is built, so their fields are the same for every session and command.
static ENGINE_FIELDS: OnceLock<Vec<fn() -> Schema>> = OnceLock::new();

/// Declares the fields of the program's engines. They apply even while no such engine runs. Only the first call counts.
pub fn register_fields(engines: impl IntoIterator<Item = fn() -> Schema>) {
    ENGINE_FIELDS.get_or_init(|| engines.into_iter().collect());
}

/// Returns the fields of the registered engines and of the session. It is open, since log lines add their own.
#[must_use]
pub fn schema() -> Schema {
    let engines = ENGINE_FIELDS.get().into_iter().flatten().map(|fields| fields());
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
