//! Captured flows: a request and its response.
//!
//! A [`Flow`] is created at the request head and filled in as it proceeds. Any number of readers may read it meanwhile.
//! Accessors redact secrets; the originals stay inside for replay.

use std::{
    fmt,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use qd_proxy_content::{Limits, Rules, StreamFraming, StreamLog, View};
use qd_proxy_telemetry::export::{redacted_target, redacted_value};
use qd_proxy_wire::{Fields, KnownHeader, RequestHead, ResponseHead, Scheme, Version};
use serde::Serialize;

use crate::observe::{live::LiveState, tap::Taps};

/// The progress of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// Waiting for an endpoint.
    Queued,
    /// Waiting for a connection.
    Connecting,
    /// Waiting for the response.
    Waiting,
    /// Receiving the response.
    Answering,
    /// The request is held; see [`crate::Hold`].
    HeldRequest,
    /// The response is held.
    HeldAnswer,
    /// Finished.
    Ended,
}

const STAGES: [Stage; 7] = [
    Stage::Queued,
    Stage::Connecting,
    Stage::Waiting,
    Stage::Answering,
    Stage::HeldRequest,
    Stage::HeldAnswer,
    Stage::Ended,
];

/// A captured body.
#[derive(Default)]
pub struct Body {
    /// The raw start of the body, encoded and unredacted. Redact it before it is displayed.
    pub data: Vec<u8>,
    /// The full length in bytes.
    pub length: u64,
    pub(crate) trailers: Option<Box<Fields>>,
    /// The newest messages of a stream that has ended.
    pub(crate) stream: Option<Arc<StreamLog>>,
    /// Whether more was expected after `length` bytes.
    pub(crate) is_unfinished: bool,
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body")
            .field("length", &self.length)
            .finish_non_exhaustive()
    }
}

impl Body {
    /// Whether the whole body was captured.
    pub fn is_whole(&self) -> bool {
        self.data.len() as u64 == self.length
    }
}

/// Durations, and event times relative to the arrival of the request head.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Timings {
    /// Time from accept to the request. First request of a connection only.
    pub accepted: Option<Duration>,
    /// Duration of the client's TLS handshake. First request only.
    pub handshake: Option<Duration>,
    /// Duration of protocol detection. First request only.
    pub detect: Option<Duration>,
    /// Total time held.
    pub held: Duration,
    /// An endpoint was chosen.
    pub chosen: Option<Duration>,
    /// The upstream connection was ready.
    pub connected: Option<Duration>,
    /// Duration of DNS lookup and connect; `None` for a pooled connection.
    pub dial: Option<Duration>,
    /// Duration of the upstream TLS handshake.
    pub upstream_handshake: Option<Duration>,
    /// The request was sent whole.
    pub sent: Option<Duration>,
    /// The response head arrived.
    pub first_byte: Option<Duration>,
    /// The first response data arrived.
    pub first_data: Option<Duration>,
    /// The flow ended.
    pub end: Duration,
}

/// An attempt that was retried.
#[derive(Debug, Clone, Serialize)]
pub struct Attempt {
    /// The endpoint.
    pub endpoint: Arc<str>,
    /// The start, relative to the flow's.
    pub began: Duration,
    /// The end, relative to the flow's start.
    pub ended: Duration,
    /// The response status, or 0.
    pub status: u16,
    /// The cause label of its error.
    pub fault: Option<&'static str>,
}

/// The outcome of a finished flow.
#[derive(Debug, Default)]
pub struct FlowOutcome {
    /// The matched route.
    pub route: Option<Arc<str>>,
    /// The cluster.
    pub cluster: Option<Arc<str>>,
    /// The endpoint of the last attempt.
    pub endpoint: Option<Arc<str>>,
    /// The status, 0 if there was none.
    pub status: u16,
    /// Attempts.
    pub attempts: u32,
    /// The attempts before the last.
    pub earlier: Vec<Attempt>,
    /// Whether the connection to the upstream had been used before.
    pub reused: bool,
    /// Whether it failed: status 500 or above, a gRPC failure, or no response.
    pub failed: bool,
    /// The cause label and message of a proxy error.
    pub fault: Option<(&'static str, String)>,
    /// The timings.
    pub timings: Timings,
    /// The request's body.
    pub request_body: Body,
    /// The response body.
    pub response_body: Body,
}

impl FlowOutcome {
    /// Returns whether the request failed, or the proxy rejected or interrupted it.
    pub fn is_error(&self) -> bool {
        self.failed || self.fault.is_some()
    }
}

/// A request and its response.
pub struct Flow {
    /// An increasing ID.
    pub id: u64,
    /// The client connection's ID; 0 for a replay.
    pub connection: u64,
    /// The client.
    pub client: Option<SocketAddr>,
    /// The listener.
    pub listener: Arc<str>,
    /// Whether the client came by TLS.
    pub tls: bool,
    /// The client's protocol: `HTTP/1.1`, `HTTP/2.0`, or `TCP` for opaque traffic.
    pub version: &'static str,
    /// The ID of the flow that this one replays.
    pub replay_of: Option<u64>,
    pub(crate) began: Instant,
    /// Heads are stored as text, which is small and cheap, and parsed on demand.
    secret: Vec<u8>,
    spoken: (Version, Scheme),
    pub(crate) taps: Arc<Taps>,
    answer: OnceLock<(u16, Vec<u8>)>,
    pub(crate) end: OnceLock<FlowOutcome>,
    pub(crate) cache: OnceLock<CacheResult>,
    pub(crate) live: parking_lot::Mutex<LiveState>,
    /// The gRPC status that the client sees, which need not be in a header.
    pub(crate) grpc: OnceLock<u16>,
    /// The flows of the `fetch` calls that a Worker made for this request.
    pub(crate) fetches: OnceLock<Box<parking_lot::Mutex<Vec<Arc<Flow>>>>>,
    /// The ID of the flow that has this one among its `fetches`, or 0.
    pub(crate) parent: AtomicU64,
    /// Body bytes charged to the shared capture budget.
    weight: AtomicUsize,
    stage: AtomicU8,
    held: AtomicU64,
    at: OnceLock<SystemTime>,
    shown_request: OnceLock<Box<RequestHead>>,
    shown_answer: OnceLock<Box<ResponseHead>>,
    shown_trailers: [OnceLock<Box<Fields>>; 2],
}

impl fmt::Debug for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flow")
            .field("id", &self.id)
            .field("stage", &self.stage())
            .field("request", self.request())
            .field("response", &self.response())
            .field("end", &self.end())
            .finish_non_exhaustive()
    }
}

pub(crate) struct Start {
    pub(crate) id: u64,
    pub(crate) connection: u64,
    pub(crate) client: Option<SocketAddr>,
    pub(crate) listener: Arc<str>,
    pub(crate) tls: bool,
    pub(crate) version: &'static str,
    pub(crate) replay_of: Option<u64>,
    pub(crate) began: Instant,
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.taken();
    }
}

/// Stored heads have already passed their limits.
const ANY: qd_proxy_wire::Limits = qd_proxy_wire::Limits {
    head_bytes: usize::MAX,
    fields: usize::MAX,
};

impl Flow {
    pub(crate) fn new(start: Start, head: &RequestHead, taps: Arc<Taps>) -> Flow {
        Flow {
            id: start.id,
            connection: start.connection,
            client: start.client,
            listener: start.listener,
            tls: start.tls,
            version: start.version,
            replay_of: start.replay_of,
            began: start.began,
            secret: match head.method() {
                b"" => Vec::new(),
                _ => head.to_text(),
            },
            spoken: (head.version, head.scheme),
            taps,
            answer: OnceLock::new(),
            end: OnceLock::new(),
            cache: OnceLock::new(),
            live: Default::default(),
            grpc: OnceLock::new(),
            fetches: OnceLock::new(),
            parent: AtomicU64::new(0),
            weight: AtomicUsize::new(0),
            at: OnceLock::new(),
            stage: AtomicU8::new(0),
            held: AtomicU64::new(0),
            shown_request: OnceLock::new(),
            shown_answer: OnceLock::new(),
            shown_trailers: [const { OnceLock::new() }; 2],
        }
    }

    /// Records both directions as streams from now on.
    pub(crate) fn open_tunnel(&self, framing: StreamFraming) {
        let mut live = self.live.lock();
        live.is_websocket = framing == StreamFraming::WebSocket;
        live.bodies.iter_mut().for_each(|body| body.expect_tunnel(framing));
        self.set_stage(Stage::Answering);
    }

    /// Records the route and endpoint of the current attempt.
    pub(crate) fn set_upstream(&self, route: Option<&Arc<str>>, endpoint: &Arc<str>) {
        let mut live = self.live.lock();
        (live.route, live.endpoint) = (route.cloned(), Some(Arc::clone(endpoint)));
    }

    pub(crate) fn set_stage(&self, stage: Stage) {
        let number = STAGES.iter().position(|s| *s == stage).unwrap_or(0);
        self.stage.store(u8::try_from(number).unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn set_held(&self, id: u64) {
        self.held.store(id, Ordering::Relaxed);
    }

    /// Charges `bytes` to the shared capture budget, unless that would exceed `most`.
    pub(crate) fn grow(&self, bytes: usize, most: usize) -> bool {
        let all = &self.taps.weight;
        if all.load(Ordering::Relaxed) + bytes > most {
            return false;
        }
        all.fetch_add(bytes, Ordering::Relaxed);
        self.weight.fetch_add(bytes, Ordering::Relaxed);
        true
    }

    /// Releases this flow's share of the capture budget.
    pub(crate) fn taken(&self) {
        let own = self.weight.swap(0, Ordering::Relaxed);
        if own > 0 {
            self.taps.weight.fetch_sub(own, Ordering::Relaxed);
        }
    }

    pub(crate) fn answered(&self, head: &ResponseHead) {
        let _ = self.answer.set((head.status, head.to_text()));
        self.live.lock().bodies[1].expect(&head.fields);
    }

    pub(crate) fn rules(&self) -> Arc<Rules> {
        self.taps.rules()
    }

    /// Returns the unredacted request head.
    pub(crate) fn secret(&self) -> RequestHead {
        let mut head = RequestHead::default();
        if !self.secret.is_empty() && head.parse(&self.secret, &ANY).is_err() {
            head.clear();
        }
        (head.version, head.scheme) = self.spoken;
        head
    }

    /// Returns the approximate memory use in bytes, without that of [`Flow::fetches`].
    pub fn size(&self) -> usize {
        let size = |body: &Body| body.data.capacity() + body.stream.as_ref().map_or(0, |log| log.size());
        let bodies = |e: &FlowOutcome| size(&e.request_body) + size(&e.response_body);
        let answer = self.answer.get().map_or(0, |(_, text)| text.capacity());
        size_of::<Flow>() + self.secret.capacity() + answer + self.end.get().map_or(0, bodies)
    }

    /// Returns the start time.
    pub fn at(&self) -> SystemTime {
        // Derived lazily from the monotonic start, to save reading the wall clock.
        let now = || SystemTime::now().checked_sub(self.began.elapsed());
        *self.at.get_or_init(|| now().unwrap_or(SystemTime::UNIX_EPOCH))
    }

    /// Returns the current stage.
    pub fn stage(&self) -> Stage {
        match self.end.get() {
            Some(_) => Stage::Ended,
            None => STAGES
                .get(usize::from(self.stage.load(Ordering::Relaxed)))
                .copied()
                .unwrap_or(Stage::Queued),
        }
    }

    /// Returns the hold ID while the flow is held.
    pub fn held(&self) -> Option<u64> {
        match self.held.load(Ordering::Relaxed) {
            0 => None,
            id => Some(id),
        }
    }

    /// Returns the duration so far.
    pub fn elapsed(&self) -> Duration {
        self.end.get().map_or_else(|| self.began.elapsed(), |e| e.timings.end)
    }

    /// Returns the redacted request head.
    pub fn request(&self) -> &RequestHead {
        self.shown_request
            .get_or_init(|| Box::new(redacted_request(&self.secret(), &self.rules())))
    }

    /// Returns the redacted response head; `None` for proxy-generated responses.
    pub fn response(&self) -> Option<&ResponseHead> {
        let (status, text) = self.answer.get()?;
        let shown = self.shown_answer.get_or_init(|| {
            let mut head = ResponseHead::default();
            if head.parse(text, &ANY).is_err() {
                head = ResponseHead::new(*status);
            }
            Box::new(redacted_response(&head, &self.rules()))
        });
        Some(shown)
    }

    /// Returns the outcome; `None` while in flight.
    pub fn end(&self) -> Option<&FlowOutcome> {
        self.end.get()
    }

    /// Returns the cache result of a finished flow, such as `hit` or `miss`; `None` on a route without a cache.
    pub fn cache(&self) -> Option<&'static str> {
        self.cache.get().map(|result| result.as_str())
    }

    /// The status, as soon as there is one.
    pub fn status(&self) -> Option<u16> {
        let ended = self.end.get().map(|e| e.status).filter(|s| *s > 0);
        ended.or_else(|| self.answer.get().map(|(status, _)| *status))
    }

    /// Returns the redacted request trailers.
    pub fn request_trailers(&self) -> Option<&Fields> {
        let trailers = self.end.get()?.request_body.trailers.as_deref()?;
        let [cell, _] = &self.shown_trailers;
        Some(cell.get_or_init(|| Box::new(redacted(trailers, &self.rules()))))
    }

    /// Returns the redacted response trailers.
    pub fn response_trailers(&self) -> Option<&Fields> {
        let trailers = self.end.get()?.response_body.trailers.as_deref()?;
        let [_, cell] = &self.shown_trailers;
        Some(cell.get_or_init(|| Box::new(redacted(trailers, &self.rules()))))
    }

    /// Returns the gRPC status that the client sees, also if the call was cut off or the proxy rejected it.
    pub fn grpc_status(&self) -> Option<u16> {
        if let Some(code) = self.grpc.get() {
            return Some(*code);
        }
        let trailers = self.end.get().and_then(|e| e.response_body.trailers.as_ref());
        let value = trailers.and_then(|t| t.first(KnownHeader::GrpcStatus));
        let value = value.or_else(|| self.response()?.fields.first(KnownHeader::GrpcStatus))?;
        qd_proxy_policy::GrpcCode::parse(value).map(|code| code.0)
    }

    /// Renders the response body: decoded within `limits`, redacted and escaped.
    pub fn show_response(&self, limits: Limits) -> Option<View> {
        let body = &self.end.get()?.response_body;
        Some(self.show(body, &self.response()?.fields, limits))
    }

    fn show(&self, body: &Body, fields: &Fields, limits: Limits) -> View {
        let text = |name: &[u8]| std::str::from_utf8(fields.get(name).unwrap_or_default()).unwrap_or_default();
        let body = qd_proxy_content::Body {
            bytes: &body.data,
            content_type: text(b"content-type"),
            content_encoding: text(b"content-encoding"),
            grpc_encoding: text(b"grpc-encoding"),
        };
        qd_proxy_content::show(&body, None, &self.rules(), limits)
    }
}

/// Returns a redacted copy, whose buffer holds no secret bytes.
pub(crate) fn redacted(fields: &Fields, rules: &Rules) -> Fields {
    let mut shown = Fields::new();
    for (name, value) in fields.iter() {
        shown.push(name, &redacted_value(name, value, rules));
    }
    shown
}

pub(crate) fn redacted_request(head: &RequestHead, rules: &Rules) -> RequestHead {
    let mut shown = RequestHead::default();
    shown.version = head.version;
    shown.scheme = head.scheme;
    shown.fields = redacted(&head.fields, rules);
    shown.set_method(head.method());
    shown.set_target(&redacted_target(head.target(), rules));
    shown
}

pub(crate) fn redacted_response(head: &ResponseHead, rules: &Rules) -> ResponseHead {
    let mut shown = ResponseHead::new(head.status);
    shown.version = head.version;
    shown.fields = redacted(&head.fields, rules);
    shown.set_reason(head.reason());
    shown
}

/// Restores each value that still equals its redacted form, matching by name and position.
pub(crate) fn restore_secrets(edited: &[(Vec<u8>, Vec<u8>)], secret: &Fields, rules: &Rules) -> Fields {
    let mut fields = Fields::new();
    for (index, (name, value)) in edited.iter().enumerate() {
        let same = |n: &[u8]| n.eq_ignore_ascii_case(name);
        let nth = edited.iter().take(index).filter(|(n, _)| same(n)).count();
        let original = secret.iter().filter(|(n, _)| same(n)).nth(nth).map(|(_, v)| v);
        let kept = original.filter(|o| redacted_value(name, o, rules).as_ref() == value.as_slice());
        fields.push(name, kept.unwrap_or(value));
    }
    fields
}

/// Returns the original target if its redacted form was not edited.
pub(crate) fn restore_target<'t>(edited: &'t [u8], secret: &'t [u8], rules: &Rules) -> &'t [u8] {
    match redacted_target(secret, rules) == edited {
        true => secret,
        false => edited,
    }
}

/// The cache's part in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheResult {
    Hit,
    Collapsed,
    Stale,
    Revalidated,
    Miss,
    Bypass,
}

impl CacheResult {
    pub(crate) fn as_str(self) -> &'static str {
        CACHE_RESULTS[self as usize]
    }
}

/// The names of the results, in their order.
pub(crate) const CACHE_RESULTS: [&str; 6] = ["hit", "collapsed", "stale", "revalidated", "miss", "bypass"];

#[cfg(test)]
mod tests {
    use super::*;

    fn head() -> RequestHead {
        let text = b"GET /a?token=abc&x=1&b=Bearer%20q HTTP/1.1\r\nHost: h\r\nCookie: c=first\r\nX-A: 1\r\nAuthorization: Basic YWxhZGRpbjpvcGVu\r\ncookie: c=second\r\n\r\n";
        let mut head = RequestHead::default();
        head.parse(text, &qd_proxy_wire::Limits::default()).unwrap();
        head
    }

    #[test]
    fn redaction_leaves_no_secret_bytes() {
        let flow = Flow::new(
            Start {
                id: 1,
                connection: 1,
                client: None,
                listener: Arc::from("l"),
                tls: false,
                version: "HTTP/1.1",
                replay_of: None,
                began: Instant::now(),
            },
            &head(),
            Arc::new(Taps::new(1)),
        );
        assert_eq!(flow.request().target(), b"/a?token=[redacted]&x=1&b=Bearer%20q");
        let shown = format!("{flow:?}");
        for secret in ["abc", "YWxh", "first", "second"] {
            assert!(!shown.contains(secret), "{shown}");
        }
        assert_eq!(flow.request().fields.get(b"x-a"), Some(&b"1"[..]));
    }

    #[test]
    fn an_edit_keeps_what_it_could_not_see() {
        let (head, rules) = (head(), Rules::default());
        let mut edited: Vec<(Vec<u8>, Vec<u8>)> = redacted(&head.fields, &rules)
            .iter()
            .map(|(n, v)| (n.to_vec(), v.to_vec()))
            .collect();
        edited.retain(|(n, _)| n != b"X-A");
        edited[1].1 = b"mine".to_vec();
        let back = restore_secrets(&edited, &head.fields, &rules);
        let values: Vec<&[u8]> = back.iter().map(|(_, v)| v).collect();
        assert_eq!(values, [&b"h"[..], b"mine", b"Basic YWxhZGRpbjpvcGVu", b"c=second"]);
        let shown = redacted_target(head.target(), &rules);
        assert_eq!(restore_target(&shown, head.target(), &rules), head.target());
        assert_eq!(restore_target(b"/b", head.target(), &rules), b"/b");
    }
}
