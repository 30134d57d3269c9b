//! The WebSocket handshakes of a Worker, as a server and as a client. Its runtime does the framing.

use std::{
    io, mem,
    task::{Context, Poll, ready},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt, channel::oneshot, stream};
use qd_proxy_wire::{Framing, KnownHeader, RequestHead, ResponseHead, fields};
use qd_worker_model::{Body, Headers, NetworkError, Request, Response, Upgrade};
use tokio::io::ReadBuf;

use super::{
    Backend,
    codec::{self, Parser},
};
use crate::protocol::switch::{self, ACCEPT, KEY};

pub(super) const PROTOCOL: &[u8] = b"websocket";
/// The time for which a Worker's WebSocket to a host other than its origin may be silent.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
const VERSION: &[u8] = b"sec-websocket-version";
/// Never sent, because the runtime implements no extension.
const EXTENSIONS: &[u8] = b"sec-websocket-extensions";

pub(super) fn is_requested(head: &RequestHead) -> bool {
    head.fields
        .first(KnownHeader::Upgrade)
        .is_some_and(switch::is_websocket)
}

/// Returns the response to an invalid handshake, which replaces the Worker's 101.
pub(super) fn refusal(head: &RequestHead) -> Option<Response> {
    let (status, text) = if head.method() != b"GET" {
        (400, "invalid WebSocket handshake: expected the method GET\n")
    } else if head.fields.get(VERSION) != Some(b"13") {
        (426, "unsupported WebSocket version: expected 13\n")
    } else {
        return None;
    };
    Some(Response {
        status,
        reason: String::new(),
        headers: vec![(VERSION.into(), "13".into())],
        body: Body::Full(text.into()),
    })
}

/// A client's request for a WebSocket. The sender passes the client's bytes to the Worker once it has accepted.
pub(super) struct Handshake(oneshot::Sender<Body>);

impl Handshake {
    pub(super) fn new(backend: &Backend) -> (Handshake, Upgrade) {
        let (sender, body) = oneshot::channel();
        let incoming = stream::once(body).flat_map(|body| match body {
            Ok(Body::Stream { chunks, .. }) => chunks,
            _ => stream::empty().boxed(),
        });
        let mut stopping = backend.running.stopping.subscribe();
        let stopping = Box::pin(async move { drop(stopping.changed().await) });
        (Handshake(sender), Upgrade::new(incoming.boxed(), stopping))
    }

    /// Returns the head of the 101 response, and gives the Worker all that `parser` receives from now on.
    pub(super) fn complete(
        self,
        request: &RequestHead,
        headers: &Headers,
        parser: &mut Parser,
    ) -> Result<Vec<u8>, NetworkError> {
        let mut head = ResponseHead::new(101);
        codec::push_headers(headers, &mut head.fields)?;
        head.fields.remove_name(EXTENSIONS);
        let accept = switch::accept(request.fields.get(KEY).unwrap_or_default());
        head.fields.set(ACCEPT, accept.as_bytes());
        let mut text = Vec::new();
        head.write_line(&mut text);
        head.fields.write(&mut text);
        fields::line(&mut text, b"Connection", b"Upgrade");
        fields::line(&mut text, b"Upgrade", PROTOCOL);
        text.extend_from_slice(b"\r\n");
        let incoming = parser.body(Framing::UntilClose);
        let _ = self.0.send(incoming.map_err(|error| NetworkError(error.to_string()))?);
        Ok(text)
    }
}

/// A Worker's request for a WebSocket.
pub(super) struct Offer {
    key: String,
    frames: Body,
}

impl Offer {
    /// Turns a request into a handshake, and takes its body.
    pub(super) fn new(request: &mut Request) -> Offer {
        let key = STANDARD.encode(rand::random::<[u8; 16]>());
        let headers = &mut request.headers;
        headers.retain(|(name, _)| {
            ![KEY, VERSION, EXTENSIONS]
                .iter()
                .any(|own| name.eq_ignore_ascii_case(own))
        });
        headers.extend([(KEY.into(), key.clone().into()), (VERSION.into(), "13".into())]);
        let frames = mem::take(&mut request.body);
        Offer { key, frames }
    }

    /// Verifies the server's 101 response.
    pub(super) fn complete(self, head: &ResponseHead) -> io::Result<FrameReader> {
        let is_accepted = head.fields.get(ACCEPT) == Some(switch::accept(self.key.as_bytes()).as_bytes());
        if !is_accepted || head.fields.get(EXTENSIONS).is_some_and(|list| !list.is_empty()) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(FrameReader::new(Bytes::new(), self.frames))
    }
}

/// Yields a Worker's frames as the bytes that the proxy reads.
pub(super) struct FrameReader {
    data: Bytes,
    rest: Body,
}

impl FrameReader {
    pub(super) fn new(prefix: Bytes, rest: Body) -> FrameReader {
        FrameReader { data: prefix, rest }
    }

    /// Fills `buf`, or leaves it empty at the end.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.data.is_empty()
            && let Body::Stream { chunks, .. } = &mut self.rest
        {
            match ready!(chunks.poll_next_unpin(cx)) {
                Some(chunk) => self.data = chunk.map_err(io::Error::other)?,
                None => self.rest = Body::Empty,
            }
        }
        buf.put_slice(&self.data.split_to(self.data.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}
