//! Flows (a request and its response) in the form that panes store and filter.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

pub use crate::body::BodySide;
use crate::body::BodyState;
use qd_core::filter::FieldType;
use qd_core::{Bytes, Fields, Record, Schema, Severity, SourceId, Timestamp, ValueRef};
use qd_proxy_policy::{Class, GrpcCode};

use crate::body_text::BodyText;

/// The fields that flows and access records have, for checking and completing filters.
pub fn schema() -> Schema {
    Schema::records()
        .with("method", FieldType::Keyword, "GET, POST, …")
        .with("path", FieldType::Keyword, "the path with its query")
        .with("host", FieldType::Keyword, "the requested host")
        .with("url", FieldType::Text, "scheme, host and path")
        .with("status", FieldType::Number, "the status of the response")
        .with(
            "duration",
            FieldType::Duration,
            "from request headers to end of response",
        )
        .with("size", FieldType::Bytes, "response body size")
        .with("request.size", FieldType::Bytes, "request body size")
        .with("route", FieldType::Keyword, "the matched route")
        .with("endpoint", FieldType::Keyword, "the upstream endpoint")
        .with("grpc.status", FieldType::Number, "the gRPC status, 0 to 16")
        .with("grpc_status", FieldType::Number, "the same as grpc.status")
        .with("open", FieldType::Bool, "not finished yet")
        .with("body", FieldType::Text, "response body, else request body")
        .with("request.body", FieldType::Text, "request body")
        .with("response.body", FieldType::Text, "response body")
        .with("request.header", FieldType::Text, "all request headers")
        .with("response.header", FieldType::Text, "all response headers")
        .with("type", FieldType::Keyword, "the content type of the response")
        .with("retry", FieldType::Number, "number of retries")
        .with("tls", FieldType::Keyword, "the TLS version")
        .with("src", FieldType::Keyword, "the client's address")
        .with("dst", FieldType::Keyword, "the endpoint's address")
        .with("error", FieldType::Keyword, "the cause of a proxy error")
        .with(
            "cache",
            FieldType::Keyword,
            "hit, collapsed, stale, revalidated, miss, bypass",
        )
        .with("class", FieldType::Keyword, "success or failure")
        .with("protocol", FieldType::Keyword, "http1, http2, http3, websocket, tcp")
        .with("marked", FieldType::Bool, "marked in the pane")
        .with("comment", FieldType::Text, "the comment on the flow")
        .with("replay", FieldType::Bool, "replayed from the pane")
        .with("request.type", FieldType::Keyword, "the content type of the request")
        .with_prefix("header.")
        .with_prefix("request.header.")
        .with_prefix("response.header.")
        .with_values("cache", ["hit", "collapsed", "stale", "revalidated", "miss", "bypass"])
        .with_values("class", ["success", "failure"])
        .with_values("protocol", ["http1", "http2", "http3", "websocket", "tcp"])
        // Query strings have `name=value`.
        .with_text_search(qd_core::filter::TextSearch::Always)
}

/// The headers and captured body of a request or response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// The headers, in their original order and case.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The trailers.
    pub trailers: Vec<(String, Vec<u8>)>,
    /// The captured body, still content-encoded.
    pub body: Vec<u8>,
    /// The full body size, which exceeds the captured size if it was truncated.
    pub size: u64,
}

impl Message {
    /// Returns the first value of a header, ignoring case.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        let lines = self.headers.iter().find(|(n, _)| n.eq_ignore_ascii_case(name));
        lines.map(|(_, value)| value.as_slice())
    }

    fn lines(&self) -> String {
        let mut text = String::new();
        for (name, value) in self.headers.iter().chain(&self.trailers) {
            text.push_str(name);
            text.push_str(": ");
            text.push_str(&String::from_utf8_lossy(value));
            text.push('\n');
        }
        text
    }
}

/// The protocol of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FlowProtocol {
    /// HTTP/1.
    #[default]
    Http1,
    /// HTTP/2.
    Http2,
    /// WebSocket, after its handshake.
    WebSocket,
    /// Opaque TCP.
    Tcp,
    /// HTTP/3.
    Http3,
}

impl FlowProtocol {
    /// Returns the value of the field `protocol`.
    pub fn as_str(self) -> &'static str {
        match self {
            FlowProtocol::Http1 => "http1",
            FlowProtocol::Http2 => "http2",
            FlowProtocol::Http3 => "http3",
            FlowProtocol::WebSocket => "websocket",
            FlowProtocol::Tcp => "tcp",
        }
    }
}

/// User annotations of a flow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Notes {
    /// Whether it is marked.
    pub marked: bool,
    /// The comment.
    pub comment: String,
    /// Whether the pane sent it.
    pub replay: bool,
}

/// A request and its response.
#[derive(Debug, Clone, Default)]
pub struct Flow {
    /// A unique ID.
    pub id: u64,
    /// The time at which the request headers arrived.
    pub started: Timestamp,
    /// The protocol.
    pub spoken: FlowProtocol,
    /// The method.
    pub method: String,
    /// `http` or `https`.
    pub scheme: String,
    /// The requested host, with its port.
    pub host: String,
    /// The path with its query.
    pub path: String,
    /// The request.
    pub request: Message,
    /// The status; `None` until there is a response.
    pub status: Option<u16>,
    /// The response.
    pub response: Message,
    /// From the request headers to the end of the response; `None` while in flight.
    pub duration: Option<Duration>,
    /// The route it took.
    pub route: String,
    /// The endpoint that served it; empty for none.
    pub endpoint: String,
    /// The gRPC status.
    pub grpc: Option<GrpcCode>,
    /// Success or failure; `None` while in flight.
    pub class: Option<Class>,
    /// The number of retries.
    pub retries: u32,
    /// The version of TLS; `None` without.
    pub tls: Option<String>,
    /// The client.
    pub src: Option<SocketAddr>,
    /// The cause label of a proxy error, or empty.
    pub error: String,
    /// User annotations.
    pub notes: Notes,
    /// Strings cached for filters. Call [`Flow::changed`] after modifying the flow.
    pub texts: Texts,
}

/// Strings derived lazily from a flow, its cache result and the state of its bodies.
#[derive(Debug, Clone, Default)]
pub struct Texts {
    cache: Option<&'static str>,
    pub(crate) bodies: [BodyState; 2],
    request: OnceLock<String>,
    response: OnceLock<String>,
    url: OnceLock<String>,
    src: OnceLock<String>,
    request_body: BodyText,
    response_body: BodyText,
}

impl Texts {
    /// Creates the strings of a flow with this value of [`Flow::cache`].
    pub fn with_cache(cache: Option<&'static str>) -> Texts {
        Texts {
            cache,
            ..Texts::default()
        }
    }
}

impl Flow {
    /// Clears the cached strings.
    pub fn changed(&mut self) {
        self.texts = Texts {
            bodies: std::mem::take(&mut self.texts.bodies),
            ..Texts::with_cache(self.cache())
        };
    }

    /// Returns the decoded and redacted `grpc-message` of a call that did not succeed.
    pub fn grpc_message(&self) -> Option<String> {
        self.grpc.filter(|code| *code != GrpcCode::OK)?;
        let mut fields = self.response.trailers.iter().chain(&self.response.headers);
        let (_, value) = fields.find(|(name, value)| name.eq_ignore_ascii_case("grpc-message") && !value.is_empty())?;
        let text = String::from_utf8_lossy(&qd_os::text::percent_decode(value)).into_owned();
        Some(qd_proxy_content::Rules::default().redact(&text).into_owned())
    }

    /// Returns the cache result, such as `hit` or `miss`; `None` on a route without a cache.
    pub fn cache(&self) -> Option<&'static str> {
        self.texts.cache
    }

    /// Scheme, host and path.
    pub fn url(&self) -> &str {
        self.texts
            .url
            .get_or_init(|| format!("{}://{}{}", self.scheme, self.host, self.path))
    }

    fn body<'a>(&self, side: BodySide, text: &'a BodyText) -> &'a str {
        text.get(|| self.searched_body(side))
    }

    /// The line of the access log. Its fields are those of [`schema`]; headers named in `headers` come as `header.NAME`.
    pub fn record(&self, source: &SourceId, at: qd_core::Instant, headers: &[String]) -> Record {
        let grpc_error = self.grpc.and_then(GrpcCode::error_label);
        let severity = match (self.class, self.status) {
            (Some(Class::Failure), _) => Severity::Error,
            (_, Some(status)) if status >= 400 || grpc_error.is_some() => Severity::Warn,
            _ => Severity::Info,
        };
        let text = |text: &str| (!text.is_empty()).then(|| qd_core::Value::from(text));
        let number = |n: u64| Some(qd_core::Value::from(n));
        let fields: [(&'static str, Option<qd_core::Value>); 16] = [
            ("method", text(&self.method)),
            ("path", text(&self.path)),
            ("host", text(&self.host)),
            ("status", self.status.map(Into::into)),
            ("duration", self.duration.map(Into::into)),
            ("size", Some(Bytes(self.response.size).into())),
            ("request.size", Some(Bytes(self.request.size).into())),
            ("route", text(&self.route)),
            ("endpoint", text(&self.endpoint)),
            ("grpc.status", self.grpc.map(|g| g.0.into())),
            ("retry", number(self.retries.into())),
            ("tls", self.tls.as_deref().and_then(text)),
            ("src", self.src.map(|s| s.to_string().into())),
            ("dst", text(&self.endpoint)),
            ("error", text(&self.error)),
            ("protocol", text(self.spoken.as_str())),
        ];
        let mut record = Record::build(source, at, severity);
        for (name, value) in fields {
            if let Some(value) = value {
                record = record.field(name, value);
            }
        }
        for name in headers {
            if let Some(value) = self.request.header(name) {
                let value = String::from_utf8_lossy(value).into_owned();
                record = record.field(format!("header.{}", name.to_ascii_lowercase()), value);
            }
        }
        let status = self.status.map_or_else(|| "-".to_owned(), |s| s.to_string());
        let grpc = grpc_error.map(|label| format!(" {label}")).unwrap_or_default();
        record
            .body(format!("{} {} {status}{grpc}", self.method, self.url()))
            .finish()
    }
}

impl Fields for Flow {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let text = |text: &'_ str| -> Option<()> { (!text.is_empty()).then_some(()) };
        macro_rules! some_text {
            ($text:expr) => {{
                text($text)?;
                Some(ValueRef::Str($text))
            }};
        }
        let bytes = |value: Option<&'_ [u8]>| -> bool { value.is_some() };
        match name {
            "time" => Some(ValueRef::Time(self.started)),
            "level" | "severity" => Some(ValueRef::Severity(match self.class {
                Some(Class::Failure) => Severity::Error,
                _ => Severity::Info,
            })),
            "method" => some_text!(&self.method),
            "path" => some_text!(&self.path),
            "host" => some_text!(&self.host),
            "url" => Some(ValueRef::Str(self.url())),
            "status" => self.status.map(|s| ValueRef::Uint(s.into())),
            "duration" => self.duration.map(ValueRef::Duration),
            "size" => self.status.map(|_| ValueRef::Bytes(Bytes(self.response.size))),
            "request.size" => Some(ValueRef::Bytes(Bytes(self.request.size))),
            "route" => some_text!(&self.route),
            "endpoint" | "dst" => some_text!(&self.endpoint),
            "open" => Some(ValueRef::Bool(
                self.duration.is_none() && self.class.is_none() && self.error.is_empty(),
            )),
            "grpc.status" | "grpc_status" => self.grpc.map(|g| ValueRef::Uint(g.0.into())),
            "retry" => Some(ValueRef::Uint(self.retries.into())),
            "tls" => self.tls.as_deref().map(ValueRef::Str),
            "src" => {
                let src = self.src?;
                Some(ValueRef::Str(self.texts.src.get_or_init(|| src.to_string())))
            }
            "error" => some_text!(&self.error),
            "cache" => self.cache().map(ValueRef::Str),
            "class" => self.class.map(|c| ValueRef::Str(c.as_str())),
            "protocol" => Some(ValueRef::Str(self.spoken.as_str())),
            "marked" => Some(ValueRef::Bool(self.notes.marked)),
            "comment" => some_text!(&self.notes.comment),
            "replay" => Some(ValueRef::Bool(self.notes.replay)),
            "request.body" => some_text!(self.body(BodySide::Request, &self.texts.request_body)),
            "response.body" => some_text!(self.body(BodySide::Response, &self.texts.response_body)),
            "body" if self.response.body.is_empty() => self.field("request.body"),
            "body" => self.field("response.body"),
            "request.header" => Some(ValueRef::Str(self.texts.request.get_or_init(|| self.request.lines()))),
            "response.header" => {
                self.status?;
                Some(ValueRef::Str(self.texts.response.get_or_init(|| self.response.lines())))
            }
            "type" => self.response.header("content-type").map(ValueRef::Blob),
            "request.type" => self.request.header("content-type").map(ValueRef::Blob),
            other => {
                let (message, name) = match other.split_once("header.")? {
                    ("", name) => (None, name),
                    ("request.", name) => (Some(&self.request), name),
                    ("response.", name) => (Some(&self.response), name),
                    _ => return None,
                };
                let value = match message {
                    Some(message) => message.header(name),
                    None if bytes(self.request.header(name)) => self.request.header(name),
                    None => self.response.header(name),
                };
                value.map(ValueRef::Blob)
            }
        }
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        let decoded = |side| move || self.searched_body(side);
        found(self.url())
            || found(&self.method)
            || found(self.texts.request.get_or_init(|| self.request.lines()))
            || found(self.texts.response.get_or_init(|| self.response.lines()))
            || self.texts.request_body.search(decoded(BodySide::Request), found)
            || self.texts.response_body.search(decoded(BodySide::Response), found)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use qd_core::{Filter, TimeContext};

    pub(crate) fn flow() -> Flow {
        Flow {
            id: 1,
            started: Timestamp(1_763_942_400_000_000_000),
            method: "POST".to_owned(),
            scheme: "https".to_owned(),
            host: "shop.example".to_owned(),
            path: "/api/cart?id=7".to_owned(),
            request: Message {
                headers: vec![
                    ("Content-Type".to_owned(), b"application/json".to_vec()),
                    ("X-User".to_owned(), b"ann".to_vec()),
                ],
                body: br#"{"item":"tea"}"#.to_vec(),
                size: 14,
                ..Message::default()
            },
            status: Some(503),
            response: Message {
                headers: vec![("content-type".to_owned(), b"text/html; charset=utf-8".to_vec())],
                body: b"<p>sorry</p>".to_vec(),
                size: 4_096,
                ..Message::default()
            },
            duration: Some(Duration::from_micros(1_500)),
            route: "shop".to_owned(),
            endpoint: "10.0.0.1:80".to_owned(),
            class: Some(Class::Failure),
            retries: 1,
            tls: Some("TLSv1.3".to_owned()),
            src: "192.0.2.7:55555".parse().ok(),
            ..Flow::default()
        }
    }

    fn hits(filter: &str) -> bool {
        Filter::new(filter, &schema(), &TimeContext::utc(Timestamp(0)))
            .unwrap()
            .matches(&flow())
    }

    #[test]
    fn filters_ask_for_every_field() {
        for yes in [
            "method:post",
            "path:/api/*",
            "host:shop.example",
            "status:>=500",
            "duration:>1ms",
            "size:4k..",
            "route:shop",
            "endpoint:10.0.0.1:80",
            "-grpc.status:*",
            "header.x-user:ann",
            "header.content-type:application/json",
            "response.header.content-type:*html*",
            "body:sorry",
            "request.body:tea",
            "retry:1",
            "tls:TLSv1.3",
            "src:192.0.2.7*",
            "level:error",
            "tea",
            "class:failure",
        ] {
            assert!(hits(yes), "{yes}");
        }
        for no in [
            "status:200",
            "size:>5k",
            "marked:yes",
            "header.none:*",
            "error:*",
            "coffee",
        ] {
            assert!(!hits(no), "{no}");
        }
    }

    #[test]
    fn filters_search_the_decoded_body() {
        let mut flow = flow();
        // `hello hello hello`
        flow.response.body = vec![
            27, 16, 0, 248, 141, 148, 110, 222, 68, 85, 134, 150, 108, 32, 111, 1, 79, 28, 96, 28,
        ];
        flow.response
            .headers
            .push(("Content-Encoding".to_owned(), b"br".to_vec()));
        flow.request.body = b"item=gr%C3%BCner+Tee".to_vec();
        flow.request.headers[0].1 = b"application/x-www-form-urlencoded".to_vec();
        let is_match = |filter| {
            crate::filter(filter, &TimeContext::utc(Timestamp(0)))
                .unwrap()
                .matches(&flow)
        };
        for filter in [
            "body:hello",
            "hello",
            "~bs hel+o",
            "request.body:\"grüner Tee\"",
            "~bq gr%C3",
        ] {
            assert!(is_match(filter), "{filter}");
        }
        assert!(!is_match("body:sorry"));
    }

    #[test]
    fn the_access_record_has_typed_fields() {
        let at = qd_core::Instant::default();
        let record = flow().record(&SourceId::new("proxy"), at, &["X-User".to_owned()]);
        let filter =
            "status:503 duration:1.5ms size:4KiB request.size:14 header.x-user:ann dst:10.0.0.1:80 level:error";
        let filter = Filter::new(filter, &schema(), &TimeContext::utc(Timestamp(0))).unwrap();
        assert!(filter.matches(&record));
        assert_eq!(record.body(), "POST https://shop.example/api/cart?id=7 503");
    }
}
