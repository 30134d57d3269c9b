//! The `opentelemetry` sink: OTLP over HTTP. With another codec than `otlp` it is the `http` sink, as in Vector.

mod events;
mod metrics;

use bytes::Bytes;
use chrono::Utc;
use prost::Message;
use qd_pipeline_codecs::Compression;
use qd_pipeline_config::{
    ConfigError, Node,
    common::{BatchConfig, RealtimeByEvents, RequestConfig, TlsConfig},
    decode,
};
use qd_pipeline_model::{Batch, BoxFuture, BuildError, BuiltSink, Context, InputKinds, LogSchema, SinkConfig};
use serde::Deserialize;

use super::{RequestSink, http::HttpConfig, protobuf::ProtobufService};
use crate::net::{
    http::{Acknowledgement, Auth, Client, Protocol, RetryStrategy, endpoint, static_headers},
    request::{Batcher, Driver, Intake, Report},
};

/// Reads the configuration.
pub(super) fn parse(node: &Node) -> Result<Box<dyn SinkConfig>, ConfigError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Outer {
        protocol: Node,
    }
    let mut protocol = decode::<Outer>(node)?.protocol;
    match protocol.take("type") {
        Some((_, kind)) if kind.as_str() == Some("http") => {}
        other => {
            let span = other.map_or(protocol.span, |(_, kind)| kind.span);
            return Err(ConfigError::new("`type` must be `http`").at(span).within("protocol"));
        }
    }
    let codec = protocol
        .get("encoding")
        .and_then(|encoding| encoding.get("codec")?.as_str());
    let within = |error: ConfigError| error.within("protocol");
    let inner: Box<dyn SinkConfig> = if codec == Some("otlp") {
        Box::new(decode::<OtlpConfig>(&protocol).map_err(within)?)
    } else {
        let mut http = decode::<HttpConfig>(&protocol).map_err(within)?;
        http.acknowledgement = Acknowledgement::Otlp;
        Box::new(http)
    };
    Ok(Box::new(ProtocolConfig(inner)))
}

/// The configuration under the key `protocol`.
#[derive(Debug)]
struct ProtocolConfig(Box<dyn SinkConfig>);

impl SinkConfig for ProtocolConfig {
    fn input(&self) -> InputKinds {
        self.0.input()
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move {
            self.0.build(cx).await.map_err(|mut error| {
                error.path.insert(0, "protocol".to_owned());
                error
            })
        })
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Post {
    Post,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OtlpEncoding {
    #[serde(rename = "codec")]
    _codec: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct OtlpConfig {
    uri: String,
    #[serde(rename = "method")]
    _method: Option<Post>,
    #[serde(rename = "encoding")]
    _encoding: OtlpEncoding,
    auth: Option<Auth>,
    #[serde(default)]
    compression: Compression,
    #[serde(default)]
    batch: BatchConfig<RealtimeByEvents>,
    #[serde(default)]
    request: RequestConfig,
    tls: Option<TlsConfig>,
    #[serde(default)]
    retry_strategy: RetryStrategy,
}

/// The kind of a request. The three messages have the same outline, so a receiver could misread one as another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Signal {
    Logs,
    Metrics,
    Traces,
}

impl Signal {
    const ALL: [Signal; 3] = [Signal::Logs, Signal::Metrics, Signal::Traces];

    fn path(self) -> &'static str {
        match self {
            Signal::Logs => "/v1/logs",
            Signal::Metrics => "/v1/metrics",
            Signal::Traces => "/v1/traces",
        }
    }
}

impl SinkConfig for OtlpConfig {
    fn input(&self) -> InputKinds {
        InputKinds::ALL
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move {
            if self.uri.contains("{{") {
                return Err(BuildError::at(
                    "uri",
                    "`uri` cannot be a template with the codec `otlp`",
                ));
            }
            let url = endpoint(&self.uri, "uri", self.auth.as_ref())?;
            let encoder = OtlpEncoder {
                signal: Signal::ALL
                    .into_iter()
                    .find(|signal| url.path().ends_with(signal.path())),
                schema: cx.globals.log_schema.clone(),
                started: Utc::now(),
            };
            let service = ProtobufService {
                client: Client::new(self.tls.as_ref(), Protocol::Any, &cx)?,
                url,
                headers: static_headers(&self.request.headers, self.auth.as_ref())?,
                compression: self.compression,
                retry: self.retry_strategy.clone(),
                acknowledgement: Acknowledgement::Otlp,
                timestamp: log_time,
            };
            Ok(BuiltSink {
                healthcheck: service.healthcheck(None),
                sink: Box::new(RequestSink {
                    driver: Driver::new(service, (&self.request).into(), self.batch.settings(), &cx),
                    intake: encoder,
                }),
            })
        })
    }
}

struct OtlpEncoder {
    /// The signal of the URL's path, or else that of the first event.
    signal: Option<Signal>,
    schema: LogSchema,
    started: chrono::DateTime<Utc>,
}

impl Intake<ProtobufService> for OtlpEncoder {
    fn take(&mut self, batch: Batch, batcher: &mut Batcher<Option<String>, Bytes>, report: &Report) {
        for i in 0..batch.len() {
            let encoded = match &batch {
                Batch::Logs(logs) => events::encode(logs.value(i), logs.kind, &self.schema),
                Batch::Metrics(batch) => metrics::encode(&batch.metrics[i], self.started).map(|m| (Signal::Metrics, m)),
            };
            let checked = encoded.and_then(|(signal, message)| {
                if *self.signal.get_or_insert(signal) == signal {
                    Ok(message)
                } else {
                    Err(format!("the event needs a sink whose `uri` ends in {}", signal.path()))
                }
            });
            match checked {
                Ok(message) => {
                    let len = message.len();
                    batcher.add(&None, message.into(), len);
                }
                Err(reason) => report.reject_in(&batch, i, "encoder_failed", reason),
            }
        }
    }
}

/// Returns the time of an encoded event that is a single log record, in nanoseconds.
fn log_time(entry: &[u8]) -> Option<i64> {
    let logs = opentelemetry_proto::tonic::logs::v1::LogsData::decode(entry).ok()?;
    let scopes = logs.resource_logs.iter().flat_map(|resource| &resource.scope_logs);
    let mut records = scopes.flat_map(|scope| &scope.log_records);
    let record = records.next().filter(|_| records.next().is_none())?;
    i64::try_from(record.time_unix_nano).ok().filter(|time| *time > 0)
}
