//! The part of a proxy that serves one URL. The upstreams, log lines and findings of its other sites are no evidence.
//!
//! Something is left out only if the configuration or a line assigns it to another site. Nothing here does I/O, and
//! nothing that it reads adds an address to the path.

mod apache;
mod caddy;
mod haproxy;
mod lines;
mod nginx;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};

use qd_diagnosis::Endpoint;
use url::Url;

use crate::{
    address::is_same_address,
    service_log::ServiceLog,
    services::{ConfigFile, Settings},
};

/// The requests that may reach an upstream, from the URL's own outwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// Those for the URL, as far as is known.
    Route,
    /// Those for other paths of its site.
    Site,
    /// Those for other sites.
    OtherSite,
}

/// The request whose route is wanted.
#[derive(Debug, Clone, Copy)]
struct Request<'a> {
    host: &'a str,
    path: &'a str,
    /// The port at which it reaches the proxy.
    port: u16,
}

impl Request<'_> {
    /// Returns whether its host is a site's name, and not an address or `localhost`.
    fn has_domain(&self) -> bool {
        is_domain(self.host)
    }
}

fn is_domain(host: &str) -> bool {
    host.contains('.') && host.parse::<IpAddr>().is_err()
}

/// A configured upstream.
#[derive(Debug, Clone)]
struct Target {
    /// It is unknown if a variable or script chooses it.
    address: Endpoint,
    /// The name of its group in the proxy's log.
    backend: Option<String>,
    scope: Scope,
}

impl Target {
    fn new(address: Endpoint, scope: Scope) -> Self {
        Self {
            address,
            backend: None,
            scope,
        }
    }

    fn may_be(&self, endpoint: &Endpoint) -> bool {
        match (&self.address, endpoint) {
            (Endpoint::Unknown, _) => self.scope != Scope::OtherSite,
            (Endpoint::Name(name, port), Endpoint::Tcp(address, _)) => {
                let may_resolve = name != "localhost" || address.ip().to_canonical().is_loopback();
                may_resolve && port.is_none_or(|port| port == address.port())
            }
            (Endpoint::Name(name, _), Endpoint::Name(other, _)) if name != other => false,
            (Endpoint::Name(_, port), Endpoint::Name(_, other)) => {
                port.zip(*other).is_none_or(|(own, other)| own == other)
            }
            (own, _) => is_same_address(own, endpoint),
        }
    }
}

/// A proxy's configuration, as it applies to one request.
#[derive(Debug, Clone, Default)]
struct Routes {
    /// The host names of the request's site.
    names: Vec<String>,
    /// Those of the other sites.
    other_names: Vec<String>,
    targets: Vec<Target>,
    /// Whether one block picks its upstream by the host name.
    depends_on_host: bool,
}

/// The site of a URL in the proxy at the entry. The default excludes nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Site {
    routes: Routes,
    /// The upstreams that only the lines of other sites name.
    foreign_peers: Vec<Endpoint>,
    /// Whether the proxy has other sites.
    pub(crate) is_shared: bool,
}

impl Site {
    /// Finds the site in a proxy's settings and logs, and removes the other sites' entries from those logs.
    ///
    /// `port` is that of the proxy's listener (default: the URL's).
    pub(crate) fn separate(url: &Url, port: Option<u16>, settings: &Settings, logs: &mut [ServiceLog]) -> Self {
        let request = Request {
            host: url.host_str().unwrap_or_default().trim_end_matches('.'),
            path: url.path(),
            port: port.or(url.port_or_known_default()).unwrap_or_default(),
        };
        let readers = [nginx::routes, apache::routes, haproxy::routes, caddy::routes];
        let configured = readers.iter().find_map(|read| read(&settings.files, request));
        let mut site = Self {
            routes: configured.unwrap_or_default(),
            ..Self::default()
        };
        site.widen(request, &settings.listeners);
        let routes = &site.routes;
        let is_foreign =
            |target: &Target| target.scope == Scope::OtherSite && site.scope(&target.address) == Scope::OtherSite;
        let has_foreign_target = routes.targets.iter().any(is_foreign) || site.foreign_backends().next().is_some();
        let has_other_sites = routes.depends_on_host || !routes.other_names.is_empty() || has_foreign_target;
        // A proxy may get its sites from an API or from labels, and not from its files.
        let is_configured = routes.names.iter().any(|name| name == request.host);
        site.is_shared = has_other_sites || !is_configured && lines::show_other_sites(logs, request);
        if site.is_shared {
            site.foreign_peers = lines::retain(logs, &site, request);
        }
        site
    }

    /// Adds the upstreams that the request may reach by way of another route.
    fn widen(&mut self, request: Request<'_>, listeners: &[Endpoint]) {
        let targets = &mut self.routes.targets;
        // A user who names the front page means the whole site.
        for target in targets
            .iter_mut()
            .filter(|target| target.scope == Scope::Site && request.path == "/")
        {
            target.scope = Scope::Route;
        }
        // A proxy may pass a request to another of its own listeners.
        let is_loop = |target: &Target| {
            let is_local = !matches!(target.address, Endpoint::Tcp(address, _) if !address.ip().is_loopback());
            let is_own = |listener: &Endpoint| match (listener, &target.address) {
                (Endpoint::Tcp(own, _), Endpoint::Tcp(address, _)) => own.port() == address.port(),
                (Endpoint::Tcp(own, _), Endpoint::Name(name, port)) => name == "localhost" && *port == Some(own.port()),
                (own, address) => own == address,
            };
            target.scope == Scope::Route && is_local && listeners.iter().any(is_own)
        };
        if targets.iter().any(is_loop) {
            targets.iter_mut().for_each(|target| target.scope = Scope::Route);
        }
    }

    /// Returns the requests that may reach an upstream of the proxy.
    pub(crate) fn scope(&self, upstream: &Endpoint) -> Scope {
        let targets = self.routes.targets.iter();
        let is_exact = |target: &Target| target.scope != Scope::OtherSite && is_same_address(&target.address, upstream);
        let is_logged_foreign = self.foreign_peers.iter().any(|peer| is_same_address(peer, upstream));
        if is_logged_foreign && !targets.clone().any(is_exact) {
            return Scope::OtherSite;
        }
        let possible = targets.filter(|target| target.may_be(upstream));
        possible.map(|target| target.scope).min().unwrap_or(Scope::Route)
    }

    fn foreign_backends(&self) -> impl Iterator<Item = &str> {
        let foreign = self
            .routes
            .targets
            .iter()
            .filter(|target| target.scope == Scope::OtherSite);
        foreign.filter_map(|target| target.backend.as_deref())
    }
}

/// Parses an upstream's URL, `HOST:PORT` or socket. Anything with a placeholder is unknown.
fn parse_address(text: &str) -> Endpoint {
    if let Some((_, rest)) = text
        .split_once("unix:")
        .or(text.split_once("unix/"))
        .or(text.split_once("unix@"))
    {
        let path = rest.split([':', '|']).next().unwrap_or_default();
        return Endpoint::Unix(format!("/{}", path.trim_start_matches('/')));
    }
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let authority = rest.split('/').next().unwrap_or_default();
    let default_port = match scheme {
        "http" | "ws" => Some(80),
        "https" | "wss" => Some(443),
        _ => None,
    };
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()),
        _ => (authority, default_port),
    };
    match (host.trim_matches(['[', ']']).parse(), port) {
        _ if text.starts_with('/') => Endpoint::Unix(text.to_owned()),
        _ if authority.contains(['$', '{', '%']) => Endpoint::Unknown,
        (Ok(ip), Some(port)) => Endpoint::Tcp(SocketAddr::new(ip, port), None),
        _ if host.is_empty() => Endpoint::Name("localhost".to_owned(), port),
        _ => Endpoint::Name(host.to_owned(), port),
    }
}

/// Returns a host name without its port, in lower case.
fn bare_host(text: &str) -> String {
    let without_port = text.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    without_port.map_or(text, |(host, _)| host).to_ascii_lowercase()
}

/// Returns whether a site's name, which may start or end with `*`, covers a host.
fn covers(name: &str, host: &str) -> bool {
    match (name.strip_prefix('*'), name.strip_suffix('*')) {
        (Some(suffix), _) => host.ends_with(suffix),
        (_, Some(prefix)) => host.starts_with(prefix),
        _ => name == host,
    }
}

/// Returns the words of each line that has any, without comments and quotes. A line continues on the next one if it ends
/// with a backslash, or with a comma as in Caddy's lists of addresses.
fn lines_of_words(file: &ConfigFile) -> impl Iterator<Item = Vec<&str>> {
    let mut lines = qd_services::settings::setting_lines(file.text.trim_start_matches('\u{feff}'));
    let joined = std::iter::from_fn(move || {
        let mut words = Vec::new();
        for line in lines.by_ref().map(str::trim_end) {
            words.extend(
                line.trim_end_matches('\\')
                    .split_whitespace()
                    .map(|word| word.trim_matches(['"', '\''])),
            );
            if !line.ends_with(['\\', ',']) {
                return Some(words);
            }
        }
        (!words.is_empty()).then_some(words)
    });
    joined.filter(|words| !words.is_empty())
}

/// A site of Apache or Caddy.
#[derive(Debug, Default)]
struct VirtualHost {
    names: Vec<String>,
    /// Its upstreams. The scope tells only whether their routes match the request's path.
    targets: Vec<Target>,
}

impl VirtualHost {
    /// Returns whether its names come from a variable, a macro, an included file or a pattern that is not evaluated.
    fn has_unknown_names(&self) -> bool {
        let is_unknown = |name: &String| name.trim_matches('*').contains(['$', '{', '%', '?', '*']);
        self.names.is_empty() || self.names.iter().any(is_unknown)
    }
}

/// Assigns the upstreams of virtual hosts. If none has the request's host, any may be the default one.
fn select_virtual_hosts(hosts: Vec<VirtualHost>, request: Request<'_>) -> Routes {
    let has_exact = hosts
        .iter()
        .flat_map(|host| &host.names)
        .any(|name| name == request.host);
    let is_match = |name: &String| {
        if has_exact {
            name == request.host
        } else {
            covers(name, request.host)
        }
    };
    let has_match = hosts.iter().flat_map(|host| &host.names).any(is_match);
    let mut routes = Routes::default();
    for host in hosts {
        let is_own = !has_match || host.has_unknown_names() || host.names.iter().any(is_match);
        let assign = |target: Target| Target {
            scope: if is_own { target.scope } else { Scope::OtherSite },
            ..target
        };
        routes.targets.extend(host.targets.into_iter().map(assign));
        let names = if is_own {
            &mut routes.names
        } else {
            &mut routes.other_names
        };
        names.extend(host.names);
    }
    routes
}
