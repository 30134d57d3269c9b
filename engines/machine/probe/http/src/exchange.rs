//! A request that is being matched with its response.

use std::time::Duration;

use qd_core::Timestamp;
use qd_proxy_policy::{Class, class};
use qd_proxy_telemetry::{Flow, Message, flow::FlowProtocol};
use qd_proxy_wire::{RequestHead, ResponseHead, Version};

use crate::{Address, Incomplete, Observation, ObservedFlow, Role, stream::owned_fields};

/// The approximate memory of a header beyond its text.
const FIELD_OVERHEAD: usize = 80;

/// Returns the time between two timestamps, or zero if they are out of order.
pub(crate) fn elapsed(from: Timestamp, to: Timestamp) -> Duration {
    Duration::from_nanos(u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0))
}

#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) flow: Flow,
    pub(crate) observation: Observation,
    pub(crate) is_request_done: bool,
    pub(crate) is_response_done: bool,
    /// Whether the match with the next response rests on the absence of pipelining, not on counting.
    pub(crate) is_assumed: bool,
    /// The time of the last byte of the response so far.
    pub(crate) last_response_time: Timestamp,
    head_bytes: usize,
}

impl Exchange {
    pub(crate) fn new(head: &RequestHead, started: Timestamp, role: Role, pid: u32) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let target = text(head.target());
        // A request to a forward proxy has an absolute target.
        let absolute = target.strip_prefix("http://").map(|rest| {
            let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            let slash = if path.starts_with('/') { "" } else { "/" };
            (host.to_owned(), format!("{slash}{path}"))
        });
        let (host, path) = absolute.unwrap_or_else(|| (head.host().map(text).unwrap_or_default(), target));
        Self {
            flow: Flow {
                started,
                method: text(head.method()),
                host,
                path,
                request: Message {
                    headers: owned_fields(&head.fields),
                    ..Message::default()
                },
                ..Flow::default()
            },
            observation: Observation {
                role,
                pid,
                is_http10: head.version == Version::Http10,
                ..Observation::default()
            },
            is_request_done: false,
            is_response_done: false,
            is_assumed: false,
            last_response_time: started,
            head_bytes: head.fields.memory() + head.fields.len() * FIELD_OVERHEAD,
        }
    }

    pub(crate) fn set_response(&mut self, head: &ResponseHead, time: Timestamp) {
        self.flow.status = Some(head.status);
        self.flow.response.headers = owned_fields(&head.fields);
        self.observation.waiting = Some(elapsed(self.flow.started, time));
        self.head_bytes += head.fields.memory() + head.fields.len() * FIELD_OVERHEAD;
        let upgrade = head.fields.get(b"upgrade").unwrap_or_default();
        if head.status == 101 && upgrade.eq_ignore_ascii_case(b"websocket") {
            self.flow.spoken = FlowProtocol::WebSocket;
        }
    }

    pub(crate) fn is_awaiting_head(&self) -> bool {
        !self.is_response_done && self.flow.status.is_none()
    }

    /// Stops waiting for the rest of the response.
    pub(crate) fn abandon(&mut self, reason: Incomplete) {
        if !self.is_response_done {
            (self.is_response_done, self.observation.incomplete) = (true, Some(reason));
        }
    }

    /// Takes back a response that has turned out to belong to an earlier request.
    pub(crate) fn unmatch(&mut self) {
        (self.flow.status, self.flow.response) = (None, Message::default());
        (self.observation.waiting, self.observation.incomplete) = (None, Some(Incomplete::Unmatched));
    }

    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.head_bytes + self.flow.request.body.capacity() + self.flow.response.body.capacity()
    }

    pub(crate) fn into_flow(self, local: Option<&Address>, peer: Option<&Address>, is_tls: bool) -> ObservedFlow {
        let (mut flow, observation) = (self.flow, self.observation);
        let (client, server) = match observation.role {
            Role::Server => (peer, local),
            Role::Client => (local, peer),
        };
        if let Some(Address::Tcp(address)) = client {
            flow.src = Some(*address);
        }
        flow.endpoint = server.map(Address::to_string).unwrap_or_default();
        if flow.host.is_empty() && matches!(server, Some(Address::Tcp(_))) {
            flow.host.clone_from(&flow.endpoint);
        }
        flow.scheme = if is_tls { "https" } else { "http" }.to_owned();
        flow.tls = is_tls.then(|| "yes".to_owned());
        let is_failure = observation.incomplete.is_some_and(Incomplete::is_failure);
        if is_failure || observation.incomplete.is_none() {
            flow.duration = Some(elapsed(flow.started, self.last_response_time));
        }
        flow.class = if is_failure {
            Some(Class::Failure)
        } else {
            flow.status.map(class::of_http)
        };
        observation
            .incomplete
            .map_or("", Incomplete::as_str)
            .clone_into(&mut flow.error);
        ObservedFlow { flow, observation }
    }
}
