//! Classifies texts whose writer and level are unknown, such as a failed call or the last output of a process.

use qd_catalog::{Catalog, Tag};
use qd_core::Severity;
use qd_host_model::evidence::ErrorMessage;

/// Returns whether a text reports a failure.
pub(crate) fn is_failure(level: Option<Severity>, text: &[u8]) -> bool {
    let meaning = Catalog::current().classify(None, level, &String::from_utf8_lossy(text));
    meaning.has(Tag::Failure)
}

/// Finds the class of a message, and the address and path that it names.
#[must_use]
pub fn classify(message: &str) -> ErrorMessage {
    Catalog::current().read_entry(None, None, message).message
}
