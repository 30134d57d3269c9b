//! The client side of one HTTP/3 request, as a source and a sink of bodies.

use std::{
    fmt, io,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use futures::{FutureExt, future::BoxFuture};
use h3::error::{Code, StreamError};
use qd_proxy_wire::{BodyError, Fields, ResponseHead, rules};

use super::transport::{Reader, SharedOutput, Writer};
use crate::{
    net::io::HIGH_WATER,
    protocol::side::{Filled, Sink, Source, TransferError},
    protocol::{fault::Fault, translate},
};

pub(crate) type RequestStream = h3::server::RequestStream<Writer<Reader>, Bytes>;

pub(crate) struct DownH3 {
    stream: RequestStream,
    output: SharedOutput,
    /// `None` once the client has cancelled.
    cancelled: Option<BoxFuture<'static, ()>>,
    current: Bytes,
    /// Bytes that `Content-Length` still announces.
    expected: Option<u64>,
    progress: Progress,
}

enum Progress {
    Data,
    Trailers,
    Ended(Option<Box<Fields>>),
}

impl fmt::Debug for DownH3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DownH3").finish_non_exhaustive()
    }
}

fn transfer_error(error: StreamError) -> TransferError {
    TransferError::Io(io::Error::other(error.to_string()))
}

/// Runs one of `h3`'s send functions. They queue their frame before they wait, so it is safe to abandon them.
fn queue(send: impl Future<Output = Result<(), StreamError>>) -> Result<(), TransferError> {
    send.now_or_never().unwrap_or(Ok(())).map_err(transfer_error)
}

impl DownH3 {
    pub(crate) fn new(stream: RequestStream, output: SharedOutput, expected: Option<u64>) -> DownH3 {
        let cancelled = Some(output.lock().stopped());
        DownH3 {
            stream,
            output,
            cancelled,
            current: Bytes::new(),
            expected,
            progress: Progress::Data,
        }
    }

    /// Queues an interim or final response head. With `is_last`, no body follows.
    pub(crate) fn send_head(&mut self, head: &ResponseHead, is_last: bool) -> Result<(), Fault> {
        let response = translate::response_to_h2(head).ok_or(Fault::Protocol)?;
        queue(self.stream.send_response(response)).map_err(|_| Fault::ClientGone)?;
        if is_last {
            self.output.lock().complete();
        }
        Ok(())
    }

    pub(crate) fn reset(&mut self, code: Code) {
        self.stream.stop_sending(code);
        self.stream.stop_stream(code);
    }

    /// Resolves when the client cancels the request or disconnects.
    pub(crate) fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // The acknowledgement of a complete response would look the same.
        if self.output.lock().is_complete() {
            return Poll::Pending;
        }
        if let Some(cancelled) = &mut self.cancelled {
            ready!(cancelled.poll_unpin(cx));
            self.cancelled = None;
        }
        Poll::Ready(())
    }

    /// Checks the next `length` bytes of the body, or its end, against `Content-Length`.
    fn count(&mut self, length: Option<usize>) -> Result<(), TransferError> {
        let error = match (self.expected, length) {
            (None, _) | (Some(0), None) => return Ok(()),
            (Some(_), None) => TransferError::Body(BodyError::Cut),
            (Some(left), Some(length)) => match left.checked_sub(length as u64) {
                None => TransferError::TooLong,
                left => {
                    self.expected = left;
                    return Ok(());
                }
            },
        };
        self.reset(Code::H3_MESSAGE_ERROR);
        Err(error)
    }
}

impl Source for DownH3 {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        while self.current.is_empty() {
            match &self.progress {
                Progress::Data => {
                    let data = ready!(self.stream.poll_recv_data(cx)).map_err(transfer_error)?;
                    let data = data.map(|mut data| data.copy_to_bytes(data.remaining()));
                    self.count(data.as_ref().map(Bytes::len))?;
                    match data {
                        Some(data) => self.current = data,
                        None => self.progress = Progress::Trailers,
                    }
                }
                Progress::Trailers => {
                    let trailers = ready!(self.stream.poll_recv_trailers(cx)).map_err(transfer_error)?;
                    self.progress = Progress::Ended(trailers.map(|map| Box::new(translate::fields(&map))));
                }
                Progress::Ended(trailers) => return Poll::Ready(Ok(Filled::End(trailers.clone()))),
            }
        }
        Poll::Ready(Ok(Filled::Data(self.current.len())))
    }

    fn front(&self) -> &[u8] {
        &self.current
    }

    fn consume(&mut self, n: usize) {
        self.take(n);
    }

    fn take(&mut self, n: usize) -> Bytes {
        self.current.split_to(n.min(self.current.len()))
    }
}

impl Sink for DownH3 {
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, TransferError>> {
        self.poll_flush(cx).map_ok(|()| HIGH_WATER)
    }

    fn put(&mut self, from: &mut dyn Source, n: usize) -> Result<(), TransferError> {
        let data = from.take(n);
        if data.is_empty() || self.output.lock().is_complete() {
            return Ok(());
        }
        queue(self.stream.send_data(data))
    }

    fn end(&mut self, trailers: Option<Box<Fields>>) -> Result<(), TransferError> {
        if let Some(mut trailers) = trailers.filter(|_| !self.output.lock().is_complete()) {
            rules::strip_trailers(&mut trailers);
            if !trailers.is_empty() {
                queue(self.stream.send_trailers(translate::map(&trailers)))?;
            }
        }
        self.output.lock().complete();
        Ok(())
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransferError>> {
        self.output.lock().poll_flush(cx).map_err(TransferError::Io)
    }
}
