//! Prometheus metrics.

use std::fmt::Write;
use std::sync::atomic::Ordering;

use qd_kv::MemberState;
use qd_kv_wire::Routes;

use crate::Frontend;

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
