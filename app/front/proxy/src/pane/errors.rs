//! The causes of errors, and their counts for the Errors tab.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use qd_kit::format;
use qd_proxy::{ErrorView, Flow};

use super::store::FlowRecord;

/// Further causes, which only a HAR file can have, are counted as `other`.
const MAX_CAUSES: usize = 128;
/// The cause of an error whose flow did not fit the tap's queue.
pub(super) const NOT_CAPTURED: &str = "not captured";

fn response_cause(status: Option<u16>, grpc: impl FnOnce() -> Option<u16>) -> String {
    match status {
        None => "no response".to_owned(),
        Some(status @ 500..) => format!("status {status}"),
        Some(status) => grpc().map_or_else(|| format!("status {status}"), |code| format!("grpc {code}")),
    }
}

/// Returns the proxy's error, unless it only says that a client did not wait for the end of an error response.
fn fault(flow: &Flow) -> Option<&(&'static str, String)> {
    let fault = flow.end()?.fault.as_ref()?;
    (fault.0 != "client-gone" || flow.status() < Some(500)).then_some(fault)
}

/// Returns the first of a Worker's fetches that failed. One that the Worker cancelled has not.
fn failed_fetch(flow: &Flow) -> Option<Arc<Flow>> {
    let has_failed = |fetch: &Arc<Flow>| {
        fetch.status() >= Some(500) || fault(fetch).is_some_and(|(cause, _)| *cause != "client-gone")
    };
    flow.fetches().into_iter().find(has_failed)
}

/// Returns the cause of a flow's error, or of the error of one of its fetches.
pub(super) fn flow_cause(flow: &Flow) -> Option<String> {
    let response = || {
        let is_error = flow.status() >= Some(500) || flow.end().is_some_and(|end| end.failed);
        is_error.then(|| response_cause(flow.status(), || flow.grpc_status()))
    };
    fault(flow)
        .map(|(cause, _)| (*cause).to_owned())
        .or_else(|| flow_cause(&*failed_fetch(flow)?))
        .or_else(response)
}

/// Returns the message of the proxy's error in a flow or in one of its fetches.
pub(super) fn flow_message(flow: &Flow) -> Option<String> {
    let own = flow.end().and_then(|end| end.fault.as_ref());
    own.map(|(_, message)| message.clone())
        .or_else(|| flow_message(&*failed_fetch(flow)?))
}

/// Returns the cause of a record that is an error.
pub(super) fn record_cause(record: &FlowRecord) -> String {
    if record.error.is_empty() {
        response_cause(record.status, || record.grpc.map(|code| code.0))
    } else {
        format!("{:.40}", record.error)
    }
}

/// Totals by cause.
#[derive(Debug, Default)]
pub(super) struct CauseCounts(BTreeMap<String, u64>);

impl CauseCounts {
    pub(super) fn add(&mut self, cause: &str, count: u64) {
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
pub(super) fn summary(errors: &CauseCounts, covered: &CauseCounts, engine: &[ErrorView]) -> Option<String> {
    let mut unlisted = CauseCounts::default();
    for error in engine {
        // Cancelling a fetch is not an error.
        let is_listed = [errors, covered]
            .iter()
            .any(|counts| counts.0.contains_key(error.cause));
        if !is_listed && error.cause != "client-gone" {
            unlisted.add(error.cause, error.count);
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
