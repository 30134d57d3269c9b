//! Serves an HTTP/2 client connection, with one task per concurrent stream.
//!
//! A task waits briefly for another stream when its own ends. That reuses its buffers and its timer, which cost more to
//! set up than a small request does.

use std::{
    future::poll_fn,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use h2::{RecvStream, server::SendResponse};
use http::Request;
use parking_lot::Mutex;
use qd_os::handover::IDLE_GRACE;
use qd_proxy_wire::{Framing, HeadError, body};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::{
    batched_io::BatchedIo,
    conns::ConnProtocol,
    exchange::{Down, DownH2},
    fault::Fault,
    forward::{self, ConnCx, RequestScratch},
    io::Conn,
    shared::ListenerState,
    side::H2,
    switch,
    task::boxed,
    translate,
};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a task without a stream waits for the next one.
const TASK_IDLE_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) async fn connection(cx: ConnCx, state: &ListenerState, conn: Conn) {
    cx.entry.speaks(ConnProtocol::Http2);
    let bounds = &state.plan.bounds;
    let io = BatchedIo::new(conn);
    let shake = h2::server::Builder::new()
        .initial_window_size(256 * 1024)
        .initial_connection_window_size(1 << 20)
        .max_concurrent_streams(bounds.streams)
        .max_header_list_size(u32::try_from(bounds.head.head_bytes).unwrap_or(u32::MAX))
        .max_send_buffer_size(128 * 1024)
        .enable_connect_protocol()
        .max_concurrent_reset_streams(64)
        .handshake::<_, Bytes>(io.clone());
    let Ok(Ok(mut connection)) = timeout(bounds.handshake_timeout, shake).await else {
        return;
    };
    io.start_batching();
    let streams = Arc::new(AtomicUsize::new(0));
    let idle_tasks = Arc::new(IdleTasks::default());
    let (mut draining, mut upgrading) = (false, false);
    let mut alarm = crate::alarm::Alarm::default();
    alarm.after(bounds.idle_timeout);
    loop {
        let next = poll_fn(|task| {
            if !draining && cx.entry.poll_drain(task).is_ready() {
                draining = true;
                connection.graceful_shutdown();
                upgrading = cx.slot.handing_over.load(Ordering::Acquire);
                // An idle client may not read the GOAWAY, and an upgrade must not wait for it.
                alarm.after(if upgrading { IDLE_GRACE } else { DRAIN_TIMEOUT });
            }
            if let Poll::Ready(next) = connection.poll_accept(task) {
                return Poll::Ready(next);
            }
            let is_sending = match io.poll_send(task, streams.load(Ordering::Relaxed) == 0) {
                Poll::Ready(Err(_)) => return Poll::Ready(None),
                sent => sent.is_pending(),
            };
            loop {
                match alarm.poll(task) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(()) if upgrading && (is_sending || connection.has_streams()) => alarm.after(IDLE_GRACE),
                    Poll::Ready(()) if draining => return Poll::Ready(None),
                    Poll::Ready(()) if streams.load(Ordering::Relaxed) > 0 => alarm.after(bounds.idle_timeout),
                    Poll::Ready(()) => {
                        draining = true;
                        connection.graceful_shutdown();
                        alarm.after(Duration::from_secs(1));
                    }
                }
            }
        })
        .await;
        let Some(Ok((request, respond))) = next else {
            break;
        };
        if !draining {
            alarm.after(bounds.idle_timeout);
        }
        let stream = Stream {
            request,
            respond,
            guard: StreamGuard::new(&streams),
        };
        if let Err(stream) = idle_tasks.offer(stream) {
            tokio::spawn(boxed(|| serve_streams(cx.clone(), stream, Arc::downgrade(&idle_tasks))));
        }
    }
}

struct Stream {
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    guard: StreamGuard,
}

/// A connection's tasks that wait for a stream. The stream limit bounds them: a task is created only if none waits.
#[derive(Default)]
struct IdleTasks(Mutex<Vec<oneshot::Sender<Stream>>>);

impl IdleTasks {
    /// Passes a stream to the task that was busy last. Returns the stream if no task waits.
    #[allow(clippy::result_large_err, reason = "boxing would cost an allocation")]
    fn offer(&self, stream: Stream) -> Result<(), Stream> {
        let task = self.0.lock().pop();
        match task {
            Some(task) => task.send(stream),
            None => Err(stream),
        }
    }
}

/// Serves `first`, and then further streams until none arrives in time or the connection ends.
async fn serve_streams(cx: ConnCx, first: Stream, idle_tasks: Weak<IdleTasks>) -> Option<()> {
    let mut scratch = RequestScratch::default();
    let mut stream = first;
    loop {
        serve_stream(&cx, &mut scratch, stream).await;
        let (sender, mut receiver) = oneshot::channel();
        idle_tasks.upgrade()?.0.lock().push(sender);
        scratch.alarm.after(TASK_IDLE_TIMEOUT);
        // The connection runs on this thread, so no stream can arrive between the timeout and the removal below.
        let next = poll_fn(|task| match receiver.poll_unpin(task) {
            Poll::Ready(next) => Poll::Ready(next.ok()),
            Poll::Pending => scratch.alarm.poll(task).map(|()| receiver.try_recv().ok()),
        });
        let Some(next) = next.await else {
            drop(receiver);
            idle_tasks.upgrade()?.0.lock().retain(|task| !task.is_closed());
            return None;
        };
        scratch.alarm.clear();
        stream = next;
    }
}

struct StreamGuard(Arc<AtomicUsize>);

impl StreamGuard {
    fn new(all: &Arc<AtomicUsize>) -> StreamGuard {
        all.fetch_add(1, Ordering::Relaxed);
        StreamGuard(Arc::clone(all))
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn serve_stream(cx: &ConnCx, scratch: &mut RequestScratch, stream: Stream) {
    let Stream {
        request,
        respond,
        guard: _guard,
    } = stream;
    let (mut parts, recv) = request.into_parts();
    scratch.switch = switch::from_h2(&mut parts);
    let translated = translate::request_from_h2(&parts, &mut scratch.head);
    scratch.head.scheme = qd_proxy_wire::rules::scheme(cx.tls);
    let ended = recv.is_end_stream();
    let (now, later) = match scratch.switch {
        Some(_) => (None, Some(recv)),
        None => (Some(recv), None),
    };
    let mut down = DownH2 {
        body: H2::new(None, now),
        respond,
        later,
        alt_svc: cx.slot.alt_svc(),
    };
    let framing = match (ended, body::request_framing(&scratch.head)) {
        // What follows is the other protocol's.
        _ if scratch.switch.is_some() => Framing::None,
        (true, _) => Framing::None,
        (false, Ok(Framing::Length(n))) => Framing::Length(n),
        (false, _) => Framing::Chunked,
    };
    // Fields are counted as HTTP/1 would send them: with `Host`, and with all cookies in one.
    let has_too_many = scratch.head.fields.len() > cx.slot.state.load().plan.bounds.head.fields;
    let too_many = has_too_many.then_some(Fault::Head(HeadError::TooMany));
    if let Some(fault) = translated.err().map(Fault::Translate).or(too_many) {
        let begun = Instant::now();
        let kind = crate::answer::Kind::of(&scratch.head, true);
        crate::answer::fault(&mut Down::H2(&mut down), &fault, kind).await;
        crate::account::refused(cx, &fault, begun);
        return;
    }
    forward::serve(cx, scratch, &mut Down::H2(&mut down), framing).await;
}
