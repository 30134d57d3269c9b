//! Finds the field by which documents are selected and ordered, and the indices in which it is not a date.

use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Client, Error};

/// The usual names. The first is that of data streams, and the second that of Vector's bulk mode.
const USUAL_NAMES: [&str; 3] = ["@timestamp", "timestamp", "time"];
/// The number of indices that a message names.
const MAX_NAMED_INDICES: usize = 5;

#[derive(Deserialize)]
struct FieldType {
    /// The indices in which the field has this type, unless that is all of them.
    indices: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct FieldCapabilities {
    indices: Vec<String>,
    /// The types of each field, by their names.
    fields: BTreeMap<String, BTreeMap<String, FieldType>>,
}

fn is_date(type_name: &str) -> bool {
    matches!(type_name, "date" | "date_nanos")
}

impl FieldCapabilities {
    /// Returns the indices in which a field has a type that passes the test.
    fn indices_where(&self, field: &str, test: fn(&str) -> bool) -> BTreeSet<&String> {
        let types = self.fields.get(field).into_iter().flatten();
        let passing = types.filter(|(name, _)| *name != "unmapped" && test(name));
        passing
            .flat_map(|(_, found)| found.indices.as_ref().unwrap_or(&self.indices))
            .collect()
    }
}

/// The date field of a location.
#[derive(Debug, Clone, Default)]
pub(crate) struct TimeField {
    /// Empty until the server has responded.
    pub(crate) name: String,
    /// The indices whose time is not a date. Another date in them may mean anything, so they are not read.
    pub(crate) unread_indices: BTreeSet<String>,
    /// A message for each field that makes indices unreadable.
    pub(crate) problems: Vec<String>,
}

fn describe_problem(field: &str, indices: &BTreeSet<&String>) -> String {
    let named = indices.iter().take(MAX_NAMED_INDICES);
    let names = Vec::from_iter(named.map(|index| qd_os::text::escape_line(index))).join(", ");
    let further = match indices.len().saturating_sub(MAX_NAMED_INDICES) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("`{field}` is not a date in {names}{further}")
}

impl TimeField {
    /// Requests the types of the fields. This also checks the login and the indices.
    pub(crate) async fn find(client: &mut Client) -> Result<TimeField, Error> {
        let location = client.location.clone();
        let candidates = location
            .time_field
            .as_deref()
            .map_or(USUAL_NAMES.to_vec(), |name| vec![name]);
        let fields = candidates.join(",");
        let path = format!("{}/_field_caps?fields={fields}&include_unmapped=true", location.index);
        let found: FieldCapabilities = client.send(Method::GET, &path, None).await?;
        if found.indices.is_empty() {
            return Err(Error::NoIndex(location.index));
        }
        let mut field = TimeField::default();
        field.exclude_other_types(&found, candidates[0]);
        for name in &candidates {
            let dated = found.indices_where(name, is_date);
            if dated.into_iter().any(|index| !field.unread_indices.contains(index)) {
                field.exclude_other_types(&found, name);
                (*name).clone_into(&mut field.name);
                return Ok(field);
            }
        }
        Err(field
            .problems
            .pop()
            .map_or_else(|| Error::NoTimeField(candidates.join(", ")), Error::TimeFieldType))
    }

    fn exclude_other_types(&mut self, found: &FieldCapabilities, name: &str) {
        let mut indices = found.indices_where(name, |type_name| !is_date(type_name));
        indices.retain(|index| self.unread_indices.insert((*index).clone()));
        if !indices.is_empty() {
            self.problems.push(describe_problem(name, &indices));
        }
    }

    /// Returns the query for the documents of the indices that are not read.
    pub(crate) fn unread_query(&self) -> Option<Value> {
        (!self.unread_indices.is_empty()).then(|| json!({"terms": {"_index": self.unread_indices}}))
    }
}
