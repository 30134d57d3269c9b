//! Serves an HTTP/2 client connection, with one task per stream.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use h2::{RecvStream, server::SendResponse};
use http::Request;
use qd_os::handover::IDLE_GRACE;
use qd_proxy_wire::{Framing, body};
use tokio::time::{Instant, timeout};

use crate::{
    conns::ConnProtocol,
    exchange::{Down, DownH2},
    fault::Fault,
    forward::{self, ConnCx, RequestScratch},
    io::Conn,
    shared::ListenerState,
    side::H2,
    switch, translate,
};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn connection(cx: ConnCx, state: &ListenerState, conn: Conn) {
    cx.entry.speaks(ConnProtocol::Http2);
    let bounds = &state.plan.bounds;
    let shake = h2::server::Builder::new()
        .initial_window_size(256 * 1024)
        .initial_connection_window_size(1 << 20)
        .max_concurrent_streams(bounds.streams)
        .max_header_list_size(u32::try_from(bounds.head.head_bytes).unwrap_or(u32::MAX))
        .max_send_buffer_size(128 * 1024)
        .enable_connect_protocol()
        .max_concurrent_reset_streams(64)
        .handshake::<_, Bytes>(conn.into_rewound());
    let Ok(Ok(mut connection)) = timeout(bounds.handshake_timeout, shake).await else {
        return;
    };
    let streams = Arc::new(AtomicUsize::new(0));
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
            loop {
                match alarm.poll(task) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(()) if upgrading && connection.has_streams() => alarm.after(IDLE_GRACE),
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
        let guard = StreamGuard::new(&streams);
        tokio::spawn(stream(cx.clone(), request, respond, guard));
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

async fn stream(cx: ConnCx, request: Request<RecvStream>, respond: SendResponse<Bytes>, _counted: StreamGuard) {
    let (mut parts, recv) = request.into_parts();
    let mut scratch = RequestScratch {
        switch: switch::from_h2(&mut parts),
        ..RequestScratch::default()
    };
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
    if let Err(e) = translated {
        let begun = Instant::now();
        let fault = Fault::Translate(e);
        let kind = crate::answer::Kind::of(&scratch.head, true);
        crate::answer::fault(&mut Down::H2(&mut down), &fault, kind).await;
        crate::account::refused(&cx, &fault, begun);
        return;
    }
    forward::serve(&cx, &mut scratch, &mut Down::H2(&mut down), framing).await;
}
