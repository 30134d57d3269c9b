//! The text form in which a flow passes from the probe's process to the session.

use std::{net::SocketAddr, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use qd_core::Timestamp;
use qd_proxy_policy::{Class, GrpcCode};
use qd_proxy_telemetry::{Flow, Message, flow::FlowProtocol};
use serde::{Deserialize, Serialize};

use crate::{Observation, ObservedFlow};

const PROTOCOLS: [FlowProtocol; 4] = [
    FlowProtocol::Http1,
    FlowProtocol::WebSocket,
    FlowProtocol::Http2,
    FlowProtocol::Tcp,
];

#[derive(Serialize, Deserialize)]
struct EncodedMessage {
    headers: Vec<(String, Vec<u8>)>,
    trailers: Vec<(String, Vec<u8>)>,
    body_length: usize,
    size: u64,
}

/// The fields that the reassembler sets. The two bodies follow it.
#[derive(Serialize, Deserialize)]
struct EncodedFlow {
    id: u64,
    started: Timestamp,
    /// An index into [`PROTOCOLS`].
    protocol: usize,
    grpc: Option<u16>,
    method: String,
    scheme: String,
    host: String,
    path: String,
    messages: [EncodedMessage; 2],
    status: Option<u16>,
    duration: Option<Duration>,
    endpoint: String,
    is_failure: Option<bool>,
    tls: Option<String>,
    src: Option<SocketAddr>,
    error: String,
    observation: Observation,
}

impl ObservedFlow {
    /// Returns the whole flow as base64. The format is private to one version of the program.
    #[must_use]
    pub fn encode(self) -> String {
        let (flow, mut bodies) = (self.flow, Vec::new());
        let messages = [flow.request, flow.response].map(|message| {
            bodies.extend_from_slice(&message.body);
            EncodedMessage {
                headers: message.headers,
                trailers: message.trailers,
                body_length: message.body.len(),
                size: message.size,
            }
        });
        let encoded = EncodedFlow {
            id: flow.id,
            started: flow.started,
            protocol: PROTOCOLS
                .iter()
                .position(|protocol| *protocol == flow.spoken)
                .unwrap_or(0),
            grpc: flow.grpc.map(|code| code.0),
            method: flow.method,
            scheme: flow.scheme,
            host: flow.host,
            path: flow.path,
            messages,
            status: flow.status,
            duration: flow.duration,
            endpoint: flow.endpoint,
            is_failure: flow.class.map(|class| class == Class::Failure),
            tls: flow.tls,
            src: flow.src,
            error: flow.error,
            observation: self.observation,
        };
        STANDARD.encode([postcard::to_vec(&encoded).unwrap_or_default(), bodies].concat())
    }

    /// Reads the result of [`ObservedFlow::encode`].
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let bytes = STANDARD.decode(text).ok()?;
        let (encoded, mut bodies) = postcard::take_from_bytes::<EncodedFlow>(&bytes).ok()?;
        let [request, response] = encoded.messages.map(|message| {
            Some(Message {
                headers: message.headers,
                trailers: message.trailers,
                body: bodies.split_off(..message.body_length)?.to_vec(),
                size: message.size,
            })
        });
        let flow = Flow {
            id: encoded.id,
            started: encoded.started,
            spoken: *PROTOCOLS.get(encoded.protocol)?,
            grpc: encoded.grpc.map(GrpcCode),
            method: encoded.method,
            scheme: encoded.scheme,
            host: encoded.host,
            path: encoded.path,
            request: request?,
            status: encoded.status,
            response: response?,
            duration: encoded.duration,
            endpoint: encoded.endpoint,
            class: encoded
                .is_failure
                .map(|is_failure| if is_failure { Class::Failure } else { Class::Success }),
            tls: encoded.tls,
            src: encoded.src,
            error: encoded.error,
            ..Flow::default()
        };
        let observation = encoded.observation;
        Some(Self { flow, observation })
    }
}
