//! The causes of errors, and their counts for the Errors tab.

use std::{cmp::Reverse, collections::BTreeMap};

use qd_kit::format;

use crate::FlowRecord;

/// Further causes, which only a HAR file can have, are counted as `other`.
const MAX_CAUSES: usize = 128;
/// The cause of an error whose flow did not fit the tap's queue.
pub(crate) const NOT_CAPTURED: &str = "not captured";

/// Returns the cause of an error response, or of a missing one.
pub fn response_cause(status: Option<u16>, grpc: impl FnOnce() -> Option<u16>) -> String {
    match status {
        None => "no response".to_owned(),
        Some(status @ 500..) => format!("status {status}"),
        Some(status) => grpc().map_or_else(|| format!("status {status}"), |code| format!("grpc {code}")),
    }
}

/// Returns the cause of a record that is an error.
pub(crate) fn record_cause(record: &FlowRecord) -> String {
    if record.error.is_empty() {
        response_cause(record.status, || record.grpc.map(|code| code.0))
    } else {
        format!("{:.40}", record.error)
    }
}

/// Totals by cause.
#[derive(Debug, Default)]
pub(crate) struct CauseCounts(BTreeMap<String, u64>);

impl CauseCounts {
    pub(crate) fn add(&mut self, cause: &str, count: u64) {
        if let Some(total) = self.0.get_mut(cause) {
            *total += count;
        } else if count > 0 {
            let cause = if self.0.len() < MAX_CAUSES { cause } else { "other" };
            *self.0.entry(cause.to_owned()).or_default() += count;
        }
    }

    fn text(&self) -> String {
        let mut counts = Vec::from_iter(&self.0);
        counts.sort_by_key(|(_, count)| Reverse(**count));
        let parts = counts
            .into_iter()
            .map(|(cause, count)| format!("{cause} \u{d7}{}", format::count(*count)));
        Vec::from_iter(parts).join(", ")
    }
}

/// Returns the summary of the Errors tab, unless there are none. `engine` adds causes that no flow has, such as a
/// request that could not be parsed.
pub(crate) fn summary(
    errors: &CauseCounts,
    covered: &CauseCounts,
    engine: impl IntoIterator<Item = (&'static str, u64)>,
) -> Option<String> {
    let mut unlisted = CauseCounts::default();
    for (cause, count) in engine {
        // Cancelling a fetch is not an error.
        let is_listed = [errors, covered].iter().any(|counts| counts.0.contains_key(cause));
        if !is_listed && cause != "client-gone" {
            unlisted.add(cause, count);
        }
    }
    let total = format::plural(errors.0.values().sum(), "error");
    let groups = [
        (total.as_str(), errors),
        ("covered by a Worker", covered),
        ("not listed", &unlisted),
    ];
    let groups = groups.into_iter().filter(|(_, counts)| !counts.0.is_empty());
    let text = Vec::from_iter(groups.map(|(label, counts)| format!("{label}: {}", counts.text()))).join(" \u{b7} ");
    Some(text).filter(|text| !text.is_empty())
}
