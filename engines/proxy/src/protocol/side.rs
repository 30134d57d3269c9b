//! Protocol-independent body streaming.
//!
//! [`poll_pump`] moves data and trailers from a [`Source`] to a [`Sink`], never more than the sink can take. [`H1`] is
//! an HTTP/1 connection or tunnel, and [`H2`] an HTTP/2 stream to an upstream.

use std::{
    io,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream};
use qd_proxy_wire::{BodyError, DecodeStep, Decoder, Fields, Framing, Limits, body, rules};

use crate::{
    net::io::Conn,
    protocol::{splice, translate},
};

#[derive(Debug)]
pub(crate) enum Filled {
    /// This many bytes are available.
    Data(usize),
    /// Nothing more; trailers come with the end.
    End(Option<Box<Fields>>),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error("{0}")]
    Body(#[from] BodyError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the stream was reset: {0}")]
    Reset(Reason),
    #[error("{0}")]
    H2(h2::Error),
    #[error("the body is longer than its Content-Length")]
    TooLong,
}

impl From<h2::Error> for TransferError {
    fn from(e: h2::Error) -> TransferError {
        match e.reason() {
            Some(reason) if e.is_reset() => TransferError::Reset(reason),
            _ => TransferError::H2(e),
        }
    }
}

pub(crate) trait Source {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>>;
    fn front(&self) -> &[u8];
    fn consume(&mut self, n: usize);
    fn take(&mut self, n: usize) -> Bytes;
    /// Returns the HTTP/1 connection, if the rest of the body comes from it unchanged and is not copied elsewhere.
    fn direct_source(&mut self) -> Option<&mut H1> {
        None
    }
}

pub(crate) trait Sink {
    /// Waits for capacity and returns it in bytes.
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, TransferError>>;
    /// Moves `n` bytes from the source. `n` must not exceed the capacity.
    fn put(&mut self, from: &mut dyn Source, n: usize) -> Result<(), TransferError>;
    /// Ends the body.
    fn end(&mut self, trailers: Option<Box<Fields>>) -> Result<(), TransferError>;
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransferError>>;
    /// Returns the HTTP/1 connection, if the body goes to it unchanged.
    fn direct_sink(&mut self) -> Option<&mut H1> {
        None
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoder {
    None,
    Length(u64),
    Chunked,
    /// Unframed; closing the connection ends the body.
    Raw,
}

#[derive(Debug)]
pub(crate) struct H1 {
    pub(crate) conn: Conn,
    pub(crate) decoder: Decoder,
    pub(crate) encoder: Encoder,
    pub(crate) limits: Limits,
    /// The listener's `Alt-Svc` value, on a client's connection.
    pub(crate) alt_svc: Option<std::sync::Arc<str>>,
    closing: bool,
}

impl H1 {
    pub(crate) fn new(conn: Conn, limits: Limits) -> H1 {
        H1 {
            conn,
            decoder: Decoder::new(Framing::None),
            encoder: Encoder::None,
            limits,
            alt_svc: None,
            closing: false,
        }
    }

    /// Switches both directions to raw bytes.
    pub(crate) fn tunnel(&mut self) {
        self.decoder = Decoder::new(Framing::UntilClose);
        self.encoder = Encoder::Raw;
    }

    /// Whether the outgoing body is complete and flushed.
    pub(crate) fn is_sent(&self) -> bool {
        matches!(self.encoder, Encoder::None | Encoder::Length(0)) && self.conn.unwritten() == 0
    }
}

/// Chunks up to this size are copied out of the read buffer, so that the next read can reuse it.
const MAX_COPIED_BYTES: usize = 1024;

impl Source for H1 {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        loop {
            match self.decoder.decode(&mut self.conn.rbuf, &self.limits)? {
                DecodeStep::Data(n) => return Poll::Ready(Ok(Filled::Data(n))),
                DecodeStep::End(trailers) => return Poll::Ready(Ok(Filled::End(trailers))),
                DecodeStep::More => {
                    if ready!(self.conn.poll_read(cx))? == 0 {
                        self.decoder.finish()?;
                        return Poll::Ready(Ok(Filled::End(None)));
                    }
                }
            }
        }
    }

    fn front(&self) -> &[u8] {
        &self.conn.rbuf
    }

    fn consume(&mut self, n: usize) {
        self.conn.consume(n);
        self.decoder.taken(n);
    }

    fn take(&mut self, n: usize) -> Bytes {
        if let Some(data) = self.conn.rbuf.get(..n).filter(|_| n <= MAX_COPIED_BYTES) {
            let data = Bytes::copy_from_slice(data);
            self.consume(n);
            return data;
        }
        self.decoder.taken(n);
        self.conn.rbuf.split_to(n.min(self.conn.rbuf.len())).freeze()
    }
}

impl Sink for H1 {
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, TransferError>> {
        Poll::Ready(Ok(ready!(self.conn.poll_room(cx))?))
    }

    fn put(&mut self, from: &mut dyn Source, n: usize) -> Result<(), TransferError> {
        let data = from.front().get(..n).unwrap_or_default();
        match &mut self.encoder {
            Encoder::Length(left) => {
                *left = left.checked_sub(data.len() as u64).ok_or(TransferError::TooLong)?;
                self.conn.wbuf.extend_from_slice(data);
            }
            Encoder::Chunked => body::write_chunk(&mut self.conn.wbuf, data),
            Encoder::Raw => self.conn.wbuf.extend_from_slice(data),
            // A response to HEAD must not have a body, so it is dropped.
            Encoder::None => {}
        }
        from.consume(n);
        Ok(())
    }

    fn end(&mut self, trailers: Option<Box<Fields>>) -> Result<(), TransferError> {
        match self.encoder {
            Encoder::Chunked => {
                let trailers = trailers.map(|mut t| {
                    rules::strip_trailers(&mut t);
                    t
                });
                body::write_last_chunk(&mut self.conn.wbuf, trailers.as_deref());
                self.encoder = Encoder::None;
            }
            Encoder::Length(0) | Encoder::None => {}
            Encoder::Length(_) => return Err(TransferError::Body(BodyError::Cut)),
            Encoder::Raw => self.closing = true,
        }
        Ok(())
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransferError>> {
        match self.closing {
            true => {
                let done = ready!(self.conn.poll_shutdown(cx));
                self.closing = false;
                self.encoder = Encoder::None;
                match done {
                    // The peer has already closed.
                    Err(e) if e.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
                    done => Poll::Ready(Ok(done?)),
                }
            }
            false => Poll::Ready(Ok(ready!(self.conn.poll_flush(cx))?)),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct H2 {
    pub(crate) send: Option<SendStream<Bytes>>,
    pub(crate) recv: Option<RecvStream>,
    current: Bytes,
    ended: bool,
}

impl H2 {
    pub(crate) fn new(send: Option<SendStream<Bytes>>, recv: Option<RecvStream>) -> H2 {
        H2 {
            send,
            recv,
            ..H2::default()
        }
    }

    pub(crate) fn reset(&mut self, reason: Reason) {
        if let Some(send) = &mut self.send {
            send.send_reset(reason);
        }
        self.recv = None;
    }

    pub(crate) fn is_over(&self) -> bool {
        self.ended && self.send.is_none()
    }
}

impl Source for H2 {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        loop {
            if !self.current.is_empty() {
                return Poll::Ready(Ok(Filled::Data(self.current.len())));
            }
            let Some(recv) = &mut self.recv else {
                self.ended = true;
                return Poll::Ready(Ok(Filled::End(None)));
            };
            match ready!(recv.poll_data(cx)) {
                Some(Ok(data)) => self.current = data,
                // NO_ERROR here means that the peer needs no more data.
                Some(Err(e)) => return Poll::Ready(Err(e.into())),
                None => {
                    let trailers = ready!(recv.poll_trailers(cx)).map_err(TransferError::from)?;
                    self.ended = true;
                    self.recv = None;
                    let fields = trailers.map(|map| Box::new(translate::fields(&map)));
                    return Poll::Ready(Ok(Filled::End(fields)));
                }
            }
        }
    }

    fn front(&self) -> &[u8] {
        &self.current
    }

    fn consume(&mut self, n: usize) {
        let _ = self.take(n);
    }

    fn take(&mut self, n: usize) -> Bytes {
        let data = self.current.split_to(n.min(self.current.len()));
        if let Some(recv) = &mut self.recv {
            let _ = recv.flow_control().release_capacity(data.len());
        }
        data
    }
}

/// Send window reserved at a time.
const WINDOW: usize = 64 * 1024;

impl Sink for H2 {
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, TransferError>> {
        let Some(send) = &mut self.send else {
            return Poll::Ready(Ok(usize::MAX));
        };
        send.reserve_capacity(WINDOW);
        loop {
            match send.capacity() {
                0 => match ready!(send.poll_capacity(cx)) {
                    Some(Ok(_)) => {}
                    Some(Err(e)) => return Poll::Ready(Err(e.into())),
                    None => return Poll::Ready(Err(TransferError::Reset(Reason::CANCEL))),
                },
                n => return Poll::Ready(Ok(n)),
            }
        }
    }

    fn put(&mut self, from: &mut dyn Source, n: usize) -> Result<(), TransferError> {
        let data = from.take(n);
        let Some(send) = &mut self.send else {
            return Ok(());
        };
        // A body with `Content-Length` has no trailers, so its last frame can end the stream.
        let is_last = from.direct_source().is_some_and(|side| side.decoder.is_over());
        send.send_data(data, is_last)?;
        if is_last {
            self.send = None;
        }
        Ok(())
    }

    fn end(&mut self, trailers: Option<Box<Fields>>) -> Result<(), TransferError> {
        let Some(mut send) = self.send.take() else {
            return Ok(());
        };
        let trailers = trailers.map(|mut t| {
            rules::strip_trailers(&mut t);
            translate::map(&t)
        });
        match trailers.filter(|t| !t.is_empty()) {
            Some(map) => send.send_trailers(map)?,
            None => send.send_data(Bytes::new(), true)?,
        }
        Ok(())
    }

    fn poll_flush(&mut self, _: &mut Context<'_>) -> Poll<Result<(), TransferError>> {
        Poll::Ready(Ok(()))
    }
}

/// A body that is kept to be sent again.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// The bytes read from the client so far.
    pub(crate) data: Vec<u8>,
    /// Bytes sent in the current attempt.
    pub(crate) sent: usize,
    /// The body is complete.
    pub(crate) ended: bool,
    /// The body exceeded the buffer.
    pub(crate) overflowed: bool,
    trailers: Option<Box<Fields>>,
}

impl Replay {
    pub(crate) fn is_possible(&self) -> bool {
        !self.overflowed
    }

    pub(crate) fn end(&mut self, trailers: Option<Box<Fields>>) {
        self.ended = true;
        self.trailers = trailers;
    }

    /// Replaces the buffer with a complete body.
    pub(crate) fn replace(&mut self, data: Vec<u8>) {
        *self = Replay {
            data,
            ended: true,
            ..Replay::default()
        };
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.ended && !self.overflowed
    }

    pub(crate) fn rewind(&mut self) {
        self.sent = 0;
    }

    pub(crate) fn clear(&mut self) {
        self.data.clear();
        *self = Replay {
            data: std::mem::take(&mut self.data),
            ..Replay::default()
        };
    }
}

/// A source that buffers up to `most` bytes, so that they can be sent again.
pub(crate) struct Replayed<'a, S> {
    pub(crate) from: &'a mut S,
    pub(crate) kept: &'a mut Replay,
    pub(crate) most: usize,
}

impl<S: Source> Source for Replayed<'_, S> {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        let again = self.kept.data.len().saturating_sub(self.kept.sent);
        if again > 0 && !self.kept.overflowed {
            return Poll::Ready(Ok(Filled::Data(again)));
        }
        if self.kept.ended {
            return Poll::Ready(Ok(Filled::End(self.kept.trailers.clone())));
        }
        let filled = ready!(self.from.poll_fill(cx))?;
        if let Filled::End(trailers) = &filled {
            self.kept.ended = true;
            self.kept.trailers = trailers.clone();
        }
        Poll::Ready(Ok(filled))
    }

    fn front(&self) -> &[u8] {
        match self.kept.data.get(self.kept.sent..) {
            Some(again) if !again.is_empty() && !self.kept.overflowed => again,
            _ => self.from.front(),
        }
    }

    fn consume(&mut self, n: usize) {
        if !self.kept.overflowed {
            if self.kept.sent < self.kept.data.len() {
                self.kept.sent += n;
                return;
            }
            if self.kept.data.len() + n > self.most {
                self.kept.overflowed = true;
                self.kept.data = Vec::new();
            } else {
                let data = self.from.front().get(..n).unwrap_or_default();
                self.kept.data.extend_from_slice(data);
                self.kept.sent = self.kept.data.len();
            }
        }
        self.from.consume(n);
    }

    fn take(&mut self, n: usize) -> Bytes {
        let data = Bytes::copy_from_slice(self.front().get(..n).unwrap_or_default());
        self.consume(n);
        data
    }

    fn direct_source(&mut self) -> Option<&mut H1> {
        self.from.direct_source().filter(|_| self.kept.overflowed)
    }
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct PumpState {
    pub(crate) bytes: u64,
    /// The end was written to the sink.
    pub(crate) ended: bool,
    /// Something moved since this was last cleared.
    pub(crate) moved: bool,
    /// The last spliced chunk was sent with `SPLICE_F_MORE`.
    pub(crate) is_corked: bool,
}

#[derive(Debug)]
pub(crate) enum PumpError {
    Source(TransferError),
    Sink(TransferError),
}

/// An observer of a body.
pub(crate) trait Watch: Send {
    fn data(&mut self, data: &[u8]);
    fn trailers(&mut self, trailers: Option<&Fields>);
    /// Returns whether it reads or counts the bytes. If not, `data` may get an empty slice in their place.
    fn needs_data(&self) -> bool {
        true
    }
}

/// Moves available data. Resolves once the whole body is flushed.
pub(crate) fn poll_pump(
    cx: &mut Context<'_>,
    from: &mut impl Source,
    to: &mut impl Sink,
    state: &mut PumpState,
    mut watch: Option<&mut dyn Watch>,
) -> Poll<Result<(), PumpError>> {
    while !state.ended {
        if let (Some(source), Some(sink)) = (from.direct_source(), to.direct_sink())
            && splice::is_eligible(source, sink, state)
            && watch.as_deref().is_none_or(|watch| !watch.needs_data())
            && ready!(splice::poll_chunk(cx, source, sink, state))?
        {
            if let Some(watch) = watch.as_deref_mut() {
                watch.data(&[]);
            }
            continue;
        }
        let Poll::Ready(room) = to.poll_room(cx).map_err(PumpError::Sink)? else {
            return Poll::Pending;
        };
        match from.poll_fill(cx) {
            Poll::Pending => {
                let _ = to.poll_flush(cx).map_err(PumpError::Sink)?;
                return Poll::Pending;
            }
            Poll::Ready(Err(e)) => {
                // Flush earlier data as far as possible without waiting.
                let _ = to.poll_flush(cx).map_err(PumpError::Sink)?;
                return Poll::Ready(Err(PumpError::Source(e)));
            }
            Poll::Ready(Ok(Filled::Data(n))) => {
                let n = n.min(room);
                if let Some(watch) = watch.as_deref_mut() {
                    watch.data(from.front().get(..n).unwrap_or_default());
                }
                to.put(from, n).map_err(PumpError::Sink)?;
                state.bytes += n as u64;
                state.moved = true;
            }
            Poll::Ready(Ok(Filled::End(trailers))) => {
                if let Some(watch) = watch.as_deref_mut() {
                    watch.trailers(trailers.as_deref());
                }
                to.end(trailers).map_err(PumpError::Sink)?;
                state.ended = true;
                state.moved = true;
            }
        }
    }
    to.poll_flush(cx).map_err(PumpError::Sink)
}

pub(crate) struct BufferedBody(pub(crate) Bytes);

impl Source for BufferedBody {
    fn poll_fill(&mut self, _: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        Poll::Ready(Ok(match self.0.len() {
            0 => Filled::End(None),
            n => Filled::Data(n),
        }))
    }
    fn front(&self) -> &[u8] {
        &self.0
    }
    fn consume(&mut self, n: usize) {
        let _ = self.take(n);
    }
    fn take(&mut self, n: usize) -> Bytes {
        self.0.split_to(n.min(self.0.len()))
    }
}
