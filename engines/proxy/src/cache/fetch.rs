//! The cache's decisions for a request: lookup, collapsing, validation and storing.

use std::{
    hash::{BuildHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use qd_core::{Instant, Mono};
use qd_proxy_config::CacheConfig;
use qd_proxy_wire::{Fields, Framing, RequestHead, ResponseHead};
use tokio::sync::watch;

use crate::cache::{
    body::Body,
    directives::values,
    entry::Entry,
    request::{CONDITIONS, CacheRequest, Key, UrlPattern},
    store::{Flight, Store, Usage},
};

/// The time after an uncacheable response for which requests for its URL are not collapsed.
const UNCACHEABLE_TIME: Duration = Duration::from_secs(60);

/// The cache of one route.
#[derive(Debug)]
pub struct Cache {
    config: CacheConfig,
    store: Arc<Store>,
}

/// The next step for a request that [`Cache::hit`] did not serve.
#[derive(Debug)]
pub enum Step {
    /// Serve the entry.
    Hit(Arc<Entry>),
    /// Serve the stale entry, and run the fetch in the background if there is one.
    Stale(Arc<Entry>, Option<Box<Fetch>>),
    /// Wait for another request, then begin again.
    Wait(Waiter),
    /// Forward the request.
    Fetch(Box<Fetch>),
    /// Respond with 504, because the request has `only-if-cached`.
    Unavailable,
}

/// The end of a fetch, as the requests that waited for it see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchOutcome {
    /// A fresh entry was stored.
    Stored,
    /// The response cannot serve other requests.
    Uncacheable,
    /// The origin failed.
    Failed,
    /// The client disconnected, or the URL was purged.
    Cancelled,
}

/// A subscription to another request's fetch.
#[derive(Debug)]
pub struct Waiter {
    outcome: watch::Receiver<FetchOutcome>,
    /// The rest of the lock timeout.
    pub timeout: Duration,
}

impl Waiter {
    /// Waits for the end of the fetch. The caller applies the timeout.
    pub async fn outcome(mut self) -> FetchOutcome {
        let _sender_dropped = self.outcome.changed().await;
        *self.outcome.borrow()
    }
}

impl Cache {
    /// Creates a cache. It takes over the entries of `previous`, unless the new settings could have refused them.
    pub fn new(config: CacheConfig, previous: Option<&Cache>) -> Cache {
        let previous = previous.filter(|Cache { config: old, .. }| {
            (old.max_size <= config.max_size && old.max_entry_size <= config.max_entry_size)
                && (old.ignore_cookies <= config.ignore_cookies && old.store_set_cookie <= config.store_set_cookie)
        });
        let store = previous.map_or_else(|| Arc::new(Store::new()), |cache| Arc::clone(&cache.store));
        Cache { config, store }
    }

    /// Returns whether one cache has taken over the entries of the other.
    pub fn shares_entries(&self, other: &Cache) -> bool {
        Arc::ptr_eq(&self.store, &other.store)
    }

    /// Returns the settings.
    pub fn config(&self) -> &CacheConfig {
        &self.config
    }

    /// Returns the current size.
    pub fn usage(&self) -> Usage {
        self.store.usage()
    }

    fn capacity(&self) -> usize {
        usize::try_from(self.config.max_size).unwrap_or(usize::MAX)
    }

    fn find(&self, request: &CacheRequest, fields: &Fields) -> Option<Arc<Entry>> {
        let entry = self
            .store
            .find(&request.key.0, |entry| entry.matches(request, fields))?;
        // Reading first keeps the cache line shared between cores.
        if !entry.is_used.load(Relaxed) {
            entry.is_used.store(true, Relaxed);
        }
        Some(entry)
    }

    /// Returns an entry that serves the request without the origin.
    pub fn hit(&self, request: &CacheRequest, fields: &Fields, now: Mono) -> Option<Arc<Entry>> {
        let entry = self.find(request, fields);
        entry.filter(|entry| entry.is_usable(&request.directives, &self.config, now))
    }

    /// Returns an entry that may replace an error. Later requests then use it without waiting for another fetch.
    pub fn fallback(&self, request: &CacheRequest, fields: &Fields, now: Mono) -> Option<Arc<Entry>> {
        let entry = self.find(request, fields);
        let entry = entry.filter(|entry| entry.is_usable_on_error(&request.directives, &self.config, now));
        entry.inspect(|entry| entry.has_failed.store(true, Relaxed))
    }

    /// Returns a hash that is equal for requests that one response is expected to serve.
    fn flight_key(&self, request: &CacheRequest, fields: &Fields) -> u64 {
        let mut hasher = self.store.hasher.build_hasher();
        (&request.key.0, request.is_personal).hash(&mut hasher);
        let newest = self.store.find(&request.key.0, |_| true);
        for name in newest.iter().flat_map(|entry| &entry.vary) {
            values(fields, name).for_each(|value| (name, value).hash(&mut hasher));
        }
        hasher.finish()
    }

    /// Selects the next step. Without `may_wait` it is never [`Step::Wait`].
    pub fn begin(self: &Arc<Self>, request: &CacheRequest, head: &RequestHead, may_wait: bool, now: Mono) -> Step {
        let (config, directives) = (&self.config, &request.directives);
        // The lookup is repeated under the lock, because a fetch may have ended since the last one.
        let state = &mut *self.store.state.lock();
        let stale = match self.find(request, &head.fields) {
            Some(entry) if entry.is_usable(directives, config, now) => return Step::Hit(entry),
            _ if directives.only_if_cached => return Step::Unavailable,
            stale => stale,
        };
        let meanwhile = stale
            .clone()
            .filter(|entry| entry.is_usable_while_refreshing(directives, config, now));
        let fallback = stale
            .clone()
            .filter(|entry| entry.is_usable_on_error(directives, config, now));
        let flight_key = self.flight_key(request, &head.fields);
        let uncacheable = state.uncacheable.peek(&flight_key);
        let is_collapsed = uncacheable.is_none_or(|at| now.since(*at) >= UNCACHEABLE_TIME);
        let flight = state.flights.get(&flight_key);
        let time_left = |flight: &Flight| config.lock_timeout.saturating_sub(now.since(flight.started));
        if let Some(flight) = flight.filter(|flight| !time_left(flight).is_zero()) {
            // While the origin keeps failing, only one request at a time waits for it.
            let during_outage = fallback.clone().filter(|entry| entry.has_failed.load(Relaxed));
            if let Some(entry) = meanwhile.clone().or(during_outage) {
                return Step::Stale(entry, None);
            }
            let accepts_any = !directives.no_cache && directives.max_age.or(directives.min_fresh).is_none();
            if may_wait && is_collapsed && accepts_any {
                let (outcome, timeout) = (flight.outcome.subscribe(), time_left(flight));
                return Step::Wait(Waiter { outcome, timeout });
            }
        }
        let is_get = head.method() == b"GET";
        let is_whole = meanwhile.is_some() || is_get && (stale.is_some() || !request.is_partial);
        // An overdue fetch is replaced only if its waiters have an entry to fall back on.
        let is_vacant =
            flight.is_none_or(|old| time_left(old).is_zero() && (fallback.is_some() || meanwhile.is_some()));
        state.last_id += 1;
        if is_whole && is_vacant {
            let flight = Flight {
                id: state.last_id,
                started: now,
                outcome: watch::Sender::new(FetchOutcome::Cancelled),
            };
            state.flights.insert(flight_key, flight);
        }
        let fetches = state.fetches.entry(request.key.0[..].into()).or_default();
        fetches.count += 1;
        let fetch = Box::new(Fetch {
            cache: Arc::clone(self),
            request: request.clone(),
            fields: head.fields.clone(),
            stale,
            id: state.last_id,
            flight_key,
            generation: fetches.generation,
            sent: now,
            is_get: is_get || is_whole,
            is_whole,
        });
        match meanwhile {
            Some(entry) => Step::Stale(entry, Some(fetch)),
            None => Step::Fetch(fetch),
        }
    }

    /// Invalidates the URL of an unsafe request that succeeded, and the URLs of its origin that the response names.
    pub fn invalidate(&self, key: &Key, response: &ResponseHead) {
        if matches!(response.status, 200..400) {
            self.store.invalidate(&key.0);
            let references = values(&response.fields, b"location").chain(values(&response.fields, b"content-location"));
            references
                .filter_map(|url| key.resolve(url))
                .for_each(|key| self.store.invalidate(&key.0));
        }
    }

    /// Removes the matching entries, or all, and returns their number. Matching fetches in progress store nothing.
    pub fn purge(&self, pattern: Option<&UrlPattern>) -> usize {
        self.store
            .purge(&|key| pattern.is_none_or(|pattern| pattern.matches(key)))
    }
}

/// The handling of the origin's response.
#[derive(Debug)]
pub enum Decision {
    /// Serve the entry, which the origin has confirmed.
    Revalidated(Arc<Entry>),
    /// Serve the stale entry in place of the error.
    Stale(Arc<Entry>),
    /// Forward the response, and copy its body to the fill.
    Store(Box<Fill>),
    /// Forward the response. The token names the reason that it is not stored.
    Pass(&'static str),
}

/// A request on its way to the origin. Dropping it releases the requests that wait for it.
#[derive(Debug)]
pub struct Fetch {
    cache: Arc<Cache>,
    request: CacheRequest,
    /// The client's headers, before any filter.
    fields: Fields,
    stale: Option<Arc<Entry>>,
    id: u64,
    flight_key: u64,
    generation: u64,
    sent: Mono,
    is_get: bool,
    /// Whether it requests the whole representation, so that its outcome holds for other requests.
    is_whole: bool,
}

impl Fetch {
    /// Returns whether there is an entry that needs validation.
    pub fn has_entry(&self) -> bool {
        self.stale.is_some()
    }

    /// Replaces the client's conditions with the entry's validators, if there is an entry.
    pub fn prepare(&self, head: &mut RequestHead) {
        let Some(entry) = &self.stale else { return };
        if self.is_get {
            head.set_method(b"GET");
        }
        CONDITIONS.iter().for_each(|name| head.fields.remove_name(name));
        for (validator, condition) in [("etag", "If-None-Match"), ("last-modified", "If-Modified-Since")] {
            if let Some(value) = entry.head.fields.get(validator.as_bytes()) {
                head.fields.push(condition.as_bytes(), value);
            }
        }
    }

    /// Reports that the origin failed.
    pub fn fail(&self) {
        self.stale
            .iter()
            .for_each(|entry| entry.has_failed.store(true, Relaxed));
        self.release(FetchOutcome::Failed, self.sent);
    }

    /// Returns the stale entry that may replace a failure of this fetch.
    pub fn fallback(&self, now: Mono) -> Option<Arc<Entry>> {
        self.cache.fallback(&self.request, &self.fields, now)
    }

    /// Decides on the origin's response, whose hop-by-hop headers must have been removed.
    pub fn decide(self: Box<Self>, response: &ResponseHead, framing: Framing, now: Instant) -> Decision {
        let cache = Arc::clone(&self.cache);
        let is_error = matches!(response.status, 500 | 502..=504);
        if is_error && let Some(entry) = self.fallback(now.mono) {
            self.fail();
            return Decision::Stale(entry);
        }
        let entry = |head: &ResponseHead| Entry::new(&self.request.key.0, &self.fields, head, self.sent, now);
        if let (304, Some(stale)) = (response.status, &self.stale) {
            let mut entry = entry(&stale.updated_head(&response.fields));
            (entry.body, entry.pages) = (stale.body.clone(), stale.pages.clone());
            return Decision::Revalidated(match entry.refusal(&self.request, &cache.config) {
                None => self.store(entry, now.mono),
                Some(_) => {
                    self.refuse(now.mono);
                    Arc::new(entry)
                }
            });
        }
        let (entry, reservation) = (entry(response), cache.store.empty_reservation());
        let refusal = entry.refusal(&self.request, &cache.config).or(match framing {
            _ if !self.is_get => Some("head"),
            // A truncated body would look complete.
            Framing::UntilClose => Some("no-length"),
            _ => None,
        });
        let data = Vec::new();
        let mut fill = Box::new(Fill {
            fetch: self,
            entry,
            body: Body { data, reservation },
        });
        let reason = match (refusal, framing) {
            (Some(reason), _) => reason,
            (None, Framing::Length(length)) if !fill.reserve(length) => "size",
            (None, _) => return Decision::Store(fill),
        };
        match response.status {
            // These do not describe the resource, so the entry stays.
            400 | 406..=409 | 411.. => fill.fetch.fail(),
            _ => fill.fetch.refuse(now.mono),
        }
        Decision::Pass(reason)
    }

    /// Reports an uncacheable response, which supersedes the entry unless it may be meant for one user.
    fn refuse(&self, now: Mono) {
        let store = &self.cache.store;
        if let Some(entry) = self
            .stale
            .as_ref()
            .filter(|_| self.is_whole && !self.request.is_personal)
        {
            store.remove(&mut store.state.lock(), entry);
        }
        self.release(FetchOutcome::Uncacheable, now);
    }

    fn store(&self, mut entry: Entry, now: Mono) -> Arc<Entry> {
        let (cache, store) = (&self.cache, &self.cache.store);
        let (mut state, mut reservation) = (store.state.lock(), store.empty_reservation());
        let is_current = state
            .fetches
            .get(&entry.key)
            .is_some_and(|all| all.generation == self.generation);
        let fits = is_current && store.reserve(&mut state, &mut reservation, entry.overhead(), cache.capacity());
        (entry.id, entry.reservation) = (self.id, Some(reservation));
        let entry = Arc::new(entry);
        if fits {
            store.insert(&mut state, &entry, &self.fields);
        }
        drop(state);
        let outcome = match (is_current, fits && entry.is_fresh(&cache.config, now)) {
            (false, _) => FetchOutcome::Cancelled,
            (true, false) => FetchOutcome::Uncacheable,
            (true, true) => FetchOutcome::Stored,
        };
        self.release(outcome, now);
        entry
    }

    /// Wakes the waiting requests. A stored response wakes them even if they were waiting for another fetch.
    fn release(&self, outcome: FetchOutcome, now: Mono) {
        let mut state = self.cache.store.state.lock();
        match outcome {
            FetchOutcome::Stored => drop(state.uncacheable.pop(&self.flight_key)),
            FetchOutcome::Uncacheable if self.is_whole => drop(state.uncacheable.put(self.flight_key, now)),
            _ => {}
        }
        let is_own = state
            .flights
            .get(&self.flight_key)
            .is_some_and(|flight| flight.id == self.id);
        if (is_own || outcome == FetchOutcome::Stored)
            && let Some(flight) = state.flights.remove(&self.flight_key)
        {
            drop(state);
            flight.outcome.send_replace(outcome);
        }
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.release(FetchOutcome::Cancelled, self.sent);
        let (all, key) = (&mut self.cache.store.state.lock().fetches, &self.request.key.0[..]);
        match all.get_mut(key) {
            Some(fetches) if fetches.count > 1 => fetches.count -= 1,
            _ => drop(all.remove(key)),
        }
    }
}

/// A response that is being stored.
#[derive(Debug)]
pub struct Fill {
    fetch: Box<Fetch>,
    entry: Entry,
    body: Body,
}

impl Fill {
    /// Makes room for a body of `length` bytes in total.
    fn reserve(&mut self, length: u64) -> bool {
        let (cache, Body { data, reservation }) = (&self.fetch.cache, &mut self.body);
        let limit = cache.config.max_entry_size.min(cache.config.max_size);
        if length <= reservation.bytes as u64 || length > limit {
            return length <= limit;
        }
        // Growing by a quarter keeps both the copying and the unused share of the budget small.
        let target = length.max(reservation.bytes as u64 / 4 * 5).min(limit) as usize;
        let more = target - reservation.bytes;
        cache
            .store
            .reserve(&mut cache.store.state.lock(), reservation, more, cache.capacity())
            && data.try_reserve_exact(target - data.len()).is_ok()
    }

    /// Appends a chunk. Returns false, without appending, if the body no longer fits.
    pub fn push(&mut self, chunk: &[u8]) -> bool {
        let fits = self.reserve((self.body.data.len() + chunk.len()) as u64);
        if fits {
            self.body.data.extend_from_slice(chunk);
        }
        fits
    }

    /// Returns the body so far.
    pub fn data(&self) -> &[u8] {
        &self.body.data
    }

    /// Ends the fill and returns the body so far. It is stored only for [`FetchOutcome::Stored`].
    pub fn finish(self, outcome: FetchOutcome, now: Mono) -> Bytes {
        let (fetch, mut entry) = (self.fetch, self.entry);
        (entry.body, entry.pages) = self.body.freeze();
        let body = entry.body.clone();
        match outcome {
            FetchOutcome::Stored => drop(fetch.store(entry, now)),
            FetchOutcome::Uncacheable => fetch.refuse(now),
            FetchOutcome::Failed => fetch.fail(),
            FetchOutcome::Cancelled => {}
        }
        body
    }
}
