//! One log event as values.

use std::collections::BTreeMap;
pub use vrl::value::Value;

/// A log event (or a trace's span) as VRL sees it: `.` is `value`, `%` is `metadata.value`.
#[derive(Debug, Clone, PartialEq)]
pub struct LogEvent {
    /// The event, nearly always an object.
    pub value: Value,
    /// The event's metadata and secrets.
    pub metadata: Metadata,
}

impl LogEvent {
    /// An event without metadata.
    pub fn new(value: Value) -> LogEvent {
        LogEvent {
            value,
            metadata: Metadata::default(),
        }
    }
}

/// An event's metadata and secrets. Takes one word of memory when empty.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Metadata(Option<Box<MetadataInner>>);

#[derive(Debug, Clone, PartialEq)]
struct MetadataInner {
    value: Value,
    secrets: BTreeMap<String, String>,
}

impl Default for MetadataInner {
    fn default() -> Self {
        MetadataInner {
            value: Value::Object(vrl::value::ObjectMap::new()),
            secrets: BTreeMap::new(),
        }
    }
}

impl Metadata {
    /// Returns whether nothing has been set.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// VRL's `%`; `None` while nothing was written to it.
    pub fn value(&self) -> Option<&Value> {
        self.0.as_ref().map(|f| &f.value)
    }

    /// Returns VRL's `%`, creating it if necessary.
    pub fn value_mut(&mut self) -> &mut Value {
        &mut self.0.get_or_insert_default().value
    }

    /// A secret by its name.
    pub fn secret(&self, name: &str) -> Option<&str> {
        self.0.as_ref()?.secrets.get(name).map(String::as_str)
    }

    /// Returns all secrets with their names, sorted by name.
    pub fn secrets(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        let all = self.0.as_ref().map_or(&NONE, |f| &f.secrets);
        all.iter().map(|(name, secret)| (name.as_str(), secret.as_str()))
    }

    /// Stores a secret.
    pub fn set_secret(&mut self, name: impl Into<String>, secret: impl Into<String>) {
        self.0
            .get_or_insert_default()
            .secrets
            .insert(name.into(), secret.into());
    }

    /// Removes a secret.
    pub fn remove_secret(&mut self, name: &str) {
        if let Some(f) = &mut self.0 {
            f.secrets.remove(name);
        }
    }
}
