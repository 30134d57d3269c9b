//! Lock-free traffic totals. Each worker updates its own row and readers sum the rows.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use serde::Serialize;

/// Upper bounds of the buckets of latencies, in microseconds, five to a decade.
pub const BUCKETS: [u64; 26] = [
    100, 158, 251, 398, 631, 1_000, 1_580, 2_510, 3_980, 6_310, 10_000, 15_800, 25_100, 39_800, 63_100, 100_000,
    158_000, 251_000, 398_000, 631_000, 1_000_000, 2_510_000, 6_310_000, 10_000_000, 30_000_000, 60_000_000,
];

#[derive(Debug, Default)]
struct Row {
    requests: AtomicU64,
    classes: [AtomicU64; 6],
    faults: AtomicU64,
    retries: AtomicU64,
    reused: AtomicU64,
    request_bytes: AtomicU64,
    response_bytes: AtomicU64,
    latency: [AtomicU64; BUCKETS.len() + 1],
    tunnels: AtomicU64,
    detect_timeouts: AtomicU64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestSample {
    pub(crate) status: u16,
    pub(crate) faulty: bool,
    pub(crate) attempts: u32,
    pub(crate) reused: bool,
    pub(crate) request_bytes: u64,
    pub(crate) response_bytes: u64,
    pub(crate) took: Duration,
}

#[derive(Debug)]
pub(crate) struct Meter {
    rows: Box<[Row]>,
}

/// Traffic totals since the start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Completed requests.
    pub requests: u64,
    /// By the first digit of the status; 0 for those without one.
    pub classes: [u64; 6],
    /// Requests that failed with a proxy error.
    pub faults: u64,
    /// Attempts beyond the first.
    pub retries: u64,
    /// Requests on a reused connection.
    pub reused: u64,
    /// Request body bytes.
    pub request_bytes: u64,
    /// Response body bytes.
    pub response_bytes: u64,
    /// Request counts for each of [`BUCKETS`], then the overflow.
    pub latency: Vec<u64>,
    /// Tunnels.
    pub tunnels: u64,
    /// Protocol detection timeouts.
    pub detect_timeouts: u64,
}

impl Totals {
    /// Returns the upper bound of the latency bucket at a quantile, in microseconds.
    pub fn quantile(&self, share: f64) -> Option<u64> {
        let all: u64 = self.latency.iter().sum();
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss
        )]
        let mut left = (all as f64 * share).ceil() as u64;
        if all == 0 {
            return None;
        }
        for (count, bound) in self.latency.iter().zip(BUCKETS.iter().chain([&u64::MAX])) {
            match left.checked_sub(*count) {
                Some(rest) if rest > 0 => left = rest,
                _ => return Some(*bound),
            }
        }
        None
    }
}

impl Meter {
    pub(crate) fn new(workers: usize) -> Meter {
        Meter {
            rows: (0..workers.max(1)).map(|_| Row::default()).collect(),
        }
    }

    pub(crate) fn request(&self, worker: usize, m: &RequestSample) {
        let Some(row) = self.rows.get(worker) else {
            return;
        };
        let add = |counter: &AtomicU64, n: u64| {
            if n > 0 {
                counter.fetch_add(n, Ordering::Relaxed);
            }
        };
        add(&row.requests, 1);
        if let Some(class) = row.classes.get(usize::from(m.status / 100)) {
            add(class, 1);
        }
        add(&row.faults, u64::from(m.faulty));
        add(&row.retries, u64::from(m.attempts.saturating_sub(1)));
        add(&row.reused, u64::from(m.reused));
        add(&row.request_bytes, m.request_bytes);
        add(&row.response_bytes, m.response_bytes);
        let micros = u64::try_from(m.took.as_micros()).unwrap_or(u64::MAX);
        let bucket = BUCKETS.partition_point(|b| *b < micros);
        if let Some(counter) = row.latency.get(bucket) {
            add(counter, 1);
        }
    }

    pub(crate) fn tunnel(&self, worker: usize) {
        if let Some(row) = self.rows.get(worker) {
            row.tunnels.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn detect_timeout(&self, worker: usize) {
        if let Some(row) = self.rows.get(worker) {
            row.detect_timeouts.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn totals(&self) -> Totals {
        let mut t = Totals {
            latency: vec![0; BUCKETS.len() + 1],
            ..Totals::default()
        };
        let get = |c: &AtomicU64| c.load(Ordering::Relaxed);
        for row in &self.rows {
            t.requests += get(&row.requests);
            t.classes.iter_mut().zip(&row.classes).for_each(|(a, b)| *a += get(b));
            t.faults += get(&row.faults);
            t.retries += get(&row.retries);
            t.reused += get(&row.reused);
            t.request_bytes += get(&row.request_bytes);
            t.response_bytes += get(&row.response_bytes);
            t.latency.iter_mut().zip(&row.latency).for_each(|(a, b)| *a += get(b));
            t.tunnels += get(&row.tunnels);
            t.detect_timeouts += get(&row.detect_timeouts);
        }
        t
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_add_up() {
        let meter = Meter::new(2);
        for (worker, micros, status) in [(0, 90, 200), (1, 100, 204), (1, 50_000, 503), (0, 100_000_000, 0)] {
            meter.request(
                worker,
                &RequestSample {
                    status,
                    took: Duration::from_micros(micros),
                    attempts: 2,
                    ..RequestSample::default()
                },
            );
        }
        let t = meter.totals();
        assert_eq!((t.requests, t.retries, t.classes), (4, 4, [1, 0, 2, 0, 0, 1]));
        assert_eq!(t.quantile(0.5), Some(100));
        assert_eq!(t.quantile(0.75), Some(63_100));
        assert_eq!(t.quantile(1.0), Some(u64::MAX));
        assert_eq!(Totals::default().quantile(0.5), None);
    }
}
