//! Prometheus metrics.

use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use qd_kv::multi_raft::Refusal;
use qd_kv::{MemberState, ServiceError};
use qd_kv_wire::Routes;

use crate::Frontend;

const FAILURES: &str = "qd_kv_failed_requests_total";

/// The numbers of client requests that failed. Redirections and conflicts between transactions are no failures.
#[derive(Debug, Default)]
pub(crate) struct FailureCounters {
    busy: AtomicU64,
    /// Both `Bad` variants hold invalid requests as well as storage errors.
    invalid_or_internal: AtomicU64,
    timeout: AtomicU64,
}

impl FailureCounters {
    pub(crate) fn count(&self, error: &ServiceError) {
        let counter = match error {
            ServiceError::Refused(Refusal::Busy(_)) => &self.busy,
            ServiceError::Refused(Refusal::Timeout(_)) => &self.timeout,
            ServiceError::Refused(Refusal::Bad(_)) | ServiceError::Bad(_) => &self.invalid_or_internal,
            _ => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns each counter's Prometheus series and value.
    pub(crate) fn series(&self) -> Vec<(String, u64)> {
        let all = [
            ("busy", &self.busy),
            ("invalid_or_internal", &self.invalid_or_internal),
            ("timeout", &self.timeout),
        ];
        all.map(|(reason, counter)| {
            (
                format!("{FAILURES}{{reason=\"{reason}\"}}"),
                counter.load(Ordering::Relaxed),
            )
        })
        .into()
    }
}

pub(crate) fn text(front: &Frontend, routes: &Routes) -> String {
    let cluster = front.cluster();
    let mut out = String::new();
    let head = |out: &mut String, name: &str, kind: &str, help: &str| {
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
    };
    head(&mut out, "qd_kv_requests_total", "counter", "Requests, by method.");
    for c in routes.calls() {
        let _ = writeln!(out, "qd_kv_requests_total{{method=\"{}\"}} {}", c.name(), c.count);
    }
    head(
        &mut out,
        "qd_kv_request_seconds",
        "summary",
        "Latency of the last 128 requests, by method.",
    );
    for c in routes.calls().iter().filter(|c| c.count > 0) {
        for (quantile, time) in [(0.5, c.p50), (0.99, c.p99)] {
            let labels = format!("method=\"{}\",quantile=\"{quantile}\"", c.name());
            let _ = writeln!(out, "qd_kv_request_seconds{{{labels}}} {}", time.as_secs_f64());
        }
    }
    head(
        &mut out,
        "qd_kv_replica_reads_total",
        "counter",
        "Follower and stale reads.",
    );
    let _ = writeln!(
        out,
        "qd_kv_replica_reads_total {}",
        front.0.replica_reads.load(Ordering::Relaxed)
    );
    head(&mut out, FAILURES, "counter", "Client requests that failed, by reason.");
    for (series, count) in front.0.failures.series() {
        let _ = writeln!(out, "{series} {count}");
    }
    head(
        &mut out,
        "qd_kv_directory_hung",
        "gauge",
        "Whether a pane's check of the data directory hangs.",
    );
    let is_hung = front.0.is_directory_hung.load(Ordering::Relaxed);
    let _ = writeln!(out, "qd_kv_directory_hung {}", u8::from(is_hung));
    let members = &cluster.settings().members;
    head(&mut out, "qd_kv_node_up", "gauge", "Whether the node is up.");
    for n in members {
        let up = u8::from(cluster.state(*n) == MemberState::Up);
        let _ = writeln!(out, "qd_kv_node_up{{node=\"{n}\"}} {up}");
    }
    let regions = cluster.routes();
    head(&mut out, "qd_kv_regions_led", "gauge", "Regions a node leads.");
    for n in members {
        let led = regions
            .iter()
            .filter(|r| r.leader.is_some_and(|l| l.node == *n))
            .count();
        let _ = writeln!(out, "qd_kv_regions_led{{node=\"{n}\"}} {led}");
    }
    let done: Vec<_> = cluster.members().iter().map(|m| (m.node(), m.stats())).collect();
    type Counter = (&'static str, &'static str, fn(&qd_kv::MemberStats) -> f64);
    let counters: [Counter; 5] = [
        ("qd_kv_log_syncs_total", "Raft log syncs.", |d| d.commits as f64),
        ("qd_kv_log_entries_total", "Entries written to the log.", |d| {
            d.entries as f64
        }),
        ("qd_kv_log_bytes_total", "Payload bytes written to the log.", |d| {
            d.bytes as f64
        }),
        ("qd_kv_log_seconds_total", "Time spent writing the log.", |d| {
            d.micros as f64 / 1e6
        }),
        ("qd_kv_applied_total", "Entries applied.", |d| d.applied as f64),
    ];
    for (name, help, value) in counters {
        head(&mut out, name, "counter", help);
        for (node, d) in &done {
            let _ = writeln!(out, "{name}{{node=\"{node}\"}} {}", value(d));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use qd_core::Timestamp;
    use qd_kv_view::{ClusterStatus, OWN_ERRORS, Observations};

    use super::*;

    #[test]
    fn a_storage_error_is_not_blamed_on_the_client() {
        let failures = FailureCounters::default();
        let mut seen = Observations::default();
        let errors = &mut seen.nodes.entry(1).or_default().errors;
        errors.update(OWN_ERRORS, Some(&failures.series()), Timestamp(0));
        failures.count(&ServiceError::Refused(Refusal::Bad("disk I/O error".to_owned())));
        failures.count(&ServiceError::Bad("disk I/O error".to_owned()));
        errors.update(OWN_ERRORS, Some(&failures.series()), Timestamp(0));
        assert_eq!(
            ClusterStatus::default().client_problems(&seen)[0].sentence,
            "clients just had 2 requests rejected as too large or invalid, or fail with an internal error"
        );
    }
}
