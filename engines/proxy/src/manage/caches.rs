//! The HTTP caches of routes: their statistics and commands. The rules and the store are in [`crate::cache`].

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use qd_proxy_config::CacheConfig;
use qd_proxy_telemetry::metrics::Page;
use serde::{Deserialize, Serialize};

use crate::cache::UrlPattern;
use crate::{
    manage::proxy::Proxy,
    observe::flow::CACHE_RESULTS,
    plan::Plan,
    state::route_state::{RouteCache, RouteState},
    state::shared::Shared,
};

/// A snapshot of a route's cache.
#[derive(Debug, Clone, Serialize)]
pub struct CacheView {
    /// The listener.
    pub listener: Arc<str>,
    /// The route.
    pub route: Arc<str>,
    /// Requests since the start, by result: `hit`, `collapsed`, `stale`, `revalidated`, `miss` and `bypass`.
    pub results: BTreeMap<&'static str, u64>,
    /// The share of `hit`, `collapsed` and `stale` in all but `bypass`, 0 to 1; `None` without such requests.
    pub hit_rate: Option<f64>,
    /// Stored responses.
    pub entries: u64,
    /// Bytes in use, including responses that are being stored.
    pub bytes: u64,
    /// The limit of `bytes`.
    pub max_bytes: u64,
    /// Entries removed for lack of space.
    pub evictions: u64,
    /// The settings.
    #[serde(skip)]
    pub config: CacheConfig,
}

/// A selection of entries to remove. The default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Purge {
    /// The name of a route, or of one of its rules.
    pub route: Option<String>,
    /// An absolute URL, or a path on any host, with its query.
    pub url: Option<String>,
    /// Whether `url` is a prefix.
    pub is_prefix: bool,
}

/// A command for the caches of an engine.
#[derive(Debug, Clone)]
pub enum CacheCommand {
    /// Remove entries, and reply with [`Reply::Purged`](crate::engine::Reply::Purged).
    Purge(Purge),
    /// Set or remove the cache of the named route until the next plan, and reply as to a new plan.
    Configure(Arc<str>, Option<CacheConfig>),
}

/// The reason that a [`CacheCommand`] failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CacheError {
    /// There is no cache at all.
    #[error("no route has a cache")]
    NoCache,
    /// The named route does not exist or has no cache.
    #[error("route `{0}` not found, or it has no cache")]
    NoRoute(String),
    /// The URL is invalid.
    #[error("invalid URL `{0}`: expected a path such as /a?b=1, or http://HOST/PATH")]
    Url(String),
}

/// Returns the plan with the cache of a route replaced, or `None` if there is no such route.
pub(crate) fn configure(mut plan: Plan, name: &str, config: Option<&CacheConfig>) -> Option<Plan> {
    let mut is_found = false;
    for listener in &mut plan.listeners {
        // A listener's fallback route comes last, and may have the same name.
        let Some(route) = listener.routes.iter_mut().find(|route| &*route.name == name) else {
            continue;
        };
        is_found = true;
        route.cache = config.cloned().map(Arc::new);
    }
    is_found.then_some(plan)
}

impl Shared {
    pub(crate) fn cached_routes(&self) -> Vec<Arc<RouteState>> {
        let mut states: Vec<_> = self.slots.lock().values().map(|slot| slot.state.load_full()).collect();
        states.sort_by(|a, b| a.plan.name.cmp(&b.plan.name));
        let routes = states.iter().flat_map(|state| &state.routes);
        routes.filter(|route| route.cache.is_some()).cloned().collect()
    }

    /// Empties the caches of `before` that are no longer active. Open connections would keep their memory.
    pub(crate) fn release_caches(&self, before: &[Arc<RouteState>]) {
        let active = self.cached_routes();
        for old in before.iter().filter_map(|route| route.cache.as_ref()) {
            let mut caches = active.iter().filter_map(|route| route.cache.as_ref());
            if !caches.any(|new| new.cache.shares_entries(&old.cache)) {
                old.cache.purge(None);
            }
        }
    }

    pub(crate) fn caches(&self) -> Vec<CacheView> {
        let view = |route: &Arc<RouteState>| {
            let RouteCache { cache, counts } = route.cache.as_ref()?;
            let (usage, counts) = (cache.usage(), counts.each_ref().map(|n| n.load(Ordering::Relaxed)));
            let [hit, collapsed, stale, revalidated, miss, _] = counts.map(|n| n as f64);
            let served = hit + collapsed + stale;
            Some(CacheView {
                listener: Arc::clone(&route.stats.listener),
                route: Arc::clone(&route.route.name),
                results: CACHE_RESULTS.into_iter().zip(counts).collect(),
                hit_rate: Some(served / (served + revalidated + miss)).filter(|rate| rate.is_finite()),
                entries: usage.entries as u64,
                bytes: usage.bytes as u64,
                max_bytes: cache.config().max_size,
                evictions: usage.evictions,
                config: cache.config().clone(),
            })
        };
        self.cached_routes().iter().filter_map(view).collect()
    }
}

impl Proxy {
    /// Removes entries and returns their number. Matching responses that are on their way are not stored.
    /// Fails if the URL is invalid or no cache is selected.
    pub fn purge(&self, purge: &Purge) -> Result<usize, CacheError> {
        let parse = |url: &String| UrlPattern::parse(url, purge.is_prefix).ok_or_else(|| CacheError::Url(url.clone()));
        let (pattern, mut routes) = (
            purge.url.as_ref().map(parse).transpose()?,
            self.0.shared.cached_routes(),
        );
        if let Some(name) = purge.route.as_deref() {
            routes.retain(|state| *state.route.name == *name || *state.route.family == *name);
        }
        if routes.is_empty() {
            return Err(purge.route.clone().map_or(CacheError::NoCache, CacheError::NoRoute));
        }
        let caches = routes.iter().filter_map(|route| route.cache.as_ref());
        Ok(caches.map(|route| route.cache.purge(pattern.as_ref())).sum())
    }
}

pub(crate) fn write_metrics(shared: &Shared, page: &mut Page) {
    let views = shared.caches();
    let labels = |view: &CacheView| {
        vec![
            ("listener", view.listener.to_string()),
            ("route_name", view.route.to_string()),
        ]
    };
    let results = views.iter().flat_map(|view| {
        let row =
            move |(name, n): (&&str, &u64)| ([labels(view), vec![("result", name.to_string())]].concat(), *n as f64);
        view.results.iter().map(row)
    });
    page.family(
        "route_cache_requests_total",
        "counter",
        "Requests by cache result.",
        results,
    );
    let mut family = |name, kind, help, value: fn(&CacheView) -> u64| {
        page.family(
            name,
            kind,
            help,
            views.iter().map(|view| (labels(view), value(view) as f64)),
        );
    };
    family("route_cache_entries", "gauge", "Stored responses.", |view| view.entries);
    family("route_cache_bytes", "gauge", "Bytes in use.", |view| view.bytes);
    family("route_cache_max_bytes", "gauge", "The limit in bytes.", |view| {
        view.max_bytes
    });
    family("route_cache_evictions_total", "counter", "Entries evicted.", |view| {
        view.evictions
    });
}
