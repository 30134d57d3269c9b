//! Translates conditions to queries, for the indices whose mappings make that safe.
//!
//! A query only excludes documents that certainly do not match: those that have an indexed value of the field, and no
//! matching one. A document without the field stays, since the viewer may find `field=value` in its message.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value, json, value::RawValue};

use crate::selection::{Condition, ValueTest};

/// The response of `_mapping`, by index. Each is parsed alone, because there can be thousands.
pub(crate) type Mappings = BTreeMap<String, Box<RawValue>>;

/// The indices in which a test can be applied, by the field that holds the indexed value.
type Targets = BTreeMap<String, Vec<String>>;

/// The conditions that the server applies.
#[derive(Debug, Default)]
pub(crate) struct Exclusions {
    /// Queries for the documents to leave out.
    pub(crate) queries: Vec<Value>,
    /// The conditions behind them, in the filter language.
    pub(crate) terms: Vec<String>,
}

impl Exclusions {
    pub(crate) fn new(conditions: &[Condition], mappings: &Mappings) -> Self {
        let mut targets: HashMap<String, Targets> = HashMap::new();
        for (index, text) in mappings {
            let response: Value = serde_json::from_str(text.get()).unwrap_or_default();
            let mut pending = Vec::from_iter(conditions);
            while let Some(condition) = pending.pop() {
                match condition {
                    Condition::All(list) | Condition::Any(list) => pending.extend(list),
                    Condition::Field { name, test } => {
                        if let Some(field) = indexed_field(&response["mappings"], name, test) {
                            let fields = targets.entry(condition.to_string()).or_default();
                            fields.entry(field).or_default().push(index.clone());
                        }
                    }
                }
            }
        }
        let applied = |condition: &Condition| Some((exclusion(condition, &targets)?, condition.to_string()));
        let (queries, terms) = conditions.iter().filter_map(applied).unzip();
        Exclusions { queries, terms }
    }
}

pub(crate) fn any_of(queries: &[Value]) -> Option<Value> {
    (!queries.is_empty()).then(|| json!({"bool": {"should": queries, "minimum_should_match": 1}}))
}

/// Returns a query for documents that cannot meet a condition.
fn exclusion(condition: &Condition, targets: &HashMap<String, Targets>) -> Option<Value> {
    match condition {
        Condition::All(list) => any_of(&Vec::from_iter(list.iter().filter_map(|part| exclusion(part, targets)))),
        Condition::Any(list) => {
            let parts: Option<Vec<_>> = list.iter().map(|part| exclusion(part, targets)).collect();
            Some(json!({"bool": {"filter": parts?}}))
        }
        Condition::Field { test, .. } => {
            let in_indices = |(field, indices): (&String, &Vec<String>)| {
                json!({"bool": {
                    "filter": [{"terms": {"_index": indices}}, {"exists": {"field": field}}],
                    // `_ignored` lists the fields of which a malformed value was not indexed.
                    "must_not": [value_query(field, test), {"term": {"_ignored": field}}],
                }})
            };
            any_of(&Vec::from_iter(
                targets.get(&condition.to_string())?.iter().map(in_indices),
            ))
        }
    }
}

fn value_query(field: &str, test: &ValueTest) -> Value {
    match test {
        ValueTest::Word(word) => json!({"regexp": {field: {"value": word_pattern(word), "flags": "NONE"}}}),
        ValueTest::Between(low, high) => {
            let bounds = [("gte", low), ("lte", high)].into_iter();
            let bounds: Map<_, _> = bounds
                .filter_map(|(name, bound)| Some((name.to_owned(), Value::from((*bound)?))))
                .collect();
            json!({"range": {field: bounds}})
        }
    }
}

/// Returns a Lucene expression for a word in any case. It also accepts text that holds a JSON array, whose items a
/// filter compares.
fn word_pattern(word: &str) -> String {
    let character = |c: char| match c.to_ascii_lowercase() {
        // Unicode folds these further letters to ASCII.
        'i' => "[iI\u{130}]".to_owned(),
        'k' => "[kK\u{212a}]".to_owned(),
        's' => "[sS\u{17f}]".to_owned(),
        lower @ 'a'..='z' => format!("[{lower}{}]", lower.to_ascii_uppercase()),
        '0'..='9' => c.to_string(),
        _ => format!("\\{c}"),
    };
    format!("{}|\\[.*", word.chars().map(character).collect::<String>())
}

/// Returns the name under which an index holds exactly the values that its documents have in the field `name`.
fn indexed_field(mapping: &Value, name: &str, test: &ValueTest) -> Option<String> {
    let is_computed = ["runtime", "derived"]
        .iter()
        .any(|section| mapping[section].get(name).is_some());
    if is_computed || mapping.get("_source").is_some() || is_copy_target(mapping, name) {
        return None;
    }
    let field = find_field(mapping, name)?;
    if is_exact(field, test) {
        return Some(name.to_owned());
    }
    // By default, a string is analysed text with a keyword beside it.
    let subfields = field["fields"].as_object().filter(|_| field["type"] == "text")?;
    let (suffix, _) = subfields.iter().find(|(_, subfield)| is_exact(subfield, test))?;
    matches!(test, ValueTest::Word(_)).then(|| format!("{name}.{suffix}"))
}

/// Finds a field by its dotted name. Those inside `nested` objects need another kind of query, and are not found.
fn find_field<'a>(mapping: &'a Value, name: &str) -> Option<&'a Value> {
    name.split('.').try_fold(mapping, |parent, part| {
        let is_object = parent.get("type").is_none_or(|kind| kind == "object");
        parent["properties"].get(part).filter(|_| is_object)
    })
}

fn is_copy_target(mapping: &Value, name: &str) -> bool {
    match mapping {
        Value::Array(items) => items.iter().any(|item| is_copy_target(item, name)),
        Value::Object(members) => members.iter().any(|(key, value)| match (key.as_str(), value) {
            ("copy_to", Value::Array(targets)) => targets.iter().any(|target| target == name),
            // A dynamic template can compute the target's name.
            ("copy_to", Value::String(target)) => target == name || target.contains('{'),
            _ => is_copy_target(value, name),
        }),
        _ => false,
    }
}

/// Returns whether a field's type suits a test, and no parameter changes its values.
fn is_exact(field: &Value, test: &ValueTest) -> bool {
    let is_changed = ["normalizer", "null_value", "script"]
        .iter()
        .any(|name| field.get(name).is_some());
    let is_indexed = field["index"] != false;
    let is_suitable = match (test, field["type"].as_str().unwrap_or_default()) {
        // The limit may count bytes, and a folded letter has up to three.
        (ValueTest::Word(word), "keyword") => {
            let limit = field["ignore_above"].as_u64();
            limit.is_none_or(|limit| 3 * word.len() as u64 <= limit)
        }
        (ValueTest::Between(..), "long" | "double" | "float") => true,
        // The server rejects a bound that the type cannot hold.
        (ValueTest::Between(low, high), "integer") => i32::try_from(low.max(high).unwrap_or(0)).is_ok(),
        (ValueTest::Between(low, high), "short") => i16::try_from(low.max(high).unwrap_or(0)).is_ok(),
        _ => false,
    };
    is_suitable && is_indexed && !is_changed
}
