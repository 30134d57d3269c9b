//! Vector's component types, keys and values, so that an unsupported one is reported as such and not as a typo.
//!
//! The names are those of Vector 0.58's reference, with the aliases that it still accepts.

use qd_pipeline_config::{ConfigError, Role};

/// The keys that supported types refuse: the role, the type and the path.
const KEYS: &[(Role, &str, &str)] = &[
    (Role::Source, "kafka", "decompression"),
    (Role::Source, "prometheus_remote_write", "keepalive"),
    (Role::Sink, "prometheus_remote_write", "aws"),
    (Role::Sink, "vector", "routing.health"),
    (Role::Sink, "vector", "routing.strategy"),
];

/// The values that are refused, by the name of their key.
const VALUES: &[(&str, &str)] = &[("metric_tag_values", "auto")];

const SOURCES: &[&str] = &[
    "amqp",
    "apache_metrics",
    "aws_ecs_metrics",
    "aws_kinesis_firehose",
    "aws_s3",
    "aws_sqs",
    "datadog_agent",
    "demo_logs",
    "dnstap",
    "docker",
    "docker_logs",
    "eventstoredb_metrics",
    "exec",
    "file",
    "file_descriptor",
    "fluent",
    "gcp_pubsub",
    "generator",
    "heroku_logs",
    "host_metrics",
    "http",
    "http_client",
    "http_server",
    "internal_logs",
    "internal_metrics",
    "journald",
    "kafka",
    "kubernetes_logs",
    "logplex",
    "logstash",
    "mongodb_metrics",
    "mqtt",
    "nats",
    "nginx_metrics",
    "okta",
    "opentelemetry",
    "postgresql_metrics",
    "prometheus",
    "prometheus_pushgateway",
    "prometheus_remote_write",
    "prometheus_scrape",
    "pulsar",
    "redis",
    "socket",
    "splunk_hec",
    "static_metrics",
    "statsd",
    "stdin",
    "syslog",
    "vector",
    "websocket",
    "windows_event_log",
];

const TRANSFORMS: &[&str] = &[
    "aggregate",
    "aws_ec2_metadata",
    "dedupe",
    "delay",
    "exclusive_route",
    "filter",
    "incremental_to_absolute",
    "log_to_metric",
    "lua",
    "metric_to_log",
    "pipelines",
    "reduce",
    "remap",
    "route",
    "sample",
    "sampler",
    "swimlanes",
    "tag_cardinality_limit",
    "throttle",
    "trace_to_log",
    "window",
];

const SINKS: &[&str] = &[
    "amqp",
    "appsignal",
    "aws_cloudwatch_logs",
    "aws_cloudwatch_metrics",
    "aws_kinesis_firehose",
    "aws_kinesis_streams",
    "aws_s3",
    "aws_sns",
    "aws_sqs",
    "axiom",
    "azure_blob",
    "azure_logs_ingestion",
    "azure_monitor_logs",
    "blackhole",
    "clickhouse",
    "console",
    "databend",
    "databricks_zerobus",
    "datadog_events",
    "datadog_logs",
    "datadog_metrics",
    "datadog_traces",
    "doris",
    "elasticsearch",
    "file",
    "gcp_chronicle_unstructured",
    "gcp_cloud_storage",
    "gcp_pubsub",
    "gcp_stackdriver_logs",
    "gcp_stackdriver_metrics",
    "greptimedb",
    "greptimedb_logs",
    "greptimedb_metrics",
    "honeycomb",
    "http",
    "humio_logs",
    "humio_metrics",
    "influxdb_logs",
    "influxdb_metrics",
    "kafka",
    "keep",
    "logdna",
    "loki",
    "mezmo",
    "mqtt",
    "nats",
    "new_relic",
    "new_relic_logs",
    "opentelemetry",
    "papertrail",
    "postgres",
    "prometheus",
    "prometheus_exporter",
    "prometheus_remote_write",
    "pulsar",
    "redis",
    "sematext_logs",
    "sematext_metrics",
    "socket",
    "splunk_hec",
    "splunk_hec_logs",
    "splunk_hec_metrics",
    "statsd",
    "vector",
    "webhdfs",
    "websocket",
    "websocket_server",
];

pub(crate) fn names(role: Role) -> impl Iterator<Item = &'static str> {
    match role {
        Role::Source => SOURCES,
        Role::Transform => TRANSFORMS,
        Role::Sink => SINKS,
        Role::EnrichmentTable => &["file", "geoip", "mmdb", "memory"],
    }
    .iter()
    .copied()
}

pub(crate) fn is_known(role: Role, kind: &str) -> bool {
    names(role).any(|n| n == kind)
}

/// Rewords the error for an unknown key or value of a component if Vector has it. The path starts at the component.
pub(crate) fn reword(role: Role, kind: &str, error: &mut ConfigError) {
    let path = error.path.join(".");
    let is_refused_value = |(key, value): &&(&str, &str)| {
        path.ends_with(*key) && error.message.starts_with(&format!("unknown value `{value}`"))
    };
    let setting = if let Some((_, value)) = VALUES.iter().find(is_refused_value) {
        format!("value `{value}` of `{path}`")
    } else if KEYS.contains(&(role, kind, path.as_str())) {
        format!("key `{path}`")
    } else {
        return;
    };
    error.message = format!("unsupported {setting}: this Vector option is not implemented");
    error.suggestion = None;
}
