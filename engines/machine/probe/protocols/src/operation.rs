//! The decoder's output. No serde attribute here skips a field, so postcard can encode these types too.

use std::{fmt, time::Duration};

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

/// The status of an operation whose connection closed before the response ended.
pub(crate) const CLOSED: &str = "connection closed";

/// An application protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// HTTP/1.0 or 1.1, which `qd-probe-http` decodes.
    Http1,
    /// HTTP/2.
    Http2,
    /// gRPC over HTTP/2.
    Grpc,
    /// PostgreSQL.
    Postgres,
    /// MySQL or MariaDB.
    Mysql,
    /// Redis or Valkey.
    Redis,
    /// TLS records with unknown content.
    Tls,
    /// Not recognised.
    #[default]
    Unknown,
}

impl Protocol {
    /// Returns the name used in JSON and flags. `Display` gives the one for people.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http1 => "http1",
            Self::Http2 => "http2",
            Self::Grpc => "grpc",
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
            Self::Redis => "redis",
            Self::Tls => "tls",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Http1 => "HTTP/1",
            Self::Http2 => "HTTP/2",
            Self::Grpc => "gRPC",
            Self::Postgres => "PostgreSQL",
            Self::Mysql => "MySQL",
            Self::Redis => "Redis",
            Self::Tls => "TLS",
            Self::Unknown => "unknown",
        })
    }
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The server reported no error. This includes HTTP 4xx.
    Succeeded,
    /// A database error, HTTP 5xx, a gRPC status other than OK, a reset, or a close before the response.
    Failed,
    /// The result was not seen.
    #[default]
    Unknown,
}

/// The reason why an operation is not decoded, or only in part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UndecodedReason {
    /// No decoder recognises the bytes.
    UnknownProtocol,
    /// The bytes are encrypted.
    Encrypted,
    /// The connection uses MySQL's compression.
    Compressed,
    /// The connection is older than the capture, and no request could be paired with its response yet.
    JoinedLate,
    /// The text of the prepared statement was not seen.
    UnknownStatement,
    /// Some headers refer to HPACK entries that were not seen.
    UnknownHeaders,
    /// Bytes that the decoder needs were lost or not captured.
    MissingBytes,
    /// The bytes violate the protocol.
    Malformed,
    /// The connection exceeds a limit of the decoder.
    LimitExceeded,
}

impl fmt::Display for UndecodedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::UnknownProtocol => "protocol not recognised",
            Self::Encrypted => "encrypted",
            Self::Compressed => "compressed",
            Self::JoinedLate => "connection opened before the capture",
            Self::UnknownStatement => "statement prepared before the capture",
            Self::UnknownHeaders => "headers indexed before the capture",
            Self::MissingBytes => "bytes not captured",
            Self::Malformed => "invalid message",
            Self::LimitExceeded => "decoder limit exceeded",
        })
    }
}

/// A request and its response.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Operation {
    /// The protocol.
    pub protocol: Protocol,
    /// The time of the request's first byte.
    pub start: Timestamp,
    /// The time until the response's last byte or the failure. `None` if neither was seen.
    pub duration: Option<Duration>,
    /// The request without literals: `SELECT * FROM t WHERE id = ?`, `CONFIG GET`, `/etcdserverpb.KV/Range`. For
    /// HTTP/2 it is the method and the unfolded path without its query. `None` if unknown.
    pub shape: Option<String>,
    /// The result.
    pub outcome: Outcome,
    /// The status or error code, never the server's message: `503`, `NOT_FOUND`, `23505 unique_violation`, `WRONGTYPE`.
    pub status: Option<String>,
    /// The number of rows returned or changed, or of elements in a Redis reply.
    pub rows: Option<u64>,
    /// The size of the request on the wire.
    pub request_bytes: u64,
    /// The size of the response on the wire.
    pub response_bytes: u64,
    /// Whether a long duration is normal, as for `BLPOP`, a stream or replication.
    pub waits_by_design: bool,
    /// The messages of an HTTP/2 or gRPC stream. They are not redacted.
    pub http: Option<Box<HttpExchange>>,
    /// The reason why some fields are unknown.
    pub undecoded: Option<UndecodedReason>,
}

impl Operation {
    /// Creates an operation of which nothing else is known yet.
    pub fn new(protocol: Protocol, start: Timestamp) -> Self {
        Self {
            protocol,
            start,
            ..Self::default()
        }
    }

    pub(crate) fn fail(&mut self, status: impl Into<String>) {
        self.outcome = Outcome::Failed;
        self.status = Some(status.into());
    }

    pub(crate) fn add_rows(&mut self, rows: u64) {
        self.rows = Some(self.rows.unwrap_or(0).saturating_add(rows));
    }

    /// Ends the operation before its response. That is the normal end of one that waits by design.
    pub(crate) fn abort(&mut self, status: &str, time: Timestamp) {
        self.duration = Some(time.since(self.start));
        if self.outcome != Outcome::Failed {
            self.status = Some(status.to_owned());
            self.outcome = if self.waits_by_design {
                Outcome::Unknown
            } else {
                Outcome::Failed
            };
        }
    }

    /// Removes all that came from a response which may belong to another request.
    pub(crate) fn unpair(&mut self, reason: UndecodedReason) {
        (self.duration, self.status, self.rows) = (None, None, None);
        self.outcome = Outcome::Unknown;
        self.response_bytes = 0;
        self.undecoded = Some(reason);
    }
}

/// The two messages of an HTTP/2 stream.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HttpExchange {
    /// The stream identifier.
    pub stream_id: u32,
    /// The request.
    pub request: HttpMessage,
    /// The response, which is empty if none was seen.
    pub response: HttpMessage,
    /// The time of the response's headers.
    pub response_start: Option<Timestamp>,
}

/// An HTTP/2 request or response.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HttpMessage {
    /// The known names and values in order, including pseudo-headers such as `:path`.
    pub headers: Vec<(String, String)>,
    /// The known trailers.
    pub trailers: Vec<(String, String)>,
    /// The number of headers and trailers that are left out, at least.
    pub unknown_headers: u32,
    /// The start of the body, up to the limit or the first byte that was not captured.
    pub body: Vec<u8>,
    /// The size of the body, without framing.
    pub body_bytes: u64,
    /// Whether the end of the message was seen.
    pub is_complete: bool,
}

impl HttpMessage {
    /// Returns the first header or trailer with this lower-case name.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut fields = self.headers.iter().chain(&self.trailers);
        fields.find(|field| field.0 == name).map(|field| field.1.as_str())
    }
}
