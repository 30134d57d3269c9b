//! The `axiom` sink.

use qd_pipeline_config::{ConfigError, Node, decode};
use qd_pipeline_model::SinkConfig;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use crate::net::http::Acknowledgement;

/// The configuration, with Vector's keys. The `http` sink reads those that are ignored here.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AxiomConfig {
    token: String,
    dataset: String,
    org_id: Option<String>,
    url: Option<String>,
    region: Option<String>,
    #[serde(default)]
    dangerously_allow_unconfined_template_resolution: bool,
    #[serde(rename = "compression")]
    _compression: Option<IgnoredAny>,
    #[serde(rename = "batch")]
    _batch: Option<IgnoredAny>,
    #[serde(rename = "request")]
    _request: Option<IgnoredAny>,
    #[serde(rename = "retry_strategy")]
    _retry_strategy: Option<IgnoredAny>,
    #[serde(rename = "tls")]
    _tls: Option<IgnoredAny>,
}

impl AxiomConfig {
    fn uri(&self) -> Result<String, ConfigError> {
        let dataset = &self.dataset;
        match (self.url.as_deref().map(|url| url.trim_end_matches('/')), &self.region) {
            (Some(_), Some(_)) => Err(ConfigError::new("`url` and `region` cannot both be set")),
            (Some(url), None) if url.matches('/').count() > 2 => Ok(url.to_owned()),
            (None, Some(region)) => Ok(format!("https://{}/v1/ingest/{dataset}", region.trim_end_matches('/'))),
            (url, None) => Ok(format!(
                "{}/v1/datasets/{dataset}/ingest",
                url.unwrap_or("https://api.axiom.co")
            )),
        }
    }
}

pub(crate) fn parse(node: &Node) -> Result<Box<dyn SinkConfig>, ConfigError> {
    let config: AxiomConfig = decode(node)?;
    let http = json!({
        "uri": config.uri().map_err(|error| error.at(node.span))?,
        "auth": {"strategy": "bearer", "token": config.token},
        "dangerously_allow_unconfined_template_resolution": config.dangerously_allow_unconfined_template_resolution,
        "encoding": {"codec": "json"},
        "framing": {"method": "newline_delimited"},
        "headers": config.org_id.map(|id| json!({"X-Axiom-Org-Id": id})),
    });
    let mut http = super::http_config(http, node)?;
    http.acknowledgement = Acknowledgement::Axiom;
    Ok(Box::new(http))
}
