//! Adapts quinn's connections and streams to the `h3` crate.
//!
//! Unlike `h3-quinn`, it filters incoming frames, queues output without waiting, resets a stream that is dropped
//! unfinished, and lets a request see that the client cancelled it.

use std::{
    collections::VecDeque,
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use h3::{
    error::Code,
    quic::{self, ConnectionErrorIncoming, StreamErrorIncoming, StreamId, WriteBuf},
};
use parking_lot::Mutex;
use quinn::{ConnectionError, VarInt};

use super::frames::FrameFilter;

pub(crate) fn varint(code: u64) -> VarInt {
    VarInt::from_u64(code).unwrap_or(VarInt::MAX)
}

fn connection_error(error: ConnectionError) -> ConnectionErrorIncoming {
    ConnectionErrorIncoming::Undefined(Arc::new(error))
}

fn stream_error(error: impl std::error::Error + Send + Sync + 'static) -> StreamErrorIncoming {
    StreamErrorIncoming::Unknown(Box::new(error))
}

fn stream_id(id: quinn::StreamId) -> StreamId {
    // This cannot fail: both are QUIC's 62-bit integers.
    StreamId::try_from(u64::from(id)).unwrap_or_else(|_| unreachable!())
}

/// The sending half of a stream, with the bytes that flow control has not admitted yet.
#[derive(Debug)]
pub(crate) struct Output {
    stream: quinn::SendStream,
    queue: VecDeque<Bytes>,
    /// No more data will be queued.
    is_complete: bool,
    is_closed: bool,
    is_reset: bool,
}

pub(crate) type SharedOutput = Arc<Mutex<Output>>;

impl Output {
    fn shared(stream: quinn::SendStream) -> SharedOutput {
        Arc::new(Mutex::new(Output {
            stream,
            queue: VecDeque::new(),
            is_complete: false,
            is_closed: false,
            is_reset: false,
        }))
    }

    /// Ends the stream after the queued data.
    pub(crate) fn complete(&mut self) {
        self.is_complete = true;
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(crate) fn reset(&mut self, code: u64) {
        let _ = self.stream.reset(varint(code));
        self.queue.clear();
        (self.is_complete, self.is_closed, self.is_reset) = (true, true, true);
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.queue.is_empty() {
            let written = ready!(pin!(self.stream.write_chunks(self.queue.make_contiguous())).poll(cx))?;
            self.queue.drain(..written.chunks);
        }
        if self.is_complete && !std::mem::replace(&mut self.is_closed, true) {
            self.stream.finish()?;
        }
        Poll::Ready(Ok(()))
    }

    /// Resolves when the client has acknowledged the whole stream, has cancelled it, or is gone, and after a reset.
    pub(crate) fn stopped(&self) -> BoxFuture<'static, ()> {
        if self.is_reset {
            return std::future::ready(()).boxed();
        }
        self.stream.stopped().map(drop).boxed()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // quinn would end the stream normally, and a truncated response would look complete.
        if !self.is_closed {
            self.reset(Code::H3_REQUEST_CANCELLED.value());
        }
    }
}

pub(crate) struct Reader {
    stream: quinn::RecvStream,
    filter: FrameFilter,
    input: Bytes,
}

impl Reader {
    fn new(stream: quinn::RecvStream, filter: FrameFilter) -> Reader {
        Reader {
            stream,
            filter,
            input: Bytes::new(),
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // With another code, a client may discard a response that was sent before its request ended.
        let _ = self.stream.stop(varint(Code::H3_NO_ERROR.value()));
    }
}

impl quic::RecvStream for Reader {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamErrorIncoming>> {
        loop {
            if let Some(data) = self.filter.next(&mut self.input).map_err(stream_error)? {
                return Poll::Ready(Ok(Some(data)));
            }
            match ready!(pin!(self.stream.read_chunk(usize::MAX, true)).poll(cx)).map_err(stream_error)? {
                Some(chunk) => self.input = chunk.bytes,
                None => return Poll::Ready(self.filter.finish().map(|()| None).map_err(stream_error)),
            }
        }
    }

    fn stop_sending(&mut self, code: u64) {
        let _ = self.stream.stop(varint(code));
    }

    fn recv_id(&self) -> StreamId {
        stream_id(self.stream.id())
    }
}

/// A stream that the server writes to. `R` is its [`Reader`] if it is a request stream.
pub(crate) struct Writer<R> {
    output: SharedOutput,
    reader: R,
}

impl<R> quic::SendStream<Bytes> for Writer<R> {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        self.output.lock().poll_flush(cx).map_err(stream_error)
    }

    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, data: T) -> Result<(), StreamErrorIncoming> {
        let mut data = data.into();
        self.output.lock().queue.push_back(data.copy_to_bytes(data.remaining()));
        Ok(())
    }

    fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamErrorIncoming>> {
        self.output.lock().complete();
        self.poll_ready(cx)
    }

    fn reset(&mut self, code: u64) {
        self.output.lock().reset(code);
    }

    fn send_id(&self) -> StreamId {
        stream_id(self.output.lock().stream.id())
    }
}

impl quic::RecvStream for Writer<Reader> {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamErrorIncoming>> {
        self.reader.poll_data(cx)
    }

    fn stop_sending(&mut self, code: u64) {
        self.reader.stop_sending(code);
    }

    fn recv_id(&self) -> StreamId {
        self.reader.recv_id()
    }
}

type Streams<T> = BoxStream<'static, Result<T, ConnectionError>>;

/// Calls `next` on the connection again and again.
fn repeat<T, F>(connection: &quinn::Connection, next: fn(quinn::Connection) -> F) -> Streams<T>
where
    F: Future<Output = Result<T, ConnectionError>> + Send + 'static,
{
    futures::stream::repeat(connection.clone()).then(next).boxed()
}

fn poll_next<T>(streams: &mut Streams<T>, cx: &mut Context<'_>) -> Poll<Result<T, ConnectionErrorIncoming>> {
    let next = ready!(Stream::poll_next(streams.as_mut(), cx));
    Poll::Ready(
        next.unwrap_or(Err(ConnectionError::LocallyClosed))
            .map_err(connection_error),
    )
}

pub(crate) struct Transport {
    connection: quinn::Connection,
    max_frame_bytes: u64,
    requests: Streams<(quinn::SendStream, quinn::RecvStream)>,
    incoming: Streams<quinn::RecvStream>,
    outgoing: Streams<quinn::SendStream>,
    /// The output of the request stream that was accepted last.
    pub(crate) accepted: Arc<Mutex<Option<SharedOutput>>>,
}

impl Transport {
    pub(crate) fn new(connection: &quinn::Connection, max_frame_bytes: u64) -> Transport {
        Transport {
            connection: connection.clone(),
            max_frame_bytes,
            requests: repeat(connection, |c| async move { c.accept_bi().await }),
            incoming: repeat(connection, |c| async move { c.accept_uni().await }),
            outgoing: repeat(connection, |c| async move { c.open_uni().await }),
            accepted: Arc::default(),
        }
    }
}

impl quic::Connection<Bytes> for Transport {
    type RecvStream = Reader;
    type OpenStreams = Transport;

    fn poll_accept_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Reader, ConnectionErrorIncoming>> {
        let filter = FrameFilter::unidirectional(self.max_frame_bytes);
        poll_next(&mut self.incoming, cx).map_ok(|stream| Reader::new(stream, filter))
    }

    fn poll_accept_bidi(&mut self, cx: &mut Context<'_>) -> Poll<Result<Writer<Reader>, ConnectionErrorIncoming>> {
        let (send, receive) = ready!(poll_next(&mut self.requests, cx))?;
        let output = Output::shared(send);
        *self.accepted.lock() = Some(Arc::clone(&output));
        let reader = Reader::new(receive, FrameFilter::request(self.max_frame_bytes));
        Poll::Ready(Ok(Writer { output, reader }))
    }

    fn opener(&self) -> Transport {
        Transport::new(&self.connection, self.max_frame_bytes)
    }
}

impl quic::OpenStreams<Bytes> for Transport {
    type BidiStream = Writer<Reader>;
    type SendStream = Writer<()>;

    fn poll_open_bidi(&mut self, _: &mut Context<'_>) -> Poll<Result<Writer<Reader>, StreamErrorIncoming>> {
        Poll::Ready(Err(stream_error(io::Error::other("a server opens no request streams"))))
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<Writer<()>, StreamErrorIncoming>> {
        let stream = ready!(poll_next(&mut self.outgoing, cx))
            .map_err(|connection_error| StreamErrorIncoming::ConnectionErrorIncoming { connection_error })?;
        Poll::Ready(Ok(Writer {
            output: Output::shared(stream),
            reader: (),
        }))
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        self.connection.close(varint(code.value()), reason);
    }
}
