//! The `kafka` sink: its configuration, and the conversion of events into messages.

mod producer;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use indexmap::IndexMap;
use krafka::{Compression, Headers, producer::Acks};
use qd_core::Severity;
use qd_pipeline_codecs::{Encoder, EncodingConfig, EventRef, SinkType, Template};
use qd_pipeline_config::common::{BatchConfig, BatchDefaults, Concurrency, RequestConfig, TlsConfig};
use qd_pipeline_model::{Batch, BoxFuture, BuildError, BuiltSink, Context, InputKinds, SinkConfig, TagValue, Value};
use serde::Deserialize;
use vrl::path::{OwnedSegment, OwnedTargetPath, parse_target_path};

use self::producer::{KafkaService, Message, Partitioner, ProducerSettings, TopicWriter};
use super::{RequestSink, confined};
use crate::net::{
    kafka::{ConnectionConfig, Connector, Options, SaslConfig, check_topic, millis},
    request::{Batcher, Driver, Intake, Report, RequestSettings, encoded, rate::RateLimit},
};

/// librdkafka's defaults.
#[derive(Debug, Clone, Copy, PartialEq)]
struct KafkaBatch;

impl BatchDefaults for KafkaBatch {
    const MAX_EVENTS: Option<usize> = Some(10_000);
    const MAX_BYTES: Option<usize> = Some(1_000_000);
    const TIMEOUT_SECS: f64 = 0.005;
}

/// The configuration, with Vector's keys.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KafkaConfig {
    bootstrap_servers: String,
    topic: Template,
    healthcheck_topic: Option<String>,
    key_field: Option<String>,
    #[serde(alias = "headers_field")]
    headers_key: Option<String>,
    encoding: EncodingConfig,
    #[serde(default)]
    batch: BatchConfig<KafkaBatch>,
    #[serde(default)]
    compression: Codec,
    sasl: Option<SaslConfig>,
    tls: Option<TlsConfig>,
    socket_timeout_ms: Option<u32>,
    message_timeout_ms: Option<u32>,
    rate_limit_duration_secs: Option<u32>,
    rate_limit_num: Option<u64>,
    #[serde(default)]
    librdkafka_options: IndexMap<String, String>,
    #[serde(default)]
    dangerously_allow_unconfined_template_resolution: bool,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Codec {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl KafkaConfig {
    fn producer_settings(&self, options: &mut Options) -> Result<ProducerSettings, BuildError> {
        let codec = options.take_with(
            &["compression.codec", "compression.type"],
            "none, gzip, snappy, lz4 or zstd",
            |name| serde_json::from_value(name.into()).ok(),
        )?;
        let acks = options.take_with(
            &["acks", "request.required.acks"],
            "all, -1, 0 or 1",
            |value| match value {
                "all" | "-1" => Some(Acks::All),
                "0" => Some(Acks::None),
                "1" => Some(Acks::Leader),
                _ => None,
            },
        )?;
        let partitioner = options.take_with(
            &["partitioner"],
            "consistent_random, murmur2_random or random",
            |name| match name {
                "consistent_random" | "consistent" => Some(Partitioner::Crc32),
                "murmur2_random" | "murmur2" => Some(Partitioner::Murmur2),
                "random" => Some(Partitioner::Random),
                _ => None,
            },
        )?;
        let timeout = options.millis(&["message.timeout.ms", "delivery.timeout.ms"])?;
        let timeout = timeout
            .or(self.message_timeout_ms.map(millis))
            .filter(|timeout| !timeout.is_zero());
        let acks = acks.unwrap_or(Acks::All);
        Ok(ProducerSettings {
            compression: match codec.unwrap_or(self.compression) {
                Codec::None => Compression::None,
                Codec::Gzip => Compression::Gzip,
                Codec::Snappy => Compression::Snappy,
                Codec::Lz4 => Compression::Lz4,
                Codec::Zstd => Compression::Zstd,
            },
            acks,
            is_idempotent: options.flag("enable.idempotence")?.unwrap_or(false) && acks == Acks::All,
            partitioner: partitioner.unwrap_or(Partitioner::Crc32),
            max_message_bytes: options
                .number(&["message.max.bytes"])?
                .unwrap_or(1_000_000)
                .clamp(1000, 100_000_000),
            delivery_timeout: timeout.unwrap_or(Duration::from_secs(300)).max(Duration::from_secs(1)),
        })
    }

    fn make(&self, cx: &Context) -> Result<BuiltSink, BuildError> {
        self.encoding.warn_ignored(&cx.log);
        let topic = confined(
            &self.topic,
            cx,
            self.dangerously_allow_unconfined_template_resolution,
            "topic",
        )?;
        let constant: Option<Arc<str>> = topic.is_static().then(|| topic.source().into());
        constant
            .as_deref()
            .map_or(Ok(()), check_topic)
            .map_err(|reason| BuildError::at("topic", reason))?;
        let mut options = Options::new(&self.librdkafka_options);
        let connection = ConnectionConfig {
            bootstrap_servers: &self.bootstrap_servers,
            sasl: self.sasl.as_ref(),
            tls: self.tls.as_ref(),
            socket_timeout_ms: self.socket_timeout_ms,
        };
        let connector = Connector::new(&connection, true, &mut options)?;
        let writer = Arc::new(TopicWriter::new(connector, self.producer_settings(&mut options)?));
        let mut batch = self.batch.settings();
        batch.timeout = options
            .millis(&["linger.ms", "queue.buffering.max.ms"])?
            .unwrap_or(batch.timeout);
        batch.max_events = options
            .number(&["batch.num.messages"])?
            .unwrap_or(batch.max_events)
            .max(1);
        batch.max_bytes = options.number(&["batch.size"])?.unwrap_or(batch.max_bytes).max(1);
        options.finish(cx)?;

        let path = |key: &str, text: &Option<String>| {
            let parse =
                |text| parse_target_path(text).map_err(|_| BuildError::at(key, format!("invalid field path `{text}`")));
            text.as_deref().filter(|text| !text.is_empty()).map(parse).transpose()
        };
        let schema = &cx.globals.log_schema;
        let intake = KafkaIntake {
            encoder: self.encoding.build(None, SinkType::Message, schema)?,
            topic,
            constant: constant.clone(),
            key: path("key_field", &self.key_field)?,
            headers: path("headers_key", &self.headers_key)?,
            timestamp: schema.timestamp_key.clone().map(OwnedTargetPath::event),
        };
        let window = Duration::from_secs(self.rate_limit_duration_secs.unwrap_or(1).into());
        let service = KafkaService {
            writer: writer.clone(),
            constant: constant.clone(),
            rate: self
                .rate_limit_num
                .map(|count| RateLimit::new(Some((count, window))).into()),
            report: Report::new(cx),
        };
        // One request at a time keeps a partition's messages in order. The client has its own timeouts.
        let settings = RequestSettings {
            concurrency: Concurrency::None,
            timeout: Duration::from_secs(u32::MAX.into()),
            ..(&<RequestConfig>::default()).into()
        };
        let probed = self.healthcheck_topic.as_deref().map(Arc::from).or(constant);
        Ok(BuiltSink {
            sink: Box::new(RequestSink {
                driver: Driver::new(service, settings, batch, cx),
                intake,
            }),
            healthcheck: Box::pin(async move { writer.check(probed.as_deref()).await }),
        })
    }
}

impl SinkConfig for KafkaConfig {
    fn input(&self) -> InputKinds {
        self.encoding.input()
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move { self.make(&cx) })
    }
}

struct KafkaIntake {
    encoder: Encoder,
    topic: Template,
    /// The topic, if it is not a template.
    constant: Option<Arc<str>>,
    key: Option<OwnedTargetPath>,
    headers: Option<OwnedTargetPath>,
    timestamp: Option<OwnedTargetPath>,
}

impl KafkaIntake {
    /// Returns the field of a log event or the tag of a metric.
    fn key(&self, event: EventRef<'_>) -> Option<Bytes> {
        let path = self.key.as_ref()?;
        match (event, path.path.segments.last()) {
            (EventRef::Metric(metric), Some(OwnedSegment::Field(tag))) => match metric.tags.get(tag.as_str())? {
                TagValue::Bare => None,
                TagValue::One(value) => Some(value.clone().into()),
                TagValue::Many(values) => values.last()?.clone().map(Bytes::from),
            },
            _ => event
                .field(path)
                .filter(|value| !value.is_null())
                .map(|value| value.coerce_to_bytes()),
        }
    }

    fn headers(&self, event: EventRef<'_>, report: &Report) -> Headers {
        match self.headers.as_ref().and_then(|path| event.field(path)) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Object(fields)) => fields
                .into_iter()
                .map(|(name, value)| (name.into(), (!value.is_null()).then(|| value.coerce_to_bytes())))
                .collect(),
            Some(_) => {
                report.log_limited("headers", Severity::Warn, || {
                    "the field of `headers_key` is not an object: the message has no headers".to_owned()
                });
                Vec::new()
            }
        }
    }

    fn timestamp(&self, event: EventRef<'_>) -> Option<i64> {
        let time = match event {
            EventRef::Metric(metric) => metric.timestamp?,
            _ => *event.field(self.timestamp.as_ref()?)?.as_timestamp()?,
        };
        Some(time.timestamp_millis()).filter(|millis| *millis >= 0)
    }
}

impl Intake<KafkaService> for KafkaIntake {
    fn take(&mut self, batch: Batch, batcher: &mut Batcher<Arc<str>, Message>, report: &Report) {
        for (i, value) in encoded::EncodedEvents::of(&mut self.encoder, &batch, report).iter() {
            let rendered = || encoded::rendered(&batch, i, report, |event| self.topic.render(event)).map(Arc::from);
            let (Some(topic), Some(event)) = (self.constant.clone().or_else(rendered), EventRef::from_batch(&batch, i))
            else {
                continue;
            };
            let message = Message {
                key: self.key(event),
                timestamp: self.timestamp(event),
                headers: self.headers(event, report),
                value,
            };
            let size = message.size();
            batcher.add(&topic, message, size);
        }
    }
}
