//! Connections whose destination is known before their protocol: intercepted CONNECT tunnels and redirected
//! connections.
//!
//! HTTP is proxied per request, TLS is decrypted if the listener has a CA, and anything else is tunnelled.

use std::{
    future::{Future, poll_fn},
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::Poll,
};

use qd_proxy_wire::{
    DetectedProtocol,
    detect::detect,
    hello::{self, Hello, HelloError},
};
use socket2::SockRef;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    accept::serve::{SERVER_FIRST_DELAY, connect_early, more, opaque, secure},
    accept::{serve_h1::http1, serve_h2},
    net::io::{Conn, Io},
    state::cluster::{Cluster, UpConn},
    state::context::{ConnCx, Destination},
    state::shared::ListenerState,
};

/// Returns the original destination of a redirected connection.
pub(crate) fn original(io: &Io) -> io::Result<SocketAddr> {
    let Io::Tcp(stream) = io else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    let socket = SockRef::from(stream);
    let is_four = stream.local_addr()?.ip().to_canonical().is_ipv4();
    let found = match is_four {
        true => socket.original_dst_v4()?,
        false => socket.original_dst_v6()?,
    };
    found.as_socket().ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
}

enum Opening {
    Protocol(DetectedProtocol),
    Tls(Hello),
    /// The upstream sent data first, on this connection.
    Upstream(Box<UpConn>),
    /// The client disconnected.
    Gone,
}

async fn begin(cx: &ConnCx, state: &ListenerState, conn: &mut Conn, plain: &Cluster) -> Opening {
    let by = Instant::now() + state.plan.bounds.detect_timeout;
    let mut asked = false;
    let mut early: Option<Box<UpConn>> = None;
    loop {
        match detect(&conn.rbuf) {
            DetectedProtocol::More => {}
            DetectedProtocol::Tls => match hello::parse(&conn.rbuf) {
                Ok(hello) => return Opening::Tls(hello),
                Err(HelloError::More) => {}
                Err(HelloError::Invalid) => return Opening::Protocol(DetectedProtocol::Opaque),
            },
            known => return Opening::Protocol(known),
        }
        if conn.rbuf.is_empty() && !asked {
            asked = true;
            match timeout(SERVER_FIRST_DELAY, more(conn)).await {
                Ok(Some(_)) => {}
                Ok(None) => return Opening::Gone,
                // It may be the other end that speaks first.
                Err(_) => early = connect_early(cx, plain).await,
            }
            continue;
        }
        let read = poll_fn(|task| {
            if let Poll::Ready(n) = conn.poll_read(task) {
                return Poll::Ready(n.ok().filter(|n| *n > 0).map(|_| false));
            }
            match &mut early {
                Some(up) => up.side.conn.poll_read(task).map(|_| Some(true)),
                None => Poll::Pending,
            }
        });
        match timeout_at(by, read).await {
            Ok(Some(false)) => {}
            Ok(Some(true)) => {
                if let Some(up) = early.take()
                    && !up.side.conn.rbuf.is_empty()
                {
                    return Opening::Upstream(up);
                }
            }
            Ok(None) => return Opening::Gone,
            Err(_) => {
                cx.shared.meter.detect_timeout(cx.worker);
                return match conn.rbuf.is_empty() {
                    true => Opening::Gone,
                    false => Opening::Protocol(DetectedProtocol::Opaque),
                };
            }
        }
    }
}

/// Serves a connection. The future is boxed because tunnels can nest.
pub(crate) fn serve<'a>(
    mut cx: ConnCx,
    state: &'a ListenerState,
    mut conn: Conn,
    host: &'a str,
    port: u16,
) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> {
    Box::pin(async move {
        let Some(plain) = cx.shared.host(host, port, cx.entry.reach()) else {
            conn.io.reset_on_close();
            return;
        };
        let began = begin(&cx, state, &mut conn, &plain).await;
        cx.times.detected();
        match began {
            Opening::Gone => {}
            Opening::Upstream(up) => opaque(&cx, state, &plain, conn, Some(up)).await,
            Opening::Tls(hello) => tls(cx, state, conn, &plain, (host, port), hello).await,
            Opening::Protocol(DetectedProtocol::Http1) => {
                cx.destination = Some(Arc::new(Destination { cluster: plain }));
                http1(cx, conn).await;
            }
            Opening::Protocol(DetectedProtocol::Http2) => {
                let cluster = cx.shared.host_h2(host, port, plain.reach).unwrap_or(plain);
                cx.destination = Some(Arc::new(Destination { cluster }));
                serve_h2::connection(cx, state, conn).await;
            }
            Opening::Protocol(_) => opaque(&cx, state, &plain, conn, None).await,
        }
    })
}

async fn tls(mut cx: ConnCx, state: &ListenerState, conn: Conn, plain: &Arc<Cluster>, to: (&str, u16), hello: Hello) {
    let (host, port) = to;
    let name = hello.name.as_deref().unwrap_or(host);
    let authority = match &state.authority {
        Some(authority) if !authority.is_exempt(name) && !authority.is_exempt(host) => authority,
        _ => return opaque(&cx, state, plain, conn, None).await,
    };
    let (Ok(config), Some(cluster)) = (
        authority.present(name),
        cx.shared.host_tls(host, port, plain.reach, name, &authority.upstream),
    ) else {
        tracing::debug!(
            target: "qd_proxy::destination",
            connection = cx.entry.id, "cannot issue a certificate for `{name}`"
        );
        conn.io.reset_on_close();
        return;
    };
    let began = Instant::now();
    let Some((conn, h2, _, tls_info)) = secure(state, config, conn).await else {
        tracing::debug!(
            target: "qd_proxy::destination",
            connection = cx.entry.id,
            "the client does not trust the certificate for `{name}`"
        );
        return;
    };
    cx.times.handshake = Some(began.elapsed());
    cx.tls = true;
    cx.entry.is_tls(tls_info);
    cx.destination = Some(Arc::new(Destination { cluster }));
    match h2 {
        true => serve_h2::connection(cx, state, conn).await,
        false => http1(cx, conn).await,
    }
}
