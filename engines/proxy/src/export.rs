//! Redacts flows before they leave the proxy as HAR, curl commands or raw bytes.

use qd_proxy_content::{Body, Rules, redact_body};
use qd_proxy_telemetry::{
    Flow, Message,
    har::{Entry, Har},
};
use qd_redact::{Redactor, count_markers};
use serde::{Deserialize, Serialize};

use crate::flow::{covered_target, covered_value};

/// A value and the number of secrets removed from it. In HAR, the number is the custom field `_redacted`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Redacted<T> {
    /// The value without its secrets.
    #[serde(flatten)]
    pub value: T,
    /// The number of secrets.
    #[serde(rename = "_redacted")]
    pub count: u64,
}

/// Redacts the URL, headers, trailers, bodies and comment of a flow, by the built-in and the configured rules.
#[must_use]
pub fn redact_flow(flow: &Flow) -> Redacted<Flow> {
    let rules = Rules::default().with_redactor(Redactor::configured());
    let mut flow = flow.clone();
    flow.path = String::from_utf8_lossy(&covered_target(flow.path.as_bytes(), &rules)).into_owned();
    if let Some((_, host)) = flow.host.rsplit_once('@') {
        flow.host = format!("{}@{host}", qd_redact::MARKER);
    }
    flow.notes.comment = rules.cover(&flow.notes.comment).into_owned();
    flow.changed();
    let count = redact_message(&mut flow.request, &rules)
        + redact_message(&mut flow.response, &rules)
        + count_markers(flow.url().as_bytes())
        + count_markers(flow.notes.comment.as_bytes());
    Redacted { value: flow, count }
}

fn redact_message(message: &mut Message, rules: &Rules) -> u64 {
    let header = |name: &str| {
        let lines = message.headers.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        lines
            .map(|(_, value)| String::from_utf8_lossy(value))
            .collect::<Vec<_>>()
            .join(",")
    };
    let body = Body {
        bytes: &message.body,
        content_type: &header("content-type"),
        content_encoding: &header("content-encoding"),
        grpc_encoding: &header("grpc-encoding"),
    };
    let redacted = redact_body(&body, rules);
    if let Some(bytes) = redacted.bytes {
        // A body that was cut when it was captured must still look cut.
        message.size = message.size.saturating_sub(message.body.len() as u64) + bytes.len() as u64;
        message.body = bytes;
        message
            .headers
            .retain(|(name, _)| !name.eq_ignore_ascii_case("content-encoding"));
        for (_, value) in message
            .headers
            .iter_mut()
            .filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))
        {
            *value = message.size.to_string().into_bytes();
        }
    }
    let mut count = redacted.count;
    for (name, value) in message.headers.iter_mut().chain(&mut message.trailers) {
        *value = covered_value(name.as_bytes(), value, rules).into_owned();
        count += count_markers(value);
    }
    count
}

/// Returns a flow as a redacted HAR entry.
#[must_use]
pub fn har_entry(flow: &Flow) -> Redacted<Entry> {
    let Redacted { value, count } = redact_flow(flow);
    Redacted {
        value: Har::of([&value]).log.entries.pop().unwrap_or_default(),
        count,
    }
}

/// Returns the text of a HAR file, free of control characters other than newlines.
///
/// # Errors
/// If an entry cannot be serialized.
pub fn har_file(entries: impl IntoIterator<Item = Redacted<Entry>>) -> serde_json::Result<Redacted<String>> {
    let mut log = Redacted {
        value: Har::of([]).log,
        count: 0,
    };
    for entry in entries {
        log.value.entries.push(entry.value);
        log.count += entry.count;
    }
    let json = serde_json::to_string_pretty(&std::collections::BTreeMap::from([("log", &log)]))?;
    Ok(Redacted {
        value: qd_os::text::escape_json_controls(&json).into_owned(),
        count: log.count,
    })
}
