//! Converts Kafka messages into events.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use krafka::ConsumerRecord;
use qd_core::Severity;
use qd_pipeline_codecs::{Decoder, Deserializer, FramingConfig};
use qd_pipeline_model::{Batch, BuildError, Context, EventKind, LogBatch, Origin, Value, telemetry::Intent};
use vrl::path::OwnedValuePath;

use super::KafkaConfig;
use crate::net::{request::Report, sources::OptionalPath};

/// Reads a field's value from a message.
type Getter = fn(&ConsumerRecord) -> Value;

pub(super) struct EventBuilder {
    framing: FramingConfig,
    deserializer: Deserializer,
    origin: Arc<Origin>,
    /// The fields that describe the message. They replace decoded fields of the same name, as in Vector.
    fields: Vec<(OwnedValuePath, Getter)>,
}

fn headers(record: &ConsumerRecord) -> Value {
    let present = record
        .headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str().into(), Value::Bytes(value.clone()?))));
    Value::Object(present.collect())
}

fn timestamp(record: &ConsumerRecord) -> Value {
    let time = DateTime::from_timestamp_millis(record.timestamp).filter(|_| record.timestamp >= 0);
    Value::Timestamp(time.unwrap_or_else(Utc::now))
}

impl EventBuilder {
    pub(super) fn new(config: &KafkaConfig, cx: &Context) -> Result<EventBuilder, BuildError> {
        let schema = &cx.globals.log_schema;
        let path = |key: &Option<OptionalPath>, default| key.clone().unwrap_or_else(|| OptionalPath::field(default)).0;
        let fields: [(_, Getter); 7] = [
            (schema.source_type_key.clone(), |_| "kafka".into()),
            (schema.timestamp_key.clone(), timestamp),
            (path(&config.key_field, "message_key"), |record| {
                record.key.clone().map_or(Value::Null, Value::Bytes)
            }),
            (path(&config.topic_key, "topic"), |record| (&*record.topic).into()),
            (path(&config.partition_key, "partition"), |record| {
                record.partition.into()
            }),
            (path(&config.offset_key, "offset"), |record| record.offset.into()),
            (path(&config.headers_key, "headers"), headers),
        ];
        Ok(EventBuilder {
            framing: config
                .framing
                .clone()
                .unwrap_or_else(|| config.decoding.default_message_framing()),
            deserializer: config.decoding.build(schema)?,
            origin: Arc::new(Origin {
                source: cx.id.clone(),
                source_type: "kafka",
                message: schema.message_key.clone(),
                timestamp: None,
                offset: None,
                fields: Vec::new(),
            }),
            fields: fields
                .into_iter()
                .filter_map(|(path, get)| Some((path?, get)))
                .collect(),
        })
    }

    /// Decodes messages. A tombstone has no event, and one that cannot be decoded is reported and kept as text.
    pub(super) fn batches(&self, records: &[ConsumerRecord], report: &Report) -> Vec<Batch> {
        let (mut events, mut batches, now) = (Vec::with_capacity(records.len()), Vec::new(), Utc::now());
        for record in records {
            let Some(value) = record.value.clone() else { continue };
            let decoded =
                Decoder::new(&self.framing, self.deserializer.clone()).decode_accepted(value, &self.origin, now);
            if decoded.cut > 0 {
                report.telemetry.truncated(decoded.cut);
                report.log_limited("truncated", Severity::Warn, || {
                    format!("truncated a frame of {} that was too long", record.topic)
                });
            }
            if decoded.failed + decoded.skipped > 0 {
                report.telemetry.error("decoder_failed", "processing");
                let dropped = decoded.failed + decoded.skipped - decoded.kept_as_text;
                report.telemetry.discarded(dropped, Intent::Unintended);
                report.log_limited("decode", Severity::Error, || {
                    let reason = decoded
                        .errors
                        .first()
                        .map_or("a frame is too long".to_owned(), ToString::to_string);
                    let ConsumerRecord {
                        topic,
                        partition,
                        offset,
                        ..
                    } = record;
                    format!("cannot decode offset {offset} in partition {partition} of {topic}: {reason}")
                });
            }
            for batch in decoded.batches {
                match batch {
                    Batch::Logs(mut logs) if logs.kind == EventKind::Log => {
                        for mut event in std::mem::take(logs.to_events()) {
                            for (path, get) in &self.fields {
                                event.value.insert(path, get(record));
                            }
                            events.push(event);
                        }
                    }
                    other => batches.push(other),
                }
            }
        }
        batches.push(Batch::Logs(LogBatch::events(events)));
        batches
    }
}
