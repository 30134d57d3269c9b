//! The reassembler's output: flows, and the counters that explain what is missing.

use std::time::Duration;

use qd_core::{Bytes, Fields, Schema, Timestamp, ValueRef, filter::FieldType};
use qd_proxy_telemetry::Flow;
use serde::{Deserialize, Serialize};

/// The part that the traced process plays in a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Role {
    /// It received the request.
    #[default]
    Server,
    /// It sent the request.
    Client,
}

impl Role {
    /// Returns the value of the field `role`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
        }
    }
}

/// The reason why a flow lacks all or part of its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Incomplete {
    /// The connection closed before the response.
    NoResponse,
    /// The connection closed within the response.
    Truncated,
    /// The response is not valid HTTP/1.
    InvalidResponse,
    /// Bytes of the response were not captured.
    Gap,
    /// The connection is pipelined, and a gap hides which response belongs to the request.
    Unmatched,
    /// Tracing of the connection stopped first.
    Unfinished,
}

impl Incomplete {
    /// Returns the value of the field `error`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoResponse => "no-response",
            Self::Truncated => "truncated",
            Self::InvalidResponse => "invalid-response",
            Self::Gap => "capture-gap",
            Self::Unmatched => "unmatched",
            Self::Unfinished => "unfinished",
        }
    }

    /// Returns an explanation for the user.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::NoResponse => "the connection closed before the response",
            Self::Truncated => "the connection closed before the end of the response",
            Self::InvalidResponse => "the response is not valid HTTP/1",
            Self::Gap => "the probe missed all or part of the response",
            Self::Unmatched => "the probe missed part of this pipelined connection and cannot match its responses",
            Self::Unfinished => "the probe stopped following the connection before the end of the response",
        }
    }

    /// Returns whether the request failed, as opposed to its observation.
    #[must_use]
    pub fn is_failure(self) -> bool {
        matches!(self, Self::NoResponse | Self::Truncated | Self::InvalidResponse)
    }
}

/// The facts about a flow that [`Flow`] has no field for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Observation {
    /// The part that the process played.
    pub role: Role,
    /// The process that read or wrote the request.
    pub pid: u32,
    /// Whether the request was HTTP/1.0.
    pub is_http10: bool,
    /// The time from the start of the request to the head of the response.
    pub waiting: Option<Duration>,
    /// The reason why the response is missing or partial.
    pub incomplete: Option<Incomplete>,
    /// Whether the end of the request's body was not seen, so that its size is only a lower bound.
    pub is_request_partial: bool,
}

impl Observation {
    /// Returns whether the flow's response size is the number of body bytes that were transferred.
    #[must_use]
    pub fn has_size(&self) -> bool {
        matches!(self.incomplete, None | Some(Incomplete::Truncated))
    }

    /// Returns a filter field of `flow`, including those that [`schema`] adds.
    #[must_use]
    pub fn field<'a>(&self, flow: &'a Flow, name: &str) -> Option<ValueRef<'a>> {
        match name {
            "role" => Some(ValueRef::Str(self.role.as_str())),
            "pid" => Some(ValueRef::Uint(self.pid.into())),
            "size" => self.has_size().then_some(ValueRef::Bytes(Bytes(flow.response.size))),
            "request.size" if self.is_request_partial => None,
            _ => flow.field(name),
        }
    }
}

/// A request and its response. The flow's `src` is the client and its `endpoint` the server, in either role.
#[derive(Debug, Clone, Default)]
pub struct ObservedFlow {
    /// The messages, not redacted.
    pub flow: Flow,
    /// How they were seen.
    pub observation: Observation,
}

impl Fields for ObservedFlow {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        self.observation.field(&self.flow, name)
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.flow.search(found)
    }
}

/// Returns the proxy's flow fields, with `role` and `pid`.
#[must_use]
pub fn schema() -> Schema {
    qd_proxy_telemetry::schema()
        .with(
            "role",
            FieldType::Keyword,
            "server or client: the traced process's part",
        )
        .with("pid", FieldType::Number, "the traced process")
        .with_values("role", ["server", "client"])
}

/// A request whose response has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRequest {
    /// The time of its first byte.
    pub started: Timestamp,
    /// The method.
    pub method: String,
    /// The path, without the query.
    pub path: String,
}

/// Totals since tracing began. Every request is in `flows`, `pending`, `lost_requests` or `invalid_requests`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Stats {
    /// Requests that were reported.
    pub flows: u64,
    /// Reported requests whose response was lost or could not be matched.
    pub lost_responses: u64,
    /// Requests whose head was not captured.
    pub lost_requests: u64,
    /// Chunks that the kernel could not deliver.
    pub lost_events: u64,
    /// Requests that the strict HTTP/1 parser rejected.
    pub invalid_requests: u64,
    /// Requests whose response has not ended.
    pub pending: u64,
    /// The oldest of those that started after the last loss.
    pub oldest_pending: Option<PendingRequest>,
    /// Connections that began with the HTTP/2 preface.
    pub http2_connections: u64,
    /// TLS connections whose plaintext was not seen.
    pub tls_connections: u64,
    /// Connections that have carried no recognized protocol.
    pub other_connections: u64,
    /// The files whose TLS functions are traced.
    pub tls_libraries: Vec<String>,
}

impl Stats {
    /// Describes the requests and responses that were lost, if any.
    #[must_use]
    pub fn losses(&self) -> Option<String> {
        counts(&[
            (self.lost_requests, "request", "lost"),
            (self.lost_responses, "response", "lost"),
            (self.lost_events, "chunk", "dropped"),
            (self.invalid_requests, "invalid request", "skipped"),
        ])
    }

    /// Describes the connections that are not decoded, if any.
    #[must_use]
    pub fn undecoded(&self) -> Option<String> {
        let text = counts(&[
            (self.tls_connections, "TLS connection", ""),
            (self.http2_connections, "HTTP/2 connection", ""),
            (self.other_connections, "connection", "of another protocol"),
        ])?;
        Some(format!("not decoded: {text}"))
    }
}

fn counts(items: &[(u64, &str, &str)]) -> Option<String> {
    let parts = items
        .iter()
        .filter(|(count, ..)| *count > 0)
        .map(|(count, noun, rest)| {
            let plural = if *count == 1 { "" } else { "s" };
            format!("{count} {noun}{plural} {rest}").trim_end().to_owned()
        });
    Some(Vec::from_iter(parts).join(", ")).filter(|text| !text.is_empty())
}
