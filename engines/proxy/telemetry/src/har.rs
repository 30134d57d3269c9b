//! HAR 1.2 import and export. Unknown keys are ignored, and times are in milliseconds.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use qd_core::Timestamp;
use qd_proxy_policy::{Class, GrpcCode};
use serde::{Deserialize, Serialize};

use crate::{
    body::UNFINISHED,
    flow::{BodySide, Flow, Message},
};

/// A file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Har {
    /// The root object.
    pub log: Log,
}

/// The log.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Log {
    /// `1.2`.
    pub version: String,
    /// The program that wrote the file.
    pub creator: Creator,
    /// The requests.
    pub entries: Vec<Entry>,
}

/// The program that wrote a file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Creator {
    /// The program.
    pub name: String,
    /// Its version.
    pub version: String,
}

/// A request and its response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Entry {
    /// The start time, in RFC 3339.
    pub started_date_time: String,
    /// The duration in milliseconds.
    pub time: f64,
    /// The request.
    pub request: Request,
    /// The response.
    pub response: Response,
    /// Cache information; always empty here.
    pub cache: serde_json::Map<String, serde_json::Value>,
    /// Phase durations in milliseconds; -1 if unknown.
    pub timings: Timings,
    /// The endpoint's address.
    #[serde(rename = "serverIPAddress", skip_serializing_if = "Option::is_none")]
    pub server_ip_address: Option<String>,
    /// The user's comment.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub comment: String,
}

/// A request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    /// The method.
    pub method: String,
    /// The whole URL.
    pub url: String,
    /// `HTTP/1.1`, `HTTP/2`.
    pub http_version: String,
    /// The cookies.
    pub cookies: Vec<Pair>,
    /// The header.
    pub headers: Vec<Pair>,
    /// The query.
    pub query_string: Vec<Pair>,
    /// The body, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub post_data: Option<PostData>,
    /// Bytes of the header; -1 for not known.
    pub headers_size: i64,
    /// Bytes of the body.
    pub body_size: i64,
}

/// A response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Response {
    /// The status; 0 if there was none.
    pub status: u16,
    /// The reason phrase.
    pub status_text: String,
    /// `HTTP/1.1`, `HTTP/2`.
    pub http_version: String,
    /// The cookies.
    pub cookies: Vec<Pair>,
    /// The header.
    pub headers: Vec<Pair>,
    /// The body.
    pub content: Content,
    /// The redirect target.
    #[serde(rename = "redirectURL")]
    pub redirect_url: String,
    /// Bytes of the header; -1 for not known.
    pub headers_size: i64,
    /// Bytes of the body as it was sent.
    pub body_size: i64,
}

/// A name and a value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pair {
    /// The name.
    pub name: String,
    /// The value.
    pub value: String,
}

/// The body of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PostData {
    /// Its type.
    pub mime_type: String,
    /// Its fields, of forms.
    pub params: Vec<Pair>,
    /// The text, encoded as `encoding` specifies.
    pub text: String,
    /// `base64` for binary data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
}

/// The body of a response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Content {
    /// The full size in bytes.
    pub size: i64,
    /// Its type.
    pub mime_type: String,
    /// The captured body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// `base64` for binary data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
}

/// The phase durations of an entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timings {
    /// Sending the request.
    pub send: f64,
    /// Until the response began.
    pub wait: f64,
    /// Until it was over.
    pub receive: f64,
}

impl Default for Timings {
    fn default() -> Self {
        Timings {
            send: 0.0,
            wait: -1.0,
            receive: 0.0,
        }
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn pairs(lines: &[(String, Vec<u8>)]) -> Vec<Pair> {
    let pair = |(name, value): &(String, Vec<u8>)| Pair {
        name: name.clone(),
        value: text(value),
    };
    lines.iter().map(pair).collect()
}

/// Returns a body as text, or as base64 if it is not UTF-8.
fn encoded(body: &[u8]) -> (String, Option<String>) {
    match std::str::from_utf8(body) {
        Ok(plain) => (plain.to_owned(), None),
        Err(_) => (STANDARD.encode(body), Some("base64".to_owned())),
    }
}

fn decoded(text: &str, encoding: Option<&str>) -> Vec<u8> {
    match encoding {
        // Invalid base64 is kept as text.
        Some("base64") => STANDARD.decode(text).unwrap_or_else(|_| text.as_bytes().to_vec()),
        _ => text.as_bytes().to_vec(),
    }
}

fn split(text: &str, by: char) -> Vec<Pair> {
    let pair = |part: &str| {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        Pair {
            name: name.trim().to_owned(),
            value: value.trim().to_owned(),
        }
    };
    text.split(by)
        .filter(|part| !part.trim().is_empty())
        .map(pair)
        .collect()
}

fn cookies(message: &Message, name: &str) -> Vec<Pair> {
    let lines = message.headers.iter().filter(|(n, _)| n.eq_ignore_ascii_case(name));
    let line = |(_, value): &(String, Vec<u8>)| {
        let value = text(value);
        match name {
            // Only the first part of Set-Cookie is the cookie; the rest are attributes.
            "set-cookie" => split(value.split(';').next().unwrap_or_default(), ';'),
            _ => split(&value, ';'),
        }
    };
    lines.flat_map(line).collect()
}

impl Har {
    /// Builds a HAR file from flows.
    pub fn of<'a>(flows: impl IntoIterator<Item = &'a Flow>) -> Har {
        Har {
            log: Log {
                version: "1.2".to_owned(),
                creator: Creator {
                    name: "Quarterdeck".to_owned(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                },
                entries: flows.into_iter().map(entry).collect(),
            },
        }
    }

    /// Returns the flows. Fields that HAR lacks (route, endpoint, retries) are empty.
    pub fn flows(&self) -> Vec<Flow> {
        self.log
            .entries
            .iter()
            .enumerate()
            .map(|(at, e)| flow(at as u64, e))
            .collect()
    }
}

fn version(flow: &Flow) -> String {
    match flow.spoken {
        crate::flow::FlowProtocol::Http2 => "HTTP/2".to_owned(),
        crate::flow::FlowProtocol::Http3 => "HTTP/3".to_owned(),
        _ => "HTTP/1.1".to_owned(),
    }
}

/// Returns the response headers. HAR has no trailers, so a gRPC call's status joins them.
fn response_headers(flow: &Flow) -> Vec<Pair> {
    let mut fields = flow.response.headers.clone();
    if let Some(code) = flow.grpc {
        fields.extend_from_slice(&flow.response.trailers);
        fields.retain(|(name, _)| !name.eq_ignore_ascii_case("grpc-status"));
        fields.push(("grpc-status".to_owned(), code.0.to_string().into_bytes()));
    }
    pairs(&fields)
}

fn entry(flow: &Flow) -> Entry {
    let time = flow.duration.map_or(0.0, |d| d.as_secs_f64() * 1_000.0);
    let mime = |message: &Message| message.header("content-type").map(text).unwrap_or_default();
    let (body, encoding) = encoded(&flow.request.body);
    let post_data = (!flow.request.body.is_empty()).then(|| PostData {
        mime_type: mime(&flow.request),
        params: Vec::new(),
        text: body,
        encoding,
    });
    let (content, encoding) = encoded(&flow.response.body);
    let size = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    Entry {
        started_date_time: flow.started.to_string(),
        time,
        request: Request {
            method: flow.method.clone(),
            url: flow.url().to_owned(),
            http_version: version(flow),
            cookies: cookies(&flow.request, "cookie"),
            headers: pairs(&flow.request.headers),
            query_string: flow
                .path
                .split_once('?')
                .map(|(_, q)| split(q, '&'))
                .unwrap_or_default(),
            post_data,
            headers_size: -1,
            body_size: size(flow.request.size),
        },
        response: Response {
            status: flow.status.unwrap_or(0),
            status_text: flow.grpc.and_then(GrpcCode::error_label).unwrap_or_default(),
            http_version: version(flow),
            cookies: cookies(&flow.response, "set-cookie"),
            headers: response_headers(flow),
            content: Content {
                size: size(flow.response.size),
                mime_type: mime(&flow.response),
                text: (!flow.response.body.is_empty()).then_some(content),
                encoding: encoding.filter(|_| !flow.response.body.is_empty()),
            },
            redirect_url: flow.response.header("location").map(text).unwrap_or_default(),
            headers_size: -1,
            body_size: size(flow.response.size),
        },
        cache: serde_json::Map::new(),
        timings: Timings {
            wait: time,
            ..Timings::default()
        },
        server_ip_address: flow
            .endpoint
            .parse::<std::net::SocketAddr>()
            .ok()
            .map(|address| address.ip().to_string()),
        comment: flow.notes.comment.clone(),
    }
}

fn flow(id: u64, entry: &Entry) -> Flow {
    let (scheme, rest) = entry
        .request
        .url
        .split_once("://")
        .unwrap_or(("http", &entry.request.url));
    let at = rest.find(['/', '?']).unwrap_or(rest.len());
    let (host, path) = rest.split_at(at);
    let lines = |pairs: &[Pair]| {
        pairs
            .iter()
            .map(|p| (p.name.clone(), p.value.clone().into_bytes()))
            .collect()
    };
    let size = |n: i64, kept: usize| u64::try_from(n).unwrap_or(kept as u64);
    let post = entry.request.post_data.as_ref();
    let request = post
        .map(|p| decoded(&p.text, p.encoding.as_deref()))
        .unwrap_or_default();
    let content = &entry.response.content;
    let response = content
        .text
        .as_deref()
        .map(|t| decoded(t, content.encoding.as_deref()))
        .unwrap_or_default();
    // Browsers store the decoded body beside the header that names its encoding.
    let is_decoded = content.encoding.is_none() || content.size != entry.response.body_size;
    let mut response_headers: Vec<(String, Vec<u8>)> = lines(&entry.response.headers);
    response_headers.retain(|(name, _)| !(is_decoded && name.eq_ignore_ascii_case("content-encoding")));
    let now = qd_core::TimeContext::utc(Timestamp(0));
    let started = qd_core::TimeSpec::parse(&entry.started_date_time, &now).map(|when| when.start(Timestamp(0)));
    let status = (entry.response.status > 0).then_some(entry.response.status);
    let grpc = response_headers
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("grpc-status"));
    let grpc = grpc.and_then(|(_, value)| GrpcCode::parse(value));
    let grpc_failure = grpc.map(GrpcCode::class).filter(|class| *class == Class::Failure);
    let mut flow = Flow {
        id,
        grpc,
        started: started.unwrap_or_default(),
        spoken: match entry.request.http_version.as_str() {
            version if version.contains("1.") => crate::flow::FlowProtocol::Http1,
            version if version.contains('2') => crate::flow::FlowProtocol::Http2,
            version if version.contains('3') => crate::flow::FlowProtocol::Http3,
            _ => crate::flow::FlowProtocol::Http1,
        },
        method: entry.request.method.clone(),
        scheme: scheme.to_owned(),
        host: host.to_owned(),
        path: if path.starts_with('/') {
            path.to_owned()
        } else {
            format!("/{path}")
        },
        request: Message {
            headers: lines(&entry.request.headers),
            size: size(entry.request.body_size, request.len()),
            body: request,
            trailers: Vec::new(),
        },
        status,
        response: Message {
            headers: response_headers,
            size: size(content.size, response.len()),
            body: response,
            trailers: Vec::new(),
        },
        duration: (entry.time.is_finite() && entry.time >= 0.0)
            .then(|| std::time::Duration::try_from_secs_f64(entry.time / 1_000.0).ok())
            .flatten(),
        class: grpc_failure.or(status.map(qd_proxy_policy::class::of_http)),
        notes: crate::flow::Notes {
            comment: entry.comment.clone(),
            ..Default::default()
        },
        ..Flow::default()
    };
    for side in BodySide::ALL {
        if entry.comment.contains(&format!("[{} body {UNFINISHED}", side.as_str())) {
            flow.set_unfinished(side);
        }
    }
    flow
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow::tests::flow;

    #[test]
    fn a_flow_comes_back_from_its_file() {
        let mut one = flow();
        one.response.body = vec![0xff, 0, 1];
        one.response
            .headers
            .push(("Set-Cookie".to_owned(), b"a=1; Path=/".to_vec()));
        let har = Har::of([&one]);
        let json = serde_json::to_string(&har).unwrap();
        let back: Har = serde_json::from_str(&json).unwrap();
        assert_eq!(back, har);
        let read = back.flows().remove(0);
        assert_eq!(
            (read.url(), read.status, read.duration),
            (one.url(), one.status, one.duration)
        );
        assert_eq!(
            (read.started, &read.request, &read.response),
            (one.started, &one.request, &one.response)
        );
        let value: serde_json::Value = serde_json::from_str(&json).unwrap();
        let entry = &value["log"]["entries"][0];
        assert_eq!(value["log"]["version"], "1.2");
        assert_eq!(entry["request"]["queryString"][0]["name"], "id");
        assert_eq!(entry["response"]["content"]["encoding"], "base64");
        assert_eq!(entry["response"]["cookies"][0]["value"], "1");
        assert_eq!(entry["serverIPAddress"], "10.0.0.1");
        for key in ["startedDateTime", "time", "cache", "timings"] {
            assert!(!entry[key].is_null(), "{key}");
        }
    }

    #[test]
    fn files_of_others_are_read() {
        let text = r#"{"log":{"version":"1.2","pages":[],"entries":[{"_x":1,"startedDateTime":"2026-01-01T00:00:00Z",
            "request":{"method":"GET","url":"https://a.test?q=1","httpVersion":"h2","headers":[]},
            "response":{"status":0}},{}]}}"#;
        let flows = serde_json::from_str::<Har>(text).unwrap().flows();
        assert_eq!((flows[0].host.as_str(), flows[0].path.as_str()), ("a.test", "/?q=1"));
        assert_eq!(
            (flows[0].status, flows[0].spoken),
            (None, crate::flow::FlowProtocol::Http2)
        );
        assert_eq!(flows.len(), 2);
    }
}
