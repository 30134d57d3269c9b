//! The structure of a configuration: global options, components and tests.

use std::borrow::Borrow;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::Deserialize;

use crate::common::{Acknowledgements, BufferConfig, Healthcheck, OneOrMany, ProxyConfig};
use crate::{ConfigError, Node, SecretBackend, Span};

/// The name of a component: unique among sources, transforms and sinks.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ComponentId(Arc<str>);

impl ComponentId {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for ComponentId {
    fn from(s: &str) -> Self {
        ComponentId(s.into())
    }
}

impl Borrow<str> for ComponentId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ComponentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The kind of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// Produces events.
    Source,
    /// Modifies events.
    Transform,
    /// Delivers events.
    Sink,
    /// Provides lookup data to VRL programs.
    EnrichmentTable,
}

impl Role {
    /// Returns the name used in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Source => "source",
            Role::Transform => "transform",
            Role::Sink => "sink",
            Role::EnrichmentTable => "enrichment table",
        }
    }

    /// Returns the name of this role's configuration table, and of its directory under `--config-dir`.
    pub fn section(self) -> &'static str {
        match self {
            Role::Source => "sources",
            Role::Transform => "transforms",
            Role::Sink => "sinks",
            Role::EnrichmentTable => "enrichment_tables",
        }
    }
}

/// One entry of `inputs` as it is written: an id, an output `id.port`, or a pattern of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InputSpec {
    /// The text.
    pub text: String,
    /// The span of the text.
    pub span: Option<Span>,
}

/// A configured component whose type-specific keys are not yet decoded.
#[derive(Debug, Clone, PartialEq)]
pub struct ComponentSpec {
    /// Its name.
    pub id: ComponentId,
    /// Its role.
    pub role: Role,
    /// Its `type`.
    pub kind: String,
    /// The span of the `type` value.
    pub kind_span: Option<Span>,
    /// Its inputs; empty for sources.
    pub inputs: Vec<InputSpec>,
    /// Its own keys: all but those that other fields of this struct hold.
    pub node: Node,
    /// The span of its table.
    pub span: Option<Span>,
    /// The span of its name.
    pub key_span: Option<Span>,
    /// Overrides of the global proxy settings; sources and sinks only.
    pub proxy: ProxyConfig,
    /// Options common to all sinks.
    pub sink: Option<SinkOptions>,
    /// Attributes for graph output.
    pub graph: GraphOptions,
    /// Whether a transform's CPU time is measured.
    pub measure_cpu_usage: bool,
}

/// Options common to all sinks.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SinkOptions {
    /// The buffer in front of the sink.
    pub buffer: BufferConfig,
    /// The startup health check.
    pub healthcheck: Healthcheck,
    /// Whether sources wait for this sink. Overrides the global option.
    pub acknowledgements: Acknowledgements,
}

/// Graphviz attributes of a component.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GraphOptions {
    /// Attributes of its node.
    pub node_attributes: IndexMap<String, String>,
    /// Attributes of its incoming edges, by input.
    pub edge_attributes: IndexMap<String, IndexMap<String, String>>,
}

/// Whether a pattern in `inputs` may match nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WildcardMatching {
    /// A pattern must match something.
    #[default]
    Strict,
    /// A pattern may match nothing.
    Relaxed,
}

/// The names of the standard fields that sources set.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct LogSchema {
    /// The field of the message; empty for none.
    pub message_key: String,
    /// The field of the time.
    pub timestamp_key: String,
    /// The field of the host.
    pub host_key: String,
    /// The field of the source's type.
    pub source_type_key: String,
    /// The field that transforms put errors in.
    pub metadata_key: String,
}

impl Default for LogSchema {
    fn default() -> Self {
        LogSchema {
            message_key: "message".to_owned(),
            timestamp_key: "timestamp".to_owned(),
            host_key: "host".to_owned(),
            source_type_key: "source_type".to_owned(),
            metadata_key: "metadata".to_owned(),
        }
    }
}

/// Extra tags on component metrics.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Telemetry {
    /// The tags.
    pub tags: TelemetryTags,
}

/// See [`Telemetry`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct TelemetryTags {
    /// The service that an event names.
    pub emit_service: bool,
    /// The source that an event came from.
    pub emit_source: bool,
}

/// The `schema` table.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SchemaOptions {
    /// Whether event schemas are tracked through the pipeline.
    pub enabled: bool,
    /// Whether schemas are validated.
    pub validation: bool,
    /// Whether sources put their metadata beside the event (true) or into it (false, the default).
    pub log_namespace: Option<bool>,
}

/// The `healthchecks` table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Healthchecks {
    /// Whether sink health checks run.
    pub enabled: bool,
    /// Whether a failed check prevents startup.
    pub require_healthy: bool,
}

impl Default for Healthchecks {
    fn default() -> Self {
        Healthchecks {
            enabled: true,
            require_healthy: false,
        }
    }
}

/// The `api` table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ApiOptions {
    /// Whether the API is served.
    pub enabled: bool,
    /// The listen address.
    pub address: Option<SocketAddr>,
}

impl Default for ApiOptions {
    fn default() -> Self {
        ApiOptions {
            enabled: false,
            address: Some(SocketAddr::from(([127, 0, 0, 1], 8686))),
        }
    }
}

/// The expiry of a set of metrics.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct MetricSetExpiration {
    /// The name matcher; all names if `None`.
    #[serde(default)]
    pub name: Option<Node>,
    /// The label matcher; all labels if `None`.
    #[serde(default)]
    pub labels: Option<Node>,
    /// Seconds without a change after which a metric expires.
    pub expire_secs: f64,
}

/// The options of the whole pipeline.
#[derive(Debug, Clone, PartialEq)]
pub struct Globals {
    /// The directory for checkpoints and disk buffers.
    pub data_dir: PathBuf,
    /// The time zone for timestamps that have none: an IANA name or `local`.
    pub timezone: Option<String>,
    /// Whether a pattern in `inputs` may match nothing.
    pub wildcard_matching: WildcardMatching,
    /// The names of the fields that sources set.
    pub log_schema: LogSchema,
    /// Tags of metrics.
    pub telemetry: Telemetry,
    /// The proxies of all components.
    pub proxy: ProxyConfig,
    /// Whether sources wait for sinks.
    pub acknowledgements: Acknowledgements,
    /// Seconds without a change after which a metric expires; `None` for 300 s, negative for never.
    pub expire_metrics_secs: Option<f64>,
    /// Expiry overrides for sets of metrics.
    pub expire_metrics_per_metric_set: Vec<MetricSetExpiration>,
    /// The half-life of the mean of a buffer's utilisation in seconds, above zero.
    pub buffer_utilization_ewma_half_life_seconds: Option<f64>,
    /// The weight of the past in the mean latency, between 0 and 1.
    pub latency_ewma_alpha: Option<f64>,
    /// The refresh interval of the metrics visible to VRL programs, in seconds.
    pub metrics_storage_refresh_period: Option<f64>,
    /// The `schema` table.
    pub schema: SchemaOptions,
    /// The `healthchecks` table.
    pub healthchecks: Healthchecks,
    /// The API for `top` and `tap`.
    pub api: ApiOptions,
}

impl Default for Globals {
    fn default() -> Self {
        Globals {
            data_dir: PathBuf::from(crate::DEFAULT_DATA_DIR),
            timezone: None,
            wildcard_matching: WildcardMatching::default(),
            log_schema: LogSchema::default(),
            telemetry: Telemetry::default(),
            proxy: ProxyConfig::default(),
            acknowledgements: Acknowledgements::default(),
            expire_metrics_secs: None,
            expire_metrics_per_metric_set: Vec::new(),
            buffer_utilization_ewma_half_life_seconds: None,
            latency_ewma_alpha: None,
            metrics_storage_refresh_period: None,
            schema: SchemaOptions::default(),
            healthchecks: Healthchecks::default(),
            api: ApiOptions::default(),
        }
    }
}

/// The type of a test input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TestInputKind {
    /// A line, from `value`.
    #[default]
    Raw,
    /// The result of the VRL program in `source`.
    Vrl,
    /// A log event, from `log_fields`.
    Log,
    /// A metric, from `metric`.
    Metric,
}

/// One event of a test.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestInput {
    /// The transform that receives the event.
    pub insert_at: String,
    /// The input type.
    #[serde(default, rename = "type")]
    pub kind: TestInputKind,
    /// The line.
    pub value: Option<String>,
    /// The program.
    pub source: Option<String>,
    /// The fields.
    pub log_fields: Option<IndexMap<String, Node>>,
    /// The metric.
    pub metric: Option<Node>,
}

/// An expected output of a test.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestOutput {
    /// The outputs to check.
    pub extract_from: OneOrMany<String>,
    /// The conditions to meet, each a VRL program or a table with a `type`.
    pub conditions: Option<Vec<Node>>,
    /// The exact number of events expected.
    pub expected_event_count: Option<usize>,
}

/// A unit test of the configuration.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestSpec {
    /// Its name.
    pub name: String,
    /// A single input, in the legacy syntax.
    pub input: Option<TestInput>,
    /// The inputs.
    #[serde(default)]
    pub inputs: Vec<TestInput>,
    /// The expected outputs.
    #[serde(default)]
    pub outputs: Vec<TestOutput>,
    /// Outputs that must produce no events.
    #[serde(default)]
    pub no_outputs_from: Vec<String>,
    /// The span of the test.
    #[serde(skip)]
    pub span: Option<Span>,
}

impl TestSpec {
    /// Returns `input` followed by `inputs`.
    pub fn all_inputs(&self) -> impl Iterator<Item = &TestInput> {
        self.input.iter().chain(&self.inputs)
    }

    /// Returns the reasons that the test cannot run: no input, no expectation, or an input without the key that its
    /// type requires. An invalid test does not prevent the pipeline from running.
    pub fn check(&self) -> Vec<ConfigError> {
        let mut errors = Vec::new();
        if self.outputs.is_empty() && self.no_outputs_from.is_empty() {
            errors.push(
                ConfigError::new(format!(
                    "the test `{}` expects nothing: it needs `outputs` or `no_outputs_from`",
                    self.name
                ))
                .at(self.span),
            );
        }
        if self.all_inputs().next().is_none() {
            errors.push(ConfigError::new(format!("the test `{}` has no input", self.name)).at(self.span));
        }
        for input in self.all_inputs() {
            let missing = match input.kind {
                TestInputKind::Raw if input.value.is_none() => "value",
                TestInputKind::Vrl if input.source.is_none() => "source",
                TestInputKind::Log if input.log_fields.is_none() => "log_fields",
                TestInputKind::Metric if input.metric.is_none() => "metric",
                _ => continue,
            };
            errors.push(
                ConfigError::new(format!(
                    "the test `{}` has an input at `{}` without `{missing}`, which its type requires",
                    self.name, input.insert_at
                ))
                .at(self.span),
            );
        }
        errors
    }
}

/// A whole configuration.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Config {
    /// The options of the whole pipeline.
    pub globals: Globals,
    /// The enrichment tables.
    pub enrichment_tables: IndexMap<ComponentId, ComponentSpec>,
    /// The sources.
    pub sources: IndexMap<ComponentId, ComponentSpec>,
    /// The transforms.
    pub transforms: IndexMap<ComponentId, ComponentSpec>,
    /// The sinks.
    pub sinks: IndexMap<ComponentId, ComponentSpec>,
    /// The secret backends. All referenced secrets are already substituted.
    pub secret: IndexMap<String, SecretBackend>,
    /// Unit tests.
    pub tests: Vec<TestSpec>,
    /// Whether it may have no sources and no sinks.
    pub allow_empty: bool,
}

impl Config {
    /// Sources, transforms and sinks.
    pub fn components(&self) -> impl Iterator<Item = &ComponentSpec> {
        self.sources
            .values()
            .chain(self.transforms.values())
            .chain(self.sinks.values())
    }

    /// The source, transform or sink of a name.
    pub fn component(&self, id: &str) -> Option<&ComponentSpec> {
        self.sources
            .get(id)
            .or_else(|| self.transforms.get(id))
            .or_else(|| self.sinks.get(id))
    }
}

impl ComponentSpec {
    /// Returns an error for each key that the component's type would skip, although it restricts or carries data.
    pub fn refused_keys(&self) -> Vec<crate::ConfigError> {
        crate::ignored::refuse(self.role, &self.kind, &self.node)
    }
}
