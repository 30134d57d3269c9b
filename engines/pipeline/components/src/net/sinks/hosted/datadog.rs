//! The `datadog_logs` sink, on version 2 of Datadog's log intake.

use std::num::NonZeroUsize;

use qd_pipeline_codecs::Transformer;
use qd_pipeline_config::{ConfigError, Node, decode};
use qd_pipeline_model::{SinkConfig, Value};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use crate::net::http::Acknowledgement;

/// The intake's limit on the events of a request.
const MAX_EVENTS: Option<NonZeroUsize> = NonZeroUsize::new(1000);
/// Its limit of 5 MB, less room for the separators.
const MAX_BYTES: Option<NonZeroUsize> = NonZeroUsize::new(4_900_000);

/// The configuration, with Vector's keys. The `http` sink reads those that are ignored here.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DatadogConfig {
    #[serde(alias = "api_key")]
    default_api_key: Option<String>,
    site: Option<String>,
    endpoint: Option<String>,
    encoding: Option<Node>,
    #[serde(default)]
    conforms_as_agent: bool,
    #[serde(rename = "compression")]
    _compression: Option<IgnoredAny>,
    #[serde(rename = "batch")]
    _batch: Option<IgnoredAny>,
    #[serde(rename = "request")]
    _request: Option<IgnoredAny>,
    #[serde(rename = "tls")]
    _tls: Option<IgnoredAny>,
}

/// Joins a list of tags, which the intake takes only as text.
fn join_tags(event: &mut Value) {
    if let Some(tags) = event.as_object_mut().and_then(|fields| fields.get_mut("ddtags"))
        && let Value::Array(list) = tags
    {
        *tags = list
            .iter()
            .map(Value::to_string_lossy)
            .collect::<Vec<_>>()
            .join(",")
            .into();
    }
}

pub(crate) fn parse(node: &Node) -> Result<Box<dyn SinkConfig>, ConfigError> {
    let config: DatadogConfig = decode(node)?;
    if config.conforms_as_agent {
        let span = node.get("conforms_as_agent").and_then(|value| value.span);
        return Err(ConfigError::new("`conforms_as_agent` is not supported").at(span));
    }
    let key = config.default_api_key.or_else(|| std::env::var("DD_API_KEY").ok());
    let key =
        key.ok_or_else(|| ConfigError::new("missing key `default_api_key`, and DD_API_KEY is not set").at(node.span))?;
    let site = config.site.or_else(|| std::env::var("DD_SITE").ok());
    let base = config.endpoint.unwrap_or_else(|| {
        format!(
            "https://http-intake.logs.{}",
            site.as_deref().unwrap_or("datadoghq.com")
        )
    });
    let service = json!({
        "uri": format!("{}/api/v2/logs", base.trim_end_matches('/')),
        "headers": {"DD-API-KEY": key},
        "encoding": {"codec": "json"},
    });
    let mut http = super::http_config(service, node)?;
    if let Some(encoding) = &config.encoding {
        http.encoding.transformer = Transformer::read(encoding).map_err(|error| error.within("encoding"))?;
    }
    http.batch.max_events = http.batch.max_events.or(MAX_EVENTS).min(MAX_EVENTS);
    http.batch.max_bytes = http.batch.max_bytes.or(MAX_BYTES).min(MAX_BYTES);
    http.adapt = Some(join_tags);
    http.acknowledgement = Acknowledgement::Empty;
    Ok(Box::new(http))
}
