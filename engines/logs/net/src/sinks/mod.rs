//! Network sinks.

mod aws_s3;
mod clickhouse;
mod elasticsearch;
mod hosted;
mod http;
mod kafka;
mod loki;
mod opentelemetry;
mod postgres;
mod prometheus;
mod protobuf;
mod vector;

use qd_core::Severity;
use qd_logs_codecs::{EncodingConfig, Template};
use qd_logs_config::{ConfigError, Node};
use qd_logs_model::{
    BoxFuture, BuildError, ComponentError, Context, DeadLetter, Entry, Finalizers, Sink, SinkConfig, SinkInput,
};

pub(crate) use vector::Version;

use crate::request::{Driver, Intake, Service};

/// Reads a sink's configuration as its type.
fn read<T: SinkConfig + serde::de::DeserializeOwned + 'static>(
    node: &Node,
) -> Result<Box<dyn SinkConfig>, ConfigError> {
    Ok(Box::new(qd_logs_config::decode::<T>(node)?))
}

pub(crate) fn entries() -> Vec<Entry<dyn SinkConfig>> {
    vec![
        Entry {
            name: "aws_s3",
            about: "Stores events as objects in S3 or an S3-compatible service",
            parse: read::<aws_s3::S3Config>,
        },
        Entry {
            name: "axiom",
            about: "Sends events to an Axiom dataset",
            parse: hosted::axiom::parse,
        },
        Entry {
            name: "clickhouse",
            about: "Inserts events into ClickHouse tables",
            parse: read::<clickhouse::ClickhouseConfig>,
        },
        Entry {
            name: "datadog_logs",
            about: "Sends logs to Datadog",
            parse: hosted::datadog::parse,
        },
        Entry {
            name: "elasticsearch",
            about: "Indexes events in Elasticsearch or OpenSearch",
            parse: read::<elasticsearch::ElasticsearchConfig>,
        },
        Entry {
            name: "http",
            about: "Sends events to an HTTP server",
            parse: read::<http::HttpConfig>,
        },
        Entry {
            name: "kafka",
            about: "Writes events to Kafka topics",
            parse: read::<kafka::KafkaConfig>,
        },
        Entry {
            name: "loki",
            about: "Sends events to Grafana Loki",
            parse: read::<loki::LokiConfig>,
        },
        Entry {
            name: "opentelemetry",
            about: "Sends logs, metrics or traces by OTLP over HTTP",
            parse: opentelemetry::parse,
        },
        Entry {
            name: "postgres",
            about: "Inserts events into a PostgreSQL table",
            parse: read::<postgres::PostgresConfig>,
        },
        Entry {
            name: "prometheus_remote_write",
            about: "Sends metrics by Prometheus' remote write",
            parse: read::<prometheus::RemoteWriteConfig>,
        },
        Entry {
            name: "prometheus_exporter",
            about: "Exposes metrics for Prometheus to scrape",
            parse: read::<prometheus::ExporterConfig>,
        },
        Entry {
            name: "vector",
            about: "Sends events to Vector or another Quarterdeck",
            parse: read::<vector::VectorConfig>,
        },
    ]
}

/// A sink that is a driver with its intake.
struct RequestSink<S: Service, I> {
    driver: Driver<S>,
    intake: I,
}

impl<S: Service, I: Intake<S> + 'static> Sink for RequestSink<S, I> {
    fn run(self: Box<Self>, input: SinkInput) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(self.driver.run(Some(input), self.intake))
    }

    fn replay(
        self: Box<Self>,
        letters: Vec<DeadLetter>,
        finalizers: Finalizers,
    ) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(self.driver.replay(letters, finalizers, self.intake))
    }
}

/// Confines a template to its constant prefix, unless `free`.
fn confined(template: &Template, cx: &Context, free: bool, key: &str) -> Result<Template, BuildError> {
    let template = template.clone().with_schema(&cx.globals.log_schema);
    match free {
        true => Ok(template),
        false => template.confined().map_err(|e| BuildError::at(key, e.to_string())),
    }
}

/// Warns about encoding keys that the codec ignores.
fn warn_ignored(cx: &Context, encoding: &EncodingConfig) {
    for key in &encoding.ignored {
        let message = format!("`encoding.{key}` does not apply to this codec and is ignored");
        cx.log.emit(Severity::Warn, message, Vec::new());
    }
}

/// Percent-encodes everything except letters, digits, `-._~` and, if `slashes`, `/`.
fn percent(text: &str, slashes: bool) -> String {
    let mut out = String::with_capacity(text.len());
    for b in text.bytes() {
        if b.is_ascii_alphanumeric() || b"-._~".contains(&b) || (slashes && b == b'/') {
            out.push(char::from(b));
        } else {
            out.push_str(&format!("%{b:02X}"));
        }
    }
    out
}
