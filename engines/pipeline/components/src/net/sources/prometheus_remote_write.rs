//! The `prometheus_remote_write` source: receives what Prometheus and its relatives write.

use std::{
    net::SocketAddr,
    sync::{Arc, Once},
};

use ::http::{Method, Request, Response, StatusCode, header};
use chrono::Utc;
use hyper::body::Incoming;
use parking_lot::Mutex;
use prost::Message;
use qd_core::Severity;
use qd_pipeline_config::common::{Acknowledgements, TlsConfig};
use qd_pipeline_model::{
    BoxFuture, BuildError, ComponentError, Context, Delivery, EventKind, OutputPort, Resource, Shutdown, Source,
    SourceConfig, SourceOut, telemetry::Intent,
};
use serde::Deserialize;

use super::{EventSender, http_server::ServerAuth, vector::metric_batches};
use crate::net::{
    prometheus::{
        group::{Row, Samples},
        proto::{NAME_LABEL, WriteRequest},
        type_cache::TypeCache,
    },
    request::Report,
    server::{
        Body, Server,
        body::{self, RequestError},
        text,
    },
};

/// The size of a decompressed request.
const MAX_MESSAGE_BYTES: usize = 8 << 20;
const DISCARDED_EXEMPLARS: &str = "component_discarded_exemplars_total";

/// The handling of a request that declares two types for one family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ConflictStrategy {
    Ignore,
    #[default]
    Reject,
}

/// The configuration, with Vector's keys.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoteWriteConfig {
    address: SocketAddr,
    path: Option<String>,
    tls: Option<TlsConfig>,
    auth: Option<ServerAuth>,
    #[serde(default)]
    metadata_conflict_strategy: ConflictStrategy,
    /// Applied by the pipeline.
    #[serde(default, rename = "acknowledgements")]
    _acknowledgements: Acknowledgements,
    #[serde(default)]
    skip_nan_values: bool,
}

impl SourceConfig for RemoteWriteConfig {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort::default_of(EventKind::Metric)]
    }

    fn resources(&self) -> Vec<Resource> {
        vec![Resource::Tcp(self.address.to_string())]
    }

    fn responds_to_senders(&self) -> bool {
        true
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move {
            Ok(Box::new(RemoteWrite {
                server: Server::bind(self.address, self.tls.as_ref(), &cx).await?,
                config: self.clone(),
                cx,
            }) as Box<dyn Source>)
        })
    }
}

struct RemoteWrite {
    server: Server,
    config: RemoteWriteConfig,
    cx: Context,
}

impl Source for RemoteWrite {
    fn run(self: Box<Self>, out: SourceOut, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let receiver = Arc::new(Receiver {
                sender: EventSender::new(out, &self.cx),
                report: Report::new(&self.cx),
                config: self.config,
                types: Mutex::default(),
                exemplar_warning: Once::new(),
            });
            let handler = move |request: Request<Incoming>, _peer| -> BoxFuture<'static, Response<Body>> {
                let receiver = receiver.clone();
                Box::pin(async move {
                    let Err(RequestError(status, reason)) = receiver.receive(request).await else {
                        return text(StatusCode::OK, "");
                    };
                    let report = &receiver.report;
                    report.telemetry.error("request_failed", "receiving");
                    report.log_limited("request", Severity::Warn, || format!("rejected a request: {reason}"));
                    text(status, reason)
                })
            };
            self.server.serve(Arc::new(handler), shutdown).await;
            Ok(())
        })
    }
}

struct Receiver {
    config: RemoteWriteConfig,
    sender: EventSender,
    report: Report,
    types: Mutex<TypeCache>,
    exemplar_warning: Once,
}

impl Receiver {
    async fn receive(&self, request: Request<Incoming>) -> Result<(), RequestError> {
        let refuse = |status, reason: &str| Err(RequestError(status, reason.to_owned()));
        let (parts, incoming) = request.into_parts();
        let path = self.config.path.as_deref().unwrap_or("/");
        if parts.uri.path().trim_end_matches('/') != path.trim_end_matches('/') {
            return refuse(StatusCode::NOT_FOUND, &format!("the path must be {path}"));
        }
        if parts.method != Method::POST {
            return refuse(StatusCode::METHOD_NOT_ALLOWED, "the method must be POST");
        }
        if self
            .config
            .auth
            .as_ref()
            .is_some_and(|auth| !auth.0.authorizes(&parts.headers))
        {
            return refuse(StatusCode::UNAUTHORIZED, "invalid user name or password");
        }
        // Version 2 has other field numbers, and would be read as an empty request.
        let content_type = parts
            .headers
            .get(header::CONTENT_TYPE)
            .and_then(|value| value.to_str().ok());
        if content_type.is_some_and(|value| value.contains("proto=") && !value.contains("prometheus.WriteRequest")) {
            return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, "only remote write 1.0 is supported");
        }
        let bytes = body::read(incoming).await?;
        self.sender.received(bytes.len());
        let bytes = if parts.headers.contains_key(header::CONTENT_ENCODING) {
            body::decoded(&parts.headers, bytes)?
        } else {
            body::decompress("snappy", bytes.clone()).unwrap_or(bytes)
        };
        if bytes.len() > MAX_MESSAGE_BYTES {
            return refuse(
                StatusCode::PAYLOAD_TOO_LARGE,
                &format!("the request exceeds {MAX_MESSAGE_BYTES} bytes"),
            );
        }
        let request = WriteRequest::decode(bytes).map_err(|error| error.to_string());
        let has_histograms =
            |request: &WriteRequest| request.timeseries.iter().any(|series| !series.histograms.is_empty());
        let is_partial = request.as_ref().is_ok_and(has_histograms);
        let samples = request.and_then(|request| self.samples(request));
        let samples = samples.map_err(|reason| RequestError(StatusCode::BAD_REQUEST, reason))?;
        match self
            .sender
            .push(metric_batches(samples.into_metrics(Utc::now()), 0))
            .await
        {
            // Prometheus responds in the same way to a request that it can store only in part.
            Ok(Delivery::Delivered) if is_partial => refuse(
                StatusCode::BAD_REQUEST,
                "native histograms are unsupported; the other samples were delivered",
            ),
            Ok(Delivery::Delivered) => Ok(()),
            Ok(Delivery::Rejected) => refuse(StatusCode::BAD_REQUEST, "a sink rejected the samples"),
            Ok(Delivery::Errored) | Err(_) => refuse(StatusCode::SERVICE_UNAVAILABLE, "the samples were not delivered"),
        }
    }

    fn samples(&self, request: WriteRequest) -> Result<Samples, String> {
        let mut samples = Samples::default();
        for metadata in request.metadata {
            let declared = metadata.metric_type();
            let first = *samples.types.entry(metadata.family.clone()).or_insert(declared);
            if first != declared && self.config.metadata_conflict_strategy == ConflictStrategy::Reject {
                return Err(format!("`{}` has two types", metadata.family.escape_debug()));
            }
        }
        for series in request.timeseries {
            let mut labels: Vec<_> = series
                .labels
                .into_iter()
                .map(|label| (label.name, label.value))
                .collect();
            let index = labels.iter().position(|(name, _)| name == NAME_LABEL);
            let name = labels.remove(index.ok_or("a series has no name")?).1;
            self.count_exemplars(series.exemplars.len());
            if !series.histograms.is_empty() {
                self.report
                    .telemetry
                    .discarded(series.histograms.len() as u64, Intent::Unintended);
                self.report.log_limited("native", Severity::Error, || {
                    format!(
                        "native histograms are not supported: `{}` is dropped",
                        name.escape_debug()
                    )
                });
            }
            let wanted = series
                .samples
                .iter()
                .filter(|sample| !(self.config.skip_nan_values && sample.value.is_nan()));
            for sample in wanted {
                samples.push(Row {
                    name: name.clone(),
                    labels: labels.clone(),
                    value: sample.value,
                    timestamp: Some(sample.timestamp),
                })?;
            }
        }
        let mut types = self.types.lock();
        for (family, declared) in &samples.types {
            types.insert(family, *declared);
        }
        samples.apply_earlier_types(&types);
        Ok(samples)
    }

    fn count_exemplars(&self, count: usize) {
        if count == 0 {
            return;
        }
        let report = &self.report;
        report.telemetry.counter(DISCARDED_EXEMPLARS).add(count as u64);
        self.exemplar_warning.call_once(|| {
            report.log_limited("exemplars", Severity::Warn, || {
                format!("exemplars are unsupported: they are dropped, and counted in {DISCARDED_EXEMPLARS}")
            });
        });
    }
}
