//! The `prometheus_remote_write` sink.

use std::time::Duration;

use ::http::{HeaderName, HeaderValue};
use bytes::Bytes;
use chrono::Utc;
use indexmap::IndexMap;
use prost::Message;
use qd_pipeline_codecs::{Compression, Template};
use qd_pipeline_config::{
    Node, carry,
    common::{BatchConfig, Concurrency, RealtimeByEvents, RequestConfig, RequestDefaults, TlsConfig},
};
use qd_pipeline_model::{
    Batch, BoxFuture, BuildError, BuiltSink, Context, InputKinds, MetricKind, MetricValue, SinkConfig, Statistic,
};
use serde::{Deserialize, Deserializer};
use tokio::time::Instant;

use super::{
    render,
    store::{Series, SeriesValue, Store},
};
use crate::net::{
    http::{Acknowledgement, Auth, Client, Protocol, RetryStrategy, endpoint, static_headers},
    prometheus::proto::{Label, Metadata, NAME_LABEL, Sample, TimeSeries, WriteRequest},
    request::{Batcher, Driver, Intake, Report, encoded},
    sinks::{RequestSink, confined, protobuf::ProtobufService},
};

/// Receivers reject a sample that is older than the last one of its series.
#[derive(Debug, Clone, Copy, PartialEq)]
struct InOrder;

impl RequestDefaults for InOrder {
    const CONCURRENCY: Concurrency = Concurrency::None;
}

#[derive(Debug, Clone, Default)]
struct BatchOptions {
    limits: BatchConfig<RealtimeByEvents>,
    aggregate: Option<bool>,
}

impl<'de> Deserialize<'de> for BatchOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let node = Node::deserialize(deserializer)?;
        Ok(BatchOptions {
            limits: qd_pipeline_config::decode(&node).map_err(carry)?,
            aggregate: node
                .get("aggregate")
                .map(qd_pipeline_config::decode)
                .transpose()
                .map_err(carry)?,
        })
    }
}

/// The configuration, with Vector's keys.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RemoteWriteConfig {
    endpoint: String,
    default_namespace: Option<String>,
    #[serde(default = "super::buckets")]
    buckets: Vec<f64>,
    #[serde(default = "super::quantiles")]
    quantiles: Vec<f64>,
    #[serde(default)]
    batch: BatchOptions,
    #[serde(default)]
    request: RequestConfig<InOrder>,
    tenant_id: Option<Template>,
    expire_metrics_secs: Option<f64>,
    tls: Option<TlsConfig>,
    auth: Option<Auth>,
    compression: Option<Compression>,
    #[serde(default)]
    retry_strategy: RetryStrategy,
    #[serde(default)]
    dangerously_allow_unconfined_template_resolution: bool,
}

impl RemoteWriteConfig {
    fn make(&self, cx: &Context) -> Result<BuiltSink, BuildError> {
        let is_unconfined = self.dangerously_allow_unconfined_template_resolution;
        let tenant = self
            .tenant_id
            .as_ref()
            .map(|tenant| confined(tenant, cx, is_unconfined, "tenant_id"));
        let expiry = self.expire_metrics_secs.map(Duration::try_from_secs_f64).transpose();
        let converter = Converter {
            tenant: tenant.transpose()?,
            expiry: expiry.map_err(|error| BuildError::at("expire_metrics_secs", error.to_string()))?,
            buckets: super::checked_buckets(&self.buckets, &self.quantiles)?,
            config: self.clone(),
            stores: IndexMap::new(),
            last_sweep: Instant::now(),
            last_time: 0,
        };
        let mut headers = static_headers(&self.request.headers, self.auth.as_ref())?;
        headers.insert(
            HeaderName::from_static("x-prometheus-remote-write-version"),
            HeaderValue::from_static("0.1.0"),
        );
        let service = ProtobufService {
            client: Client::new(self.tls.as_ref(), Protocol::Any, cx)?,
            url: endpoint(&self.endpoint, "endpoint", self.auth.as_ref())?,
            headers,
            compression: self.compression.unwrap_or(Compression::Snappy),
            retry: self.retry_strategy.clone(),
            acknowledgement: Acknowledgement::EmptyOrJson,
            timestamp: sample_time,
        };
        let healthcheck: BoxFuture<'static, Result<(), String>> = match &converter.tenant {
            Some(tenant) if !tenant.is_static() => Box::pin(async { Ok(()) }),
            tenant => service.healthcheck(tenant.as_ref().map(|tenant| tenant.source().to_owned())),
        };
        Ok(BuiltSink {
            healthcheck,
            sink: Box::new(RequestSink {
                driver: Driver::new(service, (&self.request).into(), self.batch.limits.settings(), cx),
                intake: converter,
            }),
        })
    }
}

impl SinkConfig for RemoteWriteConfig {
    fn input(&self) -> InputKinds {
        InputKinds::METRICS
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move { self.make(&cx) })
    }
}

struct Converter {
    config: RemoteWriteConfig,
    tenant: Option<Template>,
    expiry: Option<Duration>,
    buckets: Vec<f64>,
    /// The totals of incremental metrics, by tenant and by whether they are summaries.
    stores: IndexMap<(Option<String>, bool), Store>,
    last_sweep: Instant,
    last_time: i64,
}

/// Returns the time that the samples of an encoded metric share, in nanoseconds.
fn sample_time(entry: &[u8]) -> Option<i64> {
    let request = WriteRequest::decode(entry).ok()?;
    request
        .timeseries
        .first()?
        .samples
        .first()?
        .timestamp
        .checked_mul(1_000_000)
}

impl Converter {
    fn encode(&self, series: &Series, current: &SeriesValue, timestamp: i64) -> Bytes {
        let family = render::name(series, self.config.default_namespace.as_deref());
        let mut timeseries = Vec::new();
        render::rows(current, &self.config.quantiles, |suffix, extra, value| {
            let mut labels: Vec<Label> = render::labels(series, extra)
                .chain([(NAME_LABEL, format!("{family}{suffix}"))])
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| Label {
                    name: name.to_owned(),
                    value,
                })
                .collect();
            labels.sort_by(|a, b| a.name.cmp(&b.name));
            timeseries.push(TimeSeries {
                labels,
                samples: vec![Sample { value, timestamp }],
                exemplars: Vec::new(),
                histograms: Vec::new(),
            });
        });
        let metadata = vec![Metadata {
            metric_type: render::metric_type(&current.state).into(),
            family,
        }];
        WriteRequest { timeseries, metadata }.encode_to_vec().into()
    }
}

impl Intake<ProtobufService> for Converter {
    fn take(&mut self, batch: Batch, batcher: &mut Batcher<Option<String>, Bytes>, report: &Report) {
        let tenant = |i| match &self.tenant {
            Some(template) => encoded::rendered(&batch, i, report, |event| template.render(event)).map(Some),
            None => Some(None),
        };
        let tenants: Vec<Option<Option<String>>> = (0..batch.len()).map(tenant).collect();
        let Batch::Metrics(batch) = batch else { return };
        let (now, time) = (Instant::now(), Utc::now().timestamp_millis());
        // Two totals of a series must not share a time.
        self.last_time = (self.last_time + 1).clamp(time, time + 1000);
        if let Some(expiry) = self.expiry.filter(|expiry| now - self.last_sweep > *expiry) {
            self.last_sweep = now;
            self.stores.values_mut().for_each(|store| store.expire(now, expiry));
        }
        let mut add = |tenant: &Option<String>, entry: Bytes| {
            let len = entry.len();
            batcher.add(tenant, entry, len);
        };
        let mut totals = IndexMap::new();
        for (metric, tenant) in batch.metrics.into_iter().zip(tenants) {
            let Some(tenant) = tenant else { continue };
            let is_summary = matches!(
                metric.value,
                MetricValue::Distribution {
                    statistic: Statistic::Summary,
                    ..
                }
            );
            let is_total = metric.kind == MetricKind::Incremental && self.config.batch.aggregate != Some(false);
            let store = self.stores.entry((tenant.clone(), is_summary));
            let store = store.or_insert_with(|| Store::new(self.buckets.clone(), is_summary));
            let Some((series, current)) = store.absolute(metric, now) else {
                report.dropped(1, "condition_failed", || "dropped a metric: too many series".to_owned());
                continue;
            };
            if is_total {
                totals.insert((tenant, series), current);
            } else {
                let timestamp = current.timestamp.map_or(self.last_time, |time| time.timestamp_millis());
                add(&tenant, self.encode(&series, &current, timestamp));
            }
        }
        self.stores.retain(|_, store| store.len() > 0);
        for ((tenant, series), current) in &totals {
            add(tenant, self.encode(series, current, self.last_time));
        }
    }
}
