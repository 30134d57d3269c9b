//! HTTP/3 listeners: a QUIC endpoint on the UDP port that has the number of a listener's TCP port.
//!
//! One worker reads the socket, and all workers accept connections. 0-RTT stays off, because a request could be replayed.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use qd_os::{
    access::Access,
    handover::{self, Registration},
};
use quinn::{
    Endpoint, EndpointConfig, Incoming, ServerConfig, TokioRuntime, TransportConfig,
    crypto::rustls::{HandshakeData, QuicServerConfig},
};
use socket2::{Domain, Socket, Type};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;

use crate::{
    accept::{identity, listener::BindError, serve_h3},
    net::tls::H3_ALPN,
    plan,
    protocol::http3::transport,
    state::conns::{ConnProtocol, TlsInfo},
    state::context::{ConnCx, ConnTimes},
    state::shared::{ListenerState, Shared, Slot},
};

/// How long clients may remember that the listener has HTTP/3.
const ALT_SVC_SECONDS: u32 = 86_400;
/// Requested size of the socket's buffers. The system may grant less.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// Unread bytes that a client may send per stream and per connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Keeps the connection of a slow request open.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Time without any packet after which the client counts as gone.
const SILENCE_TIMEOUT_MS: u32 = 30_000;
/// With more connections, a client must first prove that its address is real.
const MAX_CONNECTIONS_WITHOUT_RETRY: usize = 1_024;

/// Returns whether a listener serves HTTP/3.
pub(crate) fn is_enabled(listener: &plan::Listener) -> bool {
    listener
        .tls
        .iter()
        .flat_map(|tls| &tls.alpn)
        .any(|name| name == H3_ALPN)
}

/// The UDP side of a listener.
#[derive(Debug)]
pub(crate) struct QuicListener {
    pub(crate) socket: Arc<QuicSocket>,
    /// The `Alt-Svc` value for responses over TCP.
    pub(crate) alt_svc: Arc<str>,
    pub(crate) closed: CancellationToken,
    _registration: Registration,
}

/// A UDP socket and the endpoint that reads it.
#[derive(Debug)]
pub(crate) struct QuicSocket {
    udp: UdpSocket,
    /// Created by the first worker that runs.
    endpoint: Mutex<Option<(Endpoint, ServerConfig)>>,
}

fn udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        let _ = socket.set_only_v6(false);
    }
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    socket.bind(&address.into())?;
    Ok(socket.into())
}

impl QuicListener {
    /// Binds the UDP counterpart of the listener's TCP address, or takes over `draining` or the previous server's socket.
    pub(crate) fn bind(
        shared: &Shared,
        listener: &plan::Listener,
        address: Option<SocketAddr>,
        draining: Option<Arc<QuicSocket>>,
    ) -> Result<Arc<QuicListener>, BindError> {
        let open = || {
            let address = address.ok_or_else(|| io::Error::other("needs an IP address"))?;
            if shared.session.access == Access::Owner {
                return Err(io::Error::other("cannot be limited to this user"));
            }
            let name = format!("{} udp {address}", listener.name);
            let bind = || {
                draining
                    .as_ref()
                    .map_or_else(|| udp(address), |old| old.udp.try_clone())
            };
            let (udp, registration) = handover::listen(shared.session.scope.as_deref(), &name, bind)?;
            let endpoint = Mutex::default();
            Ok(Arc::new(QuicListener {
                socket: draining.unwrap_or_else(|| Arc::new(QuicSocket { udp, endpoint })),
                alt_svc: format!("h3=\":{}\"; ma={ALT_SVC_SECONDS}", address.port()).into(),
                closed: CancellationToken::new(),
                _registration: registration,
            }))
        };
        open().map_err(|error| BindError::Other {
            listener: listener.name.clone(),
            bind: listener.bind.clone(),
            source: io::Error::new(error.kind(), format!("HTTP/3 (UDP): {error}")),
        })
    }
}

impl QuicSocket {
    fn endpoint(&self, state: &ListenerState) -> io::Result<(Endpoint, ServerConfig)> {
        let mut known = self.endpoint.lock();
        if let Some(known) = &*known {
            return Ok(known.clone());
        }
        let config = ServerConfig::with_crypto(crypto(state)?);
        let (socket, runtime) = (self.udp.try_clone()?, Arc::new(TokioRuntime));
        let endpoint = Endpoint::new(EndpointConfig::default(), Some(config.clone()), socket, runtime)?;
        Ok(known.insert((endpoint, config)).clone())
    }
}

/// Derives QUIC's TLS settings from the listener's current certificates.
fn crypto(state: &ListenerState) -> io::Result<Arc<QuicServerConfig>> {
    let acceptor = state.tls.as_ref().ok_or_else(|| io::Error::other("no certificate"))?;
    let mut tls = (*acceptor.live.get()).clone();
    tls.alpn_protocols = vec![H3_ALPN.to_vec()];
    tls.max_early_data_size = 0;
    QuicServerConfig::try_from(tls).map(Arc::new).map_err(io::Error::other)
}

/// Accepts connections on one worker until the listener closes.
pub(crate) async fn accept(shared: Arc<Shared>, worker: usize, slot: Arc<Slot>, listener: Arc<QuicListener>) {
    let socket = Arc::clone(&listener.socket);
    let (endpoint, config) = match socket.endpoint(&slot.state.load()) {
        Ok(opened) => opened,
        Err(error) => {
            return tracing::error!(target: "qd_proxy::http3", "listener `{}`: cannot start HTTP/3: {error}", slot.name);
        }
    };
    loop {
        // Closing comes first, because a waiting connection may be meant for a later listener on this endpoint.
        let incoming = tokio::select! {
            biased;
            () = listener.closed.cancelled() => None,
            incoming = endpoint.accept() => incoming,
        };
        let Some(incoming) = incoming else { break };
        if endpoint.open_connections() >= MAX_CONNECTIONS_WITHOUT_RETRY && !incoming.remote_address_validated() {
            let _ = incoming.retry();
        } else if slot.conns.load(Ordering::Relaxed) >= slot.state.load().plan.bounds.connections {
            slot.refused.fetch_add(1, Ordering::Relaxed);
            incoming.refuse();
        } else {
            slot.conns.fetch_add(1, Ordering::Relaxed);
            let (shared, slot, closed, config) =
                (shared.clone(), slot.clone(), listener.closed.clone(), config.clone());
            tokio::spawn(async move {
                serve(shared, worker, &slot, incoming, config, &closed).await;
                slot.conns.fetch_sub(1, Ordering::Relaxed);
            });
        }
    }
    drop((listener, slot));
    // Keeps `socket` available to a reload that turns HTTP/3 on again.
    endpoint.wait_idle().await;
}

async fn handshake(
    state: &ListenerState,
    incoming: Incoming,
    mut config: ServerConfig,
) -> io::Result<quinn::Connection> {
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(state.plan.bounds.streams.into())
        .max_concurrent_uni_streams(16u32.into())
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(CONNECTION_WINDOW_BYTES.into())
        .send_window(CONNECTION_WINDOW_BYTES.into())
        .datagram_receive_buffer_size(None)
        .keep_alive_interval(Some(KEEP_ALIVE_INTERVAL))
        .max_idle_timeout(Some(quinn::VarInt::from_u32(SILENCE_TIMEOUT_MS).into()));
    config.crypto = crypto(state)?;
    config.transport = Arc::new(transport);
    let connecting = incoming.accept_with(Arc::new(config))?;
    Ok(timeout(state.plan.bounds.handshake_timeout, connecting).await??)
}

async fn serve(
    shared: Arc<Shared>,
    worker: usize,
    slot: &Arc<Slot>,
    incoming: Incoming,
    config: ServerConfig,
    closed: &CancellationToken,
) {
    let (state, mut times) = (slot.state.load_full(), ConnTimes::now());
    let quic = match handshake(&state, incoming, config).await {
        Ok(quic) => quic,
        Err(error) => return tracing::debug!(target: "qd_proxy::http3", "QUIC handshake: {error}"),
    };
    times.handshake = Some(times.accepted.elapsed());
    let (peer, bounds) = (Some(quic.remote_address()), &state.plan.bounds);
    let Some(listed) = shared.conns.add(&slot.name, &slot.counted, peer, bounds.per_address) else {
        slot.refused.fetch_add(1, Ordering::Relaxed);
        return quic.close(transport::varint(h3::error::Code::H3_EXCESSIVE_LOAD.value()), b"");
    };
    let chain = quic
        .peer_identity()
        .and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    let names = chain
        .and_then(|chain| chain.first().map(identity::names))
        .unwrap_or_default();
    let hello = quic
        .handshake_data()
        .and_then(|any| any.downcast::<HandshakeData>().ok());
    // The user behind a datagram cannot be identified.
    listed.entry.mark_foreign();
    listed.entry.speaks(ConnProtocol::Http3);
    listed.entry.is_tls(TlsInfo {
        version: Some("TLSv1.3"),
        server_name: hello.and_then(|hello| hello.server_name),
        identity: names.first().cloned(),
    });
    let cx = ConnCx {
        shared,
        worker,
        slot: Arc::clone(slot),
        entry: Arc::clone(&listed.entry),
        peer,
        local: slot.local,
        tls: true,
        names: names.into(),
        times,
        again: None,
        destination: None,
        subrequests: None,
    };
    let work = serve_h3::serve(&cx, bounds, &quic, closed);
    listed.entry.unless_killed(work).await;
    quic.close(transport::varint(h3::error::Code::H3_NO_ERROR.value()), b"");
    // Lets the connection's task send that before a stopping proxy ends the runtime.
    tokio::task::yield_now().await;
}
