//! The Secret values and tokens that a pod has received, which must not appear in its records.

use std::borrow::Cow;

use indexmap::IndexSet;
use parking_lot::Mutex;

/// Shorter values, such as `true` or `5432`, would match ordinary output.
const MIN_VALUE_BYTES: usize = 6;
const MAX_VALUE_BYTES: usize = 16 << 10;
const MAX_VALUES: usize = 1024;

/// The lines of a pod's secret values, oldest first.
#[derive(Default)]
pub(crate) struct SecretValues(Mutex<IndexSet<String>>);

impl SecretValues {
    /// Adds each line of a value, because a record holds one line.
    pub(crate) fn add(&self, value: &[u8]) {
        let (text, mut values) = (String::from_utf8_lossy(value), self.0.lock());
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|line| (MIN_VALUE_BYTES..=MAX_VALUE_BYTES).contains(&line.len()));
        values.extend(lines.take(MAX_VALUES).map(str::to_owned));
        let excess = values.len().saturating_sub(MAX_VALUES);
        values.drain(..excess);
    }

    /// Replaces every value in `text`. Values that overlap share one marker.
    pub(crate) fn redact<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let values = self.0.lock();
        let present = values.iter().filter(|value| text.contains(value.as_str()));
        let matches = present.flat_map(|value| text.match_indices(value.as_str()));
        let spans = matches.map(|(start, value)| start..start + value.len());
        qd_redact::replace_text(text, &qd_redact::merge(spans.collect()))
    }
}
