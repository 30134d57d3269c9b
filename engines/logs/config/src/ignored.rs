//! Warnings for keys that are accepted, because Vector accepts them, and have no effect.

use crate::{ConfigError, Node, Role, nearest};

/// Keys that are not implemented: the role, the type or `*`, and the path.
const UNIMPLEMENTED: &[(Role, &str, &str)] = &[
    (Role::Source, "http", "keepalive"),
    (Role::Source, "http_server", "keepalive"),
    (Role::Source, "opentelemetry", "grpc.keepalive"),
    (Role::Source, "opentelemetry", "http.keepalive"),
    (Role::Source, "vector", "keepalive"),
    (Role::Sink, "*", "healthcheck.uri"),
    (Role::Sink, "aws_s3", "auth.imds"),
    (Role::Sink, "aws_s3", "auth.load_timeout_secs"),
    (Role::Sink, "aws_s3", "request.headers"),
    (Role::Sink, "elasticsearch", "distribution"),
    (Role::Sink, "elasticsearch", "metrics.timezone"),
    (Role::Sink, "vector", "keepalive"),
];

/// The tables of a sink in which an unknown key is no error, with their keys.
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

/// Adds a warning for each such key of a component.
pub(crate) fn warn(role: Role, kind: &str, node: &Node, warnings: &mut Vec<ConfigError>) {
    for (_, _, path) in UNIMPLEMENTED
        .iter()
        .filter(|entry| entry.0 == role && [kind, "*"].contains(&entry.1))
    {
        if let Some(value) = path.split('.').try_fold(node, Node::get) {
            warnings.push(ConfigError::new(format!("`{path}` is not supported and has no effect")).at(value.span));
        }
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
