//! The runtime state of a route. Its budget, limits and statistics carry over to the same route in the next plan.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use qd_core::Clock;
use qd_proxy_config::CacheConfig;
use qd_proxy_policy::{AccessPolicy, Budget, Limiter, Peer, Rng, Verdict};
use qd_proxy_wire::{Fields, RequestHead, ResponseHead};

use crate::cache::Cache;
use crate::{
    observe::flow::{CACHE_RESULTS, CacheResult},
    observe::stats::RouteStats,
    plan::{Action, HeaderEdit, Route, Split},
    protocol::{compress::Compression, fault::Fault},
    state::cluster::Cluster,
    upstream::login::Logins,
};

/// The key of a per-client rate limit.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum ClientKey {
    Name(Arc<str>),
    /// `None` for all Unix socket clients.
    Address(Option<IpAddr>),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) address: Option<IpAddr>,
    pub(crate) names: &'a [String],
}

impl Client<'_> {
    pub(crate) fn may(&self, policy: Option<&Arc<AccessPolicy>>, route: &str) -> bool {
        let peer = Peer {
            address: self.address,
            identities: self.names,
        };
        policy.is_none_or(|p| p.check(&peer, route) == Verdict::Allow)
    }

    fn key(&self) -> ClientKey {
        match self.names.first() {
            Some(name) => ClientKey::Name(Arc::from(name.as_str())),
            None => ClientKey::Address(self.address.map(|a| a.to_canonical())),
        }
    }
}

#[derive(Debug)]
pub(crate) struct RouteBackend {
    pub(crate) cluster: Arc<Cluster>,
    weight: u32,
    pub(crate) request_headers: HeaderEdit,
    pub(crate) response_headers: HeaderEdit,
}

#[derive(Debug)]
pub(crate) struct RouteMirror {
    pub(crate) cluster: Arc<Cluster>,
    percent: f64,
    pub(crate) request_headers: HeaderEdit,
    pub(crate) room: Arc<qd_proxy_policy::ConcurrencyLimit>,
}

/// Maximum mirrored requests in flight per mirror.
const MAX_MIRRORS_IN_FLIGHT: usize = 256;

impl RouteMirror {
    pub(crate) fn chosen(&self, rng: &mut Rng) -> bool {
        self.percent >= 100.0 || rng.unit() * 100.0 < self.percent
    }
}

#[derive(Debug)]
pub(crate) struct RouteState {
    pub(crate) route: Route,
    pub(crate) cache: Option<RouteCache>,
    pub(crate) compression: Option<Compression>,
    /// Empty for redirects and direct responses.
    pub(crate) lanes: Vec<RouteBackend>,
    /// Whether an operator's handler stands in front of the route's backends.
    pub(crate) has_handler: bool,
    pub(crate) copies: Vec<Arc<RouteMirror>>,
    pub(crate) budget: Arc<Mutex<Budget>>,
    limiter: Option<Arc<Mutex<Limiter<ClientKey>>>>,
    pub(crate) stats: Arc<RouteStats>,
}

impl RouteState {
    /// Creates a route to one cluster, for requests that bypass routing.
    pub(crate) fn direct(cluster: Arc<Cluster>, stats: &Arc<RouteStats>, clock: &Arc<dyn Clock>) -> RouteState {
        let route = Route {
            action: Action::Forward(Vec::new()),
            ..Route::to("")
        };
        RouteState {
            lanes: vec![RouteBackend {
                cluster,
                weight: 1,
                request_headers: HeaderEdit::default(),
                response_headers: HeaderEdit::default(),
            }],
            has_handler: false,
            copies: Vec::new(),
            cache: None,
            compression: None,
            budget: Arc::new(Mutex::new(Budget::new(route.retry.budget, clock.now().mono))),
            limiter: None,
            stats: Arc::clone(stats),
            route,
        }
    }

    /// Resolves the clusters; `Err` names a missing one. `before` is the same route in the previous plan.
    pub(crate) fn new(
        route: &Route,
        listener: &Arc<str>,
        clusters: &HashMap<String, Arc<Cluster>>,
        before: Option<&RouteState>,
        clock: &Arc<dyn Clock>,
    ) -> Result<RouteState, String> {
        // Timeouts, retries and limits may change without emptying the cache.
        let is_same_origin = before.is_some_and(|RouteState { route: old, .. }| {
            (&old.action, &old.matches, &old.hosts) == (&route.action, &route.matches, &route.hosts)
                && (&old.path, &old.host, &old.request_headers) == (&route.path, &route.host, &route.request_headers)
        });
        let old_cache = before.and_then(|before| before.cache.as_ref());
        let find = |name: &String| clusters.get(name).cloned().ok_or_else(|| name.clone());
        let backends = match &route.action {
            Action::Forward(list) => list.as_slice(),
            _ => &[],
        };
        let lanes = backends.iter().map(|b| {
            Ok(RouteBackend {
                cluster: find(&b.cluster)?,
                weight: b.weight,
                request_headers: b.request_headers.clone(),
                response_headers: b.response_headers.clone(),
            })
        });
        let copies = route.mirrors.iter().map(|m| {
            Ok(Arc::new(RouteMirror {
                cluster: find(&m.cluster)?,
                percent: m.percent,
                request_headers: m.request_headers.clone(),
                room: qd_proxy_policy::ConcurrencyLimit::new(MAX_MIRRORS_IN_FLIGHT),
            }))
        });
        let kept = before.filter(|b| b.route.retry.budget == route.retry.budget);
        let budget = kept.map(|b| Arc::clone(&b.budget));
        let same = before.filter(|b| (b.route.rate, b.route.client_rate) == (route.rate, route.client_rate));
        let limited = route.rate.is_some() || route.client_rate.is_some();
        let limiter = same.and_then(|b| b.limiter.clone());
        let fresh = || Arc::new(Mutex::new(Limiter::new(route.rate, route.client_rate)));
        let lanes: Vec<_> = lanes.collect::<Result<_, String>>()?;
        Ok(RouteState {
            has_handler: lanes.iter().any(|lane| crate::workers::is_handler(&lane.cluster.plan)),
            lanes,
            copies: copies.collect::<Result<_, String>>()?,
            budget: budget.unwrap_or_else(|| Arc::new(Mutex::new(Budget::new(route.retry.budget, clock.now().mono)))),
            limiter: limited.then(|| limiter.unwrap_or_else(fresh)),
            stats: match before {
                Some(before) => Arc::clone(&before.stats),
                None => Arc::new(RouteStats::new(
                    Arc::clone(listener),
                    Arc::clone(&route.name),
                    clock.now().mono,
                )),
            },
            cache: route
                .cache
                .as_ref()
                .map(|config| RouteCache::new(config, old_cache, is_same_origin)),
            compression: route.compression.clone().map(Compression::new),
            route: route.clone(),
        })
    }

    /// Picks a backend by weight. `number` supplies a random number, only if there is a choice.
    pub(crate) fn lane(&self, number: impl FnOnce() -> u64) -> Option<&RouteBackend> {
        match &self.lanes[..] {
            [only] => (only.weight > 0).then_some(only),
            lanes => by_weight(lanes.iter().map(|l| (l, l.weight)), number()),
        }
    }

    /// Returns the backend at which a client has logged in.
    pub(crate) fn lane_of(&self, logins: &Logins) -> Option<&RouteBackend> {
        let mut lanes = self.lanes.iter();
        lanes.find(|lane| lane.weight > 0 && logins.endpoint_in(&lane.cluster).is_some())
    }

    /// Returns whether every backend is a Worker in front of an origin, as a handler is.
    pub(crate) fn is_worker_before_origin(&self) -> bool {
        let has_origin = |lane: &RouteBackend| {
            let worker = lane
                .cluster
                .members
                .first()
                .and_then(|member| member.endpoint.worker.load_full());
            worker.is_some_and(|worker| worker.has_origin())
        };
        !self.lanes.is_empty() && self.lanes.iter().all(has_origin)
    }

    /// Returns the head of a response that the route creates itself, with its filters applied.
    pub(crate) fn local_response(&self, mut response: ResponseHead, request: &RequestHead) -> ResponseHead {
        self.filter_response(request, &mut response.fields);
        response
    }

    /// Applies the route's header and CORS filters.
    pub(crate) fn filter_response(&self, request: &RequestHead, response: &mut Fields) {
        self.route.response_headers.apply(response);
        if let Some(cors) = &self.route.cors {
            crate::state::cors::add_headers(cors, request, response);
        }
    }

    /// Charges a request to the rate limits.
    pub(crate) fn limit(&self, client: &Client<'_>, clock: &Arc<dyn Clock>) -> Result<(), Fault> {
        let Some(limiter) = &self.limiter else {
            return Ok(());
        };
        let taken = limiter.lock().take(&client.key(), clock.now().mono);
        taken.map_err(|refused| Fault::limited(&refused))
    }
}

/// Picks an item by weight.
fn by_weight<T>(all: impl Iterator<Item = (T, u32)> + Clone, number: u64) -> Option<T> {
    let total: u64 = all.clone().map(|(_, w)| u64::from(w)).sum();
    let mut left = number.checked_rem(total)?;
    for (one, weight) in all {
        match left.checked_sub(u64::from(weight)) {
            Some(rest) => left = rest,
            None => return Some(one),
        }
    }
    None
}

/// A weighted split of opaque traffic.
#[derive(Debug)]
pub(crate) struct WeightedClusters {
    /// The route's name in access policies.
    pub(crate) family: Arc<str>,
    clusters: Vec<(Arc<Cluster>, u32)>,
}

impl WeightedClusters {
    /// Resolves the clusters; `Err` names a missing one.
    pub(crate) fn new(split: &Split, clusters: &HashMap<String, Arc<Cluster>>) -> Result<WeightedClusters, String> {
        let find = |(name, weight): &(String, u32)| match clusters.get(name) {
            Some(cluster) => Ok((Arc::clone(cluster), *weight)),
            None => Err(name.clone()),
        };
        Ok(WeightedClusters {
            family: Arc::clone(&split.family),
            clusters: split.clusters.iter().map(find).collect::<Result<_, _>>()?,
        })
    }

    /// Picks a cluster by weight, given a random `number`.
    pub(crate) fn cluster(&self, number: u64) -> Option<&Arc<Cluster>> {
        by_weight(self.clusters.iter().map(|(c, w)| (c, *w)), number)
    }
}

#[derive(Debug)]
pub(crate) struct RouteCache {
    pub(crate) cache: Arc<Cache>,
    pub(crate) counts: Arc<[AtomicU64; CACHE_RESULTS.len()]>,
}

impl RouteCache {
    /// Keeps the counts of `before`, and its entries if `is_same_origin`.
    pub(crate) fn new(config: &CacheConfig, before: Option<&RouteCache>, is_same_origin: bool) -> RouteCache {
        let entries = before.filter(|_| is_same_origin).map(|before| &*before.cache);
        RouteCache {
            cache: Arc::new(Cache::new(config.clone(), entries)),
            counts: before.map(|before| Arc::clone(&before.counts)).unwrap_or_default(),
        }
    }

    pub(crate) fn count(&self, result: CacheResult) {
        self.counts[result as usize].fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_share_out() {
        let all = [("a", 3), ("b", 0), ("c", 1)];
        let mut counts = [0; 3];
        for n in 0..400 {
            let one = by_weight(all.iter().copied(), n).unwrap();
            counts[all.iter().position(|(name, _)| *name == one).unwrap()] += 1;
        }
        assert_eq!(counts, [300, 0, 100]);
        assert_eq!(by_weight([("a", 0)].into_iter(), 7), None);
    }
}
