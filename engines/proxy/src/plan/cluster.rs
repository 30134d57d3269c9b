//! Clusters of upstream endpoints.

use std::{fmt, path::PathBuf, time::Duration};

use qd_proxy_policy::{BreakerConfig, EwmaConfig, HealthConfig, QueueConfig, Strategy};
use qd_proxy_wire::Authority;

pub use qd_proxy_config::{CheckKind, HashOn, SendPreamble};

use crate::net::tls::ClientTls;

/// The address of an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Address {
    /// A host, by name or number, and a port.
    Tcp(String, u16),
    /// A unix socket.
    Unix(PathBuf),
    /// A Worker inside the proxy.
    Worker(std::sync::Arc<crate::workers::WorkerSpec>),
}

impl Address {
    /// Reads `host:port`, `[::1]:port`, `port` of this machine, or `unix:PATH`.
    pub fn parse(text: &str) -> Option<Address> {
        if let Some(path) = text.strip_prefix("unix:") {
            return (!path.is_empty()).then(|| Address::Unix(PathBuf::from(path)));
        }
        if let Ok(port) = text.parse::<u16>() {
            return Some(Address::Tcp("127.0.0.1".to_owned(), port));
        }
        let authority = Authority::parse(text.as_bytes())?;
        Some(Address::Tcp(authority.host, authority.port?))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Address::Tcp(host, port) => write!(f, "{host}:{port}"),
            Address::Unix(path) => write!(f, "unix:{}", path.display()),
            Address::Worker(worker) => write!(f, "worker:{}", worker.name()),
        }
    }
}

/// The protocol used toward endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum UpstreamProtocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// HTTP/2, with prior knowledge where there is no TLS.
    Http2,
    /// The client's protocol; with TLS, the one that the upstream negotiates.
    Same,
    /// HTTP/2 for gRPC, and for an HTTP/2 client if TLS negotiates it. Otherwise HTTP/1.1.
    Auto,
}

/// Active checks of endpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    /// The kind of check.
    pub kind: CheckKind,
    /// The path of a check by HTTP; the service of one by gRPC, empty for the whole server.
    pub path: String,
    /// The interval and thresholds.
    pub config: HealthConfig,
}

/// A set of interchangeable endpoints.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// Its endpoints, with weights.
    pub endpoints: Vec<(Address, u32)>,
    /// The upstream protocol.
    pub protocol: UpstreamProtocol,
    /// TLS to them.
    pub tls: Option<ClientTls>,
    /// The connect timeout.
    pub connect_timeout: Duration,
    /// Maximum connections per endpoint.
    pub connections: usize,
    /// Maximum idle connections per endpoint and worker.
    pub idle: usize,
    /// The idle connection timeout.
    pub idle_timeout: Duration,
    /// Maximum wait for an available endpoint.
    pub failfast: Duration,
    /// Maximum requests waiting for an endpoint or connection.
    pub queue: usize,
    /// Ping interval for active HTTP/2 connections; zero disables pings.
    pub ping: Duration,
    /// The DNS refresh interval.
    pub resolve: Duration,
    /// Latency averaging.
    pub ewma: EwmaConfig,
    /// The load balancing algorithm.
    pub strategy: Strategy,
    /// The consistent hash key. Requests without it use the client's address.
    pub hash_on: HashOn,
    /// The circuit breaker.
    pub breaker: BreakerConfig,
    /// Active checks; none if absent.
    pub health: Option<HealthCheck>,
    /// Whether a PROXY header is sent first. Such connections are not shared by clients.
    pub preamble: SendPreamble,
}

impl Cluster {
    /// Creates a cluster of equally weighted endpoints.
    pub fn new(name: impl Into<String>, endpoints: impl IntoIterator<Item = Address>) -> Cluster {
        Cluster {
            name: name.into(),
            endpoints: endpoints.into_iter().map(|a| (a, 1)).collect(),
            protocol: UpstreamProtocol::Http1,
            tls: None,
            connect_timeout: Duration::from_secs(1),
            connections: 10_000,
            idle: 256,
            idle_timeout: Duration::from_secs(30),
            failfast: QueueConfig::default().failfast,
            queue: QueueConfig::default().capacity,
            ping: Duration::from_secs(30),
            resolve: Duration::from_secs(10),
            ewma: EwmaConfig::default(),
            strategy: Strategy::P2c,
            hash_on: HashOn::Source,
            breaker: BreakerConfig::default(),
            health: None,
            preamble: SendPreamble::None,
        }
    }

    /// Whether a connection may serve one client after another.
    pub fn is_shared(&self) -> bool {
        self.preamble == SendPreamble::None
    }
}
