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

use qd_pipeline_codecs::Template;
use qd_pipeline_model::{
    BoxFuture, BuildError, ComponentError, Context, DeadLetter, Entry, Finalizers, Sink, SinkConfig, SinkInput,
};

pub(crate) use vector::Version;

use crate::net::request::{Driver, Intake, Service};

pub(crate) fn entries() -> Vec<Entry<dyn SinkConfig>> {
    vec![
        Entry::sink::<aws_s3::S3Config>("aws_s3", "Stores events as objects in S3 or an S3-compatible service"),
        Entry {
            name: "axiom",
            about: "Sends events to an Axiom dataset",
            parse: hosted::axiom::parse,
        },
        Entry::sink::<clickhouse::ClickhouseConfig>("clickhouse", "Inserts events into ClickHouse tables"),
        Entry {
            name: "datadog_logs",
            about: "Sends logs to Datadog",
            parse: hosted::datadog::parse,
        },
        Entry::sink::<elasticsearch::ElasticsearchConfig>(
            "elasticsearch",
            "Indexes events in Elasticsearch or OpenSearch",
        ),
        Entry::sink::<http::HttpConfig>("http", "Sends events to an HTTP server"),
        Entry::sink::<kafka::KafkaConfig>("kafka", "Writes events to Kafka topics"),
        Entry::sink::<loki::LokiConfig>("loki", "Sends events to Grafana Loki"),
        Entry {
            name: "opentelemetry",
            about: "Sends logs, metrics or traces by OTLP over HTTP",
            parse: opentelemetry::parse,
        },
        Entry::sink::<postgres::PostgresConfig>("postgres", "Inserts events into a PostgreSQL table"),
        Entry::sink::<prometheus::RemoteWriteConfig>(
            "prometheus_remote_write",
            "Sends metrics by Prometheus' remote write",
        ),
        Entry::sink::<prometheus::ExporterConfig>("prometheus_exporter", "Exposes metrics for Prometheus to scrape"),
        Entry::sink::<vector::VectorConfig>("vector", "Sends events to Vector or another Quarterdeck"),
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
