//! The history behind the charts. It is recorded on the engine's threads, also while the pane is hidden.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::{EngineHandle, Wake};
use qd_flows::{FlowStore, rates};
use qd_kit::{Chart, Series, Unit, format};
use qd_proxy::{BUCKETS, ProxyEngine, Snapshot, Totals};
use qd_ui::Role;

/// The width of an endpoint's sparkline, at one character per second.
pub(super) const SPARKLINE_SECONDS: u16 = 8;
const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

#[derive(Default)]
pub(super) struct Metrics {
    pub(super) requests: Series,
    errors: Series,
    latency: Series,
    endpoints: Mutex<BTreeMap<u64, Series>>,
    previous: Mutex<Arc<Snapshot>>,
    conditions: qd_facts::ConditionReporter,
}

impl Metrics {
    /// Also returns the callback for the engine's changes, which records the new snapshot and then calls `wake`.
    pub(super) fn new(handle: &EngineHandle<ProxyEngine>, store: FlowStore, wake: Wake) -> (Arc<Self>, Wake) {
        let metrics = Arc::new(Self::default());
        metrics.record(handle, &store);
        let (shared, engine) = (Arc::clone(&metrics), handle.clone());
        let on_change = move || {
            shared.record(&engine, &store);
            wake();
        };
        (metrics, Arc::new(on_change))
    }

    fn record(&self, handle: &EngineHandle<ProxyEngine>, store: &FlowStore) {
        // The snapshot is loaded under the lock, so that concurrent callbacks record in order.
        let mut previous = self.previous.lock();
        let snapshot = handle.snapshot();
        if Arc::ptr_eq(&previous, &snapshot) {
            return;
        }
        // The snapshot's total is of another instant, so errors could outnumber its requests.
        let counts = store.counts();
        self.requests.record_total(counts.requests);
        self.errors.record_total(counts.errors);
        if let Some(seconds) = p99_between(&previous.totals, &snapshot.totals) {
            self.latency.record(seconds);
        }
        let mut endpoints = self.endpoints.lock();
        let mut old = std::mem::take(&mut *endpoints);
        for endpoint in &snapshot.endpoints {
            let series = old.remove(&endpoint.id).unwrap_or_default();
            series.record_total(endpoint.requests);
            endpoints.insert(endpoint.id, series);
        }
        self.conditions.report(super::conditions::from_snapshot(&snapshot));
        *previous = snapshot;
    }

    pub(super) fn headline(&self) -> Vec<String> {
        let seconds = self.latency.latest(1).pop().flatten();
        let p99 = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let mut figures = rates(&self.requests, &self.errors);
        figures.extend(p99.map(|p99| format!("p99 <{}", format::duration(p99))));
        figures
    }

    pub(super) fn charts(&self) -> Vec<Chart> {
        vec![
            Chart::new("requests/s", Unit::Number, Role::TextInfo, &self.requests),
            Chart::new("p99 latency", Unit::SecondsBound, Role::TextWarn, &self.latency),
            Chart::new("errors/s", Unit::Number, Role::Http5xx, &self.errors),
        ]
    }

    /// Returns each endpoint's recent traffic by its ID.
    pub(super) fn sparklines(&self) -> BTreeMap<u64, String> {
        let endpoints = self.endpoints.lock();
        let rates = Vec::from_iter(endpoints.values().map(|series| series.latest(SPARKLINE_SECONDS)));
        endpoints.keys().copied().zip(sparklines(&rates)).collect()
    }
}

/// Returns the p99 latency, in seconds, of the requests that finished between two snapshots.
fn p99_between(before: &Totals, after: &Totals) -> Option<f64> {
    let mut window = after.clone();
    for (count, earlier) in window.latency.iter_mut().zip(&before.latency) {
        *count = count.saturating_sub(*earlier);
    }
    Some(window.quantile(0.99)?.min(*BUCKETS.last()?) as f64 / 1e6)
}

/// Draws all series on one scale, so that their shares can be compared.
fn sparklines(all: &[Vec<Option<f64>>]) -> Vec<String> {
    let values = all.iter().flatten().flatten();
    let max = values.copied().fold(f64::MIN_POSITIVE, f64::max);
    let bar = |value: &Option<f64>| BARS[((value.unwrap_or(0.0) / max * 8.0).ceil() as usize).min(8)];
    all.iter().map(|values| values.iter().map(bar).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparklines_share_one_scale() {
        let all = [[0.0, 1.0, 100.0], [50.0, 0.0, 13.0]].map(|values| values.map(Some).to_vec());
        assert_eq!(sparklines(&all), [" ▁█", "▄ ▂"]);
        assert_eq!(sparklines(&[vec![None, Some(0.0)]]), ["  "]);
    }

    #[test]
    fn latency_ignores_earlier_requests() {
        let totals = |latency: [u64; 3]| Totals {
            latency: latency.to_vec(),
            ..Totals::default()
        };
        assert_eq!(
            p99_between(&totals([0, 0, 500]), &totals([9, 0, 500])),
            Some(BUCKETS[0] as f64 / 1e6)
        );
        assert_eq!(p99_between(&totals([9, 0, 500]), &totals([9, 0, 500])), None);
    }
}
