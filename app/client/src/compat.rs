//! Deprecated names, kept for compatibility.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use crate::probe;

#[deprecated(note = "renamed to `can_query`")]
#[must_use]
pub fn may_ask(lookup: &dyn Fn(&str) -> Option<String>) -> bool {
    probe::can_query(lookup)
}
