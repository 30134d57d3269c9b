//! The `prometheus_scrape` source: fetches the metrics pages of exporters at an interval.

use std::{num::NonZeroU64, time::Duration};

use ::http::{HeaderValue, Method, header};
use chrono::Utc;
use indexmap::IndexMap;
use qd_core::Severity;
use qd_pipeline_config::common::{OneOrMany, TlsConfig};
use qd_pipeline_model::{
    BoxFuture, BuildError, ComponentError, Context, EventKind, Finalizers, Metric, OutputPort, Shutdown, Source,
    SourceConfig, SourceOut, TagValue,
};
use reqwest::{Request, Url};
use serde::Deserialize;
use tokio::time::MissedTickBehavior;

use super::{EventSender, vector::metric_batches};
use crate::net::{
    http::{Auth, Client, MAX_RESPONSE_BYTES, Protocol, endpoint},
    prometheus::text,
    server::body,
};

/// The configuration, with Vector's keys.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ScrapeConfig {
    #[serde(alias = "hosts")]
    endpoints: Vec<String>,
    scrape_interval_secs: Option<NonZeroU64>,
    scrape_timeout_secs: Option<f64>,
    instance_tag: Option<String>,
    endpoint_tag: Option<String>,
    #[serde(default)]
    honor_labels: bool,
    #[serde(default)]
    query: IndexMap<String, OneOrMany<String>>,
    tls: Option<TlsConfig>,
    auth: Option<Auth>,
}

struct Target {
    url: Url,
    /// The address without credentials.
    name: String,
    tags: Vec<(String, String)>,
}

impl ScrapeConfig {
    fn target(&self, address: &str) -> Result<Target, BuildError> {
        let mut url = endpoint(address, "endpoints", self.auth.as_ref())?;
        for (name, values) in &self.query {
            for value in &values.0 {
                url.query_pairs_mut().append_pair(name, value);
            }
        }
        let mut public = url.clone();
        let _has_a_host = (public.set_username(""), public.set_password(None));
        let (host, port) = (
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or_default(),
        );
        let tags = [
            (&self.instance_tag, format!("{host}:{port}")),
            (&self.endpoint_tag, public.to_string()),
        ];
        Ok(Target {
            tags: tags
                .into_iter()
                .filter_map(|(tag, value)| Some((tag.clone()?, value)))
                .collect(),
            name: public.into(),
            url,
        })
    }
}

impl SourceConfig for ScrapeConfig {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort::default_of(EventKind::Metric)]
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move {
            if self.endpoints.is_empty() {
                return Err(BuildError::at("endpoints", "`endpoints` must not be empty"));
            }
            let timeout = Duration::try_from_secs_f64(self.scrape_timeout_secs.unwrap_or(5.0));
            let timeout = timeout.ok().filter(|timeout| !timeout.is_zero());
            Ok(Box::new(Scraper {
                targets: self
                    .endpoints
                    .iter()
                    .map(|address| self.target(address))
                    .collect::<Result<_, _>>()?,
                interval: Duration::from_secs(self.scrape_interval_secs.map_or(15, NonZeroU64::get)),
                timeout: timeout
                    .ok_or_else(|| BuildError::at("scrape_timeout_secs", "the timeout must be positive"))?,
                honor_labels: self.honor_labels,
                authorization: self.auth.as_ref().and_then(|auth| auth.header().ok()),
                client: Client::new(self.tls.as_ref(), Protocol::Any, &cx)?,
                cx,
            }) as Box<dyn Source>)
        })
    }
}

struct Scraper {
    targets: Vec<Target>,
    interval: Duration,
    timeout: Duration,
    honor_labels: bool,
    authorization: Option<HeaderValue>,
    client: Client,
    cx: Context,
}

impl Scraper {
    async fn scrape(&self, target: &Target, sender: &EventSender) -> Result<Vec<Metric>, String> {
        let mut request = Request::new(Method::GET, target.url.clone());
        let headers = request.headers_mut();
        headers.insert(
            header::ACCEPT,
            HeaderValue::from_static("text/plain;version=0.0.4,*/*;q=0.1"),
        );
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        headers.extend(self.authorization.clone().map(|value| (header::AUTHORIZATION, value)));
        let answer = tokio::time::timeout(self.timeout, self.client.send(request)).await;
        let answer = answer.map_err(|_| format!("timed out after {} s", self.timeout.as_secs_f64()))??;
        if !answer.status.is_success() {
            return Err(answer.status.to_string());
        }
        sender.received(answer.body.len());
        let transferred = answer.body.len();
        let page = body::decoded(&answer.headers, answer.body).map_err(|error| error.1)?;
        if transferred.max(page.len()) >= MAX_RESPONSE_BYTES {
            return Err(format!("the page exceeds the limit of {MAX_RESPONSE_BYTES} bytes"));
        }
        let mut metrics = text::parse(&String::from_utf8_lossy(&page))?.into_metrics(Utc::now());
        for metric in &mut metrics {
            for (tag, value) in &target.tags {
                if !(self.honor_labels && metric.tags.contains_key(tag))
                    && let Some(own) = metric.tags.insert(tag.clone(), TagValue::One(value.clone()))
                {
                    metric.tags.insert(format!("exported_{tag}"), own);
                }
            }
        }
        Ok(metrics)
    }

    /// Scrapes one target until the pipeline stops. A slow target does not delay the others.
    async fn watch(&self, target: &Target, sender: &EventSender, mut shutdown: Shutdown) {
        let mut timer = tokio::time::interval(self.interval);
        timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let scraped = tokio::select! {
                scraped = async {
                    timer.tick().await;
                    self.scrape(target, sender).await
                } => scraped,
                () = shutdown.wait() => return,
            };
            match scraped {
                Ok(metrics) => {
                    // An exporter cannot return the same values again, so waiting for their delivery has no use.
                    if sender
                        .send(metric_batches(metrics, 0), Finalizers::none())
                        .await
                        .is_err()
                    {
                        return;
                    }
                }
                Err(reason) => {
                    let hint = if target.url.path() == "/" {
                        "; the path is usually /metrics"
                    } else {
                        ""
                    };
                    let message = format!("cannot scrape {}: {reason}{hint}", target.name);
                    self.cx.telemetry.error("request_failed", "receiving");
                    self.cx.log.emit(Severity::Error, message, Vec::new());
                }
            }
        }
    }
}

impl Source for Scraper {
    fn run(self: Box<Self>, out: SourceOut, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let sender = EventSender::new(out, &self.cx);
            let watches = self
                .targets
                .iter()
                .map(|target| self.watch(target, &sender, shutdown.clone()));
            futures::future::join_all(watches).await;
            Ok(())
        })
    }
}
