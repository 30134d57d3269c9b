//! Field lookup across the representations of an event.

use std::borrow::Cow;

use qd_pipeline_model::{Docs, DocsBuilder, FieldKind, Lines, LogBatch, Rows, Value};
use vrl::path::{OwnedSegment, OwnedValuePath};

pub(super) enum Lookup<'a> {
    /// The field is absent.
    Nothing,
    /// Canonical JSON.
    Json(&'a [u8]),
    /// Bytes that are a string's value.
    Text(&'a [u8]),
    /// A value.
    Value(&'a Value),
    /// The fast path cannot determine the field.
    Unsure,
}

/// An event whose top-level fields can be looked up.
pub(super) trait Fields {
    fn field(&self, key: &str) -> Lookup<'_>;
}

fn found(of: Option<(&[u8], FieldKind)>) -> Lookup<'_> {
    match of {
        None => Lookup::Nothing,
        Some((text, FieldKind::Json)) => Lookup::Json(text),
        Some((_, FieldKind::Time)) => Lookup::Unsure,
    }
}

impl Fields for DocsBuilder {
    fn field(&self, key: &str) -> Lookup<'_> {
        found(self.get(key))
    }
}

pub(super) struct DocRow<'a>(pub(super) &'a Docs, pub(super) usize);

impl Fields for DocRow<'_> {
    fn field(&self, key: &str) -> Lookup<'_> {
        found(self.0.get(self.1, key))
    }
}

/// The relation of a path to a field: the field itself, inside it, or unrelated.
enum PathRelation {
    Same,
    Within,
    Apart,
}

fn reach(path: &OwnedValuePath, key: &str) -> PathRelation {
    match path.segments.as_slice() {
        [OwnedSegment::Field(f)] if f.as_str() == key => PathRelation::Same,
        [OwnedSegment::Field(f), ..] if f.as_str() != key => PathRelation::Apart,
        _ => PathRelation::Within,
    }
}

pub(super) struct LineRow<'a>(pub(super) &'a Lines, pub(super) usize);

impl Fields for LineRow<'_> {
    fn field(&self, key: &str) -> Lookup<'_> {
        let origin = &*self.0.origin;
        // Later fields overwrite earlier ones.
        for (path, value) in origin.fields.iter().rev() {
            match reach(path, key) {
                PathRelation::Same => return Lookup::Value(value),
                PathRelation::Within => return Lookup::Unsure,
                PathRelation::Apart => {}
            }
        }
        for path in [&origin.offset, &origin.timestamp].into_iter().flatten() {
            if !matches!(reach(path, key), PathRelation::Apart) {
                return Lookup::Unsure;
            }
        }
        match reach(&origin.message, key) {
            PathRelation::Same => Lookup::Text(self.0.text(self.1)),
            PathRelation::Within => Lookup::Unsure,
            PathRelation::Apart => Lookup::Nothing,
        }
    }
}

pub(super) struct ValueRow<'a>(pub(super) &'a Value);

impl Fields for ValueRow<'_> {
    fn field(&self, key: &str) -> Lookup<'_> {
        match self.0 {
            Value::Object(o) => o.get(key).map_or(Lookup::Nothing, Lookup::Value),
            _ => Lookup::Unsure,
        }
    }
}

/// Calls `look` with row `i` of a batch. Returns `None` if `i` is out of range.
pub(super) fn with<T>(batch: &LogBatch, i: usize, look: impl FnOnce(&dyn Fields) -> T) -> Option<T> {
    match &batch.rows {
        Rows::Lines(l) if i < l.lines.len() => Some(look(&LineRow(l, i))),
        Rows::Docs(d) if i < d.len() => Some(look(&DocRow(d, i))),
        Rows::Events(e) => e.get(i).map(|e| look(&ValueRow(&e.value))),
        Rows::Lines(_) | Rows::Docs(_) => None,
    }
}

/// Unescapes a JSON string. Returns `None` for other JSON values.
pub(super) fn unquote(json: &[u8]) -> Option<Cow<'_, [u8]>> {
    let inner = json.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    if memchr::memchr(b'\\', inner).is_none() {
        return Some(Cow::Borrowed(inner));
    }
    let s: String = serde_json::from_slice(json).ok()?;
    Some(Cow::Owned(s.into_bytes()))
}
