//! The configuration of the `kafka` source, with Vector's keys.

use std::time::Duration;

use indexmap::IndexMap;
use krafka::{
    Kafka,
    consumer::{AutoOffsetReset, ConsumerBuilder, IsolationLevel, PartitionAssignmentStrategy},
};
use qd_pipeline_codecs::{DecodingConfig, FramingConfig};
use qd_pipeline_config::common::{Acknowledgements, TlsConfig};
use qd_pipeline_model::{BuildError, Context};
use regex::Regex;
use serde::Deserialize;

use crate::net::{
    kafka::{ConnectionConfig, Connector, Options, SaslConfig, check_topic, millis},
    sources::OptionalPath,
};

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::net::sources) struct KafkaConfig {
    bootstrap_servers: String,
    topics: Vec<String>,
    group_id: String,
    #[serde(default)]
    auto_offset_reset: OffsetReset,
    session_timeout_ms: Option<u32>,
    drain_timeout_ms: Option<u32>,
    socket_timeout_ms: Option<u32>,
    fetch_wait_max_ms: Option<u32>,
    commit_interval_ms: Option<u32>,
    pub(super) key_field: Option<OptionalPath>,
    pub(super) topic_key: Option<OptionalPath>,
    pub(super) partition_key: Option<OptionalPath>,
    pub(super) offset_key: Option<OptionalPath>,
    pub(super) headers_key: Option<OptionalPath>,
    #[serde(default)]
    librdkafka_options: IndexMap<String, String>,
    sasl: Option<SaslConfig>,
    tls: Option<TlsConfig>,
    pub(super) framing: Option<FramingConfig>,
    #[serde(default)]
    pub(super) decoding: DecodingConfig,
    /// Offsets always wait for delivery.
    #[serde(default, rename = "acknowledgements")]
    _acknowledgements: Acknowledgements,
    pub(super) log_namespace: Option<bool>,
    #[serde(default)]
    pub(super) metrics: MetricsConfig,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct MetricsConfig {
    pub topic_lag_metric: bool,
}

/// Where a group starts without a committed offset.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum OffsetReset {
    #[serde(alias = "smallest", alias = "beginning")]
    Earliest,
    #[default]
    #[serde(alias = "largest", alias = "end")]
    Latest,
    Error,
}

/// The validated settings of the consumer.
pub(super) struct ConsumerSettings {
    pub connector: Connector,
    pub topics: Vec<String>,
    /// The entries of `topics` that start with `^`.
    pub patterns: Vec<Regex>,
    pub commit_interval: Duration,
    pub drain_timeout: Duration,
    group_id: String,
    instance_id: Option<String>,
    rack: Option<String>,
    reset: OffsetReset,
    isolation: IsolationLevel,
    strategies: Vec<PartitionAssignmentStrategy>,
    session_timeout: Duration,
    heartbeat_interval: Duration,
    max_poll_interval: Duration,
    fetch_wait: Duration,
    fetch_min_bytes: i32,
    fetch_max_bytes: i32,
    partition_fetch_bytes: i32,
}

impl KafkaConfig {
    pub(super) fn settings(&self, cx: &Context) -> Result<ConsumerSettings, BuildError> {
        if self.topics.is_empty() {
            return Err(BuildError::at("topics", "`topics` must not be empty"));
        }
        if self.group_id.is_empty() {
            return Err(BuildError::at("group_id", "`group_id` must not be empty"));
        }
        let (patterns, topics): (Vec<_>, Vec<_>) =
            self.topics.iter().cloned().partition(|topic| topic.starts_with('^'));
        topics
            .iter()
            .try_for_each(|topic| check_topic(topic))
            .map_err(|reason| BuildError::at("topics", reason))?;
        let patterns = patterns
            .iter()
            .map(|pattern| Regex::new(pattern))
            .collect::<Result<_, _>>();
        let mut options = Options::new(&self.librdkafka_options);
        let connection = ConnectionConfig {
            bootstrap_servers: &self.bootstrap_servers,
            sasl: self.sasl.as_ref(),
            tls: self.tls.as_ref(),
            socket_timeout_ms: self.socket_timeout_ms,
        };
        let mut duration = |name: &str, key: Option<u32>, default: u32| {
            let value = options.millis(&[name])?.unwrap_or(millis(key.unwrap_or(default)));
            Ok::<_, BuildError>(value.max(Duration::from_millis(1)))
        };
        let session_timeout = duration("session.timeout.ms", self.session_timeout_ms, 10_000)?;
        let heartbeat_interval = duration("heartbeat.interval.ms", None, 3000)?.min(session_timeout / 3);
        let max_poll_interval = duration("max.poll.interval.ms", None, 300_000)?;
        let fetch_wait = duration("fetch.wait.max.ms", self.fetch_wait_max_ms, 100)?;
        let commit_interval = duration("auto.commit.interval.ms", self.commit_interval_ms, 5000)?;
        let drain_timeout = self.drain_timeout_ms.map_or(session_timeout / 2, millis);
        if drain_timeout > session_timeout {
            return Err(BuildError::at(
                "drain_timeout_ms",
                "`drain_timeout_ms` must not exceed `session_timeout_ms`",
            ));
        }
        let reset = options.take_with(&["auto.offset.reset"], "earliest, latest or error", |name| {
            serde_json::from_value(name.into()).ok()
        })?;
        let isolation = options.take_with(
            &["isolation.level"],
            "read_committed or read_uncommitted",
            |name| match name {
                "read_committed" => Some(IsolationLevel::ReadCommitted),
                "read_uncommitted" => Some(IsolationLevel::ReadUncommitted),
                _ => None,
            },
        )?;
        let strategies = options.take_with(
            &["partition.assignment.strategy"],
            "range, roundrobin or cooperative-sticky",
            |list| {
                list.split(',')
                    .map(|name| PartitionAssignmentStrategy::from_protocol_name(name.trim()))
                    .collect()
            },
        )?;
        let settings = ConsumerSettings {
            connector: Connector::new(&connection, false, &mut options)?,
            topics,
            patterns: patterns.map_err(|error| BuildError::at("topics", format!("invalid pattern: {error}")))?,
            commit_interval,
            drain_timeout,
            group_id: self.group_id.clone(),
            instance_id: options.text(&["group.instance.id"]),
            rack: options.text(&["client.rack"]),
            reset: reset.unwrap_or(self.auto_offset_reset),
            isolation: isolation.unwrap_or(IsolationLevel::ReadCommitted),
            strategies: strategies.unwrap_or_else(|| {
                vec![
                    PartitionAssignmentStrategy::Range,
                    PartitionAssignmentStrategy::RoundRobin,
                ]
            }),
            session_timeout,
            heartbeat_interval,
            max_poll_interval,
            fetch_wait,
            fetch_min_bytes: options.number(&["fetch.min.bytes"])?.unwrap_or(1),
            fetch_max_bytes: options.number(&["fetch.max.bytes"])?.unwrap_or(50 << 20),
            partition_fetch_bytes: options
                .number(&["max.partition.fetch.bytes", "fetch.message.max.bytes"])?
                .unwrap_or(1 << 20),
        };
        options.finish(cx)?;
        Ok(settings)
    }
}

impl ConsumerSettings {
    pub(super) fn consumer(&self, kafka: &Kafka) -> ConsumerBuilder {
        let mut builder = kafka
            .consumer(&self.group_id)
            .enable_auto_commit(false)
            .auto_offset_reset(match self.reset {
                OffsetReset::Earliest => AutoOffsetReset::Earliest,
                OffsetReset::Latest => AutoOffsetReset::Latest,
                OffsetReset::Error => AutoOffsetReset::None,
            })
            .isolation_level(self.isolation)
            .partition_assignment_strategies(self.strategies.clone())
            .session_timeout(self.session_timeout)
            .heartbeat_interval(self.heartbeat_interval)
            .max_poll_interval(self.max_poll_interval)
            .fetch_max_wait(self.fetch_wait)
            .fetch_min_bytes(self.fetch_min_bytes)
            .fetch_max_bytes(self.fetch_max_bytes)
            .max_partition_fetch_bytes(self.partition_fetch_bytes)
            .max_poll_records(1000)
            // The client discards what it has fetched beyond this, and fetches it again.
            .max_buffered_records(50_000)
            .metrics_push(false);
        if let Some(id) = &self.instance_id {
            builder = builder.group_instance_id(id);
        }
        if let Some(rack) = &self.rack {
            builder = builder.client_rack(rack);
        }
        builder
    }
}
