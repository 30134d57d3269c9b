//! Finds the secrets that only the name of their column reveals. A redactor that gets the line alone would miss them.

use std::borrow::Cow;
use std::ops::Range;

use crate::format::Format;

/// Returns the span of each column of a row, in order, and whether its name announces a secret.
pub fn columns(format: &Format, row: &[u8]) -> Vec<(Range<usize>, bool)> {
    if crate::format::postgres_csv::is_inside_cell(format, row) {
        return Vec::new();
    }
    // Spans must be those of the bytes, even if they are not UTF-8.
    let to_ascii = |byte: &u8| if byte.is_ascii() { char::from(*byte) } else { 'x' };
    let ascii = String::from_iter(row.iter().map(to_ascii));
    let mut columns = Vec::from_iter(format.field_spans(&ascii).into_iter().map(|(name, span)| {
        // W3C's logs have `cs(Cookie)`, and `-` for no value.
        let value = row.get(span.clone()).unwrap_or_default();
        let is_secret = value != b"-" && qd_redact::is_secret_field(name.trim_end_matches(')'), value);
        (span, is_secret)
    }));
    columns.sort_by_key(|(span, _)| span.start);
    columns
}

/// Returns a row whose secret columns are redacted.
pub(crate) fn redact<'a>(format: &Format, row: &'a [u8]) -> Cow<'a, [u8]> {
    if !format.has_unlabelled_fields() {
        return Cow::Borrowed(row);
    }
    let secrets = columns(format, row).into_iter().filter(|(_, is_secret)| *is_secret);
    match qd_redact::merge(secrets.map(|(span, _)| span).collect()).as_slice() {
        [] => Cow::Borrowed(row),
        spans => Cow::Owned(qd_redact::replace(row, spans)),
    }
}
