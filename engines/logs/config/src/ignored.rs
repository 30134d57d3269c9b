//! Warnings for keys that are accepted for Vector compatibility but have no effect.

use crate::{ConfigError, Key, Node, NodeValue, Role, nearest};

/// Keys that are not implemented: the role, the type or `*`, and the path.
const UNIMPLEMENTED: &[(Role, &str, &str)] = &[
    (Role::Source, "http", "keepalive"),
    (Role::Source, "http_server", "keepalive"),
    (Role::Source, "kubernetes_logs", "timezone"),
    (Role::Source, "opentelemetry", "grpc.keepalive"),
    (Role::Source, "opentelemetry", "http.keepalive"),
    (Role::Source, "socket", "shutdown_timeout_secs"),
    (Role::Source, "statsd", "shutdown_timeout_secs"),
    (Role::Source, "statsd", "tls.client_metadata_key"),
    (Role::Source, "syslog", "tls.client_metadata_key"),
    (Role::Source, "vector", "keepalive"),
    (Role::Transform, "*", "measure_cpu_usage"),
    (Role::Sink, "*", "encoding.csv.capacity"),
    (Role::Sink, "aws_s3", "auth.imds"),
    (Role::Sink, "aws_s3", "auth.load_timeout_secs"),
    (Role::Sink, "aws_s3", "request.headers"),
    (Role::Sink, "elasticsearch", "distribution"),
    (Role::Sink, "elasticsearch", "metrics.timezone"),
    (Role::Sink, "postgres", "request.headers"),
    (Role::Sink, "vector", "keepalive"),
];

/// Global options that are accepted with a warning, and have no effect.
const UNIMPLEMENTED_GLOBALS: &[&str] = &[
    "api.enabled",
    "buffer_utilization_ewma_half_life_seconds",
    "expire_metrics",
    "expire_metrics_per_metric_set",
    "expire_metrics_secs",
    "latency_ewma_alpha",
    "metrics_storage_refresh_period",
    "schema.enabled",
    "schema.log_namespace",
    "schema.validation",
    "telemetry",
];

/// Sink keys that only some types implement.
const PARTLY_IMPLEMENTED: &[(&str, &[&str])] = &[
    ("batch.aggregate", &["prometheus_remote_write"]),
    ("healthcheck.uri", &["axiom", "datadog_logs", "http", "loki"]),
];

/// Sink tables in which unknown keys only cause a warning, with their known keys.
const LENIENT_TABLES: &[(&str, &[&str])] = &[
    ("acknowledgements", &["enabled"]),
    ("batch", &["aggregate", "max_bytes", "max_events", "timeout_secs"]),
    ("healthcheck", &["enabled", "timeout", "uri"]),
    (
        "request",
        &[
            "adaptive_concurrency",
            "concurrency",
            "headers",
            "rate_limit_duration_secs",
            "rate_limit_num",
            "retry_attempts",
            "retry_initial_backoff_secs",
            "retry_jitter_mode",
            "retry_max_duration_secs",
            "timeout_secs",
        ],
    ),
];

/// Adds a warning if `value` is set to anything but `false`.
fn warn_given(path: &str, value: Option<&Node>, warnings: &mut Vec<ConfigError>) {
    if let Some(value) = value.filter(|value| !matches!(value.value, NodeValue::Bool(false))) {
        warnings.push(ConfigError::new(format!("`{path}` is not supported and has no effect")).at(value.span));
    }
}

/// Adds a warning for each such global option.
pub(crate) fn warn_globals(globals: &[(Key, Node)], warnings: &mut Vec<ConfigError>) {
    for path in UNIMPLEMENTED_GLOBALS {
        let mut names = path.split('.');
        let top = names
            .next()
            .and_then(|name| globals.iter().find(|(key, _)| key.name == name));
        warn_given(
            path,
            top.and_then(|(_, node)| names.try_fold(node, Node::get)),
            warnings,
        );
    }
}

/// Adds a warning for each such key of a component.
pub(crate) fn warn(role: Role, kind: &str, node: &Node, warnings: &mut Vec<ConfigError>) {
    let never = UNIMPLEMENTED
        .iter()
        .filter(|entry| entry.0 == role && [kind, "*"].contains(&entry.1));
    let elsewhere = PARTLY_IMPLEMENTED
        .iter()
        .filter(|(_, kinds)| role == Role::Sink && !kinds.contains(&kind));
    for path in never.map(|entry| entry.2).chain(elsewhere.map(|entry| entry.0)) {
        warn_given(path, path.split('.').try_fold(node, Node::get), warnings);
    }
    warn_given("graph", node.get("graph"), warnings);
    // A datagram has its own limit.
    if kind == "syslog" && node.get("mode").and_then(Node::as_str) == Some("udp") {
        warn_given("max_length", node.get("max_length"), warnings);
    }
    if role != Role::Sink {
        return;
    }
    let node = node.get("protocol").filter(|_| kind == "opentelemetry").unwrap_or(node);
    for (table, known) in LENIENT_TABLES {
        let entries = node.get(table).and_then(Node::entries).unwrap_or_default();
        for (key, _) in entries.iter().filter(|(key, _)| !known.contains(&key.name.as_str())) {
            let warning = ConfigError::new(format!("unknown key `{table}.{}` has no effect", key.name));
            warnings.push(warning.suggest(nearest(&key.name, known.iter().copied())).at(key.span));
        }
    }
}
