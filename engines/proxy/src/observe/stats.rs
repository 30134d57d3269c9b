//! Route, endpoint and error statistics.
//!
//! Requests update cached handles; a lookup is needed only when the host changes. Errors are rare and take a lock.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use qd_core::{Mono, Timestamp};
use qd_proxy_policy::{Class, GrpcCode, RetryRefusal, class};
use qd_proxy_telemetry::{
    Direction, Metrics, Requests, TlsState, Windows,
    metrics::RequestLabels,
    window::{WINDOWS, WindowStats},
};
use serde::Serialize;

use crate::protocol::fault::Fault;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Outcome {
    pub(crate) status: u16,
    pub(crate) grpc: Option<u16>,
    pub(crate) faulty: bool,
    pub(crate) took: Duration,
}

impl Outcome {
    /// Classifies the outcome. Client disconnects and client errors are not failures.
    pub(crate) fn class(&self) -> Class {
        match (self.grpc, self.faulty) {
            (Some(code), _) => GrpcCode(code).class(),
            (None, true) if self.status == 0 => Class::Failure,
            (None, _) => class::of_http(self.status),
        }
    }

    pub(crate) fn record(&self, to: &Requests) {
        to.end(self.status, self.grpc.map(GrpcCode), self.class(), self.took);
    }
}

/// The counters of the host that was asked for last.
#[derive(Debug)]
struct CachedCounters {
    host: Box<[u8]>,
    tls: TlsState,
    requests: Arc<Requests>,
}

#[derive(Debug)]
pub(crate) struct RouteStats {
    pub(crate) listener: Arc<str>,
    pub(crate) name: Arc<str>,
    /// Responses sent to clients.
    effective: Windows,
    /// Attempts that were retried.
    again: Windows,
    /// Requests that never were sent to an endpoint.
    unsent: Windows,
    requests: AtomicU64,
    failures: AtomicU64,
    retries: AtomicU64,
    unsent_total: AtomicU64,
    timeouts: AtomicU64,
    refusals: Mutex<BTreeMap<&'static str, u64>>,
    pub(crate) copied: AtomicU64,
    pub(crate) not_copied: AtomicU64,
    last: ArcSwapOption<CachedCounters>,
}

/// A snapshot of a route: statistics of the last minute, and totals since the start.
#[derive(Debug, Clone, Serialize)]
pub struct RouteView {
    /// The listener.
    pub listener: Arc<str>,
    /// Its name; `-` stands for requests that took no route.
    pub name: Arc<str>,
    /// Responses sent to clients.
    pub effective: RecentStats,
    /// Responses from endpoints, counted per attempt.
    pub actual: RecentStats,
    /// Requests since the start.
    pub requests: u64,
    /// Failures among them.
    pub failures: u64,
    /// Attempts: requests that were sent to an endpoint, and those sent again.
    pub attempts: u64,
    /// Attempts beyond the first.
    pub retries: u64,
    /// Skipped retries, by reason.
    pub refused_retries: BTreeMap<&'static str, u64>,
    /// Requests that timed out.
    pub timeouts: u64,
    /// Mirrored requests.
    pub copies: u64,
    /// Mirrors skipped because the body was too long or too many were in flight.
    pub skipped_copies: u64,
}

/// Rates and latencies of the last minute.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct RecentStats {
    /// Requests in a second.
    pub rps: f64,
    /// The success rate, 0 to 1; `None` without requests.
    pub success: Option<f64>,
    /// Median latency in milliseconds.
    pub p50_ms: Option<f64>,
    /// 95th percentile latency in milliseconds.
    pub p95_ms: Option<f64>,
    /// 99th percentile latency in milliseconds.
    pub p99_ms: Option<f64>,
}

impl From<&WindowStats> for RecentStats {
    fn from(recent: &WindowStats) -> RecentStats {
        let ms = |share| recent.latencies.quantile(share).map(|l| l.as_secs_f64() * 1e3);
        RecentStats {
            rps: recent.rate(),
            success: recent.success(),
            p50_ms: ms(0.5),
            p95_ms: ms(0.95),
            p99_ms: ms(0.99),
        }
    }
}

impl RouteStats {
    pub(crate) fn new(listener: Arc<str>, name: Arc<str>, now: Mono) -> RouteStats {
        let stats = RouteStats {
            listener,
            name,
            effective: Windows::new(),
            again: Windows::new(),
            unsent: Windows::new(),
            requests: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            unsent_total: AtomicU64::new(0),
            timeouts: AtomicU64::new(0),
            refusals: Mutex::default(),
            copied: AtomicU64::new(0),
            not_copied: AtomicU64::new(0),
            last: ArcSwapOption::empty(),
        };
        stats.tick(now);
        stats
    }

    pub(crate) fn counted(&self, metrics: &Metrics, host: &[u8], tls: bool) -> Arc<Requests> {
        let tls = match tls {
            true => TlsState::True,
            false => TlsState::Disabled,
        };
        if let Some(last) = &*self.last.load()
            && last.tls == tls
            && *last.host == *host
        {
            return Arc::clone(&last.requests);
        }
        let requests = metrics.requests(&RequestLabels {
            direction: Direction::Inbound,
            authority: Arc::from(String::from_utf8_lossy(host).to_ascii_lowercase()),
            tls,
            route: Arc::clone(&self.name),
            endpoint: Arc::from(""),
        });
        self.last.store(Some(Arc::new(CachedCounters {
            host: Box::from(host),
            tls,
            requests: Arc::clone(&requests),
        })));
        requests
    }

    /// Records a finished request.
    pub(crate) fn over(&self, ended: &Outcome, attempts: u32) {
        let class = ended.class();
        self.requests.fetch_add(1, Ordering::Relaxed);
        if class == Class::Failure {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        self.effective.record(ended.took, class);
        if attempts == 0 {
            self.unsent.record(ended.took, class);
            self.unsent_total.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn timed_out(&self) {
        self.timeouts.fetch_add(1, Ordering::Relaxed);
    }

    /// Records an attempt that will be retried.
    pub(crate) fn again(&self, ended: &Outcome) {
        self.retries.fetch_add(1, Ordering::Relaxed);
        self.again.record(ended.took, ended.class());
    }

    /// Counts a failed attempt in the actual statistics, in place of the stale response that the client receives.
    pub(crate) fn hidden(&self, ended: &Outcome) {
        self.again.record(ended.took, ended.class());
        self.unsent.record(ended.took, Class::Success);
    }

    pub(crate) fn not_again(&self, why: RetryRefusal) {
        // A response that needs no retry is not a skipped retry.
        if why != RetryRefusal::Final {
            *self.refusals.lock().entry(why.as_str()).or_default() += 1;
        }
    }

    /// Rotates the windows.
    pub(crate) fn tick(&self, now: Mono) {
        self.effective.tick(now);
        self.again.tick(now);
        self.unsent.tick(now);
    }

    pub(crate) fn is_used(&self) -> bool {
        self.requests.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn view(&self, now: Mono) -> RouteView {
        let get = |n: &AtomicU64| n.load(Ordering::Relaxed);
        let effective = self.effective.recent(WINDOWS, now);
        let (again, unsent) = (self.again.recent(WINDOWS, now), self.unsent.recent(WINDOWS, now));
        let mut actual = effective.clone();
        actual.latencies.merge(&again.latencies);
        actual.latencies.remove(&unsent.latencies);
        actual.all = (effective.all + again.all).saturating_sub(unsent.all);
        actual.good = (effective.good + again.good).saturating_sub(unsent.good);
        RouteView {
            listener: Arc::clone(&self.listener),
            name: Arc::clone(&self.name),
            effective: RecentStats::from(&effective),
            actual: RecentStats::from(&actual),
            requests: get(&self.requests),
            failures: get(&self.failures),
            attempts: (get(&self.requests) + get(&self.retries)).saturating_sub(get(&self.unsent_total)),
            retries: get(&self.retries),
            refused_retries: self.refusals.lock().clone(),
            timeouts: get(&self.timeouts),
            copies: get(&self.copied),
            skipped_copies: get(&self.not_copied),
        }
    }
}

#[derive(Debug)]
pub(crate) struct EndpointStats {
    windows: Windows,
    counted: Arc<Requests>,
}

impl EndpointStats {
    pub(crate) fn new(
        metrics: &Metrics,
        cluster: &Arc<str>,
        address: &Arc<str>,
        tls: bool,
        now: Mono,
    ) -> EndpointStats {
        let stats = EndpointStats {
            windows: Windows::new(),
            counted: metrics.requests(&RequestLabels {
                direction: Direction::Outbound,
                authority: Arc::clone(cluster),
                tls: match tls {
                    true => TlsState::True,
                    false => TlsState::Disabled,
                },
                route: Arc::from(""),
                endpoint: Arc::clone(address),
            }),
        };
        stats.tick(now);
        stats
    }

    pub(crate) fn begin(&self) {
        self.counted.begin();
    }

    pub(crate) fn over(&self, ended: &Outcome) {
        ended.record(&self.counted);
        self.windows.record(ended.took, ended.class());
    }

    pub(crate) fn tick(&self, now: Mono) {
        self.windows.tick(now);
    }

    pub(crate) fn figures(&self, now: Mono) -> RecentStats {
        RecentStats::from(&self.windows.recent(WINDOWS, now))
    }
}

/// A summary of errors with one cause.
#[derive(Debug, Clone, Serialize)]
pub struct ErrorView {
    /// The cause label, as in `l5d-proxy-error`.
    pub cause: &'static str,
    /// The number of occurrences.
    pub count: u64,
    /// The last occurrence, in Unix milliseconds.
    pub last_ms: i64,
    /// The last message.
    pub message: String,
    /// The route of the last occurrence.
    pub route: Option<Arc<str>>,
    /// The endpoint of the last occurrence.
    pub endpoint: Option<Arc<str>>,
}

/// Errors by cause label.
#[derive(Debug, Default)]
pub(crate) struct Errors(Mutex<BTreeMap<&'static str, ErrorView>>);

/// Minimum milliseconds between message updates, which keeps an error storm cheap.
const MESSAGE_REFRESH_MS: i64 = 100;

impl Errors {
    pub(crate) fn add(&self, fault: &Fault, at: Timestamp, route: Option<&Arc<str>>, endpoint: Option<&Arc<str>>) {
        let now = at.0 / 1_000_000;
        let mut all = self.0.lock();
        let view = all.entry(fault.as_str()).or_insert_with(|| ErrorView {
            cause: fault.as_str(),
            count: 0,
            last_ms: i64::MIN,
            message: String::new(),
            route: None,
            endpoint: None,
        });
        view.count += 1;
        if now.saturating_sub(view.last_ms) >= MESSAGE_REFRESH_MS {
            view.message = fault.to_string();
            view.route = route.cloned();
            view.endpoint = endpoint.cloned();
            view.last_ms = now;
        }
    }

    /// All, the last one first.
    pub(crate) fn view(&self) -> Vec<ErrorView> {
        let mut all: Vec<ErrorView> = self.0.lock().values().cloned().collect();
        all.sort_by_key(|e| std::cmp::Reverse(e.last_ms));
        all
    }
}
