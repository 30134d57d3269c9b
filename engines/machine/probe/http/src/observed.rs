//! The output of a [`TrafficProbe`](crate::TrafficProbe): operations of any protocol, with their process and addresses.

use std::time::Duration;

use qd_probe_protocols::{HttpExchange, HttpMessage, Operation, Outcome, Protocol};
use qd_proxy_policy::{Class, GrpcCode};
use qd_proxy_telemetry::{Flow, Message, flow::FlowProtocol};

use crate::{Address, Incomplete, Observation, ObservedFlow, Role, exchange::elapsed};

/// A request and its response, as one process saw them. If both ends are traced, each reports its own.
#[derive(Debug, Clone, Default)]
pub struct ObservedOperation {
    /// The summary. For HTTP/1, as for HTTP/2, `shape` is the method and the path without its query, neither folded nor
    /// redacted. `http` is always `None`, since `flow` has the messages.
    pub operation: Operation,
    /// The messages of an HTTP/1, HTTP/2 or gRPC request that has ended, not redacted.
    pub flow: Option<Box<ObservedFlow>>,
    /// The process, in the probe's pid namespace.
    pub pid: u32,
    /// The part that the process played.
    pub role: Role,
    /// The client's address. That of a unix socket has none.
    pub client: Option<Address>,
    /// The server's address, as the process's network or mount namespace has it.
    pub server: Option<Address>,
    /// Whether it was decoded from OpenSSL's plaintext.
    pub is_tls: bool,
}

impl ObservedOperation {
    pub(crate) fn new(operation: Operation, pid: u32, role: Role, [local, peer]: [&Option<Address>; 2]) -> Self {
        let (client, server) = match role {
            Role::Server => (peer.clone(), local.clone()),
            Role::Client => (local.clone(), peer.clone()),
        };
        Self {
            operation,
            flow: None,
            pid,
            role,
            client,
            server,
            is_tls: false,
        }
    }

    pub(crate) fn from_http1(observed: ObservedFlow) -> Self {
        let ObservedFlow { flow, observation } = &observed;
        Self {
            operation: summarize(flow),
            pid: observation.pid,
            role: observation.role,
            client: flow.src.map(Address::Tcp),
            server: match flow.endpoint.strip_prefix("unix:") {
                Some(path) => Some(Address::Unix(path.to_owned())),
                None => flow.endpoint.parse().ok().map(Address::Tcp),
            },
            is_tls: flow.tls.is_some(),
            flow: Some(Box::new(observed)),
        }
    }

    /// Returns a flow with the times, sizes, addresses and result, but without a method, a path or messages.
    #[must_use]
    pub fn to_bare_flow(&self) -> ObservedFlow {
        let operation = &self.operation;
        let incomplete = match (operation.outcome, &operation.status, operation.duration) {
            (Outcome::Failed, None, _) => Some(Incomplete::NoResponse),
            (Outcome::Unknown, _, None) => Some(Incomplete::Unfinished),
            _ => None,
        };
        let code = operation
            .status
            .as_deref()
            .filter(|_| operation.outcome == Outcome::Failed);
        let message = |size| Message {
            size,
            ..Message::default()
        };
        let flow = Flow {
            started: operation.start,
            spoken: FlowProtocol::Tcp,
            duration: operation.duration,
            request: message(operation.request_bytes),
            response: message(operation.response_bytes),
            endpoint: self.server.as_ref().map(Address::to_string).unwrap_or_default(),
            src: match self.client {
                Some(Address::Tcp(address)) => Some(address),
                _ => None,
            },
            class: match operation.outcome {
                Outcome::Succeeded => Some(Class::Success),
                Outcome::Failed => Some(Class::Failure),
                Outcome::Unknown => None,
            },
            tls: self.is_tls.then(|| "yes".to_owned()),
            error: code
                .or(incomplete.map(Incomplete::as_str))
                .unwrap_or_default()
                .to_owned(),
            ..Flow::default()
        };
        let observation = Observation {
            role: self.role,
            pid: self.pid,
            incomplete,
            ..Observation::default()
        };
        ObservedFlow { flow, observation }
    }

    /// Moves the messages of an HTTP/2 stream from the operation into a flow.
    pub(crate) fn with_http2_flow(mut self) -> Self {
        let exchange = self.operation.http.take();
        self.flow = exchange.map(|exchange| Box::new(self.http2_flow(*exchange)));
        self
    }

    fn http2_flow(&self, exchange: HttpExchange) -> ObservedFlow {
        let ObservedFlow {
            mut flow,
            mut observation,
        } = self.to_bare_flow();
        let (request, response) = (exchange.request, exchange.response);
        let header = |name| request.header(name).map(str::to_owned);
        flow.spoken = FlowProtocol::Http2;
        flow.method = header(":method").unwrap_or_default();
        flow.path = header(":path").unwrap_or_default();
        flow.scheme = if self.is_tls { "https" } else { "http" }.to_owned();
        let address = matches!(self.server, Some(Address::Tcp(_))).then(|| flow.endpoint.clone());
        flow.host = header(":authority")
            .or_else(|| header("host"))
            .or(address)
            .unwrap_or_default();
        flow.status = response.header(":status").and_then(|status| status.parse().ok());
        flow.grpc = response
            .header("grpc-status")
            .and_then(|code| GrpcCode::parse(code.as_bytes()));
        // As in HTTP/1, a status is not repeated as the error.
        if flow.error.parse().ok() == flow.status && flow.status.is_some() {
            flow.error.clear();
        }
        observation.waiting = exchange.response_start.map(|time| elapsed(flow.started, time));
        observation.is_request_partial = !request.is_complete;
        (flow.request, flow.response) = (to_message(request), to_message(response));
        ObservedFlow { flow, observation }
    }
}

fn to_message(message: HttpMessage) -> Message {
    let convert = |fields: Vec<(String, String)>| {
        let regular = fields.into_iter().filter(|(name, _)| !name.starts_with(':'));
        regular.map(|(name, value)| (name, value.into_bytes())).collect()
    };
    Message {
        headers: convert(message.headers),
        trailers: convert(message.trailers),
        body: message.body,
        size: message.body_bytes,
    }
}

/// Returns the operation of an HTTP/1 flow. Its sizes are those of the bodies.
pub(crate) fn summarize(flow: &Flow) -> Operation {
    let mut operation = Operation::new(Protocol::Http1, flow.started);
    let path = flow.path.split('?').next().unwrap_or_default();
    operation.shape = Some(format!("{} {path}", flow.method));
    operation.duration = flow.duration;
    operation.outcome = match flow.class {
        Some(Class::Success) => Outcome::Succeeded,
        Some(Class::Failure) => Outcome::Failed,
        None => Outcome::Unknown,
    };
    operation.status = flow.status.map(|status| status.to_string());
    (operation.request_bytes, operation.response_bytes) = (flow.request.size, flow.response.size);
    let content_type = flow.response.header("content-type").unwrap_or_default();
    operation.waits_by_design = content_type.starts_with(b"text/event-stream");
    operation
}

/// Totals since a probe started. Between two readings, a rate is the count divided by the increase of `observed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Coverage {
    /// The time since the start.
    pub elapsed: Duration,
    /// The part of it in which the probe was not paused by its budget.
    pub observed: Duration,
}
