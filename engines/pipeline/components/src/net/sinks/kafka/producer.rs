//! Writes the messages of the `kafka` sink, and classifies the brokers' errors.

use std::{pin::pin, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use krafka::{
    Compression, Headers, KrafkaError, Record,
    error::ErrorCode,
    producer::{Acks, Producer},
};
use qd_core::Severity;
use qd_pipeline_model::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::sync::{Mutex, OnceCell};

use crate::net::{
    kafka::{Connector, check_topic},
    request::{Report, Service, Verdict, rate::RateLimit},
};

/// How long a topic's metadata is waited for, which covers its automatic creation.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time without an acknowledgement the sink reports that it is blocked.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// An upper bound of what the protocol adds to a single message.
const OVERHEAD_BYTES: usize = 1024;

/// An encoded event.
#[derive(Debug, Clone)]
pub(super) struct Message {
    pub key: Option<Bytes>,
    pub value: Bytes,
    /// Milliseconds since 1970.
    pub timestamp: Option<i64>,
    pub headers: Headers,
}

impl Message {
    pub(super) fn size(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + length(value));
        self.value.len() + length(&self.key) + headers.sum::<usize>()
    }
}

/// The `destination` of a dead letter. The key and the headers' values are in base64.
#[derive(Serialize, Deserialize)]
struct Envelope {
    topic: String,
    key: Option<String>,
    timestamp: Option<i64>,
    headers: Vec<(String, Option<String>)>,
}

/// How a key chooses its partition. Messages without a key are spread over all partitions.
#[derive(Debug, Clone, Copy)]
pub(super) enum Partitioner {
    /// librdkafka's default, and so Vector's.
    Crc32,
    /// The Java client's default.
    Murmur2,
    Random,
}

impl Partitioner {
    /// Returns `None` where the client's own choice is right.
    fn partition(self, key: Option<&[u8]>, count: usize) -> Option<i32> {
        let hash = match self {
            Partitioner::Crc32 => {
                let mut crc = flate2::Crc::new();
                crc.update(key.filter(|key| !key.is_empty())?);
                crc.sum()
            }
            Partitioner::Murmur2 => return None,
            Partitioner::Random => key.map(|_| rand::random())?,
        };
        i32::try_from((hash as usize).checked_rem(count)?).ok()
    }
}

pub(super) struct ProducerSettings {
    pub compression: Compression,
    pub acks: Acks,
    pub is_idempotent: bool,
    pub partitioner: Partitioner,
    pub max_message_bytes: usize,
    /// How long the client retries before the sink logs the failure and starts again.
    pub delivery_timeout: Duration,
}

/// A producer that connects when it is first used.
pub(super) struct TopicWriter {
    connector: Connector,
    settings: ProducerSettings,
    producer: OnceCell<Producer>,
}

impl TopicWriter {
    pub(super) fn new(mut connector: Connector, settings: ProducerSettings) -> TopicWriter {
        // The client requires room for one request within the delivery timeout.
        connector.request_timeout = connector.request_timeout.min(settings.delivery_timeout / 2);
        TopicWriter {
            connector,
            settings,
            producer: OnceCell::new(),
        }
    }

    async fn producer(&self) -> Result<&Producer, String> {
        let settings = &self.settings;
        let create = || async {
            let builder = (self.connector.connect().await?.producer())
                .acks(settings.acks)
                .idempotent(settings.is_idempotent)
                .compression(settings.compression)
                .batch_size(settings.max_message_bytes.min(256 << 10))
                .max_request_size(settings.max_message_bytes + OVERHEAD_BYTES)
                .buffer_memory(settings.max_message_bytes + (32 << 20))
                .delivery_timeout(settings.delivery_timeout)
                .max_block(METADATA_TIMEOUT)
                .metrics_push(false);
            builder
                .build()
                .await
                .map_err(|error| format!("cannot create a producer: {error}"))
        };
        self.producer.get_or_try_init(create).await
    }

    /// Connects, and looks up the topic.
    pub(super) async fn check(&self, topic: Option<&str>) -> Result<(), String> {
        let producer = self.producer().await?;
        match topic {
            Some(topic) => producer
                .partitions_for(topic)
                .await
                .map(drop)
                .map_err(|error| error.to_string()),
            None => Ok(()),
        }
    }
}

pub(super) struct KafkaService {
    pub writer: Arc<TopicWriter>,
    /// The topic, if it is not a template.
    pub constant: Option<Arc<str>>,
    /// Limits messages, not requests.
    pub rate: Option<Mutex<RateLimit>>,
    pub report: Report,
}

/// Whether the error is caused by the content of a message, or of another one in its record batch.
fn is_content_error(error: &KrafkaError) -> bool {
    use ErrorCode::{CorruptMessage, InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
    match error {
        KrafkaError::Broker { code, .. } => {
            matches!(
                code,
                CorruptMessage | InvalidRecord | InvalidTimestamp | MessageTooLarge | RecordListTooLarge
            )
        }
        KrafkaError::Serialization { .. } => true,
        _ => false,
    }
}

impl KafkaService {
    async fn write(&self, topic: &str, messages: &[Message]) -> Verdict {
        if let Err(reason) = check_topic(topic) {
            return Verdict::Refused(reason);
        }
        let producer = match self.writer.producer().await {
            Ok(producer) => producer,
            Err(reason) => return Verdict::unreachable(reason),
        };
        let partitions = match producer.partitions_for(topic).await {
            Ok(partitions) => partitions.len(),
            Err(
                error @ KrafkaError::Broker {
                    code: ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopic,
                    ..
                },
            ) => {
                return Verdict::BadDestination(error.to_string());
            }
            Err(error) => return Verdict::unreachable(error.to_string()),
        };
        let settings = &self.writer.settings;
        let record = |message: &Message| {
            let mut record = Record::new(topic, message.value.clone());
            record.partition = settings.partitioner.partition(message.key.as_deref(), partitions);
            record.key.clone_from(&message.key);
            record.timestamp = message.timestamp;
            record.headers.clone_from(&message.headers);
            record
        };
        let (mut again, mut refused, mut reason) = (Vec::new(), Vec::new(), String::new());
        let mut pending = Vec::with_capacity(messages.len());
        for (i, message) in messages.iter().enumerate() {
            let record = record(message);
            let limit = settings.max_message_bytes;
            let invalid = if message.size() > limit {
                Some(format!(
                    "a message exceeds {limit} bytes, the librdkafka option `message.max.bytes`"
                ))
            } else {
                record.validate().err().map(|error| error.to_string())
            };
            if let Some(invalid) = invalid {
                refused.push(i);
                reason = invalid;
                continue;
            }
            if let Some(rate) = &self.rate {
                rate.lock().await.wait().await;
            }
            match producer.enqueue(record).await {
                Ok(handle) => pending.push((i, message, handle)),
                Err(error) => {
                    again.extend(i..messages.len());
                    reason = error.to_string();
                    break;
                }
            }
        }
        // Each handle has its own result.
        let _flushed = producer.flush().await;
        for (i, message, handle) in pending {
            let mut result = handle.await;
            // A broker rejects a whole record batch, so each of its messages is tried alone.
            if messages.len() > 1 && result.as_ref().is_err_and(is_content_error) {
                result = producer.send(record(message)).await;
            }
            if let Err(error) = result {
                if is_content_error(&error) {
                    &mut refused
                } else {
                    &mut again
                }
                .push(i);
                reason = error.to_string();
            }
        }
        if again.is_empty() && refused.is_empty() {
            return Verdict::Delivered;
        }
        again.sort_unstable();
        Verdict::Partial {
            again,
            refused,
            duplicates: 0,
            why: reason,
        }
    }
}

impl Service for KafkaService {
    type Key = Arc<str>;
    type Entry = Message;
    type Request = (Arc<str>, Vec<Message>);

    fn prepare(&self, topic: &Arc<str>, messages: &[Message]) -> Result<Self::Request, String> {
        Ok((topic.clone(), messages.to_vec()))
    }

    fn save(&self, topic: &Arc<str>, message: &Message) -> (Bytes, Option<Json>) {
        let encode = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes));
        let envelope = Envelope {
            topic: topic.to_string(),
            key: encode(&message.key),
            timestamp: message.timestamp,
            headers: message
                .headers
                .iter()
                .map(|(name, value)| (name.clone(), encode(value)))
                .collect(),
        };
        (message.value.clone(), serde_json::to_value(envelope).ok())
    }

    fn restore(&self, value: Bytes, destination: Option<Json>) -> Option<(Arc<str>, Message)> {
        let envelope: Envelope = serde_json::from_value(destination?).ok()?;
        let decode = |text: Option<String>| {
            text.map(|text| BASE64_STANDARD.decode(text).map(Bytes::from))
                .transpose()
                .ok()
        };
        let headers = envelope
            .headers
            .into_iter()
            .map(|(name, value)| Some((name, decode(value)?)));
        let message = Message {
            key: decode(envelope.key)?,
            value,
            timestamp: envelope.timestamp,
            headers: headers.collect::<Option<_>>()?,
        };
        Some((self.constant.clone().unwrap_or_else(|| envelope.topic.into()), message))
    }

    fn has_many_destinations(&self) -> bool {
        self.constant.is_none()
    }

    fn body_len(&self, (_, messages): &Self::Request) -> usize {
        messages.iter().map(Message::size).sum()
    }

    fn send<'a>(&'a self, (topic, messages): &'a Self::Request) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            let mut write = pin!(self.write(topic, messages));
            if self.rate.is_some() {
                return write.await;
            }
            if let Ok(verdict) = tokio::time::timeout(STALL_TIMEOUT, &mut write).await {
                return verdict;
            }
            let message = format!("waiting for {} to acknowledge messages", self.writer.connector.servers);
            self.report.log_limited("stalled", Severity::Warn, || message.clone());
            self.report.telemetry.set_active_error(Some(message));
            let verdict = write.await;
            self.report.telemetry.set_active_error(None);
            verdict
        })
    }
}
