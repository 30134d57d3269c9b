//! Clusters of upstream endpoints.

use std::path::PathBuf;
use std::time::Duration;

use qd_proxy_policy::{BackoffConfig, BreakerConfig, EwmaConfig, HealthConfig, QueueConfig, RateConfig, Strategy};
use qd_tree::{Node, NodeValue, Spanned, carry};
use serde::{Deserialize, Deserializer};

use crate::address::Address;
use crate::names::HeaderName;
use crate::value;

/// An upstream server.
#[derive(Debug, Clone, PartialEq)]
pub struct Endpoint {
    /// The address.
    pub address: Spanned<Address>,
    /// Relative weight; 0 gets no traffic. Default 1.
    pub weight: u32,
}

impl<'de> Deserialize<'de> for Endpoint {
    /// An address alone, or a table with `address` and `weight`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Endpoint, D::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        struct Table {
            address: Spanned<Address>,
            #[serde(default = "one")]
            weight: u32,
        }
        let node = Node::deserialize(deserializer)?;
        if let NodeValue::Table(_) = node.value {
            let Table { address, weight } = qd_tree::decode(&node).map_err(carry)?;
            return Ok(Endpoint { address, weight });
        }
        let address = qd_tree::decode(&node).map_err(carry)?;
        Ok(Endpoint { address, weight: 1 })
    }
}

fn one() -> u32 {
    1
}

/// The protocol used toward endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UpstreamProtocol {
    /// HTTP/2 for gRPC, and for an HTTP/2 client if TLS negotiates it. Otherwise HTTP/1.1.
    #[default]
    Auto,
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, without TLS by prior knowledge.
    Http2,
}

/// The PROXY protocol header that passes the client's address to an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SendPreamble {
    /// No header.
    #[default]
    None,
    /// Version 1 (text).
    V1,
    /// Version 2 (binary).
    V2,
}

/// The key for consistent hashing.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HashOn {
    /// The client's address.
    Source,
    /// The path.
    Path,
    /// The value of a header field.
    Header(HeaderName),
    /// The value of a cookie.
    Cookie(String),
    /// The value of a query parameter.
    Query(String),
}

/// Load balancing settings.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Balance {
    /// The algorithm.
    pub strategy: Spanned<Strategy>,
    /// For `consistentHash`.
    pub hash_on: Option<HashOn>,
    /// For `p2c`: the initial latency estimate; default 30 ms.
    #[serde(deserialize_with = "value::duration")]
    pub seed: Duration,
    /// For `p2c`: the estimate's decay time; default 10 s.
    #[serde(deserialize_with = "value::duration")]
    pub decay: Duration,
}

impl Default for Balance {
    fn default() -> Self {
        let EwmaConfig { seed, decay } = EwmaConfig::default();
        Balance {
            strategy: Spanned::default(),
            hash_on: None,
            seed,
            decay,
        }
    }
}

impl Balance {
    /// Returns the latency averaging settings.
    pub fn ewma(&self) -> EwmaConfig {
        EwmaConfig {
            seed: self.seed,
            decay: self.decay,
        }
    }
}

/// Whether an endpoint's certificate is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verify {
    /// Verify the chain and the name.
    #[default]
    Full,
    /// Accept any certificate. For tests.
    None,
}

/// TLS to endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClusterTls {
    /// CA certificates, as a file or [PEM text](crate::inline_pem); default: the system's.
    pub ca: Option<PathBuf>,
    /// The name for SNI and verification; default: the endpoint's host.
    pub server_name: Option<String>,
    /// The client certificate.
    pub certificate: Option<PathBuf>,
    /// The client certificate's key.
    pub key: Option<PathBuf>,
    /// Whether the certificate is checked.
    pub verify: Verify,
}

/// The kind of health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CheckKind {
    /// GET of a path; 200 to 399 passes.
    #[default]
    Http,
    /// `grpc.health.v1.Health/Check`.
    Grpc,
    /// A TCP connect.
    Tcp,
}

/// Active health check settings.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Check {
    /// The kind of check.
    pub kind: CheckKind,
    /// The path of `http`; the service of `grpc` (empty for the whole server). Default `/`.
    pub path: Option<String>,
    /// Time between checks; default 10 s.
    #[serde(deserialize_with = "value::duration")]
    pub interval: Duration,
    /// Timeout of one check; default 2 s.
    #[serde(deserialize_with = "value::duration")]
    pub timeout: Duration,
    /// Consecutive passes that mark an endpoint healthy; default 2.
    pub healthy: u32,
    /// Consecutive failures that mark it unhealthy; default 3.
    pub unhealthy: u32,
}

impl Default for Check {
    fn default() -> Self {
        let HealthConfig {
            interval,
            timeout,
            healthy,
            unhealthy,
        } = HealthConfig::default();
        Check {
            kind: CheckKind::default(),
            path: None,
            interval,
            timeout,
            healthy,
            unhealthy,
        }
    }
}

impl Check {
    /// The thresholds and times.
    pub fn health(&self) -> HealthConfig {
        HealthConfig {
            interval: self.interval,
            timeout: self.timeout,
            healthy: self.healthy,
            unhealthy: self.unhealthy,
        }
    }
}

/// Connection pool settings.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Pool {
    /// Maximum connections per endpoint; `None` for the default, 10,000.
    pub connections: Option<usize>,
    /// Maximum idle connections per endpoint and worker; default 100.
    pub idle: usize,
    /// Idle connection timeout; default 60 s.
    #[serde(deserialize_with = "value::duration")]
    pub idle_timeout: Duration,
}

impl Default for Pool {
    fn default() -> Self {
        Pool {
            connections: None,
            idle: 100,
            idle_timeout: Duration::from_secs(60),
        }
    }
}

/// Timeouts and intervals of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClusterTimeouts {
    /// Connect timeout, including TLS; default 1 s.
    #[serde(deserialize_with = "value::duration")]
    pub connect: Duration,
    /// HTTP/2 ping interval; default 30 s, 0 disables pings.
    #[serde(deserialize_with = "value::duration")]
    pub ping: Duration,
    /// DNS refresh interval; default 10 s.
    #[serde(deserialize_with = "value::duration")]
    pub resolve: Duration,
}

impl Default for ClusterTimeouts {
    fn default() -> Self {
        ClusterTimeouts {
            connect: Duration::from_secs(1),
            ping: Duration::from_secs(30),
            resolve: Duration::from_secs(10),
        }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct BreakerTable {
    consecutive_failures: u32,
    success_rate: Option<RateTable>,
    backoff: BackoffTable,
}

impl Default for BreakerTable {
    fn default() -> Self {
        BreakerTable {
            consecutive_failures: 7,
            success_rate: None,
            backoff: BackoffTable::default(),
        }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct RateTable {
    threshold: f64,
    min_requests: u64,
}

impl Default for RateTable {
    fn default() -> Self {
        let RateConfig {
            threshold,
            min_requests,
        } = RateConfig::default();
        RateTable {
            threshold,
            min_requests,
        }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct BackoffTable {
    #[serde(deserialize_with = "value::duration")]
    min: Duration,
    #[serde(deserialize_with = "value::duration")]
    max: Duration,
    jitter: f64,
}

impl Default for BackoffTable {
    fn default() -> Self {
        let BackoffConfig { min, max, jitter } = BackoffConfig::default();
        BackoffTable { min, max, jitter }
    }
}

fn breaker<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BreakerConfig, D::Error> {
    use serde::de::Error;
    let table = BreakerTable::deserialize(deserializer)?;
    if table.backoff.min > table.backoff.max {
        return Err(D::Error::custom("invalid backoff: `min` is longer than `max`"));
    }
    let rate = table.success_rate.as_ref();
    if !rate.is_none_or(|rate| (0.0..=1.0).contains(&rate.threshold)) || !(0.0..=1.0).contains(&table.backoff.jitter) {
        return Err(D::Error::custom("invalid `threshold` or `jitter`: expected 0 to 1"));
    }
    Ok(BreakerConfig {
        consecutive: (table.consecutive_failures > 0).then_some(table.consecutive_failures),
        rate: rate.map(|rate| RateConfig {
            threshold: rate.threshold,
            min_requests: rate.min_requests,
        }),
        backoff: BackoffConfig {
            min: table.backoff.min,
            max: table.backoff.max,
            jitter: table.backoff.jitter,
        },
    }
    .explicit())
}

fn queue<'de, D: Deserializer<'de>>(deserializer: D) -> Result<QueueConfig, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase", default, deny_unknown_fields)]
    struct Table {
        capacity: usize,
        #[serde(deserialize_with = "value::duration")]
        failfast: Duration,
    }
    impl Default for Table {
        fn default() -> Self {
            let QueueConfig { capacity, failfast } = QueueConfig::default();
            Table { capacity, failfast }
        }
    }
    let Table { capacity, failfast } = Table::deserialize(deserializer)?;
    Ok(QueueConfig { capacity, failfast })
}

/// A set of interchangeable endpoints.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cluster {
    /// The name that routes refer to.
    pub name: Spanned<String>,
    /// The upstream servers.
    #[serde(default)]
    pub endpoints: Vec<Endpoint>,
    /// The upstream protocol.
    #[serde(default)]
    pub protocol: UpstreamProtocol,
    /// Load balancing.
    #[serde(default)]
    pub balance: Balance,
    /// Upstream TLS; default: off.
    #[serde(default)]
    pub tls: Option<Spanned<ClusterTls>>,
    /// Active health checks; default: off.
    #[serde(default)]
    pub health_check: Option<Check>,
    /// Circuit breaker: `consecutiveFailures` (0 disables it), `successRate`, `backoff`.
    #[serde(default, deserialize_with = "breaker")]
    pub breaker: BreakerConfig,
    /// The queue of requests waiting for an endpoint: `capacity`, `failfast`.
    #[serde(default, deserialize_with = "queue")]
    pub queue: QueueConfig,
    /// The connection pool.
    #[serde(default)]
    pub pool: Pool,
    /// Timeouts.
    #[serde(default)]
    pub timeouts: ClusterTimeouts,
    /// Whether connections begin with a PROXY header.
    #[serde(default)]
    pub proxy_protocol: SendPreamble,
}

impl Cluster {
    /// Creates a cluster with default settings.
    pub fn new(name: impl Into<String>, endpoints: impl IntoIterator<Item = Address>) -> Cluster {
        let endpoints = endpoints.into_iter().map(|address| Endpoint {
            address: Spanned::new(address),
            weight: 1,
        });
        Cluster {
            name: Spanned::new(name.into()),
            endpoints: endpoints.collect(),
            protocol: UpstreamProtocol::default(),
            balance: Balance::default(),
            tls: None,
            health_check: None,
            breaker: BreakerConfig::default(),
            queue: QueueConfig::default(),
            pool: Pool::default(),
            timeouts: ClusterTimeouts::default(),
            proxy_protocol: SendPreamble::default(),
        }
    }
}
