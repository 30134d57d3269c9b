//! The client side of one HTTP/2 request, as a source and a sink of bodies.

use std::{
    fmt,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use h2::Reason;
use parking_lot::Mutex;
use qd_proxy_wire::{Fields, ResponseHead, rules};

use super::{
    frame,
    request::Request,
    session::{Session, Stream},
};
use crate::{
    protocol::fault::Fault,
    protocol::side::{Filled, Sink, Source, TransferError},
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum ResponseState {
    Head,
    Body,
    Complete,
}

/// A handle to a stream. Dropping it resets the stream unless both directions are complete.
pub(crate) struct DownH2 {
    session: Arc<Mutex<Session>>,
    id: u32,
    /// Returned to the session at the end, which reuses its buffer.
    request: Option<Box<Request>>,
    /// Body bytes that have left the session, but still count against the windows.
    current: Bytes,
    /// Set until an extended CONNECT has switched protocols. The request appears to have no body meanwhile.
    awaits_switch: bool,
    response: ResponseState,
    /// The listener's `Alt-Svc` value, if it serves HTTP/3.
    alt_svc: Option<Arc<str>>,
}

impl fmt::Debug for DownH2 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DownH2").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Drop for DownH2 {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.session.lock().remove(request, self.current.len());
        }
    }
}

/// Returns the stream unless it was reset.
fn live(stream: Option<&mut Stream>) -> Result<&mut Stream, TransferError> {
    let stream = stream.ok_or(TransferError::Reset(Reason::STREAM_CLOSED))?;
    stream
        .reset
        .map_or(Ok(stream), |reason| Err(TransferError::Reset(reason)))
}

impl DownH2 {
    pub(crate) fn new(session: Arc<Mutex<Session>>, request: Box<Request>, alt_svc: Option<Arc<str>>) -> DownH2 {
        DownH2 {
            session,
            id: request.stream,
            awaits_switch: request.protocol.is_some(),
            request: Some(request),
            current: Bytes::new(),
            response: ResponseState::Head,
            alt_svc,
        }
    }

    /// Returns the request. It is absent only while the handle is dropped.
    pub(crate) fn request_mut(&mut self) -> Option<&mut Request> {
        self.request.as_deref_mut()
    }

    /// Makes the stream's data readable after a protocol switch.
    pub(crate) fn tunnel(&mut self) {
        self.awaits_switch = false;
    }

    /// Queues a 1xx response.
    pub(crate) fn send_interim(&mut self, head: &ResponseHead) {
        // The final response finds the same errors.
        let _ = self.write_head(head, None, false);
    }

    /// Queues the final response head. With `is_last`, no body follows.
    pub(crate) fn send_head(&mut self, head: &ResponseHead, is_last: bool) -> Result<(), Fault> {
        self.write_head(head, self.alt_svc.as_deref(), is_last)?;
        self.response = if is_last {
            ResponseState::Complete
        } else {
            ResponseState::Body
        };
        Ok(())
    }

    fn write_head(&self, head: &ResponseHead, alt_svc: Option<&str>, is_last: bool) -> Result<(), Fault> {
        if !(100..1000).contains(&head.status) || self.response != ResponseState::Head {
            return Err(Fault::Protocol);
        }
        let session = &mut *self.session.lock();
        let stream = live(session.streams.get_mut(&self.id)).map_err(|_| Fault::ClientGone)?;
        stream.is_sending = !is_last;
        frame::write_headers(&mut session.output, self.id, is_last, |out| {
            session.encoder.start(Some(head.status), out);
            session.encoder.fields(&head.fields, out);
            if let Some(value) = alt_svc {
                session.encoder.field(b"alt-svc", value.as_bytes(), out);
            }
        });
        session.wake();
        Ok(())
    }

    pub(crate) fn reset(&mut self, reason: Reason) {
        let mut session = self.session.lock();
        if session.streams.get(&self.id).is_some_and(Stream::is_open) {
            session.reset(self.id, reason);
        }
    }

    /// Resolves when the stream is reset or the connection ends.
    pub(crate) fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut session = self.session.lock();
        let Ok(stream) = live(session.streams.get_mut(&self.id)) else {
            return Poll::Ready(());
        };
        stream.register(cx.waker());
        Poll::Pending
    }
}

impl Source for DownH2 {
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<Filled, TransferError>> {
        if self.awaits_switch || self.request.as_ref().is_some_and(|request| !request.has_body) {
            return Poll::Ready(Ok(Filled::End(None)));
        }
        if self.current.is_empty() {
            let mut session = self.session.lock();
            match session.streams.get_mut(&self.id) {
                Some(stream) if !stream.data.is_empty() => self.current = std::mem::take(&mut stream.data).into(),
                Some(stream) if !stream.is_receiving => return Poll::Ready(Ok(Filled::End(stream.trailers.take()))),
                stream => {
                    live(stream)?.register(cx.waker());
                    return Poll::Pending;
                }
            }
        }
        Poll::Ready(Ok(Filled::Data(self.current.len())))
    }

    fn front(&self) -> &[u8] {
        &self.current
    }

    fn consume(&mut self, n: usize) {
        let n = n.min(self.current.len());
        self.current.advance(n);
        if self.current.is_empty() {
            self.current = Bytes::new();
        }
        self.session.lock().release(self.id, n);
    }

    fn take(&mut self, n: usize) -> Bytes {
        let data = self.current.slice(..n.min(self.current.len()));
        self.consume(n);
        data
    }
}

impl Sink for DownH2 {
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, TransferError>> {
        if self.response != ResponseState::Body {
            return Poll::Ready(Ok(usize::MAX));
        }
        let session = &mut *self.session.lock();
        let capacity = session.capacity();
        let stream = live(session.streams.get_mut(&self.id))?;
        let window = usize::try_from(stream.send_window).unwrap_or(0);
        if window > 0 && capacity > 0 {
            return Poll::Ready(Ok(window.min(capacity)));
        }
        if window > 0 && !std::mem::replace(&mut stream.is_blocked, true) {
            session.blocked.push_back(self.id);
        }
        stream.register(cx.waker());
        Poll::Pending
    }

    fn put(&mut self, from: &mut dyn Source, n: usize) -> Result<(), TransferError> {
        if self.response != ResponseState::Body {
            from.consume(n);
            return Ok(());
        }
        let session = &mut *self.session.lock();
        let stream = live(session.streams.get_mut(&self.id))?;
        let data = from.front().get(..n).unwrap_or_default();
        stream.send_window -= data.len() as i64;
        session.send_window -= data.len() as i64;
        let flags_offset = frame::write_data(&mut session.output, self.id, data);
        from.consume(n);
        // A body with `Content-Length` has no trailers, so its last frame can end the stream.
        if from.direct_source().is_some_and(|side| side.decoder.is_over())
            && let Some(flags) = flags_offset.and_then(|offset| session.output.get_mut(offset))
        {
            *flags = frame::END_STREAM;
            (stream.is_sending, self.response) = (false, ResponseState::Complete);
        }
        session.wake();
        Ok(())
    }

    fn end(&mut self, mut trailers: Option<Box<Fields>>) -> Result<(), TransferError> {
        if self.response != ResponseState::Body {
            return Ok(());
        }
        let session = &mut *self.session.lock();
        live(session.streams.get_mut(&self.id))?.is_sending = false;
        self.response = ResponseState::Complete;
        if let Some(trailers) = &mut trailers {
            rules::strip_trailers(trailers);
        }
        match trailers.filter(|trailers| !trailers.is_empty()) {
            Some(trailers) => frame::write_headers(&mut session.output, self.id, true, |out| {
                session.encoder.start(None, out);
                session.encoder.fields(&trailers, out);
            }),
            None => frame::write(&mut session.output, frame::DATA, frame::END_STREAM, self.id, &[]),
        }
        session.wake();
        Ok(())
    }

    /// Does nothing, because the connection's task sends the frames of all streams together.
    fn poll_flush(&mut self, _: &mut Context<'_>) -> Poll<Result<(), TransferError>> {
        Poll::Ready(Ok(()))
    }
}
