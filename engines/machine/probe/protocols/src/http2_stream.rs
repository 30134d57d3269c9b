//! One HTTP/2 stream, and its meaning as an HTTP or gRPC operation.

use qd_core::Timestamp;

use crate::{
    HttpExchange, HttpMessage, Operation, Outcome, Protocol, UndecodedReason,
    framing::{append_up_to, big_endian},
    hpack::HeaderList,
};

/// The length of the prefix of a gRPC message.
pub(crate) const GRPC_PREFIX_BYTES: usize = 5;
const MAX_SHAPE_CHARS: usize = 512;
const GRPC_STATUSES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS \
    PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE \
    DATA_LOSS UNAUTHENTICATED";

/// One direction of a stream.
#[derive(Debug, Default)]
pub(crate) struct HalfStream {
    pub message: HttpMessage,
    pub wire_bytes: u64,
    /// Whether frames may be missing, so that further data does not continue the body.
    pub has_gap: bool,
    has_headers: bool,
    header_bytes: usize,
    /// The size of the first gRPC message with its prefix, if the body starts like one.
    first_message_bytes: Option<u64>,
}

impl HalfStream {
    pub(crate) fn add_data(&mut self, captured: &[u8], length: u64, body_limit: usize) {
        let message = &mut self.message;
        if !self.has_gap {
            if let (0, [0 | 1, 0, _, _, _, ..]) = (message.body_bytes, captured) {
                self.first_message_bytes = Some(big_endian(&captured[1..GRPC_PREFIX_BYTES]) + GRPC_PREFIX_BYTES as u64);
            }
            if message.body.len() as u64 == message.body_bytes {
                append_up_to(&mut message.body, captured, body_limit);
            }
        }
        message.body_bytes += length;
        self.has_headers = true;
    }

    fn has_several_messages(&self) -> bool {
        self.first_message_bytes
            .is_some_and(|first| self.message.body_bytes > first)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub id: u32,
    pub start: Timestamp,
    pub request: HalfStream,
    pub response: HalfStream,
    pub response_start: Option<Timestamp>,
    /// Whether the request's start was not seen, so that the duration is unknown.
    pub is_orphan: bool,
    /// The time of a gap in which the response may have ended.
    pub missed_at: Option<Timestamp>,
    /// The end of the response, if the gap can belong to no other stream.
    pub probable_end: Option<Timestamp>,
    pub undecoded: Option<UndecodedReason>,
    /// Whether the last frame of the response was a header block with unknown fields, which may hold a gRPC status.
    has_unknown_trailers: bool,
}

impl Stream {
    pub(crate) fn new(id: u32, start: Timestamp) -> Self {
        Self {
            id,
            start,
            ..Self::default()
        }
    }

    pub(crate) fn half(&mut self, is_client: bool) -> &mut HalfStream {
        if is_client {
            &mut self.request
        } else {
            &mut self.response
        }
    }

    pub(crate) fn add_headers(&mut self, is_client: bool, list: HeaderList, ends_stream: bool, time: Timestamp) {
        let status = list
            .fields
            .first()
            .filter(|field| field.0 == ":status")
            .map(|field| &field.1);
        if status.is_some_and(|status| status.starts_with('1')) {
            return;
        }
        if !is_client {
            self.response_start.get_or_insert(time);
            self.has_unknown_trailers = ends_stream && list.unknown > 0;
        }
        let half = self.half(is_client);
        if half.has_headers && ends_stream && status.is_none() {
            half.message.trailers = list.fields;
            half.message.unknown_headers += list.unknown;
            half.header_bytes += list.bytes;
        } else {
            // This replaces an informational response whose status was unknown.
            (half.message.headers, half.message.unknown_headers, half.header_bytes) =
                (list.fields, list.unknown, list.bytes);
        }
        half.has_headers = true;
    }

    pub(crate) fn is_grpc(&self) -> bool {
        let (request, response) = (&self.request.message, &self.response.message);
        match request.header("content-type").or(response.header("content-type")) {
            Some(media) => media.starts_with("application/grpc") && !media.starts_with("application/grpc-web"),
            None => {
                response.header("grpc-status").is_some()
                    || (request.unknown_headers > 0 && self.request.first_message_bytes == Some(request.body_bytes))
                    || (self.request.has_several_messages() && self.response.first_message_bytes.is_some())
            }
        }
    }

    fn waits_by_design(&self, is_grpc: bool) -> bool {
        let (request, response) = (&self.request.message, &self.response.message);
        let path = request.header(":path").unwrap_or_default();
        if self.is_orphan {
            return !response.is_complete;
        }
        if !is_grpc {
            return request.header(":method") == Some("CONNECT")
                || path
                    .split(['?', '&'])
                    .any(|parameter| matches!(parameter, "watch=true" | "watch=1" | "follow=true"))
                || response
                    .header("content-type")
                    .is_some_and(|media| media.starts_with("text/event-stream"));
        }
        let method = path.rsplit('/').next().unwrap_or_default();
        // A unary call ends right after its one message.
        let is_left_open = self.response.first_message_bytes == Some(response.body_bytes) && !response.is_complete;
        let is_bidirectional = self.response_start.is_some() && !request.is_complete && !response.is_complete;
        is_bidirectional
            || self.request.has_several_messages()
            || self.response.has_several_messages()
            || (is_left_open && !self.response.has_gap)
            || method.starts_with("Watch")
            || method.starts_with("Stream")
    }

    /// Returns the operation without its result or messages.
    fn summary(&self) -> Operation {
        let is_grpc = self.is_grpc();
        let request = &self.request.message;
        let path = request.header(":path").and_then(|path| path.split(['?', '#']).next());
        let shape = match (request.header(":method"), path) {
            (_, Some(path)) if is_grpc => Some(path.to_owned()),
            (Some(method), Some(path)) => Some(format!("{method} {path}")),
            (Some("CONNECT"), None) => Some("CONNECT".to_owned()),
            _ => None,
        };
        let has_unknown = request.unknown_headers > 0 || self.response.message.unknown_headers > 0;
        Operation {
            shape: shape.map(|shape| {
                shape
                    .chars()
                    .filter(|c| !c.is_control())
                    .take(MAX_SHAPE_CHARS)
                    .collect()
            }),
            request_bytes: self.request.wire_bytes,
            response_bytes: self.response.wire_bytes,
            waits_by_design: self.waits_by_design(is_grpc),
            undecoded: self
                .undecoded
                .or(has_unknown.then_some(UndecodedReason::UnknownHeaders)),
            ..Operation::new(if is_grpc { Protocol::Grpc } else { Protocol::Http2 }, self.start)
        }
    }

    pub(crate) fn to_pending(&self) -> Operation {
        let head = |half: &HalfStream| HttpMessage {
            headers: half.message.headers.clone(),
            trailers: Vec::new(),
            body: Vec::new(),
            ..half.message
        };
        let exchange = HttpExchange {
            stream_id: self.id,
            request: head(&self.request),
            response: head(&self.response),
            response_start: self.response_start,
        };
        Operation {
            http: Some(Box::new(exchange)),
            ..self.summary()
        }
    }

    fn result(&self, is_grpc: bool) -> (Outcome, Option<String>) {
        let response = &self.response.message;
        let number = |name| response.header(name).and_then(|value| value.parse::<u16>().ok());
        if let Some(code) = number("grpc-status") {
            let name = GRPC_STATUSES
                .split(' ')
                .nth(code.into())
                .map_or_else(|| code.to_string(), str::to_owned);
            return (if code == 0 { Outcome::Succeeded } else { Outcome::Failed }, Some(name));
        }
        let Some(status) = number(":status") else {
            return (Outcome::Unknown, None);
        };
        let may_be_grpc = response.header("content-type").is_none()
            && self
                .request
                .message
                .header(":method")
                .is_none_or(|method| method == "POST");
        let outcome = match status {
            200 if is_grpc && response.is_complete && !self.has_unknown_trailers => {
                return (Outcome::Failed, Some("no grpc-status".to_owned()));
            }
            200 if is_grpc || (may_be_grpc && (self.has_unknown_trailers || !response.is_complete)) => {
                return (Outcome::Unknown, None);
            }
            _ if is_grpc || status >= 500 => Outcome::Failed,
            _ if response.is_complete || self.missed_at.is_some() => Outcome::Succeeded,
            _ => Outcome::Unknown,
        };
        (outcome, Some(status.to_string()))
    }

    /// Ends the stream. `abort` is the status of an end without a complete response.
    pub(crate) fn into_operation(self, end: Option<Timestamp>, abort: Option<&str>) -> Operation {
        let mut operation = self.summary();
        (operation.outcome, operation.status) = self.result(operation.protocol == Protocol::Grpc);
        let end = if self.missed_at.is_some() {
            self.probable_end
        } else {
            end
        };
        if let (Some(status), Some(end), None) = (abort, end, self.missed_at) {
            operation.abort(status, end);
        }
        if self.missed_at.is_some() || self.request.has_gap || self.response.has_gap {
            operation.undecoded = self.undecoded.or(Some(UndecodedReason::MissingBytes));
        }
        operation.duration = end.filter(|_| !self.is_orphan).map(|end| end.since(self.start));
        operation.http = Some(Box::new(HttpExchange {
            stream_id: self.id,
            request: self.request.message,
            response: self.response.message,
            response_start: self.response_start,
        }));
        operation
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let held = |half: &HalfStream| half.header_bytes + half.message.body.capacity();
        size_of::<Self>() + held(&self.request) + held(&self.response)
    }
}
