//! Network sources.

mod docker_logs;
mod http_server;
mod kafka;
pub(crate) mod opentelemetry;
mod prometheus_remote_write;
mod prometheus_scrape;
mod vector;

use std::sync::{Arc, atomic::AtomicBool};

use ::http::{HeaderMap, HeaderValue};
use chrono::{DateTime, Utc};
use qd_pipeline_codecs::keys::{OptionalPath, legacy_namespace};
use qd_pipeline_model::{
    Batch, Context, Counter, Delivery, Entry, Finalizers, LogEvent, LogSchema, PipelineClosed, SourceConfig, SourceOut,
    Token, Value,
};
use tokio::sync::oneshot;
use vrl::path::OwnedValuePath;

pub(crate) fn entries() -> Vec<Entry<dyn SourceConfig>> {
    vec![
        Entry::source::<docker_logs::DockerConfig>("docker_logs", "Reads Docker container logs"),
        Entry::source::<http_server::HttpServerConfig>("http_server", "Receives events over HTTP"),
        Entry::source::<http_server::HttpServerConfig>("http", "The older name of http_server"),
        Entry::source::<kafka::KafkaConfig>("kafka", "Reads Kafka topics in a consumer group"),
        Entry::source::<opentelemetry::OtlpConfig>("opentelemetry", "Receives logs, metrics and traces over OTLP"),
        Entry::source::<prometheus_remote_write::RemoteWriteConfig>(
            "prometheus_remote_write",
            "Receives metrics by Prometheus' remote write",
        ),
        Entry::source::<prometheus_scrape::ScrapeConfig>(
            "prometheus_scrape",
            "Fetches metrics from Prometheus exporters",
        ),
        Entry::source::<vector::VectorSourceConfig>("vector", "Receives events from Vector or another Quarterdeck"),
    ]
}

/// Inserts a value where the event has none.
fn if_absent(value: &mut Value, path: Option<&OwnedValuePath>, new: impl FnOnce() -> Value) {
    if let Some(path) = path
        && value.get(path).is_none()
    {
        value.insert(path, new());
    }
}

/// Adds the request headers selected by name or `*` pattern, unless the event already has the field. A named header
/// that is missing becomes null.
fn add_headers(value: &mut Value, wanted: &[String], headers: &HeaderMap) {
    let mut add = |name: &str, header: Option<&HeaderValue>| {
        let path = OwnedValuePath::single_field(name);
        if_absent(value, Some(&path), || {
            header.map_or(Value::Null, |h| {
                Value::Bytes(bytes::Bytes::copy_from_slice(h.as_bytes()))
            })
        });
    };
    for pattern in wanted {
        match pattern.contains('*') {
            true => {
                let pattern = pattern.to_ascii_lowercase();
                // The first value of a header that comes more than once, as with a name.
                for name in headers.keys().filter(|n| matches(&pattern, n.as_str())) {
                    add(name.as_str(), headers.get(name));
                }
            }
            false => add(pattern, headers.get(pattern.as_str())),
        }
    }
}

/// Whether a name matches a pattern with `*` for any characters.
fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = name.strip_prefix(first) else {
        return false;
    };
    let parts: Vec<_> = parts.collect();
    let Some((last, middle)) = parts.split_last() else {
        return rest.is_empty();
    };
    for part in middle {
        let Some((_, after)) = rest.split_once(part) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(last)
}

/// Adds what every source adds to an event: its type, and the time of reading if the event has no time.
fn stamp(event: &mut LogEvent, schema: &LogSchema, source_type: &'static str, now: DateTime<Utc>) {
    if let Some(path) = &schema.source_type_key {
        event.value.insert(path, Value::from(source_type));
    }
    if_absent(&mut event.value, schema.timestamp_key.as_ref(), || {
        Value::Timestamp(now)
    });
}

/// A source's output, which can wait for a request's events to be delivered.
#[derive(Clone)]
struct EventSender {
    out: SourceOut,
    aborted: Arc<AtomicBool>,
    events: Counter,
    event_bytes: Counter,
    bytes: Counter,
}

impl EventSender {
    fn new(out: SourceOut, cx: &Context) -> EventSender {
        EventSender {
            out,
            aborted: cx.aborted.clone(),
            events: cx.telemetry.counter("component_received_events_total"),
            event_bytes: cx.telemetry.counter("component_received_event_bytes_total"),
            bytes: cx.telemetry.counter("component_received_bytes_total"),
        }
    }

    /// Counts the bytes of a message.
    fn received(&self, bytes: usize) {
        self.bytes.add(bytes as u64);
    }

    /// Sends batches to their ports, each with a clone of `finalizers`. Does not wait for their delivery.
    async fn send(&self, batches: Vec<(usize, Batch)>, finalizers: Finalizers) -> Result<(), PipelineClosed> {
        for (port, mut batch) in batches {
            self.events.add(batch.len() as u64);
            self.event_bytes.add(batch.size() as u64);
            batch.finalizers_mut().merge(finalizers.clone());
            if let Err(closed) = self.out.send_to(port, batch).await {
                finalizers.report(Delivery::Errored);
                return Err(closed);
            }
        }
        Ok(())
    }

    /// Sends a request's batches to their ports, and waits for the status with which to respond.
    async fn push(&self, batches: Vec<(usize, Batch)>) -> Result<Delivery, PipelineClosed> {
        let (delivery_tx, delivery_rx) = oneshot::channel();
        let token = Token::abort_flag(self.aborted.clone(), move |delivery| {
            let _gave_up = delivery_tx.send(delivery);
        });
        self.send(batches, Finalizers::one(token.awaited(true))).await?;
        Ok(delivery_rx.await.unwrap_or(Delivery::Errored))
    }
}
