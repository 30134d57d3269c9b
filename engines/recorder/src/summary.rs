//! Which values the fields of a pack have, so that a condition on a field passes over packs without reading them: the values
//! themselves while they are few, then the least and the greatest (a zone map). A condition is put to these values by the
//! filter language itself, so the two cannot disagree about what it means.

use std::cmp::Ordering;

use qd_core::{Fields, Filter, Record, Severity, Value, ValueRef};
use serde::{Deserialize, Serialize};

/// The most fields that are kept apart.
const FIELDS: usize = 64;
/// The most values that are listed for one, and the most bytes of each.
const VALUES: usize = 16;
const LONGEST: usize = 64;

/// What is known of one field's values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Values {
    /// They are these.
    Few(Vec<Value>),
    /// They are of one type, from the first to the second.
    Between(Value, Value),
    /// They are texts or empty, so the pack's sieve knows them.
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
            Value::Str(text) => text.len() <= LONGEST,
            // What a time is compared with depends on when the filter was typed.
            Value::Blob(_) | Value::Time(_) => false,
            _ => true,
        };
        match self {
            Self::Few(all) if all.contains(value) => {}
            Self::Few(all) if listed && all.len() < VALUES => all.push(value.clone()),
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
    /// There are fields beside these.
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
    /// Conditions with one open end, all of which a matching number meets.
    pub(crate) bounds: Vec<Filter>,
    /// It asks for one whole number, written as numbers are shown: the words of the pack know of it.
    pub(crate) integer: bool,
}

/// Something whose every field has this value.
struct Only<'a>(ValueRef<'a>);

impl Fields for Only<'_> {
    fn field(&self, _name: &str) -> Option<ValueRef<'_>> {
        Some(self.0)
    }

    fn search(&self, _found: &mut dyn FnMut(&str) -> bool) -> bool {
        false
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
            if at == self.fields.len() && at < FIELDS {
                self.fields.push((name.to_string(), Values::Few(Vec::new())));
            }
            match self.fields.get_mut(at) {
                Some((_, values)) => values.add(value),
                None => self.more = true,
            }
        }
    }

    /// Whether a field is a text wherever a record of the pack has it.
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

    /// Whether a record of the pack can meet a condition; `in_texts` says whether one of its texts can.
    pub(crate) fn admits(&self, probe: &Probe, in_texts: impl Fn() -> bool) -> bool {
        let holds = |value| probe.filter.matches(&Only(value));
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
                Some(Values::Few(all)) => all.iter().any(|v| holds(v.as_ref())),
                Some(Values::Between(Value::Int(_) | Value::Uint(_), _)) if probe.integer && !in_texts() => false,
                Some(Values::Between(low, high)) => probe
                    .bounds
                    .iter()
                    .all(|b| b.matches(&Only(low.as_ref())) || b.matches(&Only(high.as_ref()))),
                Some(Values::Texts) => in_texts(),
                Some(Values::Unknown) => true,
            }
    }
}
