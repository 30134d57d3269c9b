//! Routes: request matches and their actions.

use std::{fmt, sync::Arc, time::Duration};

use qd_proxy_config::{CacheConfig, CompressionConfig, Cors};
use qd_proxy_policy::{AccessPolicy, BudgetConfig, RateLimit, RetryPolicy, retry::MAX_REPLAY};

pub use qd_proxy_config::{GrpcMatch, Hostname, HttpMatch, Match, Matcher, PathEdit, PathMatch};

/// A change of header fields, in this order: set, add, remove.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HeaderEdit {
    /// Replaced or added.
    pub set: Vec<(Vec<u8>, Vec<u8>)>,
    /// Added.
    pub add: Vec<(Vec<u8>, Vec<u8>)>,
    /// Removed.
    pub remove: Vec<Vec<u8>>,
}

impl HeaderEdit {
    /// Applies the changes to `fields`.
    pub fn apply(&self, fields: &mut qd_proxy_wire::Fields) {
        self.set.iter().for_each(|(n, v)| fields.set(n, v));
        self.add.iter().for_each(|(n, v)| fields.push(n, v));
        self.remove.iter().for_each(|n| fields.remove_name(n));
    }

    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.set.is_empty() && self.add.is_empty() && self.remove.is_empty()
    }
}

/// A cluster that a route sends to.
#[derive(Debug, Clone, PartialEq)]
pub struct Backend {
    /// Its name.
    pub cluster: String,
    /// Its share among the route's clusters; 0 for none.
    pub weight: u32,
    /// Request header changes, applied after the route's.
    pub request_headers: HeaderEdit,
    /// Response header changes, applied before the route's.
    pub response_headers: HeaderEdit,
}

impl Backend {
    /// Creates a backend of weight 1.
    pub fn new(cluster: impl Into<String>) -> Backend {
        Backend {
            cluster: cluster.into(),
            weight: 1,
            request_headers: HeaderEdit::default(),
            response_headers: HeaderEdit::default(),
        }
    }
}

/// A request mirror. Its responses are discarded.
#[derive(Debug, Clone, PartialEq)]
pub struct Mirror {
    /// The cluster that gets it.
    pub cluster: String,
    /// Percentage of requests to mirror.
    pub percent: f64,
    /// Header changes for the mirrored request.
    pub request_headers: HeaderEdit,
}

/// The action for a matching request.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Forward to one of the clusters, by weight.
    Forward(Vec<Backend>),
    /// Redirect the client.
    Redirect {
        /// 301, 302, 303, 307 or 308.
        status: u16,
        /// `http` or `https`; the request's own if absent.
        scheme: Option<String>,
        /// Host; the request's own if absent.
        host: Option<String>,
        /// Port; none if absent.
        port: Option<u16>,
        /// Path; the request's own if absent.
        path: Option<PathEdit>,
    },
    /// Send a fixed response.
    Respond {
        /// The status.
        status: u16,
        /// The body, as plain text.
        body: Arc<str>,
    },
}

/// Retry settings.
#[derive(Debug, Clone, PartialEq)]
pub struct Retry {
    /// The conditions, attempts and backoff.
    pub policy: RetryPolicy,
    /// Bytes of a body that are kept to be sent again.
    pub body: usize,
    /// The retry budget.
    pub budget: BudgetConfig,
}

impl Default for Retry {
    /// Never.
    fn default() -> Self {
        Retry {
            policy: RetryPolicy::default(),
            body: MAX_REPLAY,
            budget: BudgetConfig::default(),
        }
    }
}

/// A match and its handling.
#[derive(Debug, Clone, PartialEq)]
pub struct Route {
    /// Its name in metrics.
    pub name: Arc<str>,
    /// The name in access policies, shared by all rules of a configured route.
    pub family: Arc<str>,
    /// Its hosts; any if there is none.
    pub hosts: Vec<Hostname>,
    /// Alternative matches; empty matches every request. See [`qd_proxy_config::Router`] for precedence.
    pub matches: Vec<Match>,
    /// The action.
    pub action: Action,
    /// The CORS policy. With one, the proxy responds to preflight requests and adds CORS headers to other responses.
    pub cors: Option<Arc<Cors>>,
    /// The cache for responses.
    pub cache: Option<Arc<CacheConfig>>,
    /// The compression of responses.
    pub compression: Option<Arc<CompressionConfig>>,
    /// The mirrors.
    pub mirrors: Vec<Mirror>,
    /// Request header changes.
    pub request_headers: HeaderEdit,
    /// Response header changes.
    pub response_headers: HeaderEdit,
    /// Replaces the path.
    pub path: Option<PathEdit>,
    /// Replaces the host.
    pub host: Option<String>,
    /// The timeout of the whole request. A gRPC client can shorten it.
    pub timeout: Option<Duration>,
    /// The timeout of one attempt, until the response head.
    pub attempt_timeout: Option<Duration>,
    /// The idle timeout; default: the listener's.
    pub idle_timeout: Option<Duration>,
    /// Retries.
    pub retry: Retry,
    /// The total rate limit.
    pub rate: Option<RateLimit>,
    /// The rate limit per client, identified by its certificate or else its address.
    pub client_rate: Option<RateLimit>,
    /// An access policy, in addition to the listener's.
    pub access: Option<Arc<AccessPolicy>>,
}

impl Route {
    /// Creates a catch-all route to a cluster.
    pub fn to(cluster: impl Into<String>) -> Route {
        Route {
            name: Arc::from("default"),
            family: Arc::from("default"),
            hosts: Vec::new(),
            matches: Vec::new(),
            action: Action::Forward(vec![Backend::new(cluster)]),
            cors: None,
            cache: None,
            compression: None,
            mirrors: Vec::new(),
            request_headers: HeaderEdit::default(),
            response_headers: HeaderEdit::default(),
            path: None,
            host: None,
            timeout: None,
            attempt_timeout: None,
            idle_timeout: None,
            retry: Retry::default(),
            rate: None,
            client_rate: None,
            access: None,
        }
    }
}

/// A weighted split of opaque traffic among clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Split {
    /// The name of its rule.
    pub name: Arc<str>,
    /// The name in access policies, which is that of its route.
    pub family: Arc<str>,
    /// The clusters and their shares.
    pub clusters: Vec<(String, u32)>,
}

impl From<&str> for Split {
    /// All to one cluster.
    fn from(cluster: &str) -> Split {
        Split {
            name: Arc::from(cluster),
            family: Arc::from(cluster),
            clusters: vec![(cluster.to_owned(), 1)],
        }
    }
}

impl From<String> for Split {
    fn from(cluster: String) -> Split {
        Split::from(cluster.as_str())
    }
}

impl fmt::Display for Split {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
