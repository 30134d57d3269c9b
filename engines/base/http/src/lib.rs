//! HTTP on hyper, for everything outside the proxy's data path and MMDS: a [`client`], small text [`pages`], and an
//! [`HttpServer`] whose connections drain when it stops and survive an upgrade.
//!
//! During a [`handover`], an idle plain HTTP/1 connection passes to the next server. Every other connection ends in
//! order, with `Connection: close` or GOAWAY.

pub mod client;
pub mod pages;

use std::{
    convert::Infallible,
    error::Error,
    io::Cursor,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http_body_util::BodyExt;
use hyper::{
    Request, Response, Version,
    body::{Body, Bytes, Incoming},
    header::{CONNECTION, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use qd_os::handover::{self, Connections, IDLE_GRACE};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    net::TcpStream,
    sync::Notify,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// The name under which connections are parked.
const PROTOCOL: &str = "http";

/// The settings and the stop signal that the connections of one listener share.
#[derive(Debug)]
pub struct HttpServer {
    auto: auto::Builder<TokioExecutor>,
    http1: http1::Builder,
    handover: Option<Connections>,
    stop: CancellationToken,
}

impl HttpServer {
    /// Creates a server. `auto` holds the HTTP/2 settings, and `header_timeout` limits the wait for an HTTP/1 request.
    pub fn new(
        mut auto: auto::Builder<TokioExecutor>,
        header_timeout: Option<Duration>,
        handover: Option<Connections>,
    ) -> Self {
        let mut http1 = http1::Builder::new();
        http1.timer(TokioTimer::new()).header_read_timeout(header_timeout);
        auto.http1()
            .timer(TokioTimer::new())
            .header_read_timeout(header_timeout);
        auto.http2().timer(TokioTimer::new());
        Self {
            auto,
            http1,
            handover,
            stop: CancellationToken::new(),
        }
    }

    /// Makes every connection end after its requests in flight.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Resolves once [`HttpServer::stop`] has been called.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        self.stop.clone().cancelled_owned()
    }

    /// Resolves when a stopping server no longer waits for a silent client. An upgrade allows it [`IDLE_GRACE`].
    pub async fn grace_expired(&self) {
        self.stop.cancelled().await;
        if handover::in_progress() {
            sleep(IDLE_GRACE).await;
        }
    }

    /// Takes the previous server's connections, each with the input that was already read from it.
    pub fn inherited(&self) -> Vec<(TcpStream, Vec<u8>)> {
        let parked = self.handover.iter().flat_map(|connections| connections.take(PROTOCOL));
        parked
            .filter_map(|c| Some((TcpStream::from_std(c.socket.into()).ok()?, c.buffered)))
            .collect()
    }

    fn park(&self, stream: &TcpStream, buffered: &[u8]) {
        if let Some(connections) = self.handover.as_ref().filter(|_| handover::in_progress())
            && let Err(error) = connections.park(PROTOCOL, stream, buffered)
        {
            tracing::warn!("cannot hand over an HTTP connection: {error}");
        }
    }

    /// Serves an unencrypted connection, whose input starts with `buffered`.
    pub async fn serve_plain<F, B>(
        &self,
        stream: TcpStream,
        buffered: Vec<u8>,
        handler: impl Fn(Request<Incoming>) -> F,
    ) where
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Error + Send + Sync> + Send + 'static,
    {
        if buffered.is_empty() {
            let mut start = [0; 3];
            let length = tokio::select! {
                peeked = stream.peek(&mut start) => peeked.unwrap_or(0),
                () = self.stop.cancelled() => return self.park(&stream, &[]),
            };
            let may_be_http2 = b"PRI".starts_with(&start[..length]);
            if may_be_http2 {
                return self.serve(stream, handler).await;
            }
        }
        self.serve_http1(stream, buffered, handler).await;
    }

    async fn serve_http1<F, B>(
        &self,
        mut stream: TcpStream,
        buffered: Vec<u8>,
        handler: impl Fn(Request<Incoming>) -> F,
    ) where
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Error + Send + Sync> + Send + 'static,
    {
        // Whether the client expects the connection to stay open.
        let is_reusable = Arc::new(AtomicBool::new(true));
        let service = service_fn({
            let (is_reusable, stop) = (Arc::clone(&is_reusable), self.stop.clone());
            move |request: Request<Incoming>| {
                let (is_reusable, stop) = (Arc::clone(&is_reusable), stop.clone());
                is_reusable.store(false, Ordering::Relaxed);
                let keep_alive = match request.headers().get(CONNECTION) {
                    Some(value) => value.as_bytes().eq_ignore_ascii_case(b"keep-alive"),
                    None => request.version() == Version::HTTP_11,
                };
                let response = handler(request);
                async move {
                    let mut response = response.await;
                    if stop.is_cancelled() {
                        announce_close(&mut response);
                    } else {
                        is_reusable.store(keep_alive, Ordering::Relaxed);
                    }
                    Ok::<_, Infallible>(response)
                }
            }
        });
        let (reader, writer) = stream.split();
        let mut buffered = Cursor::new(buffered);
        let io = tokio::io::join((&mut buffered).chain(reader), writer);
        let mut connection = self.http1.serve_connection(TokioIo::new(io), service);
        tokio::select! {
            biased;
            _ended = &mut connection => return,
            () = self.stop.cancelled() => {}
        }
        Pin::new(&mut connection).graceful_shutdown();
        let Ok(mut unread) = connection.without_shutdown().await.map(|parts| parts.read_buf.to_vec()) else {
            return;
        };
        if is_reusable.load(Ordering::Relaxed) && buffered.read_to_end(&mut unread).await.is_ok() {
            self.park(&stream, &unread);
        }
    }

    /// Serves HTTP/1 or HTTP/2 on a connection that cannot be handed over, such as one with TLS.
    pub async fn serve<S, F, B>(&self, stream: S, handler: impl Fn(Request<Incoming>) -> F)
    where
        S: AsyncRead + AsyncWrite + Unpin + 'static,
        F: Future<Output = Response<B>> + Send + 'static,
        B: Body<Data = Bytes, Error: Error + Send + Sync> + Send + 'static,
    {
        let seen_http2 = &Notify::new();
        // Each request holds a clone until its response body is dropped.
        let requests = &Arc::new(self.stop.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let is_http2 = request.version() == Version::HTTP_2;
            if is_http2 {
                seen_http2.notify_one();
            }
            let (response, stop) = (handler(request), Arc::clone(requests));
            async move {
                let mut response = response.await;
                if !is_http2 && stop.is_cancelled() {
                    announce_close(&mut response);
                }
                let hold = move |error| {
                    let _held = &stop;
                    error
                };
                Ok::<_, Infallible>(response.map(|body| body.map_err(hold)))
            }
        });
        let mut connection = pin!(self.auto.serve_connection(TokioIo::new(stream), service));
        // GOAWAY is safe at any time. HTTP/1 can announce the end only in a response.
        let may_go_away = async {
            self.stop.cancelled().await;
            seen_http2.notified().await;
        };
        tokio::select! {
            _ended = &mut connection => return,
            () = may_go_away => {}
            () = self.grace_expired() => {}
        }
        connection.as_mut().graceful_shutdown();
        loop {
            // An idle client may not read the GOAWAY, and an upgrade must not wait for it.
            let is_idle = || handover::in_progress() && Arc::strong_count(requests) == 1;
            let was_idle = is_idle();
            if timeout(IDLE_GRACE, &mut connection).await.is_ok() || (was_idle && is_idle()) {
                return;
            }
        }
    }
}

fn announce_close<B>(response: &mut Response<B>) {
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
}
