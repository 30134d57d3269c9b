//! Redacts whole values through their JSON, so that a new field needs no code here.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
};

use qd_redact::{MARKER, Redactor};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A redactor that scans each distinct text once. Its cache has no limit, so it must be replaced regularly.
pub(crate) struct ValueRedactor {
    rules: Redactor,
    /// The redacted form of each text, if that differs.
    cache: HashMap<String, Option<String>>,
}

/// Calls `visit` with each string, and the name of the innermost field that contains it.
fn visit_strings(field: &str, value: &mut Value, visit: &mut impl FnMut(&str, &mut String)) {
    match value {
        Value::String(text) => visit(field, text),
        Value::Array(items) => items.iter_mut().for_each(|item| visit_strings(field, item, visit)),
        Value::Object(fields) => fields
            .iter_mut()
            .for_each(|(name, inner)| visit_strings(name, inner, visit)),
        _ => {}
    }
}

fn may_be_variant(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
}

/// Returns whether a word names a variant: a `T` cannot hold other text in that field.
fn is_variant<T: DeserializeOwned>(json: &Value, word_field: &str, word: &str) -> bool {
    let mut probe = json.clone();
    visit_strings("", &mut probe, &mut |field, text| {
        if field == word_field && text == word {
            MARKER.clone_into(text);
        }
    });
    T::deserialize(&probe).is_err() && T::deserialize(json).is_ok()
}

impl ValueRedactor {
    pub(crate) fn new(rules: Redactor) -> Self {
        Self {
            rules,
            cache: HashMap::new(),
        }
    }

    fn replacement(&mut self, text: &str) -> Option<String> {
        if let Some(known) = self.cache.get(text) {
            return known.clone();
        }
        let redacted = Some(self.rules.text(text)).filter(|redacted| redacted != text);
        let redacted = redacted.map(Cow::into_owned);
        self.cache.insert(text.to_owned(), redacted.clone());
        redacted
    }

    /// Redacts the JSON of a `T`. The name of an enum's variant stays, although a password may be `postgres` too.
    pub(crate) fn redact<T: DeserializeOwned>(&mut self, mut json: Value) -> Value {
        let mut words = BTreeSet::new();
        visit_strings("", &mut json, &mut |field, text| {
            if may_be_variant(text) && self.replacement(text).is_some() {
                words.insert((field.to_owned(), text.clone()));
            }
        });
        words.retain(|(field, word)| is_variant::<T>(&json, field, word));
        visit_strings("", &mut json, &mut |field, text| {
            let is_kept = words.iter().any(|(own_field, word)| own_field == field && word == text);
            if let Some(redacted) = self.replacement(text).filter(|_| !is_kept) {
                *text = redacted;
            }
        });
        json
    }
}
