//! Prometheus counters with Linkerd's names and labels.
//!
//! A label set is resolved once to a handle, which requests update without a lock. Label sets beyond a limit are
//! counted under `other`, so clients cannot inflate cardinality by inventing hosts.

mod prometheus;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use qd_proxy_policy::{Class, GrpcCode};

pub use prometheus::Page;

/// Upper bounds of the buckets of latencies, in milliseconds.
pub const BUCKETS_MS: [u64; 25] = [
    1, 2, 3, 4, 5, 10, 20, 30, 40, 50, 100, 200, 300, 400, 500, 1_000, 2_000, 3_000, 4_000, 5_000, 10_000, 20_000,
    30_000, 40_000, 50_000,
];
/// Maximum number of label sets, for requests and for connections each.
pub const MAX_SETS: usize = 1_024;
/// Combinations of status, gRPC code and class that one set has at most.
const MAX_RESPONSE_KINDS: usize = 64;
/// The label value for overflow.
const OTHER: &str = "other";

/// The direction of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Direction {
    /// From a client.
    Inbound,
    /// To an endpoint, counted per attempt.
    Outbound,
}

impl Direction {
    fn as_str(self) -> &'static str {
        match self {
            Direction::Inbound => "inbound",
            Direction::Outbound => "outbound",
        }
    }
}

/// The side of the proxy that a connection is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PeerSide {
    /// The client's.
    Src,
    /// The endpoint's.
    Dst,
}

impl PeerSide {
    fn as_str(self) -> &'static str {
        match self {
            PeerSide::Src => "src",
            PeerSide::Dst => "dst",
        }
    }
}

/// Whether there is TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TlsState {
    /// TLS is used.
    True,
    /// Plaintext.
    Disabled,
    /// TLS is passed through.
    Opaque,
}

impl TlsState {
    fn as_str(self) -> &'static str {
        match self {
            TlsState::True => "true",
            TlsState::Disabled => "disabled",
            TlsState::Opaque => "opaque",
        }
    }
}

/// The labels of requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RequestLabels {
    /// The direction.
    pub direction: Direction,
    /// The requested host, with its port if any.
    pub authority: Arc<str>,
    /// Whether there is TLS.
    pub tls: TlsState,
    /// The route's name; empty for none.
    pub route: Arc<str>,
    /// The endpoint's address; empty for requests of clients.
    pub endpoint: Arc<str>,
}

/// The labels of connections.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnectionLabels {
    /// The direction.
    pub direction: Direction,
    /// The side.
    pub peer: PeerSide,
    /// Whether there is TLS.
    pub tls: TlsState,
    /// The listener's name, or the endpoint's address.
    pub name: Arc<str>,
}

/// Status, gRPC code and class in one number; 0 is none.
fn answer_key(status: u16, grpc: Option<GrpcCode>, class: Class) -> u32 {
    let grpc = grpc.map_or(0, |code| u32::from(code.0.min(1_022)) + 1);
    1 << 31 | u32::from(status.min(1_023)) << 12 | grpc << 1 | u32::from(class == Class::Success)
}

#[derive(Debug)]
struct ResponseCounters {
    status: Option<u16>,
    grpc: Option<GrpcCode>,
    class: Class,
    count: AtomicU64,
    sum_micros: AtomicU64,
    buckets: [AtomicU64; BUCKETS_MS.len() + 1],
}

impl ResponseCounters {
    fn new(status: Option<u16>, grpc: Option<GrpcCode>, class: Class) -> ResponseCounters {
        ResponseCounters {
            status,
            grpc,
            class,
            count: AtomicU64::new(0),
            sum_micros: AtomicU64::new(0),
            buckets: [const { AtomicU64::new(0) }; BUCKETS_MS.len() + 1],
        }
    }

    fn record(&self, latency: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let bucket = BUCKETS_MS.partition_point(|le| le.saturating_mul(1_000) < micros);
        if let Some(count) = self.buckets.get(bucket) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.sum_micros.fetch_add(micros, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }
}

/// The counters of one set of labels. Shared.
#[derive(Debug)]
pub struct Requests {
    total: AtomicU64,
    retries: AtomicU64,
    /// An insert-only table, so lookups need no lock.
    answers: [OnceLock<(u32, Box<ResponseCounters>)>; MAX_RESPONSE_KINDS],
    /// Overflow counters, by class.
    beyond: [OnceLock<Box<ResponseCounters>>; 2],
}

impl Requests {
    fn new() -> Requests {
        Requests {
            total: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            answers: [const { OnceLock::new() }; MAX_RESPONSE_KINDS],
            beyond: [const { OnceLock::new() }; 2],
        }
    }

    /// Counts a request.
    pub fn begin(&self) {
        self.total.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a retry.
    pub fn retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a completed response. `latency` runs from the request headers to the end of the trailers.
    pub fn end(&self, status: u16, grpc: Option<GrpcCode>, class: Class, latency: Duration) {
        self.answers_of(status, grpc, class).record(latency);
    }

    fn answers_of(&self, status: u16, grpc: Option<GrpcCode>, class: Class) -> &ResponseCounters {
        let key = answer_key(status, grpc, class);
        let start = (key.wrapping_mul(0x9e37_79b1) >> 26) as usize;
        for slot in (0..MAX_RESPONSE_KINDS).filter_map(|step| self.answers.get((start + step) % MAX_RESPONSE_KINDS)) {
            let (taken, answers) =
                slot.get_or_init(|| (key, Box::new(ResponseCounters::new(Some(status), grpc, class))));
            if *taken == key {
                return answers;
            }
        }
        let [failed, good] = &self.beyond;
        let slot = if class == Class::Success { good } else { failed };
        slot.get_or_init(|| Box::new(ResponseCounters::new(None, None, class)))
    }

    /// Returns the number of requests.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    fn all(&self) -> impl Iterator<Item = &ResponseCounters> {
        let kept = self
            .answers
            .iter()
            .filter_map(OnceLock::get)
            .map(|(_, answers)| &**answers);
        kept.chain(self.beyond.iter().filter_map(OnceLock::get).map(|answers| &**answers))
    }

    /// Successes and failures so far.
    pub fn classes(&self) -> (u64, u64) {
        self.all().fold((0, 0), |(good, bad), a| {
            let count = a.count.load(Ordering::Relaxed);
            match a.class {
                Class::Success => (good + count, bad),
                Class::Failure => (good, bad + count),
            }
        })
    }
}

/// The counters of connections with one set of labels. Shared.
#[derive(Debug, Default)]
pub struct Connections {
    open: AtomicI64,
    opened: AtomicU64,
    read: AtomicU64,
    written: AtomicU64,
    /// Indexed by close reason.
    closed: [AtomicU64; 4],
}

/// The reason that a connection closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// A clean close.
    Well,
    /// Reset by the peer.
    Reset,
    /// A timeout.
    TimedOut,
    /// Any other error.
    Failed,
}

impl CloseReason {
    const ALL: [CloseReason; 4] = [
        CloseReason::Well,
        CloseReason::Reset,
        CloseReason::TimedOut,
        CloseReason::Failed,
    ];

    /// The label `errno`.
    fn errno(self) -> &'static str {
        match self {
            CloseReason::Well => "",
            CloseReason::Reset => "ECONNRESET",
            CloseReason::TimedOut => "ETIMEDOUT",
            CloseReason::Failed => "EIO",
        }
    }
}

impl Connections {
    /// Counts bytes read.
    pub fn read(&self, bytes: u64) {
        self.read.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts bytes written.
    pub fn wrote(&self, bytes: u64) {
        self.written.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts a connection as open until the guard is dropped.
    pub fn open(self: &Arc<Connections>) -> OpenConnection {
        self.open.fetch_add(1, Ordering::Relaxed);
        self.opened.fetch_add(1, Ordering::Relaxed);
        OpenConnection {
            connections: Arc::clone(self),
            closed: CloseReason::Well,
        }
    }

    /// Returns the number of open connections.
    pub fn count(&self) -> i64 {
        self.open.load(Ordering::Relaxed)
    }
}

/// A guard that counts an open connection.
#[derive(Debug)]
#[must_use = "the connection counts as closed when this is dropped"]
pub struct OpenConnection {
    connections: Arc<Connections>,
    closed: CloseReason,
}

impl OpenConnection {
    /// Counts bytes read.
    pub fn read(&self, bytes: u64) {
        self.connections.read.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts bytes written.
    pub fn wrote(&self, bytes: u64) {
        self.connections.written.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts the connection as closed for this reason.
    pub fn close(mut self, closed: CloseReason) {
        self.closed = closed;
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.connections.open.fetch_sub(1, Ordering::Relaxed);
        if let Some(count) = self.connections.closed.get(self.closed as usize) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The metric registry of a proxy.
#[derive(Debug)]
pub struct Metrics {
    requests: Mutex<HashMap<RequestLabels, Arc<Requests>>>,
    connections: Mutex<HashMap<ConnectionLabels, Arc<Connections>>>,
    max_sets: usize,
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics::new(MAX_SETS)
    }
}

impl Metrics {
    /// Creates a registry with at most `max_sets` label sets of each kind.
    pub fn new(max_sets: usize) -> Metrics {
        Metrics {
            requests: Mutex::default(),
            connections: Mutex::default(),
            max_sets: max_sets.max(1),
        }
    }

    /// Returns the counters of a label set. Beyond the limit, the authority and endpoint become `other`.
    pub fn requests(&self, labels: &RequestLabels) -> Arc<Requests> {
        let mut sets = self.requests.lock();
        if let Some(known) = sets.get(labels) {
            return Arc::clone(known);
        }
        let mut labels = labels.clone();
        if sets.len() >= self.max_sets {
            // Drop the counters of removed endpoints.
            sets.retain(|l, counters| l.endpoint.is_empty() || Arc::strong_count(counters) > 1);
        }
        if sets.len() >= self.max_sets {
            labels.authority = OTHER.into();
            if !labels.endpoint.is_empty() {
                labels.endpoint = OTHER.into();
            }
            // Routes are the configuration's and few; but they are bounded too.
            if sets.len() >= self.max_sets * 2 {
                labels.route = OTHER.into();
            }
        }
        Arc::clone(sets.entry(labels).or_insert_with(|| Arc::new(Requests::new())))
    }

    /// Returns the counters of a label set. Beyond the limit, the name becomes `other`.
    pub fn connections(&self, labels: &ConnectionLabels) -> Arc<Connections> {
        let mut sets = self.connections.lock();
        if let Some(known) = sets.get(labels) {
            return Arc::clone(known);
        }
        let mut labels = labels.clone();
        if sets.len() >= self.max_sets {
            sets.retain(|_, counters| Arc::strong_count(counters) > 1);
        }
        if sets.len() >= self.max_sets {
            labels.name = OTHER.into();
        }
        Arc::clone(sets.entry(labels).or_default())
    }
}
