//! Serving sockets: accepting connections and receiving datagrams, for `socket` and `syslog`.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::net as unix,
    },
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::BytesMut;
use qd_core::Severity;
use qd_os::handover::{self, Connections, Registration};
use qd_pipeline_codecs::{DecodeOutput, End, framing::truncated_len};
use qd_pipeline_config::common::TlsConfig;
use qd_pipeline_model::{
    Batch, BoxFuture, BuildError, ComponentError, Context, Origin, PipelineClosed, Rows, Shutdown, Source, SourceOut,
    Value,
};
use tokio::{
    io::AsyncRead,
    net::{TcpListener, TcpStream, UdpSocket, UnixDatagram, UnixListener, UnixStream},
    sync::Semaphore,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;
use vrl::path::OwnedValuePath;

use super::{
    connection::{FrameReader, PROTOCOL},
    listen::{Keepalive, Network, SocketFile, acceptor, clear_path, permitted},
    stream::{Codec, SourceReporter, StopReason, origin},
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after a failed accept or receive, for example when descriptors run out.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
enum Peer {
    Net(SocketAddr),
    /// The path of a unix socket, if it has one.
    Unix(Option<String>),
}

/// The event fields that receive the peer's address.
#[derive(Debug, Clone)]
pub(crate) struct Fields {
    pub(crate) host: Option<OwnedValuePath>,
    pub(crate) port: Option<OwnedValuePath>,
    /// For syslog: the fields for the message's host name (default: the peer) and for the peer's address.
    pub(crate) syslog: Option<(Option<OwnedValuePath>, OwnedValuePath)>,
}

impl Fields {
    fn of(&self, peer: &Peer) -> Vec<(OwnedValuePath, Value)> {
        let (host, port) = peer.values();
        let mut all = Vec::new();
        all.extend(self.host.clone().zip(host));
        all.extend(self.port.clone().zip(port));
        all
    }

    /// Adds the syslog host and source address fields.
    fn finish(&self, peer: &Peer, decoded: &mut DecodeOutput) {
        let Some((host_key, ip_key)) = &self.syslog else {
            return;
        };
        let (host, _) = peer.values();
        let hostname = OwnedValuePath::single_field("hostname");
        for batch in &mut decoded.batches {
            let Batch::Logs(logs) = batch else { continue };
            let Rows::Events(events) = &mut logs.rows else { continue };
            for event in events {
                if let Some(host) = &host {
                    event.value.insert(ip_key, host.clone());
                }
                let named = event.value.get(&hostname).cloned().or_else(|| host.clone());
                if let (Some(path), Some(host)) = (host_key, named) {
                    event.value.insert(path, host);
                }
            }
        }
    }
}

impl Peer {
    fn values(&self) -> (Option<Value>, Option<Value>) {
        match self {
            Peer::Net(a) => (
                Some(Value::from(a.ip().to_canonical().to_string())),
                Some(Value::from(i64::from(a.port()))),
            ),
            Peer::Unix(path) => (path.clone().map(Value::from), None),
        }
    }
}

#[derive(Debug)]
pub(crate) struct TcpOptions {
    pub(crate) keepalive: Option<Keepalive>,
    pub(crate) permit_origin: Option<Vec<Network>>,
    pub(crate) tls: Option<TlsConfig>,
    pub(crate) receive_buffer: Option<usize>,
    pub(crate) max_lifetime: Option<Duration>,
    pub(crate) handshake: Option<Duration>,
    pub(crate) limit: Option<u32>,
}

#[derive(Debug)]
pub(crate) struct UdpOptions {
    pub(crate) groups: Vec<Ipv4Addr>,
    pub(crate) interface: Option<Ipv4Addr>,
    pub(crate) receive_buffer: Option<usize>,
    pub(crate) max_length: usize,
}

pub(crate) enum Streams {
    Tcp {
        listener: TcpListener,
        registration: Registration,
        options: Box<TcpOptions>,
        tls: Option<TlsAcceptor>,
    },
    Unix {
        listener: UnixListener,
        registration: Registration,
        _file: SocketFile,
    },
}

fn cannot_bind(what: &dyn std::fmt::Display, key: &str, e: &std::io::Error) -> BuildError {
    BuildError::at(key, format!("cannot listen on {what}: {e}"))
}

/// Takes over the previous server's unix socket, or binds one after `is_in_use` has ruled out another listener.
fn bind_unix<S: AsFd + From<OwnedFd>>(
    path: &Path,
    is_in_use: impl FnOnce() -> bool,
    bind: impl FnOnce() -> std::io::Result<S>,
) -> Result<(S, Registration), BuildError> {
    let mut cleared = Ok(());
    let bound = handover::listen_at_path(handover::scope().as_deref(), path, || {
        cleared = clear_path(path, is_in_use());
        bind()
    });
    cleared?;
    bound.map_err(|e| cannot_bind(&path.display(), "path", &e))
}

impl Streams {
    pub(crate) async fn tcp(address: SocketAddr, options: TcpOptions) -> Result<Streams, BuildError> {
        let tls = acceptor(options.tls.as_ref())?;
        let (scope, name) = (handover::scope(), format!("tcp {address}"));
        let (listener, registration) = handover::listen(scope.as_deref(), &name, || handover::bind_tcp(address))
            .and_then(|(listener, registration)| Ok((TcpListener::from_std(listener)?, registration)))
            .map_err(|e| cannot_bind(&address, "address", &e))?;
        let options = Box::new(options);
        Ok(Streams::Tcp {
            listener,
            registration,
            options,
            tls,
        })
    }

    pub(crate) fn unix(path: &Path, mode: Option<u32>) -> Result<Streams, BuildError> {
        let is_in_use = || !unix::UnixStream::connect(path).is_err_and(is_stale);
        let (listener, registration) = bind_unix(path, is_in_use, || unix::UnixListener::bind(path))?;
        let listener = UnixListener::from_std(listener).map_err(|e| cannot_bind(&path.display(), "path", &e))?;
        Ok(Streams::Unix {
            listener,
            registration,
            _file: SocketFile::new(path, mode)?,
        })
    }
}

enum Socket {
    Udp(UdpSocket),
    Unix(
        UnixDatagram,
        #[allow(dead_code, reason = "removes the file when dropped")] SocketFile,
    ),
}

pub(crate) struct Datagrams {
    socket: Socket,
    _registration: Registration,
    max_length: usize,
}

impl Datagrams {
    pub(crate) async fn udp(address: SocketAddr, options: &UdpOptions) -> Result<Datagrams, BuildError> {
        let (scope, name) = (handover::scope(), format!("udp {address}"));
        let (socket, registration) = handover::listen(scope.as_deref(), &name, || std::net::UdpSocket::bind(address))
            .and_then(|(socket, registration)| Ok((UdpSocket::from_std(socket)?, registration)))
            .map_err(|e| cannot_bind(&address, "address", &e))?;
        // An inherited socket is still a member of its groups.
        if !options.groups.is_empty() && !registration.is_inherited() {
            let IpAddr::V4(own) = address.ip() else {
                return Err(BuildError::at("multicast_groups", "only IPv4 multicast is supported"));
            };
            let interface = options.interface.unwrap_or(own);
            for group in &options.groups {
                socket.join_multicast_v4(*group, interface).map_err(|e| {
                    BuildError::at("multicast_groups", format!("cannot join {group} at {interface}: {e}"))
                })?;
            }
        }
        if let Some(bytes) = options.receive_buffer {
            rustix::net::sockopt::set_socket_recv_buffer_size(&socket, bytes).map_err(|e| {
                BuildError::at(
                    "receive_buffer_bytes",
                    format!("cannot set the receive buffer size: {e}"),
                )
            })?;
        }
        Ok(Datagrams {
            socket: Socket::Udp(socket),
            _registration: registration,
            max_length: options.max_length,
        })
    }

    pub(crate) fn unix(path: &Path, mode: Option<u32>, max_length: usize) -> Result<Datagrams, BuildError> {
        let is_in_use = || {
            !unix::UnixDatagram::unbound()
                .and_then(|p| p.connect(path))
                .is_err_and(is_stale)
        };
        let (socket, registration) = bind_unix(path, is_in_use, || unix::UnixDatagram::bind(path))?;
        let socket = UnixDatagram::from_std(socket).map_err(|e| cannot_bind(&path.display(), "path", &e))?;
        Ok(Datagrams {
            socket: Socket::Unix(socket, SocketFile::new(path, mode)?),
            _registration: registration,
            max_length,
        })
    }

    async fn receive(&self, buf: &mut [u8]) -> std::io::Result<(usize, Peer)> {
        match &self.socket {
            Socket::Udp(s) => s.recv_from(buf).await.map(|(n, a)| (n, Peer::Net(a))),
            Socket::Unix(s, _) => s.recv_from(buf).await.map(|(n, a)| (n, unix_peer(&a))),
        }
    }
}

fn unix_peer(address: &tokio::net::unix::SocketAddr) -> Peer {
    Peer::Unix(address.as_pathname().map(|p| p.to_string_lossy().into_owned()))
}

pub(crate) enum Listener {
    Streams(Streams),
    Datagrams(Datagrams),
}

/// A source that listens.
pub(crate) struct Service {
    pub(crate) ty: &'static str,
    pub(crate) cx: Context,
    pub(crate) listening: Listener,
    pub(crate) codec: Codec,
    pub(crate) fields: Fields,
    pub(crate) received: SourceReporter,
}

/// State shared by all connections.
struct Shared {
    ty: &'static str,
    cx: Context,
    codec: Codec,
    fields: Fields,
    received: SourceReporter,
    open: AtomicU64,
    handover: Option<Connections>,
}

/// An accepted or inherited connection.
struct Client<S> {
    stream: S,
    /// Input that the previous server read and could not decode yet.
    buffered: Vec<u8>,
    /// Returns the stream's socket. Absent with TLS, which cannot be handed over.
    socket: Option<fn(&S) -> BorrowedFd<'_>>,
}

impl<S: AsFd> Client<S> {
    fn plain(stream: S, buffered: Vec<u8>) -> Self {
        Self {
            stream,
            buffered,
            socket: Some(S::as_fd),
        }
    }
}

impl Shared {
    fn origin(&self, peer: &Peer) -> Arc<Origin> {
        origin(&self.cx, self.ty, self.fields.of(peer))
    }

    fn opened(&self, by: i64) {
        let before = self.open.fetch_add(by.cast_unsigned(), Ordering::Relaxed);
        let gauge = self.received.telemetry().gauge("open_connections");
        gauge.set(before.wrapping_add(by.cast_unsigned()) as f64);
    }

    async fn serve<S: AsyncRead + Unpin>(
        &self,
        mut client: Client<S>,
        peer: &Peer,
        max_lifetime: Option<Duration>,
        out: &SourceOut,
        shutdown: &mut Shutdown,
    ) {
        self.opened(1);
        let mut reader = FrameReader {
            input: client.buffered.as_slice().into(),
            decoder: self.codec.decoder(),
            origin: self.origin(peer),
            received: &self.received,
            out,
            finish: |d: &mut DecodeOutput| self.fields.finish(peer, d),
        };
        let over = reader.read(&mut client.stream, max_lifetime, shutdown).await;
        let is_parked = over == Ok(StopReason::Shutdown)
            && client
                .socket
                .is_some_and(|socket| reader.park(self.handover.as_ref(), socket(&client.stream)));
        if !is_parked && matches!(over, Ok(StopReason::End | StopReason::Shutdown | StopReason::Time)) {
            let _closed = reader.send(End::Yes).await;
        }
        self.opened(-1);
        if over == Ok(StopReason::Broken) {
            let text = format!("closed a connection after a read or framing error ({peer:?})");
            self.received.say(Severity::Warn, text);
        }
    }
}

impl Source for Service {
    fn run(self: Box<Self>, out: SourceOut, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let shared = Arc::new(Shared {
                ty: self.ty,
                cx: self.cx,
                codec: self.codec,
                fields: self.fields,
                received: self.received,
                open: AtomicU64::new(0),
                handover: match &self.listening {
                    Listener::Streams(Streams::Tcp { registration, .. } | Streams::Unix { registration, .. }) => {
                        registration.connections()
                    }
                    Listener::Datagrams(_) => None,
                },
            });
            match self.listening {
                Listener::Streams(streams) => accept(streams, &shared, out, shutdown).await,
                Listener::Datagrams(d) => {
                    // A closed pipeline is a normal stop.
                    let _closed = receive(d, &shared, out, shutdown).await;
                }
            }
            Ok(())
        })
    }
}

async fn accept(streams: Streams, shared_all: &Arc<Shared>, out: SourceOut, mut shutdown: Shutdown) {
    let mut connections = JoinSet::new();
    let limit = match &streams {
        Streams::Tcp { options, .. } => options.limit,
        Streams::Unix { .. } => None,
    };
    let permits = Arc::new(Semaphore::new(limit.map_or(Semaphore::MAX_PERMITS, |l| l as usize)));
    for inherited in shared_all.handover.iter().flat_map(|parked| parked.take(PROTOCOL)) {
        let (shared, out, mut stop) = (shared_all.clone(), out.clone(), shutdown.clone());
        let permit = permits.clone().try_acquire_owned();
        let (is_tcp, lifetime) = match &streams {
            Streams::Tcp { options, .. } => (true, options.max_lifetime),
            Streams::Unix { .. } => (false, None),
        };
        connections.spawn(async move {
            let _permit = permit;
            let resumed: std::io::Result<()> = async {
                if is_tcp {
                    let stream = TcpStream::from_std(inherited.socket.into())?;
                    let peer = Peer::Net(stream.peer_addr()?);
                    let client = Client::plain(stream, inherited.buffered);
                    shared.serve(client, &peer, lifetime, &out, &mut stop).await;
                } else {
                    let stream = UnixStream::from_std(inherited.socket.into())?;
                    let peer = unix_peer(&stream.peer_addr()?);
                    let client = Client::plain(stream, inherited.buffered);
                    shared.serve(client, &peer, lifetime, &out, &mut stop).await;
                }
                Ok(())
            }
            .await;
            if let Err(e) = resumed {
                shared
                    .received
                    .error("connection_failed", format!("cannot resume a connection: {e}"));
            }
        });
    }
    loop {
        while connections.try_join_next().is_some() {}
        let permit = tokio::select! {
            permit = permits.clone().acquire_owned() => permit,
            () = shutdown.wait() => break,
        };
        let (shared, out, mut stop) = (shared_all.clone(), out.clone(), shutdown.clone());
        let failed = match &streams {
            Streams::Tcp {
                listener, options, tls, ..
            } => {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    () = shutdown.wait() => break,
                };
                match accepted {
                    Ok((stream, peer)) if permitted(options.permit_origin.as_deref(), peer.ip().to_canonical()) => {
                        set_options(&stream, options, &shared.received);
                        let (tls, max_lifetime) = (tls.clone(), options.max_lifetime);
                        let handshake = options.handshake.unwrap_or(HANDSHAKE_TIMEOUT);
                        connections.spawn(async move {
                            let _permit = permit;
                            connection(&shared, stream, peer, tls, handshake, max_lifetime, &out, &mut stop).await;
                        });
                        None
                    }
                    Ok((_, peer)) => {
                        let text = format!("rejected connection from {}: not in permit_origin", peer.ip());
                        shared.received.error("connection_failed", text);
                        None
                    }
                    Err(e) => Some(e),
                }
            }
            Streams::Unix { listener, .. } => {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    () = shutdown.wait() => break,
                };
                match accepted {
                    Ok((stream, peer)) => {
                        connections.spawn(async move {
                            let _permit = permit;
                            let client = Client::plain(stream, Vec::new());
                            shared.serve(client, &unix_peer(&peer), None, &out, &mut stop).await;
                        });
                        None
                    }
                    Err(e) => Some(e),
                }
            }
        };
        if let Some(e) = failed {
            shared_all
                .received
                .error("connection_failed", format!("cannot accept a connection: {e}"));
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    while connections.join_next().await.is_some() {}
}

#[allow(clippy::too_many_arguments, reason = "per-connection state")]
async fn connection(
    shared: &Shared,
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<TlsAcceptor>,
    handshake: Duration,
    max_lifetime: Option<Duration>,
    out: &SourceOut,
    stop: &mut Shutdown,
) {
    let at = Peer::Net(peer);
    let Some(tls) = tls else {
        return shared
            .serve(Client::plain(stream, Vec::new()), &at, max_lifetime, out, stop)
            .await;
    };
    let shaken = tokio::select! {
        shaken = tokio::time::timeout(handshake, tls.accept(stream)) => shaken,
        () = stop.wait() => return,
    };
    match shaken {
        Ok(Ok(stream)) => {
            let reason = format!(
                "the TLS stream from {peer} to source `{}` would be cut off",
                shared.cx.id
            );
            let _blocker = shared.handover.as_ref().map(|h| h.block_upgrade(reason));
            let client = Client {
                stream,
                buffered: Vec::new(),
                socket: None,
            };
            shared.serve(client, &at, max_lifetime, out, stop).await;
        }
        Ok(Err(e)) => shared.received.error(
            "connection_failed",
            format!("the TLS handshake with {peer} failed: {e}"),
        ),
        Err(_) => shared
            .received
            .error("connection_failed", format!("the TLS handshake with {peer} timed out")),
    }
}

/// Returns whether a failure to connect shows that a socket has no owner. A live one may be of another type, or closed
/// to this user.
fn is_stale(error: std::io::Error) -> bool {
    error.kind() == std::io::ErrorKind::ConnectionRefused
}

fn set_options(stream: &TcpStream, options: &TcpOptions, received: &SourceReporter) {
    use rustix::net::sockopt;
    let mut wrong = Vec::new();
    if let Some(time) = options.keepalive.and_then(|k| k.time_secs) {
        wrong.extend(sockopt::set_socket_keepalive(stream, true).err());
        wrong.extend(sockopt::set_tcp_keepidle(stream, Duration::from_secs(time)).err());
    }
    if let Some(bytes) = options.receive_buffer {
        wrong.extend(sockopt::set_socket_recv_buffer_size(stream, bytes).err());
    }
    for e in wrong {
        received.say(Severity::Warn, format!("cannot set socket option: {e}"));
    }
}

async fn receive(d: Datagrams, shared: &Shared, out: SourceOut, mut shutdown: Shutdown) -> Result<(), PipelineClosed> {
    let (mut buf, mut decoder) = (BytesMut::new(), shared.codec.decoder());
    loop {
        // One byte more than allowed shows that a datagram is too long.
        buf.resize(d.max_length + 1, 0);
        let got = tokio::select! {
            got = d.receive(&mut buf) => got,
            () = shutdown.wait() => return Ok(()),
        };
        let (n, peer) = match got {
            Ok(got) => got,
            Err(e) => {
                shared
                    .received
                    .error("reader_failed", format!("cannot receive a datagram: {e}"));
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };
        shared.received.bytes(n);
        let datagram = buf.get(..n).unwrap_or_default();
        let mut text = BytesMut::from(&datagram[..truncated_len(datagram, d.max_length)]);
        let end = if n > d.max_length { End::Truncated } else { End::Yes };
        let mut decoded = decoder.decode(&mut text, end, &shared.origin(&peer), chrono::Utc::now());
        if !shared.codec.is_chunked() {
            decoder = shared.codec.decoder();
        }
        shared.fields.finish(&peer, &mut decoded);
        shared.received.send(decoded, &out).await?;
    }
}
