//! Converts a captured flow to the record that filters, exports and panes use.

use std::{sync::OnceLock, time::UNIX_EPOCH};

use qd_core::{Bytes, Timestamp, ValueRef};
use qd_proxy_policy::Class;
use qd_proxy_telemetry::{
    Flow as FlowRecord, Message,
    export::redacted_value,
    flow::{BodySide, FlowProtocol, Notes, Texts},
};
use qd_proxy_wire::Fields;

use crate::observe::flow::{Body, Flow};

/// The redacted parts of a request by which flows are grouped.
#[derive(Debug, Clone)]
pub struct RequestTarget {
    /// The method.
    pub method: String,
    /// The requested host, with its port.
    pub host: String,
    /// The path without its query.
    pub path: String,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn some(text: Option<&str>) -> Option<ValueRef<'_>> {
    text.filter(|t| !t.is_empty()).map(ValueRef::Str)
}

fn lines(fields: &Fields) -> Vec<(String, Vec<u8>)> {
    fields.iter().map(|(n, v)| (text(n), v.to_vec())).collect()
}

fn message(head: Option<&Fields>, trailers: Option<&Fields>, body: &Body) -> Message {
    Message {
        headers: head.map(lines).unwrap_or_default(),
        trailers: trailers.map(lines).unwrap_or_default(),
        body: body.data.clone(),
        size: body.length,
    }
}

/// Filter input that parses a flow's heads only if a field needs them.
pub(crate) struct LazyRecord<'f> {
    flow: &'f Flow,
    record: OnceLock<FlowRecord>,
}

impl<'f> LazyRecord<'f> {
    pub(crate) fn new(flow: &'f Flow) -> LazyRecord<'f> {
        LazyRecord {
            flow,
            record: OnceLock::new(),
        }
    }

    pub(crate) fn to_record(&self) -> &FlowRecord {
        self.record.get_or_init(|| self.flow.to_record())
    }
}

impl qd_core::Fields for LazyRecord<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        self.flow.field(name).unwrap_or_else(|| self.to_record().field(name))
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.to_record().search(found)
    }
}

impl Flow {
    /// Returns a filter field that needs no head parsing, or `None` if [`Flow::to_record`] is needed.
    pub fn field(&self, name: &str) -> Option<Option<ValueRef<'_>>> {
        let end = self.end()?;
        Some(match name {
            "status" => self.status().map(|s| ValueRef::Uint(s.into())),
            "duration" => Some(ValueRef::Duration(end.timings.end)),
            "size" => self.status().map(|_| ValueRef::Bytes(Bytes(end.response_body.length))),
            "request.size" => Some(ValueRef::Bytes(Bytes(end.request_body.length))),
            "route" => some(end.route.as_deref()),
            "endpoint" | "dst" => some(end.endpoint.as_deref()),
            "cache" => some(self.cache()),
            "error" => some(end.fault.as_ref().map(|(word, _)| *word)),
            "retry" => Some(ValueRef::Uint(end.attempts.saturating_sub(1).into())),
            _ => return None,
        })
    }

    /// Returns the method, host and path. It costs less than [`Flow::request`], which redacts every header.
    pub fn target(&self) -> RequestTarget {
        let (head, rules) = (self.secret(), self.rules());
        RequestTarget {
            method: text(head.method()),
            host: text(&redacted_value(b"host", head.host().unwrap_or_default(), &rules)),
            path: text(&redacted_value(b"", head.path(), &rules)),
        }
    }

    /// Returns the wall-clock start time.
    pub fn started(&self) -> Timestamp {
        Timestamp(0).after(self.at().duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Returns an owned copy of the flow so far, with redacted heads.
    pub fn to_record(&self) -> FlowRecord {
        let (request, response) = (self.request(), self.response());
        // The flow cannot end while this lock is held.
        let live = self.live.lock();
        let end = self.end();
        let bodies = match end {
            Some(end) => [&end.request_body, &end.response_body].map(|body| (body, body.stream.as_ref())),
            None => live.bodies.each_ref().map(|live| (&live.body, live.log())),
        };
        let grpc = self.grpc_status().map(qd_proxy_policy::GrpcCode);
        let fault = end.and_then(|e| e.fault.as_ref());
        let name = |name: Option<&std::sync::Arc<str>>| name.map(|n| n.to_string()).unwrap_or_default();
        let class = end.map(|end| match end.failed {
            true => Class::Failure,
            false => Class::Success,
        });
        let mut record = FlowRecord {
            id: self.id,
            started: self.started(),
            spoken: match (self.status(), self.version) {
                (_, "TCP") => FlowProtocol::Tcp,
                (Some(101), _) => FlowProtocol::WebSocket,
                _ if live.is_websocket => FlowProtocol::WebSocket,
                (_, "HTTP/2.0") => FlowProtocol::Http2,
                (_, "HTTP/3.0") => FlowProtocol::Http3,
                _ => FlowProtocol::Http1,
            },
            method: text(request.method()),
            scheme: if self.tls { "https" } else { "http" }.to_owned(),
            host: request.host().map(text).unwrap_or_default(),
            path: text(request.target()),
            request: message(Some(&request.fields), self.request_trailers(), bodies[0].0),
            status: self.status(),
            response: message(response.map(|r| &r.fields), self.response_trailers(), bodies[1].0),
            duration: end.map(|e| e.timings.end),
            route: name(end.map_or(&live.route, |e| &e.route).as_ref()),
            endpoint: name(end.map_or(&live.endpoint, |e| &e.endpoint).as_ref()),
            grpc,
            class,
            retries: end.map_or(0, |e| e.attempts.saturating_sub(1)),
            tls: self.tls.then(|| "yes".to_owned()),
            src: self.client,
            error: fault.map(|(word, _)| (*word).to_owned()).unwrap_or_default(),
            notes: Notes {
                replay: self.replay_of.is_some(),
                ..Notes::default()
            },
            texts: Texts::with_cache(self.cache()),
        };
        for (side, (body, log)) in BodySide::ALL.into_iter().zip(bodies) {
            if let Some(log) = log {
                record.set_stream(side, std::sync::Arc::clone(log));
            }
            if body.is_unfinished {
                record.set_unfinished(side);
            }
        }
        record
    }
}
