//! Converts between the proxy's HTTP/1 bytes and the messages of a Worker, in both directions.

use std::{
    fmt::Write as _,
    io,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, channel::mpsc, stream::BoxStream};
use qd_proxy_wire::{DecodeStep, Decoder, Fields, Framing, KnownHeader, Limits, Scan, fields, rules};
use qd_worker_model::{Body, Headers, NetworkError};
use tokio::io::ReadBuf;

/// The proxy has checked every head against its own limits already.
pub(super) const LIMITS: Limits = Limits {
    head_bytes: 16 << 20,
    fields: usize::MAX,
};
/// Writes, of about 64 KiB at most, that may wait for the Worker.
const QUEUED_CHUNKS: usize = 2;

/// Copies fields for a Worker, into one allocation.
pub(super) fn to_headers(fields: &Fields) -> Headers {
    let mut text = BytesMut::with_capacity(fields.iter().map(|(name, value)| name.len() + value.len()).sum());
    let mut copy = |part: &[u8]| {
        text.extend_from_slice(part);
        text.split().freeze()
    };
    let end_to_end = fields
        .iter_known()
        .filter(|(known, ..)| !matches!(known, KnownHeader::Connection | KnownHeader::Te));
    end_to_end.map(|(_, name, value)| (copy(name), copy(value))).collect()
}

/// Appends a Worker's headers, without hop-by-hop fields. Fails on one that could not be parsed again.
pub(super) fn push_headers(headers: &Headers, to: &mut Fields) -> Result<(), NetworkError> {
    for (name, value) in headers {
        if !fields::is_name(name) || !fields::is_value(value) {
            return Err(NetworkError(format!("invalid header `{}`", name.escape_ascii())));
        }
        to.push(name, value);
    }
    rules::strip_response(to);
    Ok(())
}

/// Returns the framing that a body needs.
pub(super) fn framing(body: &Body) -> Framing {
    match body {
        Body::Full(data) if !data.is_empty() => Framing::Length(data.len() as u64),
        Body::Stream { length: None, .. } => Framing::Chunked,
        Body::Stream {
            length: Some(n @ 1..), ..
        } => Framing::Length(*n),
        _ => Framing::None,
    }
}

/// Splits the bytes that the proxy writes into heads and bodies.
pub(super) struct Parser {
    buffer: BytesMut,
    scan: Scan,
    decoder: Decoder,
    /// Carries the current body, and then `None`. Without a sender the body is discarded.
    sender: Option<mpsc::Sender<Option<Bytes>>>,
}

impl Parser {
    pub(super) fn new() -> Parser {
        Parser {
            buffer: BytesMut::new(),
            scan: Scan::default(),
            decoder: Decoder::new(Framing::None),
            sender: None,
        }
    }

    pub(super) fn is_in_body(&self) -> bool {
        !self.decoder.is_over()
    }

    /// Takes all of `data`, once the reader of the current body has room for it.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<()>> {
        if let Some(sender) = &mut self.sender
            && ready!(sender.poll_ready(cx)).is_err()
        {
            self.sender = None;
        }
        self.buffer.extend_from_slice(data);
        if self.is_in_body() {
            let data = self.decode()?;
            self.send(data);
        }
        Poll::Ready(Ok(()))
    }

    /// Returns the next head, if it is complete. [`Parser::body`] must follow.
    pub(super) fn head(&mut self) -> io::Result<Option<BytesMut>> {
        if self.is_in_body() {
            return Ok(None);
        }
        let end = self.scan.find(&self.buffer, &LIMITS).map_err(io::Error::other)?;
        Ok(end.map(|end| {
            self.scan = Scan::default();
            self.buffer.split_to(end)
        }))
    }

    /// Returns the body after a head. It is a stream only if a part of it is still to be written.
    pub(super) fn body(&mut self, framing: Framing) -> io::Result<Body> {
        if framing == Framing::None {
            return Ok(Body::Empty);
        }
        self.decoder = Decoder::new(framing);
        let length = self.decoder.remaining();
        let data = self.decode()?;
        if !self.is_in_body() {
            return Ok(Body::Full(data));
        }
        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
        self.sender = Some(sender);
        self.send(data);
        let chunks = futures::stream::unfold(Some(receiver), |receiver| async {
            let mut receiver = receiver?;
            match receiver.next().await {
                Some(chunk) => Some((Ok(chunk?), Some(receiver))),
                None => Some((Err(NetworkError("the body was interrupted".to_owned())), None)),
            }
        });
        let chunks = chunks.fuse().boxed();
        Ok(Body::Stream { length, chunks })
    }

    /// Fails the current body for its reader, and discards the rest of it.
    pub(super) fn abandon_body(&mut self) {
        self.sender = None;
    }

    /// Removes the buffered part of the body, without its framing. Trailers are dropped.
    fn decode(&mut self) -> io::Result<Bytes> {
        let mut data = BytesMut::new();
        while let DecodeStep::Data(n) = self
            .decoder
            .decode(&mut self.buffer, &LIMITS)
            .map_err(io::Error::other)?
        {
            data.unsplit(self.buffer.split_to(n));
            self.decoder.taken(n);
        }
        Ok(data.freeze())
    }

    fn send(&mut self, data: Bytes) {
        let Some(mut sender) = self.sender.take() else { return };
        // These fail only if the reader is gone: the sender was ready, and a clone has a slot of its own.
        if !data.is_empty() {
            let _ = sender.try_send(Some(data));
        }
        if self.is_in_body() {
            self.sender = Some(sender);
        } else {
            let _ = sender.clone().try_send(None);
        }
    }
}

/// Yields a Worker's message as the bytes that the proxy reads.
#[derive(Default)]
pub(super) struct Serializer {
    /// Heads and framing, which precede `data`.
    pub(super) text: BytesMut,
    data: Bytes,
    chunks: Option<BoxStream<'static, Result<Bytes, NetworkError>>>,
    /// The bytes that the stream still owes; `None` for chunked framing.
    remaining: Option<u64>,
    /// The chunk that completes a known length. It waits for the stream's end, so that a failure stays visible.
    last: Bytes,
    is_in_chunk: bool,
    failure: Option<NetworkError>,
}

impl Serializer {
    /// Queues a body in its [`framing`].
    pub(super) fn set_body(&mut self, body: Body) {
        match body {
            Body::Empty | Body::Stream { length: Some(0), .. } => {}
            Body::Full(data) => self.data = data,
            Body::Stream { length, chunks } => (self.remaining, self.chunks) = (length, Some(chunks)),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.text.is_empty() && self.data.is_empty() && self.chunks.is_none() && self.failure.is_none()
    }

    /// Fills `buf`. An error follows the data that preceded it. While idle, it is pending and registers no waker.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<(), NetworkError>> {
        let room = buf.remaining();
        loop {
            for part in [&mut self.text as &mut dyn Buf, &mut self.data] {
                let n = part.remaining().min(buf.remaining());
                buf.put_slice(&part.chunk()[..n]);
                part.advance(n);
            }
            let Some(chunks) = self.chunks.as_mut().filter(|_| buf.remaining() > 0) else {
                break;
            };
            let Poll::Ready(next) = chunks.poll_next_unpin(cx) else {
                break;
            };
            if let Err(error) = next.transpose().and_then(|chunk| self.queue(chunk)) {
                (self.chunks, self.failure) = (None, Some(error));
            }
        }
        if buf.remaining() < room {
            return Poll::Ready(Ok(()));
        }
        self.failure
            .clone()
            .map_or(Poll::Pending, |error| Poll::Ready(Err(error)))
    }

    /// Queues a chunk, or the end of the stream.
    fn queue(&mut self, chunk: Option<Bytes>) -> Result<(), NetworkError> {
        let mismatch = |how| NetworkError(format!("the body is {how} than its declared length"));
        if chunk.is_none() {
            self.chunks = None;
        }
        match (chunk, self.remaining) {
            (Some(chunk), _) if chunk.is_empty() => {}
            (Some(chunk), Some(remaining)) => {
                let remaining = remaining.checked_sub(chunk.len() as u64);
                self.remaining = Some(remaining.ok_or_else(|| mismatch("longer"))?);
                *(if remaining == Some(0) {
                    &mut self.last
                } else {
                    &mut self.data
                }) = chunk;
            }
            (None, Some(0)) => self.data = std::mem::take(&mut self.last),
            (None, Some(_)) => return Err(mismatch("shorter")),
            (chunk, None) => {
                let previous_end = if self.is_in_chunk { "\r\n" } else { "" };
                self.is_in_chunk = chunk.is_some();
                let _ = match &chunk {
                    Some(chunk) => write!(self.text, "{previous_end}{:x}\r\n", chunk.len()),
                    None => write!(self.text, "{previous_end}0\r\n\r\n"),
                };
                self.data = chunk.unwrap_or_default();
            }
        }
        Ok(())
    }
}
