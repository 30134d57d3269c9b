//! A per-pack summary of field values, which lets field conditions skip packs. It lists the values while they are few,
//! and otherwise keeps the minimum and maximum (a zone map). Conditions are evaluated by the filter engine itself, so
//! the index cannot disagree with it.

use std::cmp::Ordering;

use qd_core::{Fields, Filter, Record, Severity, Value, ValueRef};
use serde::{Deserialize, Serialize};

/// Maximum number of fields summarized.
const MAX_FIELDS: usize = 64;
/// Maximum values listed per field, and maximum bytes in each.
const MAX_VALUES: usize = 16;
const MAX_VALUE_BYTES: usize = 64;

/// The summary of one field's values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Values {
    /// The exact set of values.
    Few(Vec<Value>),
    /// The minimum and maximum of values of one type.
    Between(Value, Value),
    /// Only strings and nulls, which the trigram bitmap covers.
    Texts,
    Unknown,
}

fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => Some(a.cmp(b)),
        (Value::Uint(a), Value::Uint(b)) => Some(a.cmp(b)),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        (Value::Duration(a), Value::Duration(b)) => Some(a.cmp(b)),
        (Value::Bytes(a), Value::Bytes(b)) => Some(a.cmp(b)),
        _ => None,
    }
}

impl Values {
    fn add(&mut self, value: &Value) {
        let text = matches!(value, Value::Str(_) | Value::Null);
        let listed = match value {
            Value::Str(text) => text.len() <= MAX_VALUE_BYTES,
            // The operand of a time comparison depends on when the filter was compiled.
            Value::Blob(_) | Value::Time(_) => false,
            _ => true,
        };
        match self {
            Self::Few(all) if all.contains(value) => {}
            Self::Few(all) if listed && all.len() < MAX_VALUES => all.push(value.clone()),
            Self::Few(all) => {
                let all = std::mem::take(all);
                *self = if text {
                    Self::Texts
                } else {
                    Self::Between(value.clone(), value.clone())
                };
                all.iter().chain([value]).for_each(|v| self.add(v));
            }
            Self::Between(low, high) => match (order(value, low), order(value, high)) {
                (Some(Ordering::Less), _) => *low = value.clone(),
                (_, Some(Ordering::Greater)) => *high = value.clone(),
                (None, _) => *self = Self::Unknown,
                _ => {}
            },
            Self::Texts if text => {}
            Self::Texts | Self::Unknown => *self = Self::Unknown,
        }
    }
}

/// The fields of one pack.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Summary {
    fields: Vec<(String, Values)>,
    /// Whether the pack has further fields.
    more: bool,
    sources: Vec<String>,
    levels: Vec<Severity>,
}

/// One condition on one field.
#[derive(Debug, Clone)]
pub(crate) struct Probe {
    pub(crate) name: String,
    /// The condition alone.
    pub(crate) filter: Filter,
    /// One-sided conditions that every matching number satisfies.
    pub(crate) bounds: Vec<Filter>,
    /// Whether it tests for one integer in canonical form, which the word filter can look up.
    pub(crate) integer: bool,
}

/// An item whose fields all have this value. A string is also its only text.
pub(crate) struct SingleValue<'a>(pub(crate) ValueRef<'a>);

impl Fields for SingleValue<'_> {
    fn field(&self, _name: &str) -> Option<ValueRef<'_>> {
        Some(self.0)
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        matches!(self.0, ValueRef::Str(text) if found(text))
    }
}

impl Summary {
    pub(crate) fn add(&mut self, record: &Record) {
        if !self.sources.iter().any(|s| s == record.source().as_str()) {
            self.sources.push(record.source().as_str().to_owned());
        }
        if !self.levels.contains(&record.severity()) {
            self.levels.push(record.severity());
        }
        for (name, value) in record.fields() {
            let at = self
                .fields
                .iter()
                .position(|(known, _)| known == name)
                .unwrap_or(self.fields.len());
            if at == self.fields.len() && at < MAX_FIELDS {
                self.fields.push((name.to_string(), Values::Few(Vec::new())));
            }
            match self.fields.get_mut(at) {
                Some((_, values)) => values.add(value),
                None => self.more = true,
            }
        }
    }

    /// Returns every combination of the pack's sources and levels.
    pub(crate) fn origins(&self) -> impl Iterator<Item = (&str, Severity)> {
        let sources = self.sources.iter();
        sources.flat_map(|source| self.levels.iter().map(|level| (source.as_str(), *level)))
    }

    /// Returns true only if no record of the pack has its own field with this name.
    pub(crate) fn lacks(&self, name: &str) -> bool {
        !self.more && self.values(name).is_none()
    }

    /// Returns whether every value of the field in this pack is a string.
    pub(crate) fn is_text(&self, name: &str) -> bool {
        !matches!(name, "level" | "severity" | "time")
            && match self.values(name) {
                None => !self.more,
                Some(Values::Few(all)) => all.iter().all(|value| matches!(value, Value::Str(_))),
                Some(values) => *values == Values::Texts,
            }
    }

    fn values(&self, name: &str) -> Option<&Values> {
        self.fields
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, values)| values)
    }

    /// Returns whether a record of the pack may match. `in_texts` returns whether one of its texts may.
    pub(crate) fn admits(&self, probe: &Probe, in_texts: impl Fn() -> bool) -> bool {
        let holds = |value| probe.filter.matches(&SingleValue(value));
        let built_in = match probe.name.as_str() {
            "source" => self.sources.iter().any(|s| holds(ValueRef::Str(s))),
            "level" | "severity" => self.levels.iter().any(|l| holds(ValueRef::Severity(*l))),
            "body" | "message" => in_texts(),
            "time" => true,
            _ => false,
        };
        built_in
            || match self.values(&probe.name) {
                None => self.more,
                Some(Values::Few(all)) => all.iter().any(|value| match *value {
                    // The two zeros are equal, so only one is listed, but their texts differ.
                    Value::Float(0.0) => holds(ValueRef::Float(0.0)) || holds(ValueRef::Float(-0.0)),
                    _ => holds(value.as_ref()),
                }),
                Some(Values::Between(Value::Int(_) | Value::Uint(_), _)) if probe.integer && !in_texts() => false,
                Some(Values::Between(low, high)) => probe
                    .bounds
                    .iter()
                    .all(|b| b.matches(&SingleValue(low.as_ref())) || b.matches(&SingleValue(high.as_ref()))),
                Some(Values::Texts) => in_texts(),
                Some(Values::Unknown) => true,
            }
    }
}
