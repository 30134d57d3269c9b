//! Keys that parse for Vector compatibility but have no effect.
//!
//! One that only tunes or monitors gets a warning. One that restricts, selects or carries data is refused.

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
    (Role::Source, "vector", "keepalive"),
    (Role::Transform, "*", "measure_cpu_usage"),
    (Role::Sink, "*", "encoding.csv.capacity"),
    (Role::Sink, "aws_s3", "auth.imds"),
    (Role::Sink, "aws_s3", "auth.load_timeout_secs"),
    (Role::Sink, "elasticsearch", "distribution"),
    (Role::Sink, "elasticsearch", "metrics.timezone"),
    (Role::Sink, "postgres", "request.headers"),
    (Role::Sink, "vector", "keepalive"),
];

/// Keys that are not implemented and would change the data: the role, the type and the path.
const REFUSED: &[(Role, &str, &str)] = &[
    (Role::Source, "statsd", "tls.client_metadata_key"),
    (Role::Source, "syslog", "tls.client_metadata_key"),
    (Role::Sink, "aws_s3", "request.headers"),
];

/// Entries of `librdkafka_options` that select the cluster or the group, or change what is delivered.
const REFUSED_KAFKA_OPTIONS: &[&str] = &[
    "bootstrap.servers",
    "group.id",
    "metadata.broker.list",
    "plugin.library.paths",
    "topic.blacklist",
    "transactional.id",
];

/// The keys of the `socket` sink in any mode.
const SOCKET_SINK_KEYS: &[&str] = &[
    "address",
    "encoding",
    "framing",
    "keepalive",
    "mode",
    "path",
    "send_buffer_bytes",
    "tls",
];

const HEALTHCHECK_KEYS: &[&str] = &["enabled", "timeout", "uri"];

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
    "schema.validation",
    "telemetry",
];

/// Sink keys that only some types implement.
const PARTLY_IMPLEMENTED: &[(&str, &[&str])] = &[
    ("batch.aggregate", &["prometheus_remote_write"]),
    ("healthcheck.uri", &["axiom", "datadog_logs", "http", "loki"]),
];

/// Sink tables whose types skip unknown keys, with their known keys. A misspelt `except_fields` would leak the fields.
const SINK_TABLES: &[(&str, &[&str])] = &[
    ("batch", &["aggregate", "max_bytes", "max_events", "timeout_secs"]),
    (
        "encoding",
        &[
            "avro",
            "cef",
            "codec",
            "csv",
            "except_fields",
            "gelf",
            "json",
            "metric_tag_values",
            "only_fields",
            "protobuf",
            "syslog",
            "timestamp_format",
        ],
    ),
    (
        "framing",
        &["character_delimited", "length_delimited", "max_frame_length", "method"],
    ),
    ("framing.character_delimited", &["delimiter"]),
    ("framing.length_delimited", LENGTH_DELIMITED_KEYS),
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

const DECODING_KEYS: &[&str] = &[
    "avro",
    "codec",
    "gelf",
    "influxdb",
    "json",
    "native_json",
    "protobuf",
    "signal_types",
    "syslog",
    "vrl",
];

const LENGTH_DELIMITED_KEYS: &[&str] = &[
    "length_field_is_big_endian",
    "length_field_length",
    "length_field_offset",
    "max_frame_length",
];

/// Source tables whose types skip unknown keys, by their paths. A misplaced `max_length` would limit nothing.
const SOURCE_TABLES: &[(&str, &[&str])] = &[
    ("decoding", DECODING_KEYS),
    ("decoding.gelf", &["lossy", "validation"]),
    ("decoding.influxdb", &["lossy"]),
    ("decoding.json", &["lossy"]),
    ("decoding.native_json", &["lossy"]),
    ("decoding.protobuf", &["desc_file", "message_type", "use_json_names"]),
    ("decoding.syslog", &["lossy"]),
    ("decoding.vrl", &["source", "timezone"]),
    (
        "framing",
        &[
            "character_delimited",
            "chunked_gelf",
            "length_delimited",
            "max_frame_length",
            "method",
            "newline_delimited",
            "octet_counting",
        ],
    ),
    (
        "framing.character_delimited",
        &["delimiter", "max_length", "oversized_action"],
    ),
    (
        "framing.chunked_gelf",
        &["decompression", "max_length", "pending_messages_limit", "timeout_secs"],
    ),
    ("framing.length_delimited", LENGTH_DELIMITED_KEYS),
    ("framing.newline_delimited", &["max_length", "oversized_action"]),
    ("framing.octet_counting", &["max_length"]),
];

fn is_given(value: &&Node) -> bool {
    !matches!(value.value, NodeValue::Bool(false) | NodeValue::Null)
}

/// Adds a warning if `value` is set to anything but `false`.
fn warn_given(path: &str, value: Option<&Node>, warnings: &mut Vec<ConfigError>) {
    if let Some(value) = value.filter(is_given) {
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
    if role == Role::Sink {
        warnings.extend(unknown_keys(node.get("healthcheck"), "healthcheck.", HEALTHCHECK_KEYS));
    }
}

/// Reports the keys of a table that are not in `known`. `prefix` is the table's path with a dot.
fn unknown_keys(table: Option<&Node>, prefix: &str, known: &'static [&'static str]) -> Vec<ConfigError> {
    let keys = table
        .and_then(Node::entries)
        .unwrap_or_default()
        .iter()
        .map(|(key, _)| key);
    keys.filter(|key| !known.contains(&key.name.as_str()))
        .map(|key| {
            ConfigError::new(format!("unknown key `{prefix}{}`", key.name))
                .suggest(nearest(&key.name, known.iter().copied()))
                .at(key.span)
        })
        .collect()
}

fn unsupported(path: &str, value: Option<&Node>) -> Option<ConfigError> {
    let message = format!("unsupported key `{path}`: this Vector option is not implemented");
    value
        .filter(is_given)
        .map(|value| ConfigError::new(message).at(value.span))
}

/// Returns an error for the global option that would change the layout of events.
pub(crate) fn refuse_globals(globals: &[(Key, Node)]) -> Option<ConfigError> {
    let (_, schema) = globals.iter().find(|(key, _)| key.name == "schema")?;
    unsupported("schema.log_namespace", schema.get("log_namespace"))
}

/// Returns an error for each unknown key in a sink's `acknowledgements`.
pub(crate) fn refuse_acknowledgements(sink: &Node) -> Vec<ConfigError> {
    unknown_keys(sink.get("acknowledgements"), "acknowledgements.", &["enabled"])
}

/// Returns an error for each key of a component that must not be ignored.
pub(crate) fn refuse(role: Role, kind: &str, node: &Node) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for (_, _, path) in REFUSED.iter().filter(|entry| entry.0 == role && entry.1 == kind) {
        errors.extend(unsupported(path, path.split('.').try_fold(node, Node::get)));
    }
    if let Some(options) = node.get("librdkafka_options") {
        for name in REFUSED_KAFKA_OPTIONS {
            errors.extend(unsupported(&format!("librdkafka_options.{name}"), options.get(name)));
        }
    }
    if role == Role::Source {
        errors.extend(refuse_in_tables(node, SOURCE_TABLES));
    }
    if role != Role::Sink {
        return errors;
    }
    if kind == "socket" {
        errors.extend(unknown_keys(Some(node), "", SOCKET_SINK_KEYS));
        let is_tcp = node.get("mode").and_then(Node::as_str) == Some("tcp");
        let enabled = node.get("tls").and_then(|tls| tls.get("enabled")).filter(is_given);
        if let Some(enabled) = enabled.filter(|_| !is_tcp) {
            errors.push(ConfigError::new("`tls` is unsupported in this mode: use `mode: tcp`").at(enabled.span));
        }
    }
    let node = node.get("protocol").filter(|_| kind == "opentelemetry").unwrap_or(node);
    errors.extend(refuse_in_tables(node, SINK_TABLES));
    errors
}

/// Returns an error for each key of these tables that would have no effect.
fn refuse_in_tables(component: &Node, tables: &[(&str, &'static [&'static str])]) -> Vec<ConfigError> {
    let find = |path: &str| path.split('.').try_fold(component, Node::get);
    let mut errors = Vec::new();
    for (path, known) in tables {
        errors.extend(unknown_keys(find(path), &format!("{path}."), known));
    }
    let is_varint = find("framing.method").and_then(Node::as_str) == Some("varint_length_delimited");
    if let Some(limit) = find("framing.max_frame_length").filter(|limit| is_given(limit) && !is_varint) {
        let message = "`framing.max_frame_length` applies only to `varint_length_delimited`: set the limit in the \
            method's own table";
        errors.push(ConfigError::new(message).at(limit.span));
    }
    errors
}
