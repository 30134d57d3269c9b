//! The counts and the latency histogram of a set of requests.

use std::{collections::BTreeMap, time::Duration};

use qd_probe_protocols::{Outcome, Protocol};

use crate::{Metrics, Request};

/// A percentile is within 3 % of the true value.
const BINS_PER_DOUBLING: f64 = 12.0;
const MAX_CAUSES: usize = 8;

/// Weighted counts. A sampled request stands for several.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    pub(crate) requests: f64,
    /// The requests whose outcome is known.
    pub(crate) decided: f64,
    pub(crate) faults: f64,
    pub(crate) errors: f64,
    pub(crate) protocols: BTreeMap<Protocol, f64>,
    causes: BTreeMap<String, f64>,
    bins: BTreeMap<u16, f64>,
    total_seconds: f64,
    pub(crate) is_estimate: bool,
}

fn most_frequent<K>(counts: &BTreeMap<K, f64>) -> Option<&K> {
    counts.iter().max_by(|a, b| a.1.total_cmp(b.1)).map(|(key, _)| key)
}

impl Tally {
    pub(crate) fn add(&mut self, request: &Request, weight: f64) {
        self.requests += weight;
        self.is_estimate |= weight > 1.0;
        *self.protocols.entry(request.operation.protocol).or_default() += weight;
        if request.operation.outcome != Outcome::Unknown {
            self.decided += weight;
        }
        if request.is_failed() {
            self.errors += weight;
            self.faults += if request.is_fault() { weight } else { 0.0 };
            self.add_cause(request.operation.status.as_deref().unwrap_or("no response"), weight);
        }
        if let Some(latency) = request.latency() {
            let bin = ((latency.as_nanos() as f64 + 1.0).log2() * BINS_PER_DOUBLING).round() as u16;
            *self.bins.entry(bin).or_default() += weight;
            self.total_seconds += latency.as_secs_f64() * weight;
        }
    }

    fn add_cause(&mut self, cause: &str, count: f64) {
        // The rarest cause gives way, so that one that begins late can still become the most frequent.
        if self.causes.len() >= MAX_CAUSES && !self.causes.contains_key(cause) {
            let rarest = self.causes.iter().min_by(|a, b| a.1.total_cmp(b.1));
            if let Some(rarest) = rarest.map(|(cause, _)| cause.clone()) {
                self.causes.remove(&rarest);
            }
        }
        *self.causes.entry(cause.to_owned()).or_default() += count;
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.requests += other.requests;
        self.decided += other.decided;
        self.faults += other.faults;
        self.errors += other.errors;
        self.total_seconds += other.total_seconds;
        self.is_estimate |= other.is_estimate;
        for (protocol, count) in &other.protocols {
            *self.protocols.entry(*protocol).or_default() += count;
        }
        for (bin, count) in &other.bins {
            *self.bins.entry(*bin).or_default() += count;
        }
        for (cause, count) in &other.causes {
            self.add_cause(cause, *count);
        }
    }

    pub(crate) fn count(&self, protocol: Protocol) -> f64 {
        self.protocols.get(&protocol).copied().unwrap_or(0.0)
    }

    pub(crate) fn protocol(&self) -> Option<Protocol> {
        most_frequent(&self.protocols).copied()
    }

    fn percentile(&self, share: f64) -> Option<Duration> {
        let mut rest = self.bins.values().sum::<f64>() * share;
        let (bin, _) = self.bins.iter().find(|(_, count)| {
            rest -= **count;
            rest <= 0.0
        })?;
        Some(Duration::from_nanos(
            ((f64::from(*bin) / BINS_PER_DOUBLING).exp2() - 1.0) as u64,
        ))
    }

    /// Returns the metrics of requests that were counted for this many seconds.
    pub(crate) fn metrics(&self, seconds: f64) -> Metrics {
        Metrics {
            requests: self.requests.round() as u64,
            rate: self.requests / seconds,
            errors: (self.decided > 0.0 || self.requests == 0.0).then(|| self.errors.round() as u64),
            error_percent: (self.decided > 0.0).then(|| 100.0 * self.errors / self.decided),
            top_error: most_frequent(&self.causes).cloned(),
            p50: self.percentile(0.5),
            p95: self.percentile(0.95),
            p99: self.percentile(0.99),
            total_time: Duration::try_from_secs_f64(self.total_seconds)
                .ok()
                .filter(|_| !self.bins.is_empty()),
            is_estimate: self.is_estimate,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::tests::request;

    #[test]
    fn percentiles_leave_out_requests_that_wait_by_design() {
        let (mut tally, mut blocking) = (Tally::default(), request(Protocol::Redis, None, 30_000));
        blocking.operation.waits_by_design = true;
        tally.add(&blocking, 100.0);
        assert_eq!((tally.metrics(1.0).p50, tally.metrics(1.0).total_time), (None, None));
        (1..=100).for_each(|millis| tally.add(&request(Protocol::Redis, None, millis), 1.0));
        let metrics = tally.metrics(10.0);
        for (found, expected) in [(metrics.p50, 0.050), (metrics.p95, 0.095), (metrics.p99, 0.099)] {
            assert!(
                (found.unwrap().as_secs_f64() / expected - 1.0).abs() < 0.03,
                "{found:?}"
            );
        }
        assert_eq!(metrics.rate, 20.0);
    }

    #[test]
    fn an_unknown_outcome_is_not_a_success() {
        let mut tally = Tally::default();
        tally.add(&Request::default(), 1.0);
        assert_eq!(
            (tally.metrics(1.0).errors, tally.metrics(1.0).error_percent),
            (None, None)
        );
        tally.add(&request(Protocol::Http1, Some("502"), 1), 1.0);
        assert_eq!(tally.metrics(1.0).error_percent, Some(100.0));
    }

    #[test]
    fn the_top_error_may_begin_after_many_others() {
        let mut tally = Tally::default();
        for code in (1040..1060).chain([1213; 5]) {
            tally.add(&request(Protocol::Mysql, Some(&code.to_string()), 1), 1.0);
        }
        assert_eq!(tally.metrics(1.0).top_error.as_deref(), Some("1213"));
    }
}
