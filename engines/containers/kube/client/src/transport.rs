//! Pooled HTTP connections, directly or through a proxy.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderValue, Uri};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper_util::{
    client::legacy::{
        self,
        connect::{
            Connected, Connection, HttpConnector,
            proxy::{SocksV5, Tunnel},
        },
    },
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{
    TlsConnector,
    rustls::{self, CertificateError, ClientConfig, pki_types::ServerName},
};
use tower_service::Service;

use crate::percent;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type HttpClient = legacy::Client<Connector, Full<Bytes>>;
type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A TCP or TLS connection.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) tls: Arc<ClientConfig>,
    /// The name to send and verify instead of the URL's host.
    pub(crate) server_name: Option<String>,
    pub(crate) proxy: Option<Uri>,
}

impl Connector {
    pub(crate) fn into_client(self) -> HttpClient {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).build(self)
    }

    async fn connect(self, url: Uri) -> Result<Box<dyn Stream>, BoxError> {
        let target = with_port(&url)?;
        // As in kubectl, an HTTPS proxy is verified like the server.
        let direct = Connector {
            proxy: None,
            ..self.clone()
        };
        let stream: Box<dyn Stream> = match &self.proxy {
            None => {
                let mut tcp = HttpConnector::new();
                tcp.enforce_http(false);
                tcp.set_nodelay(true);
                Box::new(tcp.call(target).await?.into_inner())
            }
            Some(proxy) if matches!(proxy.scheme_str(), Some("socks5" | "socks5h")) => {
                let mut socks = SocksV5::new(proxy.clone(), direct);
                if let Some((user, password)) = login(proxy) {
                    socks = socks.with_auth(user, password);
                }
                socks.call(target).await?.into_inner()
            }
            Some(proxy) => {
                let mut tunnel = Tunnel::new(proxy.clone(), direct);
                if let Some((user, password)) = login(proxy) {
                    tunnel = tunnel.with_auth(HeaderValue::try_from(basic_auth(&user, &password))?);
                }
                tunnel.call(target).await?.into_inner()
            }
        };
        if url.scheme_str() != Some("https") {
            return Ok(stream);
        }
        let name = self.server_name.as_deref().or(url.host()).unwrap_or_default();
        let name = ServerName::try_from(name.trim_matches(['[', ']']).to_owned())
            .map_err(|_| format!("invalid name `{name}` for the server's certificate"))?;
        let stream = TlsConnector::from(self.tls).connect(name, stream).await;
        Ok(Box::new(stream.map_err(handshake_error)?))
    }
}

/// Unwraps the verifier's error, which rustls would print in its debug form.
fn handshake_error(error: io::Error) -> BoxError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(cause))) => cause.to_string().into(),
        _ => error.into(),
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let connecting = self.clone().connect(url);
        Box::pin(async move {
            match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
                Ok(stream) => stream.map(TokioIo::new),
                Err(_) => Err(format!("connection timed out after {} s", CONNECT_TIMEOUT.as_secs()).into()),
            }
        })
    }
}

/// Returns the scheme, host and port of a URL, with the scheme's default port if it has none.
fn with_port(url: &Uri) -> Result<Uri, http::uri::InvalidUri> {
    let scheme = url.scheme_str().unwrap_or("http");
    let port = url.port_u16().unwrap_or(match scheme {
        "https" => 443,
        "http" => 80,
        _ => 1080,
    });
    format!("{scheme}://{}:{port}", url.host().unwrap_or_default()).parse()
}

/// Returns the user name and password in a URL.
fn login(url: &Uri) -> Option<(String, String)> {
    let (login, _) = url.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let decode = |text: &str| match percent::decode(text) {
        Some(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        None => text.to_owned(),
    };
    Some((decode(user), decode(password)))
}

/// Returns the value of an `Authorization` header.
pub(crate) fn basic_auth(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}
