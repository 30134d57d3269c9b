//! Selects the rule for a request.
//!
//! Precedence follows the Gateway API: most specific host, path (exact, regex, longest prefix), method, number of
//! headers, number of query parameters, then file order. If no rule of a host matches, the next matching host is tried.
//!
//! Hosts, exact paths and prefixes are hash lookups. Only regexes and rules that share a path are tried in sequence.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashMap;

use qd_os::text::form_decode;

use crate::load::Config;
use crate::matches::{HttpMatch, Match, Matcher, PathMatch};
use crate::names::{HeaderName, Hostname};
use crate::path::match_form;
use crate::route::Route;

/// The parts of a request that routing uses.
pub trait RequestView {
    /// The requested host, without its port, in any letter case.
    fn host(&self) -> &[u8];
    /// The method.
    fn method(&self) -> &[u8];
    /// The raw path, without the query.
    fn path(&self) -> &[u8];
    /// The query without its `?`.
    fn query(&self) -> Option<&[u8]>;
    /// Whether `test` holds for any value of the header `name`, given in lower case.
    fn any_header(&self, name: &str, test: &mut dyn FnMut(&[u8]) -> bool) -> bool;
    /// Whether it is a gRPC call.
    fn is_grpc(&self) -> bool;
}

/// The rule that matched a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RouteMatch {
    /// Its route, in [`Config::routes`].
    pub route: usize,
    /// The rule in the route.
    pub rule: usize,
    /// The match in the rule; 0 for a rule without.
    pub matched: usize,
    /// Length of the matched path prefix, for `ReplacePrefixMatch`. 0 for other kinds of match.
    pub prefix: usize,
}

#[derive(Debug, Clone)]
struct Entry {
    found: RouteMatch,
    conditions: Match,
}

/// The lookup key for an entry's path.
enum PathKey {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Tried,
}

impl Entry {
    fn place(&self) -> PathKey {
        match &self.conditions {
            Match::Http(m) => match &m.path {
                PathMatch::Exact(path) => PathKey::Exact(path.clone().into_bytes()),
                PathMatch::Prefix(path) => PathKey::Prefix(path.clone().into_bytes()),
                PathMatch::Regex(_) => PathKey::Tried,
            },
            Match::Grpc(m) => match (&m.service, &m.method) {
                (Some(Matcher::Exact(s)), Some(Matcher::Exact(m))) => PathKey::Exact(format!("/{s}/{m}").into_bytes()),
                (Some(Matcher::Exact(service)), None) => PathKey::Prefix(format!("/{service}").into_bytes()),
                (None, None) => PathKey::Prefix(Vec::new()),
                _ => PathKey::Tried,
            },
        }
    }

    fn rank(&self) -> impl Ord + use<> {
        let (kind, length) = match self.place() {
            PathKey::Exact(_) => (0, 0),
            PathKey::Tried => (1, 0),
            PathKey::Prefix(prefix) => (2, prefix.len()),
        };
        let (method, headers, query) = match &self.conditions {
            Match::Http(m) => (m.method.is_some(), m.headers.len(), m.query_params.len()),
            Match::Grpc(m) => (m.method.is_some(), m.headers.len(), 0),
        };
        let RouteMatch {
            route, rule, matched, ..
        } = self.found;
        (
            kind,
            Reverse(length),
            Reverse(method),
            Reverse(headers),
            Reverse(query),
            (route, rule, matched),
        )
    }

    /// Whether the request matches. `path` is normalized.
    fn fits(&self, request: &dyn RequestView, path: &[u8]) -> bool {
        let fields = |headers: &[(HeaderName, Matcher)]| {
            headers
                .iter()
                .all(|(name, value)| request.any_header(name.as_str(), &mut |v| value.fits(v)))
        };
        match &self.conditions {
            Match::Http(own) => {
                own.path.fits(path)
                    && own.method.as_ref().is_none_or(|m| m.as_bytes() == request.method())
                    && fields(&own.headers)
                    && own
                        .query_params
                        .iter()
                        .all(|(name, value)| parameter(request.query(), name).is_some_and(|v| value.fits(&v)))
            }
            Match::Grpc(own) => request.is_grpc() && own.fits_path(path) && fields(&own.headers),
        }
    }
}

/// The value of the first query parameter of a name, unescaped.
fn parameter<'q>(query: Option<&'q [u8]>, name: &str) -> Option<Cow<'q, [u8]>> {
    query?.split(|b| *b == b'&').find_map(|pair| {
        let at = pair.iter().position(|b| *b == b'=').unwrap_or(pair.len());
        (*form_decode(pair.get(..at).unwrap_or_default()) == *name.as_bytes())
            .then(|| form_decode(pair.get(at + 1..).unwrap_or_default()))
    })
}

#[derive(Debug, Clone, Default)]
struct Bucket {
    exact: HashMap<Vec<u8>, Vec<Entry>>,
    tried: Vec<Entry>,
    prefix: HashMap<Vec<u8>, Vec<Entry>>,
    /// Length of the longest prefix, which bounds the search.
    longest: usize,
}

impl Bucket {
    fn new(mut entries: Vec<Entry>) -> Bucket {
        entries.sort_by_key(Entry::rank);
        let mut bucket = Bucket::default();
        for entry in entries {
            match entry.place() {
                PathKey::Exact(path) => bucket.exact.entry(path).or_default().push(entry),
                PathKey::Prefix(path) => {
                    bucket.longest = bucket.longest.max(path.len());
                    bucket.prefix.entry(path).or_default().push(entry);
                }
                PathKey::Tried => bucket.tried.push(entry),
            }
        }
        bucket
    }

    fn find(&self, request: &dyn RequestView, path: &[u8], alias: Option<DirectoryAlias<'_>>) -> Option<RouteMatch> {
        let fits = |entry: &&Entry| entry.fits(request, path) || alias.is_some_and(|alias| alias.fits(entry, request));
        let first = |entries: &[Entry]| entries.iter().find(fits).map(|entry| entry.found);
        self.exact
            .get(path)
            .and_then(|entries| first(entries))
            .or_else(|| first(&self.tried))
            .or_else(|| {
                // A prefix ends at a slash or the end of the path. Try the longest first.
                let ends = (0..=path.len().min(self.longest))
                    .rev()
                    .filter(|end| path.get(*end).is_none_or(|b| *b == b'/'));
                ends.filter_map(|end| self.prefix.get(path.get(..end)?))
                    .find_map(|entries| first(entries))
            })
    }
}

/// A path with a trailing slash, which a server may not distinguish from the one without.
#[derive(Clone, Copy)]
pub(crate) struct DirectoryAlias<'a> {
    pub(crate) path: &'a [u8],
    /// Whether the request's own path lacks the slash.
    pub(crate) is_slash_added: bool,
}

impl DirectoryAlias<'_> {
    fn fits(self, entry: &Entry, request: &dyn RequestView) -> bool {
        let fits = |suffix: &[u8]| entry.fits(request, &[self.path, suffix].concat());
        // A rule for every directory, such as `^/.*/$`, would match every file too once a slash is added.
        let selects_directories = || fits(b"x/") && !fits(b"x");
        entry.fits(request, self.path) && !(self.is_slash_added && selects_directories())
    }
}

/// The routing table of one listener.
#[derive(Debug, Clone, Default)]
pub struct Router {
    hosts: HashMap<String, Bucket>,
    wildcards: HashMap<String, Bucket>,
    any: Bucket,
}

/// A rule given to [`Router::of`].
#[derive(Debug, Clone, Copy)]
pub struct RouterRule<'a> {
    /// Its hosts; all if there is none.
    pub hosts: &'a [Hostname],
    /// Alternative matches; empty matches every request.
    pub matches: &'a [Match],
}

impl Router {
    /// The HTTP and gRPC routes of a listener.
    pub fn new(config: &Config, listener: &str) -> Router {
        let own = config.listener(listener).and_then(|l| l.hostname.as_ref());
        let mut hosts: HashMap<Option<Hostname>, Vec<Entry>> = HashMap::new();
        for (route, of) in config.routes_of(listener) {
            let entries = route_entries(route, of);
            let names = of.hostnames().iter().map(|h| &h.value);
            for host in served(own, names) {
                hosts.entry(host).or_default().extend(entries.iter().cloned());
            }
        }
        Router::build(hosts)
    }

    /// Builds a router from bare rules. [`RouteMatch::route`] indexes `rules`, and [`RouteMatch::rule`] is 0.
    pub fn of<'a>(rules: impl IntoIterator<Item = RouterRule<'a>>) -> Router {
        let mut hosts: HashMap<Option<Hostname>, Vec<Entry>> = HashMap::new();
        for (route, rule) in rules.into_iter().enumerate() {
            let entries = entries(route, 0, rule.matches.iter().cloned());
            for host in served(None, rule.hosts.iter()) {
                hosts.entry(host).or_default().extend(entries.iter().cloned());
            }
        }
        Router::build(hosts)
    }

    fn build(hosts: HashMap<Option<Hostname>, Vec<Entry>>) -> Router {
        let mut router = Router::default();
        for (host, entries) in hosts {
            let bucket = Bucket::new(entries);
            match host {
                None => router.any = bucket,
                Some(Hostname::Exact(name)) => drop(router.hosts.insert(name, bucket)),
                Some(Hostname::Wildcard(domain)) => drop(router.wildcards.insert(domain, bucket)),
            }
        }
        router
    }

    /// Returns the matching rule, if any.
    pub fn find(&self, request: &dyn RequestView) -> Option<RouteMatch> {
        self.find_path(request, &match_form(request.path()), None)
    }

    /// Routes a request as if it had `path`, which is not normalized. A regular expression may match `alias` instead.
    pub(crate) fn find_path(
        &self,
        request: &dyn RequestView,
        path: &[u8],
        alias: Option<DirectoryAlias<'_>>,
    ) -> Option<RouteMatch> {
        if !self.hosts.is_empty() || !self.wildcards.is_empty() {
            // A host that is not UTF-8 matches no name.
            let host = std::str::from_utf8(request.host()).unwrap_or_default();
            let host = host.strip_suffix('.').unwrap_or(host);
            let lower: Cow<'_, str> = if host.bytes().any(|b| b.is_ascii_uppercase()) {
                Cow::Owned(host.to_ascii_lowercase())
            } else {
                Cow::Borrowed(host)
            };
            if let Some(found) = self.hosts.get(&*lower).and_then(|b| b.find(request, path, alias)) {
                return Some(found);
            }
            // Try the longest domain first. The wildcard stands for at least one label.
            if !self.wildcards.is_empty() && lower.len() <= 255 {
                for (at, _) in lower.match_indices('.').filter(|(at, _)| *at > 0) {
                    let bucket = lower.get(at + 1..).and_then(|domain| self.wildcards.get(domain));
                    if let Some(found) = bucket.and_then(|b| b.find(request, path, alias)) {
                        return Some(found);
                    }
                }
            }
        }
        self.any.find(request, path, alias)
    }
}

/// Intersects a route's hosts with its listener's. `None` stands for any host.
fn served<'a>(own: Option<&Hostname>, names: impl ExactSizeIterator<Item = &'a Hostname>) -> Vec<Option<Hostname>> {
    if names.len() == 0 {
        return vec![own.cloned()];
    }
    let narrowed = names.filter_map(|name| own.map_or_else(|| Some(name.clone()), |own| own.narrowed(name)));
    narrowed.map(Some).collect()
}

/// Creates one entry per match of a rule.
fn entries(route: usize, rule: usize, matches: impl ExactSizeIterator<Item = Match>) -> Vec<Entry> {
    let entry = |(matched, conditions): (usize, Match)| Entry {
        found: RouteMatch {
            route,
            rule,
            matched,
            prefix: match &conditions {
                Match::Http(HttpMatch {
                    path: PathMatch::Prefix(prefix),
                    ..
                }) => prefix.len(),
                _ => 0,
            },
        },
        conditions,
    };
    match matches.len() {
        0 => vec![entry((0, Match::default()))],
        _ => matches.enumerate().map(entry).collect(),
    }
}

fn route_entries(route: usize, of: &Route) -> Vec<Entry> {
    let of_rule = |(rule, matches): (usize, Vec<Match>)| entries(route, rule, matches.into_iter());
    match of {
        Route::Http(r) => {
            let rules = r
                .rules
                .iter()
                .map(|rule| rule.matches.iter().map(|m| Match::Http(m.value.clone())).collect());
            rules.enumerate().flat_map(of_rule).collect()
        }
        Route::Grpc(r) => r
            .rules
            .iter()
            .map(|rule| rule.ways())
            .enumerate()
            .flat_map(of_rule)
            .collect(),
        Route::Tcp(_) | Route::Tls(_) => Vec::new(),
    }
}
