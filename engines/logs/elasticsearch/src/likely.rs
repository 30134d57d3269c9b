//! Builds queries for the documents that probably match a filter.
//!
//! They only decide what is downloaded first if there are more documents than the limit, so they need not be exact.

use qd_core::{
    Schema,
    filter::{Expr, Op, TermKind, Test},
};
use qd_logs_entry::REQUEST_FIELDS;
use serde_json::{Value, json};

use crate::selection::{is_stored_field, status_class};

/// Returns a query for a text in a field, or in any field for `*`.
pub(crate) fn phrase(field: &str, text: &str) -> Value {
    // `lenient` skips the fields whose type cannot hold the text.
    json!({"multi_match": {"query": text, "type": "phrase", "fields": [field], "lenient": true}})
}

fn field_query(name: &str, test: &Test) -> Value {
    let literal = match test {
        Test::Is(glob) => glob.as_literal(),
        Test::Compare(Op::Eq, text) => Some(text.as_str()),
        _ => None,
    };
    match literal.filter(|text| status_class(text).is_none()) {
        // These have many spellings, and may be in the message.
        Some(text) if REQUEST_FIELDS.contains(&name) => phrase("*", text),
        Some(text) => phrase(name, text),
        None => json!({"exists": {"field": name}}),
    }
}

/// Returns a query for the likely matches of an expression, if the server can single out any.
pub(crate) fn query(expr: &Expr, schema: &Schema) -> Option<Value> {
    match expr {
        Expr::All | Expr::Not(_) => None,
        Expr::And(list) => {
            let known = Vec::from_iter(list.iter().filter_map(|expr| query(expr, schema)));
            (!known.is_empty()).then(|| json!({"bool": {"filter": known}}))
        }
        Expr::Or(list) => {
            let alternatives: Option<Vec<_>> = list.iter().map(|expr| query(expr, schema)).collect();
            crate::mapping::any_of(&alternatives?)
        }
        Expr::Term(term) => match &term.kind {
            TermKind::Text(glob) => Some(phrase("*", glob.as_literal()?)),
            TermKind::Field { name, test, .. } if is_stored_field(name, schema) => Some(field_query(name, test)),
            _ => None,
        },
    }
}
