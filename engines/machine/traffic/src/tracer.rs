//! The attached probe: its coverage, and the search for TLS libraries.

use std::collections::HashSet;

use qd_core::{Clock, RealClock, Timestamp};
use qd_probe_http::{ObservedOperation, TrafficConfig, TrafficProbe};
use qd_probe_loader::{Budget, LoadError, Progress, Target};

use crate::{
    ledger::Coverage,
    tls::{TlsObstacle, TlsSearches},
};

const MAX_BODY_BYTES: usize = 16 << 10;

pub(crate) fn now() -> Timestamp {
    RealClock::new().now().wall
}

/// The attached probe, and its totals at the last tick.
pub(crate) struct Tracer {
    pub(crate) probe: TrafficProbe,
    coverage: qd_probe_http::Coverage,
    stats: qd_probe_http::Stats,
    /// The main processes whose TLS library was looked for.
    examined: HashSet<u32>,
    searches: TlsSearches,
}

impl Tracer {
    /// Attaches the probe, and decodes the TLS of these processes from the start.
    pub(crate) fn start(budget: Budget, pids: &HashSet<u32>) -> Result<Self, LoadError> {
        let mut config = TrafficConfig::default();
        config.limits.max_body = MAX_BODY_BYTES;
        let mut probe = TrafficProbe::start(&Target::default(), config, &Vec::from_iter(pids.iter().copied()))?;
        probe.set_budget(budget);
        Ok(Self {
            coverage: probe.coverage(),
            stats: probe.stats(),
            probe,
            examined: pids.clone(),
            searches: TlsSearches::default(),
        })
    }

    fn trace_tls(&mut self, pid: u32) -> Result<bool, LoadError> {
        let known = self.probe.stats().tls_libraries.len();
        let result = self.probe.trace_tls(pid);
        if self.probe.stats().tls_libraries.len() > known {
            self.searches.attached_at = now();
        }
        result
    }

    /// Looks for the TLS libraries of the services that are new.
    pub(crate) fn set_services(&mut self, pids: HashSet<u32>) {
        for pid in &pids - &self.examined {
            let _reported_once_it_uses_tls = self.trace_tls(pid);
        }
        self.examined = pids;
        self.searches.expire();
    }

    /// Explains an encrypted exchange of a service. Its process is searched, since a worker may have a library that the
    /// main process lacks.
    pub(crate) fn explain_encrypted(&mut self, observed: &ObservedOperation) -> Option<TlsObstacle> {
        let pid = observed.pid;
        if self.searches.is_due(pid) {
            let result = self.trace_tls(pid);
            // A process that has exited seems to have no library.
            if !matches!(result, Ok(false)) || qd_probe_loader::start_ticks(pid).is_some() {
                self.searches.record(pid, result);
            }
        }
        self.searches.obstacle(pid, observed.operation.start)
    }

    /// Returns the coverage since the last call.
    pub(crate) fn take_coverage(&mut self) -> Coverage {
        let before = std::mem::replace(&mut self.coverage, self.probe.coverage());
        let stats = std::mem::replace(&mut self.stats, self.probe.stats());
        let seconds = self.coverage.observed.saturating_sub(before.observed).as_secs_f64();
        let elapsed = self.coverage.elapsed.saturating_sub(before.elapsed).as_secs_f64();
        let has_lost = self.stats.lost_events > stats.lost_events;
        let lost = if has_lost {
            self.stats.lost_requests.saturating_sub(stats.lost_requests)
        } else {
            0
        };
        Coverage {
            seconds,
            paused: (elapsed - seconds).max(0.0),
            is_partial: has_lost || seconds < 0.99 * elapsed,
            http_loss: lost as f64 / self.stats.flows.saturating_sub(stats.flows).max(1) as f64,
        }
    }
}
