//! The HTTP server of sources and sinks, with optional TLS.

pub(crate) mod body;

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use ::http::{Request, Response, StatusCode};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use hyper_util::{rt::TokioExecutor, server::conn::auto};
use qd_core::Severity;
use qd_http::HttpServer;
use qd_os::handover::{self, Registration};
use qd_pipeline_config::common::TlsConfig;
use qd_pipeline_model::{BoxFuture, BuildError, Context, InternalLog, Shutdown, Telemetry};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

pub(crate) type Body = UnsyncBoxBody<Bytes, Infallible>;
/// Handles a request, given the client's address.
pub(crate) type Handler =
    Arc<dyn Fn(Request<Incoming>, SocketAddr) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// Further connections wait to be accepted.
const MAX_CONNECTIONS: usize = 4096;
/// How long requests in flight may take after shutdown starts.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for a TLS handshake, and for reading request headers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Server {
    listener: TcpListener,
    registration: Registration,
    tls: Option<TlsAcceptor>,
    telemetry: Telemetry,
    log: InternalLog,
}

pub(crate) fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Full::new(body.into()).boxed_unsync());
    *response.status_mut() = status;
    response
}

impl Server {
    /// Binds an address. Fails if it is unavailable or the TLS options are invalid.
    pub(crate) async fn bind(address: SocketAddr, tls: Option<&TlsConfig>, cx: &Context) -> Result<Server, BuildError> {
        let tls = crate::tls::server(tls, &["h2", "http/1.1"])?.map(TlsAcceptor::from);
        let (scope, name) = (handover::scope(), format!("tcp {address}"));
        let (listener, registration) = handover::listen(scope.as_deref(), &name, || handover::bind_tcp(address))
            .and_then(|(listener, registration)| Ok((TcpListener::from_std(listener)?, registration)))
            .map_err(|e| BuildError::at("address", format!("cannot listen on {address}: {e}")))?;
        if let Ok(at) = listener.local_addr() {
            cx.log.emit(
                Severity::Info,
                format!("listening on {at}"),
                vec![("address", at.to_string().into())],
            );
        }
        Ok(Server {
            listener,
            registration,
            tls,
            telemetry: cx.telemetry.clone(),
            log: cx.log.clone(),
        })
    }

    /// Serves until `shutdown` is set, then finishes the requests in flight.
    pub(crate) async fn serve(self, handler: Handler, mut shutdown: Shutdown) {
        let room = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http2().max_concurrent_streams(250);
        let http = Arc::new(HttpServer::new(
            builder,
            Some(HANDSHAKE_TIMEOUT),
            self.registration.connections(),
        ));
        let mut inherited = http.inherited();
        let mut connections = JoinSet::new();
        let open = self.telemetry.gauge("open_connections");
        loop {
            let permit = tokio::select! {
                biased;
                permit = room.clone().acquire_owned() => permit,
                () = shutdown.wait() => break,
            };
            let (stream, peer, buffered) = tokio::select! {
                biased;
                Some((stream, buffered)) = async { inherited.pop() } => {
                    let Ok(peer) = stream.peer_addr() else { continue };
                    (stream, peer, buffered)
                }
                () = shutdown.wait() => break,
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, peer)) => (stream, peer, Vec::new()),
                    Err(e) => {
                        self.telemetry.error("connection_failed", "receiving");
                        self.log.emit(Severity::Warn, format!("cannot accept a connection: {e}"), Vec::new());
                        // Without free file descriptors the next try fails as well.
                        tokio::time::sleep(Duration::from_millis(100)).await;
                        continue;
                    }
                },
            };
            let (handler, tls, http) = (handler.clone(), self.tls.clone(), http.clone());
            let (telemetry, log) = (self.telemetry.clone(), self.log.clone());
            connections.spawn(async move {
                if let Err(why) = connection(stream, buffered, peer, tls, handler, &http).await {
                    telemetry.error("connection_failed", "receiving");
                    log.emit(
                        Severity::Warn,
                        format!("the TLS handshake with {peer} failed: {why}"),
                        Vec::new(),
                    );
                }
                drop(permit);
            });
            while connections.try_join_next().is_some() {}
            open.set(connections.len() as f64);
        }
        drop((self.listener, self.registration));
        http.stop();
        let all = async { while connections.join_next().await.is_some() {} };
        let _overdue = tokio::time::timeout(SHUTDOWN_TIMEOUT, all).await;
        open.set(0.0);
    }
}

async fn connection(
    stream: TcpStream,
    buffered: Vec<u8>,
    peer: SocketAddr,
    tls: Option<TlsAcceptor>,
    handler: Handler,
    http: &HttpServer,
) -> Result<(), String> {
    let _delay_stays = stream.set_nodelay(true);
    let handler = move |request| handler(request, peer);
    match tls {
        None => http.serve_plain(stream, buffered, handler).await,
        Some(acceptor) => {
            let shaken = tokio::select! {
                shaken = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)) => shaken,
                () = http.grace_expired() => return Ok(()),
            };
            let stream = shaken.map_err(|_| "timed out".to_owned())?.map_err(|e| e.to_string())?;
            http.serve(stream, handler).await;
        }
    }
    Ok(())
}
