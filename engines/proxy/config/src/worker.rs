//! Workers as backends. Each entry of `workers` becomes a cluster with one [`Address::Worker`] endpoint.

use std::{
    collections::BTreeMap,
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use qd_tree::{ConfigError, Key, Node, NodeValue, Spanned, decode_all, nearest};
use serde::{Deserialize, Deserializer};

use crate::{Address, Cluster, Config, Endpoint, Mode, Protocol, Route, address::is_host, value};

/// A Worker that serves requests inside the proxy.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Worker {
    /// The name that routes refer to.
    pub name: String,
    /// A script, a `.wasm` component, a project directory or a wrangler file.
    pub main: PathBuf,
    /// The wrangler environment; default: the top level.
    pub env: Option<String>,
    /// Variables, which override the project's. `Debug` omits their values.
    pub vars: BTreeMap<String, String>,
    /// Resource limits.
    pub limits: WorkerLimits,
    /// The private destinations that `fetch` and sockets may reach.
    pub allow_fetch: Vec<FetchRule>,
    /// The cluster that receives a `fetch` of the request's own origin.
    pub origin: Option<String>,
    /// Whether the project's cron triggers fire; default: false.
    pub cron: bool,
}

impl Worker {
    /// Creates a Worker with default settings.
    pub fn new(name: impl Into<String>, main: impl Into<PathBuf>) -> Worker {
        Worker {
            name: name.into(),
            main: main.into(),
            env: None,
            vars: BTreeMap::new(),
            limits: WorkerLimits::default(),
            allow_fetch: Vec::new(),
            origin: None,
            cron: false,
        }
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker")
            .field("name", &self.name)
            .field("main", &self.main)
            .finish_non_exhaustive()
    }
}

/// The resources that a Worker may use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkerLimits {
    /// CPU time per request; default: the project's `limits.cpu_ms`, else 1 s.
    #[serde(deserialize_with = "value::some_duration")]
    pub cpu: Option<Duration>,
    /// Memory in bytes; default 128 MiB.
    #[serde(deserialize_with = "value::some_size")]
    pub memory: Option<u64>,
}

/// An entry of `allowFetch`: a network, or an address or hostname with an optional port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FetchRule {
    target: FetchTarget,
    port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum FetchTarget {
    Network(IpNet),
    Host(String),
}

/// An invalid [`FetchRule`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid destination `{0}`: expected a network, address or host, such as 10.0.0.0/8 or localhost:3000")]
pub struct FetchRuleError(String);

impl FetchRule {
    /// Returns whether the rule allows `address`, to which the lower-case `host` resolved.
    pub fn allows(&self, host: &str, address: std::net::SocketAddr) -> bool {
        self.port.is_none_or(|port| port == address.port())
            && match &self.target {
                FetchTarget::Network(network) => network.contains(&address.ip().to_canonical()),
                FetchTarget::Host(name) => name == host,
            }
    }
}

impl FromStr for FetchRule {
    type Err = FetchRuleError;

    fn from_str(text: &str) -> Result<FetchRule, FetchRuleError> {
        let single = |ip: IpAddr| FetchTarget::Network(ip.to_canonical().into());
        // A name that ends in a number is a mistyped address.
        let is_name = |name: &str| is_host(name) && name.rsplit('.').next().is_some_and(|l| l.parse::<u64>().is_err());
        let (target, port) = match (text.parse::<IpNet>(), text.parse::<IpAddr>(), text.parse::<Address>()) {
            (Ok(network), ..) => (FetchTarget::Network(network), None),
            (_, Ok(ip), _) => (single(ip), None),
            (.., Ok(Address::Ip(address))) => (single(address.ip()), Some(address.port())),
            (.., Ok(Address::Name { host, port })) if is_name(&host) => (FetchTarget::Host(host), Some(port)),
            _ if is_name(text) => (FetchTarget::Host(text.to_ascii_lowercase()), None),
            _ => return Err(FetchRuleError(text.to_owned())),
        };
        Ok(FetchRule { target, port })
    }
}

impl<'de> Deserialize<'de> for FetchRule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FetchRule, D::Error> {
        value::from_text(deserializer)
    }
}

#[derive(Deserialize)]
struct Variable(#[serde(deserialize_with = "value::from_text")] String);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Entry {
    name: Spanned<String>,
    main: Spanned<String>,
    #[serde(default)]
    env: Option<String>,
    #[serde(default)]
    vars: BTreeMap<String, Variable>,
    #[serde(default)]
    limits: Spanned<WorkerLimits>,
    #[serde(default, deserialize_with = "value::one_or_many")]
    allow_fetch: Vec<FetchRule>,
    #[serde(default)]
    origin: Option<Spanned<String>>,
    #[serde(default)]
    cron: bool,
}

/// The entries of `workers`, between their removal from the tree and their return as clusters.
#[derive(Default)]
pub(crate) struct WorkerEntries {
    entries: Vec<Entry>,
    /// The index of the first one's cluster.
    first: usize,
}

impl WorkerEntries {
    /// Replaces `workers` by empty clusters of the same names, so that references to them resolve.
    pub(crate) fn take_from(root: &mut Node) -> Result<WorkerEntries, Vec<ConfigError>> {
        let Some((key, list)) = root.take("workers") else {
            return Ok(WorkerEntries::default());
        };
        let entries: Vec<Entry> = decode_all(&list)?;
        let mut clusters: Vec<Node> = match root.take("clusters") {
            Some((_, clusters)) => decode_all(&clusters)?,
            None => Vec::new(),
        };
        let first = clusters.len();
        let field = |name: &str, value, span| {
            let name = name.to_owned();
            (Key { name, span: key.span }, Node { value, span })
        };
        clusters.extend(entries.iter().map(|Entry { name, .. }| {
            let name = field("name", NodeValue::String(name.value.clone()), name.span);
            Node::new(NodeValue::Table(vec![name]))
        }));
        if let NodeValue::Table(table) = &mut root.value {
            table.push(field("clusters", NodeValue::Array(clusters), list.span));
        }
        Ok(WorkerEntries { entries, first })
    }

    /// Gives the clusters their endpoints, and returns the errors that concern Workers. Paths start at `dir`.
    pub(crate) fn complete(self, config: &mut Config, dir: &Path) -> Vec<ConfigError> {
        let (mut errors, mut origins) = (Vec::new(), Vec::new());
        for (entry, cluster) in self
            .entries
            .into_iter()
            .zip(config.clusters.iter_mut().skip(self.first))
        {
            if entry.limits.cpu == Some(Duration::ZERO) || entry.limits.memory == Some(0) {
                errors.push(ConfigError::new("invalid limit: expected more than 0").at(entry.limits.span));
            }
            let main = dir.join(qd_os::path::expand(&entry.main));
            let worker = Worker {
                name: entry.name.value,
                main: std::path::absolute(&main).unwrap_or(main),
                env: entry.env,
                vars: entry.vars.into_iter().map(|(name, value)| (name, value.0)).collect(),
                limits: entry.limits.value,
                allow_fetch: entry.allow_fetch,
                origin: entry.origin.as_ref().map(|origin| origin.value.clone()),
                cron: entry.cron,
            };
            let address = Spanned {
                value: Address::Worker(Arc::new(worker)),
                span: entry.main.span,
            };
            cluster.endpoints.push(Endpoint { address, weight: 1 });
            origins.extend(entry.origin);
        }
        let is_worker = |name: &str| config.cluster(name).and_then(Cluster::worker).is_some();
        for origin in origins {
            if is_worker(&origin) {
                let message = format!("invalid `origin`: `{origin}` is a Worker, not a cluster");
                errors.push(ConfigError::new(message).at(origin.span));
            } else if config.cluster(&origin).is_none() {
                let error = ConfigError::new(format!("cluster `{origin}` not found")).at(origin.span);
                errors.push(error.suggest(nearest(&origin, config.clusters.iter().map(|c| c.name.as_str()))));
            }
        }
        let stream_routes = config
            .routes
            .iter()
            .filter(|r| matches!(r, Route::Tcp(_) | Route::Tls(_)));
        let listeners = config.listeners.iter();
        let opaque = listeners.filter(|l| l.mode.value == Mode::Opaque || l.protocol.value == Protocol::Tcp);
        let backends = stream_routes.flat_map(Route::backends).map(|backend| &backend.name);
        for name in backends
            .chain(opaque.flat_map(|l| &l.backend))
            .filter(|name| is_worker(name))
        {
            errors.push(ConfigError::new(format!("Worker `{name}` serves only HTTP, not TCP or TLS")).at(name.span));
        }
        errors
    }
}

impl Cluster {
    /// Returns the Worker that the cluster stands for.
    pub fn worker(&self) -> Option<&Arc<Worker>> {
        match &self.endpoints.first()?.address.value {
            Address::Worker(worker) => Some(worker),
            _ => None,
        }
    }
}

/// Returns an error for each `main` that does not exist.
pub(crate) fn missing_files(config: &Config) -> Vec<ConfigError> {
    let missing = |cluster: &Cluster| {
        let main = &cluster.worker()?.main;
        let message = format!("cannot read {}: {}", main.display(), main.metadata().err()?);
        Some(ConfigError::new(message).at(cluster.endpoints.first()?.address.span))
    };
    config.clusters.iter().filter_map(missing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetch_rules_match_networks_hosts_and_ports() {
        let allows = |rule: &str, host, address: &str| {
            let rule: FetchRule = rule.parse().unwrap();
            rule.allows(host, address.parse().unwrap())
        };
        assert!(allows("10.0.0.0/8", "x", "10.1.2.3:80") && !allows("10.0.0.0/8", "x", "172.16.0.1:80"));
        assert!(allows("127.0.0.1", "x", "[::ffff:127.0.0.1]:9") && allows("::1", "x", "[::1]:9"));
        assert!(allows("[::1]:9", "x", "[::1]:9") && !allows("127.0.0.1:9", "x", "127.0.0.1:10"));
        assert!(allows("DB.lan", "db.lan", "10.0.0.1:1") && !allows("db.lan", "db.lan.example", "10.0.0.1:1"));
        assert!(allows("db.lan:5", "db.lan", "10.0.0.1:5") && !allows("db.lan:5", "db.lan", "10.0.0.1:6"));
        for bad in ["", "*", "3000", "10.0.0", "10.0.0.0/33", "http://a", "unix:/a", "a:0"] {
            assert!(bad.parse::<FetchRule>().is_err(), "{bad}");
        }
    }
}
