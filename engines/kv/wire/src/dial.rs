//! Connections to cluster members: TCP, with rustls for `https` endpoints.
//!
//! Channels connect lazily and reconnect after a failure. A failure to connect is distinguished from a missing
//! response, because only the former guarantees that the request had no effect.

use std::{
    future::Future,
    io,
    path::PathBuf,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        self, CertificateError, ClientConfig, SignatureScheme,
        client::ResolvesClientCert,
        pki_types::{ServerName, UnixTime},
        sign::CertifiedKey,
    },
};
use tonic::{
    codegen::Service,
    transport::{Channel, Endpoint},
};

use crate::tls::{Reloading, Tls, client_config};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for a server's decision about a client that has no certificate.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// etcd closes connections that ping more often than every five seconds.
const KEEP_ALIVE: Duration = Duration::from_secs(8);
/// The prefix of the error message for a failure to connect.
pub const CONNECT_ERROR_PREFIX: &str = "cannot connect to ";

/// An invalid endpoint or TLS configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetupError {
    /// No endpoint is configured.
    #[error("no endpoint given; expected one such as http://127.0.0.1:2379")]
    NoEndpoint,
    /// A server has a CA but no certificate.
    #[error("a server needs a certificate and its key for TLS")]
    NoIdentity,
    /// An endpoint is invalid.
    #[error("invalid endpoint `{0}`: expected a URL such as http://127.0.0.1:2379 or https://host:2379")]
    Endpoint(String),
    /// A certificate or key file is unusable.
    #[error("cannot use `{}`: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

/// A member's network address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Whether the scheme requires TLS, or `None` if there is no scheme.
    secure: Option<bool>,
    host: String,
    port: u16,
}

impl Address {
    /// Parses `http://host:port`, `https://host:port` or `host:port`.
    pub fn parse(text: &str) -> Result<Self, SetupError> {
        let wrong = || SetupError::Endpoint(text.to_owned());
        let whole = match text.contains("://") {
            true => text.to_owned(),
            false => format!("http://{text}"),
        };
        let uri: Uri = whole.parse().map_err(|_| wrong())?;
        let secure = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(wrong()),
        };
        let host = uri.host().filter(|h| !h.is_empty()).ok_or_else(wrong)?;
        // `Uri` reports an invalid port as absent.
        let has_port = uri
            .authority()
            .is_some_and(|it| !it.as_str().trim_end_matches(':').ends_with(host));
        if has_port && uri.port_u16().is_none() {
            return Err(wrong());
        }
        Ok(Self {
            secure: text.contains("://").then_some(secure),
            host: host.trim_matches(['[', ']']).to_owned(),
            port: uri.port_u16().unwrap_or(2379),
        })
    }

    /// Returns the same host and port with the scheme `https`.
    #[must_use]
    pub fn with_tls(self) -> Self {
        Self {
            secure: Some(true),
            ..self
        }
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

type PendingStream = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// A function that opens a connection with one ALPN protocol in place of a [`Dialer`], including any TLS.
/// The last argument is the endpoint that listed the address, if it was discovered.
pub type Tunnel = fn(Address, Vec<u8>, Option<Address>) -> PendingStream;

/// Opens connections. An address without a scheme uses TLS if any certificate is configured.
#[derive(Debug, Clone)]
pub struct Dialer {
    config: Arc<Reloading<ClientConfig>>,
    keep_alive: Duration,
    tunnel: Option<Tunnel>,
    origin: Option<Address>,
}

impl Default for Dialer {
    fn default() -> Self {
        Self::lazy(Tls::default())
    }
}

impl Dialer {
    fn lazy(tls: Tls) -> Self {
        Self {
            config: Arc::new(Reloading::new(tls, client_config)),
            keep_alive: KEEP_ALIVE,
            tunnel: None,
            origin: None,
        }
    }

    /// Creates a dialer. The certificates are loaded now, and reloaded when their files change.
    pub fn new(tls: &Tls) -> Result<Self, SetupError> {
        let this = Self::lazy(tls.clone());
        if this.is_secure() {
            this.config.get()?;
        }
        Ok(this)
    }

    /// Sets the ping interval for connections with active calls. A connection closes after three seconds without a
    /// reply.
    #[must_use]
    pub fn with_keep_alive(self, keep_alive: Duration) -> Self {
        Self { keep_alive, ..self }
    }

    /// Sets the function that opens all connections.
    #[must_use]
    pub fn with_tunnel(self, tunnel: Option<Tunnel>) -> Self {
        Self { tunnel, ..self }
    }

    /// Sets the endpoint that listed the addresses to be opened, for the [`Tunnel`].
    #[must_use]
    pub fn with_origin(self, origin: Option<Address>) -> Self {
        Self { origin, ..self }
    }

    /// Opens a connection with one ALPN protocol, for the other end of a [`Tunnel`]. It has no timeout.
    pub async fn stream(&self, address: &Address, alpn: &[u8]) -> io::Result<Box<dyn Stream>> {
        self.connect(address, alpn).await.map(TokioIo::into_inner)
    }

    fn is_secure(&self) -> bool {
        *self.config.files() != Tls::default()
    }

    /// Returns whether the connections to an address use TLS. Those of a [`Tunnel`] always do.
    pub fn uses_tls(&self, address: &Address) -> bool {
        self.tunnel.is_some() || address.secure.unwrap_or_else(|| self.is_secure())
    }

    /// Returns whether any of the user's endpoints uses TLS. Every address that they list must then use it too.
    pub fn requires_tls(&self, endpoints: &[String]) -> bool {
        let mut addresses = endpoints.iter().filter_map(|endpoint| Address::parse(endpoint).ok());
        addresses.any(|address| self.uses_tls(&address))
    }

    /// Parses an address and calls [`Dialer::channel`].
    pub fn channel_to(&self, address: &str) -> Result<Channel, SetupError> {
        self.channel(&Address::parse(address)?)
    }

    /// Returns a channel that connects on first use. Fails if the address does not form a valid URL.
    pub fn channel(&self, address: &Address) -> Result<Channel, SetupError> {
        self.lazy_channel(address, None)
    }

    /// Like [`Dialer::channel`], but all requests reach the same server: a second attempt to connect fails.
    pub fn single_connection(&self, address: &Address) -> Result<Channel, SetupError> {
        self.lazy_channel(address, Some(1))
    }

    fn lazy_channel(&self, address: &Address, attempts_left: Option<u32>) -> Result<Channel, SetupError> {
        // The connector handles TLS, so the channel always uses `http`.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| SetupError::Endpoint(address.to_string()))?
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.keep_alive)
            .keep_alive_timeout(Duration::from_secs(3));
        Ok(endpoint.connect_with_connector_lazy(Connector {
            dialer: self.clone(),
            address: address.clone(),
            attempts_left,
        }))
    }

    /// Opens a connection with one ALPN protocol.
    pub(crate) async fn open(&self, address: &Address, alpn: &[u8]) -> io::Result<TokioIo<Box<dyn Stream>>> {
        let opened = timeout(CONNECT_TIMEOUT, self.connect(address, alpn)).await;
        let opened = opened.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")));
        opened.map_err(|e| io::Error::new(e.kind(), format!("{CONNECT_ERROR_PREFIX}{address}: {}", describe(&e))))
    }

    async fn connect(&self, address: &Address, alpn: &[u8]) -> io::Result<TokioIo<Box<dyn Stream>>> {
        if let Some(tunnel) = self.tunnel {
            return tunnel(address.clone(), alpn.to_vec(), self.origin.clone())
                .await
                .map(TokioIo::new);
        }
        let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
        let _ = stream.set_nodelay(true);
        if !self.uses_tls(address) {
            return Ok(TokioIo::new(Box::new(stream)));
        }
        let name = self.config.files().name.as_ref().unwrap_or(&address.host).clone();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let mut config = ClientConfig::clone(&*self.config.get().map_err(io::Error::other)?);
        config.alpn_protocols = vec![alpn.to_vec()];
        let request = Arc::new(CertificateRequest::default());
        if self.config.files().identity.is_none() {
            config.client_auth_cert_resolver = request.clone();
        }
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let lacks_certificate = request.0.load(Ordering::Relaxed);
        let mut stream = handshake.map_err(|error| explain_handshake(error, lacks_certificate))?;
        // In TLS 1.3 the rejection follows the handshake, in place of the settings that an HTTP/2 server sends first.
        if lacks_certificate
            && alpn == b"h2"
            && let Ok(Err(_) | Ok([])) = timeout(REJECTION_TIMEOUT, stream.fill_buf()).await
        {
            return Err(missing_certificate());
        }
        Ok(TokioIo::new(Box::new(stream)))
    }
}

/// Records that a server requested a client certificate, and sends none.
#[derive(Debug, Default)]
struct CertificateRequest(AtomicBool);

impl ResolvesClientCert for CertificateRequest {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.store(true, Ordering::Relaxed);
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

fn missing_certificate() -> io::Error {
    let message = "client certificate required; pass --cert and --key, or set the pane's `cert` and `key`";
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}

/// Adds the remedy to the error of a TLS handshake.
fn explain_handshake(error: io::Error, lacks_certificate: bool) -> io::Error {
    let date = |time: &UnixTime| qd_core::Timestamp(0).after(Duration::from_secs(time.as_secs()));
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            let remedy = "renew it on that server (etcd's --cert-file), and check the peer and client certificates too";
            io::Error::new(
                error.kind(),
                format!("the server's certificate expired at {}; {remedy}", date(not_after)),
            )
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. })) => {
            let remedy = "check the clocks of this machine and of the issuer";
            io::Error::new(
                error.kind(),
                format!(
                    "the server's certificate is not valid before {}; {remedy}",
                    date(not_before)
                ),
            )
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            let message = format!("{error}; pass the server's CA with --cacert, or set the pane's `ca`");
            io::Error::new(error.kind(), message)
        }
        Some(rustls::Error::AlertReceived(_)) | None if lacks_certificate => missing_certificate(),
        _ => error,
    }
}

/// Formats an I/O error, omitting the error number for a refused connection.
fn describe(e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        _ => e.to_string(),
    }
}

/// A TCP or TLS connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

struct Connector {
    dialer: Dialer,
    address: Address,
    /// `None` is unlimited.
    attempts_left: Option<u32>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        match &mut self.attempts_left {
            Some(0) => {
                let message = format!("{CONNECT_ERROR_PREFIX}{}: connection closed", self.address);
                return Box::pin(std::future::ready(Err(io::Error::other(message))));
            }
            Some(attempts) => *attempts -= 1,
            None => {}
        }
        let (dialer, address) = (self.dialer.clone(), self.address.clone());
        Box::pin(async move { dialer.open(&address, b"h2").await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_certificate_has_an_owner_and_a_date() {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(86_400));
        let error = rustls::Error::from(CertificateError::ExpiredContext {
            time: UnixTime::now(),
            not_after: time,
        });
        let message = explain_handshake(io::Error::other(error), false).to_string();
        assert!(message.starts_with("the server's certificate expired at 1970-01-02T00:00:00Z; renew"));
    }

    #[test]
    fn endpoints_as_people_write_them() {
        let shown = |t: &str| Address::parse(t).map(|a| (a.to_string(), a.secure));
        assert_eq!(shown("10.0.0.1"), Ok(("10.0.0.1:2379".to_owned(), None)));
        assert_eq!(shown("https://[::1]:4000/"), Ok(("[::1]:4000".to_owned(), Some(true))));
        assert_eq!(shown("host:1"), Ok(("host:1".to_owned(), None)));
        assert_eq!(shown("[::1]"), Ok(("[::1]:2379".to_owned(), None)));
        for wrong in ["", ":1", "a:123790", "a:1x", "ftp://a", "http://", "a b", "unix:///x"] {
            assert!(Address::parse(wrong).is_err(), "{wrong}");
        }
    }
}
