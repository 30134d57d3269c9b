//! Reaching a member: TCP, and TLS by rustls where the endpoint says `https`.
//!
//! Connections are opened when a call needs one and again after they broke. That a call never left because there was no
//! connection is told apart from a call that left and was not answered: of the first it is certain that nothing was done.

use std::{
    future::Future,
    io,
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tonic::{
    codegen::Service,
    transport::{Channel, Endpoint},
};

use crate::tls::{Reloading, Tls, client_config};

/// How long opening a connection may take.
const CONNECT: Duration = Duration::from_secs(2);
/// etcd closes connections on which it is pinged more often than every five seconds.
const KEEP_ALIVE: Duration = Duration::from_secs(8);
/// How the error of a connection that could not be opened begins.
pub const UNREACHED: &str = "cannot connect to ";

/// Why a cluster cannot be attached to as it was configured.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetupError {
    /// There is none.
    #[error("no endpoint is given; write one as http://127.0.0.1:2379")]
    NoEndpoint,
    /// A server is given an authority alone.
    #[error("a server needs a certificate and its key for TLS")]
    NoIdentity,
    /// It is none.
    #[error("`{0}` is no endpoint; write it as http://127.0.0.1:2379 or https://host:2379")]
    Endpoint(String),
    /// A file of certificates or keys cannot be used.
    #[error("`{}` cannot be used: {reason}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        reason: String,
    },
}

/// Where a member is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Whether it asks for TLS; nothing when it names no scheme.
    secure: Option<bool>,
    host: String,
    port: u16,
}

impl Address {
    /// Reads `http://host:port`, `https://host:port` or `host:port`.
    ///
    /// # Errors
    /// When it is none of these.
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
        Ok(Self {
            secure: text.contains("://").then_some(secure),
            host: host.trim_matches(['[', ']']).to_owned(),
            port: uri.port_u16().unwrap_or(2379),
        })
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

/// Opens connections. An address without a scheme is reached by TLS if any certificate is configured.
#[derive(Debug, Clone)]
pub struct Dialer {
    config: Arc<Reloading<ClientConfig>>,
    keep_alive: Duration,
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
        }
    }

    /// With certificates, which are read now and again whenever their files have changed.
    ///
    /// # Errors
    /// When one of the files cannot be used.
    pub fn new(tls: &Tls) -> Result<Self, SetupError> {
        let this = Self::lazy(tls.clone());
        if this.is_secure() {
            this.config.get()?;
        }
        Ok(this)
    }

    /// Pings so often on connections with calls under way; three seconds without an answer close them.
    #[must_use]
    pub fn with_keep_alive(self, keep_alive: Duration) -> Self {
        Self { keep_alive, ..self }
    }

    fn is_secure(&self) -> bool {
        *self.config.files() != Tls::default()
    }

    /// As [`Dialer::channel`], to an address as people write it.
    ///
    /// # Errors
    /// When it is none.
    pub fn channel_to(&self, address: &str) -> Result<Channel, SetupError> {
        self.channel(&Address::parse(address)?)
    }

    /// A channel that connects when it is used.
    ///
    /// # Errors
    /// When the address makes no URL.
    pub fn channel(&self, address: &Address) -> Result<Channel, SetupError> {
        // TLS is the connector's business, so that the channel need not know of it.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| SetupError::Endpoint(address.to_string()))?
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.keep_alive)
            .keep_alive_timeout(Duration::from_secs(3));
        Ok(endpoint.connect_with_connector_lazy(Connector {
            dialer: self.clone(),
            address: address.clone(),
        }))
    }

    /// Opens a connection that speaks one protocol.
    pub(crate) async fn open(&self, address: &Address, alpn: &[u8]) -> io::Result<TokioIo<Box<dyn Stream>>> {
        let opened = timeout(CONNECT, self.connect(address, alpn)).await;
        let opened = opened.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "it does not answer")));
        opened.map_err(|e| io::Error::new(e.kind(), format!("{UNREACHED}{address}: {}", words(&e))))
    }

    async fn connect(&self, address: &Address, alpn: &[u8]) -> io::Result<TokioIo<Box<dyn Stream>>> {
        let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
        let _ = stream.set_nodelay(true);
        if !address.secure.unwrap_or_else(|| self.is_secure()) {
            return Ok(TokioIo::new(Box::new(stream)));
        }
        let name = self.config.files().name.as_ref().unwrap_or(&address.host).clone();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let mut config = ClientConfig::clone(&*self.config.get().map_err(io::Error::other)?);
        config.alpn_protocols = vec![alpn.to_vec()];
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        Ok(TokioIo::new(Box::new(stream)))
    }
}

/// An error of the system without its number.
fn words(e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        _ => e.to_string(),
    }
}

/// A connection of either kind.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

struct Connector {
    dialer: Dialer,
    address: Address,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (dialer, address) = (self.dialer.clone(), self.address.clone());
        Box::pin(async move { dialer.open(&address, b"h2").await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_as_people_write_them() {
        let shown = |t: &str| Address::parse(t).map(|a| (a.to_string(), a.secure));
        assert_eq!(shown("10.0.0.1"), Ok(("10.0.0.1:2379".to_owned(), None)));
        assert_eq!(shown("https://[::1]:4000/"), Ok(("[::1]:4000".to_owned(), Some(true))));
        assert_eq!(shown("host:1"), Ok(("host:1".to_owned(), None)));
        for wrong in ["", "ftp://a", "http://", "a b", "unix:///x"] {
            assert!(Address::parse(wrong).is_err(), "{wrong}");
        }
    }
}
